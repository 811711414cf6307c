"""
Track the identity of the data that a component serves: the UID of the namespace ``kube-system``, and etcd's cluster id.

Each good generation is remembered with it. The preflight asks what is declared, the gate asks what runs; a generation that
serves other data, or none, is refused. The ids of etcd prove less than the UID: an empty cluster has the ids of the previous one
if names, URLs and token are the same, and a restored cluster may have others.
"""

import json
import os
import re
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.clients import apiserver, etcdctl
from k8s_core.machine.cluster import revision
from k8s_core.machine.generation import cluster_mark, disk
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.controllers.status import same_data
from k8s_core.system import files, observations

FILE = "identity.json"
NAMESPACE = "/namespaces/kube-system"
UID = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
Identity = dict[str, Any]  # what is known of the data: see ``remembered`` and ``mismatches``


def remembered(component: Component) -> Identity:
    """
    Return whose data the good generation of a component serves: ``kube_system``, ``etcd_cluster``, of etcd also ``member`` and
    ``data_dir``; what is not known is missing. What the controller does not remember itself is taken from the mark of the
    cluster.
    """
    marked = _known(cluster_mark.mark(component), "kube_system", "etcd_cluster")
    return {**marked, **files.load(os.path.join(component["home"], FILE))}


def remember(component: Component) -> Identity:
    """Record and return whose data the live generation serves; {} if that is not known, or if it has no data of its own."""
    identity = served(component)
    if component["name"] == "kube-apiserver":
        identity = {**_known(ask_etcd(component), "etcd_cluster", "kube_system"), **identity}
    if not identity.get("kube_system") and not identity.get("etcd_cluster"):
        return {}
    path = os.path.join(component["home"], FILE)
    if files.load(path) != identity:
        files.write(path, json.dumps(identity, sort_keys=True) + "\n")
    cluster_mark.keep(component, **_known(identity, "kube_system", "etcd_cluster"))
    return identity


def learn(component: Component) -> bool:
    """Remember whose data an unchanged component serves, if nobody has yet. Returns whether this was new."""
    return not is_known(component) and bool(remember(component))


def is_known(component: Component) -> bool:
    """Tell whether it is remembered whose data a component serves. One without data of its own has nothing to remember."""
    if component["name"] not in ("etcd", "kube-apiserver"):
        return True
    return bool(files.load(os.path.join(component["home"], FILE)).get("kube_system"))


def renumber(component: Component) -> None:
    """Forget etcd's ids of the cluster and of this controller's member, and the revision, because a restore changes them."""
    revision.forget(component)
    path = os.path.join(component["home"], FILE)
    known = files.load(path)
    left = {name: value for name, value in known.items() if name not in ("etcd_cluster", "member")}
    if left != known:
        files.write(path, json.dumps(left, sort_keys=True) + "\n")
    cluster_mark.renumber(component)


def served(component: Component) -> Identity:
    """Return whose data a component serves now, as in ``remembered``; {} if it has no data of its own."""
    if component["name"] == "kube-apiserver":
        uid = (apiserver.peek(component, f"/api/v1{NAMESPACE}") or {}).get("metadata", {}).get("uid")
        return _known({"kube_system": uid, "prefix": _prefix(component)}, "kube_system", "prefix")
    if component["name"] != "etcd":
        return {}
    flags = disk.flags(component["home"])
    identity = {**ask_etcd(component), "data_dir": flags.get("data-dir"), "wal_dir": flags.get("wal-dir")}
    return _known(identity, "kube_system", "etcd_cluster", "member", "data_dir", "wal_dir")


def differs(component: Component) -> str | None:
    """Return an error if a component's new process serves other data than the good generation did."""
    if "identity" in component["ignore"] or component["name"] not in ("etcd", "kube-apiserver"):
        return None
    known = remembered(component)
    actual = served(component) if known else {}
    if actual and same_data(known, actual):
        actual = {} if not known.get("kube_system") or not _is_empty(component) else {"empty": True}
    if not actual:
        return None
    return f"it does not serve this cluster's data (found: {describe(actual)}; expected: {describe(known)})"


def describe(identity: Identity) -> str:
    if identity.get("empty"):
        return "no namespace kube-system"
    parts = [f"kube-system has the UID {identity['kube_system']}"] if identity.get("kube_system") else []
    parts += [f"etcd cluster {identity['etcd_cluster']}"] if identity.get("etcd_cluster") else []
    return ", ".join(parts) or "not known"


def _prefix(component: Component, directory: str | None = None) -> str:
    """Return the prefix of the API server's data; for etcd, that of the API server beside it."""
    if component["name"] == "kube-apiserver":
        flags = component["settings"] if directory else disk.flags(component["home"])
    else:
        flags = disk.flags(component["api"]["home"]) if component["api"] else {}
    return schema.prefix(flags)


def _is_empty(component: Component) -> bool:
    """
    Tell whether this controller's etcd lacks the namespace kube-system under the prefix of the live API server.

    All that was written before counts, so one that has not caught up yet is waited for; a learner cannot be asked so, and gives
    no response.
    """
    if component["name"] != "etcd" or not component["api"] or not disk.flags(component["api"]["home"]):
        return False
    with suppress(CommandExecutionError):
        return bool(ask(component, etcdctl.environment(component), _prefix(component), "l").get("empty"))
    return False


def places(flags: Settings, flag: str) -> set[str]:
    """Return the servers that flags name, or the prefix."""
    if flag == "etcd-prefix":
        return {schema.prefix(flags)}
    return {url.strip().rstrip("/") for text in schema.listed(flags.get(flag, "")) for url in text.split(",") if url.strip()}


def access_of(flags: Settings) -> etcdctl.Access:
    """Return the environment in which etcdctl asks what an API server with ``flags`` asks."""
    files = (flags.get(name) for name in ("etcd-cafile", "etcd-certfile", "etcd-keyfile"))
    return etcdctl.access_to(",".join(sorted(places(flags, "etcd-servers"))), *files)


def ask_etcd(component: Component, directory: str | None = None) -> Identity:
    """Ask etcd, as a generation of this controller does, for its cluster ids and the namespace kube-system (see ``ask``)."""
    with suppress(CommandExecutionError):
        return ask(component, etcdctl.environment(component, directory), _prefix(component, directory))
    return {}


def ask(component: Component, access: etcdctl.Access, prefix: str, consistency: str = "s") -> Identity:
    """Return ``read_namespace`` of all servers together, with the IDs of their ``clusters``; {} if none responds."""

    def read(server: str) -> Identity:
        with suppress(etcdctl.EtcdError):  # other checks report it
            return {} if etcdctl.closed(server) else read_namespace(component, etcdctl.at(access, server), prefix, consistency)
        return {}

    if not (responses := [*filter(None, observations.parallel(read, etcdctl.servers(access)).values())]):
        return {}
    stored = min(responses, key=lambda response: response["empty"])
    clusters = list(dict.fromkeys(response["etcd_cluster"] for response in responses))
    ids = _known(responses[0], "etcd_cluster", "member")
    return {"clusters": clusters, **ids, "kube_system": stored["kube_system"], "empty": stored["empty"]}


def _known(identity: Identity, *names: str) -> Identity:
    return {name: identity[name] for name in names if identity.get(name)}


def read_namespace(component: Component, access: etcdctl.Access, prefix: str, consistency: str, **options: Any) -> Identity:
    """
    Return what one server of etcd has of the namespace kube-system: ``empty``, or its UID as ``kube_system``, which is None if
    namespaces are encrypted. Also returns ``etcd_cluster``, ``member`` and ``revision``. Raises EtcdError.
    """
    response = etcdctl.query(component, ["get", f"{prefix}{NAMESPACE}", f"--consistency={consistency}"], access, **options)
    header, pairs = response["header"], etcdctl.pairs(response)
    uid = UID.search(pairs[0].value) if pairs else None
    ids = {"etcd_cluster": format(header["cluster_id"], "x"), "member": format(header.get("member_id", 0), "x")}
    return {**ids, "revision": header.get("revision", 0), "kube_system": uid[0].decode() if uid else None, "empty": not pairs}
