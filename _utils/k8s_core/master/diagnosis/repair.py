"""This module decides which repairs of the control plane are safe, and has their steps."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from k8s_core.master.backup.steps import BackUpFirst
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run, Step, answer, phase, question, refusal
from k8s_core.master.minions import remote
from k8s_core.master.preflight import pending
from k8s_core.model.config.types import Config
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Cause, Problem
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Request, command
from k8s_core.model.runs.result import Outcome, Result

SAFE = "Check that the repair is safe"


@dataclass(frozen=True)
class Repair(Step):
    """Serves as the base of the repairs on one controller, which checks again that the repair is needed and safe."""

    controller: str
    part = "repair"
    changes_machines = True


@dataclass(frozen=True)
class RestartApiServer(Repair):
    """Restarts an API server, which restores the RBAC defaults when it starts."""

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result(f"Would be done on {self.controller}.", Outcome.PLANNED)
        message = run.call(self.controller, remote.operation.restart_apiserver(), "finish the repair")
        return Result(f"{self.controller}: {message}", changes={self.controller: [message]})


@dataclass(frozen=True)
class MoveDataAside(Repair):
    """Stops an etcd member and moves its data aside, so that the following rollout rebuilds it from the other members."""

    may_have_own_writes: bool = False

    def preview(self, config: Config) -> str:
        """Describe the repair, as a phrase that follows "It would"."""
        directory = config["etcd"]["data_dir"]
        text = (
            f"stop etcd on {self.controller}, and rebuild the member from the others. Its data are kept in "
            f"{directory}.before-repair-TIME, or inside {directory} if that is a mount."
        )
        if self.may_have_own_writes:
            text += " Writes that only this member accepted would be missing from the cluster, and exist only there."
        return text

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result(
                f"Would be done on {self.controller}.", Outcome.PLANNED, warnings=[f"It would {self.preview(run.config)}"]
            )
        places = run.call(self.controller, remote.operation.move_data_aside(), "finish the repair")
        rollout = run.config["rollout"]
        rollout["replace"] = [*dict.fromkeys([*rollout["replace"], self.controller])]  # for the rollout that follows
        advice = (
            "Writes that only this member accepted exist nowhere else now. Keep these data until you know that none is missing."
            if self.may_have_own_writes
            else "Delete them when all is well."
        )
        notes = [f"{self.controller}: the previous etcd data are in {place}. {advice}" for place in places]
        return Result("The data were moved aside.", changes={self.controller: places}, warnings=notes)


@phase("Repair the cluster")
def repair(run: Run) -> Iterator[Step]:
    problems, earlier = run.cluster.problems, operations.find(run, OperationKind.REPAIR)
    yield from repairs(run.config, run.request, problems, bool(earlier), pending.steps(run))
    run.skips_rest = run.test or not (problems or earlier)


def repairs(
    config: Config, request: Request, problems: Sequence[Problem], earlier: bool = False, checks: Iterable[Step] = ()
) -> Iterator[Step]:
    """
    Yield the ``checks`` and the steps that repair these problems, or a refusal if no repair is safe. This function is pure.

    If an ``earlier`` repair is unfinished, its closing rollout may be all that is left to do.
    """

    def controllers_with(*wanted: Cause) -> list[str]:
        return [*dict.fromkeys(minion for problem in problems if problem["cause"] in wanted for minion in problem["nodes"])]

    members = controllers_with(*causes.BROKEN_MEMBER)
    unfit = controllers_with(Cause.HOST_SETTING, Cause.DAMAGED_FILES, Cause.DISK_FULL)
    servers = sorted(controllers_with(Cause.RBAC_DEFAULTS), key=lambda controller: controller in unfit)[:1]
    listing = "\n".join(map(causes.describe, problems))
    diverged = controllers_with(*causes.MAY_HAVE_OWN_WRITES)
    moves = [
        MoveDataAside(f"Move aside the etcd data of {controller}", controller, may_have_own_writes=controller in diverged)
        for controller in members
    ]
    if controllers_with(Cause.NO_QUORUM, Cause.MEMBER_BLOCKS) or servers and controllers_with(*causes.CANNOT_READ):
        yield refusal(SAFE, f"{listing}\nNo repair is safe before the first problem is solved. Nothing was changed.")
    elif (members or servers) and controllers_with(*causes.UNKNOWN, Cause.NO_RESPONSE, Cause.MEMBER_CUT_OFF):
        advice = "No repair is safe while a check could not run or a member is cut off: solve that first."
        yield refusal(SAFE, f"{listing}\n{advice} Nothing was changed.")
    elif servers and servers[0] in unfit:
        yield refusal(SAFE, f"{listing}\nNo API server is sure to start again: fix one controller first. Nothing was changed.")
    elif not problems and not earlier:
        yield answer(SAFE, "Nothing to repair.")
    elif not members and not servers and not earlier:
        yield refusal(SAFE, f"{listing}\nThis command repairs none of these. Nothing was changed.")
    elif not request.confirm and not request.test:
        actions = [f"- {move.preview(config)}" for move in moves]
        actions += [f"- restart the API server of {controller}, which restores the RBAC defaults" for controller in servers]
        findings = [f"{', '.join(problem['nodes'])}: {problem['message']}" for problem in problems]
        yield from checks
        yield question(SAFE, "\n".join([*findings, "The repair would:", *actions, "- roll out the deployed configuration."]))
    else:
        yield from checks
        if members:
            yield BackUpFirst(required=False)
        yield operations.begin(OperationKind.REPAIR, "repair", command(request, "repair"))
        yield from moves
        for controller in servers:
            yield RestartApiServer(f"Restore the RBAC defaults through {controller}", controller)
