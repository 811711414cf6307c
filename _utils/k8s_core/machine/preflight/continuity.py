"""Check whether the declared API server would serve this cluster's data."""

from k8s_core.machine.clients import readiness
from k8s_core.machine.cluster import identity
from k8s_core.machine.generation import adoption, disk
from k8s_core.model.config import schema
from k8s_core.model.config.types import Components, Settings
from k8s_core.model.controllers.status import same_data
from k8s_core.model.util import messages

LOST = "Clients would find none of this cluster's objects, and kubelets would terminate every pod that is missing there."


def refusals(changing: Components, drafts: dict[str, str]) -> list[str]:
    """Return why the generations in ``drafts`` ({component: directory}) would serve other data than the live ones."""
    component = changing.get("kube-apiserver")
    if not component or "identity" in component["ignore"]:
        return []
    live, declared = disk.flags(component["home"]), identity.ask_etcd(component, drafts[component["name"]])
    adopted = {} if live else adoption.adopted(component)
    if adopted:
        serving = identity.ask(component, identity.access_of(adopted), schema.prefix(adopted))
        errors = mismatches({**serving, **identity.remembered(component)}, declared, adopted, component["settings"])
        errors = errors or unverified(serving, declared, adopted, component["settings"])
    else:
        known = identity.remembered(component) or ({**identity.ask_etcd(component), **identity.served(component)} if live else {})
        errors = mismatches(known, declared, live, component["settings"])
        serving = identity.ask_etcd(component) if declared and not errors and live and readiness.serves(component) else {}
    errors = errors or copied(serving, declared)
    return [f"{error} {messages.override('identity')}" for error in errors]


def mismatches(known: identity.Identity, declared: identity.Identity, live: Settings, settings: Settings) -> list[str]:
    """
    Compare the cluster's ``known`` identity with that at the ``declared`` etcd servers; each is {} if it is not known.

    ``live`` and ``settings`` are the flags of the live generation ({} for none) and of the declared one.
    """
    errors = []
    old, new = (schema.prefix(flags) for flags in (live, settings))
    key = "kubernetes_controller:apiserver:settings:etcd-prefix" if live and old != new else "kubernetes_controller:etcd:servers"
    source = f"{new} (live: {old})" if live and old != new else "the declared servers"
    if len(declared.get("clusters", [])) > 1:
        errors.append(
            f"kubernetes_controller:etcd:servers: the declared servers are of {len(declared['clusters'])} etcd clusters (ids "
            f"{', '.join(declared['clusters'])}), so each request would go to one or the other. {LOST}"
        )
    elif declared.get("empty") and (known.get("kube_system") or known.get("empty") is False):
        errors.append(
            f"{key}: {source}: there is no namespace kube-system, so this is not the data of the cluster, whose kube-system has "
            f"the UID {known.get('kube_system') or 'that is encrypted'}. {LOST} Let the API server use the data of this cluster."
        )
    elif not same_data(known, declared):
        errors.append(
            f"{key}: {source}: these are not this cluster's data (found: {identity.describe(declared)}; expected: "
            f"{identity.describe(known)}). {LOST} Point the API server to the data of this cluster."
        )
    flag = "etcd-servers-overrides"
    if live and live.get(flag) != settings.get(flag):
        errors.append(
            f"kubernetes_controller:apiserver:settings:{flag}: {settings.get(flag, 'none')} (live: {live.get(flag, 'none')}): "
            "the stored objects of these resources do not move, so clients would not find them any more. Copy them first."
        )
    return errors


def unverified(known: identity.Identity, declared: identity.Identity, process: Settings, settings: Settings) -> list[str]:
    """Compare the flags of an API server that is to be adopted with the declared ones, if either etcd did not respond."""
    if known and declared:
        return []
    errors, keys = [], {"etcd-prefix": "apiserver:settings:etcd-prefix", "etcd-servers": "etcd:servers"}
    for flag, key in keys.items():
        old, new = (identity.places(flags, flag) for flags in (process, settings))
        if old != new:
            errors.append(
                f"kubernetes_controller:{key}: {', '.join(sorted(new)) or 'none'} (the process to be taken over has "
                f"{', '.join(sorted(old)) or 'none'}), and etcd could not be asked whether these are the same data. {LOST} "
                "Declare the value that this process uses."
            )
    return errors


def copied(serving: identity.Identity, declared: identity.Identity) -> list[str]:
    """
    Return an error if the declared servers have a copy of the served data: the same UID, without what was written since.

    ``serving`` is {} if no API server serves. The data may have moved then.
    """
    old, new = serving.get("etcd_cluster"), declared.get("etcd_cluster")
    if not old or not new or old == new:
        return []
    return [
        f"kubernetes_controller:etcd:servers: the declared servers are of etcd cluster {new}, but the API server serves from "
        f"{old}. So they have a copy, such as a restored snapshot. It lacks what was written since, and the controllers would "
        "serve different data. To move to the copy, stop the API servers on all controllers, copy the data again, and roll out."
    ]
