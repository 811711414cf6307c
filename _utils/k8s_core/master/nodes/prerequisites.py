"""This module finds what would keep a kubelet from working on a machine. Its functions are pure."""

import re
from collections.abc import Iterator, Mapping

from k8s_core.model.config import node_schema, sections
from k8s_core.model.config.advice import registry_advice
from k8s_core.model.config.derive import election, runtime
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.config.parse import fields
from k8s_core.model.config.schema import ARCHITECTURES, PILLAR
from k8s_core.model.nodes import handover, node_health, node_reports
from k8s_core.model.nodes.inventory import Target
from k8s_core.model.nodes.node_reports import Machine, NodeObject
from k8s_core.model.util import messages

# The oldest containerd, by the first Kubernetes release that needs it. 1.6 added v1 of the CRI, and 2.0 reports its cgroup
# driver.
OLDEST_CONTAINERD = {"1.26": "1.6", "1.38": "2.0"}
GUIDE = "docs/runtime.md"
# The first releases of containerd whose AppArmor profile lets stacked processes send signals, by minor release.
STACKING_SINCE = {"2.3": 8, "2.4": 3}


def _foreign(target: Target, machine: Machine, objects: Mapping[str, NodeObject]) -> Iterator[str]:
    """Yield why the kubelet of another installer cannot be taken over."""
    subject = f"has a kubelet that the formula did not install ({machine['foreign']})"
    if target.node.name not in objects:
        if name := next((name for name, entry in objects.items() if target.node.address in entry["addresses"]), ""):
            yield f"{subject}, whose Node is {name}. Declare that name:{handover.pasted(handover.entry(target, node_name=name))}"
        else:
            hint = f" {sections.KEEP_TAINT}." if target.node.is_controller else ""
            yield f"{subject}, and no Node has its name or address. Set its node_name, or drain it and remove that kubelet.{hint}"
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


def errors(target: Target, machine: Machine, objects: Mapping[str, NodeObject]) -> Iterator[str]:
    """
    Yield why the declaration cannot work on a machine.

    ``objects`` has the machine's Node. For a foreign kubelet whose Node is not known, it has all foreign Nodes instead.
    """
    if machine["arch"] not in ARCHITECTURES.values():
        yield f"Kubernetes has no binaries for its architecture, {machine['arch'][:20]}."
    if machine["foreign"]:
        yield from _foreign(target, machine, objects)
    if (entry := objects.get(target.node.name)) and _is_of_another_machine(entry, machine):
        key = f"{PILLAR}:workers:{target.node.minion}{'' if target.node.name == target.node.minion else ':node_name'}"
        yield (
            f"{key}: is the Node of another machine, {', '.join(entry['addresses'])}, whose kubelet still reports. Two kubelets "
            "would run its pods. Drain that machine and switch it off, or give this one another node_name."
            + (f" {sections.KEEP_TAINT}." if target.node.is_controller else "")
        )
    yield from _runtime_errors(target, machine)


def troubles(target: Target, machine: Machine, api_serves: bool = True) -> Iterator[str]:
    """Yield what is wrong with a machine itself, so that a kubelet would not work there."""
    tolerated = machine["tolerated"]
    if machine["swap"] or machine["cgroup_v1"]:
        tolerated = node_reports.tolerated(election.parsed(target.texts["kubelet.yaml"]), target.texts["kubelet.service"])
    declared = node_health.of_declaration(target.node.addresses, machine)
    yield from node_health.start_errors(machine["problems"] | declared | node_health.of_start(machine, tolerated))
    if machine["untrusted"]:
        yield machine["untrusted"]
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
    if error := machine["runtime"]["error"]:
        yield f"its container runtime, which the formula leaves alone, is not usable: {error}."


def _is_of_another_machine(entry: NodeObject, machine: Machine) -> bool:
    """Tell whether a kubelet elsewhere reports for a Node. This machine's own kubelet may still report a former address."""
    is_own = bool(machine["installed"] or machine["foreign"]) and entry["boot_id"] == machine["boot_id"]
    return entry["reports"] and not is_own and {*entry["addresses"]}.isdisjoint(machine["addresses"])


def _runtime_errors(target: Target, machine: Machine) -> Iterator[str]:
    installed, version = machine["runtime"], target.runtime_version(machine)
    oldest = max(
        (needed for release, needed in OLDEST_CONTAINERD.items() if minor(release) <= minor(target.release)),
        key=minor,
        default="",
    )
    if version and minor(version) < minor(oldest):
        yield f"containerd {version} is too old for Kubernetes {target.release}. Upgrade it to {oldest} or newer: {GUIDE}."
    if not installed["managed"]:
        return
    if not installed["version"] and not machine["is_debian"]:
        yield "has no container runtime, and the formula installs one only on Debian and Ubuntu. Install containerd."
    if version.startswith("1.") and re.search(r'^"?version"? *= *[3-9]', target.texts[node_schema.RUNTIME_CONFIG], re.M):
        yield f"{target.key('containerd', 'version')}: containerd {version} reads only version 2. Write that, or see {GUIDE}."
    yield from (f"{target.key(*path)}: {error}" for path, error in runtime.reference_errors(target.settings, target.secrets))


def warnings(target: Target, machine: Machine) -> Iterator[str]:
    """Yield what does not keep a kubelet from working now, but is not as declared."""
    if machine["stacks_profiles"] and (version := target.runtime_version(machine)) and _denies_signals(version):
        yield (
            f"with this kernel, containerd {version} may keep `kubectl exec` and exec probes from sending signals. Update it to "
            f"2.3.8 or a later patch, or to 2.4.3 or newer, and reboot the node: {GUIDE}."
        )
    for path, text in registry_advice.authorities(target.settings, target.secrets):
        if not isinstance(fields.value_at(target.settings, *path), str):  # the pillar's own notes cover a CA that is written out
            yield f"{target.key(*path)}: {text}"
    paths = [("registries",), ("sandbox_image",), ("proxy", "url"), ("runtime", "release")]
    if not machine["runtime"]["managed"] and (
        keys := [target.key(*path) for path in paths if fields.value_at(target.settings, *path)]
    ):
        yield (
            f"{', '.join(keys)}: has no effect, as its container runtime was there before. Configure that yourself, or let the "
            f"formula manage a containerd with {PILLAR}:worker:runtime:adopt."
        )


def _denies_signals(version: str) -> bool:
    line, _, patch = version.partition("-")[0].rpartition(".")
    return int(patch) < STACKING_SINCE[line] if line in STACKING_SINCE else minor(version) < minor("2.5")
