"""This module tells the status, and the commands that do not change CoreDNS, how the cluster's DNS is."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run, Step, phase, refusal, warning
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import override
from k8s_core.model.config.derive.coredns import KEY
from k8s_core.model.config.grammar.dns_values import canonical
from k8s_core.model.config.node_schema import Dns
from k8s_core.model.controllers.causes import Finding
from k8s_core.model.controllers.status import Diagnosis
from k8s_core.model.nodes import dns_change, dns_forwarders, dns_health
from k8s_core.model.nodes.dns_change import KUBECTL, Answer, DnsPlaces, DnsState, Lookup
from k8s_core.model.runs.request import command

TITLE = "Check the cluster's DNS"
MOST_PODS = 10  # that look names up for the status


@dataclass
class DnsVerdict:
    """Holds what the status says about DNS."""

    findings: list[Finding] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def is_managed(run: Run) -> bool:
    return run.config["coredns"]["managed"]


def places(run: Run) -> DnsPlaces:
    """Return where pods of CoreDNS can run, by the last survey of the nodes."""
    return dns_change.places({node.name: node.api for node in run.nodes if node.api}, ())


def is_serving(reports: Mapping[str, Diagnosis]) -> bool:
    """Tell whether the cluster's DNS Service has a ready endpoint."""
    return bool((dns := _service(reports)) and dns["ready"])


def _service(reports: Mapping[str, Diagnosis]) -> Dns | None:
    return next((report["dns"] for report in reports.values() if "dns" in report), None)


def judge(run: Run, reports: Mapping[str, Diagnosis], is_running: bool) -> DnsVerdict:
    """Judge the DNS by the controllers' reports. While a run is under way, no deploy is advised, and its work is no problem."""
    verdict, has_nodes = DnsVerdict(), any(node.is_ready for node in run.nodes)
    if dns := _service(reports):
        may_deploy = is_managed(run) and not is_running
        verdict.findings += dns_health.of_service(dns, is_expected=may_deploy and has_nodes, is_cured_by_deploy=may_deploy)
        if has_nodes and not dns["name"] and not is_managed(run):
            advice = f"To install CoreDNS, set {KEY}:managed (docs/dns.md), and run `salt-run k8s_rollout.deploy`."
            verdict.notes.append(f"No Service has the address {dns['address']}, so pods resolve no names. {advice}")
    state: DnsState | None = next((report["coredns"] for report in reports.values() if "coredns" in report), None)
    if state and is_managed(run):
        _add_pods(run, state, is_running, verdict)
        _add_names(run, state, verdict)
    return verdict


def _add_pods(run: Run, state: DnsState, is_running: bool, verdict: DnsVerdict) -> None:
    own = places(run)
    if is_running:
        verdict.findings += dns_health.of_pods(state, own, is_cured_by_deploy=False)
        return
    verdict.findings += dns_health.findings(run.config, state, own, dns_forwarders.reported(run.nodes, own))
    if node := dns_health.crowded_node(state, own):
        move = f"{KUBECTL} delete pod {min(state['progress']['pods'])}"
        verdict.notes.append(f"All pods of CoreDNS are on {node}, so no name resolves if that node fails. To move one: `{move}`")


def _add_names(run: Run, state: DnsState, verdict: DnsVerdict) -> None:
    serving = {name: pod["node"] for name, pod in state["progress"]["pods"].items() if not pod["error"]}
    if not (run.config["coredns"]["check_names"] and serving):
        return
    if results := _look_up(run, state, serving):
        verdict.findings += dns_health.of_names(results, state)
    else:
        verdict.notes.append(f"{KEY}:check_names: not checked, as no node that responds reaches a pod of CoreDNS.")


def _look_up(run: Run, state: DnsState, serving: Mapping[str, str]) -> dict[str, dict[str, Lookup]]:
    """
    Return the results for ``check_names``, by pod and name. ``serving`` has the node of each pod.

    Each pod is asked by its own node, which no NetworkPolicy stops. A pod that does not even resolve the cluster's own name is
    left out: the way to it is at fault, which says nothing about other names.
    """
    working = [node.name for node in run.nodes if node.machine and node.works]
    senders = {pod: node for pod, node in serving.items() if node in working}
    if not senders and working:  # the pods are on nodes that Salt does not reach
        senders = dict.fromkeys(serving, working[0])
    senders = dict([*senders.items()][:MOST_PODS])
    addresses, servers = {pod: state["progress"]["pods"][pod]["address"] for pod in senders}, dict[str, list[str]]()
    for pod, node in senders.items():
        servers.setdefault(run.nodes[node].minion, []).append(addresses[pod])
    control = dns_change.own_name(canonical(run.config["cluster"]["domain"]))
    names = [*map(canonical, run.config["coredns"]["check_names"])]
    members, call = [run.nodes[node] for node in {*senders.values()}], remote.node.resolve_own(servers, [control, *names])
    tables = jobs.read(run, members, run.request.timeout_s, call, dict[str, dict[str, str]]).results

    def result(pod: str, name: str) -> Lookup:
        return dns_change.best([tables.get(senders[pod], {})], addresses[pod], name)

    reached = [pod for pod in senders if result(pod, control).answer > Answer.NONE]
    return {pod: {name: result(pod, name) for name in names} for pod in reached}


def _unfinished(run: Run) -> str:
    """Return the advice on an unfinished change of CoreDNS; "" if there is none."""
    with suppress(FormulaError):  # without an API, no pod is moved either
        if dns_health.is_unfinished(jobs.ask(run, remote.api.dns_state())):
            return f"{dns_health.UNFINISHED}\n  Next: {command(run.request, 'deploy')}"
    return ""


@phase(TITLE, when=lambda run: is_managed(run) and "dns" not in run.config["rollout"]["ignore"])
def refuse_unfinished(run: Run) -> Iterator[Step]:
    """Refuse to drain nodes during a change of CoreDNS, because that would replace the last pods that are known to work."""
    if advice := _unfinished(run):
        yield refusal(TITLE, f"No machine was rebooted. {override(run, 'dns')}\n{advice}")


@phase("", when=is_managed)
def remind(run: Run) -> Iterator[Step]:
    """Name an unfinished change of CoreDNS at the end of a command that may run beside it."""
    if advice := _unfinished(run):
        yield warning(TITLE, advice)
