"""This module finds what is wrong with the cluster's DNS between its changes."""

from collections.abc import Iterator, Mapping

from k8s_core.model.config.derive.coredns import KEY, NAME
from k8s_core.model.config.node_schema import Dns
from k8s_core.model.config.sections import Shared
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.model.nodes import dns_forwarders
from k8s_core.model.nodes.dns_change import MOST_NAMES, Answer, DnsPlaces, DnsState, Lookup
from k8s_core.model.nodes.dns_forwarders import ByNode
from k8s_core.model.util import messages

UNFINISHED = "A change of CoreDNS is unfinished, so its pods may not resolve all names. A deploy checks it, or undoes it."
NO_FORWARDERS = Finding(
    Cause.DNS_FORWARDERS,
    "CoreDNS resolves no names outside of the cluster, as no node names a DNS server that pods can reach. A cache on a node's "
    f"loopback is none. Set {KEY}:forwarders.",
)


def of_service(dns: Dns, is_expected: bool, is_cured_by_deploy: bool) -> Iterator[Finding]:
    """Yield a finding if no pod behind the DNS Service is ready, or if the Service is missing although it ``is_expected``."""
    cure = causes.DEPLOY if is_cured_by_deploy else ""  # it restores the objects, or says why the pods do not serve
    if is_expected and not dns["name"]:
        yield Finding(Cause.DNS, f"No Service has the address {dns['address']}.", command=causes.DEPLOY)
    elif dns["name"] and not dns["ready"]:
        subject = f"pods -l {dns['selector']}" if dns["selector"] else f"service {dns['name']}"
        detail = f"The Service {dns['namespace']}/{dns['name']} at {dns['address']} has no ready endpoint."
        yield Finding(Cause.DNS, detail, f"{subject} -n {dns['namespace']}", command=cure)


def is_unfinished(state: DnsState) -> bool:
    """Tell whether the pods have got a change that has neither passed nor been undone."""
    return "expected" in state["notes"]


def findings(cfg: Shared, state: DnsState, places: DnsPlaces, resolvers: ByNode) -> list[Finding]:
    """Return the problems of the formula's CoreDNS that show without a lookup."""
    if is_unfinished(state):
        return [Finding(Cause.DNS_UNFINISHED, UNFINISHED), *of_pods(state, places, is_cured_by_deploy=True)]
    if "good" not in state["notes"]:
        return [*of_pods(state, places, is_cured_by_deploy=True)]
    # The pods are judged by what they run. After a failed deploy, that is not what the pillar declares.
    former, present = dns_forwarders.in_use(state), dns_forwarders.choose(cfg, state, resolvers)
    if dns_forwarders.reads_resolver(state) and (names := dns_forwarders.unfit(cfg, resolvers)):
        detail = (
            f"CoreDNS would exit when it starts on {messages.some(names, MOST_NAMES)}, where resolv.conf names a local cache "
            f"or no server. A deploy gives it the servers of the other nodes, or those in {KEY}:forwarders."
        )
        return [Finding(Cause.DNS_FORWARDERS, detail), *of_pods(state, places, is_cured_by_deploy=True)]
    return [*_of_forwarders(former, present), *of_pods(state, places, is_cured_by_deploy=former != present)]


def _of_forwarders(former: list[str] | None, present: list[str] | None) -> Iterator[Finding]:
    """Yield a finding if CoreDNS has none of the nodes' servers. A difference in only some of them shows in the plan."""
    if former is None or present is None:
        return
    if not present:
        yield NO_FORWARDERS
    elif {*former}.isdisjoint(present):
        detail = f"The nodes now use the DNS servers {', '.join(present)}, but CoreDNS asks {', '.join(former) or 'none'}."
        yield Finding(Cause.DNS_FORWARDERS, detail)


def of_pods(state: DnsState, places: DnsPlaces, is_cured_by_deploy: bool) -> Iterator[Finding]:
    """Yield a finding for each pod that fails. A node that does not work has its own finding, which explains its pods."""
    progress, cure = state["progress"], causes.DEPLOY if is_cured_by_deploy else ""
    if progress["error"]:
        detail = f"A pod of CoreDNS cannot be created: {progress['error'].rstrip('.')}."
        yield Finding(Cause.DNS_POD, detail, f"deployment/{NAME}")
    for name, pod in progress["pods"].items():
        if pod["fault"] and (pod["node"] in places["working"] if pod["node"] else places["available"]):
            place = f" on {pod['node']}" if pod["node"] else ""
            verb = "keeps crashing" if pod["is_crashing"] else "does not serve"
            yield Finding(Cause.DNS_POD, f"The pod {name}{place} {verb}: {pod['fault']}.", f"pod/{name}", command=cure)


def of_names(results: Mapping[str, Mapping[str, Lookup]], state: DnsState) -> Iterator[Finding]:
    """Yield a finding for each name that a pod does not resolve. ``results`` is by pod and name."""
    pods = state["progress"]["pods"]
    for name in next(iter(results.values()), ()):
        if failing := [pod for pod, own in results.items() if own[name].answer < Answer.ADDRESS]:
            nodes = messages.some(sorted({pods[pod]["node"] for pod in failing}), MOST_NAMES)
            scope = "CoreDNS" if len(failing) == len(results) else f"CoreDNS on {nodes}"
            detail = (
                f"{scope} does not resolve {name} ({results[failing[0]][name].error}), which is in {KEY}:check_names. Check that "
                "the servers of its zone, or else the forwarders, know it, and that no firewall or NetworkPolicy is in between."
            )
            yield Finding(Cause.DNS_NAME, detail)


def crowded_node(state: DnsState, places: DnsPlaces) -> str:
    """Return the node that has all of several pods, although another one could take one; "" if there is none."""
    pods = state["progress"]["pods"].values()
    nodes = {pod["node"] for pod in pods}
    is_settled = state["progress"]["is_complete"] and "good" in state["notes"] and not is_unfinished(state)
    is_crowded = len(pods) > 1 and len(nodes) == 1
    return nodes.pop() if is_settled and is_crowded and {*places["available"]} - nodes else ""
