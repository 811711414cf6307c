"""This module turns the failed checks of nodes into the problems that ``status``, ``plan`` and ``deploy`` report."""

import os
import shlex
from collections.abc import Collection, Iterable, Iterator
from typing import Any

from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import prerequisites, reminders, unreached
from k8s_core.master.nodes.inventory import outdated_credentials
from k8s_core.master.nodes.wording import by_reason, sentence, some
from k8s_core.master.pki import foreign
from k8s_core.model.checks import upgrade
from k8s_core.model.config import node_schema
from k8s_core.model.config.node_schema import FLANNEL
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.nodes import node_health, node_reports
from k8s_core.model.nodes.inventory import Inventory, Node, NodeKind
from k8s_core.model.nodes.node_health import CHECKS

DESCRIBE = "kubectl describe node {subject}"
ADDRESS_ADVICE = "Give the machine that address, or declare its present one."


def overview(inventory: Inventory, servers: Collection[str]) -> dict[str, dict[str, Any]] | None:
    """Return the field ``kubelets`` of the status. ``servers`` has the releases of the API servers."""
    if inventory.listing_error:
        return None
    return {
        node.name: {
            "ready": node.works,
            "release": node.api["release"] if node.api else "",
            "skewed": bool(_skew(node, servers)),
            "kind": node.kind.value,
        }
        for node in inventory
        if node.api or node.target
    }


def of_nodes(run: Run, servers: Collection[str], is_running: bool) -> list[tuple[str, Finding]]:
    """Return the findings, each with the ID of its node. While a run is under way, its unfinished work is not reported."""
    findings, registered = [], [node for node in run.nodes if node.api and node.api["release"]]
    for node in run.nodes:
        node_findings = [*_of_foreign(run, node)] if node.kind is NodeKind.FOREIGN else [*_of_own(run, node, servers, is_running)]
        if not is_running and node.api and not node.error:
            node_findings += _of_trials(node)
        findings += [(node.id, finding) for finding in node_findings]  # by minion ID, which the suggested commands need
    if not any(node.is_ready for node in registered):
        explained = {name for name, _ in findings}
        findings += [(node.name, Finding(Cause.NO_NODE_READY)) for node in registered if node.id not in explained]
    return findings if is_running else [*findings, *reminders.of_set_aside(run)]


def unprobed(inventory: Inventory) -> list[str]:
    """Return the nodes that a controller had no time to probe."""
    expected = {True: node_health.SANDBOX, False: node_health.LOGS}
    return [
        node.name
        for node in inventory
        if node.api and node.reports and expected[node.kind is NodeKind.FOREIGN] not in node.api["probes"]
    ]


def notes(inventory: Inventory) -> Iterator[str]:
    """Yield what the operator should know about the nodes, although it is no problem."""
    declared = [(node.name, node.target, node.machine) for node in inventory if node.target and node.machine]
    if names := [name for name, target, machine in declared if target.runtime_version(machine).startswith("1.")]:
        yield f"{some(names)}: containerd 1 is past its upstream support. To get release 2, see {prerequisites.GUIDE}."
    yield from by_reason(remarks(inventory))


def remarks(members: Iterable[Node]) -> Iterator[tuple[str, str]]:
    """Yield the preflight's warnings about these nodes, each with the name of its node."""
    for node in members:
        if node.target and node.machine:
            yield from ((node.name, text) for text in prerequisites.warnings(node.target, node.machine))


def of_checks(node: Node) -> dict[str, Finding]:
    """Return a finding for each failed check that no other explains, with a next command that can work for this node."""
    return {name: _finding(node, name, error) for name, error in node_health.roots(node.failures).items()}


def _finding(node: Node, name: str, error: str) -> Finding:
    check = CHECKS[name]
    finding = Finding(check.cause, sentence(error), check.subject)
    if node.is_stuck(name):
        return finding._replace(command=f"salt {{node}} service.restart {shlex.quote(check.subject)}")
    if name in (node_health.PRESSURE, node_health.IN_SERVICE):
        return finding._replace(subject=node.name)
    if name == node_health.READY:
        return _not_ready(node, finding)
    if name == node_health.INITIALIZED and node.api and not node.api["obstacle"]:
        return Finding(Cause.NODE_MISSING)
    if name == node_health.LOGS and not node.machine:
        return finding._replace(command=DESCRIBE, subject=node.name)
    return _with_remedy(node, name, finding)


def _with_remedy(node: Node, name: str, finding: Finding) -> Finding:
    """Add the way out to a finding about the machine. Rollouts and reboots reach only declared nodes."""
    if not (machine := node.machine):
        return finding
    if name == node_health.ADDRESS and node.target and node_health.DECLARED_ADDRESS not in node.failures:
        return finding._replace(command=causes.DEPLOY).with_advice("A rollout gives it the declared address.")
    if finding.cause is Cause.NODE_ADDRESS:
        return finding.with_advice(ADDRESS_ADVICE)
    if name == node_health.FORWARDING and not node.target and machine["disabled"]:
        return finding._replace(command="salt {node} sysctl.persist {subject} 1", subject=machine["disabled"][0])
    if name == node_health.BOOT_SETTINGS and machine["overridden"]:
        setting, path = next(iter(machine["overridden"].items()))
        pattern = rf"\s*-?{setting}".replace("ipv4.ip_forward", "ipv4.(ip_forward|conf.all.forwarding)")
        return finding._replace(command=f"salt {{node}} file.comment {{subject}} {shlex.quote(pattern)}", subject=path)
    if name == FLANNEL and machine["rival_list"]:
        finding = finding._replace(command="salt {node} file.remove {subject}", subject=machine["rival_list"])
        return finding.with_advice("Uninstall what has written that file.")
    if name == node_health.POLICIES and node.target:  # it is not stuck, so the API refuses kube-router
        return finding._replace(command=causes.DEPLOY).with_advice("A rollout restores its role and its certificate.")
    if name == node_health.POD_RULES and not node.target:
        pods = "kubectl get pods -A --field-selector {subject}"
        return finding._replace(command=pods, subject=f"spec.nodeName={node.name}").with_advice("Recreate these pods.")
    if name == node_health.POD_RULES:
        return finding.with_advice("Recreate these pods, or reboot the node.")
    if name == node_health.FILES and machine["edited"]:
        return finding.with_advice("Renewals leave it alone, but a deploy replaces it. Move the edit into the pillar first.")
    return finding._replace(command=causes.DEPLOY) if name == node_health.FILES else finding


def _not_ready(node: Node, finding: Finding) -> Finding:
    if node.api and node_reports.lacks_only_network(node.api):
        return Finding(Cause.NO_POD_NETWORK)
    if node.machine or node.is_unsynced:
        return finding
    if node.remedy:
        return finding._replace(command=node.remedy).with_advice(node.error)
    if node.error and not node.reports:
        finding = finding.with_advice("Its minion does not respond either, so the machine is down or cut off.")
    return finding._replace(command=DESCRIBE, subject=node.name)


def _silence(node: Node, remark: str = "") -> Finding:
    """Return the finding of a minion that does not respond, although its machine may be up."""
    addresses = node.api["addresses"] if node.api else node.target.node.addresses if node.target else []
    return Finding(Cause.NODE_SILENT, f"{node.error}{remark}", next(iter(addresses), node.id), command=node.remedy)


def _of_foreign(run: Run, node: Node) -> Iterator[Finding]:
    """
    Yield the findings about a node that another installer has joined.

    Foreign nodes may come and go, and need not have a kubelet. So only a missed rotation counts, and what is wrong with a node
    that is Ready.
    """
    if not node.reports and os.path.exists(foreign.path(run.config["pki"], node.name)) and not unreached.has_confirmed(run, node):
        yield Finding(Cause.NODE_CUT_OFF, f"As root: `{unreached.script_command(run, node)}`")
    if node.is_ready:
        yield from (finding for name, finding in of_checks(node).items() if name != node_health.LOGS)


def _of_own(run: Run, node: Node, servers: Collection[str], is_running: bool) -> Iterator[Finding]:
    """Yield the findings about a declared, leaving or manual node."""
    machine = node.machine
    if not node.api:
        is_running_unregistered = node.kind is NodeKind.MANUAL and machine and machine["installed"] and not node.is_broken
        if node.target and node.error:
            yield _silence(node, " It has no Node.")
        elif node.target or is_running_unregistered:
            yield Finding(Cause.NODE_MISSING)
        return
    is_outdated = not is_running and node.has_files and bool(node.notes["server"]) and bool(outdated_credentials(run, node))
    # The master does not learn of updates to a manual node that it cannot survey.
    is_outdated = is_outdated and (node.kind is not NodeKind.MANUAL or bool(machine))
    checks = of_checks(node)
    if node.error and node.reports and (node.kind is not NodeKind.MANUAL or node.notes["server"]):
        yield _silence(node, " It has missed its new certificate or CAs." if is_outdated else "")
    elif machine and node.target and not (machine["installed"] or machine["foreign"]):
        checks = {}  # the Node is that of a former installation
        yield Finding(Cause.NODE_MISSING)
    elif is_outdated and machine and not node.is_broken:
        symptoms = (node_health.READY, node_health.LOGS, node_schema.PROXY, FLANNEL, node_schema.ROUTER, node_health.POLICIES)
        checks = {name: finding for name, finding in checks.items() if name not in symptoms}
        yield Finding(Cause.NODE_CREDENTIALS)
    elif node.serves and node.cordon == "formula" and node.kind is not NodeKind.LEAVING and not (node.trial or is_running):
        yield Finding(Cause.NODE_CORDONED)
    yield from checks.values()
    if node.is_unsynced and node.target:
        yield Finding(Cause.NOT_SYNCED, section=causes.NODE)
    if machine and machine["installed"] and node.target and (failure := node.target.failure(machine)):
        yield Finding(Cause.NODE_ROLLED_BACK, f"Reason: {failure.rstrip('.')}.")
    if node.target and (relation := _skew(node, servers)):
        yield Finding(Cause.NODE_SKEW, f"The kubelet of {node.api['release']} is {relation}.")


def _of_trials(node: Node) -> Iterator[Finding]:
    if node.trial:
        # The trial of a reboot begins with the operator's SLS, so the node may not have been rebooted at all.
        action = " and its ".join("patch or reboot" if name == "reboot" else name for name in node.unverified)
        reason = node.trial["error"].rstrip(".") or "the run failed or was stopped before that check"
        yield Finding(Cause.NODE_UNVERIFIED, f"Its {action} has not passed the gate: {reason}. A rollout checks the node again.")
    if node.target and node.machine and node.machine["unfinished"] and not node.trial:
        yield Finding(Cause.NODE_UNVERIFIED, "Its last change has not passed the gate.")


def _skew(node: Node, servers: Collection[str]) -> str:
    """Return how a node's kubelet violates the version skew policy for these API server releases; "" if it does not."""
    release = node.api["release"] if node.api else ""
    return next(filter(None, (upgrade.kubelet_skew(release, server) for server in servers if release)), "")
