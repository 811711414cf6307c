"""This module warns of settings that kubelet and kube-proxy ignore or misread, or that contradict the pillar."""

import ipaddress
import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import election, workers
from k8s_core.model.config.grammar import flags, values
from k8s_core.model.config.grammar.kinds import Notes, Path
from k8s_core.model.config.parse import fields, placeholders
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR, listed
from k8s_core.model.config.sections import NodeSettings, Shared
from k8s_core.model.config.validate import work
from k8s_core.model.util import net

KUBELET, PROXY = "kubelet.yaml", "kube-proxy.yaml"
NAME, ADDRESS = "any-node", "192.0.2.1"  # sample values for a node's placeholders
CONFIGURATIONS = (KUBELET, PROXY)
CREDENTIALS = {  # where the formula puts them
    (KUBELET, "authentication", "x509", "clientCAFile"): "/etc/kubernetes/client-ca.crt",
    (KUBELET, "tlsCertFile"): "/etc/kubernetes/kubelet.crt",
    (KUBELET, "tlsPrivateKeyFile"): "/etc/kubernetes/kubelet.key",
    (PROXY, "clientConnection", "kubeconfig"): "/var/lib/kubelet/kubeconfig",
}
CERTIFICATES = "/var/lib/kubelet/pki"
FLAGS: dict[str, Path] = {  # the flags whose field in kubelet.yaml has a different name
    "anonymous-auth": ("authentication", "anonymous", "enabled"),
    "authorization-mode": ("authorization", "mode"),
    "client-ca-file": ("authentication", "x509", "clientCAFile"),
    "event-qps": ("eventRecordQPS",),
    "image-gc-high-threshold": ("imageGCHighThresholdPercent",),
    "image-gc-low-threshold": ("imageGCLowThresholdPercent",),
    "pod-manifest-path": ("staticPodPath",),
    "pod-max-pids": ("podPidsLimit",),
    "registry-qps": ("registryPullQPS",),
    "reserved-cpus": ("reservedSystemCPUs",),
    "rotate-server-certificates": ("serverTLSBootstrap",),
    "v": ("logging", "verbosity"),
}
SWITCHES = {
    ("serverTLSBootstrap", True): (
        "the kubelet requests serving certificates, which the formula does not approve, as it issues its own"
    ),
    ("rotateCertificates", False): "the kubelet does not renew its client certificate, and loses the API when that expires",
    ("registerNode", False): "a new kubelet gets no Node, as the formula creates none",
}
NEEDED = {  # fields, each with the flag that can stand for it, and what happens without both
    "clusterDNS": ("cluster-dns", "pods get no cluster DNS"),
    "authentication": ("client-ca-file", "the kubelet refuses `kubectl logs` and `exec`"),
    "rotateCertificates": ("rotate-certificates", SWITCHES["rotateCertificates", False]),
}
FEWEST_BYTES, MOST_CORES = 100_000, 50  # beyond these, a number has most likely lost its unit
DEFAULT_MAX_PODS = 110
# The kubelet's default thresholds, without imagefs.inodesFree, which older releases lack, and so most lists that people copy.
DEFAULT_SIGNALS = ("memory.available", "nodefs.available", "nodefs.inodesFree", "imagefs.available")
AMOUNTS = ("systemReserved", "kubeReserved", "evictionHard", "evictionSoft", "evictionMinimumReclaim")  # each has quantities
# Files that nothing reads in /etc/kubernetes, by a pattern for the name or the content, and where they belong.
MISPLACED = {
    r"^kubelet[\w-]*\.(ya?ml|json|conf(ig)?)\n|KubeletConfiguration": f"The kubelet's settings are in {KUBELET}",
    r"^kube[_-]?proxy[\w-]*\.(ya?ml|json|conf(ig)?)\n|KubeProxyConfiguration": f"kube-proxy's settings are in {PROXY}",
    r"^(?!flanneld\.json)(net[_-]?conf|(kube-)?flannel)[\w-]*\.(ya?ml|json|conf)\n": "Flannel's net-conf is flanneld.json",
    r"^(?!flanneld\.conflist)(cni-conf\.json|[\w-]*\.conflist)\n": "The CNI list of the formula's Flannel is flanneld.conflist",
    r"CredentialProviderConfig": "Name it in the kubelet's flag image-credential-provider-config",
    r"apiVersion\W+(audit|apiserver(\.config)?)\.k8s\.io/": f"The API server's files are in {PILLAR}:apiserver:files",
    r"^(hosts\.toml|registries\.\w+)\n": "Write mirrors as `registries`",
    r"^(config|containerd[\w-]*)\.(toml|conf)\n": "containerd's configuration is the key `containerd`",
    r"\[(Service|Timer|Mount|Socket|Slice)\]|KUBELET_EXTRA_ARGS": "Only NAME.service is a unit. See also `flags` and `proxy`",
}


def notes(cfg: Shared, own: NodeSettings, pool: Mapping[str, Any], members: Sequence[workers.DeclaredNode]) -> Notes:
    """Yield the notes on the settings that ``members`` share. ``pool`` is their pool as it is written, or empty."""
    files, arguments = workers.filled(cfg, [own["files"], own["flags"]], NAME, ADDRESS, net.url(ADDRESS, 6443))
    yield from ((("files", *path), text) for path, text in _unread(cfg, own))
    documents = {name: fields.converted(election.parsed(files.get(name)), fields.schema(name)) for name in CONFIGURATIONS}
    for name, document in documents.items():
        for path in fields.ignored(name, document):
            yield ("files", name, *path), fields.unknown(name, path, name.removesuffix(".yaml"))
    sources = {(KUBELET, *field): flag for flag in arguments if (field := _field_of(flag))}
    for path, flag in sources.items():
        value = _flag_value(path, arguments[flag])
        if flag not in (pool.get("flags") or {}) and _is_overruled(pool, path, value_at(documents, *path), value):
            yield ("files", *path), f"is overruled by {PILLAR}:worker:flags:{flag}. Set that flag to null in this pool."
        documents = _with_value(documents, path, value)
    kubelet = documents[KUBELET] if isinstance(documents[KUBELET], Mapping) else {}
    of_values = [*_lost_units(kubelet), *_lost_defaults(kubelet, "eviction-hard" in arguments)]
    of_nodes = [*_unreachable(kubelet, members), *_crowded(cfg, documents, members)]
    for path, text in (*of_values, *_contradictions(cfg, own, documents), *of_nodes):
        places = (("flags", flag, *path[len(field) :]) for field, flag in sources.items() if path[: len(field)] == field)
        yield next(places, ("files", *path)), text
    if values.plain_path(str(arguments.get("cert-dir", CERTIFICATES))) != CERTIFICATES:
        note = f"kube-proxy's unit and CA rotations need the certificate in {CERTIFICATES}. Remove this flag."
        yield ("flags", "cert-dir"), note


def _field_of(flag: str) -> Path:
    """Return the field of kubelet.yaml that a flag overrules; empty if there is none."""
    return FLAGS.get(flag) or tuple(name for name in fields.schema(KUBELET) if name.lower() == flag.replace("-", ""))


def _flag_value(path: Path, value: Any) -> Any:
    """Return a flag's value as its field would have it."""
    expected, text = value_at(fields.schema(KUBELET), *path[1:]), flags.as_text(value)
    if not isinstance(expected, dict):
        return flags.is_on(text) if expected == "boolean" else fields.converted(text, expected)
    items = [item for item in text.replace(" ", "").replace("<", "=").split(",") if item]
    return fields.converted(items if "[]" in expected else dict(item.partition("=")[::2] for item in items), expected)


def _is_overruled(pool: Mapping[str, Any], path: Path, field: Any, flag: Any) -> bool:
    """Tell whether a pool sets a field of kubelet.yaml that an inherited flag overrides with another value."""
    written = value_at(election.parsed(value_at(pool, "files", KUBELET)), *path[1:])
    if path[1] == "featureGates" and isinstance(written, dict):  # the kubelet merges only these
        return any(value_at(field, gate) not in (None, flag[gate]) for gate in written if gate in flag)
    return written is not None and field != flag


def _with_value(document: Any, path: Path, value: Any) -> Any:
    table = document if isinstance(document, Mapping) else {}
    return {**table, path[0]: _with_value(table.get(path[0]), path[1:], value)} if path else value


def _is_source(content: object) -> bool:
    return isinstance(content, str) and bool(re.fullmatch(r"(salt|file)://\S+", content.strip()))


def _unread(cfg: Shared, own: NodeSettings) -> Notes:
    """Yield a note for each file that will not be read as intended. Other unknown files get none, as a pod may use them."""
    files, everything = own["files"], json.dumps(own)
    for name, content in files.items():
        if _is_source(content):
            yield (name,), "is the file's content, not its source. Read a file with Jinja's import_text or import_yaml."
        elif name in CONFIGURATIONS or (cfg["flannel"]["managed"] and name in node_schema.NETWORK_FILES):
            continue
        elif isinstance(content, dict) and {*content} & {*fields.SOURCES} and {*content} <= {*fields.SOURCES, "mode", "reload"}:
            yield (name,), f"would be written as YAML with the key {next(iter(content))}. {fields.SOURCE_ADVICE}"
        elif name.endswith(".service"):
            continue
        elif name in node_schema.CREDENTIALS:
            yield (name,), "has no effect, as the formula writes this file. Choose another name."
        elif f"/etc/kubernetes/{name}" not in everything and (advice := _right_place(name, content)):
            yield (name,), f"goes to /etc/kubernetes, where nothing reads it. {advice}."
        elif problems := [*fields.of_kind(election.parsed(content) if "apiVersion" in str(content) else None, "kubelet")]:
            yield from (((name, *path), text) for path, text in problems)
        elif name.endswith((".json", ".toml")) and isinstance(content, dict) and not {"apiVersion", "kind"} <= {*content}:
            yield (name,), "is a dictionary, so it is written as YAML, whatever its name. Write its content as a text after |."


def _right_place(name: str, content: object) -> str:
    return next((advice for sign, advice in MISPLACED.items() if re.search(sign, f"{name}\n{content}", re.I)), "")


def _lost_units(kubelet: Mapping[str, Any]) -> Notes:
    """Yield each amount of memory or disk space that is valid, but only a few bytes, and each reservation of many cores."""
    for name in ("systemReserved", "kubeReserved"):
        if re.fullmatch(r"\d+\.?\d*", cores := str(value_at(kubelet, name, "cpu"))) and float(cores) >= MOST_CORES:
            yield (KUBELET, name, "cpu"), f"means {cores} cores. For thousandths of a core, write {cores}m."
    tables = [name for name in AMOUNTS if isinstance(kubelet.get(name), Mapping)]
    paths = [(name, str(key)) for name in tables for key in kubelet[name] if not re.search("cpu|pid|inodes", str(key))]
    for path in (("containerLogMaxSize",), *paths):
        match = re.fullmatch(r"(\d+\.?\d*|\.\d+)(m?)", str(value_at(kubelet, *path)))
        if match and 0 < float(match[1]) < FEWEST_BYTES:
            unit = "thousandths of a byte" if match[2] else "bytes"
            yield (KUBELET, *path), f"means {match[1]} {unit}. Write a unit such as Mi or Gi."


def _lost_defaults(kubelet: Mapping[str, Any], is_flag: bool) -> Notes:
    """Yield each setting that replaces a default of the kubelet as a whole, and so turns a protection off."""
    thresholds, merges = kubelet.get("evictionHard"), kubelet.get("mergeDefaultEvictionSettings")
    if isinstance(thresholds, Mapping) and (merges is None or (is_flag and merges)):
        advice = "Add `mergeDefaultEvictionSettings: true` to keep them, or false if you mean that."
        if is_flag:  # the kubelet merges before it reads its flags
            advice = f"Write it as evictionHard in {KUBELET}, with `mergeDefaultEvictionSettings: true`."
        if lost := [signal for signal in DEFAULT_SIGNALS if signal not in thresholds]:
            yield (KUBELET, "evictionHard"), f"turns off the default thresholds of {', '.join(lost)}. {advice}"
    enforced = kubelet.get("enforceNodeAllocatable")
    if isinstance(enforced, list) and enforced and "pods" not in enforced and "none" not in enforced:
        yield (KUBELET, "enforceNodeAllocatable"), "replaces the default, so pods may use what is reserved. Add `pods`."


def node_ranges(cfg: Shared) -> dict[ipaddress.IPv4Network | ipaddress.IPv6Network, int]:
    """Return the prefix length of a node's part of each pod range; nothing if the controller manager assigns no such parts."""
    settings, result = cfg["controller_manager"]["settings"], {}
    if cfg["controller_manager"]["enabled"] and flags.is_on(settings.get("allocate-node-cidrs")):
        for network in map(ipaddress.ip_network, cfg["cluster"]["pod_cidr"].split(",")):
            mask = str(settings.get(f"{work.MASK_FLAG}-ipv{network.version}") or settings.get(work.MASK_FLAG))
            is_set = re.fullmatch(r"[0-9]{1,3}", mask) and 0 < int(mask) <= network.max_prefixlen
            result[network] = int(mask) if is_set else work.NODE_MASKS[network.version]
    return result


def _crowded(cfg: Shared, documents: Mapping[str, Any], members: Sequence[workers.DeclaredNode]) -> Notes:
    """Yield a note if the scheduler would give a node more pods than its range has addresses."""
    pods = value_at(documents, KUBELET, "maxPods") or (DEFAULT_MAX_PODS if members else 0)
    for network, mask in node_ranges(cfg).items():
        if isinstance(pods, int) and pods > (room := max((1 << (network.max_prefixlen - mask)) - 2, 0)):
            flag = f"{work.MASK_FLAG}-ipv{network.version}" if "," in cfg["cluster"]["pod_cidr"] else work.MASK_FLAG
            yield (
                (KUBELET, "maxPods"),
                f"is {pods}, but a node's range (/{mask}) has {room} addresses, so further pods would not start, unless the pod "
                f"network assigns its own ranges. Lower it, or give new nodes more with the controller manager's {flag}.",
            )


def _unreachable(kubelet: Mapping[str, Any], members: Sequence[workers.DeclaredNode]) -> Notes:
    """Yield a note if a kubelet would not listen on its node's address."""
    address = net.parse_ip(str(kubelet.get("address")))
    if address and not address.is_unspecified and str(address) != ADDRESS:
        for node in [node for node in members if node.address != str(address)][:1]:
            yield (KUBELET, "address"), f'is not {node.address}, where API servers reach {node.minion}. Write "{{address}}".'


def _contradictions(cfg: Shared, own: NodeSettings, documents: Mapping[str, Any]) -> Notes:
    words = placeholders.values(cfg, None)
    provided = [f"/etc/kubernetes/{name}" for name in (*own["files"], *node_schema.CREDENTIALS)]
    services = words["service_cidr"].split(",")
    for server in (entry for entry in listed(value_at(documents, KUBELET, "clusterDNS")) if isinstance(entry, str)):
        ip = net.parse_ip(server)
        if not ip:
            yield (KUBELET, "clusterDNS"), "has an entry that is not an IP address, which the kubelet ignores."
        elif not (ip.is_link_local or server in (ADDRESS, words["dns_ip"]) or net.is_within(server, services)):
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
    for (name, value), harm in SWITCHES.items():
        if value_at(documents, KUBELET, name) is value:
            yield (KUBELET, name), f"is {flags.as_text(value)}, so {harm}. Remove this key."
    for place, default in CREDENTIALS.items():
        if (value := value_at(documents, *place)) and value not in (default, *provided):
            yield place, f"the formula puts no file there, and renews none. Its own is {default}."
    if value_at(documents, KUBELET, "kind"):
        for key, (flag, harm) in NEEDED.items():
            if value_at(documents, KUBELET, key) in (None, "", [], {}) and flag not in json.dumps(own):
                yield (KUBELET, key), f"is missing, so {harm}. Copy it from the formula's defaults.yaml."
    driver, text = value_at(documents, KUBELET, "cgroupDriver"), json.dumps(own["containerd"])
    actual = "systemd" if re.search(r'SystemdCgroup[\\" ]*[:=] *"?true', text, re.I) else "cgroupfs"
    is_other = driver in ("systemd", "cgroupfs") and driver != actual
    if is_other and workers.socket(own, documents[KUBELET]) == node_schema.CONTAINERD:
        note = f"is {driver}, but the formula's containerd uses {actual} (SystemdCgroup). Remove this key."
        yield (KUBELET, "cgroupDriver"), note
