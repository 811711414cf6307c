"""This module has the workflows for the status of a cluster, its safe repairs, and the support archive."""

from collections.abc import Iterator, Sequence

from k8s_core.master.backup.steps import BackUpFirst
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.diagnosis.repair import MoveDataAside, Repair
from k8s_core.master.diagnosis.status import Diagnose, ShowStatus
from k8s_core.master.diagnosis.support import WriteArchive
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Step, answer, question, refusal
from k8s_core.master.workflows import deploy, pending
from k8s_core.model.config.types import Config
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Cause, Problem
from k8s_core.model.runs.operation import Operation, OperationKind
from k8s_core.model.runs.request import Request, command

SAFE = "Check that the repair is safe"


def status(config: Config, request: Request) -> Iterator[Step]:
    yield ShowStatus()


def repair(config: Config, request: Request) -> Iterator[Step]:
    yield from (Survey(pending=True), Diagnose())
    yield Plan(
        "Repair the cluster",
        lambda run: repairs(config, request, run.cluster.problems, operations.find(run, OperationKind.REPAIR)),
    )


def repairs(config: Config, request: Request, problems: Sequence[Problem], earlier: Operation | None = None) -> Iterator[Step]:
    """
    Yield the steps that repair these problems, or a refusal if no repair is safe. This function is pure.

    If an ``earlier`` repair is unfinished, its closing rollout may be all that is left to do.
    """

    def nodes_with(*wanted: Cause) -> list[str]:
        return [*dict.fromkeys(node for problem in problems if problem["cause"] in wanted for node in problem["nodes"])]

    members, unfit = nodes_with(*causes.BROKEN_MEMBER), nodes_with(Cause.HOST_SETTING, Cause.DAMAGED_FILES, Cause.DISK_FULL)
    servers = sorted(nodes_with(Cause.RBAC_DEFAULTS), key=lambda node: node in unfit)[:1]
    listing = "\n".join(map(causes.describe, problems))
    diverged = nodes_with(*causes.MAY_HAVE_OWN_WRITES)
    moves = [MoveDataAside(f"Move aside the etcd data of {node}", node, may_have_own_writes=node in diverged) for node in members]
    if nodes_with(Cause.NO_QUORUM) or servers and nodes_with(*causes.CANNOT_READ):
        yield refusal(SAFE, f"{listing}\nNo repair is safe before the first problem is solved. Nothing was changed.")
    elif (members or servers) and nodes_with(*causes.UNKNOWN, Cause.NO_RESPONSE, Cause.MEMBER_CUT_OFF):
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
        actions += [f"- restart the API server of {node}, which restores the RBAC defaults" for node in servers]
        findings = [f"{', '.join(problem['nodes'])}: {problem['message']}" for problem in problems]
        yield pending.check(config)
        yield question(SAFE, "\n".join([*findings, "The repair would:", *actions, "- roll out the pillar, as `deploy` does."]))
    else:
        yield pending.check(config)
        if members:
            yield BackUpFirst(required=False)
        yield operations.begin(OperationKind.REPAIR, "repair", command(request, "repair"))
        yield from moves
        yield from (Repair(f"Restore the RBAC defaults through {node}", node, "restart_apiserver") for node in servers)
        if not request.test:
            yield from deploy.rollout(config)


def support(config: Config, request: Request) -> Iterator[Step]:
    yield WriteArchive("Write the support archive")
