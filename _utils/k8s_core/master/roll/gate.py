"""
This module is the gate of a node: it observes the node before a change, and afterwards waits until the node works as before.

The first observation is the baseline, which the node's trial stores.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace

from k8s_core.errors import FormulaError
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import ignores, override, some
from k8s_core.master.roll import traffic
from k8s_core.master.roll.polling import POLL_S, REPEAT_S
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.nodes import check, node_gate, node_health
from k8s_core.model.nodes.check import Failed, Results
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_gate import OF_TEST_POD, PODS, UNKNOWN, ApiReport, Baseline, Observation
from k8s_core.model.nodes.node_health import LOGS, NEW_POD, OF_TRAFFIC, POD_TRAFFIC, SANDBOX, Impact
from k8s_core.model.nodes.node_reports import Vitals
from k8s_core.model.nodes.progress import NodeProgress, Wave
from k8s_core.model.nodes.verdict import GateVerdict, judge
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

TEST_POD_S = 30  # the minimum time that a test pod gets to start, and the maximum while a baseline is taken
MAX_WATCH_S = 60  # the longest that the first node is watched, so that the probes of its pods have time to fail
GONE = "its Node was deleted during this run."
CHUNK = 10  # the number of nodes whose pods fit into one response


def before_change(run: Run, members: Sequence[Node], has_test_pod: bool) -> dict[str, Observation | Failed]:
    """Observe the nodes that are about to get a change. One that is silent or has no Node fails. Raises FormulaError."""
    reports = vitals(run, members)
    silent = {name: report["checks"].get(KUBELET, "") for name, report in reports.items() if not report["boot_id"]}
    reports = {name: report for name, report in reports.items() if name not in silent}
    testing = [name for name in reports if has_test_pod and node_health.impact(reports[name]["checks"]) < Impact.DOWN]
    observations = observe(run, reports, testing, TEST_POD_S, {}, sends=True)
    # The fault may be that of the first witnesses.
    if any(map(_has_no_traffic, observations.values())) and traffic.has_spare_witness(run, reports):
        observations = observe(run, reports, testing, TEST_POD_S, {}, sends=True)
    for name, observation in observations.items():
        if observation["skip_cause"] == "refused" and _requires_test_pod(run):  # since the preflight
            reason = check.not_checked(observation["results"])[NEW_POD]
            raise FormulaError(f"{name} was not changed, as {_without_test_pod(run, reason)}")
    return {node.name: observations.get(node.name) or Failed(silent.get(node.name, GONE)) for node in members}


def _has_no_traffic(observation: Observation) -> bool:
    passed = check.passed(observation["results"])
    return NEW_POD in passed and POD_TRAFFIC not in passed


def wait(
    run: Run, wave: Wave, timeout_s: float, is_blocked: Callable[[str], bool] = lambda name: False
) -> dict[str, GateVerdict]:
    """
    Wait until the nodes work as before, and return the verdict on each.

    If only pods are missing on a node, ``is_blocked`` is asked whether waiting for them is in vain.
    """
    pending, verdicts = [*wave], {member.name: GateVerdict() for member in wave}
    deadline, is_due = Deadline(timeout_s), waiting.every(REPEAT_S)
    traffic_deadline = Deadline(run.config["worker"]["ready_timeout_s"])  # once all else works. A boot may take much longer

    def is_awaited(member: NodeProgress) -> bool:
        verdict = verdicts[member.name]
        has_time = bool(verdict.skips) or not (deadline.is_over() or ignores(run, "node-gate", member.node))
        return has_time and verdict.may_improve and not (verdict.missing == {PODS} and is_blocked(member.name))

    for _ in waiting.repeatedly(POLL_S) if wave else ():
        verdicts |= _next_verdicts(run, pending, verdicts, deadline)
        pending = [member for member in pending if is_awaited(member)]
        if any(verdicts[member.name].missing - {*OF_TRAFFIC} for member in pending):
            traffic_deadline.restart()
        if not pending or traffic_deadline.is_over():
            break
        run.stop_if_requested()
        if is_due():
            run.say(f"Waiting for {pending[0].name}: {verdicts[pending[0].name].obstacle}")
    return {member.name: _conclude(run, member, verdicts[member.name]) for member in wave}


def _next_verdicts(run: Run, wave: Wave, earlier: Mapping[str, GateVerdict], deadline: Deadline) -> dict[str, GateVerdict]:
    """Observe the nodes once, and compare each with its baseline."""
    baselines = {member.name: member.trial["baseline"] for member in wave}
    reports = _vitals_after_boot(run, wave, min(deadline.left_s, REPEAT_S))
    testing = [name for name in baselines if _needs_test_pod(baselines[name], reports[name], earlier[name])]
    timeout_s = deadline.left_s
    if any(NEW_POD not in baselines[name]["checks"] for name in testing):  # that pod will get a sandbox, but may never run
        timeout_s = min(timeout_s, TEST_POD_S)
    try:
        observations, error = observe(run, reports, testing, timeout_s, baselines, sends=True), "its Node is gone"
    except FormulaError as exc:
        observations, error = {}, f"it cannot be checked ({exc})"
    verdicts = {}
    for member in wave:
        name = member.name
        if name in observations:
            verdicts[name] = judge(baselines[name], observations[name], member.trial["is_drained"], earlier[name])
        else:
            verdicts[name] = replace(earlier[name], losses={UNKNOWN: error}, unchecked={}, skips=0)
    return verdicts


def _vitals_after_boot(run: Run, wave: Wave, timeout_s: float) -> dict[str, Vitals]:
    """Return the reports of the machines, once one of them is no longer booting. Until then, the API has nothing to add."""
    for _ in waiting.attempts(timeout_s, POLL_S / 2):
        reports = vitals(run, [member.node for member in wave])
        if not all(_is_booting(member.trial["baseline"], reports[member.name]) for member in wave):
            break
    return reports


def _is_booting(before: Baseline, report: Vitals) -> bool:
    return report["boot_id"] not in ("", before["boot_id"]) and bool(node_gate.lost_checks(before, report["checks"]))


def _needs_test_pod(before: Baseline, report: Vitals, earlier: GateVerdict) -> bool:
    """Tell whether a node has yet to show that it starts pods as before, and is well enough to try."""
    had_test_pod = any(name in before["checks"] for name in OF_TEST_POD)
    return had_test_pod and not earlier.has_started_pod and not node_gate.lost_checks(before, report["checks"])


def _conclude(run: Run, member: NodeProgress, verdict: GateVerdict) -> GateVerdict:
    """Warn about what the last verdict on a node lets pass, and note in its trial what later checks start from."""
    name, baseline = member.name, member.trial["baseline"]
    member.trial["exits"] = verdict.exits
    if not verdict.losses:
        run.warnings += [f"{name}: not checked: {own} ({reason.rstrip('.')})." for own, reason in verdict.unchecked.items()]
        if verdict.restarted:
            run.warnings.append(f"{name}: the containers of {some(verdict.restarted)} were restarted.")
        # Otherwise each later check of this node would wait for the same traffic again.
        baseline["checks"] = [own for own in baseline["checks"] if own not in verdict.unchecked or own not in OF_TRAFFIC]
    elif ignores(run, "node-gate", member.node):
        run.warnings.append(f"{name}: {verdict.error}. That is ignored, as requested.")
        return replace(verdict, losses={})
    return verdict


def watch(run: Run, wave: Wave, began: float, timeout_s: float) -> dict[str, GateVerdict]:
    """Check nodes that have passed a second time, once the probes of their pods have had time to notice a failure."""
    wave = [member for member in wave if not ignores(run, "node-gate", member.node)]
    periods = [
        pod["probe_s"]
        for member in wave
        for pod in member.trial["baseline"]["pods"].values()
        if pod["stays"] or not member.trial["is_drained"]
    ]
    if (seconds := began + min(max(periods, default=0), MAX_WATCH_S) - time.monotonic()) <= 0:
        return {}
    run.say(f"Watching the pods of {some(member.name for member in wave)} for {seconds:.0f} s, until their probes have run.")
    waiting.pause(seconds)
    return wait(run, wave, timeout_s)


def vitals(run: Run, members: Sequence[Node], sends: bool = False) -> dict[str, Vitals]:
    """
    Return the health report of each machine. If a machine does not respond, its report has a kubelet error and no boot ID.

    With ``sends``, the machines also send packets from their running pods.
    """
    blank: Vitals = {"boot_id": "", "checks": {}, "sandbox_image": "", "pod_ranges": [], "exits": {}, "traffic": None}
    run.transport.silent -= {node.minion for node in members}  # a patch may have restarted the minion
    replies = jobs.read(run, members, jobs.QUESTION_S, remote.node.health(sends), Vitals)
    run.nodes.witnesses.images |= {name: report["sandbox_image"] for name, report in replies.results.items()}
    reports = replies.results | {name: blank | {"checks": {KUBELET: error}} for name, error in replies.errors.items()}
    return {node.name: reports[node.name] for node in members}


def observe(
    run: Run,
    reports: Mapping[str, Vitals],
    testing: Collection[str],
    timeout_s: float,
    baselines: Mapping[str, Baseline],
    sends: bool = False,
) -> dict[str, Observation]:
    """
    Add the API's view to the reports of machines, and update the inventory. A node without a Node is left out.

    Nodes in ``testing`` get a test pod. With ``sends``, its traffic is checked, too. Raises FormulaError.
    """
    names, observations = [*reports], dict[str, Observation]()
    timeout_s = min(max(timeout_s, TEST_POD_S), run.config["worker"]["ready_timeout_s"])
    for chunk in (names[start : start + CHUNK] for start in range(0, len(names), CHUNK)):
        images = {name: reports[name]["sandbox_image"] for name in chunk if name in testing}
        owners = {name: [*baselines[name]["workloads"]] for name in chunk if name in baselines}
        if sends and images:
            witnesses = _witnesses(run, names)
            found = jobs.ask(run, remote.api.observe(chunk, images | witnesses, owners, timeout_s, [*witnesses]))
            results = _send_and_delete(run, found, witnesses, baselines)
        else:
            found, results = jobs.ask(run, remote.api.observe(chunk, images, owners, timeout_s)), {}
        for name in (name for name in chunk if name in found):
            observations[name] = node_gate.observed(reports[name], found[name], results.get(name, {}))
            _update_inventory(run.nodes[name], reports[name], found[name])
    return observations


def _witnesses(run: Run, names: Collection[str]) -> dict[str, str]:
    """Choose the witnesses of these nodes, and return the image for the test pod of each."""
    witnesses, images = traffic.choose_witnesses(run, names), run.nodes.witnesses.images
    if unknown := [node for node in witnesses if node.name not in images]:
        vitals(run, unknown)
    return {node.name: images.get(node.name, "") for node in witnesses if node.minion not in run.transport.silent}


def _send_and_delete(
    run: Run, found: Mapping[str, ApiReport], witnesses: Collection[str], baselines: Mapping[str, Baseline]
) -> dict[str, Results]:
    try:
        return traffic.send(run, found, [run.nodes[name] for name in witnesses], baselines)
    finally:
        # Nothing depends on the deletion: a test pod ends by itself, and the next check deletes it then.
        if uids := [pod["uid"] for report in found.values() if (pod := report["test_pod"])]:
            jobs.start(run, remote.api.delete_test_pods(uids))


def _update_inventory(node: Node, machine: Vitals, api: ApiReport) -> None:
    # A test pod that has a sandbox may fail for its image, so that alone does not count against the node.
    node.api = api["node"] | {"probes": {name: error for name, error in api["checks"].items() if name in (SANDBOX, LOGS)}}
    if node.machine:
        node.machine["problems"] = node_health.failures(machine["checks"])


def _requires_test_pod(run: Run) -> bool:
    return {"node-gate", "test-pod"}.isdisjoint(run.config["rollout"]["ignore"])


def test_pod_error(run: Run) -> str:
    """Return an error if the API would refuse the test pod; "" otherwise. It is asked once for each survey, in a dry run."""
    ready = (node for node in run.nodes if node.is_ready and node.minion and not (node.error or node.is_unsynced))
    if run.nodes.test_pod_error is None and _requires_test_pod(run) and (witness := next(ready, None)):
        image = vitals(run, [witness])[witness.name]["sandbox_image"]
        run.nodes.test_pod_error = jobs.ask(run, remote.api.test_pod_error(witness.name, image))
    return _without_test_pod(run, run.nodes.test_pod_error) if run.nodes.test_pod_error else ""


def _without_test_pod(run: Run, reason: str) -> str:
    return (
        f"{reason.rstrip('.')}. Without that pod, a change after which no pod starts would reach every node. Let the API admit "
        f"it in kube-system (docs/node-changes.md). {override(run, 'test-pod')}"
    )
