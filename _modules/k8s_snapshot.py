"""Deprecated. This module saves etcd snapshots on a controller. Its functions keep callers of release 0.1.0 working."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.compat import functions
from k8s_core.machine.etcd import snapshot
from k8s_core.model.config.types import Component
from k8s_core.system.loader import JOB


def save(row: Component | str, target: str, max_mib: int | None = None) -> str:
    """
    Deprecated. Save a snapshot to the file ``target`` and return its path. Fails if the data exceeds ``max_mib``. ``row`` is the
    component whose credentials are used: its name, or its entry in the components of ``k8s_config.load``.
    """
    return snapshot.save(functions.component(JOB, row), target, max_mib)


def keep(row: Component | str, label: str) -> str | None:
    """
    Deprecated. Save a verified snapshot with ``label`` in its name to rollout:snapshots:directory, and remove the oldest ones.
    Returns its path, or None if none are kept. ``row`` is as for ``save``.
    """
    return snapshot.keep(functions.component(JOB, row), label)
