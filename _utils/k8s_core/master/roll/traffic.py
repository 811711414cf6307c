"""
This module lets the gate's test pods send packets to each other, and adds what the user's own pods achieve to the inventory.

The other end of a test is a witness: a node that is not being changed, and gets a test pod, too.
"""

import collections
from collections.abc import Collection, Iterable, Mapping, Sequence

from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.model.config.parse import placeholders
from k8s_core.model.nodes import drain, node_health, traffic
from k8s_core.model.nodes.inventory import Inventory, Node
from k8s_core.model.nodes.node_gate import Baseline, Observation, StartedPod
from k8s_core.model.nodes.node_health import INBOUND, NAMES, POD_TRAFFIC, SERVICES, has_passed
from k8s_core.model.nodes.node_reports import Trip
from k8s_core.model.nodes.traffic import TrafficOrder

WITNESSES = 2  # at a time, so that one with a fault of its own raises no alarm


def candidates(run: Run, names: Collection[str]) -> list[Node]:
    """Return the nodes that can be witnesses for these nodes, the best first. Pools may have a firewall between them."""
    pools = {run.nodes[name].pool for name in names}
    reachable = [node for node in run.nodes if node.minion and not node.error and node.minion not in run.transport.silent]

    def rank(node: Node) -> tuple[object, ...]:
        return not node.works, node.testimony.misses, bool(node.notes["trial"]), node.pool not in pools, bool(node.cordon)

    return sorted((node for node in reachable if node.name not in names and node.is_ready and not node.is_broken), key=rank)


def send(run: Run, observations: Mapping[str, Observation], witnesses: Sequence[Node], baselines: Mapping[str, Baseline]) -> None:
    """Let the observed test pods send packets, and add the results to the checks of the nodes that are no witnesses."""
    pods = {name: pod for name, own in observations.items() if (pod := own["test_pod"])}
    helping = [node.name for node in witnesses if node.name in pods]
    if not (tested := [name for name in pods if name not in helping]):
        return
    addresses = placeholders.values(run.config, None)
    partners = {name: helping or [other for other in tested if other != name] for name in tested} | dict.fromkeys(helping, tested)
    orders = {run.nodes[name].minion: _order(name, others, pods, addresses["service_ip"]) for name, others in partners.items()}
    replies = jobs.read(run, [run.nodes[name] for name in partners], jobs.QUESTION_S, remote.node.send(orders), list[Trip])
    trips = replies.results
    results = collections.defaultdict(dict, traffic.results(trips))
    unchanged = [node for node in witnesses if not node.notes["trial"]]
    have_broken = bool(unchanged) and all(
        SERVICES in node.testimony.passed and results[node.name].get(SERVICES) for node in unchanged
    )
    is_dns_down = any(results[name].get(NAMES) for name in tested if name in baselines) and _is_down(run, addresses["dns_ip"])
    for name in tested:
        own, observation = results[name], observations[name]
        if name not in trips:
            observation["checks"][SERVICES] = f"its test pod cannot send: {replies.errors[name]}"
        elif not trips[name]:
            observation["skipped"][SERVICES] = "the network namespace of the test pod cannot be used"
        else:
            before = baselines[name].get("policies") if name in baselines else None
            has_new_policy = traffic.is_new_policy(before, observation["policies"])
            observation["checks"] |= own
            observation["skipped"] |= traffic.excuses(
                own, [results[other] for other in helping], have_broken, has_new_policy, is_dns_down
            )
            if not partners[name] and sum(bool(node.api) for node in run.nodes) > 1:
                observation["skipped"][POD_TRAFFIC] = "no other node that Salt reaches has started a test pod"
    is_own_fault = all(results[name].get(SERVICES) for name in tested)
    for node in witnesses:
        has_exchanged = all(has_passed(results[node.name], check) for check in (POD_TRAFFIC, INBOUND))
        node.testimony.misses += node.name not in helping or not (has_exchanged or is_own_fault)
    for name in partners:
        run.nodes[name].testimony.passed |= {check for check, error in results[name].items() if not error}


def _is_down(run: Run, address: str) -> bool:
    """Tell whether the DNS Service has no ready endpoint. Raises FormulaError."""
    service = jobs.ask(run, remote.api.dns_service(address))
    return bool(service["name"]) and not service["ready"]


def _order(name: str, others: Iterable[str], pods: Mapping[str, StartedPod], service: str) -> TrafficOrder:
    return {
        "pod": pods[name]["uid"],
        "service": service,
        "peers": [{"node": other, "namespace": drain.TEST_NAMESPACE, "addresses": pods[other]["addresses"]} for other in others],
    }


def of_running_pods(inventory: Inventory, trips: traffic.Trips, restricted: Collection[str]) -> dict[str, dict[str, str]]:
    """Return by node what the user's pods fail to do, as far as neither a policy nor another node explains it."""
    troubled = [node.name for node in inventory if node.error or not node.works]
    results = traffic.of_running_pods(trips, restricted, troubled)
    return {name: node_health.failures(own) for name, own in results.items() if name in inventory.nodes}


def add_to_status(inventory: Inventory, restricted: Collection[str], has_dns: bool) -> list[str]:
    """
    Add the trips of a brief survey to the probes of the Nodes. Return the nodes that policies leave without a verdict.

    A cluster without a working DNS server has its own finding.
    """
    trips = {
        node.name: [trip for trip in node.machine.get("traffic") or () if has_dns or trip["check"] != NAMES]
        for node in inventory
        if node.machine
    }
    for name, errors in of_running_pods(inventory, trips, restricted).items():
        if entry := inventory[name].api:
            entry["probes"] |= errors
    return [
        name
        for name, own in trips.items()
        if own and all(trip["error"] and traffic.is_restricted(trip, restricted) for trip in own)
    ]
