"""This module has the last phases of a restore or a replacement of keys: install missing kubelets, and fail if nodes are lost."""

from collections.abc import Iterator

from k8s_core.master.actions import credentials, node_work, preparation, update
from k8s_core.master.actions.update import KubeletUpdate
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run, Step, phase, refusal, warning
from k8s_core.master.nodes import changes
from k8s_core.master.nodes.wording import by_reason, some
from k8s_core.master.roll import preflight
from k8s_core.model.nodes.inventory import NodeKind
from k8s_core.model.runs.request import command

BACK = "Check that the nodes are back"


@phase("")
def end_operation(run: Run) -> Iterator[Step]:
    """End the operation first, so that the failure of a node does not leave it unfinished."""
    if run.operation and any(node.minion for node in run.nodes):
        yield operations.End("Record the end of the operation", run.operation)


def has_missing_kubelets(run: Run) -> bool:
    return run.request.workflow in credentials.RESCUES and bool(_missing(run).changes)


def _missing(run: Run) -> KubeletUpdate:
    """Return the installation of the missing kubelets. Workers that have never joined are left for a deploy."""
    new = [change for change in changes.due(run.nodes) if change.is_new and (change.node.api or change.target.node.is_controller)]
    return update.Installation(
        {change.name: change for change in new if change.node.machine and change.name not in run.stranded}, is_required=False
    )


@phase("Install the missing kubelets")
def install_missing(run: Run) -> Iterator[Step]:
    run.stranded |= dict(preflight.screen(run, node_work.installation_roll(_missing(run))).all)
    if members := [change.node for change in _missing(run).changes.values()]:
        if not run.test:
            yield preparation.IssueNodeFiles(members=members)
        yield from preparation.steps(run, members)
        yield from node_work.install(run, node_work.installation_roll(_missing(run)))


@phase(BACK)
def require_connected(run: Run) -> Iterator[Step]:
    deploy = command(run.request, "deploy")
    if run.stranded and not run.test:
        advice = f"The control plane is done, but these nodes do not work. Fix that.\n  Next: {deploy}"
        yield refusal(BACK, "\n".join([*by_reason(run.stranded), advice]))
    elif names := [node.name for node in run.nodes.of(NodeKind.DECLARED) if node.error]:
        text = f"{some(names)}: may be cut off until it responds and gets a rollout. Next: `{deploy}`"
        yield warning(BACK, text, pending=f"has reached all nodes but {some(names)}")
