"""This module waits for drained workloads."""

import collections
import math
from collections.abc import Sequence
from dataclasses import dataclass

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.engine.step import Run, Step, Stopped
from k8s_core.master.minions import remote
from k8s_core.master.nodes import jobs
from k8s_core.master.nodes.wording import ignores, override, some
from k8s_core.master.roll import drain
from k8s_core.master.roll.gate import TEST_POD_S
from k8s_core.master.roll.trials import Turn
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.nodes import node_gate
from k8s_core.model.nodes.drain import WorkloadKey
from k8s_core.model.nodes.node_gate import Baseline
from k8s_core.model.runs.result import SEE_WARNING, Result
from k8s_core.system.waiting import Deadline

OPERATOR_S = 60


def _taken(baseline: Baseline) -> collections.Counter[str]:
    """Count the ready pods that a drain takes, by workload. If the baseline has dropped a workload's pods, it may be all."""
    counts = collections.Counter(pod["workload"] for pod in baseline["pods"].values())
    return collections.Counter({key: counts[key] or own["ready"] for key, own in baseline["workloads"].items()})


@dataclass(frozen=True)
class AwaitWorkloads(Step):
    """Waits until the workloads that had pods on drained nodes are as ready as before."""

    turns: Sequence[Turn]
    is_required: bool = True  # False: it waits only briefly, and warns
    part, changes_machines = "drain", True

    @property
    def concerns(self) -> str:
        return some(turn.name for turn in self.turns)

    def execute(self, run: Run) -> Result:
        timeout_s = min(run.config["worker"]["drain_timeout_s"], math.inf if self.is_required else TEST_POD_S)
        turns = [turn for turn in self.turns if not ignores(run, "node-gate", turn.node)]
        # The gate checks a DaemonSet's pod on this node, and its pods on other nodes say nothing about this node.
        workloads = {key: own for turn in turns for key, own in turn.trial["baseline"]["workloads"].items()}
        before = {key: own for key, own in workloads.items() if WorkloadKey.parse(key).kind != "DaemonSet"}
        if not before:
            return Result("Nothing to wait for.")
        taken = sum((_taken(turn.trial["baseline"]) for turn in turns), collections.Counter[str]())
        early, short, awaited = Deadline(min(OPERATOR_S, timeout_s / 2)), dict[str, str](), len(before)

        def owners() -> list[Turn]:
            return [turn for turn in turns if short.keys() & turn.trial["baseline"]["workloads"].keys()]

        def shortfalls() -> list[str]:
            present = jobs.ask(run, remote.api.readiness([*before]))
            short.clear()
            short.update(node_gate.shortfalls(before, present, not early.is_over()))
            # If even the pods that were not moved have failed, the fault is the workload's, and there is nothing left to spare.
            for key in [
                key for key in short if early.is_over() and not present[key]["ready"] and taken[key] < before[key]["ready"]
            ]:
                run.warnings.append(f"{short.pop(key)}, also on the nodes that were not drained. The roll goes on.")
                del before[key]
            return [f"{some(turn.name for turn in owners())}: {line}." for line in short.values()]

        def advice() -> str:
            reasons = []
            with suppress(FormulaError):  # the reason is gone once the node takes pods again
                reasons = [f"{reason}." for reason in jobs.ask(run, remote.api.unscheduled([*before])).values()]
            return "\n".join([
                *reasons,
                f"The drained pods were not replaced within {timeout_s:g} s ({PILLAR}:worker:drain_timeout_s), so no other node "
                f"is drained. Fix that, and run this again. {override(run, 'node-gate', [turn.name for turn in owners()])}",
                "  Next: kubectl get pods --all-namespaces -o wide",
            ])  # fmt: skip

        try:
            drain.wait_until(run, shortfalls, Deadline(timeout_s), advice)
        except FormulaError as exc:
            if self.is_required or not short or isinstance(exc, Stopped):
                raise
            names = [turn.name for turn in owners()]
            text = f"{some(names)}: since its {turns[0].action}, {some(short.values())}. Fix that, and run this again."
            pending = f"has not brought the workloads of {some(names)} back"
            return Result(SEE_WARNING, warnings=[f"{text} {override(run, 'node-gate', names)}"], pending=pending)
        finally:
            for turn in (turn for turn in owners() if turn.is_open):
                turn.record(run, some(short.values()))
        return Result(SEE_WARNING if len(before) < awaited else "They are as ready as before.")
