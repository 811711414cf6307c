"""
Find the pods that have lost the firewall rules of their CNI plugins: those of hostPorts, and the masquerading of the bridge.

The plugins write these rules once, when a pod gets its sandbox. Nothing restores them after `nft flush ruleset`.
"""

import base64
import glob
import json
import os
import shutil
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from k8s_core.errors import suppress
from k8s_core.model.nodes import drain
from k8s_core.model.util import messages
from k8s_core.system import files, run

RESULTS = "/var/lib/cni/results"  # where the runtime keeps each sandbox's arguments for the plugins
TASKS = "/run/containerd/io.containerd.runtime.v2.task/k8s.io"  # has a directory for each sandbox that runs
HOST_PORTS, MASQUERADING = "their hostPorts", "their way out of the cluster"
# Where each kind of rule is, with either backend. Whole rulesets are too large to list, as they have all Services.
CHAINS = {HOST_PORTS: "CNI-HOSTPORT-DNAT", MASQUERADING: "POSTROUTING"}
TABLES = {HOST_PORTS: ("ip cni_hostport", "ip6 cni_hostport"), MASQUERADING: ("inet cni_plugins_masquerade",)}
ID_CHARS = 12  # of the sandbox's ID, with which a rule's comment ends. A long comment is cut off


def error(running: Sequence[Mapping[str, Any]]) -> str:
    """Return which pods of these sandboxes have lost which rules; "" if none has."""
    losses = []
    for kind in CHAINS:
        if expecting := [sandbox for sandbox in running if kind in _kinds(sandbox)]:
            rules = _rules(kind)
            lost = [sandbox for sandbox in expecting if rules is not None and sandbox["containerId"][:ID_CHARS] not in rules]
            if names := sorted({pod_of(sandbox) for sandbox in lost if runs(sandbox)}):
                losses.append(f"{kind}: {messages.some(names, drain.MAX_PODS)}")
    return f"firewall rules are gone, so these pods have lost {'; and these '.join(losses)}" if losses else ""


def sandboxes() -> Iterator[Mapping[str, Any]]:
    """Yield the runtime's record of each network of a sandbox that runs."""
    for record in map(files.load, glob.glob(f"{RESULTS}/*")):
        if record.get("containerId") and record.get("ifName") != "lo" and runs(record):
            yield record


def runs(sandbox: Mapping[str, Any]) -> bool:
    """Tell whether a sandbox still runs."""
    return os.path.isdir(f"{TASKS}/{sandbox['containerId']}")


def _kinds(sandbox: Mapping[str, Any]) -> set[str]:
    """Return the kinds of rules that a sandbox has got. A pod network without portmap has its own way to serve hostPorts."""
    kinds = set()
    with suppress(ValueError, LookupError, TypeError):
        for plugin in json.loads(base64.b64decode(sandbox["config"]))["plugins"]:
            capabilities = plugin.get("capabilities", {}), sandbox.get("capabilityArgs", {})
            if all(entry.get("portMappings") for entry in capabilities) and plugin["type"] == "portmap":
                kinds.add(HOST_PORTS)
            if plugin["type"] in ("bridge", "ptp") and plugin.get("ipMasq"):
                kinds.add(MASQUERADING)
    return kinds


def _rules(kind: str) -> str | None:
    """Return the rules of a kind as text; None if this machine has no program that lists them."""
    commands = [[program, "--wait=2", "--table=nat", "--list-rules", CHAINS[kind]] for program in ("iptables", "ip6tables")]
    commands += [["nft", "list", "table", *table.split()] for table in TABLES[kind]]
    results = [run.program(command) for command in commands if shutil.which(command[0])]
    is_locked = any(result.returncode == 4 for result in results)  # another program held the lock of iptables
    return "".join(result.stdout for result in results) if results and not is_locked else None


def pod_of(sandbox: Mapping[str, Any]) -> str:
    arguments = dict(sandbox.get("cniArgs") or ())
    return f"{arguments.get('K8S_POD_NAMESPACE')}/{arguments.get('K8S_POD_NAME')}"
