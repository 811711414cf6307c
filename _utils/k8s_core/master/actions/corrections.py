"""This module finds the machines that have got an older version of the operator's SLS from an unfinished reboot."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from k8s_core.master.actions.reboot_progress import RebootProgress
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run, Step, warning
from k8s_core.master.minions import remote
from k8s_core.master.nodes import aside, jobs
from k8s_core.master.nodes.wording import MAX_NAMES, some
from k8s_core.model.nodes import patch
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.patch import Comparison, Fingerprint
from k8s_core.model.runs.operation import OperationKind
from k8s_core.system import pillar_cache

TITLE = "Compare the SLS with those that the machines have got"


def fingerprints(run: Run, known: Mapping[str, Sequence[str]]) -> dict[str, Fingerprint]:
    """Return the fingerprints of the machines that can take one. ``known`` has, for each machine, more files to include."""
    minions, result = [*known], dict[str, Fingerprint]()
    pillar_cache.forget(run.transport.opts, known)
    for start in range(0, len(minions), jobs.CHUNK):
        files = {minion: [*known[minion]] for minion in minions[start : start + jobs.CHUNK]}
        call = remote.node.fingerprint([*run.request.reboot.sls], files)
        with run.transport.limited(run.config["worker"]["install_timeout_s"]):
            replies = run.transport.ask(files, call, "render the SLS", give_up=run.stop_requested)
        result |= replies.checked(Fingerprint).results
    return result


def compare(run: Run, progress: RebootProgress, members: Mapping[str, Node], skipped: Collection[str]) -> Comparison:
    """Compare the SLS with those of the machines that an earlier run has rebooted or completed."""
    if not run.request.reboot.sls:
        return Comparison(set(), set())
    earlier = {minion: progress[minion].patch for minion in progress.nodes if not progress[minion].is_due}
    known = {
        minion: [*own["files"]] for minion, own in earlier.items() if own and minion not in skipped and not members[minion].error
    }
    return patch.compare(earlier, fingerprints(run, known))


def describe(minions: Sequence[str], at_most: int = MAX_NAMES) -> str:
    return f"The SLS have changed since these machines got them, so they are taken again: {some(minions, at_most)}."


def name_outdated(minions: Sequence[str]) -> Iterator[Step]:
    """Yield the step that names the machines that get the SLS again."""
    if minions:
        yield warning(TITLE, describe(minions))


def name_unknown(run: Run, minions: Sequence[str]) -> Iterator[Step]:
    """Yield the step that names the machines that stay as they are, although they may have an older version."""
    if minions:
        abandon = operations.abandon_command(run.request, OperationKind.REBOOT)
        text = f"{some(minions)}: not patched again, although it is not known whether the SLS have changed since."
        yield warning(TITLE, f"{text} If they have, repeat this command once it has finished, or first run `{abandon}`.")


def remember_outdated(run: Run, progress: RebootProgress, members: Mapping[str, Node], earlier: Comparison) -> None:
    """Note which skipped or silent nodes are left with half of the change, or with an older one. The progress is about to go."""
    patched = [machine for machine in progress.machines.values() if machine.patch and machine.time]
    latest = max(patched, key=lambda machine: machine.time).patch if patched else None
    for minion in progress.nodes:
        node, machine = members[minion], progress[minion]
        if not node.error or node.name in run.set_aside:
            continue
        if minion in earlier.outdated or (machine.patch and latest and patch.has_other_files(machine.patch, latest)):
            reason = "it has an older version, and was left out"
        elif machine.patch and machine.is_due:
            reason = "an earlier run has begun to patch it, and this one has left it out"
        else:
            continue
        if node.is_skipped:
            aside.remember(run, node, aside.REBOOT, reason)
        else:
            aside.add_lacking(run, aside.REBOOT, {node.name: f"{reason}: {node.error}"})
