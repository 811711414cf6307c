"""Notes on the settings of nodes: what has no effect, what a program cannot read, and what contradicts the rest of the pillar."""

import ipaddress
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from k8s_core.model import messages, net, nodes
from k8s_core.model.config import election, fields, flags, placeholders, runtime, workers
from k8s_core.model.config.fields import value_at
from k8s_core.model.config.kinds import Path
from k8s_core.model.config.runtime import CRI, IMAGES
from k8s_core.model.config.schema import PILLAR, listed
from k8s_core.model.config.sections import NodeSettings, Shared
from k8s_core.model.formats import toml

Notes = Iterator[tuple[Path, str]]
KUBELET, PROXY = "kubelet.yaml", "kube-proxy.yaml"
NAME, ADDRESS = "any-node", "192.0.2.1"  # stand for a node's own
HEADERS = {
    KUBELET: {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"},
    PROXY: {"apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration"},
}
CHOICES = {
    (KUBELET, "cgroupDriver"): ("systemd", "cgroupfs"),
    (KUBELET, "cpuManagerPolicy"): ("none", "static"),
    (KUBELET, "memoryManagerPolicy"): ("None", "Static"),
    (KUBELET, "authorization", "mode"): ("Webhook", "AlwaysAllow"),
    (PROXY, "mode"): ("nftables", "iptables", "ipvs"),
}
CREDENTIALS = {  # where the formula puts them
    (KUBELET, "authentication", "x509", "clientCAFile"): "/etc/kubernetes/client-ca.crt",
    (KUBELET, "tlsCertFile"): "/etc/kubernetes/kubelet.crt",
    (KUBELET, "tlsPrivateKeyFile"): "/etc/kubernetes/kubelet.key",
    (PROXY, "clientConnection", "kubeconfig"): "/var/lib/kubelet/kubeconfig",
}
FLAGS = {
    "cgroup-driver": ("cgroupDriver",),
    "client-ca-file": ("authentication", "x509", "clientCAFile"),
    "cluster-dns": ("clusterDNS",),
    "cluster-domain": ("clusterDomain",),
    "tls-cert-file": ("tlsCertFile",),
    "tls-private-key-file": ("tlsPrivateKeyFile",),
}
SIGNALS = (
    *("memory.available", "allocatableMemory.available", "pid.available"),
    *(f"{disk}fs.{what}" for disk in ("node", "image", "container") for what in ("available", "inodesFree")),
)
KEYS = {  # of the kubelet's dictionaries
    **dict.fromkeys(("systemReserved", "kubeReserved"), ("cpu", "memory", "ephemeral-storage", "pid")),
    **dict.fromkeys(("evictionHard", "evictionSoft", "evictionMinimumReclaim"), SIGNALS),
}
QUANTITY = re.compile(r"(\d+\.?\d*|\.\d+)([eE][+-]?\d+|[numkMGTPE]|[KMGTPE]i)?")
# Files that nothing reads in /etc/kubernetes, by a pattern for the name or the content, and where they belong.
MISPLACED = {
    r"^kubelet[\w-]*\.(ya?ml|json|conf(ig)?)\n|KubeletConfiguration": f"The kubelet's settings are in {KUBELET}",
    r"^kube[_-]?proxy[\w-]*\.(ya?ml|json|conf(ig)?)\n|KubeProxyConfiguration": f"kube-proxy's settings are in {PROXY}",
    r"^(hosts\.toml|registries\.\w+)\n": "Write mirrors as `registries`",
    r"^(config|containerd[\w-]*)\.(toml|conf)\n": "containerd's configuration is the key `containerd`",
    r"\[(Service|Timer|Mount|Socket|Slice)\]|KUBELET_EXTRA_ARGS": "Only NAME.service is a unit. See also `flags` and `proxy`",
}
RUNC_OPTIONS = (
    *("BinaryName", "CriuImagePath", "CriuPath", "CriuWorkPath", "IoGid", "IoUid", "NoNewKeyring", "NoPivotRoot", "Root"),
    *("ShimCgroup", "SystemdCgroup", "TaskApiAddress", "TaskApiVersion"),
)
RUNTIME = "io.containerd.cri.v1.runtime"


def notes(cfg: Shared) -> list[str]:
    """Return each note with its key. They are no errors, as the nodes may have another release or files of their own."""
    result = [*_addresses(cfg)]
    for pool in ("", *cfg["pools"]):
        own = workers.settings(cfg, pool)
        files = workers.filled(cfg, own["files"], NAME, ADDRESS, net.url(ADDRESS, 6443))
        documents = {name: _document(name, files[name]) for name in HEADERS if name in files}
        of_files = [*_unread(own), *(note for name in documents for note in _content(name, files[name], documents[name]))]
        documents = {name: document for name, document in documents.items() if isinstance(document, Mapping)}
        of_files += [*_values(documents), *_contradictions(cfg, own, documents)]
        entries = [(("files", *path), text) for path, text in of_files]
        entries += _flags(cfg, own)
        entries += [(("containerd", *path), text) for path, text in _containerd(own)]
        result += [f"{workers.key(cfg, pool, *path)}: {text}" for path, text in (*entries, *_unused(own))]
    return [*dict.fromkeys(result)]


def _addresses(cfg: Shared) -> Iterator[str]:
    members = workers.declared(cfg).values()
    addresses = [
        (node.minion, ipaddress.ip_address(text)) for node in members if not node.is_controller for text in node.addresses
    ]
    for key, ranges, owner in (
        ("pod_cidr", cfg["cluster"]["pod_cidr"], "pod"),
        ("service_cidr", cfg["cluster"]["service_cidr"], "Service"),
    ):
        for network in map(ipaddress.ip_network, ranges.split(",")):
            for minion, address in [pair for pair in addresses if pair[1] in network][:1]:
                yield (
                    f"{PILLAR}:workers:{minion}: {address} is inside {PILLAR}:cluster:{key} ({network}). If a {owner} gets it, "
                    "too, the cluster cannot reach that machine. Name a range outside of your network."
                )
    families = {":" in text for text in cfg["cluster"]["pod_cidr"].split(",")}
    for node in members:
        own, missing = workers.settings(cfg, node.pool), families - {":" in text for text in node.addresses}
        if missing and nodes.PROXY in workers.programs(own) and "nodePortAddresses" not in str(own["files"].get(PROXY)):
            family = "IPv6" if True in missing else "IPv4"
            yield (
                f"{PILLAR}:workers:{node.minion}: has no {family} address, unlike its pods, so NodePorts are open on every "
                f"{family} address of such a machine. Write `address` as a list of both, or set nodePortAddresses."
            )
            break


def _document(name: str, content: Any) -> Any:
    """Return a file as its program gets it. Of the texts, only the kubelet's is rewritten."""
    document = election.parsed(content)
    return document if isinstance(content, str) and name != KUBELET else fields.converted(document, fields.schema(name))


def _is_source(content: object) -> bool:
    return isinstance(content, str) and bool(re.fullmatch(r"(salt|file)://\S+", content.strip()))


def _unread(own: NodeSettings) -> Notes:
    """Yield the files that will not be read as intended. One with another name may be for a pod."""
    files, everything = own["files"], json.dumps(own)
    if PROXY not in files and f"/etc/kubernetes/{PROXY}" in str(files.get("kube-proxy.service")):
        yield (PROXY,), "is removed, but kube-proxy.service reads it. Delete this key, or set that unit to null, too."
    for name, content in files.items():
        if _is_source(content):
            yield (name,), "is the file's content, not its source. Read a file with Jinja's import_text or import_yaml."
        elif name in HEADERS:
            continue
        elif isinstance(content, dict) and {*content} & {*fields.SOURCES} and {*content} <= {*fields.SOURCES, "mode", "reload"}:
            yield (name,), f"would be written as YAML with the key {next(iter(content))}. {fields.SOURCE_ADVICE}"
        elif name.endswith(".service"):
            if not isinstance(content, str) or not re.search(r"^\s*Exec(Start|Stop) *= *\S", content, re.M):
                advice = " Write a proxy for containerd as `proxy`." if name.startswith("containerd") else ""
                yield (name,), f"replaces any unit of this name, and is not a text with ExecStart, so it cannot start.{advice}"
        elif name in nodes.CREDENTIALS:
            yield (name,), "has no effect, as the formula writes this file. Choose another name."
        elif f"/etc/kubernetes/{name}" not in everything:
            for advice in [advice for sign, advice in MISPLACED.items() if re.search(sign, f"{name}\n{content}", re.I)][:1]:
                yield (name,), f"goes to /etc/kubernetes, where nothing reads it. {advice}."


def _content(name: str, content: Any, document: Any) -> Notes:
    if not isinstance(document, Mapping):
        if not _is_source(content):
            yield (name,), f"is not a YAML dictionary{_yaml_line(content)}, so {name.partition('.')[0]} would not start."
        return
    if isinstance(content, str) and not HEADERS[name].keys() <= document.keys():
        yield (name,), "is a text, which replaces the whole default, and lacks apiVersion or kind. Remove the | to merge it."
    else:
        yield from (((name, key), f"must be {value}.") for key, value in HEADERS[name].items() if document.get(key) != value)
    yield from (((name, *path), text) for path, text in fields.problems(name, document))


def _yaml_line(text: str) -> str:
    try:
        yaml.safe_load(text)
    except (yaml.YAMLError, RecursionError, ValueError) as exc:
        return f" (line {mark.line + 1})" if (mark := getattr(exc, "problem_mark", None)) else ""
    return ""


def _values(documents: Mapping[str, Any]) -> Notes:
    for path, choices in CHOICES.items():
        if isinstance(value := value_at(documents, *path), str) and value not in ("", *choices):
            yield path, f"must be one of {', '.join(choices)}."
    quantities: list[Path] = [(KUBELET, "containerLogMaxSize")]
    for name, known in KEYS.items():
        for key in map(str, table) if isinstance(table := value_at(documents, KUBELET, name), Mapping) else ():
            if key in known or key.startswith("hugepages-"):
                quantities.append((KUBELET, name, key))
            else:
                yield (KUBELET, name, key), f"the kubelet has no such key, and would not start{messages.nearest(key, known)}."
    for signal in (path[2] for path in quantities if path[1] == "evictionSoft"):
        if not value_at(documents, KUBELET, "evictionSoftGracePeriod", signal):
            yield (KUBELET, "evictionSoft", signal), "needs its evictionSoftGracePeriod, or the kubelet would not start."
    for path in quantities:
        if (
            isinstance(value := value_at(documents, *path), str)
            and value
            and not QUANTITY.fullmatch(value.removesuffix("%") if path[1].startswith("eviction") else value)
        ):
            yield path, "is not a quantity, such as 500m, 100Mi or 1Gi, so the kubelet would not start."


def _contradictions(cfg: Shared, own: NodeSettings, documents: Mapping[str, Any]) -> Notes:
    words, provided = placeholders.values(cfg, None), [f"/etc/kubernetes/{name}" for name in (*own["files"], *nodes.CREDENTIALS)]
    for server in (entry for entry in listed(value_at(documents, KUBELET, "clusterDNS")) if isinstance(entry, str)):
        ip = net.parse_ip(server)
        if not ip:
            yield (KUBELET, "clusterDNS"), "has an entry that is not an IP address, which the kubelet ignores."
        elif not (
            ip.is_link_local or server in (ADDRESS, words["dns_ip"]) or net.is_within(server, words["service_cidr"].split(","))
        ):
            yield (
                (KUBELET, "clusterDNS"),
                f"{server} is outside of {PILLAR}:cluster:service_cidr ({words['service_cidr']}), so no Service can have it. "
                f"Remove this key to get {words['dns_ip']}.",
            )
    for path, key in (((KUBELET, "clusterDomain"), "domain"), ((PROXY, "clusterCIDR"), "pod_cidr")):
        if (value := value_at(documents, *path)) and {*str(value).rstrip(".").split(",")} != {*words[key].split(",")}:
            yield path, f"is not {words[key]}, which everything else uses. Set {PILLAR}:cluster:{key} instead."
    if value_at(documents, PROXY, "hostnameOverride") not in (None, "", NAME):
        yield (PROXY, "hostnameOverride"), 'must be the name of each Node. Write "{id}".'
    for place, default in CREDENTIALS.items():
        if (value := value_at(documents, *place)) and value not in (default, *provided):
            yield place, f"the formula puts no file there, and renews none. Its own is {default}."
    if value_at(documents, KUBELET, "kind"):
        for key in (key for key in ("clusterDNS", "authentication") if not value_at(documents, KUBELET, key)):
            harm = "pods get no cluster DNS" if key == "clusterDNS" else "the kubelet refuses `kubectl logs` and `exec`"
            if not re.search("cluster-dns" if key == "clusterDNS" else "client-ca-file", json.dumps(own)):
                yield (KUBELET, key), f"is missing, so {harm}. Copy it from the formula's defaults.yaml."
    driver, text = value_at(documents, KUBELET, "cgroupDriver"), json.dumps(own["containerd"])
    actual = "systemd" if re.search(r'SystemdCgroup[\\" ]*[:=] *true', text, re.I) else "cgroupfs"
    if driver in ("systemd", "cgroupfs") and driver != actual and workers.socket(own, documents[KUBELET]) == nodes.CONTAINERD:
        yield (
            (KUBELET, "cgroupDriver"),
            f"is {driver}, but the formula's containerd uses {actual} (SystemdCgroup). Remove this key.",
        )


def _flags(cfg: Shared, own: NodeSettings) -> Notes:
    """Yield the contradictions of the flags that replace a field of kubelet.yaml."""
    for flag in (flag for flag in FLAGS if flag in own["flags"]):
        value: Any = workers.filled(cfg, flags.as_text(own["flags"][flag]), NAME, ADDRESS, "")
        value = value.split(",") if flag == "cluster-dns" else value
        for key in reversed((KUBELET, *FLAGS[flag])):
            value = {key: value}
        yield from ((("flags", flag), text) for _, text in _contradictions(cfg, own, value))


def _containerd(own: NodeSettings) -> Notes:
    content = own["containerd"]
    try:
        document = (
            toml.load(content) if isinstance(content, str) else fields.converted(content, fields.schema(nodes.RUNTIME_CONFIG))
        )
    except (ValueError, RecursionError) as exc:
        yield (), f"is not TOML{''.join(re.findall(r' .at line .*', str(exc)))}, so containerd would not start."
        return
    if document is None:
        return
    yield from fields.problems(nodes.RUNTIME_CONFIG, document)
    if {"cri", CRI} & {*map(str, listed(document.get("disabled_plugins")))}:
        yield ("disabled_plugins",), "has the CRI, without which no kubelet starts."
    version, plugins = document.get("version", 1), document.get("plugins")
    for name, section in plugins.items() if isinstance(plugins, dict) and isinstance(version, int) else ():
        yield from _plugin(name, section, version, bool(runtime.releases(own)))


def _plugin(name: str, section: Any, version: int, is_downloaded: bool) -> Notes:
    path, known = ("plugins", name), (CRI, IMAGES, RUNTIME)
    if version == 1 and name.startswith("io.containerd."):
        yield ("version",), "is missing or 1, so containerd ignores the sections of plugins. Write `version = 2`."
    elif (
        version > 1
        and name not in known
        and (not re.fullmatch(r"io\.containerd\..*\bv\d+\..+", name) or "cri" in name.split("."))
    ):
        yield path, f"containerd has no such plugin{messages.hint(name, known) or f' (nearest: {CRI})'}."
    elif version == 2 and name in (IMAGES, RUNTIME) and not is_downloaded:
        yield path, f"only containerd 2 reads this. Write it below {CRI}, or set `runtime:release`."
    elif (
        version > 2 and name == CRI and any(value_at(section, key) for key in ("containerd", "cni", "registry", "sandbox_image"))
    ):
        yield (
            ("version",),
            f"is {version}, which containerd 1 cannot read, and which has moved the settings of {CRI}. Keep version 2, or move "
            f"them to {RUNTIME} and {IMAGES}, and set that section to null.",
        )
    yield from _handlers(path, section)


def _handlers(path: Path, section: Any) -> Notes:
    runtimes, default = (value_at(section, "containerd", key) for key in ("runtimes", "default_runtime_name"))
    if isinstance(default, str) and default != "runc" and not value_at(runtimes, default):
        yield (*path, "containerd", "default_runtime_name"), "names none of the `runtimes`, so no pod would start."
    for handler, entry in runtimes.items() if isinstance(runtimes, dict) else ():
        options, place = value_at(entry, "options"), (*path, "containerd", "runtimes", handler)
        if value_at(entry, "runtime_type") == "io.containerd.runc.v2" and isinstance(options, dict):
            for key in (key for key in options if key.lower() not in map(str.lower, RUNC_OPTIONS)):
                yield (*place, "options", key), f"runc has no such option, and ignores it{messages.hint(key, RUNC_OPTIONS)}."
            if not isinstance(options.get("SystemdCgroup", True), bool):
                yield (*place, "options", "SystemdCgroup"), "must be true or false, without quotes, or no pod starts."
            elif value_at(runtimes, "runc", "options", "SystemdCgroup") is True and not options.get("SystemdCgroup"):
                yield (*place, "options"), "lacks `SystemdCgroup: true`, so its pods would be outside of the kubelet's cgroups."


def _unused(own: NodeSettings) -> Notes:
    """Yield what has no effect, such as a mirror's CA or login in the entry of the mirrored registry."""
    if not own["proxy"]["url"] and any(own["proxy"].values()):
        yield ("proxy",), "has no effect without `url`."
    for host, registry in own["registries"].items():
        is_unused = (
            "ca" in registry or "skip_verify" in registry or ("password" in registry and registry.get("fallback") is False)
        )
        mirrors = [url.split("/")[2] for url in registry.get("mirrors", ()) if url.startswith("https:")]
        if is_unused and mirrors and not any(mirror in own["registries"] for mirror in mirrors):
            yield ("registries", host), f"its CA and login are not used for its mirrors. Write those into an entry {mirrors[0]}."
