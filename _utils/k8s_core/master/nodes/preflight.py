"""What keeps a kubelet from working on a machine: pure functions."""

import json
import re
from collections.abc import Collection, Iterator

from k8s_core.model import messages, nodes
from k8s_core.model.config import election, workers
from k8s_core.model.config.releases import minor
from k8s_core.model.config.schema import ARCHITECTURES, PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.inventory import Target
from k8s_core.model.nodes import Machine

# By the first release of Kubernetes that needs it. 1.6 has brought the CRI's v1, and 2.0 reports its cgroup driver.
OLDEST_CONTAINERD = {"1.26": "1.6", "1.38": "2.0"}
SETTINGS = f"{PILLAR}:worker:files:kubelet.yaml"


def _foreign(config: Config, target: Target, machine: Machine, has_node: bool) -> Iterator[str]:
    subject, declared = (
        f"has a kubelet that the formula did not install ({machine['foreign']})",
        election.parsed(target.texts["kubelet.yaml"]),
    )
    if not has_node:
        yield f"{subject}, and no Node is named as this minion. Drain the node, and remove that kubelet."
    elif not config["rollout"]["adopt"]:
        others = {
            key: value
            for key, value in machine["foreign_settings"].items()
            if json.dumps(declared.get(key), sort_keys=True) != value
        }
        listing = "; ".join(f"{key}: {value}" for key, value in others.items())
        yield (
            f"{subject}. "
            + f"These settings differ from {SETTINGS}, where you can keep them: {listing}. " * bool(others)
            + f"To replace it while its pods keep running, add {messages.once({'adopt': True})}."
        )
    elif machine["static_pods"] and not declared.get("staticPodPath"):
        yield f"its kubelet runs {', '.join(machine['static_pods'])}, which would stop. Set staticPodPath in {SETTINGS}."


def errors(config: Config, target: Target, machine: Machine, api_serves: bool = True, has_node: bool = False) -> Iterator[str]:
    """Yield what keeps a kubelet from working on a machine."""
    runtime = machine["runtime"]
    if machine["arch"] not in ARCHITECTURES.values():
        yield f"Kubernetes has no binaries for its architecture, {machine['arch'][:20]}."
    if machine["foreign"]:
        yield from _foreign(config, target, machine, has_node)
    if target.node.address not in machine["addresses"]:
        own = ", ".join(address for address in machine["addresses"] if not re.match(r"127\.|::1$|fe80:", address))
        yield f"{PILLAR}:workers: {target.node.address} is not an address of this machine, which has {own or 'none'}."
    if machine["untrusted"]:
        yield machine["untrusted"]
    yield from restart_errors(machine, nodes.tolerated(workers.kubelet_settings(config)))
    for interface in machine["advertised"]:
        yield (
            f"{interface} would lose its IPv6 default route, as pods need forwarding. Set the sysctl "
            f"net.ipv6.conf.{interface}.accept_ra to 2 for good, or configure the route statically."
        )
    if machine["server_error"] and api_serves:
        yield (
            f"cannot reach the API at {target.question['server']}: {machine['server_error'].rstrip('.')}. Check its firewall "
            f"and DNS, and {PILLAR}:endpoint."
        )
    oldest = max(
        (version for release, version in OLDEST_CONTAINERD.items() if minor(release) <= minor(target.release)),
        key=minor,
        default="",
    )
    if runtime["version"] and minor(runtime["version"]) < minor(oldest):
        yield f"containerd {runtime['version']} is too old for Kubernetes {target.release}. Upgrade it to {oldest} or newer."
    if runtime["error"]:
        yield f"its container runtime, which the formula leaves alone, is not usable: {runtime['error']}."
    if runtime["managed"] and not runtime["version"] and not machine["is_debian"]:
        yield "has no container runtime, and the formula installs one only on Debian and Ubuntu. Install containerd."


def restart_errors(machine: Machine, tolerated: Collection[str]) -> Iterator[str]:
    """Yield why a kubelet would not start. ``tolerated`` has the checks that its settings turn off."""
    if machine["swap"] and "failSwapOn" not in tolerated:
        yield (
            f"swap is on ({', '.join(machine['swap'])}), so the kubelet would not start. Run `swapoff -a` and remove it from "
            f"/etc/fstab, or set failSwapOn: false in {SETTINGS}."
        )
    if machine["cgroup_v1"] and "failCgroupV1" not in tolerated:
        yield (
            "uses cgroup v1, so the kubelet would not start. Boot with systemd.unified_cgroup_hierarchy=1, or set "
            f"failCgroupV1: false in {SETTINGS}."
        )
