"""This module restores all etcd members from a snapshot. It has the preview, the confirmed restore, and its abandonment."""

import time
from collections.abc import Iterable, Iterator, Mapping

from k8s_core.master.backup import restore as steps
from k8s_core.master.backup.restore_preview import InstallBinaries, OpenBackup, TrySnapshot
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates
from k8s_core.master.controllers.steps import Survey, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Report, Run, Step, answer, question, refusal
from k8s_core.master.minions import orders
from k8s_core.master.state import restoring
from k8s_core.master.workflows import deploy, kubelets, pending, refusals
from k8s_core.model.backups import restore as notes
from k8s_core.model.config.types import Config
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.runs import operation
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Options, Request
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import clock

CONFIRMED, RESTORED = "Check the confirmation", "Restore etcd"


def restore(config: Config, request: Request) -> Iterator[Step]:
    """
    Preview a restore, or execute it if the request has the token of a preview.

    In the preview, one controller tests the snapshot, and the operator is asked to confirm. With the token, all members get the
    snapshot's data.
    """
    if len(request.source) != 1:
        yield refusal("Check the arguments", "Name one source: FILE, from=CONTROLLER or former=RESTORE.")
    elif request.token:
        token = request.token
        yield steps.CheckConfirmation(CONFIRMED, token, request.source)
        yield Survey(pending=True, members=False)
        yield pending.check(config)
        yield Plan(RESTORED, lambda run: exchange(run, token, _preparation(config, request, token)))
        yield from deploy.rollout(config)
        yield Plan("Bring the nodes along", kubelets.bring_along)
    else:
        yield OpenBackup("Read the backup", request.source.get("file", ""))
        yield Survey(pending=True, members=False)
        yield pending.check(config)
        yield _binaries(config, list(config["controllers"]))
        yield TrySnapshot("Test the snapshot", request.source)


def _preparation(config: Config, request: Request, token: str) -> Iterator[Step]:
    yield operations.begin(OperationKind.RESTORE, f"restore {token}", restoring.command(request, request.source, token), token)
    yield steps.AdoptKeys("Import the backup's keys if the master has none", token)
    yield from (IssueCertificates(), AwaitCertificates())


def _binaries(config: Config, nodes: list[str]) -> Step:
    return InstallBinaries("Install the binaries", nodes, ["binaries"], Options(options(config).overrides, keep_releases=True))


def exchange(run: Run, name: str, preparation: Iterable[Step] = ()) -> Iterator[Step]:
    """
    Yield the steps that replace etcd's data, as far as the controllers' notes show that these steps are still to do.

    The steps in ``preparation`` run before any controller is changed.
    """
    plan, nodes = restoring.plan(run.config["backups"]["sets"]), list(run.config["controllers"])
    if plan["state"] == restoring.DONE:
        yield answer(RESTORED, restoring.ended(plan, run.request, earlier=True))
        return
    if run.test:
        yield Report(RESTORED, Result("All members would get the data of the snapshot.", Outcome.PLANNED))
        return
    states = orders.ask(run.transport, nodes, "known", {"name": name})
    if plan["state"] == restoring.BEGUN and (error := _expired(run, plan, states)):
        yield refusal(CONFIRMED, error)
        return
    yield steps.BeginRestore("Begin the restore", name, max(state["revision"] for state in states.values()))
    yield from preparation
    if unprepared := [node for node, state in states.items() if not state.get("step")]:
        yield steps.PrepareData("Prepare the restored data", name, unprepared)
    # Unless a quorum of controllers is completely installed ("whole"), none serves before the closing rollout has set up the
    # others. That rollout also starts the controllers whose live API server may lack an encryption key of the restored data.
    whole = [node for node, state in states.items() if state["whole"]]
    able = [node for node in whole if not states[node]["joins"]]
    forward: Step = steps.StartRestored("Start the remaining controllers", name, whole)
    back = steps.StartAsBefore("Start the remaining controllers", name, whole)
    is_exchanging = any(state.get("touched") or notes.has_exchanged(state) for state in states.values())
    yield steps.StopControlPlane("Stop the control plane", name, nodes, forward if is_exchanging else back)
    if refusals.changes_adopted_controllers(run):
        yield steps.EndWayBack("Record that the adoption cannot be abandoned", name)
    yield steps.ExchangeData("Replace the etcd data", name, nodes, forward)
    if len(able) >= quorum(len(nodes)):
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


def abandon(run: Run, name: str) -> Iterator[Step]:
    """Abandon an unfinished restore. Keep the restored data if a majority has it, and the former data otherwise."""
    controllers = list(run.config["controllers"])
    states, errors = orders.ask_any(run.transport, controllers, "known", {"name": name})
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
        lagging = [node for node, state in states.items() if state.get("step") in (notes.READY, notes.ASIDE)]
        lines = [f"The cluster has the data of the restore {name} already, and keeps it."]
        if lagging:
            lines.append(f"{', '.join(lagging)} would get that data, too.")
    else:
        touched = [node for node, state in states.items() if state.get("touched")]
        lines = [f"The cluster would keep the data from before the restore {name}."]
        if touched:
            lines.append(f"{', '.join(touched)} would get that data back.")
    return "\n".join([*lines, "What the restore has stopped would be started.", *(f"Left as it is: {error}" for error in errors)])
