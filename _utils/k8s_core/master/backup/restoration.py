"""This module has the phases of a restore: its preview, the exchange of etcd's data, and its abandonment."""

import os
import time
from collections.abc import Iterable, Iterator, Mapping

from k8s_core.master.backup import restore as steps
from k8s_core.master.backup.restore_preview import InstallBinaries, OpenBackup, TrySnapshot
from k8s_core.master.controllers import pinning, recording
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates
from k8s_core.master.controllers.steps import options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Report, Run, Step, answer, phase, question, refusal, warning
from k8s_core.master.minions import orders, remote
from k8s_core.master.pki import rotation
from k8s_core.master.preflight import refusals
from k8s_core.master.state import restoring
from k8s_core.model.backups import restore as notes
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.runs import operation
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.request import Options
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import clock
from k8s_core.system.pki import fingerprints

CONFIRMED, RESTORED = "Check the confirmation", "Restore etcd"
REPLACEMENT = "Check for an unfinished replacement of keys"


def is_confirmed(run: Run) -> bool:
    return bool(run.request.token)


@phase("Check the arguments")
def check_source(run: Run) -> Iterator[Step]:
    """Check the token of a preview, or else read the backup."""
    request = run.request
    if len(request.source) != 1:
        yield refusal("Check the arguments", "Name one source: FILE, from=CONTROLLER or former=RESTORE.")
    elif request.token:
        yield steps.CheckConfirmation(CONFIRMED, request.token, request.source)
    else:
        yield OpenBackup("Read the backup", request.source.get("file", ""))


@phase("Test the snapshot", when=lambda run: not is_confirmed(run))
def preview(run: Run) -> Iterator[Step]:
    """Let one controller test the snapshot, and print the token with which the operator confirms the restore."""
    keeping = Options(options(run.config).overrides, keep_releases=True)
    binaries = InstallBinaries("Install the binaries", list(run.config["controllers"]), ["binaries"], keeping)
    notices = []
    if names := _undelivered_keys(run):
        text = f"The controllers lack the new keys of {', '.join(names)}, so this restore cannot end with its rollout."
        notices.append(warning(REPLACEMENT, f"{text} If the API serves, finish the replacement of keys first."))
    for step in run.announce([*notices, binaries, TrySnapshot("Test the snapshot", run.request.source)]):
        yield step
        if step is binaries:
            yield from pinning.settle(run)


def _undelivered_keys(run: Run) -> list[str]:
    """Return the CAs and keys that the master has replaced without overlap, while a controller still has the former ones."""
    directory, names = run.config["pki"]["directory"], []
    for name in rotation.exchanged(directory):
        path = rotation.paths_of(directory, name)["public"]
        new = {*fingerprints.keys_in(path)}
        trusted = (report["trusted"].get(os.path.basename(path)) for report in run.cluster.keys.values())
        if any(keys and new.isdisjoint(keys) for keys in trusted):
            names.append(name)
    return names


@phase(RESTORED)
def restore_data(run: Run) -> Iterator[Step]:
    request, token = run.request, run.request.token or ""
    begin = operations.begin(OperationKind.RESTORE, f"restore {token}", restoring.command(request, request.source, token), token)
    keys = steps.AdoptKeys("Import the backup's keys if the master has none", token)
    yield from exchange(run, token, [begin, keys, *recording.steps(run), IssueCertificates(), AwaitCertificates()])


def exchange(run: Run, name: str, preparation: Iterable[Step] = ()) -> Iterator[Step]:
    """
    Yield the steps that replace etcd's data, as far as the controllers' notes show that these steps are still to do.

    The steps in ``preparation`` run before any controller is changed.
    """
    plan, controllers = restoring.plan(run.config["backups"]["sets"]), list(run.config["controllers"])
    if plan["state"] == restoring.DONE:
        yield answer(RESTORED, restoring.ended(plan, run.request, earlier=True))
        return
    if run.test:
        yield Report(RESTORED, Result("All members would get the data of the snapshot.", Outcome.PLANNED))
        return
    states = orders.ask(run.transport, controllers, remote.backup.known(name))
    if plan["state"] == restoring.BEGUN and (error := _expired(run, plan, states)):
        yield refusal(CONFIRMED, error)
    yield from run.announce(_exchange(run, name, states, preparation))
    # A rollout changes one controller at a time, so it would be refused: only the replacement switches all to new keys together.
    if _undelivered_keys(run) and all(state["whole"] and not state["joins"] for state in states.values()):
        run.skips_rest = True
        again = restoring.command(run.request, plan["source"], name)
        text = (
            "The controllers run with their former keys, and nothing was rolled out. Finish the replacement of keys. Then bring "
            f"the nodes along with this command, which does not restore again: `{again}`"
        )
        yield warning(REPLACEMENT, text, pending="has restored the data, and left its rollout until the keys are replaced")


def _exchange(run: Run, name: str, states: steps.States, preparation: Iterable[Step]) -> Iterator[Step]:
    controllers = list(run.config["controllers"])
    yield steps.BeginRestore("Begin the restore", name, max(state["revision"] for state in states.values()))
    yield from preparation
    if unprepared := [controller for controller, state in states.items() if not state.get("step")]:
        yield steps.PrepareData("Prepare the restored data", name, unprepared)
    # Unless a quorum of controllers is completely installed ("whole"), none serves before the closing rollout has set up the
    # others. That rollout also starts the controllers whose live API server may lack an encryption key of the restored data.
    whole = [controller for controller, state in states.items() if state["whole"]]
    able = [controller for controller in whole if not states[controller]["joins"]]
    forward: Step = steps.StartRestored("Start the remaining controllers", name, whole)
    back = steps.StartAsBefore("Start the remaining controllers", name, whole)
    is_exchanging = any(state.get("touched") or notes.has_exchanged(state) for state in states.values())
    yield steps.StopControlPlane("Stop the control plane", name, controllers, forward if is_exchanging else back)
    if refusals.changes_adopted_controllers(run):
        yield steps.EndWayBack("Record that the adoption cannot be abandoned", name)
    yield steps.ExchangeData("Replace the etcd data", name, controllers, forward)
    if len(able) >= quorum(len(controllers)):
        yield steps.StartControlPlane("Start the control plane on the restored data", name, able)
    yield steps.FinishRestore("Finish the restore", name)


def _expired(run: Run, plan: restoring.RestorePlan, states: steps.States) -> str:
    """
    Return an error if the token of a restore that has begun has expired; "" otherwise.

    An old token may still complete a restore once a majority has the restored data. It must never discard writes that no preview
    has shown.
    """
    if operation.is_fresh(plan["at"], time.time()) or notes.is_committed(states.values(), len(states)):
        return ""
    restoring.write(run.config["backups"]["sets"], {**plan, "committed": False})
    return (
        f"confirm={plan['name']} was issued at {clock.timestamp(plan['at'])}, and has expired: the cluster may have changed "
        "since. Abandon this restore, and preview it again if you still want it."
    )


@phase("Abandon the restore")
def abandon(run: Run) -> Iterator[Step]:
    """Abandon an unfinished restore. Keep the restored data if a majority has it, and the former data otherwise."""
    name, controllers = run.kept(Operation).subject, list(run.config["controllers"])
    run.skips_rest = True
    states, errors = orders.ask_any(run.transport, controllers, remote.backup.known(name))
    forward = notes.is_committed(states.values(), len(controllers))
    if len(states) < quorum(len(controllers)):
        advice = "Most controllers have to respond, to tell which data to keep. Nothing was changed."
        yield refusal("Check the unfinished restore", "\n".join([*errors, advice]))
    elif run.request.is_preview:
        yield question("Check the unfinished restore", _question(name, states, forward, errors))
    else:
        yield steps.AdoptKeys("Import the backup's keys if the master has none", name)  # all of them, or none
        yield steps.AbandonRestore(f"Abandon the restore {name}", name, states, forward)


def _question(name: str, states: Mapping[str, Mapping[str, object]], forward: bool, errors: list[str]) -> str:
    if forward:
        lagging = [controller for controller, state in states.items() if state.get("step") in (notes.READY, notes.ASIDE)]
        lines = [f"The cluster has the data of the restore {name} already, and keeps it."]
        if lagging:
            lines.append(f"{', '.join(lagging)} would get that data, too.")
    else:
        touched = [controller for controller, state in states.items() if state.get("touched")]
        lines = [f"The cluster would keep the data from before the restore {name}."]
        if touched:
            lines.append(f"{', '.join(touched)} would get that data back.")
    return "\n".join([*lines, "What the restore has stopped would be started.", *(f"Left as it is: {error}" for error in errors)])
