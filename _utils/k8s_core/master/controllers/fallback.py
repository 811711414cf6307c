"""This module renews certificates after a rollout has failed, so that no refused change or broken controller lets one expire."""

from collections.abc import Sequence

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.controllers.certificates import AwaitCertificates, IssueCertificates, WriteKubeconfig
from k8s_core.master.controllers.steps import Apply, options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run, Step, phase, warning
from k8s_core.master.pki import issued, links
from k8s_core.model.config.derive import workers
from k8s_core.model.controllers.status import ControllerStatus
from k8s_core.model.etcd.bootstrap import FOUNDED
from k8s_core.system.pki import expiry

TITLE = "Renew the certificates alone"


def is_due(run: Run) -> bool:
    """
    Tell whether certificates are to be renewed although the rollout has failed. Raises FormulaError for another cluster's node.

    After a deploy that an operator has started, they are not, unless a controller's certificate is about to expire. Nor are they
    unless some controller has confirmed the pillar, and the keys that it uses.
    """
    if run.test or not _may_renew(run) or not (_expiring(run) or run.request.is_renewal):
        return False
    links.refuse_foreign(run.config["pki"], workers.declared(run.config))
    return True


@phase(TITLE)
def renew_controllers(run: Run) -> list[Step]:
    """Renew the certificates of the controllers, and change nothing else. As they are a list, each step is tried."""
    steps: list[Step] = []
    if expiring := _expiring(run):
        text = f"Certificates of {', '.join(expiring)} expire soon. Their renewal does not wait for the failed change."
        steps.append(warning(TITLE, text))
    if absent := [controller for controller in run.config["controllers"] if controller not in run.cluster.controllers]:
        steps.append(warning(TITLE, f"The certificates that are due are renewed all the same, except on {', '.join(absent)}."))
    return [*steps, *_replace_certificates(run, expiring, absent)]


def may_have_edits(run: Run) -> bool:
    """Tell whether the controllers differ from a configuration that is only assumed."""
    return run.basis.is_guessed or any(status.get("undeployed") for status in run.cluster.controllers.values())


def has_no_edits(run: Run) -> bool:
    return not may_have_edits(run)


@phase(TITLE)
def renew_beside_edits(run: Run) -> list[Step]:
    """Renew the certificates within the live generations, which needs no deployed configuration."""
    text = "The pillar differs from what runs, and no deployed configuration is recorded yet. So only certificates are replaced."
    installed = [controller for controller, status in run.cluster.controllers.items() if status["live"]]
    return [warning(TITLE, text), *_replace_certificates(run, installed, force=run.request.force)]


def _replace_certificates(run: Run, controllers: list[str], absent: Sequence[str] = (), force: bool = False) -> list[Step]:
    if not run.basis.deployed or not run.request.is_renewal:
        run.config["pki"] = issued.only_issued(run.config["pki"])
    steps: list[Step] = [IssueCertificates(force=force, provisional=True), AwaitCertificates(excluded=absent)]
    if run.config["admin"]["kubeconfig"]:
        steps.append(WriteKubeconfig(keep_server=True))
    renewals = options(run.config, mode="renewals")
    return [*steps, *(Apply(f"{TITLE} on {controller}", [controller], ["renewal"], renewals) for controller in controllers)]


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


def _expiring(run: Run) -> list[str]:
    return [controller for controller, status in run.cluster.controllers.items() if _is_expiring(status)]


def _is_expiring(status: ControllerStatus) -> bool:
    days = (expiry.days_left(facts) for files in status["health"]["certificates"].values() for facts in files.values())
    return any(left is not None and left <= expiry.URGENT_DAYS for left in days)
