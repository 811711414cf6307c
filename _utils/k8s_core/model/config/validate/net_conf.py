"""
This module compares ``flanneld.json`` with the fields that flanneld decodes from it.

They are those of ``Config`` in Flannel's pkg/subnet, and of ``VXLANConfig`` in pkg/backend/vxlan. Go reads a name in any case,
skips an unknown one, and refuses a value of another type.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from k8s_core.model.config.derive import election
from k8s_core.model.config.grammar.kinds import Path
from k8s_core.model.config.node_schema import NET_CONF
from k8s_core.model.config.sections import NodeSettings, Shared

BACKEND, NFTABLES = "Backend", "EnableNFTables"
# flanneld decodes these, and uses them only with etcd. With Kubernetes, it takes the range of its Node.
OF_ETCD: dict[str, type] = {
    **dict.fromkeys(("SubnetLen", "IPv6SubnetLen"), int),
    **dict.fromkeys(("SubnetMin", "SubnetMax", "IPv6SubnetMin", "IPv6SubnetMax"), str),
}
# The fields of the type ``object`` are judged in ``derive.flannel``.
GENERAL = {NFTABLES: bool, **OF_ETCD, **dict.fromkeys(("Network", "IPv6Network", "EnableIPv4", "EnableIPv6", BACKEND), object)}
VXLAN = {
    "MTU": int,
    **dict.fromkeys(("GBP", "Learning", "DirectRouting"), bool),
    **dict.fromkeys(("Type", "VNI", "Port"), object),
}
BACKENDS: dict[str, Mapping[str, type]] = {"vxlan": VXLAN, "host-gw": {"Type": object}}
EXPECTED = {bool: "true or false, without quotes", int: "a whole number, without quotes", str: "an IP address"}


class Field(NamedTuple):
    """Describes a field of the net-conf as it is written."""

    path: Path  # below the settings of some nodes
    value: Any
    name: str  # as flanneld spells it; "" if it has no such field here
    kind: type
    is_in_backend: bool


def fields(cfg: Shared, own: NodeSettings) -> Iterator[Field]:
    """Yield the fields that have a value."""
    for field in _level(election.parsed(own["files"].get(NET_CONF)), ("files", NET_CONF), GENERAL, is_in_backend=False):
        yield field
        if field.name == BACKEND:
            yield from _level(field.value, field.path, BACKENDS[cfg["flannel"]["backend"]], is_in_backend=True)


def spelling(key: str, table: Mapping[str, type]) -> str:
    """Return the field of a table that a key stands for; "" if there is none."""
    return next((name for name in table if name.lower() == key.lower()), "")


def _level(document: object, path: Path, table: Mapping[str, type], is_in_backend: bool) -> Iterator[Field]:
    for key, value in document.items() if isinstance(document, Mapping) else ():
        if value is not None:
            name = spelling(str(key), table)
            yield Field((*path, str(key)), value, name, table.get(name, object), is_in_backend)


def errors(cfg: Shared, own: NodeSettings) -> Iterator[tuple[Path, str]]:
    """Yield each value with which flanneld would not start, or which another spelling of its field would override."""
    earlier: dict[str, Field] = {}
    for field in fields(cfg, own):
        if field.kind is not object and type(field.value) is not field.kind:
            yield field.path, f"expected {EXPECTED[field.kind]}. flanneld would not start."
        elif field.name and _is_ambiguous(first := earlier.setdefault(field.name, field), field):
            yield field.path, f"is the same field as {first.path[-1]}, which has another value. Write both as {field.name}."


def _is_ambiguous(first: Field, second: Field) -> bool:
    """Tell whether two fields contradict each other. Of the sorted names, the last one counts, so that may override a default."""
    overrides_default = first.path[-1] == NFTABLES and second.path[-1] > NFTABLES
    return first.value != second.value and not overrides_default
