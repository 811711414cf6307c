"""Read and write the keys in etcd by which controllers and master tell each other of scheduled tasks. A restore keeps them."""

import json
from collections.abc import Sequence
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.machine.clients import etcdctl
from k8s_core.model.config.types import Component
from k8s_core.model.controllers import tasks

# After ``tasks.key``. All but MASTER have ``at``, in seconds since the epoch.
TAKEN = ""  # the last scheduled backup that was good and finished: node, file, keys
PROVEN = "-proven"  # the newest backup that passed a drill: file
FAILED = "-failed"  # the last scheduled backup that did not: node, error
UPLOADED = "-uploaded"  # the last good one that reached the destination: destination, file
MASTER = "-master"  # the master's tasks, by name
Entry = dict[str, Any]


def read(component: Component) -> dict[str, Entry]:
    """Return an entry for each key, {} if it is missing or damaged. It needs no quorum. Raises FormulaError if etcd is silent."""
    key = tasks.key(component["turn"]["key"])
    values = {pair.key: pair.value for pair in etcdctl.pairs(_ask(component, ["get", "--prefix", "--consistency=s", key]))}
    return {name: _entry(name, values.get(f"{key}{name}".encode(), b"{}")) for name in (TAKEN, PROVEN, FAILED, UPLOADED, MASTER)}


def write(component: Component, name: str, entry: Entry, servers: Sequence[str] = ()) -> None:
    """Write an entry to etcd, or only to ``servers``. It becomes an argument of a process, so it must not be secret."""
    _ask(component, ["put", tasks.key(component["turn"]["key"]) + name, json.dumps(entry)], servers)


def _ask(component: Component, arguments: list[str], servers: Sequence[str] = ()) -> Any:
    """Ask one server after another. Given all at once, etcdctl would pick one, even if that is cut off."""
    access, reason = etcdctl.whole(component), ""
    for url in servers or etcdctl.own_first(component, access):
        try:
            if not (reason := etcdctl.closed(url) or ""):
                return etcdctl.query(component, arguments, etcdctl.at(access, url))
        except CommandExecutionError as exc:
            log_ignored(exc)
            reason = str(exc)
    raise FormulaError(reason)


def _entry(name: str, value: bytes) -> Entry:
    with suppress(ValueError, RecursionError):
        entry = json.loads(value)
        return entry if isinstance(entry, dict) and (name == MASTER or tasks.is_time(entry.get("at"))) else {}
    return {}
