"""
Deprecated. This module builds the sandbox of a rehearsal step by step. Its functions keep callers of release 0.1.0 working.

A ``row`` is the name of a component, or its entry in the components of ``k8s_config.load``.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.compat import functions, stage
from k8s_core.machine.rehearsal import sandbox
from k8s_core.model.config.types import Component
from k8s_core.system.loader import JOB, __salt__


def build(addresses: list[str]) -> str:
    """Deprecated. Create an empty sandbox whose network has only ``addresses``, and return its directory."""
    return stage.build(addresses)


def restore(row: Component | str, snapshot: str | None, member: str, peer_url: str = "http://127.0.0.1:12380") -> str:
    """
    Deprecated. Restore the file ``snapshot`` (None: no data) for the single etcd ``member`` at ``peer_url``, owned by the user of
    ``row``. Returns the data directory.
    """
    return stage.restore(functions.component(JOB, row), snapshot, member, peer_url)


def start_plain_etcd(row: Component | str, data: str) -> str:
    """Deprecated. Start an etcd without TLS on ``data`` (from ``restore``) as the user of ``row``. Returns its unit."""
    return stage.start_plain_etcd(functions.component(JOB, row), data)


def leave_out(environment: dict[str, str], etcdctl: str, prefix: str, leases: list[str]) -> bool:
    """
    Deprecated. Delete admission webhooks and policies below ``prefix`` and the leader ``leases`` (NAMESPACE/NAME) from the
    sandbox's etcd, which the program ``etcdctl`` reaches with ``environment``.
    """
    stage.leave_out(environment, etcdctl, prefix, leases)
    return True


def dress(row: Component | str, generation: str, exchanged: dict[str, str | None]) -> Component:
    """Deprecated. Copy ``generation`` of ``row`` into the sandbox with the flags ``exchanged``. Returns the row for ``start``."""
    staged = sandbox.adapt(functions.component(JOB, row), generation, exchanged)
    del staged["job"]
    return staged


def start(row: Component, data: str | None = None) -> str:
    """
    Deprecated. Start ``row`` (from ``dress``) without waiting for it; etcd on ``data`` (from ``restore``). Returns its unit.
    """
    return stage.start(row, data)


def inside(function: str, *args: Any, **kwargs: Any) -> Any:
    """Deprecated. Call the execution ``function`` with ``args`` and ``kwargs`` in the sandbox's network."""
    return sandbox.inside(__salt__[function], *args, **functions.own_keywords(kwargs))


def leave() -> bool:
    """Deprecated. Remove the sandbox and release its lock."""
    sandbox.leave()
    return True


def clear() -> bool:
    """Deprecated. Remove the sandbox, even that of a running rehearsal."""
    sandbox.clear()
    return True


def sweep() -> bool:
    """Deprecated. Remove the sandbox that a killed rehearsal left. Returns False while a rehearsal runs."""
    return stage.sweep()
