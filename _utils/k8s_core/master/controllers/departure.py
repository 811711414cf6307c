"""This module lets a controller leave only by name, and reports the keys on one that could not be uninstalled."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Phase, Run, Step, phase, refusal, warning
from k8s_core.master.pki import eviction, links
from k8s_core.master.report import plan as planned
from k8s_core.model.config.derive import workers
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.etcd import bootstrap
from k8s_core.model.runs.operation import OperationKind
from k8s_core.model.runs.request import Request, Workflow, command

CHECK, REPORT = "Check for missing controllers", "Name the keys on removed machines"


def omitted(controllers: Mapping[str, str], cluster: ClusterStatus) -> list[str]:
    """Return the controllers that the cluster has and that are not declared. A machine with a new minion ID is not among them."""
    mark = cluster.state
    if mark.get("state") != bootstrap.FOUNDED:
        return []
    previous, statuses = mark.get("nodes") or {}, cluster.controllers
    # An empty machine at the address of a controller is not that controller, and neither is one that has moved there.
    kept = {
        address
        for minion, address in controllers.items()
        if previous.get(minion, address) == address and (minion not in statuses or statuses[minion]["live"])
    }
    names = [minion for minion, known in bootstrap.traces(mark).items() if minion not in controllers and kept.isdisjoint(known)]
    if mark.get("members") != {}:
        return names
    # The confirmed restore has left the others out already.
    members = {change["minion"] for status in statuses.values() for change in status["member"].get("changes", ())}
    return [minion for minion in names if minion in members]


def missing(run: Run) -> list[str]:
    """Return the omitted controllers, except those that another cluster of this master has taken over."""
    return [name for name in omitted(run.config["controllers"], run.cluster) if not links.other_cluster(run.config["pki"], name)]


def named(run: Run) -> list[str]:
    """Return the machines that the operator has told to leave: in this command, or in an unfinished one that it runs beside."""
    request = run.request
    if request.workflow is Workflow.DEPLOY:
        return [*request.remove]
    evicted = [operation.subject for operation in operations.unfinished(run) if operation.kind is OperationKind.EVICTION]
    return [*filter(None, [request.evict]), *evicted, *_begun(run)]


def begin(run: Run) -> Step:
    """Return the step that records a change of members, with the names that the command to resume it needs."""
    names = named(run)
    resume = command(run.request, "deploy", plan=run.request.plan, remove=",".join(names))
    leaving = [name for name in dict.fromkeys([*missing(run), *_begun(run)]) if name in names]
    return operations.begin(OperationKind.MEMBERS, "change of members", resume, data={"names": leaving} if leaving else None)


def _begun(run: Run) -> list[str]:
    """Return the controllers that an unfinished change of members removes."""
    operation = operations.find(run, OperationKind.MEMBERS)
    return operation.data.get("names", []) if operation else []


def is_removable(run: Run, name: str) -> bool:
    """Tell whether ``remove`` names a controller that leaves, or one that has left: the command must be safe to repeat."""
    config = run.config
    if name in config["controllers"]:
        return False
    if name in run.cluster.former or name in missing(run) or name in _begun(run):
        return True
    is_renamed = name in bootstrap.traces(run.cluster.state)
    return not is_renamed and name not in workers.declared(config) and eviction.was_controller(config["pki"], name)


def refuse_omission(run: Run) -> Iterator[Step]:
    """Refuse a pillar that lacks a controller, unless the operator has named it. A restore names them in its preview."""
    names = [] if run.request.workflow in (Workflow.RESTORE, Workflow.REHEARSE, Workflow.RENEW) else missing(run)
    if unnamed := [name for name in names if name not in named(run)]:
        yield refusal(CHECK, _refusal(run.request, unnamed))


def _refusal(request: Request, names: list[str]) -> str:
    them = "it" if len(names) == 1 else "them"
    removal = planned.command(replace(request, remove=[*dict.fromkeys([*request.remove, *names])]))
    return (
        f"{PILLAR}:controllers lacks {', '.join(names)}, which the cluster has. If that is a mistake, declare {them} again. "
        f"Nothing was changed.\n  To remove {them} from the cluster, with all keys and data on the disk: {removal}"
    )


check = Phase(CHECK, refuse_omission)


@phase(REPORT, when=lambda run: run.request.workflow not in (Workflow.EVICT, Workflow.RENEW))
def report_unreached(run: Run) -> Iterator[Step]:
    """Name what is still on each controller that leaves without being uninstalled."""
    former, known = run.cluster.former, bootstrap.traces(run.cluster.state)
    # No job goes to a controller whose address another machine has taken: it might reach that machine.
    replaced = sorted({*missing(run), *_begun(run)} & known.keys() - {*run.config["controllers"], *former})
    for name in [*(name for name in former if not former[name].responds), *replaced]:
        yield warning(REPORT, eviction.unreached(run.config, run.request, name, is_controller=True))
