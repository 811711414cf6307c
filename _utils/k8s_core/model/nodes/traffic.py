"""
This module judges nodes by the packets that their pods have sent.

A node passes a check if any one trip has succeeded, so a peer or a pod with a fault of its own raises no alarm.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TypedDict

from k8s_core.model.nodes.node_health import INBOUND, LARGE_PACKETS, NAMES, OF_TRAFFIC, OTHER_FAMILY, POD_TRAFFIC, SERVICES
from k8s_core.model.nodes.node_reports import Trip

ALL_NAMESPACES = "*"  # among the restricted ones: a policy applies to the whole cluster
NO_POLICIES = "none"  # in place of a digest of policies
NAME = "kubernetes.default"  # the short name of the one Service that every cluster has
NO_SUCH_NAME = "no such name"  # the outcome of a lookup to which a working server has no address
BETWEEN_PODS = (POD_TRAFFIC, INBOUND, LARGE_PACKETS, OTHER_FAMILY)
MAX_ERROR = 300  # characters, as a worker is not trusted
SUMMARIES = {
    POD_TRAFFIC: "its pods reach no pod on another node",
    SERVICES: "its pods reach no Service",
    NAMES: "its pods resolve no names",
    LARGE_PACKETS: "its pods cannot send full-sized packets, so an MTU is wrong",
    OTHER_FAMILY: "its pods reach no pod on another node by their second address",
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
    service: str  # the address of the Service ``kubernetes``
    peers: list[Peer]


Trips = Mapping[str, Sequence[Trip]]  # by the node that has made them


def results(trips: Trips) -> dict[str, dict[str, str]]:
    """Return by node an error or "" for each check that a trip from it or to it has tried."""
    outbound, inbound = dict[tuple[str, str], list[str]](), dict[tuple[str, str], list[str]]()
    for name, trip in _each(trips):
        error = trip["error"][:MAX_ERROR]
        if trip["check"] in SUMMARIES:
            outbound.setdefault((name, trip["check"]), []).append(error and f"{SUMMARIES[trip['check']]}: {error}")
        if trip["check"] in INBOUND_SUMMARIES and trip["peer"]:
            inbound.setdefault((trip["peer"], trip["check"]), []).append(
                error and f"{INBOUND_SUMMARIES[trip['check']]}: from {name}, {error}"
            )
    verdicts: dict[str, dict[str, str]] = {}
    for groups in (outbound, inbound):
        for (name, check), errors in groups.items():
            own, key = verdicts.setdefault(name, {}), INBOUND if groups is inbound and check == POD_TRAFFIC else check
            own[key] = own.get(key) or (errors[0] if all(errors) else "")
    return verdicts


def _each(trips: Trips) -> Iterator[tuple[str, Trip]]:
    return ((name, trip) for name, own in trips.items() for trip in own)


def is_restricted(trip: Trip, restricted: Collection[str]) -> bool:
    """Tell whether a policy may forbid a trip. ``restricted`` has the namespaces with policies."""
    return any(namespace in restricted for namespace in (ALL_NAMESPACES, trip["namespace"], trip["peer_namespace"]))


def of_running_pods(trips: Trips, restricted: Collection[str], troubled: Collection[str]) -> dict[str, dict[str, str]]:
    """
    Return the ``results`` of the user's own pods, for which there is no baseline.

    A failure does not count if a policy may explain it. Nor does it count against a node if the node at the other end is among
    the ``troubled``, or reaches no Service while this one does.
    """
    telling = {
        name: [trip for trip in own if not (trip["error"] and is_restricted(trip, restricted))] for name, own in trips.items()
    }
    verdicts = results(telling)
    unsound = {*troubled} | {name for name, own in verdicts.items() if own.get(SERVICES)}
    between_sound = {
        name: [trip for trip in own if not (trip["error"] and trip["peer"] and {name, trip["peer"]} & unsound)]
        for name, own in telling.items()
    }
    return results(between_sound) | {name: verdicts[name] for name in unsound if name in verdicts}


def excuses(own: Mapping[str, str], witnesses: Sequence[tuple[Collection[str], Mapping[str, str]]]) -> dict[str, str]:
    """
    Return by check why a node's failure in its results ``own`` says nothing about its change.

    ``witnesses`` has for each unchanged node at the other end the checks that it has passed earlier, and its present results.
    """
    if witnesses and own.get(SERVICES) == "":
        if all(SERVICES in passed and present.get(SERVICES) for passed, present in witnesses):
            return dict.fromkeys((*BETWEEN_PODS, NAMES), "the nodes at the other end have stopped working")
        if all(present.get(NAMES) and not present.get(SERVICES) for _, present in witnesses):
            return {NAMES: "pods on unchanged nodes resolve no names either"}
    return {}


def excused_by_policy(before: str | None, after: str | None) -> dict[str, str]:
    """Return an excuse for each check if the policies that may apply to the test pod have changed since the baseline."""
    has_changed = before and after and before != after
    return dict.fromkeys(OF_TRAFFIC, "a NetworkPolicy has changed in the meantime") if has_changed else {}


def of_new_node(checks: Mapping[str, str], passed_elsewhere: Collection[str], policies: str | None) -> dict[str, str]:
    """Return a new node's checks without the failures of traffic that may be normal in this cluster. It has no baseline."""
    is_comparable = policies == NO_POLICIES and SERVICES in passed_elsewhere
    required = {POD_TRAFFIC, INBOUND, SERVICES, *({NAMES} & {*passed_elsewhere})} if is_comparable else set()
    return {check: error for check, error in checks.items() if check in required or check not in OF_TRAFFIC}
