"""This module fills in the pillar's placeholders, such as ``{id}`` and ``{address}``, with their values on a machine."""

import ipaddress
import json
import re
from collections.abc import Mapping
from typing import Any

from k8s_core.model.config.sections import Shared
from k8s_core.model.util import messages, net

WORD = re.compile(r"\{([a-z_]+)\}")
# The placeholders whose names are unlikely to be a key of a document.
DISTINCTIVE = {"id", "address", "live", "domain", "endpoint_host", "endpoint_address", "api_server", "cluster_name", "log_dir"}
DISTINCTIVE |= {"pod_cidr", "service_cidr", "service_ip", "dns_ip", "data_dir", "etcd_servers", "server"}
MISSPELLED = re.compile(r"\{( ?[A-Za-z][A-Za-z_. -]{0,40})\}")
LITERAL = re.compile(r"\{(\{[a-z_]+\})\}|" + WORD.pattern)  # {{id}}, which stands for {id} itself


def values(cfg: Shared, minion: str | None) -> dict[str, Any]:
    """
    Return the values of the placeholders on a controller, by name. ``components`` adds each component's own placeholders.

    If ``minion`` is None, the values are those on the master.
    """
    services = ipaddress.ip_network(cfg["cluster"]["service_cidr"].split(",")[0])
    words = {
        **of_controller(cfg, minion),
        "release": cfg["release"],
        "domain": cfg["cluster"]["domain"],
        "cluster_name": cfg["cluster"]["name"],
        "pod_cidr": cfg["cluster"]["pod_cidr"],
        "service_cidr": cfg["cluster"]["service_cidr"],
        "service_ip": str(services[1]),
        "dns_ip": cfg["cluster"]["dns_ip"] or str(services[min(10, services.num_addresses - 2)]),
        "endpoint_host": cfg["endpoint"]["host"],
        "endpoint_address": cfg["endpoint"]["address"],
        "log_dir": cfg["log_dir"],
        "data_dir": cfg["etcd"]["data_dir"],
        "etcd_servers": ",".join(cfg["etcd"]["servers"]),
    }
    # Only this member's name must be right in the list, because the other members announce their names when they start.
    names = {minion: fill(cfg["etcd"]["settings"].get("name", minion), words)}
    peers = {peer: net.url(host, cfg["etcd"]["peer_port"]) for peer, host in cfg["controllers"].items()}
    return words | {"etcd_initial_cluster": ",".join(f"{names.get(peer, peer)}={url}" for peer, url in peers.items())}


def of_controller(cfg: Shared, minion: str | None) -> dict[str, str]:
    """Return the placeholders whose values differ between controllers."""
    address = cfg["controllers"].get(minion or "", "")
    return {
        "id": minion or "",
        "address": address,
        "api_server": net.url(address, cfg["apiserver"]["port"]),
        "etcd_client_url": net.url(address, cfg["etcd"]["client_port"]),
        "etcd_peer_url": net.url(address, cfg["etcd"]["peer_port"]),
    }


def fill(value: Any, words: Mapping[str, Any]) -> Any:
    """Return a value with the placeholders in ``words`` filled in. Others stay, and a list loses entries that become empty."""
    if isinstance(value, str):
        return LITERAL.sub(lambda match: _filled(match, words), value) if "{" in value else value
    if isinstance(value, dict):
        return {fill(k, words): fill(v, words) for k, v in value.items()}
    if isinstance(value, list):
        return [filled for filled, raw in ((fill(v, words), v) for v in value) if filled != "" or raw == ""]
    return value


def _filled(match: re.Match[str], words: Mapping[str, Any]) -> str:
    if match[1]:
        return match[1] if match[1].strip("{}") in words else match[0]
    return str(words.get(match[2], match[0]))


def unknown(value: Any, words: Mapping[str, Any], here: str) -> list[str]:
    """Return a list with one error if the value of the pillar key ``here`` has a placeholder that ``words`` lacks."""
    text = json.dumps(value)
    names = [word for word in WORD.findall(text) if word not in words] + misspelled(text, words)
    return [f"{here}: {{{word}}} is not a placeholder{messages.nearest(_spelling(word), words)}." for word in names[:1]]


def misspelled(text: str, words: Mapping[str, Any]) -> list[str]:
    """Return the words in braces that are a placeholder but for case, dashes or spaces."""
    return [word for word in MISSPELLED.findall(text) if word not in words and _spelling(word) in words]


def _spelling(word: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|[. -]", "_", word.strip()).lower()
