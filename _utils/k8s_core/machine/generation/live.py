"""Read a component's flags, address, unit and leader lease from its live generation."""

import os
import urllib.parse
from typing import Any

from k8s_core.errors import suppress
from k8s_core.machine.generation import disk
from k8s_core.model.config import schema
from k8s_core.model.config.derive import election
from k8s_core.model.config.types import Component, Instance, Settings
from k8s_core.model.util import net


def own_urls(etcd: Instance, flags: Settings) -> list[str]:
    """Return the URLs at which this controller's member can be asked: for one of all addresses, the controller's own."""
    urls = []
    for url in filter(None, flags.get("listen-client-urls", "").split(",")):
        parts = urllib.parse.urlsplit(url)
        everywhere = (parts.hostname or "") in net.WILDCARDS
        urls.append(net.url(etcd["address"], parts.port or etcd["port"], parts.scheme) if everywhere else url)
    return list(dict.fromkeys(urls))


def settings(component: Component, link: str) -> tuple[dict[str, Any], str | None]:
    """Return the flags of a generation, and the text of its configuration file, if it has one."""
    flags, config = disk.flags(component["home"], link=link), None
    file = flags.get("config", "")
    if file.startswith(f"{component.get('stands_for', component['home'])}/live/"):
        file = os.path.join(component["home"], link, os.path.basename(file))
    with suppress(OSError, ValueError), open(file, encoding="utf-8") as handle:
        config = handle.read()
    return flags, config


def lease(component: Component, link: str = "live") -> str:
    """
    Return the lease of a component's leader election as NAMESPACE/NAME; "" without an election.

    Each generation may name another lease, unless the operator set ``probe:lease``.
    """
    name = component["probe"].get("lease", "")
    if component["probe"].get("by_flags"):
        name = election.lease(component["name"], *settings(component, link))
    return name if "/" in name or not name else f"kube-system/{name}"


def unit_name(component: Instance) -> str:
    return component.get("unit_name", component["name"])


def flags(component: Instance) -> Settings:
    """Return the live flags. In a rehearsal, their paths are those of the copies."""
    flags = disk.flags(component["home"])
    if "stands_for" in component:
        flags = disk.staged_flags({"home": component["stands_for"], "settings": flags}, os.path.join(component["home"], "live"))
    return flags


def address(component: Instance, flags: Settings) -> tuple[str, int]:
    """Return the address and port that the live flags bind."""
    if flags.get("listen-client-urls"):
        parts = urllib.parse.urlsplit(own_urls(component, flags)[0])
        return parts.hostname or component["address"], parts.port or component["port"]
    address = flags.get("bind-address", "")
    return component["address"] if address in net.WILDCARDS else address, int(flags.get("secure-port", component["port"]))


def client_pair(flags: Settings) -> tuple[str, str] | None:
    """Return the files of the client certificate and key that an API server with these ``flags`` has, or None."""
    certificate, key = flags.get("kubelet-client-certificate"), flags.get("kubelet-client-key")
    return (certificate, key) if certificate and key else None


def authority(component: Instance, flags: Settings) -> str | None:
    """
    Return the CA file to verify the component against; None if it makes its own certificate, and for controller manager and
    scheduler: theirs is valid for no name of the controller, so the gate compares it with the live one.
    """
    if component["name"] == "etcd":
        return str(flags["trusted-ca-file"])
    has_certificate = component["name"] == schema.API and "tls-cert-file" in flags
    return os.path.join(component["home"], "live", "ca.crt") if has_certificate else None


def proxy_pair(flags: Settings) -> tuple[str, str] | None:
    """Return the files of an API server's front proxy certificate and key, or None."""
    certificate, key = flags.get("proxy-client-cert-file"), flags.get("proxy-client-key-file")
    return (certificate, key) if certificate and key else None
