"""
This module is the gate of a node: it observes the node before a change, and afterwards waits until the node works as before.

The first observation is the baseline, which the node's trial stores.
"""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import ignores, override, some
from k8s_core.master.roll import drain, traffic
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.nodes import node_gate, node_health
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_gate import Baseline, Observation
from k8s_core.model.nodes.node_health import LOGS, NEW_POD, OF_TRAFFIC, POD_TRAFFIC, SANDBOX, SERVICES, Impact, has_passed
from k8s_core.model.nodes.node_reports import Vitals
from k8s_core.model.nodes.trial import Trial
from k8s_core.model.nodes.verdict import GateVerdict
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

TEST_POD_S = 30  # the minimum time that a test pod gets to start, and the maximum while a baseline is taken
MAX_WATCH_S = 60  # the longest that the first node is watched, so that the probes of its pods have time to fail
GONE = "its Node was deleted during this run."
CHUNK = 10  # the number of nodes whose pods fit into one response


def requires_test_pod(run: Run) -> bool:
    return {"node-gate", "test-pod"}.isdisjoint(run.config["rollout"]["ignore"])


def test_pod_error(run: Run) -> str:
    """Return an error if the API would refuse the test pod; "" otherwise. It is asked once for each survey, in a dry run."""
    ready = (node for node in run.nodes if node.is_ready and node.minion and not (node.error or node.is_unsynced))
    if run.nodes.test_pod_error is None and requires_test_pod(run) and (witness := next(ready, None)):
        image = vitals(run, [witness])[witness.name]["sandbox_image"]
        run.nodes.test_pod_error = jobs.ask(run, remote.api.test_pod_error(witness.name, image))
    return _without_test_pod(run, run.nodes.test_pod_error) if run.nodes.test_pod_error else ""


def _without_test_pod(run: Run, reason: str) -> str:
    return (
        f"{reason.rstrip('.')}. Without that pod, a change after which no pod starts would reach every node. Let the API admit "
        f"it in kube-system (docs/node-changes.md). {override(run, 'test-pod')}"
    )


def vitals(run: Run, members: Sequence[Node], sends: bool = False) -> dict[str, Vitals]:
    """
    Return the health report of each machine. If a machine does not respond, its report has a kubelet error and no boot ID.

    With ``sends``, the machines also send packets from their running pods.
    """
    blank: Vitals = {"boot_id": "", "checks": {}, "sandbox_image": "", "pod_ranges": [], "exits": {}, "traffic": None}
    run.transport.silent -= {node.minion for node in members}  # a patch may have restarted the minion
    replies = jobs.read(run, members, jobs.QUESTION_S, remote.node.health(sends), Vitals)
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
    Add the API's view to the reports of machines, and update the inventory.

    Nodes in ``testing`` get a test pod. With ``sends``, its traffic is checked, too.
    """
    names, observations = [*reports], dict[str, Observation]()
    timeout_s = min(max(timeout_s, TEST_POD_S), run.config["worker"]["ready_timeout_s"])
    for chunk in (names[start : start + CHUNK] for start in range(0, len(names), CHUNK)):
        images = {name: reports[name]["sandbox_image"] for name in chunk if name in testing}
        owners = {name: [*baselines[name]["workloads"]] for name in chunk if name in baselines}
        if not (sends and images):
            observations |= jobs.ask(run, remote.api.observe(chunk, images, owners, timeout_s))
            continue
        witnesses = _witnesses(run, names)
        images |= {node.name: node.testimony.image or "" for node in witnesses}
        try:
            found = jobs.ask(run, remote.api.observe(chunk, images, owners, timeout_s, [node.name for node in witnesses]))
            traffic.send(run, found, witnesses, baselines)
        finally:
            with suppress(FormulaError):  # they end by themselves, and the next check deletes them
                jobs.ask(run, remote.api.delete_test_pods())
        observations |= {name: found[name] for name in chunk if name in found}
    for name, observation in observations.items():
        node, report = run.nodes[name], reports[name]
        # A test pod that has a sandbox may fail for its image, so that alone does not count against the node.
        probes = {check: error for check, error in observation["checks"].items() if check in (SANDBOX, LOGS)}
        node.api, observation["checks"] = observation["node"] | {"probes": probes}, report["checks"] | observation["checks"]
        if node.machine:
            node.machine["problems"] = node_health.failures(report["checks"])
        if report["boot_id"] != node.api["boot_id"] and not report["checks"].get(KUBELET):
            observation["checks"][KUBELET] = "its kubelet has not reported since the boot"
    return observations


def _witnesses(run: Run, names: Collection[str]) -> list[Node]:
    """Choose the nodes at the other end of the traffic of these nodes, and ask for the images of their test pods."""
    witnesses = traffic.candidates(run, names)[: traffic.WITNESSES]
    if unknown := [node for node in witnesses if node.testimony.image is None]:
        for name, report in vitals(run, unknown).items():
            run.nodes[name].testimony.image = report["sandbox_image"]
    return [node for node in witnesses if node.minion not in run.transport.silent]


class OnTrial(Protocol):
    """Is a node with the trial by which the gate judges it."""

    @property
    def name(self) -> str: ...

    @property
    def node(self) -> Node: ...

    @property
    def trial(self) -> Trial: ...


def before_change(run: Run, members: Sequence[Node], has_test_pod: bool) -> dict[str, Observation | Failed]:
    """Observe the nodes that are about to get a change. One that is silent or has no Node fails. Raises FormulaError."""
    reports = vitals(run, members)
    silent = {name: reports.pop(name)["checks"].get(KUBELET, "") for name in [*reports] if not reports[name]["boot_id"]}
    testing = [name for name in reports if has_test_pod and node_health.impact(reports[name]["checks"]) < Impact.DOWN]
    observations = observe(run, reports, testing, TEST_POD_S, {}, sends=True)
    unheard = [name for name, own in observations.items() if own["test_pod"] and not has_passed(own["checks"], POD_TRAFFIC)]
    if unheard and len(traffic.candidates(run, reports)) > traffic.WITNESSES:  # the fault may be that of the first witnesses
        observations = observe(run, reports, testing, TEST_POD_S, {}, sends=True)
    for name, observation in observations.items() if requires_test_pod(run) else ():
        if observation["skip_cause"] == "refused":  # since the preflight
            raise FormulaError(f"{name} was not changed, as {_without_test_pod(run, observation['skipped'][NEW_POD])}")
    return {node.name: observations.get(node.name) or Failed(silent.get(node.name, GONE)) for node in members}


def wait(
    run: Run,
    turns: Sequence[OnTrial],
    timeout_s: float,
    may_stop: bool = True,
    is_blocked: Callable[[str], bool] = lambda name: False,
) -> dict[str, GateVerdict]:
    """
    Wait until the nodes work as before, and return the verdict on each.

    If only pods are missing on a node, ``is_blocked`` is asked whether waiting for them is in vain.
    """
    pending, verdicts = [*turns], {turn.name: GateVerdict() for turn in turns}
    ignored = {turn.name for turn in turns if ignores(run, "node-gate", turn.node)}
    deadline, is_due = Deadline(timeout_s), waiting.every(drain.REPEAT_S)
    patience = Deadline(run.config["worker"]["ready_timeout_s"])  # for traffic, once all else works. A boot may take much longer
    for _ in waiting.repeatedly(drain.POLL_S) if pending else ():
        _judge(run, pending, verdicts, deadline.left_s)
        pending = [
            turn
            for turn in pending
            for verdict in [verdicts[turn.name]]
            if (not (deadline.is_over() or turn.name in ignored or verdict.killed) if verdict.losses else verdict.skips == 1)
            if not (verdict.losses.keys() == {node_gate.PODS} and is_blocked(turn.name))
        ]
        if any(not verdicts[turn.name].losses or verdicts[turn.name].losses.keys() - {*OF_TRAFFIC} for turn in pending):
            patience.restart()
        if not pending or patience.is_over():
            break
        if may_stop:
            run.stop_if_requested()
        if (error := verdicts[pending[0].name].error) and is_due():
            run.say(f"Waiting for {pending[0].name}: {error}")
    for turn in turns:
        name, verdict, baseline = turn.name, verdicts[turn.name], turn.trial["baseline"]
        if verdict.is_excused:
            run.warnings += [f"{name}: not checked: {check} ({verdict.excuses[check]})." for check in verdict.losses]
            baseline["checks"] = [check for check in baseline["checks"] if check not in verdict.losses]
            verdict.losses = {}
        if verdict.losses and name in ignored:
            run.warnings.append(f"{name}: {verdict.error}. That is ignored, as requested.")
            verdict.losses = {}
    return verdicts


def watch(run: Run, turns: Sequence[OnTrial], verdicts: dict[str, GateVerdict], began: float, timeout_s: float) -> None:
    """Check the nodes that have passed a second time, after the probes of their pods have had time to notice a failure."""
    turns = [turn for turn in turns if not (verdicts[turn.name].losses or ignores(run, "node-gate", turn.node))]
    periods = [
        pod["probe_s"]
        for turn in turns
        for pod in turn.trial["baseline"]["pods"].values()
        if pod["stays"] or not turn.trial["is_drained"]
    ]
    if (seconds := began + min(max(periods, default=0), MAX_WATCH_S) - time.monotonic()) > 0:
        run.say(f"Watching the pods of {some(turn.name for turn in turns)} for {seconds:.0f} s, until their probes have run.")
        waiting.pause(seconds)
        verdicts |= wait(run, turns, timeout_s, may_stop=False)


def _judge(run: Run, turns: Sequence[OnTrial], verdicts: Mapping[str, GateVerdict], timeout_s: float) -> None:
    """Observe the nodes once, compare each with its baseline, and update ``verdicts``."""
    baselines, reports = {turn.name: turn.trial["baseline"] for turn in turns}, vitals(run, [turn.node for turn in turns])
    testing = [
        name
        for name, before in baselines.items()
        if {*node_gate.OF_TEST_POD} & {*before["checks"]}
        and not verdicts[name].has_started_pod
        and not any(map(reports[name]["checks"].get, before["checks"]))
    ]
    if any(NEW_POD not in baselines[name]["checks"] for name in testing):  # that pod will get a sandbox, but may never run
        timeout_s = min(timeout_s, TEST_POD_S)
    try:
        observations, missing = observe(run, reports, testing, timeout_s, baselines, sends=True), "its Node is gone"
    except FormulaError as exc:
        observations, missing = {}, f"it cannot be checked ({exc})"
    for turn in turns:
        verdict, before, is_drained = verdicts[turn.name], baselines[turn.name], turn.trial["is_drained"]
        if not (after := observations.get(turn.name)):
            verdict.losses = {node_gate.UNKNOWN: missing}
            continue
        if verdict.has_started_pod:
            after["checks"][LOGS] = ""
        untried = {*OF_TRAFFIC} & {*before["checks"]} - after["checks"].keys() if after["test_pod"] else set()
        reasons = {check: reason for check, reason in after["skipped"].items() if check in OF_TRAFFIC}
        gaps = dict.fromkeys(untried, reasons.get(SERVICES) or reasons.get(POD_TRAFFIC) or "no echo request passes")
        verdict.excuses = gaps | reasons
        after["checks"] |= gaps
        turn.trial["exits"] = reports[turn.name]["exits"]
        verdict.losses = node_gate.losses(before, after, is_drained)
        verdict.lost = [key for key, _ in node_gate.lost_pods(before, after, is_drained)]
        verdict.killed = node_gate.killed(before, after) if node_gate.PODS in verdict.losses else []
        has_started = has_passed(after["checks"], NEW_POD if NEW_POD in before["checks"] else SANDBOX)
        verdict.has_started_pod |= has_started and verdict.losses.keys().isdisjoint((LOGS, *OF_TRAFFIC))
        verdict.skips = verdict.skips + 1 if NEW_POD in after["skipped"] and not verdict.losses else 0
        if verdict.skips > 1:
            run.warnings.append(f"{turn.name}: not checked: {NEW_POD} ({after['skipped'][NEW_POD].rstrip('.')}).")
        if not verdict.losses and (names := node_gate.restarted(before, after)):
            run.warnings.append(f"{turn.name}: the containers of {some(names)} were restarted.")


def forget_killed(turns: Mapping[str, OnTrial], verdicts: Mapping[str, GateVerdict]) -> None:
    """Take the pods that can never return out of the baselines, once their loss has been acted on."""
    for name, verdict in verdicts.items():
        for key in verdict.killed:
            turns[name].trial["baseline"]["pods"].pop(key, None)
