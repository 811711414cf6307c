"""This module renews certificates after a rollout has failed, so that no refused change or broken controller lets one expire."""

from collections.abc import Iterator

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates, WriteKubeconfig
from k8s_core.master.controllers.steps import Apply, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Plan, Run, Step, warning
from k8s_core.master.pki import links
from k8s_core.master.workflows import kubelets, leftovers
from k8s_core.model.config.derive import workers
from k8s_core.model.controllers.status import ControllerStatus
from k8s_core.model.etcd.bootstrap import FOUNDED
from k8s_core.system.pki import expiry

TITLE = "Renew the certificates alone"


def arm(run: Run) -> list[Step]:
    """Make the renewal the run's fallback, which is executed if a later step fails."""
    if not run.test:
        run.fallback = Plan(TITLE, _steps)
    return []


def disarm(run: Run) -> list[Step]:
    """Remove the fallback that ``arm`` has set, once all machines have their certificates."""
    run.fallback = None
    return []


def _steps(run: Run) -> Iterator[Step]:
    """
    Yield the steps that renew the certificates and change nothing else.

    After a deploy that an operator has started, there are no steps unless a controller's certificate is about to expire.
    Nor are there any unless some controller has confirmed the pillar, and the keys that it uses.
    """
    if not _may_renew(run):
        return
    nodes = [node for node, status in run.cluster.controllers.items() if _is_expiring(status)]
    if not (nodes or run.request.is_renewal):
        return
    links.refuse_foreign(run.config["pki"], workers.declared(run.config))
    if nodes:
        yield warning(
            TITLE, f"Certificates of {', '.join(nodes)} expire soon. Their renewal does not wait for the failed change."
        )
    if absent := [node for node in run.config["controllers"] if node not in run.cluster.controllers]:
        yield warning(TITLE, f"The certificates that are due are renewed all the same, except on {', '.join(absent)}.")
    yield from (IssueCertificates(provisional=True), AwaitCertificates(excluded=absent))
    if run.config["admin"]["kubeconfig"]:
        yield WriteKubeconfig(keep_server=True)
    for node in nodes:
        yield Apply(f"{TITLE} on {node}", [node], ["renewal"], options(run.config, mode="renewals"))
    yield from leftovers.renewal(run.config)
    yield Plan(TITLE, kubelets.certificates)


def _may_renew(run: Run) -> bool:
    statuses = run.cluster.controllers.values()
    if run.cluster.state.get("state") != FOUNDED or not statuses:
        return False
    if any(status["test"] for status in statuses) and not run.request.overrule_test:
        return False
    with suppress(FormulaError):
        operations.refuse_surveyed(run)
        return True
    return False


def _is_expiring(status: ControllerStatus) -> bool:
    days = (expiry.days_left(facts) for files in status["health"]["certificates"].values() for facts in files.values())
    return any(left is not None and left <= expiry.URGENT_DAYS for left in days)
