"""
What the pillar may have: one table, beside ``defaults.yaml``.

A key is known if it has a default, and its value has to have the type of that. ``TABLE`` says what the type does not: the kind of
a value, the range and unit of a number, and which dictionaries are open. ``merge`` reads it. So a new key goes into
``defaults.yaml`` and ``pillar.example``, and into this table if its type does not say all. Faults of several keys together are in
``consistency``.

The table is Python, not a file like ``defaults.yaml``, because it has to fit the code that reads it: so both come to a minion by
the same sync. A file would be one more request to the master in each run, and could be newer than the minion's modules.
"""

from collections.abc import Mapping
from typing import Any, get_args

from k8s_core.model.config import kinds
from k8s_core.model.config.kinds import Entry, Number, Table, choice, one_of
from k8s_core.model.config.sections import ComponentKey, ComponentName, Mode, Override, Shared, Usage

PILLAR = "kubernetes_controller"
FORMULA = "kubernetes-controller-formula"  # its name for API servers, and what fingerprints are of
PREFIX = "/registry"  # of kube-apiserver's objects in etcd, if --etcd-prefix says nothing else
CONTROL_PLANE: dict[ComponentKey, ComponentName] = {  # the key of each component, and its name, in the order in which they start
    "etcd": "etcd",
    "apiserver": "kube-apiserver",
    "controller_manager": "kube-controller-manager",
    "scheduler": "kube-scheduler",
}
ORDER = tuple(CONTROL_PLANE.values())
API, MANAGER, SCHEDULER = ORDER[1:]
API_CLIENTS = (MANAGER, SCHEDULER)
SECTIONS = ("Unit", "Service", "Install")  # of a unit, in their order there

UNIT = {section: Table(kinds.unit_option, name=kinds.unit_option, keeps_null=True) for section in SECTIONS}
KUBECONFIG = Entry(
    {
        "server": kinds.text,
        "user": kinds.text,
        "authority": kinds.materials,
        "certificate": kinds.material,
        "key": kinds.material,
        "cluster": kinds.text,
        "embed": kinds.switch,
    },
    required=("server", "user", "authority", "certificate", "key"),
)
FILE = Entry(
    {
        "pki": kinds.materials,
        "yaml": kinds.anything,
        "text": kinds.text,
        "config": kinds.true,
        "encryption": kinds.true,
        "kubeconfig": KUBECONFIG,
        "pillar": kinds.text,
        "reload": kinds.switch,
        "mode": kinds.mode,
        "fits": kinds.material,
    },
    sources=("pki", "yaml", "text", "config", "encryption", "kubeconfig", "pillar"),
)
PAIR = Entry(
    {
        "key": kinds.text,
        "authority": kinds.text,
        "usage": one_of(*get_args(Usage)),
        "sans": kinds.texts,
    }
)
CERTIFICATE = Entry(
    {
        "authority": one_of("kubernetes", "signer", "etcd", "front-proxy"),
        "usage": kinds.usages,
        "common_name": kinds.text,
        "organization": kinds.text,
        "sans": kinds.texts,
        "for": one_of("master"),
        "days_valid": kinds.days,
    },
    required=("authority", "usage", "common_name"),
)
COMPONENT: dict[str, Any] = {
    "user": kinds.account,
    "group": kinds.account,
    "probe": {"path": kinds.probe_path},
    "settings": Table(),  # ``flags`` looks at what is in it, with placeholders filled in
    "files": Table(FILE, name=kinds.generation_file),
    "pairs": Table(PAIR),
    "directories": Table(kinds.mode),
    "unit": UNIT,
}
CONTROLLER = {
    **COMPONENT,
    "probe": {"path": kinds.probe_path, "lease": kinds.lease},
    "conf_dir": kinds.directory,
    "port": kinds.port,
}
AUTHORITY = {"days_valid": kinds.lifetime}

TABLE: Mapping[str, Any] = {
    "release": kinds.release,
    "controllers": Table(kinds.address),
    "cluster": {
        "name": kinds.cluster_name,
        "domain": kinds.domain,
        "pod_cidr": kinds.ranges,
        "service_cidr": kinds.service_ranges,
        "dns_ip": kinds.address_or_none,
    },
    "endpoint": {"host": kinds.host, "port": kinds.port, "address": kinds.address_or_none},
    "conf_dir": kinds.directory,
    "bin_dir": kinds.directory,
    "release_dir": kinds.directory,
    "log_dir": kinds.directory,
    "binaries": {
        "names": kinds.distinct,
        "mirror": kinds.mirror,
        "checksums": Table(kinds.checksum),
        "ca": kinds.node_file,
        "algorithm": choice("sha256", "sha512"),
        "timeout_s": Number("seconds", positive=True),
    },
    "rollout": {
        "mode": choice(*get_args(Mode)),
        "ignore": kinds.refusals(*get_args(Override)),
        "replace": kinds.texts,
        "keep_generations": Number(positive=True),
        "keep_releases": Number(),
        "record_dir": kinds.directory,
        "preflight": {
            "max_clock_skew_s": Number("seconds", positive=True),
            "min_free_mib": Number("MiB"),
            "min_available_memory_mib": Number("MiB"),
        },
        "turn": {
            "key": kinds.etcd_key,
            "timeout_s": Number("seconds", positive=True, fraction=True),
            "ttl_s": Number("seconds", positive=True),
            "neighbours_timeout_s": Number("seconds", fraction=True),
            "settle_s": Number("seconds", fraction=True),
        },
        "rehearsal": {
            "data": choice("snapshot", "empty"),
            "directory": kinds.directory_or_memory,
            "max_mib": Number("MiB"),
            "memory_max_mib": Number("MiB"),
            "timeout_s": Number("seconds", positive=True, fraction=True),
            "window_s": Number("seconds", fraction=True),
        },
        "gate": {
            "timeout_s": Number("seconds", positive=True, fraction=True),
            "interval_s": Number("seconds", positive=True, fraction=True),
            "consecutive": Number("answers", positive=True),
            "window_s": Number("seconds", fraction=True),
        },
        "snapshots": {"directory": kinds.directory, "keep": Number()},
    },
    "backups": {
        "directory": kinds.directory,
        "keep": Number(positive=True),
        "recipients": kinds.recipients,
        "destination": kinds.destination,
        "remotes": Table(kinds.remote, name=kinds.remote_name),
        "max_age_h": Number("hours", positive=True),
        "max_proven_age_h": Number("hours"),
        "sets": kinds.directory,
    },
    "apiserver": {**COMPONENT, "port": kinds.port},
    "controller_manager": CONTROLLER,
    "scheduler": {**CONTROLLER, "config": Table()},
    "etcd": {
        **COMPONENT,
        "servers": kinds.etcd_servers,
        "release": kinds.release,
        "mirror": kinds.mirror,
        "checksums": Table(kinds.text),
        "release_dir": kinds.directory,
        "conf_dir": kinds.directory,
        "data_dir": kinds.directory,
        "client_port": kinds.port,
        "peer_port": kinds.port,
    },
    "unit": UNIT,
    "encryption": kinds.encryption,
    "pki": {
        "directory": kinds.directory,
        "file_tree": kinds.node_file,
        "pillar": kinds.pillar_key,
        "files": Table(kinds.file_name),
        "algorithm": choice("ec", "rsa"),
        "days_valid": kinds.lifetime,
        "days_remaining": Number("days"),
        "days_warning": Number("days"),
        "authorities": {"kubernetes": AUTHORITY, "signer": AUTHORITY, "etcd": AUTHORITY, "front-proxy": AUTHORITY},
        "certificates": Table(CERTIFICATE),
    },
    "worker": {"files": Table(kinds.content, name=kinds.file_name)},
    "admin": {"kubeconfig": kinds.admin_file, "server": kinds.api_url},
    "objects": Table(kinds.kubernetes_object),
}


def listed(value: Any) -> list[Any]:
    """Return a value that may stand alone or in a list as a list."""
    return value if isinstance(value, list) else [value]


def homes(cfg: Shared) -> dict[ComponentKey, str]:
    """Return the directory of each component's generations, also of one that is switched off."""
    return {key: cfg["conf_dir"] if key == "apiserver" else cfg[key]["conf_dir"] for key in CONTROL_PLANE}


def prefix(flags: Mapping[str, Any]) -> str:
    """
    Return what precedes the kind in the keys of an API server's objects in etcd, such as ``/registry``; "" for nothing.

    flags
        Of the API server. It puts a slash before its ``--etcd-prefix`` and one behind, if they are missing (k8s.io/apiserver,
        pkg/storage/etcd3/store.go).
    """
    return "".join(f"/{part}" for part in str(flags.get("etcd-prefix", PREFIX)).split("/") if part)
