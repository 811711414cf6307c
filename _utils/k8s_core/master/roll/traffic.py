"""
This module lets the gate's test pods send packets to each other, and adds what the user's own pods achieve to the inventory.

The other end of a test is a witness: a node that is not being changed, and gets a test pod, too.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence

from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs, network_policy
from k8s_core.model.config.parse import placeholders
from k8s_core.model.nodes import drain, traffic
from k8s_core.model.nodes.check import Failed, NotChecked, Results, failed, passed
from k8s_core.model.nodes.inventory import Inventory, Node
from k8s_core.model.nodes.node_gate import ApiReport, Baseline, StartedPod
from k8s_core.model.nodes.node_health import INBOUND, NAMES, POD_TRAFFIC, SERVICES
from k8s_core.model.nodes.node_reports import Trip
from k8s_core.model.nodes.traffic import TrafficOrder

WITNESSES = 2  # at a time, so that one with a fault of its own raises no alarm


def choose_witnesses(run: Run, names: Collection[str], count: int = WITNESSES) -> list[Node]:
    """
    Return the best witnesses for these nodes.

    Ranking all nodes for each wave would take quadratic time. So a ranking is kept, and a node leaves it once its rank gets
    worse. Of equal nodes, the last ones are taken, because a roll changes them last.
    """
    pools = frozenset(run.nodes[name].pool for name in names)
    ranking, best = run.nodes.witnesses.rankings.setdefault(pools, []), list[tuple[tuple[int, ...], Node]]()
    while ranking and len(best) < count:
        rank, node = ranking.pop()
        if _can_witness(run, node, names) and _rank(run, node, pools) <= rank:
            best.append((rank, node))
    ranking += reversed(best)
    if len(best) < count:
        ranking[:] = [(_rank(run, node, pools), node) for node in run.nodes if _can_witness(run, node, names)]
        ranking.sort(key=lambda entry: entry[0], reverse=True)
    return [node for _, node in reversed(ranking[-count:])]


def has_spare_witness(run: Run, names: Collection[str]) -> bool:
    """Tell whether another node could take the place of a witness of these nodes."""
    return len(choose_witnesses(run, names, WITNESSES + 1)) > WITNESSES


def _can_witness(run: Run, node: Node, names: Collection[str]) -> bool:
    is_reached = bool(node.minion) and not node.error and node.minion not in run.transport.silent
    return is_reached and node.name not in names and node.name in run.nodes.nodes and node.is_ready and not node.is_broken


def _rank(run: Run, node: Node, pools: Collection[str]) -> tuple[int, ...]:
    """Return what speaks against a witness, the gravest first. Pools may have a firewall between them."""
    misses = run.nodes.witnesses.misses[node.name]
    return not node.works, misses, bool(node.notes["trial"]), node.pool not in pools, bool(node.cordon)


def send(
    run: Run, reports: Mapping[str, ApiReport], witnesses: Sequence[Node], baselines: Mapping[str, Baseline]
) -> dict[str, Results]:
    """Let the test pods in ``reports`` send packets, and return the results of the nodes that are no witnesses."""
    pods = {name: pod for name, report in reports.items() if (pod := report["test_pod"])}
    helping = [node.name for node in witnesses if node.name in pods]
    if not (tested := [name for name in pods if name not in helping]):
        return {}
    has_policies = any(report["policies"] != traffic.NO_POLICIES for report in reports.values())
    results = _exchange(run, pods, tested, helping, [traffic.ALL_NAMESPACES] if has_policies else [])
    have_broken = _have_broken(run, witnesses, results)
    _remember(run, tested, witnesses, results)
    changed = [name for name in tested if name in baselines]
    is_dns_down = any(NAMES in failed(results[name]) for name in changed) and _is_dns_down(run)
    others = [results[name] for name in helping]
    for name in changed:
        has_new_policy = traffic.is_new_policy(baselines[name].get("policies"), reports[name]["policies"])
        results[name] = traffic.explained(results[name], others, have_broken, has_new_policy, is_dns_down)
        if network_policy.is_beginning(run.nodes[name]):
            results[name] = traffic.before_enforcement(results[name], reports[name]["policies"])
    return {name: results[name] for name in tested}


def _exchange(
    run: Run, pods: Mapping[str, StartedPod], tested: Sequence[str], helping: Sequence[str], restricted: Collection[str]
) -> dict[str, Results]:
    """Return the results of all nodes with a test pod. Without witnesses, the tested nodes send to each other."""
    partners = {name: helping or [other for other in tested if other != name] for name in tested} | dict.fromkeys(helping, tested)
    service = placeholders.values(run.config, None)["service_ip"]
    orders = {run.nodes[name].minion: _order(name, others, pods, service) for name, others in partners.items()}
    replies = jobs.read(run, [run.nodes[name] for name in partners], jobs.QUESTION_S, remote.node.send(orders), list[Trip])
    of_trips = traffic.results(traffic.by_ping(replies.results, restricted))
    results = {name: of_trips.get(name, {}) for name in partners}
    for name in tested:
        if name not in replies.results:
            results[name] = {SERVICES: Failed(f"its test pod cannot send: {replies.errors[name]}")}
        elif not replies.results[name]:
            results[name] = {SERVICES: NotChecked("the network namespace of the test pod cannot be used")}
        elif not partners[name] and any(node.api and node.name != name for node in run.nodes):
            results[name][POD_TRAFFIC] = NotChecked("no other node that Salt reaches has started a test pod")
    return results


def _have_broken(run: Run, witnesses: Sequence[Node], results: Mapping[str, Results]) -> bool:
    """Tell whether all witnesses that have had no change reached Services earlier in this run, and no longer do."""
    unchanged = [node.name for node in witnesses if not node.notes["trial"]]
    earlier = run.nodes.witnesses.passed.get(SERVICES, set())
    return bool(unchanged) and all(name in earlier and SERVICES in failed(results.get(name, {})) for name in unchanged)


def _remember(run: Run, tested: Sequence[str], witnesses: Sequence[Node], results: Mapping[str, Results]) -> None:
    """Note which checks have passed on which nodes, and which witnesses were of no use."""
    is_own_fault = all(SERVICES in failed(results[name]) for name in tested)
    for node in witnesses:
        if node.name not in results or not (is_own_fault or {POD_TRAFFIC, INBOUND} <= {*passed(results[node.name])}):
            run.nodes.witnesses.misses[node.name] += 1
    for name, own in results.items():
        for check in passed(own):
            run.nodes.witnesses.passed.setdefault(check, set()).add(name)


def _is_dns_down(run: Run) -> bool:
    """Tell whether the DNS Service has no ready endpoint. Raises FormulaError."""
    service = jobs.ask(run, remote.api.dns_service(placeholders.values(run.config, None)["dns_ip"]))
    return bool(service["name"]) and not service["ready"]


def _order(name: str, others: Iterable[str], pods: Mapping[str, StartedPod], service: str) -> TrafficOrder:
    return {
        "pod": pods[name]["uid"],
        "addresses": pods[name]["addresses"],
        "service": service,
        "peers": [{"node": other, "namespace": drain.TEST_NAMESPACE, "addresses": pods[other]["addresses"]} for other in others],
    }


def of_running_pods(inventory: Inventory, trips: traffic.Trips, restricted: Collection[str]) -> dict[str, dict[str, str]]:
    """Return by node what the user's pods fail to do, as far as neither a policy nor another node explains it."""
    involved = {*trips, *(trip["peer"] for own in trips.values() for trip in own)} & inventory.nodes.keys()
    troubled = [name for name in involved if inventory[name].error or not inventory[name].works]
    return {name: failed(own) for name, own in traffic.of_running_pods(trips, restricted, troubled).items() if name in involved}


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
    sent = {name: [trip for trip in own if trip["check"] != traffic.DEAF_POD] for name, own in trips.items()}
    return [name for name, own in sent.items() if own and all(traffic.is_excused(trip, restricted) for trip in own)]
