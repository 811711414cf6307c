"""
The identity of the data that a component serves: the UID of the namespace ``kube-system``, and etcd's cluster id.

Each good generation is remembered with it. The preflight asks what is declared, the gate asks what runs; a generation that
serves other data, or none, is refused. The ids of etcd prove less than the UID: an empty cluster has the ids of the former one if
names, URLs and token are the same, and a restored cluster may have others.
"""

import base64
import json
import os
import re
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored, suppress
from k8s_core.model import messages
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.status import same_data
from k8s_core.node.clients import etcdctl, readiness
from k8s_core.node.generation import adoption, cluster_mark, disk
from k8s_core.system import files

FILE = "identity.json"
NAMESPACE = "/namespaces/kube-system"
UID = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
LOST = "Clients would find none of this cluster's objects, and kubelets would end every pod that is missing there."
Identity = dict[str, Any]  # what is known of the data: see ``remembered`` and ``mismatches``


def remembered(component: Component) -> Identity:
    """
    Return whose data the good generation of a component serves: ``kube_system``, ``etcd_cluster``, of etcd also ``member`` and
    ``data_dir``; what is not known is missing. What the node does not remember itself is taken from the mark of the cluster.
    """
    marked = _known(cluster_mark.mark(component), "kube_system", "etcd_cluster")
    return {**marked, **files.load(os.path.join(component["home"], FILE))}


def remember(component: Component) -> Identity:
    """
    Remember whose data the live generation of a component serves. Returns it; {} if that is not known. Components without data of
    their own have nothing to remember.
    """
    identity = served(component)
    if component["name"] == "kube-apiserver":
        identity = {**_known(_ask_etcd(component), "etcd_cluster", "kube_system"), **identity}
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
    """Forget etcd's ids of the cluster and of this node's member, because a restore changes them."""
    path = os.path.join(component["home"], FILE)
    known = files.load(path)
    left = {name: value for name, value in known.items() if name not in ("etcd_cluster", "member")}
    if left != known:
        files.write(path, json.dumps(left, sort_keys=True) + "\n")
    cluster_mark.renumber(component)


def served(component: Component) -> Identity:
    """
    Return whose data a component serves now (dict, see ``remembered``); unknown keys are missing. One without data of its own
    returns {}.
    """
    if component["name"] == "kube-apiserver":
        return _known({"kube_system": _uid_by_api(component), "prefix": _prefix(component)}, "kube_system", "prefix")
    if component["name"] != "etcd":
        return {}
    flags = disk.flags(component["home"])
    identity = {**_ask_etcd(component), "data_dir": flags.get("data-dir"), "wal_dir": flags.get("wal-dir")}
    return _known(identity, "kube_system", "etcd_cluster", "member", "data_dir", "wal_dir")


def refusals(changing: Components, drafts: dict[str, str]) -> list[str]:
    """
    Return why declared generations must not take the place of the live ones: they would serve other data (list of sentences).

    drafts
        {component: directory} where their declared generations are drafted.
    """
    component = changing.get("kube-apiserver")
    if not component or "identity" in component["ignore"]:
        return []
    live, declared = disk.flags(component["home"]), _ask_etcd(component, drafts[component["name"]])
    adopted = {} if live else adoption.adopted(component)
    if adopted:
        asked = _ask(component, _access(adopted), schema.prefix(adopted))
        errors = mismatches({**asked, **remembered(component)}, declared, adopted, component["settings"])
        errors = errors or unlike(asked, declared, adopted, component["settings"])
    else:
        known = remembered(component) or ({**_ask_etcd(component), **served(component)} if live else {})
        errors = mismatches(known, declared, live, component["settings"])
        asked = _ask_etcd(component) if declared and not errors and live and readiness.serves(component) else {}
    errors = errors or copied(asked, declared)
    return [f"{error} {messages.override('identity')}" for error in errors]


def mismatches(known: Identity, declared: Identity, live: Settings, settings: Settings) -> list[str]:
    """
    Compare the data of the cluster with those that a declared API server would serve (list of sentences).

    known
        Whose data the cluster has (see ``remembered``); {} if there is nothing to compare with.
    declared
        What etcd says at the declared servers: ``clusters`` (ids, list), ``empty`` (no namespace ``kube-system`` there), and
        ``kube_system``; {} without an answer.
    live, settings
        Flags of the live generation ({} for none) and of the declared one.
    """
    errors = []
    old, new = (schema.prefix(flags) for flags in (live, settings))
    key = "kubernetes_controller:apiserver:settings:etcd-prefix" if live and old != new else "kubernetes_controller:etcd:servers"
    what = f"{new} (live: {old})" if live and old != new else "the declared servers"
    if len(declared.get("clusters", [])) > 1:
        errors.append(
            f"kubernetes_controller:etcd:servers: the declared servers are of {len(declared['clusters'])} etcd clusters (ids "
            f"{', '.join(declared['clusters'])}), so each request would be answered by one or the other. {LOST}"
        )
    elif declared.get("empty") and (known.get("kube_system") or known.get("empty") is False):
        errors.append(
            f"{key}: {what}: there is no namespace kube-system, so this is not the data of the cluster, whose kube-system has "
            f"the UID {known.get('kube_system') or 'that is encrypted'}. {LOST} Let the API server use the data of this cluster."
        )
    elif not same_data(known, declared):
        errors.append(
            f"{key}: {what}: these are not this cluster's data (found: {_describe(declared)}; expected: {_describe(known)}). "
            f"{LOST} Point the API server to the data of this cluster."
        )
    flag = "etcd-servers-overrides"
    if live and live.get(flag) != settings.get(flag):
        errors.append(
            f"kubernetes_controller:apiserver:settings:{flag}: {settings.get(flag, 'none')} (live: {live.get(flag, 'none')}): "
            "the stored objects of these resources do not move, so clients would not find them any more. Copy them first."
        )
    return errors


def unlike(known: Identity, declared: Identity, process: Settings, settings: Settings) -> list[str]:
    """
    Compare the flags of an API server that is to be adopted with the declared ones, if its data or the declared ones could not be
    asked (list of sentences).
    """
    if known and declared:
        return []
    errors, keys = [], {"etcd-prefix": "apiserver:settings:etcd-prefix", "etcd-servers": "etcd:servers"}
    for flag, key in keys.items():
        old, new = (_places(flags, flag) for flags in (process, settings))
        if old != new:
            errors.append(
                f"kubernetes_controller:{key}: {', '.join(sorted(new)) or 'none'} (the process to be adopted has "
                f"{', '.join(sorted(old)) or 'none'}), and etcd could not be asked whether these are the same data. {LOST} "
                "Declare what it has."
            )
    return errors


def copied(serving: Identity, declared: Identity) -> list[str]:
    """
    Return a sentence, as a list, if the declared servers have a copy of the data that the API server serves: the UID is the same,
    and what was written since is missing.

    serving, declared
        What etcd says at the servers of the API server that serves, and at the declared ones; {} without an answer, or if none
        serves: then the data may have moved.
    """
    old, new = serving.get("etcd_cluster"), declared.get("etcd_cluster")
    if not old or not new or old == new:
        return []
    return [
        f"kubernetes_controller:etcd:servers: the declared servers are of etcd cluster {new}, but the API server serves from "
        f"{old}. So they have a copy, such as a restored snapshot. It lacks what was written since, and the controllers would "
        "serve different data. To move to the copy, stop the API servers on all controllers, copy the data again, and roll out."
    ]


def differs(component: Component) -> str | None:
    """
    Return how the data behind a component's new process differ from those that the good generation served (a sentence), or
    None.
    """
    if "identity" in component["ignore"] or component["name"] not in ("etcd", "kube-apiserver"):
        return None
    known = remembered(component)
    actual = served(component) if known else {}
    if actual and same_data(known, actual):
        actual = {} if not known.get("kube_system") or not _is_empty(component) else {"empty": True}
    if not actual:
        return None
    return f"it does not serve this cluster's data (found: {_describe(actual)}; expected: {_describe(known)})"


def _describe(identity: Identity) -> str:
    if identity.get("empty"):
        return "no namespace kube-system"
    parts = [f"kube-system has the UID {identity['kube_system']}"] if identity.get("kube_system") else []
    parts += [f"etcd cluster {identity['etcd_cluster']}"] if identity.get("etcd_cluster") else []
    return ", ".join(parts) or "not known"


def _prefix(component: Component, directory: str | None = None) -> str:
    """Return the prefix of the API server's data; for etcd's own row that of the API server beside it."""
    if component["name"] == "kube-apiserver":
        flags = component["settings"] if directory else disk.flags(component["home"])
    else:
        flags = disk.flags(component["api"]["home"]) if component["api"] else {}
    return schema.prefix(flags)


def _is_empty(component: Component) -> bool:
    """
    Tell whether this node's etcd lacks the namespace kube-system under the prefix of the live API server.

    All that was written before counts, so one that has not caught up yet is waited for; a learner cannot be asked so, and gives
    no answer.
    """
    if component["name"] != "etcd" or not component["api"] or not disk.flags(component["api"]["home"]):
        return False
    with suppress(CommandExecutionError):
        return bool(_ask(component, etcdctl.environment(component), _prefix(component), "l").get("empty"))
    return False


def _places(flags: Settings, flag: str) -> set[str]:
    """Return the servers that flags name, or the prefix."""
    if flag == "etcd-prefix":
        return {schema.prefix(flags)}
    return {url.strip().rstrip("/") for text in schema.listed(flags.get(flag, "")) for url in text.split(",") if url.strip()}


def _access(flags: Settings) -> etcdctl.Access:
    """Return the environment in which etcdctl asks what an API server with ``flags`` asks."""
    files = (flags.get(name) for name in ("etcd-cafile", "etcd-certfile", "etcd-keyfile"))
    return etcdctl.access_to(",".join(sorted(_places(flags, "etcd-servers"))), *files)


def _ask_etcd(component: Component, directory: str | None = None) -> Identity:
    """Ask etcd, as a generation of this node does, for its cluster ids and the namespace kube-system (see ``_ask``)."""
    try:
        access = etcdctl.environment(component, directory)
    except CommandExecutionError as exc:
        log_ignored(exc)
        return {}
    return _ask(component, access, _prefix(component, directory))


def _ask(component: Component, access: etcdctl.Access, prefix: str, consistency: str = "s") -> Identity:
    """Ask etcd for its cluster ids, and for the namespace kube-system as it is stored; {} without an answer."""
    arguments, responses = ["get", f"{prefix}{NAMESPACE}", f"--consistency={consistency}", "--write-out=json"], []
    for server in etcdctl.servers(access):
        try:
            if not etcdctl.closed(server):
                responses.append(json.loads(etcdctl.ask(component, arguments, etcdctl.at(access, server))))
        except (CommandExecutionError, ValueError) as exc:
            log_ignored(exc)
            continue  # other checks report what etcd lacks
    if not responses:
        return {}
    stored = next((response["kvs"][0] for response in responses if response.get("kvs")), None)
    uid = UID.search(base64.b64decode(stored.get("value", ""))) if stored else None
    clusters = list(dict.fromkeys(format(response["header"]["cluster_id"], "x") for response in responses))
    return {
        "clusters": clusters,
        "etcd_cluster": clusters[0],
        "member": format(responses[0]["header"]["member_id"], "x"),
        "kube_system": uid[0].decode() if uid else None,  # if namespaces are encrypted it cannot be read
        "empty": stored is None,
    }


def _known(identity: Identity, *names: str) -> Identity:
    return {name: identity[name] for name in names if identity.get(name)}


def _uid_by_api(component: Component) -> str | None:
    """Return the UID of kube-system as this node's API server tells it, or None."""
    uid: str | None = (readiness.get_json(component, f"/api/v1{NAMESPACE}") or {}).get("metadata", {}).get("uid")
    return uid
