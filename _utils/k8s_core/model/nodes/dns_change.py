"""This module decides about a change of CoreDNS: whether it may begin, what it changes, and which names it must keep."""

import difflib
import enum
import hashlib
import ipaddress
import json
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple, TypedDict

from k8s_core.model.config.derive import workers
from k8s_core.model.config.derive.coredns import KEY, NAME, NAMESPACE, SERVICE
from k8s_core.model.config.grammar.dns_values import canonical
from k8s_core.model.config.node_schema import DnsServer, taint_object
from k8s_core.model.config.parse import placeholders
from k8s_core.model.config.schema import FORMULA, PILLAR
from k8s_core.model.config.sections import Shared
from k8s_core.model.config.validate import zone_texts
from k8s_core.model.nodes import dns_objects, node_health, node_reports
from k8s_core.model.nodes.dns_objects import COREFILE, DOMAIN, MANAGED_BY, Object
from k8s_core.model.nodes.dns_pods import DnsProgress
from k8s_core.model.nodes.node_health import Impact
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.nodes.traffic import MAX_ERROR, NO_SUCH_NAME
from k8s_core.model.util import messages, net

DEPLOYMENT, BUDGET = f"deployment/{NAME}", f"poddisruptionbudget/{NAME}"
KUBECTL = f"kubectl -n {NAMESPACE}"
OUTSIDE = "example.com"  # IANA keeps it resolvable. Where it does not resolve, a forwarder still shows that it responds
FIRST_REPLICAS = 2
MOST_NAMES = 3  # of a zone's hosts, and of nodes in a message
NO_SENDER = f"no node of {PILLAR}:workers works and responds, so nothing could check that names resolve"


class Answer(enum.IntEnum):
    """Ranks the results of a lookup."""

    NONE = 0  # an error, or silence
    NEGATIVE = 1  # a server says that the name has no address
    ADDRESS = 2


class DnsNotes(TypedDict, total=False):
    """Holds what the formula remembers, in an annotation of the Deployment. A backup thus has the notes that fit its pods."""

    good: Object  # the last template that has passed
    replicas: int  # and its number of pods
    expected: dict[str, int]  # only while a change has not passed: the ``Answer`` that each name must get
    undone: str  # the digest of the last declaration that was undone


class DnsPlaces(TypedDict):
    """Says where pods of CoreDNS can run."""

    allowed: list[str]  # the nodes whose taints allow them
    available: list[str]  # those of them that can take one now
    working: list[str]  # the nodes that work, even if they take no such pod
    obstacle: str  # why no node can take one now


class DnsRival(TypedDict):
    """Names an object of another DNS server."""

    kind: str
    title: str  # as kubectl names it
    namespace: str  # "" for that of CoreDNS, and for an object without one


class DnsState(TypedDict):
    """Describes the formula's CoreDNS as it runs, whatever the pillar declares."""

    notes: DnsNotes
    progress: DnsProgress


class DnsSurvey(DnsState):
    """Compares the cluster's DNS with the declared one."""

    foreign: list[DnsRival]  # the objects in the way
    occupant: str  # NAMESPACE/NAME of a Service that has the declared address, and is no DNS server
    release: str  # NAME -n NAMESPACE, if Helm has installed one of them
    selector: dict[str, str]  # of the Service kube-dns
    address: str  # likewise; "" if there is none
    missing: list[str]
    changed: list[str]  # the Deployment is compared with the last good template, and without regard to the number of pods
    replicas: int
    template: Object  # of the live template, only the image and the annotations; {} without a Deployment
    places: DnsPlaces


class Lookup(NamedTuple):
    answer: Answer
    error: str


class DnsExpectations(NamedTuple):
    answers: dict[str, int]  # the least ``Answer`` for each name
    asks_service: bool  # False if the nodes did not reach the Service before, so that only the pods can be asked


def places(nodes: Mapping[str, NodeObject], leaving: Collection[str]) -> DnsPlaces:
    """Return where pods of CoreDNS can run once the ``leaving`` nodes are gone."""
    staying = {name: node for name, node in nodes.items() if name not in leaving}
    allowed = {
        name: node
        for name, node in staying.items()
        if all(taint_object(taint)["key"] == dns_objects.TOLERATED for taint in node_reports.dedication(node))
    }
    working = [name for name, node in nodes.items() if node_health.impact(node_health.of_object(node)) < Impact.UNFIT]
    if available := [name for name in working if name in allowed and not allowed[name]["cordon"]]:
        obstacle = ""
    elif not staying:
        obstacle = f"the cluster has no node. Add one to {PILLAR}:workers"
    elif not allowed:
        obstacle = f"all nodes have taints, and it tolerates only {dns_objects.TOLERATED}. Add a worker without another taint"
    elif any(map(node_reports.lacks_only_network, allowed.values())):
        obstacle = f"there is no pod network. Set {PILLAR}:flannel:managed, or install another one (docs/add-ons.md)"
    else:
        obstacle = f"each node that could run it is cordoned or does not work: {messages.some([*allowed], MOST_NAMES)}"
    return {"allowed": [*allowed], "available": available, "working": working, "obstacle": obstacle}


def refusal(cfg: Shared, server: DnsServer, survey: DnsSurvey, deploy: str) -> str:
    """Return why a deploy must not begin, with the steps that lead on; "" if it may."""
    key, former = f"{PILLAR}:cluster:dns_ip", served_domain(server, survey)
    if survey["occupant"]:
        return f"{key}: {server['address']} belongs to the Service {survey['occupant']}. Write a free address.\n  Next: {deploy}"
    if survey["foreign"]:
        return _beside_another(server, survey, _why_not_replaceable(cfg, server, survey), deploy)
    if survey["address"] not in ("", server["address"]):
        text = (
            f"{key}: is {server['address']}, but the Service {NAMESPACE}/{SERVICE} has {survey['address']}, which running pods "
            "ask for names. Write that address."
        )
        if reason := _why_not_replaceable(cfg, server, survey):
            return f"{text} The Service cannot be moved, as {reason}.\n  Next: {deploy}"
        return (
            f"{text} Or move the Service, and afterwards restart all pods, which resolve no names until then.\n"
            f"  Next: {KUBECTL} delete service/{SERVICE} && {deploy}"
        )
    if former != server["domain"] and former not in map(canonical, cfg["coredns"]["zones"]):
        return (
            f"{PILLAR}:cluster:domain: is {server['domain']}, but running pods look for Services in {former}. Until all pods "
            f"have been restarted, keep that domain as a zone: add `{former}: {{text: kubernetes}}` to {KEY}:zones.\n"
            f"  Next: {deploy}"
        )
    return ""


def _why_not_replaceable(cfg: Shared, server: DnsServer, survey: DnsSurvey) -> str:
    """Return why a deploy would install nothing after the operator has deleted what serves now; "" if it would."""
    if server["address"] != survey["address"] and not net.is_within(server["address"], cfg["cluster"]["service_cidr"].split(",")):
        return f"{server['address']} is outside of {PILLAR}:cluster:service_cidr"
    has_sender = any(node.name in survey["places"]["working"] for node in workers.declared(cfg).values())
    return survey["places"]["obstacle"] or ("" if has_sender else NO_SENDER)


def _beside_another(server: DnsServer, survey: DnsSurvey, obstacle: str, deploy: str) -> str:
    foreign = survey["foreign"]
    local, remote = [own for own in foreign if not own["namespace"]], [own for own in foreign if own["namespace"]]
    names = ", ".join([*(own["title"] for own in local), *(f"{own['title']} in {own['namespace']}" for own in remote)])
    text = f"{KEY}:managed: the cluster has another DNS server ({names}). To keep that server, remove this key."
    if obstacle:
        return f"{text} CoreDNS cannot replace it now, as {obstacle}. Deploy without this key first.\n  Next: {deploy}"
    outage = f"make sure that the nodes can pull {server['image']}, since no name resolves until it runs. Then"
    is_same_service = (survey["address"], survey["selector"]) == (server["address"], dns_objects.SELECTOR)
    if survey["release"]:
        advice, commands = f"{outage} uninstall the Helm release", [f"helm uninstall {survey['release']}"]
    elif is_same_service and not remote and all(own["kind"] != "DaemonSet" for own in local):
        # The formula's Deployment adopts the orphaned ReplicaSets, and replaces their pods like its own.
        advice = "hand its objects over. Its pods serve until the new ones are ready"
        owners = [own["title"] for own in local if own["kind"] == "Deployment"]
        kept = [own["title"] for own in local if own["kind"] != "Deployment"]
        commands = [f"{KUBECTL} label --overwrite {shlex.join(kept)} {MANAGED_BY}={FORMULA}"] if kept else []
        commands += [f"{KUBECTL} delete --cascade=orphan {shlex.join(owners)}"] if owners else []
    else:
        advice = f"{outage} delete these objects"
        commands = [shlex.join(["kubectl", "-n", own["namespace"], "delete", own["title"]]) for own in remote]
        commands += [f"{KUBECTL} delete {shlex.join(own['title'] for own in local)}"] if local else []
    return (
        f"{text} To replace it, copy its forwarders and zones into the pillar (docs/dns.md), and {advice}.\n"
        f"  Next: {' && '.join([*commands, deploy])}"
    )


def served_domain(server: DnsServer, survey: DnsSurvey) -> str:
    """Return the domain in which running pods look for Services."""
    return str(survey["notes"].get("good", {}).get("metadata", {}).get("annotations", {}).get(DOMAIN, server["domain"]))


def replicas(server: DnsServer, survey: DnsSurvey) -> int:
    return server["replicas"] or survey["replicas"] or FIRST_REPLICAS


def digest(server: DnsServer) -> str:
    return hashlib.sha256(json.dumps([dns_objects.template(server), server["replicas"]], sort_keys=True).encode()).hexdigest()[
        :16
    ]


def is_new_template(server: DnsServer, survey: DnsSurvey) -> bool:
    """Tell whether the declared pods have yet to pass, or to take the place of others."""
    notes = survey["notes"]
    return DEPLOYMENT in survey["changed"] or "expected" in notes or notes.get("good") != dns_objects.template(server)


def differences(server: DnsServer, survey: DnsSurvey) -> list[str]:
    """Return the lines that describe what a deploy changes; [] if it changes nothing."""
    lines = [f"+ {title}" for title in survey["missing"]]
    if live := survey["template"]:
        for key, old, new in (
            ("image", live["image"], server["image"]),
            ("replicas", survey["replicas"], replicas(server, survey)),
        ):
            lines += [f"- {key}: {old}", f"+ {key}: {new}"] if old != new else []
        before, after = live["annotations"].get(COREFILE, "").splitlines(), server["corefile"].splitlines()
        if diff := [*difflib.unified_diff(before, after, lineterm="", n=1)][3:]:
            lines += ["  Corefile:", *("  …" if line.startswith("@@") else f"{line[0]} {line[1:]}" for line in diff)]
    lines += [f"  {title} differs" for title in survey["changed"] if title != DEPLOYMENT or not lines]
    if lines or not is_new_template(server, survey):
        return lines
    is_unproven = "expected" in survey["notes"] or "good" not in survey["notes"]
    return ["  its last change has not passed the check of names" if is_unproven else f"  {DEPLOYMENT} differs"]


def own_name(domain: str) -> str:
    """Return the name that resolves in each cluster."""
    return f"kubernetes.default.svc.{domain}"


def questions(cfg: Shared, domains: Iterable[str]) -> dict[str, Answer]:
    """Return the names to look up, each with the best answer that can be demanded of it. ``domains`` are those of Services."""
    reverse = ipaddress.ip_address(placeholders.values(cfg, None)["service_ip"]).reverse_pointer
    names = dict.fromkeys([*map(own_name, domains), reverse, OUTSIDE, *cfg["coredns"]["check_names"]], Answer.ADDRESS)
    for domain, zone in cfg["coredns"]["zones"].items():
        names |= dict.fromkeys(sorted(zone.get("hosts", ()))[:MOST_NAMES], Answer.ADDRESS)
        # The domain shows whether the zone's servers respond. They may know it otherwise than the former servers did.
        if zone.get("forwarders") or zone_texts.is_forwarded(domain, zone.get("text", "")):
            names.setdefault(domain, Answer.NEGATIVE)
    return {canonical(name): answer for name, answer in names.items()}


def best(tables: Iterable[Mapping[str, Mapping[str, str]]], server: str, name: str) -> Lookup:
    """Return the best result that any node has got, so that one node's own trouble does not count against the server."""
    ranks = {"": Answer.ADDRESS, NO_SUCH_NAME: Answer.NEGATIVE}
    errors = [str(table.get(server, {}).get(name, "it was not looked up"))[:MAX_ERROR] for table in tables]
    return max(Lookup(ranks.get(error, Answer.NONE), error) for error in errors)


def worst(results: Collection[Mapping[str, Lookup]]) -> dict[str, Lookup]:
    """Return by name the worst result of several servers, since a pod's query may reach any of them."""
    return {name: min(own[name] for own in results) for name in next(iter(results), ())}


def expectations(
    server: DnsServer, survey: DnsSurvey, asked: Mapping[str, Answer], before: Mapping[str, Mapping[str, Lookup]]
) -> DnsExpectations:
    """
    Return what must hold after a change: each name gets as good an answer as ``before``, or before an interrupted change.

    ``before`` has the results of the Service and of some pods, by their addresses. The cluster's own name must resolve in any
    case, unless nothing responds although all objects are in place.
    """
    served = own_name(served_domain(server, survey))
    responding = {address: results for address, results in before.items() if results[served].answer > Answer.NONE}
    present, earlier = worst(responding.values()), survey["notes"].get("expected", {})
    answers = {name: max(present[name].answer if present else 0, earlier.get(name, 0)) for name in asked}
    is_incomplete = not before or bool(survey["missing"])
    if responding or is_incomplete:
        answers |= dict.fromkeys([served, own_name(server["domain"])], Answer.ADDRESS)
    capped = {name: int(min(answer, asked[name])) for name, answer in answers.items()}
    return DnsExpectations(capped, asks_service=is_incomplete or server["address"] in responding)


def losses(expected: Mapping[str, int], results: Mapping[str, Lookup]) -> Iterator[str]:
    """Yield a phrase for each name that gets a worse answer than is expected."""
    for name, lookup in results.items():
        if lookup.answer < expected.get(name, 0):
            yield f"{name} {'does not resolve' if expected[name] == Answer.ADDRESS else 'gets no answer'} ({lookup.error})"
