"""
This module judges nodes by the packets that their pods have sent.

A node passes a check if any one trip has succeeded, so a peer or a pod with a fault of its own raises no alarm.
"""

import collections
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TypedDict

from k8s_core.model.nodes.check import CheckResult, Failed, NotChecked, Passed, Results, failed, passed
from k8s_core.model.nodes.node_health import (
    ENFORCEMENT,
    INBOUND,
    LARGE_PACKETS,
    NAMES,
    OF_TRAFFIC,
    OTHER_FAMILY,
    POD_TRAFFIC,
    SERVICES,
)
from k8s_core.model.nodes.node_reports import Trip

ALL_NAMESPACES = "*"  # among the restricted ones: a policy applies to the whole cluster
NO_POLICIES = "none"  # in place of a digest of policies
NAME = "kubernetes.default"  # the short name of the one Service that every cluster has
NO_SUCH_NAME = "no such name"  # the outcome of a lookup to which a working server has no address
DEAF_POD = "deaf pod"  # in place of a check: the trip of a node to a pod of its own that does not respond
BETWEEN_PODS = (POD_TRAFFIC, INBOUND, LARGE_PACKETS, OTHER_FAMILY)
MAX_ERROR = 300  # characters, as a worker is not trusted
SUMMARIES = {
    POD_TRAFFIC: "its pods reach no pod on another node",
    SERVICES: "its pods reach no Service",
    NAMES: "its pods resolve no names",
    LARGE_PACKETS: "its pods cannot send full-sized packets, so an MTU is wrong",
    OTHER_FAMILY: "its pods reach no pod on another node by their second address",
    ENFORCEMENT: "NetworkPolicies do not apply to its new pods",
}
INBOUND_SUMMARIES = {
    POD_TRAFFIC: "no pod on another node reaches its pods",
    LARGE_PACKETS: "its pods do not get full-sized packets, so an MTU is wrong",
    OTHER_FAMILY: "no pod on another node reaches the second address of its pods",
}


class Peer(TypedDict):
    """Describes a pod to which packets are sent."""

    node: str
    namespace: str
    addresses: list[str]  # the primary one first


class TrafficOrder(TypedDict):
    """Tells a node where its test pod is to send packets."""

    pod: str  # its UID
    addresses: list[str]  # its own
    service: str  # the address of the Service ``kubernetes``
    peers: list[Peer]


Trips = Mapping[str, Sequence[Trip]]  # by the node that has made them


def results(trips: Trips) -> dict[str, Results]:
    """Return by node the result of each check that a trip from it or to it has tried."""
    sent, received = dict[tuple[str, str], list[str]](), dict[tuple[str, str], list[str]]()
    for name, trip in _each(trips):
        check, error = trip["check"], trip["error"][:MAX_ERROR]
        if check in SUMMARIES:
            sent.setdefault((name, check), []).append(error and f"{SUMMARIES[check]}: {error}")
        if check in INBOUND_SUMMARIES and trip["peer"]:
            key = trip["peer"], INBOUND if check == POD_TRAFFIC else check
            received.setdefault(key, []).append(error and f"{INBOUND_SUMMARIES[check]}: from {name}, {error}")
    by_node: dict[str, Results] = {}
    for (name, check), errors in [*sent.items(), *received.items()]:
        own = by_node.setdefault(name, {})
        if not isinstance(own.get(check), Failed):  # a check that has two directions needs both
            own[check] = _of_attempts(errors)
    return by_node


def _of_attempts(errors: Sequence[str]) -> CheckResult:
    return Failed(errors[0]) if all(errors) else Passed()


def _each(trips: Trips) -> Iterator[tuple[str, Trip]]:
    return ((name, trip) for name, own in trips.items() for trip in own)


def is_restricted(trip: Trip, restricted: Collection[str]) -> bool:
    """Tell whether a policy may forbid a trip. ``restricted`` has the namespaces with policies."""
    return any(namespace in restricted for namespace in (ALL_NAMESPACES, trip["namespace"], trip["peer_namespace"]))


def by_ping(trips: Trips, restricted: Collection[str]) -> dict[str, list[Trip]]:
    """Return the trips with a ping in the place of each connection that a policy may have stopped. No policy excuses a ping."""

    def judged(trip: Trip) -> Trip:
        if not (trip["error"] and is_restricted(trip, restricted)) or trip["is_linked"] is None:
            return trip
        return trip | {"error": "" if trip["is_linked"] else f"{trip['error']}, and no ping"}

    return {name: [*map(judged, own)] for name, own in trips.items()}


def is_excused(trip: Trip, restricted: Collection[str]) -> bool:
    """Tell whether a trip has failed, and a policy may explain that."""
    return bool(trip["error"]) and trip["is_linked"] is None and is_restricted(trip, restricted)


def of_running_pods(trips: Trips, restricted: Collection[str], troubled: Collection[str]) -> dict[str, Results]:
    """
    Return the ``results`` of the user's own pods, for which there is no baseline.

    A failure does not count if a policy may explain it, or if the pod does not respond to its own node either. Nor does it count
    against a node if the node at the other end is among the ``troubled``, reaches no Service, or is reached by none of several
    nodes.
    """
    deaf = {(name, trip["peer_namespace"]) for name, trip in _each(trips) if trip["check"] == DEAF_POD}

    def is_telling(trip: Trip) -> bool:
        return not (is_excused(trip, restricted) or (trip["error"] and (trip["peer"], trip["peer_namespace"]) in deaf))

    telling = {name: [*filter(is_telling, own)] for name, own in by_ping(trips, restricted).items()}
    by_node = results(telling)
    senders = collections.Counter(peer for _, peer in {(name, trip["peer"]) for name, trip in _each(telling)})
    unsound = {*troubled} | {
        name for name, own in by_node.items() if SERVICES in failed(own) or (INBOUND in failed(own) and senders[name] > 1)
    }
    between_sound = {
        name: [trip for trip in own if not (trip["error"] and trip["peer"] and {name, trip["peer"]} & unsound)]
        for name, own in telling.items()
    }
    return results(between_sound) | {name: by_node[name] for name in unsound if name in by_node}


def explained(own: Results, witnesses: Sequence[Results], have_broken: bool, has_new_policy: bool, is_dns_down: bool) -> Results:
    """
    Return a node's results ``own``, with NotChecked in the place of each failure that says nothing about its change.

    ``witnesses`` has the results of the nodes at the other end. ``have_broken`` says that these have lost their Services without
    any change. A policy treats all test pods alike, so it explains nothing that a witness still does, and it knows no sizes.
    """
    reasons = {NAMES: "the cluster's DNS Service has no ready endpoint"} if is_dns_down else {}
    if have_broken and SERVICES in passed(own):
        reasons |= dict.fromkeys((*BETWEEN_PODS, NAMES), "the nodes at the other end have stopped working")
    if has_new_policy:
        allowed = {check for other in witnesses for check in passed(other)}
        reasons |= dict.fromkeys(
            own.keys() - allowed - {LARGE_PACKETS, ENFORCEMENT}, "a NetworkPolicy has changed in the meantime"
        )
    return own | {check: NotChecked(reasons[check]) for check in failed(own) if check in reasons}


def before_enforcement(own: Results, policies: str | None) -> Results:
    """Return the results of a node that has just got kube-router, with NotChecked for what dormant ``policies`` may forbid."""
    checks = {SERVICES, NAMES} & failed(own).keys() if policies != NO_POLICIES else ()
    return own | dict.fromkeys(checks, NotChecked("a NetworkPolicy now applies to the test pod"))


def is_new_policy(before: str | None, after: str | None) -> bool:
    """Tell from two digests whether policies may deny the test pod what they allowed at the baseline."""
    return bool(before and after) and after not in (before, NO_POLICIES)


def tolerated(own: Results, passed_elsewhere: Collection[str], policies: str | None, has_flannel: bool) -> dict[str, str]:
    """Return the failures of a new node's traffic that may be normal in this cluster. Such a node has no baseline."""
    required = {ENFORCEMENT}
    if policies == NO_POLICIES and SERVICES in passed_elsewhere:
        required |= {POD_TRAFFIC, INBOUND, SERVICES, *passed_elsewhere}
    if has_flannel:  # the formula's own pod network lets at least pings pass
        required |= {*BETWEEN_PODS}
    return {check: error for check, error in failed(own).items() if check in OF_TRAFFIC and check not in required}
