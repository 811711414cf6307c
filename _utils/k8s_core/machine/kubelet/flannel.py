"""Check and delete what the formula's flanneld sets up on a node. It deletes nothing itself, so its restart drops no packet."""

import glob
import json
import os
import re
import shutil
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.kubelet import bridge, layout
from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import FLANNEL
from k8s_core.model.nodes.node_health import NO_CNI_LIST, NO_MASQUERADING, OTHER_CNI_LIST
from k8s_core.system import files, processes, run

# flanneld.sh has these paths, too.
LISTS, STATE, BRIDGE = node_schema.CNI_LISTS, "/run/flannel", "cni0"
CNI_LIST, LEASES = f"{LISTS}/10-flanneld.conflist", f"{STATE}/leases"
TABLES = {"NETWORK": "ip flannel-ipv4", "IPV6_NETWORK": "ip6 flannel-ipv6"}  # by the variable that has their range
TUNNEL = re.compile(r"flannel(-v6)?\.\d+")
PROTOCOLS = ("boot", "77")  # of flanneld's routes. From release 0.29 on, it has a number of its own


def of(texts: Mapping[str, str]) -> dict[str, str]:
    """Return the ``directory`` and the ``transport`` of a generation's flanneld; {} if it has none of the formula."""
    return dict(layout.manifest(texts).get(FLANNEL, {}))


def backend(texts: Mapping[str, str]) -> str:
    """Return the backend of a generation that has the formula's flanneld."""
    return str(json.loads(texts[node_schema.NET_CONF])["Backend"]["Type"])


def other_network() -> list[str]:
    """Return the CNI lists of other pod networks, and the bridge if another pod network has left it."""
    lists = [path for ending in ("conf", "conflist", "json") for path in glob.glob(f"{LISTS}/*.{ending}") if path != CNI_LIST]
    is_left = os.path.exists(f"/sys/class/net/{BRIDGE}") and not os.path.isdir(LEASES)
    return [*sorted(lists), *([BRIDGE] if is_left else [])]


def rival_list() -> str:
    """Return the CNI list that the runtime takes in the place of flanneld's, or ""."""
    # The runtime takes the first list. That of Multus or of a service mesh hands over to Flannel's.
    first = min([CNI_LIST, *other_network()])
    return first if first != CNI_LIST and files.text(CNI_LIST) and "flannel" not in files.text(first) else ""


def error() -> str:
    """Return what a running flanneld has lost since its start, or "". It looks after neither its CNI list nor nftables."""
    if not files.text(CNI_LIST):
        return NO_CNI_LIST
    if rival := rival_list():
        return f"{OTHER_CNI_LIST}: {rival}"
    variables = _variables()
    if variables.get("IPMASQ") == "true" and re.search(
        r'(?i)"EnableNFTables": true', files.text(layout.place(node_schema.NET_CONF))
    ):
        with suppress(FormulaError):
            chains = run.output(run.program(["nft", "list", "chains"]))
            if any(name in variables and not re.search(rf"{table} {{\s+chain", chains) for name, table in TABLES.items()):
                return NO_MASQUERADING
    return ""


def _variables() -> dict[str, str]:
    return dict(re.findall(r"^FLANNEL_(\w+)=(\S+)", files.text(bridge.FLANNEL), re.M))


def versions() -> set[int]:
    """Return the IP versions of which the running flanneld has a range."""
    return {6 if ":" in network else 4 for network in filter(None, map(_variables().get, TABLES))}


def ip(*arguments: str) -> list[dict[str, Any]]:
    """Return the entries that a command of iproute2 lists."""
    return [entry for entry in json.loads(run.program(["ip", "-json", *arguments]).stdout.strip() or "[]") if entry]


def disconnect() -> None:
    """Stop flanneld, and delete its tunnels, routes and rules. The pods of this node still reach each other."""
    processes.systemctl("stop", f"{FLANNEL}.service", check=False)
    for link in ip("link", "show", "type", "vxlan"):
        if TUNNEL.fullmatch(link["ifname"]):
            run.output(run.program(["ip", "link", "delete", link["ifname"]]))
    for network in filter(None, map(_variables().get, TABLES)):
        family = "-6" if ":" in network else "-4"
        for route in ip(family, "route", "show", "root", network):
            if "gateway" in route and route.get("protocol", "boot") in PROTOCOLS:
                run.program(["ip", family, "route", "delete", route["dst"], "via", route["gateway"]])
    for table in TABLES.values():
        run.program(["nft", "delete", "table", *table.split()])
    for program in filter(shutil.which, ("iptables", "ip6tables")):  # without EnableNFTables
        run.program([program, "--wait=2", "--table=nat", "--flush", "FLANNEL-POSTRTG"])


def withdraw() -> None:
    """Delete the pod network. The bridge and the leases stay while pods use them, so that a rollback reconnects those."""
    disconnect()
    files.remove(CNI_LIST)
    files.remove(bridge.FLANNEL)
    if os.path.isdir(LEASES) and not ip("link", "show", "master", BRIDGE):
        remove_bridge()


def remove_bridge() -> None:
    """Delete the bridge and the leases of its pods, unless they belong to another pod network."""
    if os.path.isdir(LEASES) and not os.path.exists(bridge.FLANNEL):
        run.program(["ip", "link", "delete", BRIDGE])
        shutil.rmtree(STATE, ignore_errors=True)


def restart() -> None:
    """Restart the formula's flanneld, if this node has it. It reads and annotates its Node only when it starts."""
    if of(layout.read("live")):
        processes.restart(FLANNEL)
