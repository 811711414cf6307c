"""
This module moves a pod of CoreDNS if drains have left all of them on one node.

The pods prefer different nodes, but the scheduler never moves a running one. So the drain of the last node always crowds them
onto the others.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from k8s_core.errors import FormulaError
from k8s_core.master.actions.patching import Patching
from k8s_core.master.addons import dns, dns_watch
from k8s_core.master.engine.step import Run, Step, Stopped, phase, warning
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.model.nodes import dns_change, dns_health, dns_pods
from k8s_core.model.nodes.dns_change import KUBECTL, DnsState
from k8s_core.model.runs.result import Result

TITLE = "Spread the pods of CoreDNS"


def _has_rebooted_nodes(run: Run) -> bool:
    """Tell whether this reboot has included a node. An earlier run of it may have done all the drains."""
    progress = run.kept(Patching).progress
    return any(node.minion in progress.nodes and progress[node.minion].is_done for node in run.nodes)


@phase(TITLE, when=lambda run: dns_watch.is_managed(run) and not run.test and _has_rebooted_nodes(run))
def after_reboot(run: Run) -> Iterator[Step]:
    return _steps(run)


@phase(TITLE, when=lambda run: dns_watch.is_managed(run) and run.drained)
def after_drains(run: Run) -> Iterator[Step]:
    return _steps(run)


def _steps(run: Run) -> Iterator[Step]:
    try:
        state = jobs.ask(run, remote.api.dns_state())
        if len({pod["node"] for pod in state["progress"]["pods"].values()}) != 1:
            return
        if not state["progress"]["is_complete"]:  # a pod that has just moved counts only after some seconds
            state["progress"] = jobs.ask(run, remote.api.dns_progress(dns.POLL_S))
        node = dns_health.crowded_node(state, dns_change.places(jobs.listed(run), ()))
    except FormulaError as exc:
        yield warning(TITLE, f"It is not known whether all pods of CoreDNS are on one node: {exc}")
        return
    if node:
        yield SpreadDns(TITLE, state, node)


@dataclass(frozen=True)
class SpreadDns(Step):
    """Evicts one pod, once a test pod has shown that its replacement starts on another node."""

    state: DnsState
    node: str  # which has all pods
    part, changes_machines = "DNS", True

    def execute(self, run: Run) -> Result:
        name = min(self.state["progress"]["pods"])
        if obstacle := self._evict(run, name):
            return self._left(obstacle)
        nodes = self._await_replacement(run, name)
        if nodes == [self.node]:
            return self._left("the scheduler has put the new pod there, too")
        return Result(f"They are now on {', '.join(nodes)}.", changes={"coredns": f"{name} was moved off {self.node}"})

    def _evict(self, run: Run, name: str) -> str:
        """Return why the pod stays; "" if it was evicted."""
        try:
            with dns.test_pod(run, self.state["notes"]["good"]) as pod:
                if pod["error"]:
                    return f"a test pod does not start: {dns_pods.on_node(pod)}"
                if pod["node"] == self.node:
                    return "the scheduler prefers no other node, as when they have no room"
                if pod["node"] in run.set_aside or any(node.name == pod["node"] and not node.works for node in run.nodes):
                    return f"the scheduler prefers {pod['node']}, which has trouble of its own"
            run.stop_if_requested()
            jobs.ask(run, remote.api.dns_evict(name))
        except Stopped:
            raise
        except FormulaError as exc:
            return str(exc).rstrip(".")
        return ""

    def _await_replacement(self, run: Run, name: str) -> list[str]:
        """Return the nodes of the pods once none is missing. Raises FormulaError."""
        count, timeout_s = len(self.state["progress"]["pods"]), run.config["worker"]["ready_timeout_s"]
        for _ in run.deadline(timeout_s).attempts(0.5):
            progress = jobs.ask(run, remote.api.dns_progress(dns.POLL_S))
            serving = [pod for pod in progress["pods"].values() if not pod["error"]]
            if progress["is_complete"] and len(serving) >= count:  # the Deployment's status still counts the evicted pod at first
                return sorted({pod["node"] for pod in serving})
        run.stop_if_requested()
        raise FormulaError(
            f"The pod {name} was evicted from {self.node}, and its replacement is not ready after {timeout_s:g} s: "
            f"{dns_pods.trouble(progress)}.\n  Next: {KUBECTL} describe pods -l k8s-app=kube-dns"
        )

    def _left(self, reason: str) -> Result:
        text = f"All pods of CoreDNS stay on {self.node}, so no name resolves if that node fails. Reason: {reason}."
        return Result("They stay where they are.", warnings=[text])
