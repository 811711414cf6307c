"""This module finds the problems of nodes that ``k8s_rollout.status`` reports."""

import os
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from k8s_core.master.engine.step import Run
from k8s_core.master.nodes import credentials, preflight, unreached
from k8s_core.master.nodes.wording import some
from k8s_core.master.pki import foreign
from k8s_core.model import node_gate, nodes, upgrade
from k8s_core.model.causes import Cause, Finding
from k8s_core.model.inventory import Inventory, Kind, Node
from k8s_core.model.nodes import NodeObject


def overview(inventory: Inventory, servers: Collection[str]) -> dict[str, dict[str, Any]] | None:
    """Return the field ``kubelets`` of the status. ``servers`` has the releases of the API servers."""
    if inventory.listing_error:
        return None
    return {
        node.name: {
            "ready": node.is_ready and not node.is_broken,
            "release": node.api["release"] if node.api else "",
            "skewed": bool(_skew(node, servers)),
            "kind": node.kind.value,
        }
        for node in inventory
        if node.api or node.target
    }


def of_nodes(run: Run, servers: Collection[str], sandboxes: Mapping[str, str], is_running: bool) -> list[tuple[str, Finding]]:
    """Return the findings, each with the ID of its node. While a run is under way, its unfinished work is not reported."""
    findings, registered = [], [node for node in run.nodes if node.api and node.api["release"]]
    for node in run.nodes:
        node_findings = [*_of_foreign(run, node)] if node.kind is Kind.FOREIGN else [*_of_own(run, node, servers, is_running)]
        if node.name in sandboxes and node.is_ready and not node.is_broken:
            node_findings.append(Finding(Cause.SANDBOX, sandboxes[node.name]))
        if not is_running and node.api and not node.error:
            node_findings += _of_trials(node)
        findings += [(node.id, finding) for finding in node_findings]  # by minion ID, which the suggested commands need
    if not any(node.is_ready for node in registered):
        explained = {name for name, _ in findings}
        findings += [(node.name, Finding(Cause.NO_NODE_READY)) for node in registered if node.id not in explained]
    return findings


def unsupported_runtime(inventory: Inventory) -> str:
    """Return a note if declared nodes run a containerd that gets no more fixes upstream; "" otherwise."""
    names = [
        node.name
        for node in inventory
        if node.target and node.machine and node.target.runtime_version(node.machine).startswith("1.")
    ]
    if not names:
        return ""
    return f"{some(names)}: containerd 1 is past its upstream support. To get release 2, see {preflight.GUIDE}."


def _of_foreign(run: Run, node: Node) -> Iterator[Finding]:
    """
    Yield a finding if a foreign node has missed a CA rotation.

    Foreign nodes may come and go, so nothing else about one of them is a problem by itself.
    """
    if not node.reports and os.path.exists(foreign.path(run.config["pki"], node.name)) and not unreached.has_confirmed(run, node):
        yield Finding(Cause.NODE_CUT_OFF, f"As root: `{unreached.script_command(run, node)}`")


def _of_own(run: Run, node: Node, servers: Collection[str], is_running: bool) -> Iterator[Finding]:
    """Yield the findings about a declared, leaving or manual node."""
    if not node.api:
        is_running_unregistered = node.kind is Kind.MANUAL and node.machine and node.machine["installed"] and not node.is_broken
        if node.target or is_running_unregistered:
            yield Finding(Cause.NODE_MISSING)
        return
    machine = node.machine
    is_outdated = not is_running and node.has_files and bool(node.notes["server"]) and bool(credentials.outdated(run, node))
    # The master does not learn of updates to a manual node that it cannot survey.
    is_outdated = is_outdated and (node.kind is not Kind.MANUAL or bool(machine))
    if node.error and node.reports and (node.kind is not Kind.MANUAL or node.notes["server"]):
        missed = " It has missed its new certificate or CAs." if is_outdated else ""
        yield Finding(Cause.NODE_SILENT, f"{node.error}{missed}")
    elif machine and node.target and not (machine["installed"] or machine["foreign"]):
        yield Finding(Cause.NODE_MISSING)
    elif is_outdated and machine and not node.is_broken:
        yield Finding(Cause.NODE_CREDENTIALS)
    else:
        yield from _of_state(node, node.api, is_running)
    if node.is_unsynced and node.target:
        yield Finding(Cause.NOT_SYNCED)
    if machine and machine["installed"]:
        yield from preflight.restart_findings(machine, machine["tolerated"])
        if node.target and (failure := node.target.failure(machine)):
            yield Finding(Cause.NODE_ROLLED_BACK, f"Reason: {failure.rstrip('.')}.")
    if node.target and (relation := _skew(node, servers)):
        yield Finding(Cause.NODE_SKEW, f"The kubelet of {node.api['release']} is {relation}.")


def _of_state(node: Node, api: NodeObject, is_running: bool) -> Iterator[Finding]:
    problems = node.machine["problems"] if node.machine else {}
    if node.is_broken:
        check, unit = (node_gate.RUNTIME, "containerd") if node_gate.RUNTIME in problems else (nodes.KUBELET, nodes.KUBELET)
        yield Finding(Cause.KUBELET, f"{problems[check].rstrip('.')}.", unit)
        return
    if nodes.PROXY in problems and node.reports:
        yield Finding(Cause.PROXY, f"{problems[nodes.PROXY].rstrip('.')}.", nodes.PROXY)
    if nodes.lacks_only_network(api):
        yield Finding(Cause.NO_POD_NETWORK)
    elif not node.is_ready:
        hint = "" if node.reports else " If its minion does not respond either, the machine is down or cut off."
        yield Finding(Cause.NODE_NOT_READY, f"The node is not ready: {api['message'].rstrip('.')}.{hint}")
    elif node.is_uninitialized:
        yield (
            Finding(Cause.NODE_TAINTED, f"Reason: {api['obstacle'].rstrip('.')}.")
            if api["obstacle"]
            else Finding(Cause.NODE_MISSING)
        )
    elif node.cordon == "formula" and node.kind is not Kind.LEAVING and not (node.trials or is_running):
        yield Finding(Cause.NODE_CORDONED)


def _of_trials(node: Node) -> Iterator[Finding]:
    for action, trial in node.trials.items():
        reason = trial["error"].rstrip(".") or "the run was interrupted"
        yield Finding(Cause.NODE_UNVERIFIED, f"Its {action} has not passed the gate: {reason}. A rollout checks the node again.")
    if node.target and node.machine and node.machine["unfinished"] and not node.trials:
        yield Finding(Cause.NODE_UNVERIFIED, "Its last change has not passed the gate.")


def _skew(node: Node, servers: Collection[str]) -> str:
    """Return how a node's kubelet violates the version skew policy for these API server releases; "" if it does not."""
    release = node.api["release"] if node.api else ""
    return next(filter(None, (upgrade.kubelet_skew(release, server) for server in servers if release)), "")
