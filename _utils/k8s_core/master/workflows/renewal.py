"""This module renews certificates after a rollout has failed, so that a refused change in the pillar lets none expire."""

from collections.abc import Iterator

from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates, WriteKubeconfig
from k8s_core.master.controllers.steps import Apply, options
from k8s_core.master.engine.step import Plan, Run, Step, warning
from k8s_core.master.nodes import credentials, inventory
from k8s_core.master.pki import links
from k8s_core.master.workflows import leftovers
from k8s_core.model.bootstrap import FOUNDED
from k8s_core.model.config import workers
from k8s_core.model.request import Workflow
from k8s_core.model.status import NodeStatus
from k8s_core.system.pki import expiry

TITLE = "Renew the certificates alone"


def arm(run: Run) -> list[Step]:
    """Make the renewal the run's fallback, which is executed if a later step fails. The controllers must have been surveyed."""
    if not run.test and run.cluster.state.get("state") == FOUNDED:
        run.fallback = Plan(TITLE, _steps)
    return []


def disarm(run: Run) -> list[Step]:
    """Remove the fallback that ``arm`` has set, once the controllers have their certificates."""
    run.fallback = None
    return []


def _steps(run: Run) -> Iterator[Step]:
    """
    Yield the steps that renew the certificates and change nothing else.

    After a deploy that an operator has started, there are no steps unless a controller's certificate is about to expire.
    """
    nodes = [node for node, status in run.cluster.nodes.items() if _is_expiring(status)]
    if not (nodes or run.request.scheduled or run.request.workflow is Workflow.RENEW):
        return
    links.refuse_foreign(run.config["pki"], workers.declared(run.config))
    if nodes:
        yield warning(
            TITLE, f"Certificates of {', '.join(nodes)} expire soon. Their renewal does not wait for the failed change."
        )
    yield from (IssueCertificates(provisional=True), AwaitCertificates())
    if run.config["admin"]["kubeconfig"]:
        yield WriteKubeconfig(keep_server=True)
    for node in nodes:
        yield Apply(f"{TITLE} on {node}", [node], ["renewal"], options(run.config, mode="renewals"))
    yield from leftovers.renewal(run.config)
    if inventory.has_nodes(run.config):
        yield inventory.SurveyNodes()
        yield Plan("Renew the nodes' certificates", lambda run: credentials.due(run, is_deploy=False).renewals.steps(run))


def _is_expiring(status: NodeStatus) -> bool:
    days = (expiry.days_left(facts) for files in status["health"]["certificates"].values() for facts in files.values())
    return any(left is not None and left <= expiry.URGENT_DAYS for left in days)
