"""This module has the functions that the master calls on a controller. ``model.controllers.status`` has their results."""

from collections.abc import Sequence
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import FormulaError
from k8s_core.machine.cluster import workloads
from k8s_core.machine.generation import disk
from k8s_core.machine.preflight import suite
from k8s_core.machine.preflight import trust as trusted
from k8s_core.machine.report import inspection
from k8s_core.machine.report import status as diagnosis
from k8s_core.machine.rollout import decision
from k8s_core.model.config import schema
from k8s_core.model.controllers.status import ControllerStatus, Diagnosis, Health, TrustReport
from k8s_core.model.runs.view import View
from k8s_core.system import deployed, pillar, salt_minion
from k8s_core.system.loader import CALL, __salt__

# ``call`` allows only the functions that the master needs, because a site may restrict who can call which function.
CALLABLE = (
    *("k8s_adoption.", "k8s_controller.", "k8s_csr.", "k8s_node.", "k8s_reboot.", "k8s_repair.", "k8s_support.", "k8s_upgrade."),
    *("k8s_backup.step", "k8s_component.start", "k8s_encryption.live", "k8s_review.listed"),
)


def survey(
    known: dict[str, list[str]] | None = None,
    lost: Sequence[str] = (),
    compare: dict[str, Any] | None = None,
    test: bool = True,
    wait: bool = False,
    pending: bool = False,
) -> ControllerStatus:
    """
    Internal. Validate this controller's configuration, and return what runs here and what a rollout would have to do.

    known
        The addresses and member ids of each controller that the cluster has had (default: etcd's members are not reported).
    lost
        Controllers (list) whose etcd data is lost.
    compare
        Pillar overrides (dict) with which to check the other SLS files, if all components are up to date (default: skip that
        check).
    test
        False: also do the housekeeping of a rollout without changes, such as removing the files that interrupted runs left.
    wait
        True: unless ``test``, first wait for running state jobs (default False).
    pending
        True: also name what a rollout would change here (default False).
    """
    return inspection.survey(CALL, known, lost, compare, test, pending, wait)


def keep() -> bool:
    """Internal. Store the configuration of this run as the deployed one of all components."""
    salt_minion.refresh(CALL)
    pillar.keep(CALL)
    return True


def call(
    function: str,
    args: Sequence[Any],
    kwargs: dict[str, Any],
    saltenv: str | None = None,
    pillarenv: str | None = None,
    view: View | None = None,
) -> Any:
    """
    Internal. Call one of the formula's functions with the formula of ``saltenv`` and the pillar of ``pillarenv``.

    function, args, kwargs
        Its name, its arguments (list) and its keywords (dict).
    view
        Which configuration it uses (default: the deployed one).
    """
    if not function.startswith(CALLABLE):
        raise FormulaError(f"function: expected one of {', '.join(CALLABLE)}")
    with salt_minion.environment(CALL, saltenv, pillarenv), deployed.viewing(CALL, view):
        return __salt__[function](*args, **kwargs)


def report() -> dict[str, Any]:
    """Internal. Return the ids of etcd's members and cluster, and the UID of kube-system."""
    return inspection.cluster(pillar.components(CALL, fresh=True))


def health() -> Health:
    """Internal. Return whether the API server is ready, and when the certificates expire."""
    return inspection.health(pillar.components(CALL, fresh=True))


def diagnose(timeout_s: float | None = None) -> Diagnosis:
    """Internal. Return this controller's part of ``k8s_rollout.status``. Checks time out after ``timeout_s``."""
    return diagnosis.diagnose(CALL, timeout_s)


def trust() -> TrustReport:
    """Internal. Return the CAs and keys that this controller accepts and signs with, as fingerprints."""
    return trusted.report(pillar.valid(CALL, fresh=True)["components"])


def pods(signed: dict[str, str | None]) -> dict[str, Any]:
    """Internal. Return the pods that depend on an old CA or key. ``signed`` has the time at which each new one began to sign."""
    salt_minion.refresh(CALL)
    return workloads.key_users(pillar.api_server(CALL), signed)


def kubelets(places: dict[str, tuple[str, int]]) -> dict[str, dict[str, str]]:
    """Internal. Return the certificates that kubelets serve. ``places`` has address and port by worker."""
    return inspection.kubelets(places)


def issuers(home: str) -> list[str]:
    """Internal. Return the token issuers that the API server in the directory ``home`` accepts. New tokens name the first."""
    return schema.listed(disk.flags(home).get("service-account-issuer", []))


def refusals(overrides: dict[str, Any], has_final_files: bool = False) -> list[str]:
    """Internal. Return the preflight errors that this controller can predict alone, for the pillar with these ``overrides``."""
    config = pillar.valid(CALL, pillar={**salt_minion.refresh(CALL), **overrides})
    changing = {name: component for name, component in config["components"].items() if decision.drift(component)}
    return suite.early_refusals(config["components"], changing, has_final_files)
