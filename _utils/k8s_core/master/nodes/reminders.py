"""This module reports what earlier runs have left undone, from the notes on the nodes. The status shows it."""

import shlex
import time
from collections.abc import Iterator, Sequence

from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import aside
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Cause, Finding, RunnerCall
from k8s_core.model.nodes import debts
from k8s_core.model.nodes.drain import WorkloadKey
from k8s_core.model.nodes.inventory import AsideNote, Node, NodeKind
from k8s_core.model.runs.operation import OperationKind

NAMING = ("nodes", "remove")  # the arguments that name nodes


def of_debts(run: Run, controller: str) -> Iterator[tuple[str, Finding]]:
    """Yield a finding for each workload that has not recovered from a drain. The controller is asked only if there are debts."""
    owed = debts.combined(node.notes["debts"] for node in run.nodes if node.notes["debts"])
    if not owed:
        return
    replies = run.transport.ask([controller], remote.api.shortfalls(owed), give_up=run.deadline(run.request.timeout_s).is_over)
    if controller not in replies.results:
        yield "master", causes.unknown("the drained workloads", replies.failures.get(controller, ""))
    for key, short in replies.results.get(controller, {}).items():
        detail = f"{debts.describe(key, short).rstrip('.')}. Until it has recovered from the drain, no other node is drained."
        finding = Finding(Cause.WORKLOAD_SHORT, detail, WorkloadKey.parse(key).namespace)
        yield from ((node.id, finding) for node in run.nodes if key in node.notes["debts"])


def of_set_aside(run: Run) -> Iterator[tuple[str, Finding]]:
    """Yield a finding for each change that a node still lacks. Nodes that lack the same share one command."""
    groups: dict[tuple[object, ...], list[tuple[Node, AsideNote]]] = {}
    for node in run.nodes:
        for action, note in node.notes["aside"].items():
            if _is_due(node, action, note):
                arguments = [(key, "" if key in NAMING else value) for key, value in note["arguments"].items()]
                groups.setdefault((action == aside.REBOOT, *arguments), []).append((node, note))
    for (is_reboot, *_), members in groups.items():
        command = _command(run, bool(is_reboot), [note for _, note in members])
        for node, note in members:
            missed = " and ".join([*(f"the SLS {name}" for name in note["sls"]), "its reboot"]) if is_reboot else "a change"
            reason = note["reason"].partition("\n")[0].rstrip(".")
            yield node.id, Finding(Cause.NODE_SET_ASIDE, f"It was set aside, and has missed {missed}: {reason}.", command=command)


def _is_due(node: Node, action: str, note: AsideNote) -> bool:
    """Tell whether a node still lacks what it has missed. One without a Node is reported as missing instead."""
    if not node.api or ("remove" in note["arguments"]) != (node.kind is NodeKind.LEAVING):
        return False
    has_rebooted = note["boot_id"] not in ("", node.api["boot_id"])
    return action != aside.REBOOT or bool(note["sls"]) or not has_rebooted


def _command(run: Run, is_reboot: bool, notes: Sequence[AsideNote]) -> str | RunnerCall:
    """Return the command that brings nodes what they have missed. Their notes differ only in the names of the nodes."""
    if is_reboot and (unfinished := operations.find(run, OperationKind.REBOOT)):  # another reboot would discard its progress
        return _template(unfinished.next(time.time()))
    arguments = notes[0]["arguments"]
    names = {key: ",".join(note["arguments"][key] for note in notes) for key in NAMING if key in arguments}
    words = [f"{key}={_template(shlex.quote(value))}" for key, value in (arguments | names).items()]
    if is_reboot:
        return RunnerCall(" ".join(["reboot", *words, "confirm=True"]), "reboot")
    return RunnerCall(" ".join(["deploy", *words]), "deploy")


def _template(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")
