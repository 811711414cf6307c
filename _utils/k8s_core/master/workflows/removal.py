"""The removal of nodes that the pillar no longer declares."""

from collections.abc import Iterator

from k8s_core.master.engine.step import Report, Run, Step
from k8s_core.master.nodes import drain, kubelets
from k8s_core.master.nodes.kubelets import some
from k8s_core.master.pki import workers as shares
from k8s_core.model import messages
from k8s_core.model.config import workers
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.request import command
from k8s_core.model.result import Outcome, Result

TITLE = "Remove the nodes that are no longer declared"


def undeclared(run: Run) -> list[str]:
    """Return the nodes that a rollout has set up, and that the pillar does not declare."""
    declared = workers.declared(run.config)
    return [name for name in shares.managed(run.config["pki"]) if name not in declared]


def confirmed(run: Run) -> list[str]:
    """Return the nodes that this run removes."""
    request = run.request
    if request.scheduled or not (request.remove or request.confirm):
        return []
    return [name for name in undeclared(run) if not request.remove or name in request.remove]


def argument_errors(run: Run) -> Iterator[str]:
    """Yield why the operator's confirmation does not fit the pillar."""
    config, leaving, declared = run.config, confirmed(run), workers.declared(run.config)
    for name in run.request.remove:
        if name in declared:
            yield f"remove: {name} is still declared. Take it out of the pillar first."
        elif name not in leaving and not shares.was_removed(config["pki"], name):  # the command must be safe to repeat
            yield f"remove: {name} is not a node that rollouts manage{messages.nearest(name, undeclared(run))}."
    controllers = {*config["controllers"], *run.cluster.state.get("nodes", ())}
    loses_all_workers = declared.keys() <= controllers and not controllers.issuperset(leaving)
    if leaving and not run.request.remove and (loses_all_workers or not declared):
        yield (
            f"{PILLAR}:workers declares no worker, so confirm=True would remove all of them: {some(leaving)}. Check that the "
            f"pillar renders as you intend. Nothing was changed.\n  To remove them: {_command(run, leaving)}"
        )


def errors(run: Run) -> dict[str, list[str]]:
    """Return why confirmed nodes cannot be removed, as of their last survey."""
    status, objects, result = run.nodes, run.nodes.objects or {}, {}
    for name in confirmed(run):
        if name in status.unavailable and name in objects and objects[name]["reports"]:
            advice = "Its kubelet runs, and would register again. Start the minion, or switch the machine off."
            result[name] = [f"{status.unavailable[name]} {advice}"]
        elif name in status.machines and kubelets.is_forbidden(run, status.machines[name]):
            result[name] = [kubelets.FORBIDDEN]
    return result


def steps(run: Run) -> Iterator[Step]:
    """Remove the confirmed nodes one by one, and name the others. All are cordoned first, so that no pod moves twice."""
    leaving = confirmed(run)
    for position, name in enumerate(leaving, 1):
        if name not in run.nodes.unavailable:
            yield drain.Drain(f"Drain {name}", [name], waiting=leaving[position:])
        yield kubelets.RemoveNode(f"Remove {name}", name, waiting=leaving[position:])
    if staying := [name for name in undeclared(run) if name not in leaving]:
        message = f"{some(staying)}: no longer declared.\n  To drain and remove: {_command(run, staying)}"
        if run.test:
            yield Report(TITLE, Result(message, Outcome.PLANNED, dict.fromkeys(staying, "no longer declared")))
        else:
            yield Report(TITLE, Result("See the warning.", warnings=[message], pending=f"has not removed {some(staying)}"))
    if leaving and not run.test:
        yield Report(TITLE, Result(summary=f"Removed {some(leaving)}."))


def _command(run: Run, names: list[str]) -> str:
    return command(run.request, "deploy", remove=",".join(names))
