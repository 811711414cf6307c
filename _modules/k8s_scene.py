"""
Deprecated. This module checks a rehearsal that was set up with ``k8s_stage``. Its functions keep callers of release 0.1.0
working.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.compat import stage
from k8s_core.model.config.types import Component, Components


def apiserver(api: Component, resources: list[str]) -> stage.Failure:
    """
    Deprecated. Check that ``api`` (from ``k8s_stage.dress``) reads all stored ``resources`` and accepts writes. Returns None, or
    a dictionary with the failed ``component`` and the message (``said``).
    """
    return stage.check_apiserver(api, resources)


def unreadable(api: Component, resources: list[str]) -> str | None:
    """Deprecated. Return why ``api`` (from ``k8s_stage.dress``) cannot decrypt stored ``resources``, or None."""
    return stage.unreadable(api, resources)


def controllers(api: Component, rows: Components, timeout_s: float) -> stage.Failure:
    """
    Deprecated. Check that controller manager and scheduler (``rows``, by name) do their work at ``api`` within ``timeout_s``.
    Returns what ``apiserver`` does.
    """
    return stage.check_controllers(api, rows, timeout_s)
