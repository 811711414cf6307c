"""How a rollout goes over the nodes with a kubelet, and what the status says of them: pure functions."""

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, cast

from k8s_core.model import messages, nodes, upgrade
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.config import election, workers
from k8s_core.model.config.releases import minor
from k8s_core.model.config.schema import API, PILLAR
from k8s_core.model.config.types import Config
from k8s_core.model.nodes import Machine, NodeObject, NodesStatus, Question
from k8s_core.model.status import Diagnosis

# By the first release of Kubernetes that needs it. 1.6 has brought the CRI's v1, and 2.0 reports its cgroup driver.
OLDEST_CONTAINERD = {"1.26": "1.6", "1.38": "2.0"}
SETTINGS = f"{PILLAR}:worker:files:kubelet.yaml"


class Target(NamedTuple):
    """What a declared node is to run."""

    node: workers.Node
    release: str
    texts: dict[str, str]

    @property
    def question(self) -> Question:
        return cast(Question, json.loads(self.texts[nodes.MANIFEST]))

    @property
    def digest(self) -> str:
        return nodes.generation(nodes.fingerprints(self.texts, True))

    def fingerprints(self, machine: Machine) -> dict[str, str]:
        return nodes.fingerprints(self.texts, machine["runtime"]["managed"])


class Change(NamedTuple):
    target: Target
    reasons: list[str]
    release: str = ""  # that runs now
    is_new: bool = False
    drains: bool = False

    @property
    def name(self) -> str:
        return self.target.node.name

    @property
    def process(self) -> str:
        return f"{'start' if self.is_new else 'restart'} ({', '.join([*self.reasons, *['after a drain'] * self.drains])})"


def targets(config: Config, release: str) -> dict[str, Target]:
    members = workers.declared(config)
    return {name: Target(node, release, workers.generation(config, node, release)) for name, node in members.items()}


def changes(wanted: Mapping[str, Target], status: NodesStatus) -> list[Change]:
    """Return the restarts and starts that are due. In a test run, a machine without modules and without a Node is new."""
    result, objects, unsynced = [], status.objects or {}, {*status.unsynced}
    for name, target in wanted.items():
        if name in status.machines:
            result.append(_change(target, status.machines[name], objects.get(name), status.objects is not None))
        elif name in unsynced and not (name in objects and objects[name]["release"]):
            result.append(Change(target, ["new node"], is_new=True))
    return [change for change in result if change.reasons]


def _change(target: Target, machine: Machine, node: NodeObject | None, is_listed: bool) -> Change:
    if machine["foreign"] and node:
        return Change(target, ["adopted"], node["release"], drains=minor(node["release"]) != minor(target.release))
    if not machine["installed"]:
        return Change(target, ["new node"], is_new=True)
    # The Node may still have the release of a kubelet that has just been replaced or rolled back.
    releases = machine["releases"] or [*filter(None, [node and node["release"]])]
    wanted, present = target.fingerprints(machine), machine["files"]
    differing = [name for name in sorted({*wanted, *present}) if wanted.get(name) != present.get(name)]
    if {*releases} - {target.release}:  # it is in these files
        differing = ["release", *(name for name in differing if name != nodes.MANIFEST and not name.endswith(".service"))]
    elif len(differing) > 1:
        differing = [name for name in differing if name != nodes.MANIFEST]
    reasons = differing if present else ["set up by hand"]
    reasons = reasons or [f"{unit} does not run as installed" for unit in machine["stopped"]]
    reasons = reasons or ["an earlier change has not passed its gate"] * machine["unfinished"]
    reasons = reasons or ["its Node is missing"] * (is_listed and not node)  # a kubelet registers only when it starts
    drains = any(minor(release) != minor(target.release) for release in releases)
    return Change(target, reasons, next(iter(releases), ""), drains=drains)


def batches(due: Sequence[Change], status: NodesStatus, size: int) -> list[list[Change]]:
    """
    Return the restarts in their order: one node, then so many at once, but each controller alone.

    The node at which an earlier run has stopped is first again, so a bad change never reaches a second one. One that was not
    Ready anyway proves nothing, and comes last.
    """

    def position(change: Change) -> tuple[bool, bool, bool]:
        node = (status.objects or {}).get(change.name)
        return not _was_begun(status.machines[change.name], node), not (node and node["ready"]), change.target.node.is_controller

    groups: list[list[Change]] = []
    for change in sorted((change for change in due if not change.is_new), key=position):
        is_open = len(groups) > 1 and len(groups[-1]) < size
        if is_open and not (change.target.node.is_controller or groups[-1][0].target.node.is_controller):
            groups[-1].append(change)
        else:
            groups.append([change])
    return groups


def must_be_ready(name: str, objects: Mapping[str, NodeObject], machine: Machine | None = None) -> bool:
    """
    Tell whether a node has to be Ready after a change or a reboot. Others may still lack a pod network.

    One that an earlier run has touched may be NotReady because of that, unless the whole cluster is.
    """
    node = objects.get(name)
    return bool(node and (node["ready"] or _was_begun(machine, node) and any(other["ready"] for other in objects.values())))


def _was_begun(machine: Machine | None, node: NodeObject | None) -> bool:
    is_changed = machine and (machine["unfinished"] and len(machine["releases"]) > 1 or machine["failures"])
    return bool(is_changed or node and node["cordon"] == "formula")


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


def preflight(config: Config, target: Target, machine: Machine, api_serves: bool = True, has_node: bool = False) -> Iterator[str]:
    """Yield what keeps a kubelet from working on a machine."""
    settings, runtime = workers.kubelet_settings(config), machine["runtime"]
    if machine["foreign"]:
        yield from _foreign(config, target, machine, has_node)
    if target.node.address not in machine["addresses"]:
        own = ", ".join(address for address in machine["addresses"] if not re.match(r"127\.|::1$|fe80:", address))
        yield f"{PILLAR}:workers: {target.node.address} is not an address of this machine, which has {own or 'none'}."
    if machine["untrusted"]:
        yield machine["untrusted"]
    if machine["swap"] and settings.get("failSwapOn") is not False:
        yield (
            f"swap is on ({', '.join(machine['swap'])}), so the kubelet would not start. Run `swapoff -a` and remove it from "
            f"/etc/fstab, or set failSwapOn: false in {SETTINGS}."
        )
    if machine["cgroup_v1"] and settings.get("failCgroupV1") is not False:
        yield (
            "uses cgroup v1, so the kubelet would not start. Boot with systemd.unified_cgroup_hierarchy=1, or set "
            f"failCgroupV1: false in {SETTINGS}."
        )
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


def diagnose(
    config: Config, reports: Mapping[str, Diagnosis]
) -> tuple[dict[str, dict[str, Any]] | None, list[tuple[str, Finding]]]:
    """Return the field ``kubelets`` of the status, and findings. Only declared nodes have any: others may come and go."""
    objects: dict[str, NodeObject] | None = next((report["nodes"] for report in reports.values() if "nodes" in report), None)
    if objects is None:
        return None, []
    servers = sorted({release for report in reports.values() if (release := report.get("releases", {}).get(API))})
    declared = workers.declared(config)
    kubelets: dict[str, dict[str, Any]] = {name: {"ready": False, "release": "", "skewed": False} for name in declared}
    for name, node in objects.items():
        kubelets[name] = {"ready": node["ready"], "release": node["release"], "skewed": bool(_skew(node, servers))}
    return kubelets, [(name, finding) for name in declared for finding in _findings(objects.get(name), servers)]


def _skew(node: NodeObject, servers: Collection[str]) -> str:
    return next(filter(None, (upgrade.kubelet_skew(node["release"], release) for release in servers if node["release"])), "")


def _findings(node: NodeObject | None, servers: Collection[str]) -> Iterator[Finding]:
    if not node or nodes.STARTUP_TAINT in node["taints"] and node["ready"]:
        yield Finding(Cause.NODE_MISSING)
        return
    if nodes.lacks_only_network(node):
        yield Finding(Cause.NO_POD_NETWORK)
    elif not node["ready"]:
        hint = "" if node["reports"] else " If its minion does not respond either, the machine is down or cut off."
        yield Finding(Cause.NODE_NOT_READY, f"The node is not ready: {node['message'].rstrip('.')}.{hint}")
    elif node["cordon"] == "formula":
        yield Finding(Cause.NODE_CORDONED)
    if relation := _skew(node, servers):
        yield Finding(Cause.NODE_SKEW, f"The kubelet of {node['release']} is {relation}.")
