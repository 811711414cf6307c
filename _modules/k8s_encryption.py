"""This module reports on encryption at rest: the live configuration, and the objects that are still under an old key."""

from collections.abc import Sequence
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.cluster import encrypted
from k8s_core.machine.compat import functions
from k8s_core.model.config.types import Component, Config
from k8s_core.model.keys import configuration
from k8s_core.system.loader import JOB, __salt__


def live() -> dict[str, Any]:
    """
    Return how this controller's API server encrypts data at rest. The result has ``serves`` (bool), ``providers`` ({resource:
    list of pairs}), ``elsewhere`` (the resources stored in a separate etcd, including wildcards) and ``declared`` (the
    configuration in this controller's pillar).

    Each pair is a provider type and a key name, or the provider's options if it has no keys. The first pair is used for writes.

    CLI Example:

    .. code-block:: bash

        salt 'controller-*' k8s_encryption.live
    """
    return encrypted.live(JOB)


def left(row: Component | None = None) -> dict[str, int]:
    """
    Count the stored objects that are not encrypted with the current write key, as {resource: count}.

    row
        Leave this out on the command line. Other modules can pass the kube-apiserver entry of the configuration's ``components``,
        or its ``api`` part.

    Queries etcd directly. {} means that no such objects remain.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_encryption.left
    """
    return encrypted.left(functions.component(JOB, row or "kube-apiserver"))


def plan(
    declared: Any = None, lives: Any = None, elsewhere: Sequence[str] = (), cfg: Config | None = None, answers: Any = None
) -> dict[str, Any]:
    """
    Deprecated. Return the ``steps`` that lead from the live keys to the declared ones, or the ``fault`` that prevents it.

    declared, lives, elsewhere
        The pillar's ``encryption`` (list), ``providers`` of ``live`` by minion, and ``elsewhere`` of all minions.
    cfg, answers
        An alternative to the arguments above, by name or by position: the cluster's configuration (dict), and the result of
        ``live`` by minion. The result then has ``notes`` on former keys that are used again.
    """
    if cfg is None and not isinstance(declared, dict):
        return configuration.plan(declared, lives, elsewhere)
    return dict(__salt__["k8s_orchestration.encryption"](cfg or declared, lives if answers is None else answers))


# Aliases that keep callers of release 0.1.0 working.


def resources(row: Component | None = None) -> list[str]:
    """Deprecated. Return the resources that the live encryption configuration names. ``row`` is as for ``left``."""
    return encrypted.resources(functions.component(JOB, row or "kube-apiserver"))


def rewrite(row: Component | None = None) -> dict[str, int]:
    """Deprecated. Rewrite the objects that ``left`` counts, and return how many by resource. ``row`` is as for ``left``."""
    return encrypted.rewrite(functions.component(JOB, row or "kube-apiserver"))
