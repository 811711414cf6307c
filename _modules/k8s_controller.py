"""This module has the functions that the master calls on a controller. ``model.controllers.status`` has their results."""

from collections.abc import Sequence
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.cluster import encrypted
from k8s_core.machine.generation import disk
from k8s_core.machine.preflight import suite
from k8s_core.machine.preflight import trust as trusted
from k8s_core.machine.report import inspection, status
from k8s_core.machine.rollout import decision
from k8s_core.model.config import schema
from k8s_core.model.config.types import Components, ControllerConfig
from k8s_core.model.controllers.status import ControllerStatus
from k8s_core.model.runs.call import CallOptions
from k8s_core.model.runs.view import View
from k8s_core.system import calls, deployed, pillar, salt_minion
from k8s_core.system.calls import offer, offer_with
from k8s_core.system.loader import CALL


def run(function: str, options: CallOptions, view: View | None = None) -> dict[str, object]:
    """Internal. Call a function that this module offers to the master, with the configuration that ``view`` names."""
    with deployed.viewing(CALL, view):
        return calls.serve(CALL, globals(), function, options)


def _config() -> ControllerConfig:
    return pillar.valid(CALL, fresh=True)


def _components() -> Components:
    """Return the components; none if the pillar is invalid."""
    return pillar.components(CALL, fresh=True)


@offer
def survey(
    known: dict[str, list[str]] | None = None,
    lost: Sequence[str] = (),
    compare: dict[str, Any] | None = None,
    test: bool = True,
    wait: bool = False,
    pending: bool = False,
    defaults: dict[str, dict[str, Any]] | None = None,
) -> ControllerStatus:
    """
    Validate this controller's configuration, and return what runs here and what a rollout would have to do.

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
    defaults
        The formula's defaults as the master has just read them, by Salt environment (default: read them from the file server).
    """
    return inspection.survey(CALL, known, lost, compare, test, pending, wait, defaults)


@offer
def keep() -> None:
    """Store the configuration of this run as the deployed one of all components."""
    salt_minion.refresh(CALL)
    pillar.keep(CALL)


@offer
def issuers(home: str) -> list[str]:
    """Return the token issuers that the API server in the directory ``home`` accepts. New tokens name the first."""
    return schema.listed(disk.flags(home).get("service-account-issuer", []))


@offer
def refusals(overrides: dict[str, Any], has_final_files: bool = False) -> list[str]:
    """Return the preflight errors that this controller can predict alone, for the pillar with these ``overrides``."""
    config = pillar.valid(CALL, pillar={**salt_minion.refresh(CALL), **overrides})
    changing = {name: component for name, component in config["components"].items() if decision.drift(component)}
    return suite.early_refusals(config["components"], changing, has_final_files)


report = offer_with(_components, inspection.cluster)
health = offer_with(_components, inspection.health)
diagnose = offer_with(lambda: CALL, status.diagnose)
trust = offer_with(lambda: _config()["components"], trusted.report)
encryption = offer_with(lambda: CALL, encrypted.live)
kubelets = offer(inspection.kubelets)
