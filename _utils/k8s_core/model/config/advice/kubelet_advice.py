"""This module warns of settings that kubelet and kube-proxy ignore or misread, or that contradict the pillar."""

import json
import re
from collections.abc import Mapping
from typing import Any

from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import election, workers
from k8s_core.model.config.grammar import flags
from k8s_core.model.config.grammar.kinds import Notes, Path
from k8s_core.model.config.parse import fields, placeholders
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.schema import PILLAR, listed
from k8s_core.model.config.sections import NodeSettings, Shared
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
FLAGS: dict[str, Path] = {  # the flags whose field in kubelet.yaml has a different name, and can get a note
    "client-ca-file": ("authentication", "x509", "clientCAFile"),
    "rotate-server-certificates": ("serverTLSBootstrap",),
}
SWITCHES = {
    ("serverTLSBootstrap", True): (
        "the kubelet requests serving certificates, which the formula does not approve, as it issues its own"
    ),
    ("rotateCertificates", False): "the kubelet does not renew its client certificate, and loses the API when that expires",
}
NEEDED = {  # fields, each with the flag that can stand for it, and what happens without both
    "clusterDNS": ("cluster-dns", "pods get no cluster DNS"),
    "authentication": ("client-ca-file", "the kubelet refuses `kubectl logs` and `exec`"),
    "rotateCertificates": ("rotate-certificates", SWITCHES["rotateCertificates", False]),
}
FEWEST_BYTES = 100_000  # a smaller number has most likely lost its unit
# The kubelet's default thresholds, without imagefs.inodesFree, which older releases lack, and so most lists that people copy.
DEFAULT_SIGNALS = ("memory.available", "nodefs.available", "nodefs.inodesFree", "imagefs.available")
AMOUNTS = ("systemReserved", "kubeReserved", "evictionHard", "evictionSoft", "evictionMinimumReclaim")  # each has quantities
# Files that nothing reads in /etc/kubernetes, by a pattern for the name or the content, and where they belong.
MISPLACED = {
    r"^kubelet[\w-]*\.(ya?ml|json|conf(ig)?)\n|KubeletConfiguration": f"The kubelet's settings are in {KUBELET}",
    r"^kube[_-]?proxy[\w-]*\.(ya?ml|json|conf(ig)?)\n|KubeProxyConfiguration": f"kube-proxy's settings are in {PROXY}",
    r"CredentialProviderConfig": "Name it in the kubelet's flag image-credential-provider-config",
    r"apiVersion\W+(audit|apiserver(\.config)?)\.k8s\.io/": f"The API server's files are in {PILLAR}:apiserver:files",
    r"^(hosts\.toml|registries\.\w+)\n": "Write mirrors as `registries`",
    r"^(config|containerd[\w-]*)\.(toml|conf)\n": "containerd's configuration is the key `containerd`",
    r"\[(Service|Timer|Mount|Socket|Slice)\]|KUBELET_EXTRA_ARGS": "Only NAME.service is a unit. See also `flags` and `proxy`",
}


def notes(cfg: Shared, own: NodeSettings) -> Notes:
    """Yield the notes on the files and flags of some nodes."""
    files, arguments = workers.filled(cfg, [own["files"], own["flags"]], NAME, ADDRESS, net.url(ADDRESS, 6443))
    yield from ((("files", *path), text) for path, text in _unread(cfg, own))
    documents = {name: fields.converted(election.parsed(files.get(name)), fields.schema(name)) for name in CONFIGURATIONS}
    for name, document in documents.items():
        for path in fields.ignored(name, document):
            yield ("files", name, *path), fields.unknown(name, path, name.removesuffix(".yaml"))
    sources = {(KUBELET, *field): flag for flag in arguments if (field := _field_of(flag))}
    for path, flag in sources.items():
        documents = _with_value(documents, path, _flag_value(path, arguments[flag]))
    kubelet = documents[KUBELET] if isinstance(documents[KUBELET], Mapping) else {}
    of_values = [*_lost_units(kubelet), *_lost_defaults(kubelet, "eviction-hard" in arguments)]
    for path, text in (*of_values, *_contradictions(cfg, own, documents)):
        places = (("flags", flag, *path[len(field) :]) for field, flag in sources.items() if path[: len(field)] == field)
        yield next(places, ("files", *path)), text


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
        elif name in CONFIGURATIONS or (cfg["flannel"]["managed"] and name in node_schema.FLANNEL_FILES):
            continue
        elif isinstance(content, dict) and {*content} & {*fields.SOURCES} and {*content} <= {*fields.SOURCES, "mode", "reload"}:
            yield (name,), f"would be written as YAML with the key {next(iter(content))}. {fields.SOURCE_ADVICE}"
        elif f"/etc/kubernetes/{name}" in everything or name.endswith(".service"):
            continue
        elif advice := _right_place(name, content):
            yield (name,), f"goes to /etc/kubernetes, where nothing reads it. {advice}."


def _right_place(name: str, content: object) -> str:
    return next((advice for sign, advice in MISPLACED.items() if re.search(sign, f"{name}\n{content}", re.I)), "")


def _lost_units(kubelet: Mapping[str, Any]) -> Notes:
    """Yield each amount of memory or disk space that is valid, but only a few bytes."""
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
