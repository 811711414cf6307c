"""
Notice that etcd's data have gone back in time.

An old copy of the data has the cluster's identity, and its revision catches up as soon as clients write to it. So before and
after each change, and in each survey, a controller writes a marker key and saves the revision of that write as its checkpoint. A
copy from before never has that write, however long it has been serving.
"""

import json
import os
from typing import NamedTuple

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import etcdctl
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component
from k8s_core.model.util import messages
from k8s_core.system import files

FILE = "revision.json"
# A restore adds a billion revisions, also one by hand as etcd's manual has it. No forgotten copy is that far ahead.
RESTORE_GAP = 500_000_000


class DataPosition(NamedTuple):
    revision: int
    marker: int  # the revision of the marker's last write; 0 without a marker

    def is_behind(self, checkpoint: "DataPosition") -> bool:
        is_restored = self.revision > checkpoint.revision + RESTORE_GAP
        return not is_restored and (self.revision < checkpoint.revision or self.marker < checkpoint.marker)


def checkpoint(component: Component, directory: str | None = None) -> None:
    """
    Save how far the data are that a component serves. ``directory`` has a generation to ask with, if none is live yet.

    The previous checkpoint stays if the data are behind it, or if etcd does not respond: that must not prevent its repair.
    """
    if not _is_tracked(component):
        forget(component)
        return
    with suppress(FormulaError, OSError):
        access = etcdctl.environment(component, directory)
        if all(map(etcdctl.closed, etcdctl.servers(access))):
            return
        position, saved = read(component, access), _load(component)
        if saved and position.is_behind(saved):
            return
        with suppress(etcdctl.EtcdError):  # etcd takes no write if it is full or has no quorum
            written = etcdctl.query(component, ["put", _key(component), "checkpoint"], access)["header"]["revision"]
            position = DataPosition(written, written)
        files.write(_path(component), json.dumps({"key": _key(component), **position._asdict()}) + "\n")


def regression(component: Component, access: etcdctl.Access | None = None) -> str:
    """Return an error if a component's data are behind its checkpoint, or "". Raises FormulaError if etcd does not tell."""
    if not _is_tracked(component) or not (saved := _load(component)):
        return ""
    access = access or etcdctl.environment(component)
    # A member that only lags catches up before it answers the second, linearizable read.
    for consistency in ("s", "l"):
        if not (position := read(component, access, consistency)).is_behind(saved):
            return ""
    return (
        f"etcd's data have gone back: they are at revision {position.revision}, and lack what this controller saw at revision "
        f'{saved.revision}. Start etcd on the current data (docs/runbook-etcd.md, "etcd has stale data"). '
        f"{messages.override('identity').rstrip('.')}"
    )


def read(component: Component, access: etcdctl.Access, consistency: str = "s") -> DataPosition:
    """Return how far etcd's data are. Raises EtcdError."""
    response = etcdctl.query(component, ["get", _key(component), f"--consistency={consistency}"], access)
    return DataPosition(response["header"].get("revision", 0), next((pair.revision for pair in etcdctl.pairs(response)), 0))


def is_overridden(component: Component) -> bool:
    """Tell whether there is a checkpoint that the operator's override has yet to delete."""
    return "identity" in component["ignore"] and os.path.exists(_path(component))


def forget(component: Component) -> None:
    """Delete the checkpoint, because the data are replaced on purpose."""
    if os.path.exists(_path(component)):
        files.remove(_path(component))
        files.sync(component["home"])


def _is_tracked(component: Component) -> bool:
    """Tell whether a component answers for the data. For an external etcd, the API server does."""
    has_data = component["name"] == "etcd" or (component["name"] == API and not component["etcd_managed"])
    return has_data and "identity" not in component["ignore"]


def _load(component: Component) -> DataPosition | None:
    saved = files.load(_path(component))
    return DataPosition(saved["revision"], saved["marker"]) if saved else None


def _key(component: Component) -> str:
    """Return the marker's key. The saved one outlasts a change of the minion ID or of the lock's key."""
    default = os.path.join(os.path.dirname(component["turn"]["key"]), "checkpoints", component["minion"])
    return str(files.load(_path(component)).get("key", default))


def _path(component: Component) -> str:
    return os.path.join(component["home"], FILE)
