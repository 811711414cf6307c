"""
This module builds the configuration of one controller, or of the cluster, from the pillar and the defaults.

Its functions do no I/O. Everything else in the formula reads only what ``resolve`` returns.
"""

from typing import Any, cast, overload

from k8s_core.errors import ConfigError
from k8s_core.model.config import components
from k8s_core.model.config.advice import notes
from k8s_core.model.config.derive import certificates, downloads, flannel, kube_router, releases, schedule
from k8s_core.model.config.grammar import object_values
from k8s_core.model.config.parse import merge, normalise
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.config.sections import Declared, ManifestFile, PkiSettings, Shared
from k8s_core.model.config.types import Admin, Components, Config, ControllerConfig, ControllerFacts, OperatorNotes, Pki, PkiRun
from k8s_core.model.config.validate import consistency
from k8s_core.model.formats import systemd
from k8s_core.model.util import net

# The order of a rollout over serving controllers: API servers first, as Kubernetes' version skew policy requires.
PHASES = [["apiserver", "objects", "links", "endpoint", "backups"], ["controller_manager", "scheduler"]]
# For each component, the component that must serve on the same controller before it starts.
AFTER = {"kube-apiserver": "etcd", "kube-controller-manager": "kube-apiserver", "kube-scheduler": "kube-apiserver"}


@overload
def resolve(defaults: dict[str, Any], pillar: Any, facts: None = None, master_id: str | None = None) -> Config: ...
@overload
def resolve(defaults: dict[str, Any], pillar: Any, facts: dict[str, Any], master_id: str | None = None) -> ControllerConfig: ...
def resolve(
    defaults: dict[str, Any], pillar: Any, facts: dict[str, Any] | None = None, master_id: str | None = None
) -> Config | ControllerConfig:
    """
    Merge the pillar key ``kubernetes_controller`` over the content of ``defaults.yaml``, and validate the result.

    With a controller's ``facts``, return its configuration, which includes ``components``, ``downloads`` and ``notes``. The facts
    are its ``id``, its ``arch`` as dl.k8s.io spells it, and the addresses of its ``interfaces`` by name. Without facts, return
    the cluster's configuration, which lists the certificates that the master issues (``pki:certificates``) and the files that
    each minion gets (``pki:deliveries``). ``master_id`` names the master in the error about a missing pillar. Raises ConfigError
    with every error.
    """
    if not pillar:
        master = "the master's own minion id" + (f", {master_id}" if master_id else "")
        whose = f"minion {facts['id']}" if facts else master
        advice = f"Add it, with `controllers` at least (see pillar.example), to a pillar SLS that top.sls gives to {whose}."
        raise ConfigError([f"Pillar has no key `{PILLAR}` for {whose}. {advice}"])
    pillar, errors = normalise.read(pillar)
    pillar = normalise.without(pillar, errors) if errors else pillar
    cfg, incomplete = merge.over(defaults, pillar)
    if facts and "interface" not in pillar:
        cfg["interface"] = _interface(cfg, facts)
    files = [name for name, entry in cfg["objects"].items() if object_values.is_file(entry)]
    cfg["manifests"] = {name: cast(ManifestFile, cfg["objects"].pop(name)) for name in files}
    later = consistency.of_keys(cfg) + certificates.misnamed(cfg)
    if facts and cfg["controllers"]:
        later += consistency.of_controller(cfg, facts, "interface" in pillar)
    _derive(cfg, pillar)
    minion = facts["id"] if facts else next(iter(cfg["controllers"]), None)
    local, component_errors = components.of_controller(cfg, minion, defaults) if minion in cfg["controllers"] else ({}, [])
    cluster = None if facts or not minion else _of_cluster(cfg)
    later += component_errors
    if cluster and all(map(consistency.MINION.fullmatch, cfg["controllers"])):  # certificates are named after them
        later += certificates.faults(cluster["pki"], cfg["pki"]["certificates"])
    if sentences := normalise.sentences(errors, incomplete, later):
        raise ConfigError(sentences)
    if facts:
        return {**_of_controller(cfg, facts, local), "notes": [*merge.idle_nulls(defaults, pillar), *notes.notes(cfg, pillar)]}
    return cast(Config, cluster)


def _interface(cfg: Declared, facts: dict[str, Any]) -> str:
    """Return the interface that has the controller's address. The default wins if it has the address, or no interface does."""
    address = cfg["controllers"].get(facts["id"])
    names = sorted(name for name, addresses in facts["interfaces"].items() if address in addresses)
    return cfg["interface"] if not names or cfg["interface"] in names else str(names[0])


def _derive(cfg: Declared, pillar: dict[str, Any]) -> None:
    """Fill in the keys that follow from others."""
    if cfg["etcd"]["managed"]:
        addresses = cfg["controllers"].values()
        cfg["etcd"]["servers"] = cfg["etcd"]["servers"] or [net.url(address, cfg["etcd"]["client_port"]) for address in addresses]
    else:
        cfg["pki"]["authorities"]["etcd"]["managed"] = False
    cfg["endpoint"]["host"] = cfg["endpoint"]["host"] or cfg["endpoint"]["address"]
    cfg["backups"]["remotes"] = {name: {} for name in cfg["backups"]["remotes"]}  # keeps credentials out of the result
    if cfg["flannel"]["managed"] and "kube-proxy-binding" not in cfg["objects"]:
        cfg["objects"] = flannel.OBJECTS | cfg["objects"]
    if kube_router.is_on(cfg):  # only the master knows what `auto` means. Without certificates, the role has no effect
        cfg["objects"] = kube_router.OBJECTS | cfg["objects"]
    cfg["unsaid"] = releases.unsaid(pillar)


def _of_controller(cfg: Declared, facts: dict[str, Any], local: Components) -> ControllerConfig:
    """Return the configuration with a controller's components added, and with what else its SLS files and its survey want."""
    own = {"id": facts["id"], "interface": cfg["interface"], "api_port": cfg["apiserver"]["port"]}
    return {
        **cfg,
        **OperatorNotes(),  # empty; mypy wants to see optional keys
        "node": cast(ControllerFacts, {**facts, "address": cfg["controllers"][facts["id"]]}),
        "components": local,
        "after": {name: AFTER[name] for name in local if AFTER.get(name) in local},
        "downloads": downloads.rows(cfg, facts["arch"], local),
        "releases": downloads.releases(cfg),
        "needrestart": systemd.needrestart([*local, "kubernetes-(haproxy|keepalived|backup|reboot|rehearsal-.+)"]),
        "scheduled": schedule.files(cfg, facts["id"], local),
        "packages": _packages(cfg),
        "holds_edits": False,
        "balancer": {**cfg["endpoint"], **own, "controllers": cfg["controllers"]},
    }


def _packages(cfg: Declared) -> dict[str, list[str]]:
    has_balancer = cfg["endpoint"]["managed"] and cfg["rollout"]["mode"] == "automatic"
    return {"endpoint": ["haproxy", "keepalived"] if has_balancer else [], "backups": schedule.packages(cfg["backups"])}


def _of_cluster(cfg: Declared) -> Config:
    """Return the configuration with the master's certificates, rollout phases and admin kubeconfig added."""
    settings: PkiSettings = cfg["pki"]
    pki: Pki = {
        **settings,
        **PkiRun(),
        "encryption_keys": sorted(set(certificates.encryption_keys(cfg["encryption"]))),
        "by_hand": certificates.by_hand(cfg),
        "deliveries": certificates.deliveries(cfg),
        "certificates": certificates.rows(cfg),
    }
    shared: Shared = cfg
    phases = [["etcd"], *PHASES] if cfg["etcd"]["managed"] else [*PHASES]
    return {**shared, "node": None, "components": {}, "phases": phases, "admin": _admin(cfg), "pki": pki}


def _admin(cfg: Declared) -> Admin:
    """Return the admin kubeconfig's path, server and user, and the paths of its credentials on the master."""
    pki, admin, endpoint = cfg["pki"], cfg["admin"], cfg["endpoint"]
    made = pki["authorities"]["kubernetes"]["managed"]
    authority = "admin/kubernetes-ca.crt" if made else f"brought/{certificates.file_name(cfg, 'kubernetes-ca.crt')}"
    pair = f"{pki['directory']}/{'admin' if made else 'brought'}"
    first = next(iter(cfg["controllers"].values()))
    server = net.url(endpoint["host"], endpoint["port"]) if endpoint["host"] else net.url(first, cfg["apiserver"]["port"])
    return {
        "kubeconfig": admin["kubeconfig"].replace("{directory}", pki["directory"]),
        "server": admin["server"] or server,
        "user": pki["certificates"].get("admin", {}).get("common_name", "kubernetes-admin"),
        "authority": f"{pki['directory']}/{authority}",
        "certificate": f"{pair}/{certificates.file_name(cfg, 'admin.crt')}",
        "key": f"{pair}/{certificates.file_name(cfg, 'admin.key')}",
        "made": "admin" in certificates.made(cfg),
    }
