"""This module returns the configuration of this minion or, on the master, of the cluster."""

from collections.abc import Sequence
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.probe import vip
from k8s_core.model.config import display
from k8s_core.system import pillar, pillar_cache
from k8s_core.system.loader import JOB


def load(defaults: dict[str, Any] | bool | None = None, fresh: bool = False) -> dict[str, Any]:
    """
    Return the resolved configuration: the pillar merged over the formula's defaults, for this machine.

    defaults
        The content of ``defaults.yaml`` (default: read from Salt's file server). True or False is taken as the value of
        ``fresh``.
    fresh
        True: fetch the current pillar from the master, instead of using the minion's copy (default False). A state run always has
        the current pillar.

    The result includes pending edits. Whatever may hold a password is masked: commands, variables, the text of files, the content
    of objects, and logins in URLs. If the pillar is invalid, it has only ``errors`` (list of messages).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_config.load fresh=True
    """
    if isinstance(defaults, bool):
        return display.masked(pillar.load(JOB, fresh=defaults))
    return display.masked(pillar.load(JOB, defaults, fresh))


def declared(**job: Any) -> dict[str, Any]:
    """Internal. Return the result of ``load`` with its real values, for ``map.jinja``."""
    return _for_caller(pillar.load(JOB), job)


def orchestration() -> dict[str, Any]:
    """Internal. Return ``errors`` if the master has given an orchestration an outdated pillar, and otherwise ``is_current``."""
    return {"errors": errors} if (errors := pillar_cache.outdated_errors(JOB)) else {"is_current": True}


def leaving(**job: Any) -> dict[str, Any]:
    """
    Internal. Return the configuration that a removed controller had, for ``clean.sls``. If the controller is still declared, the
    result has only ``errors``.
    """
    return _for_caller(pillar.leaving(JOB), job)


def masterless(**job: Any) -> dict[str, Any]:
    """
    Internal. Return the cluster's configuration on a masterless controller, for ``certificates.sls``. If the minion has a master,
    the result has only ``errors``.
    """
    return _for_caller(pillar.masterless(JOB), job)


def endpoint(left: Sequence[str] = ()) -> dict[str, Any]:
    """
    Internal. Describe the controllers with which this controller shares the API's address (``endpoint:managed``).

    left
        Addresses (list) that no machine with a load balancer has any more (default: none).

    The result has ``peers``, their addresses, including removed controllers; ``unknown``, whether they may not know this
    controller yet; and ``port``, on which this controller's load balancer listens now (None if it has none).
    """
    api = pillar.api_server(JOB)
    return {"peers": vip.peers(api, left), "unknown": vip.is_unknown(api), "port": vip.live(api).get("port")}


def _for_caller(config: dict[str, Any], job: dict[str, Any]) -> dict[str, Any]:
    """Mask a configuration that would be the result of a job. Salt passes ``__pub_*`` only to the function that a job names."""
    return display.masked(config) if job else config
