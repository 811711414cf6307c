"""
This module has the phases that bring CoreDNS to what the pillar declares.

A change first runs in a test pod that gets no queries, then replaces the pods, and is undone if a name is lost.
"""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.actions import removal
from k8s_core.master.controllers import phases as controllers
from k8s_core.master.engine.step import LateFailure, Report, Run, Step, Stopped, phase, refusal, warning
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import override
from k8s_core.model.config.derive import coredns
from k8s_core.model.config.derive.coredns import KEY
from k8s_core.model.config.node_schema import DnsServer
from k8s_core.model.controllers.causes import Finding
from k8s_core.model.nodes import dns_change, dns_forwarders, dns_health, dns_objects, dns_pods
from k8s_core.model.nodes.dns_change import BUDGET, KUBECTL, Answer, DnsNotes, DnsSurvey, Lookup
from k8s_core.model.nodes.dns_objects import Object
from k8s_core.model.nodes.dns_pods import DnsPod
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import Resolvers
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import messages

TITLE = "Update CoreDNS"
SAMPLE = 3  # so many nodes look names up, and so many pods are asked
NAMES_S = 20  # how long lost names are tried again; kube-proxy needs a moment for new pods
POLL_S = 5  # of one job that waits, so that a request to stop is noticed


@dataclass
class DnsWork:
    """Holds what one phase of DNS passes on to the next."""

    server: DnsServer
    survey: DnsSurvey | None = None
    is_tried: bool = False
    failure: str = ""  # for the end of the run
    named: list[Finding] = field(default_factory=list)  # the problems that the run has warned of

    def is_stale(self, run: Run) -> bool:
        if run.has_reached_machines and self.survey and self.survey["places"]["obstacle"]:  # a node may have become Ready
            return True
        return DnsWork not in run.up_to_date

    def refresh(self, run: Run) -> DnsSurvey:
        """Survey the cluster's DNS. Raises FormulaError."""
        leaving = [node.name for node in removal.confirmed(run)]
        self.survey = jobs.ask(run, remote.api.dns_survey(self.server, leaving))
        run.up_to_date.add(DnsWork)
        return self.survey


def is_deployed(run: Run) -> bool:
    """Tell whether this run changes CoreDNS."""
    return run.config["coredns"]["managed"]


@phase("Check the cluster's DNS", when=is_deployed)
def check(run: Run) -> Iterator[Step]:
    """Refuse before anything is touched. Without an API there is no refusal yet, because this run may be what starts it."""
    work = run.keep(DnsWork(coredns.server(run.config)))
    run.fail_later(_failure)
    if controllers.plan_of(run).serving:
        with suppress(FormulaError):
            work.refresh(run)
    if work.survey and (message := _refusal(run, work.server, work.survey)):
        yield refusal("Check the cluster's DNS", message)


@phase(TITLE, when=lambda run: is_deployed(run) and not run.test)
def update_early(run: Run) -> Iterator[Step]:
    """Update CoreDNS before the kubelets, whose roll may stop, and whose gate may need the change."""
    return _steps(run, is_last=False)


@phase(TITLE, when=is_deployed)
def update(run: Run) -> Iterator[Step]:
    """Update CoreDNS if the nodes have changed since: they may have got their network or a registry, or have been removed."""
    return _steps(run, is_last=True)


def _failure(run: Run) -> Iterator[Step]:
    if message := run.kept(DnsWork).failure:
        yield LateFailure(TITLE, Result(message, Outcome.FAILED), about="DNS")


def _refusal(run: Run, server: DnsServer, survey: DnsSurvey) -> str:
    return dns_change.refusal(run.config, server, survey, command(run.request, "deploy"))


def _steps(run: Run, is_last: bool) -> Iterator[Step]:
    work, deploy = run.kept(DnsWork), command(run.request, "deploy")
    if work.is_tried and not work.is_stale(run):
        return
    try:
        survey = work.survey if work.survey and not work.is_stale(run) else work.refresh(run)
    except FormulaError as exc:
        if run.test:
            yield Report(
                TITLE, Result("Not known yet: CoreDNS, which a real run installs or updates.", Outcome.UNKNOWN), about="DNS"
            )
        else:
            work.failure = f"CoreDNS cannot be compared with the pillar: {exc}\n  Next: {deploy}"
        return
    resolvers = _resolvers(run, survey)
    server = work.server = coredns.server(run.config, dns_forwarders.choose(run.config, survey, resolvers))
    lines = dns_change.differences(server, survey)
    if message := _refusal(run, server, survey):
        work.failure = message
        return
    # In a dry run, the nodes have not got the changes that may let them run it.
    obstacle = "" if run.test and any(result.rows for result in run.results) else _obstacle(run, survey)
    is_undone = work.is_tried and survey["notes"].get("undone") == dns_change.digest(server)
    is_due = bool(lines) and not (obstacle or is_undone)
    if is_due or not work.is_tried:
        work.failure = ""
    if is_due:
        yield UpdateDns(TITLE, work, survey)
        work.is_tried, work.survey = True, None
        run.up_to_date.add(DnsWork)
        if server["inherited"] == [] and not (work.failure or run.test):
            yield from _name_problems(run, [dns_health.NO_FORWARDERS])
        return
    if BUDGET in survey["changed"] and not run.test:  # or the last workers could not be removed
        yield UpdateDnsBudget("Update the budget of CoreDNS", len(survey["places"]["allowed"]))
    if work.failure or not is_last:
        return
    if lines:
        reason = f"it cannot run, as {obstacle}" if obstacle else "its last change was undone, and is not tried again unattended"
        verb = f"{'would not have' if run.test else 'has not'} {'updated' if survey['template'] else 'installed'}"
        yield warning(TITLE, f"{KEY}: {reason}.\n  Next: {deploy}", pending=f"{verb} CoreDNS")
    elif all(pod["error"] for pod in survey["progress"]["pods"].values()):
        text = f"CoreDNS is as declared, but pods resolve no names: {obstacle or dns_pods.trouble(survey['progress'])}."
        yield warning(TITLE, f"{text}\n  Next: {KUBECTL} describe pods -l k8s-app=kube-dns", pending="leaves DNS down")
    else:
        yield from _name_problems(run, dns_health.findings(run.config, survey, survey["places"], resolvers))


def _name_problems(run: Run, findings: Sequence[Finding]) -> Iterator[Step]:
    work = run.kept(DnsWork)
    problems = [finding.problem("master", run.request.cluster) for finding in findings if finding not in work.named]
    work.named += findings
    if texts := [f"{problem['message']}\n  Next: {problem['next']}" for problem in problems]:
        yield warning(TITLE, *texts, pending="leaves a problem of CoreDNS")


def _resolvers(run: Run, survey: DnsSurvey) -> dict[str, Resolvers | None]:
    """Return the DNS servers of the nodes that may run CoreDNS. A kubelet that this run has changed may give its pods others."""
    resolvers = dns_forwarders.reported(run.nodes, survey["places"])
    if run.has_reached_machines and not run.test and not run.config["coredns"]["forwarders"]:
        members = [run.nodes[name] for name, own in resolvers.items() if own and not run.nodes[name].error]
        resolvers |= jobs.read(run, members, jobs.QUESTION_S, remote.node.resolvers(), Resolvers).results
    return resolvers


def _senders(run: Run, survey: DnsSurvey) -> list[Node]:
    """Return the nodes that can look names up."""
    working = {*survey["places"]["working"]}
    return [node for node in run.nodes if node.target and node.minion and not node.error and node.name in working]


def _obstacle(run: Run, survey: DnsSurvey) -> str:
    return survey["places"]["obstacle"] or ("" if _senders(run, survey) else dns_change.NO_SENDER)


@contextlib.contextmanager
def test_pod(run: Run, template: Object) -> Iterator[DnsPod]:
    """Start a pod that gets no queries, and delete it afterwards. Raises FormulaError."""
    timeout_s = run.config["worker"]["ready_timeout_s"]
    document = dns_objects.test_pod(template, timeout_s + 5 * jobs.QUESTION_S)
    try:
        (pod,) = jobs.ask(run, remote.api.dns_test_pod(document, timeout_s)).values()
        yield pod
    finally:
        with suppress(FormulaError):  # it ends by itself
            jobs.ask(run, remote.api.dns_test_pod(None, 0))


@dataclass(frozen=True)
class UpdateDnsBudget(Step):
    node_count: int
    part = "DNS"

    def execute(self, run: Run) -> Result:
        jobs.ask(run, remote.api.dns_apply([dns_objects.budget(self.node_count)]))
        return Result("changed", changes={BUDGET: "changed"})


@dataclass(frozen=True)
class UpdateDns(Step):
    """Tests, applies and proves a change. A failure is left in ``work``, so that it holds up no node."""

    work: DnsWork
    survey: DnsSurvey
    part, activity, changes_machines = "DNS", "look names up", True

    def execute(self, run: Run) -> Result:
        lines = dns_change.differences(self.work.server, self.survey)
        changes, verb = {"coredns": "\n".join(lines)}, "updated" if self.survey["template"] else "installed"
        if run.test:
            return Result("\n".join([f"CoreDNS would be {verb}.", *(f"  {line}" for line in lines)]), Outcome.PLANNED, changes)
        change, next_command = _Change(run, self.work.server, self.survey), f"  Next: {command(run.request, 'deploy')}"
        try:
            change.perform()
        except Stopped:
            if "expected" in change.notes:
                run.warnings.append(f"The change of CoreDNS goes on unchecked. A deploy checks it, or undoes it.\n{next_command}")
            raise
        except FormulaError as exc:
            advice = f"Correct {KEY}, or what the error names. If one node is at fault, cordon it. {change.advice}".rstrip()
            lines = [f"{str(exc).rstrip('.')}.", change.undo(), advice, next_command]
            self.work.failure = "\n".join(lines)
            return Result("failed, for the reason at the end of this run")
        return Result(f"CoreDNS is {verb}.", changes=changes)


class _Change:
    """Takes one change of CoreDNS from the test pod to the proof. Its methods raise FormulaError."""

    def __init__(self, run: Run, server: DnsServer, survey: DnsSurvey) -> None:
        self.run, self.server, self.survey = run, server, survey
        self.template, self.timeout_s = dns_objects.template(server), run.config["worker"]["ready_timeout_s"]
        self.domain = dns_change.served_domain(server, survey)
        self.questions = dns_change.questions(run.config, [server["domain"], self.domain])
        self.notes: DnsNotes = {**survey["notes"]}  # as the Deployment has them
        self.service, self.advice = [server["address"]], ""  # the former is empty if the nodes cannot ask it

    def perform(self) -> None:
        server, survey = self.server, self.survey
        due, budget = {*survey["missing"], *survey["changed"]}, dns_objects.budget(len(survey["places"]["allowed"]))
        is_new, is_scaled = dns_change.is_new_template(server, survey), dns_change.replicas(server, survey) != survey["replicas"]
        self._apply(*dns_objects.access(), *([budget] if survey["template"] else []))
        if not (is_new or is_scaled or due - {BUDGET}):
            return
        expected = self._expect()
        if is_new:
            expected = self._test(expected)
        self.run.stop_if_requested()
        self._apply(dns_objects.service(server), budget)
        # Noted first, because the request may have its effect although its response is lost.
        self.notes = {"replicas": survey["replicas"], **self.notes, "expected": expected}
        self._apply(dns_objects.deployment(self.template, server["replicas"], self.notes))
        pods = self._await_pods("The new pods of CoreDNS do not become ready")
        results = self._prove([*pods.values()][:SAMPLE], expected, *self.service)
        if errors := [*dns_change.losses(expected, results)]:
            raise self._loss("With the new pods of CoreDNS", errors)
        self._apply(dns_objects.deployment(self.template, server["replicas"], {"good": self.template}))
        silent = [name for name, lookup in results.items() if lookup.answer is Answer.NONE]
        if silent and server["inherited"] != []:  # that has a warning of its own
            self.run.warnings.append(
                f"CoreDNS has no answer for {messages.some(silent, SAMPLE)} ({results[silent[0]].error}). Check that pods reach "
                f"the servers in {KEY}:forwarders and zones, or else those in the nodes' resolv.conf."
            )

    def undo(self) -> str:
        """Bring the last good pods back if others have been asked for, and return a sentence that says how that went."""
        if "expected" not in self.notes:
            return "The pods of CoreDNS were not changed." if self.survey["template"] else "CoreDNS was not installed."
        if "good" not in self.notes:
            return "There is no earlier CoreDNS to go back to."
        replicas = self.notes.get("replicas", 0) if self.server["replicas"] else 0
        notes: DnsNotes = {"good": self.notes["good"], "undone": dns_change.digest(self.server)}
        try:
            self._apply(dns_objects.deployment(notes["good"], replicas, notes))
            pods = self._await_pods("the former pods do not become ready")
            name = dns_change.own_name(self.domain)
            expected = {name: self.notes["expected"].get(name, 0)}
            errors = [*dns_change.losses(expected, self._prove([*pods.values()][:SAMPLE], expected, *self.service))]
        except FormulaError as exc:
            return f"Undoing the change has not finished: {str(exc).rstrip('.') or 'the run was stopped'}."
        return f"The change was undone, but still {errors[0]}." if errors else "The change was undone."

    def _apply(self, *documents: Object) -> None:
        jobs.ask(self.run, remote.api.dns_apply([*documents]))

    def _expect(self) -> dict[str, int]:
        if "dns" in self.run.config["rollout"]["ignore"]:
            return {}
        pods = [pod for pod in self.survey["progress"]["pods"].values() if not pod["error"]][:SAMPLE]
        addresses = [self.server["address"]] if self.survey["address"] else []
        before = self._look_up(pods, *addresses) if pods else {}
        answers, asks_service = dns_change.expectations(self.server, self.survey, self.questions, before)
        self.service = [self.server["address"]] if asks_service else []
        return answers

    def _test(self, expected: dict[str, int]) -> dict[str, int]:
        """Try the change in a test pod, and return what the later pods must resolve."""
        with test_pod(self.run, self.template) as pod:
            if pod["error"]:
                raise FormulaError(f"A test pod with the declared CoreDNS does not start: {dns_pods.on_node(pod)}")
            results = self._prove([pod], expected)
            if any(dns_change.losses(expected, results)):
                expected = self._expect()  # a forwarder may have failed meanwhile, for the present pods too
        if errors := [*dns_change.losses(expected, results)]:
            raise self._loss(f"In a test pod with the declared CoreDNS on {pod['node']}", errors)
        return expected

    def _await_pods(self, failure: str) -> dict[str, DnsPod]:
        deadline, updated = self.run.deadline(self.timeout_s), 0
        for _ in deadline.attempts(0.5):
            progress = jobs.ask(self.run, remote.api.dns_progress(POLL_S))
            if progress["is_complete"]:
                return progress["pods"]
            if progress["updated"] > updated:
                updated = progress["updated"]
                deadline.restart()
        self.run.stop_if_requested()
        raise FormulaError(f"{failure} within {self.timeout_s:g} s: {dns_pods.trouble(progress)}")

    def _prove(self, pods: Sequence[DnsPod], expected: Mapping[str, int], *addresses: str) -> dict[str, Lookup]:
        """Ask these pods and addresses until they lose no name. A request to stop ends that, but hides no loss."""
        for _ in self.run.deadline(NAMES_S).attempts(1):
            results = dns_change.worst(self._look_up(pods, *addresses).values())
            if not any(dns_change.losses(expected, results)):
                break
        return results

    def _look_up(self, pods: Sequence[DnsPod], *addresses: str) -> dict[str, dict[str, Lookup]]:
        """Return the results by address and name. The nodes of ``pods`` ask, as no NetworkPolicy stops those."""
        servers = [*addresses, *(pod["address"] for pod in pods)]
        hosts = {pod["node"] for pod in pods}
        senders = sorted(_senders(self.run, self.survey), key=lambda node: node.name not in hosts)[:SAMPLE]
        call = remote.node.resolve(servers, [*self.questions])
        replies = jobs.read(self.run, senders, jobs.QUESTION_S, call, dict[str, dict[str, str]])
        if not (tables := [*replies.results.values()]):
            raise FormulaError(f"No node has looked the names up. {senders[0].name}: {replies.errors[senders[0].name]}")
        return {server: {name: dns_change.best(tables, server, name) for name in self.questions} for server in servers}

    def _loss(self, place: str, errors: Sequence[str]) -> FormulaError:
        self.advice = override(self.run, "dns")
        return FormulaError(f"{place}, {messages.some([*errors], SAMPLE)}")
