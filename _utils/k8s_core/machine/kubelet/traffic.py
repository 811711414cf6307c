"""Send packets from the network namespaces of this node's pods. ``k8s_core.model.nodes.traffic`` judges the results."""

import concurrent.futures
import contextvars
import functools
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.kubelet import flannel, kube_router, layout, peers, pod_namespaces
from k8s_core.machine.kubelet.pod_namespaces import RunningPod
from k8s_core.model.nodes import drain
from k8s_core.model.nodes.node_health import ENFORCEMENT, LARGE_PACKETS, NAMES, OTHER_FAMILY, POD_TRAFFIC, SERVICES
from k8s_core.model.nodes.node_reports import Trip
from k8s_core.model.nodes.traffic import DEAF_POD, NAME, NO_SUCH_NAME, Peer, TrafficOrder
from k8s_core.model.util.job import Job
from k8s_core.system import confined, lookup, observations, packets, run, salt_minion, waiting
from k8s_core.system.waiting import Deadline

# Each attempt is a new connection, which a Service may pass to another endpoint. A new pod may wait for its network's agent.
TIMEOUT_S, PATIENCE_S = 0.4, 2  # of the first attempt, and until no further one begins
LOCAL_S = 0.05  # for a connection that does not leave the node
LIMIT_S = 7  # for the running pods, so that an API server that hangs does not make the node seem silent
HTTPS, DISCARD = 443, 9  # hardly any pod listens on the second
DNS_NAMESPACE = "kube-system"  # whose policies may keep lookups out
SMALL = 64  # bytes
MAX_SENDERS, MAX_LOOKUPS, SOCKETS = 4, 128, 16  # at a time
DROPPING = re.compile(r"^table (\w+ \S+)|chain (\S+) \{\s*type filter hook forward [^}]*policy drop", re.M)
Probe = Callable[[], Trip | None]


def of_test_pod(job: Job, order: TrafficOrder) -> list[Trip]:
    """Return the trips of the gate's test pod; none if it does not run here."""
    pod = pod_namespaces.running().get(order["pod"])
    if not (pod and pod.is_plain):
        return []
    pod = pod._replace(namespace=drain.TEST_NAMESPACE)
    trips = []
    if router := kube_router.of(layout.read("live")):  # first, as the pod's packets may be held until it has its rules
        with suppress(FormulaError):
            trips.append(_trip(ENFORCEMENT, "", kube_router.new_pod_error(router, order["addresses"])))
    return [*trips, *_send(job, [pod], order["service"], order["peers"], needs_names=True)]


def _trip(check: str, namespace: str, error: str, peer: Peer | None = None) -> Trip:
    node, other = (peer["node"], peer["namespace"]) if peer else ("", "")
    return {"check": check, "namespace": namespace, "peer": node, "peer_namespace": other, "error": error, "is_linked": None}


def of_running_pods(job: Job) -> Callable[[], list[Trip]]:
    """Begin to send from a few of the pods that run here, and return the function that waits for their trips."""
    deadline, pool = Deadline(LIMIT_S), concurrent.futures.ThreadPoolExecutor(1)
    future = pool.submit(contextvars.copy_context().run, _of_running_pods, job)
    pool.shutdown(wait=False)

    def trips() -> list[Trip]:
        with suppress(FormulaError, OSError, ValueError, concurrent.futures.TimeoutError):  # other checks report the API
            return future.result(deadline.left_s)
        return []

    return trips


def _of_running_pods(job: Job) -> list[Trip]:
    pods = sorted(pod_namespaces.running().values(), key=lambda pod: pod.namespace != drain.TEST_NAMESPACE)
    if not pods:
        return []
    name, service, senders = layout.node_name(job.minion), peers.service(), dict[str, RunningPod]()
    for pod in (pod for pod in pods if pod.namespace and pod.is_plain):
        if len(senders) < MAX_SENDERS and pod.namespace not in senders and not _has_proxy(pod, service):
            senders[pod.namespace] = pod
    targets = peers.targets(name, ":" in service)
    trips = _send(job, [*senders.values()], service, [peer for peer in targets if peer["node"] != name])
    return [*trips, *_to_deaf_pods(peer for peer in targets if peer["node"] == name)]


def _to_deaf_pods(own: Iterable[Peer]) -> Iterator[Trip]:
    """Yield a trip for each of this node's pods that does not even respond to the node, such as a VM with a firewall."""
    for pod in own:
        if error := packets.connection_error(pod["addresses"][0], DISCARD, LOCAL_S, may_be_closed=True):
            yield _trip(DEAF_POD, "", error, pod)


def _has_proxy(pod: RunningPod, service: str) -> bool:
    """Tell whether the sidecar of a service mesh accepts each of a pod's connections, which then prove nothing."""
    with suppress(OSError):
        return not confined.in_network(pod.network, packets.connection_error, service, DISCARD, LOCAL_S)
    return False


def lookups(servers: Sequence[str], names: Sequence[str]) -> dict[str, dict[str, str]]:
    """Return by server and name why this machine gets no address for it; "" if it gets one."""
    pairs = [(server, name) for server in servers for name in names]
    errors = observations.parallel(lambda pair: _patiently(lookup.error, pair[0], [pair[1]]), pairs, MAX_LOOKUPS)
    return {server: {name: errors[server, name] for name in names} for server in servers}


def _send(job: Job, pods: Sequence[RunningPod], service: str, others: Sequence[Peer], needs_names: bool = False) -> list[Trip]:
    own_addresses = salt_minion.addresses(job)
    probes = [(pod.network, probe) for pod in pods for probe in _probes(pod, service, others, own_addresses, needs_names)]

    def attempt(index: int) -> Trip | None:
        with suppress(OSError, FormulaError):  # the pod has ended
            return confined.in_network(*probes[index])
        return None

    trips = [trip for trip in observations.parallel(attempt, range(len(probes)), len(probes) or 1).values() if trip]
    if (lost := [trip for trip in trips if trip["error"] and trip["check"] in (POD_TRAFFIC, SERVICES)]) and (hint := _firewall()):
        for trip in lost:
            trip["error"] += hint
    return trips


def _probes(
    pod: RunningPod, service: str, others: Sequence[Peer], own_addresses: Collection[str], needs_names: bool
) -> Iterator[Probe]:
    def trip(check: str, error: str, peer: Peer | None = None) -> Trip:
        return _trip(check, pod.namespace, error, peer)

    def to_service() -> Trip:
        error = _patiently(packets.connection_error, service, HTTPS)
        return trip(SERVICES, error and f"kubernetes at {service} ({error})")

    def to_pod(check: str, peer: Peer, address: str) -> Trip:
        error = _patiently(functools.partial(packets.connection_error, may_be_closed=True), address, DISCARD)
        result = trip(check, error and f"{address} on {peer['node']} ({error})", peer)
        if has_flannel:  # no policy of kube-router stops a ping
            result["is_linked"] = not (error and _patiently(packets.echo_error, address, SMALL, own_addresses))
        return result

    def in_full(peer: Peer, address: str) -> Trip | None:
        # A network that lets no echo pass says nothing about sizes.
        size = packets.full_size(address)
        error = _patiently(packets.echo_error, address, size, own_addresses)
        if error and packets.echo_error(address, SMALL, own_addresses, TIMEOUT_S):
            return None
        return trip(LARGE_PACKETS, error and f"{size} bytes to {address} on {peer['node']} ({error})", peer)

    def by_name() -> Trip:
        names = [f"{NAME}.{domain}" for domain in resolver.domains] or [NAME]
        if not resolver.servers:
            return trip(NAMES, "they are given no DNS server")
        error = _patiently(_error_of_all_replicas, resolver.servers[0], names)
        server: Peer = {"node": "", "namespace": DNS_NAMESPACE, "addresses": resolver.servers}
        return trip(NAMES, error and f"{NAME} at the DNS server {resolver.servers[0]} ({error})", server)

    resolver, has_flannel = pod.resolver(), bool(flannel.of(layout.read("live")))
    yield to_service
    if needs_names or any(domain.startswith("svc.") for domain in resolver.domains):  # or the pod has its own dnsPolicy
        yield by_name
    for peer in others:
        yield functools.partial(to_pod, POD_TRAFFIC, peer, peer["addresses"][0])
        yield functools.partial(in_full, peer, peer["addresses"][0])
        yield from (functools.partial(to_pod, OTHER_FAMILY, peer, address) for address in peer["addresses"][1:])


def _error_of_all_replicas(server: str, names: Sequence[str], timeout_s: float) -> str:
    """
    Return the error of a lookup, or "" if any replica of the DNS server has the address.

    A replica on a broken node stays ready, and loses its share of all nodes' lookups. Each socket is given a replica at random.
    """
    sockets = SOCKETS if timeout_s > TIMEOUT_S else 1  # the first attempt usually succeeds
    errors = observations.parallel(lambda _: lookup.error(server, names, timeout_s), range(sockets), sockets)
    return errors[0] if all(errors.values()) else ""


def _patiently(probe: Callable[..., str], *arguments: object) -> str:
    """Repeat a probe, whose last argument is its timeout, until its outcome is final. Return the last error."""
    error = ""
    for attempt in waiting.attempts(PATIENCE_S, 0.2):
        if (error := probe(*arguments, TIMEOUT_S * (attempt + 1))) in ("", NO_SUCH_NAME):
            break
    return error


def _firewall() -> str:
    """Return a remark if a chain drops forwarded packets by default. That alone is no fault, as its rules may accept them."""
    table = ""
    with suppress(FormulaError):
        for name, chain in DROPPING.findall(run.program(["nft", "list", "chains"], timeout_s=1).stdout):
            table = name or table
            if chain:
                return f". The chain {chain} of the table {table} has the policy drop, as ufw and Docker set it"
    return ""
