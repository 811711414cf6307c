"""This module runs Salt jobs with a time limit on nodes, and sends requests to the API through any controller that responds."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import TypeVar

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.controllers.steps import Apply
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.minions.remote import NO_RESPONSE, Replies
from k8s_core.master.report.record import as_number, word
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_reports import NodeObject
from k8s_core.model.runs import result as responses
from k8s_core.model.runs.call import Call
from k8s_core.model.runs.result import Result
from k8s_core.model.util import messages
from k8s_core.system.run import last_line
from k8s_core.system.waiting import Deadline

CHUNK = 50  # the most nodes in a job that has arguments for each node, because Salt repeats all arguments in every response
# Each text completes "waiting for MINION to".
ACTIVITIES = {
    "observe": "report on the node's pods",
    "outlook": "list the cluster's pods",
    "dns_test_pod": "report on the test pod of CoreDNS",
    "dns_progress": "report that the pods of CoreDNS are ready",
    "evict": "report that the pods have left",
    "send": "send packets",
}
Value = TypeVar("Value")
QUESTION_S = 60  # the time limit of a job that only reads


def ask(run: Run, call: Call[Value]) -> Value:
    """Run a call on one controller after another, and return the first result. Raises FormulaError if none has a result."""
    errors, activity = {}, ACTIVITIES.get(call.function, "ask the API")
    for controller in run.config["controllers"]:
        if controller not in run.cluster.unsynced:
            replies = run.transport.ask([controller], call, activity)
            if controller in replies.results:
                return replies.results[controller]
            errors[controller] = [replies.errors[controller]]
    raise FormulaError("\n".join(messages.grouped(errors)))


def start(run: Run, call: Call[None]) -> None:
    """Send a call to one controller, and do not wait for it. This is for work that may as well be left undone."""
    usable = [name for name in run.config["controllers"] if name not in run.cluster.unsynced and name not in run.transport.silent]
    with suppress(FormulaError):
        run.transport.ask(usable[:1], call, give_up=lambda: True)


def listed(run: Run, names: Sequence[str] | None = None, kubelets: Sequence[str] | None = None) -> dict[str, NodeObject]:
    """
    Return the Nodes with these names from the API; by default all Nodes.

    With ``kubelets``, even an empty list, the Nodes are probed too, and the API server tries to reach these kubelets.
    """
    return ask(run, remote.api.listed(None if names is None else [*names], None if kubelets is None else [*kubelets]))


def change_s(run: Run) -> float:
    """Return how long a node may take for a change and its rollback."""
    return 2 * run.config["worker"]["ready_timeout_s"] + 180


def read(run: Run, members: Sequence[Node], limit_s: float, call: Call[Value], kind: type[Value]) -> Replies[Value]:
    """Run a call on nodes, and return the replies by their names. A result that is not of this ``kind`` is a failure."""
    return _by_name(run, members, limit_s, call).checked(kind)


def tell(run: Run, members: Sequence[Node], limit_s: float, call: Call[None]) -> dict[str, str]:
    """Run a call that has no result on nodes, and return the errors by their names."""
    return _by_name(run, members, limit_s, call).errors


def _by_name(run: Run, members: Sequence[Node], limit_s: float, call: Call[Value]) -> Replies[Value]:
    with run.transport.limited(limit_s):
        replies = run.transport.ask([node.minion for node in members], call, ACTIVITIES.get(call.function, ""))
    return replies.renamed({node.name: node.minion for node in members})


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
                message = NO_RESPONSE if response is None else last_line(str(response)).removeprefix("ERROR: ")
                errors[minion] = word(first.get("comment")) if first else message
        return result, errors


def without(result: Result, failed: Collection[str]) -> Result:
    """Return the result of a state run as if it had not included the minions on which it failed."""
    return Result(result.message, responses={minion: own for minion, own in result.responses.items() if minion not in failed})
