"""This module finds how the declared nodes differ from their declaration. Its functions are pure."""

from collections.abc import Sequence
from typing import NamedTuple

from k8s_core.model.config import node_schema
from k8s_core.model.config.derive.releases import minor
from k8s_core.model.nodes import handover, node_health, node_reports
from k8s_core.model.nodes.inventory import Inventory, Node, Target
from k8s_core.model.nodes.node_reports import Machine


class KubeletChange(NamedTuple):
    """Describes a start or restart of a kubelet that is due."""

    node: Node
    target: Target
    reasons: list[str]  # for the operator: names of files, or phrases such as "new node"
    release: str = ""  # the release that runs now
    is_new: bool = False
    drains: bool = False
    files: Sequence[str] = ()  # the names of those that differ
    is_upgrade: bool = False  # the release changes
    is_takeover: bool = False  # the kubelet was not set up by the formula

    @property
    def name(self) -> str:
        return self.node.name

    @property
    def process(self) -> str:
        """Describe what happens to the kubelet and why, as in "restart (release, after a drain)"."""
        reasons = [*self.reasons, "after a drain"] if self.drains else self.reasons
        return f"{'start' if self.is_new else 'restart'} ({', '.join(reasons)})"


def due(inventory: Inventory) -> list[KubeletChange]:
    """Return the restarts and starts that are due. In a test run, a machine without modules and without a Node is new."""
    changes = []
    for node in inventory:
        if node.target and node.machine:
            changes.append(_change(node, node.target, node.machine, not inventory.listing_error))
        elif node.target and node.is_unsynced and not (node.api and node.api["release"]):
            changes.append(KubeletChange(node, node.target, ["new node"], is_new=True))
    return [change for change in changes if change.reasons]


def _change(node: Node, target: Target, machine: Machine, is_listed: bool) -> KubeletChange:
    """Compare a surveyed machine with its target. The result has no reasons if nothing is due."""
    if machine["foreign"] and node.api:
        drains = (machine["runtime"]["managed"] and target.question["adopts_runtime"]) or handover.needs_drain(target, machine)
        drains = drains or minor(node.api["release"]) != minor(target.release)
        return KubeletChange(node, target, ["adopted"], node.api["release"], drains=drains, is_takeover=True)
    if not machine["installed"]:
        return KubeletChange(node, target, ["new node"], is_new=True)
    # The Node may still have the release of a kubelet that has just been replaced or rolled back.
    releases = machine["releases"] or [*filter(None, [node.api and node.api["release"]])]
    wanted, present = target.fingerprints(machine), machine["files"]
    differing = [name for name in sorted({*wanted, *present}) if wanted.get(name) != present.get(name)]
    if is_upgrade := bool({*releases} - {target.release}):  # the manifest and the units name it, so they are not listed too
        differing = [name for name in differing if name != node_schema.MANIFEST and not name.endswith(".service")]
    elif len(differing) > 1:
        differing = [name for name in differing if name != node_schema.MANIFEST]
    named = ["release", *differing] if is_upgrade else differing
    reasons = (named if present else ["set up by hand"]) or _repairs(node, machine, is_listed)
    drains = any(minor(release) != minor(target.release) for release in releases)
    drains |= target.question["adopts_runtime"] and node_schema.RUNTIME_CONFIG in wanted.keys() - present.keys()
    if present and reasons:
        drains |= kills_containers(target, machine)
    change = KubeletChange(node, target, reasons, next(iter(releases), ""), drains=drains)
    return change._replace(files=differing, is_upgrade=is_upgrade) if present else change._replace(is_takeover=True)


def kills_containers(target: Target, machine: Machine) -> bool:
    """Tell whether running containers would not survive the change to the target, or the rollback after a failed gate."""
    wanted = node_reports.container_settings(target.texts, machine["runtime"]["managed"])
    return wanted != machine["container_settings"] or wanted != machine["good_container_settings"]


def rollback_drains(machine: Machine) -> bool:
    """Tell whether the way back to a machine's good generation needs a drain, as the same change would."""
    return len({*map(minor, machine["releases"])}) > 1 or machine["container_settings"] != machine["good_container_settings"]


def _repairs(node: Node, machine: Machine, is_listed: bool) -> list[str]:
    """Return the reasons to restart a kubelet whose files are already as declared."""
    problems = node_health.failures(machine["problems"])
    stuck = [name for name in problems if name == node_schema.KUBELET or name in machine["stuck"]]
    if units := machine["stopped"] or [node_health.CHECKS[name].subject for name in stuck if name != node_health.RUNTIME]:
        return [f"{unit} does not run as installed" for unit in units]
    if machine["unfinished"]:
        return ["an earlier change has not passed its gate"]
    if machine["edited"] or machine["deleted"]:  # its stored generation is outdated, and the programs may not have read the edit
        return ["an edit that the pillar has now"]
    return ["its Node is missing"] if is_listed and not node.api else []  # a kubelet registers only when it starts
