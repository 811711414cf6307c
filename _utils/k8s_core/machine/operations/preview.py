"""List the objects that a snapshot has, and how they differ from the present ones."""

import collections
from typing import Any

from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster.encrypted import PLACES
from k8s_core.model.config.types import Component

MOST_MIB, TIMEOUT_S = 1024, 300
NAMED = 8  # objects that would be lost
# What comes and goes by itself, and what is a record of that.
TRANSIENT = ("events", "leases", "masterleases", "ranges", "peerserverleases")
KINDS = {place: resource.partition(".")[0] for resource, place in PLACES.items()}  # names that etcd alone has
Stored = dict[str, int]  # key in etcd: the revision at which it was last written


def listed(component: Component, access: etcdctl.Access) -> Stored:
    """Return all keys of an etcd. One member is asked, and needs no quorum."""
    arguments = ["get", "", "--prefix", "--keys-only", "--consistency=s"]
    response = etcdctl.query(component, arguments, access, timeout_s=TIMEOUT_S, most_mib=MOST_MIB, within="system.slice")
    return {pair.key.decode(errors="replace"): pair.revision for pair in etcdctl.pairs(response)}


def compared(present: Stored, stored: Stored, prefix: str) -> dict[str, Any]:
    """
    Count by kind the objects that a restore would change, from the ``listed`` keys of the cluster and of the snapshot.

    ``lost`` are not in the snapshot, ``back`` are only there, and ``former`` return to an earlier state. Leases and events do not
    count. ``names`` has some lost ones, the rarest kinds first, since controllers create most others from them.
    """
    counters: dict[str, collections.Counter[str]] = {change: collections.Counter() for change in ("lost", "back", "former")}
    lost = []
    for key in {*present, *stored}:
        kind, name = _object(key, prefix)
        if kind is None or present.get(key) == stored.get(key):
            continue
        counters["lost" if key not in stored else "back" if key not in present else "former"][kind] += 1
        lost += [(kind, name)] if key not in stored else []
    names = [f"{kind}/{name}" for kind, name in sorted(lost, key=lambda entry: (counters["lost"][entry[0]], entry))[:NAMED]]
    return {**{change: dict(sorted(counts.items())) for change, counts in counters.items()}, "names": names}


def _object(key: str, prefix: str) -> tuple[str | None, str]:
    """Return kind and name of the object under a key; no kind if it is no object, or one that comes and goes by itself."""
    above = f"{prefix}/"
    if not key.startswith(above):
        return None, ""
    parts = key[len(above) :].split("/")
    grouped = "." in parts[0] and len(parts) > 2
    kind = "/".join(parts[:2]) if parts[0] == "services" else parts[1] if grouped else parts[0]
    name = "/".join(parts[2 if grouped or parts[0] == "services" else 1 :])
    return None if kind in TRANSIENT else KINDS.get(kind, kind), name
