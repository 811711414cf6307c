"""Probe all members of etcd briefly, so that a diagnosis does not wait for a dead one in each of its checks."""

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.clients.etcdctl import Access
from k8s_core.machine.generation import disk, live
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Components
from k8s_core.model.etcd.types import State
from k8s_core.model.util import net
from k8s_core.system import https, observations
from k8s_core.system.outages import Outage, OutageKind, Place

LEADER_S = 1  # a member without a leader says so at once


def find_outages(components: Components) -> dict[Place, Outage]:
    """Return the members that do not serve, and this controller's API server if it has none left."""
    accesses: dict[str, Access] = {}
    for name in (name for name in (API, "etcd") if name in components and disk.is_installed(components[name])):
        with suppress(FormulaError):
            accesses[name] = etcdctl.whole(components[name])
    by_url = {url: access for access in accesses.values() for url in etcdctl.servers(access)}
    results = observations.parallel(lambda url: _probe(url, by_url[url]), by_url)
    outages: dict[Place, Outage] = {net.place(url): outage for url, outage in results.items() if outage}
    if API in accesses and all(results[url] for url in etcdctl.servers(accesses[API])):
        api = components[API]
        outages[live.address(api, live.flags(api))] = Outage(OutageKind.DOWN, "it reaches no healthy etcd")
    return outages


def _probe(url: str, access: Access) -> Outage | None:
    """Return what is wrong with a member. Errors that come at once, such as those of TLS, are left to the checks."""
    response, (host, port) = etcdctl.reach(url), net.place(url)
    if response["state"] != State.ANSWERS:
        return Outage(OutageKind.UNREACHABLE if response["state"] == State.SILENT else OutageKind.DOWN, response["reason"])
    address, identity = (host or "", port or 2379), (access["ETCDCTL_CACERT"], (access["ETCDCTL_CERT"], access["ETCDCTL_KEY"]))
    with https.Session() as session:
        try:
            session.request(*address, "/version", *identity, whole_s=etcdctl.TIMEOUT_S)
        except https.NoAnswer as exc:
            has_timed_out = isinstance(exc.__cause__, TimeoutError)
            return Outage(OutageKind.HANGING, "it listens, but does not respond") if has_timed_out else None
        with suppress(https.NoAnswer):
            if "NO LEADER" in session.request(*address, "/health", *identity, whole_s=LEADER_S)["body"]:
                return Outage(OutageKind.LEADERLESS, "etcdserver: no leader")
    return None
