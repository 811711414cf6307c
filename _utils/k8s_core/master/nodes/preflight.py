"""This module finds what would keep a kubelet from working on a machine. Its functions are pure."""

import re
from collections.abc import Collection, Iterator, Mapping

from k8s_core.model import handover, messages, nodes
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.config import election, fields, runtime
from k8s_core.model.config.releases import minor
from k8s_core.model.config.schema import ARCHITECTURES, PILLAR
from k8s_core.model.inventory import Target
from k8s_core.model.nodes import Machine, NodeObject

# The oldest containerd, by the first Kubernetes release that needs it. 1.6 added v1 of the CRI, and 2.0 reports its cgroup
# driver.
OLDEST_CONTAINERD = {"1.26": "1.6", "1.38": "2.0"}
GUIDE = "docs/runtime.md"
SETTINGS = f"{PILLAR}:worker:files:kubelet.yaml"


def _foreign(target: Target, machine: Machine, objects: Mapping[str, NodeObject]) -> Iterator[str]:
    """Yield why the kubelet of another installer cannot be taken over."""
    subject = f"has a kubelet that the formula did not install ({machine['foreign']})"
    if target.node.name not in objects:
        if name := next((name for name, entry in objects.items() if target.node.address in entry["addresses"]), ""):
            yield f"{subject}, whose Node is {name}. Declare that name:{handover.pasted(handover.entry(target, node_name=name))}"
        else:
            yield f"{subject}, and no Node has its name or address. Set its node_name, or drain it and remove that kubelet."
    elif handover.loses_balancer(target, machine):
        yield (
            f"{subject}, which reaches the API at {machine['foreign_server']}. It would depend on one controller. Declare "
            f"{PILLAR}:endpoint, or keep that address:{handover.pasted({'worker': {'server': machine['foreign_server']}})}"
        )
    elif not target.config["rollout"]["adopt"]:
        report = handover.report(target, machine) or "It would keep all its settings."
        yield f"{subject}. {report.rstrip()}\n\nTo replace it, add {messages.once({'adopt': True})}."
    elif machine["static_pods"] and not re.search(
        r"staticPodPath: *\S|--pod-manifest-path", target.texts["kubelet.yaml"] + target.texts["kubelet.service"]
    ):
        key = target.key("files", "kubelet.yaml")
        yield f"its kubelet runs {', '.join(machine['static_pods'])}, which would stop. Set staticPodPath in {key}."


def errors(target: Target, machine: Machine, objects: Mapping[str, NodeObject], api_serves: bool = True) -> Iterator[str]:
    """
    Yield the errors that would keep a kubelet from working on a machine.

    ``objects`` has the machine's Node. For a foreign kubelet whose Node is not known, it has all foreign Nodes instead.
    """
    if machine["arch"] not in ARCHITECTURES.values():
        yield f"Kubernetes has no binaries for its architecture, {machine['arch'][:20]}."
    if machine["foreign"]:
        yield from _foreign(target, machine, objects)
    if absent := [address for address in target.node.addresses if address not in machine["addresses"]]:
        addresses = ", ".join(address for address in machine["addresses"] if not re.match(r"127\.|::1$|fe80:", address))
        yield f"{PILLAR}:workers: {absent[0]} is not an address of this machine, which has {addresses or 'none'}."
    entry = objects.get(target.node.name) if target.node.name != target.node.minion and not machine["installed"] else None
    if entry and entry["reports"] and {*entry["addresses"]}.isdisjoint(machine["addresses"]):
        yield f"{PILLAR}:workers:{target.node.minion}:node_name: is the Node of another machine, {', '.join(entry['addresses'])}."
    if machine["untrusted"]:
        yield machine["untrusted"]
    if machine["swap"] or machine["cgroup_v1"]:
        tolerated = nodes.tolerated(election.parsed(target.texts["kubelet.yaml"]), target.texts["kubelet.service"])
        yield from restart_errors(machine, tolerated)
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
    yield from _runtime_errors(target, machine)


def _runtime_errors(target: Target, machine: Machine) -> Iterator[str]:
    installed, version = machine["runtime"], target.runtime_version(machine)
    oldest = max(
        (needed for release, needed in OLDEST_CONTAINERD.items() if minor(release) <= minor(target.release)),
        key=minor,
        default="",
    )
    if version and minor(version) < minor(oldest):
        yield f"containerd {version} is too old for Kubernetes {target.release}. Upgrade it to {oldest} or newer: {GUIDE}."
    if installed["error"]:
        yield f"its container runtime, which the formula leaves alone, is not usable: {installed['error']}."
    if not installed["managed"]:
        return
    if not installed["version"] and not machine["is_debian"]:
        yield "has no container runtime, and the formula installs one only on Debian and Ubuntu. Install containerd."
    if version.startswith("1.") and re.search(r'^"?version"? *= *[3-9]', target.texts[nodes.RUNTIME_CONFIG], re.M):
        yield f"{target.key('containerd', 'version')}: containerd {version} reads only version 2. Write that, or see {GUIDE}."
    yield from (f"{target.key(*path)}: {error}" for path, error in runtime.reference_errors(target.settings, target.secrets))


def warnings(target: Target, machine: Machine) -> Iterator[str]:
    """Yield what does not keep a kubelet from working now, but is not as declared."""
    for name, path in machine["overridden"].items():
        yield f"{path} undoes {name}, which pods need, at the next boot. Remove it there."
    paths = [("registries",), ("sandbox_image",), ("proxy", "url"), ("runtime", "release")]
    if not machine["runtime"]["managed"] and (
        keys := [target.key(*path) for path in paths if fields.value_at(target.settings, *path)]
    ):
        yield (
            f"{', '.join(keys)}: has no effect, as its container runtime was there before. Configure that yourself, or let the "
            f"formula manage a containerd with {PILLAR}:worker:runtime:adopt."
        )


def restart_errors(machine: Machine, tolerated: Collection[str]) -> Iterator[str]:
    """Yield why a kubelet would not start. ``tolerated`` has the checks that its settings turn off."""
    return (finding.detail for finding in restart_findings(machine, tolerated))


def restart_findings(machine: Machine, tolerated: Collection[str]) -> Iterator[Finding]:
    """Yield a finding for each host setting that would stop a kubelet. Its subject is the Salt call that shows the setting."""
    if machine["swap"] and "failSwapOn" not in tolerated:
        yield Finding(
            Cause.NODE_SETTING,
            f"swap is on ({', '.join(machine['swap'])}), so the kubelet would not start. Run `swapoff -a` and remove it from "
            f"/etc/fstab, or set failSwapOn: false in {SETTINGS}.",
            "mount.swaps",
        )
    if machine["cgroup_v1"] and "failCgroupV1" not in tolerated:
        yield Finding(
            Cause.NODE_SETTING,
            "uses cgroup v1, so the kubelet would not start. Boot with systemd.unified_cgroup_hierarchy=1, or set "
            f"failCgroupV1: false in {SETTINGS}.",
            "file.read /proc/cmdline",
        )
