"""This module ends a rollout with what it could not reach or mend, so that it never claims that everything is as declared."""

from collections.abc import Collection, Iterator

from k8s_core.master.actions import preparation
from k8s_core.master.engine.step import LateFailure, Report, Run, Step, warning
from k8s_core.master.nodes import findings
from k8s_core.master.nodes.wording import by_reason, some
from k8s_core.master.roll import preflight
from k8s_core.model.controllers import causes
from k8s_core.model.controllers.causes import Cause
from k8s_core.model.nodes import node_health
from k8s_core.model.nodes.inventory import Node, NodeKind
from k8s_core.model.nodes.node_health import CHECKS, Impact
from k8s_core.model.runs.result import Outcome, Result

TITLE = "Check that all nodes were reached"


def troubled(run: Run, excluded: Collection[str]) -> list[Node]:
    """Return the declared nodes that fail a check, although their minion has responded or their kubelet reports."""
    members = [node for node in run.nodes.of(NodeKind.DECLARED) if node.machine or node.reports]
    return [node for node in members if node.failures and node.name not in excluded and not node.is_skipped]


def steps(run: Run, registering: Collection[str], changing: Collection[str]) -> Iterator[Step]:
    """
    Yield the steps that report the nodes which were not reached, or do not work. Such nodes do not fail the run.

    The nodes in ``registering`` were reported when they were admitted. In a dry run, a real one would mend those in ``changing``.
    """
    declared = run.nodes.of(NodeKind.DECLARED)
    yield from _problems(run, troubled(run, registering), changing)
    remarks = [*findings.remarks(declared)]
    unknown = {node.name: "not reached." for node in declared if node.error and not node.is_skipped}
    if run.test:
        unsynced = [node for node in declared if node.is_unsynced]
        new = [(node.name, node.target) for node in unsynced if node.target and node.name in registering]
        remarks += [(name, text) for name, target in new for text in preparation.forecast(target)]
        advice = "no modules of this version of the formula. A real run sends them."
        unknown |= {node.name: advice for node in unsynced if node.name not in registering}
    if remarks:
        yield warning(preflight.TITLE, *by_reason(remarks))
    if unknown and run.test:
        yield Report(TITLE, Result(f"Not known yet: {' '.join(by_reason(unknown))}", Outcome.UNKNOWN))
    elif unknown:
        yield warning(TITLE, pending=f"has reached all nodes but {some(unknown)}")


def _problems(run: Run, members: list[Node], changing: Collection[str]) -> Iterator[Step]:
    entries = [
        (node, name, finding)
        for node in members
        for name, finding in findings.of_checks(node).items()
        if not (run.test and node_health.is_mended_by_deploy(name, node.is_stuck(name), node.name in changing))
    ]
    problems = causes.problems(((node.id, finding) for node, _, finding in entries), run.request.cluster)
    # Installing a pod network is the operator's next step after a first rollout.
    impaired = dict.fromkeys(
        node.name
        for node, name, finding in entries
        if CHECKS[name].impact > Impact.RISK and finding.cause is not Cause.NO_POD_NETWORK
    )
    if problems:
        pending = f"{'would leave' if run.test else 'leaves'} a problem on {some(impaired)}" if impaired else ""
        yield warning(TITLE, *map(causes.describe, problems), pending=pending)


def failure(run: Run) -> Iterator[Step]:
    """Yield the step that names the machines that lack their declared address, which no rollout can give them."""
    errors = {node.name: node.failures.get(node_health.DECLARED_ADDRESS) for node in run.nodes}
    if lines := by_reason({name: f"{error}." for name, error in errors.items() if error}):
        advice = f"{findings.ADDRESS_ADVICE} This holds up nothing else."
        yield LateFailure(TITLE, Result("\n".join([*lines, advice]), Outcome.FAILED))
