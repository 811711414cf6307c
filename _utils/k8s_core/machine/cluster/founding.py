"""
Record whether a cluster enforces Pod Security by default. It does if the formula has started its first API server on empty data.

The fact is a key in etcd, so it goes wherever the data go: to each later controller, and through a backup to other machines,
with or without a master. Data from an earlier release, or from another installer, lack the key. It is written before the first
API server starts, so a controller that finds data of Kubernetes also finds the key. Each controller keeps a copy, from which
``generation.enforcement`` builds generations while etcd may be down.
"""

import json
import os

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster import identity
from k8s_core.machine.generation import build, disk, enforcement, owners
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component
from k8s_core.system import files, waiting

FIRST_START_S, RETRY_S = 60, 2  # the members of a new etcd may still be electing their leader


def learn(component: Component) -> None:
    """Update an API server's copy of the fact. Before its first start, raises FormulaError if etcd does not tell."""
    if component["name"] != schema.API:
        return
    if disk.target(component["home"], "good"):
        with suppress(FormulaError, OSError):  # the copy stays, so a cluster that is down can be repaired
            _ask(component, None)
        return
    with build.drafted({schema.API: component}) as drafts:
        for _ in waiting.attempts(FIRST_START_S, RETRY_S):
            try:
                _ask(component, drafts[schema.API])
                return
            except etcdctl.PermissionDenied:
                raise
            except FormulaError as exc:
                log_ignored(exc)
                error = exc
    raise FormulaError(f"it was not started, because etcd does not tell whether this cluster is new: {error}")


def _ask(api: Component, draft: str | None) -> None:
    """Ask etcd with the access of the live generation, or with that of a ``draft`` before the first start."""
    access, known = etcdctl.environment(api, draft), files.load(enforcement.record_path(api))
    prefix = schema.prefix(api["settings"] if draft else disk.flags(api["home"]))
    key = f"{os.path.dirname(api['turn']['key']).rstrip('/')}/enforces-pod-security{prefix}"  # clusters may share an etcd
    data = identity.read_namespace(api, access, prefix, "l")  # first, as another controller may be founding the cluster
    enforces = bool(etcdctl.pairs(etcdctl.query(api, ["get", key], access)))
    is_new = bool(draft) and data["empty"]
    # The same data lack the key after a change of the lock's key, or a move to another etcd that took only Kubernetes' keys.
    is_lost = not draft and known == {"enforces": True, "kube_system": data["kube_system"]}
    if not enforces and (is_new or is_lost):
        etcdctl.ask(api, ["put", key, "true"], access)
        enforces = True
    record = {"enforces": enforces, "kube_system": data["kube_system"]}
    if record != known and (draft or not data["empty"]):  # an etcd that has lost its data says nothing about the cluster
        owners.provide(api)
        files.write(enforcement.record_path(api), json.dumps(record) + "\n")
