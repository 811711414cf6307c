"""This module runs Salt jobs with a time limit on nodes, and sends requests to the API through any controller that responds."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.master.controllers.steps import Apply
from k8s_core.master.engine.step import Report, Run, error_of
from k8s_core.master.report.record import as_number, word
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.runs import result as responses
from k8s_core.model.runs.result import Result
from k8s_core.model.util import messages
from k8s_core.system.waiting import Deadline

CHUNK = 50  # the most nodes in a job that has arguments for each node, because Salt repeats all arguments in every response
# Each text completes "waiting for CONTROLLER to".
ACTIVITIES = {
    "observe": "report on the node's pods",
    "outlook": "list the cluster's pods",
    "dns_test_pod": "report on the test pod of CoreDNS",
    "dns_progress": "report that the pods of CoreDNS are ready",
    "evict": "report that the pods have left",
}
QUESTION_S = 60  # the time limit of a job that only reads


@dataclass(frozen=True)
class NodeReport(Report):
    """Reports a result under the heading of nodes."""

    part = "nodes"


def ask(run: Run, function: str, *arguments: Any) -> dict[str, Any]:
    """
    Call a function of ``k8s_node`` on one controller after another, and return the first result.

    Raises FormulaError if no controller has a result.
    """
    errors, activity = {}, ACTIVITIES.get(function, "ask the API")
    for controller in run.config["controllers"]:
        if controller not in run.cluster.unsynced:
            response = run.transport.call([controller], f"k8s_node.{function}", *arguments, activity=activity).get(controller)
            if isinstance(response, dict):
                return response
            errors[controller] = [error_of(response)]
    raise FormulaError("\n".join(messages.grouped(errors)))


def listed(run: Run, names: Sequence[str] | None = None, kubelets: Sequence[str] | None = None) -> dict[str, NodeObject]:
    """
    Return the Nodes with these names from the API; by default all Nodes.

    With ``kubelets``, even an empty list, the Nodes are probed too, and the API server tries to reach these kubelets.
    """
    return ask(run, "listed", names and list(names), kubelets and list(kubelets))


def change_s(run: Run) -> float:
    """Return how long a node may take for a change and its rollback."""
    return 2 * run.config["worker"]["ready_timeout_s"] + 180


def call(run: Run, members: Sequence[Node], limit_s: float, function: str, *arguments: Any, **keywords: Any) -> dict[str, Any]:
    """Call a function of ``k8s_node`` on nodes, and return their responses by name; None for one that does not respond."""
    with run.transport.limited(limit_s):
        results = run.transport.call([node.minion for node in members], f"k8s_node.{function}", *arguments, **keywords)
    return {node.name: results.get(node.minion) for node in members}


@dataclass(frozen=True)
class ApplyOnNodes(Apply):
    """Runs states on nodes with a time limit, so that a worker with a hung package manager cannot hold the run lock forever."""

    activity = "finish the state run (apt may be slow, or locked by another program)"

    def execute(self, run: Run) -> Result:
        limit_s = run.config["worker"]["install_timeout_s"]
        deadline = Deadline(limit_s)
        with run.transport.limited(limit_s):
            result = super().execute(run)
        if not result.passed and deadline.is_over():
            run.warnings.append(f"The state run took more than {limit_s:g} s ({PILLAR}:worker:install_timeout_s), and may go on.")
        return result

    def tolerantly(self, run: Run) -> tuple[Result, dict[str, str]]:
        """Run the states, and also return the first error of each minion that has one."""
        result, errors = ApplyOnNodes.execute(self, run), {}
        for minion, response in result.responses.items():
            if responses.failed(response):
                failures = [state for state in responses.states(response).values() if state.get("result") is False]
                first = min(failures, key=lambda state: as_number(state.get("__run_num__")), default=None)
                errors[minion] = word(first.get("comment")) if first else error_of(response)
        return result, errors


def without(result: Result, failed: Collection[str]) -> Result:
    """Return the result of a state run as if it had not included the minions on which it failed."""
    return Result(result.message, responses={minion: own for minion, own in result.responses.items() if minion not in failed})
