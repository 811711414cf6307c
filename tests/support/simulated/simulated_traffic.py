"""The packets of pods in the simulated cluster. They prove nothing about real ones."""

import itertools
import json

from k8s_core.model.config import node_schema
from k8s_core.model.nodes import drain
from k8s_core.model.nodes.node_health import ENFORCEMENT, LARGE_PACKETS, NAMES, POD_TRAFFIC, SERVICES

HARMS = ("drops-traffic", "wrong-mtu", "wrong-dns")
LATE_HARM = "drops-later"


def trips(nodes, name, namespace, peers):
    """Return what a pod on the minion ``name`` achieves. ``peers`` has the Nodes of the other pods, in the same namespace."""
    cluster = nodes.cluster
    minions = {machine.kubelet.name or minion: minion for minion, machine in cluster.machines.items()}

    def is_broken(minion):
        own = nodes.kubelet(minion)
        is_dropped = "drops-traffic" in own.harms or nodes.shows(minion, LATE_HARM) or own.facts.get("disabled")
        return bool(is_dropped or not cluster.machines[minion].is_on)

    def is_cut_off(minion):
        """Any pod network but the formula's is taken to enforce policies."""
        enforces = _runs(nodes, minion, node_schema.ROUTER_FIELD) or not _runs(nodes, minion, node_schema.FLANNEL)
        return is_broken(minion) or (enforces and namespace in cluster.policies)

    def trip(check, fails, peer=""):
        error = "10.0.0.1 (no response)" if fails else ""
        pings = check == POD_TRAFFIC and _runs(nodes, name, node_schema.FLANNEL)
        ends = {"namespace": namespace, "peer": peer, "peer_namespace": peer and namespace}
        is_linked = not (is_broken(name) or is_broken(minions[peer])) if pings else None
        return {"check": check, **ends, "error": error, "is_linked": is_linked}

    harms = nodes.kubelet(name).harms
    has_services = not (is_cut_off(name) or "idle-proxy" in harms or nodes.kubelet(name).has_lost_table)
    result = [trip(SERVICES, not has_services), trip(NAMES, not (has_services and cluster.dns["ready"]) or "wrong-dns" in harms)]
    for peer in peers:
        result.append(trip(POD_TRAFFIC, is_lost := is_cut_off(name) or is_cut_off(minions[peer]), peer))
        if not is_lost:
            result.append(trip(LARGE_PACKETS, "wrong-mtu" in harms | nodes.kubelet(minions[peer]).harms, peer))
    return result


def _runs(nodes, minion, program):
    return program in json.loads(nodes.kubelet(minion).live.get(node_schema.MANIFEST, "{}"))


def of_test_pod(nodes, name, order):
    result = trips(nodes, name, drain.TEST_NAMESPACE, [peer["node"] for peer in order["peers"]])
    if _runs(nodes, name, node_schema.ROUTER_FIELD):
        error = "it has written no rules" if nodes.kubelet(name).has("idle-enforcer") else ""
        result.append(
            {"check": ENFORCEMENT, "namespace": "", "peer": "", "peer_namespace": "", "error": error, "is_linked": None}
        )
    return result


def of_running_pods(nodes, name):
    """Return the trips of the node's pod in the namespace ``shop`` to those on the next three nodes."""

    def has_pod(minion):
        return nodes.kubelet(minion).has_pods and nodes.reports(minion)

    if not has_pod(name):
        return []
    names = [*nodes.cluster.machines]
    ring = filter(has_pod, [*names[names.index(name) + 1 :], *names[: names.index(name)]])
    return trips(nodes, name, "shop", [nodes.kubelet(other).name or other for other in itertools.islice(ring, 3)])
