"""
This module is the gate of a node: it observes the node before a change, and afterwards waits until the node works as before.

The first observation is the baseline. It is stored in a record, the trial, until the node has passed the gate. So a second run
cannot mistake the damage for the node's normal state.
"""

import math
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import cast

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run, Step, Stopped, error_of
from k8s_core.master.nodes import drain, inventory, jobs
from k8s_core.master.nodes.wording import by_reason, override, some
from k8s_core.model.config.node_schema import KUBELET
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes import node_gate, node_health, node_reports
from k8s_core.model.nodes.inventory import Node
from k8s_core.model.nodes.node_gate import Baseline, Observation
from k8s_core.model.nodes.node_health import LOGS, NEW_POD, SANDBOX, Impact
from k8s_core.model.nodes.node_reports import Vitals
from k8s_core.model.runs import operation
from k8s_core.model.runs.result import SEE_WARNING, Result
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

TEST_POD_S = 30  # the minimum time that a test pod gets to start, and the maximum while a baseline is taken
MAX_WATCH_S = 60  # the longest that the first node is watched, so that the probes of its pods have time to fail
OPERATOR_S = 60  # how long a Kubernetes operator gets to create the replacement of a drained pod
CHUNK = 10  # the number of nodes whose pods fit into one response


def is_ignored(run: Run) -> bool:
    return "node-gate" in run.config["rollout"]["ignore"]


def requires_test_pod(run: Run) -> bool:
    return not is_ignored(run) and "test-pod" not in run.config["rollout"]["ignore"]


def test_pod_error(run: Run) -> str:
    """Return an error if the API would refuse the test pod; "" otherwise. It is asked once for each survey, in a dry run."""
    ready = (node for node in run.nodes if node.is_ready and node.minion and not (node.error or node.is_unsynced))
    if run.nodes.test_pod_error is None and requires_test_pod(run) and (witness := next(ready, None)):
        image = vitals(run, [witness])[witness.name]["sandbox_image"]
        run.nodes.test_pod_error = jobs.ask(run, "test_pod_error", witness.name, image)["error"]
    return _without_test_pod(run, run.nodes.test_pod_error) if run.nodes.test_pod_error else ""


def _without_test_pod(run: Run, reason: str) -> str:
    return (
        f"{reason.rstrip('.')}. Without that pod, a change after which no pod starts would reach every node. Let the API admit "
        f"it in kube-system (docs/node-changes.md). {override(run, 'test-pod')}"
    )


def vitals(run: Run, members: Sequence[Node]) -> dict[str, Vitals]:
    """Return the health report of each machine. If a machine does not respond, its report has a kubelet error and no boot ID."""
    run.transport.silent -= {node.minion for node in members}  # a patch may have restarted the minion
    return {
        name: cast(Vitals, response)
        if node_reports.has_type(response, Vitals)
        else {"boot_id": "", "checks": {KUBELET: error_of(response)}, "sandbox_image": "", "pod_ranges": []}
        for name, response in jobs.call(run, members, jobs.QUESTION_S, "health").items()
    }


def observe(
    run: Run, reports: Mapping[str, Vitals], testing: Collection[str], timeout_s: float, baselines: Mapping[str, Baseline]
) -> dict[str, Observation]:
    """Add the API's view to the reports of machines, and update the inventory. Nodes in ``testing`` get a test pod."""
    names, observations = [*reports], dict[str, Observation]()
    timeout_s = min(max(timeout_s, TEST_POD_S), run.config["worker"]["ready_timeout_s"])
    for chunk in (names[start : start + CHUNK] for start in range(0, len(names), CHUNK)):
        images = {name: reports[name]["sandbox_image"] for name in chunk if name in testing}
        owners = {name: [*baselines[name]["workloads"]] for name in chunk if name in baselines}
        observations |= jobs.ask(run, "observe", chunk, images, owners, timeout_s)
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


def open_trials(run: Run, action: str, changes: Mapping[str, str], with_pod: bool) -> list[tuple[str, str]]:
    """Store the baselines of the nodes that are about to get ``changes``. Return what the gate will not check on each node."""
    reports = vitals(run, [run.nodes[name] for name in changes])
    errors = {name: reports.pop(name)["checks"].get(KUBELET, "") for name in changes if not reports[name]["boot_id"]}
    if errors and with_pod:
        raise FormulaError("\n".join([*by_reason(errors), "It was not changed. Run this again."]))
    testing = [name for name, report in reports.items() if with_pod and node_health.impact(report["checks"]) < Impact.DOWN]
    unchecked, observations = [], observe(run, reports, testing, TEST_POD_S, {})
    for name, observation in observations.items() if requires_test_pod(run) else ():
        if (reason := observation["skipped"].get(NEW_POD, "")).startswith(node_gate.REFUSED):  # since the preflight
            raise FormulaError(f"{name} was not changed, as {_without_test_pod(run, reason)}")
    for name, observation in observations.items():
        node, baseline = run.nodes[name], node_gate.baseline(observation)
        earlier = node.notes["trials"].get(action)
        if earlier and (earlier["has_begun"] or operation.is_fresh(earlier["observed"], time.time())):
            baseline = node_gate.merged(
                earlier["baseline"], baseline, earlier["has_begun"] and earlier["change"] == changes[name]
            )
        unchecked += [(name, text) for text in node_gate.unchecked(baseline, observation) if with_pod]
        node.notes["trials"][action] = {
            "baseline": baseline if with_pod else baseline | {"pods": {}},
            "observed": time.time(),
            "change": changes[name],
            "has_begun": action in node.trials,
            "is_drained": action in node.trials and node.trials[action]["is_drained"],
            "error": "",
        }
        inventory.save(run, node)
    return unchecked


def begin_trials(run: Run, action: str, members: Iterable[Node], drained: Collection[str] = ()) -> None:
    """Record that the action now changes these nodes, so that a later run checks them if this run ends early."""
    for node in members:
        if trial := node.notes["trials"].get(action):
            trial |= {"has_begun": True, "is_drained": trial["is_drained"] or node.name in drained}
            inventory.save(run, node)


def close_trials(run: Run, action: str, members: Iterable[Node]) -> None:
    """Delete the nodes' trials of this action."""
    for node in members:
        if node.notes["trials"].pop(action, None):
            inventory.save(run, node)


def fail_trials(run: Run, action: str, errors: Mapping[str, str]) -> None:
    """Record each node's error in its trial. An empty error clears an earlier one."""
    for name, error in errors.items():
        if trial := run.nodes[name].trials.get(action):
            trial["error"] = error
            inventory.save(run, run.nodes[name])


@dataclass
class GateVerdict:
    """Holds the gate's result for one node."""

    losses: dict[str, str] = field(default_factory=dict)  # by check, what worked before and fails now
    killed: list[str] = field(default_factory=list)  # the keys of the pods that the kubelet has killed; waiting cannot help them
    has_started_pod: bool = False
    skips: int = 0  # how often the test pod could not be tried

    @property
    def is_unfit(self) -> bool:
        """Tell whether the node must take no more pods."""
        return node_health.impact(self.losses) >= Impact.UNFIT

    @property
    def error(self) -> str:
        """Describe the first failed check, and the pods that were lost."""
        texts = [*[*self.losses.values()][:1], self.losses.get(node_gate.PODS, "")]
        return "; ".join(dict.fromkeys(text.rstrip(".") for text in texts if text))


def wait(run: Run, action: str, members: Iterable[Node], timeout_s: float, may_stop: bool = True) -> dict[str, GateVerdict]:
    """Wait until the nodes that have a trial of this action work as before, and return the verdict on each node."""
    pending = [node for node in members if action in node.trials]
    verdicts = {node.name: GateVerdict() for node in pending}
    deadline, is_due = Deadline(0 if is_ignored(run) else timeout_s), waiting.every(drain.REPEAT_S)
    for _ in waiting.repeatedly(drain.POLL_S) if pending else ():
        _judge(run, action, pending, verdicts, deadline.left_s)
        pending = [
            node
            for node in pending
            for verdict in [verdicts[node.name]]
            if (verdict.losses or verdict.skips == 1) and not verdict.killed
        ]
        if deadline.is_over():
            pending = [node for node in pending if not verdicts[node.name].losses]
        if not pending:
            break
        if may_stop:
            run.stop_if_requested()
        if (error := verdicts[pending[0].name].error) and is_due():
            run.say(f"Waiting for {pending[0].name}: {error}")
    for name, verdict in verdicts.items():
        if verdict.losses and is_ignored(run):
            run.warnings.append(f"{name}: {verdict.error}. That is ignored, as requested.")
            verdict.losses = {}
    return verdicts


def watch(run: Run, action: str, verdicts: dict[str, GateVerdict], began: float, timeout_s: float) -> None:
    """Check the nodes that have passed a second time, after the probes of their pods have had time to notice a failure."""
    members = [run.nodes[name] for name, verdict in verdicts.items() if not verdict.losses]
    trials = [node.trials[action] for node in members]
    periods = [
        pod["probe_s"]
        for trial in trials
        for pod in trial["baseline"]["pods"].values()
        if pod["stays"] or not trial["is_drained"]
    ]
    if (seconds := began + min(max(periods, default=0), MAX_WATCH_S) - time.monotonic()) > 0 and not is_ignored(run):
        run.say(f"Watching the pods of {some(node.name for node in members)} for {seconds:.0f} s, until their probes have run.")
        waiting.pause(seconds)
        verdicts |= wait(run, action, members, timeout_s, may_stop=False)


def _judge(run: Run, action: str, members: Sequence[Node], verdicts: Mapping[str, GateVerdict], timeout_s: float) -> None:
    """Observe the nodes once, compare each with its baseline, and update ``verdicts``."""
    baselines, reports = {node.name: node.trials[action]["baseline"] for node in members}, vitals(run, members)
    testing = [
        name
        for name, before in baselines.items()
        if NEW_POD in before["checks"]
        and not verdicts[name].has_started_pod
        and not any(map(reports[name]["checks"].get, before["checks"]))
    ]
    try:
        observations, missing = observe(run, reports, testing, timeout_s, baselines), "its Node is gone"
    except FormulaError as exc:
        observations, missing = {}, f"it cannot be checked ({exc})"
    for node in members:
        verdict, before = verdicts[node.name], baselines[node.name]
        if not (after := observations.get(node.name)):
            verdict.losses = {node_gate.UNKNOWN: missing}
            continue
        if verdict.has_started_pod:
            after["checks"][LOGS] = ""
        verdict.losses = node_gate.losses(before, after, node.trials[action]["is_drained"])
        verdict.killed = node_gate.killed(before, after) if node_gate.PODS in verdict.losses else []
        verdict.has_started_pod |= after["checks"].get(NEW_POD) == "" and LOGS not in verdict.losses
        verdict.skips = verdict.skips + 1 if NEW_POD in after["skipped"] and not verdict.losses else 0
        if verdict.skips > 1:
            run.warnings.append(f"{node.name}: not checked: {NEW_POD} ({after['skipped'][NEW_POD].rstrip('.')}).")
        if not verdict.losses and (names := node_gate.restarted(before, after)):
            run.warnings.append(f"{node.name}: the containers of {some(names)} were restarted.")


def forget_killed(run: Run, action: str, verdicts: Mapping[str, GateVerdict]) -> None:
    """Take the pods that can never return out of the baselines, once their loss has been acted on."""
    for name, verdict in verdicts.items():
        for key in verdict.killed:
            del run.nodes[name].trials[action]["baseline"]["pods"][key]


@dataclass(frozen=True)
class AwaitWorkloads(Step):
    """Waits until the workloads that had pods on drained nodes are as ready as before."""

    action: str
    members: Sequence[Node]
    is_required: bool = True  # False: it waits only briefly, and warns
    part, changes_machines = "drain", True

    @property
    def concerns(self) -> str:
        return some(node.name for node in self.members)

    def execute(self, run: Run) -> Result:
        timeout_s = min(run.config["worker"]["drain_timeout_s"], math.inf if self.is_required else TEST_POD_S)
        trials = [node.notes["trials"].get(self.action) for node in self.members]
        # The gate checks a DaemonSet's pod on this node, and its pods on other nodes say nothing about this node.
        before = {
            key: workload
            for trial in trials
            if trial
            for key, workload in trial["baseline"]["workloads"].items()
            if "/DaemonSet/" not in key
        }
        if not before or is_ignored(run):
            return Result("Nothing to wait for.")
        names, lines = some(node.name for node in self.members), list[str]()

        early = Deadline(min(OPERATOR_S, timeout_s / 2))

        def shortfalls() -> list[str]:
            lines[:] = node_gate.shortfalls(before, jobs.ask(run, "readiness", [*before]), not early.is_over()).values()
            return [f"{names}: {line}." for line in lines]

        def advice() -> str:
            reasons = []
            with suppress(FormulaError):  # the reason is gone once the node takes pods again
                reasons = [f"{reason}." for reason in jobs.ask(run, "unscheduled", [*before]).values()]
            return "\n".join([
                *reasons,
                f"The drained pods were not replaced within {timeout_s:g} s ({PILLAR}:worker:drain_timeout_s), so no other node "
                f"is drained. Fix that, and run this again. {override(run, 'node-gate')}",
                "  Next: kubectl get pods --all-namespaces -o wide",
            ])  # fmt: skip

        try:
            drain.wait_until(run, shortfalls, Deadline(timeout_s), advice)
        except FormulaError as exc:
            if self.is_required or not lines or isinstance(exc, Stopped):
                raise
            text = f"{names}: since its {self.action}, {some(lines)}. Fix that, and run this again. {override(run, 'node-gate')}"
            return Result(SEE_WARNING, warnings=[text], pending=f"has not brought the workloads of {names} back")
        finally:
            fail_trials(run, self.action, {node.name: some(lines) for node in self.members if lines})
        return Result("They are as ready as before.")
