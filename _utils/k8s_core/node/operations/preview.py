"""Which objects of the cluster a snapshot has, and how they differ from the present ones."""

import collections
from typing import Any

from k8s_core.model.config.types import Component
from k8s_core.node.clients import etcdctl
from k8s_core.node.cluster.encrypted import PLACES

MOST_MIB, TIMEOUT_S = 1024, 300
NAMED = 8  # objects that would be lost
# What comes and goes by itself, and what is a record of that.
PASSING = ("events", "leases", "masterleases", "ranges", "peerserverleases")
KINDS = {place: resource.partition(".")[0] for resource, place in PLACES.items()}  # names that etcd alone has
Stored = dict[str, int]  # key in etcd: the revision at which it was last written


def listed(component: Component, access: etcdctl.Access) -> Stored:
    """Return all keys of an etcd. One member is asked, and needs no quorum."""
    arguments = ["get", "", "--prefix", "--keys-only", "--consistency=s"]
    response = etcdctl.query(component, arguments, access, timeout_s=TIMEOUT_S, most_mib=MOST_MIB, within="system.slice")
    return {pair.key.decode(errors="replace"): pair.revision for pair in etcdctl.pairs(response)}


def compared(present: Stored, stored: Stored, prefix: str) -> dict[str, Any]:
    """
    Return how many objects a restore would change: {"lost": {kind: number}, "back": …, "former": …}, and ``names`` (list) of some
    that would be lost: first those of the rarest kinds, since controllers make most others from them. Plain function.

    present, stored
        What ``listed`` returned, of the cluster and of the snapshot.
    prefix
        What precedes the keys of the API server's objects; see ``schema.prefix``.

    ``lost`` are those that the snapshot does not have, ``back`` those that only the snapshot has, and ``former`` those that get
    a former state. What comes and goes by itself (leases, events) does not count.
    """
    ways: dict[str, collections.Counter[str]] = {way: collections.Counter() for way in ("lost", "back", "former")}
    lost = []
    for key in {*present, *stored}:
        kind, name = _object(key, prefix)
        if kind is None or present.get(key) == stored.get(key):
            continue
        ways["lost" if key not in stored else "back" if key not in present else "former"][kind] += 1
        lost += [(kind, name)] if key not in stored else []
    names = [f"{kind}/{name}" for kind, name in sorted(lost, key=lambda entry: (ways["lost"][entry[0]], entry))[:NAMED]]
    return {**{way: dict(sorted(counts.items())) for way, counts in ways.items()}, "names": names}


def _object(key: str, prefix: str) -> tuple[str | None, str]:
    """Return kind and name of the object under a key; no kind if it is no object, or one that comes and goes by itself."""
    above = f"{prefix}/"
    if not key.startswith(above):
        return None, ""
    parts = key[len(above) :].split("/")
    grouped = "." in parts[0] and len(parts) > 2
    kind = "/".join(parts[:2]) if parts[0] == "services" else parts[1] if grouped else parts[0]
    name = "/".join(parts[2 if grouped or parts[0] == "services" else 1 :])
    return None if kind in PASSING else KINDS.get(kind, kind), name
