"""This module has the steps of a rolling reboot, and the record of progress from which an interrupted reboot resumes."""

import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import Any, cast

from k8s_core.errors import FormulaError
from k8s_core.master.controllers.steps import options
from k8s_core.master.engine import operations
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.nodes import drain, jobs
from k8s_core.model.nodes.node_reports import BootStatus
from k8s_core.model.runs import operation
from k8s_core.model.runs.operation import Data, Operation, OperationKind, RebootSelection
from k8s_core.model.runs.request import Request, command
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import clock, messages
from k8s_core.system import waiting

POLL_S, CONTACT_S = 1, 4


@dataclass
class RebootProgress:
    """Records how far a rolling reboot is. It is stored as the data of the unfinished operation."""

    selection: RebootSelection = field(default_factory=lambda: cast(RebootSelection, {}))
    nodes: list[str] = field(default_factory=list)  # the machines, in the order of their reboots
    boot_ids: dict[str, str] = field(default_factory=dict)  # the former boot ID of each machine that was told to reboot
    done: list[str] = field(default_factory=list)
    times: dict[str, float] = field(default_factory=dict)  # when a machine was told to reboot, or was done

    @classmethod
    def of(cls, unfinished: Operation | None) -> "RebootProgress":
        stored: Mapping[str, Any] = unfinished.data if unfinished else {}
        return cls(**{name: stored[name] for name, empty in asdict(cls()).items() if isinstance(stored.get(name), type(empty))})

    def save(self, run: Run) -> None:
        earlier = (
            run.operation
            or operations.find(run, OperationKind.REBOOT)
            or Operation(OperationKind.REBOOT, "reboot", "", began=time.time())
        )
        # If not, this run only recovers the machine at which the earlier run ended.
        is_resumed = self.selection == selection(run.request)
        run.operation = replace(
            earlier, command=_command(run.request) if is_resumed else earlier.command, data=cast(Data, asdict(self))
        )
        operations.save(run, run.operation)

    @property
    def remaining(self) -> list[str]:
        return [minion for minion in self.nodes if minion not in self.done]

    @property
    def interrupted(self) -> list[str]:
        """Return the machines that were told to reboot and are not done yet."""
        return [minion for minion in self.remaining if minion in self.boot_ids]

    def is_stale(self, now: float) -> bool:
        return not operation.is_fresh(max(self.times.values(), default=0), now)

    def when(self, minion: str) -> str:
        """Return a machine's name for a message, with the time of its reboot if that is known."""
        return f"{minion} ({clock.timestamp(self.times[minion])})" if minion in self.times else minion


def selection(request: Request) -> RebootSelection:
    """Return the arguments that a request must share with an unfinished reboot to resume it."""
    return {"nodes": sorted({*request.reboot.nodes}), "sls": [*request.reboot.sls], "if_required": request.reboot.if_required}


def _command(request: Request) -> str:
    wanted = request.reboot
    timeout_s = None if wanted.timeout_s in (0, type(wanted).timeout_s) else wanted.timeout_s
    lists = {"nodes": ",".join(wanted.nodes), "sls": ",".join(wanted.sls)}
    return command(request, "reboot", **lists, if_required=wanted.if_required or None, timeout_s=timeout_s)


@dataclass(frozen=True)
class CheckRestartable(Step):
    title: str = "Check that the cluster would survive a reboot"
    part = "health"

    def execute(self, run: Run) -> Result:
        names = list(run.config["controllers"])
        responses = dict.fromkeys(names, "no response") | run.transport.call(names, "k8s_reboot.problems")
        problems = {minion: response if isinstance(response, list) else [str(response)] for minion, response in responses.items()}
        if errors := messages.grouped(problems):
            raise FormulaError("\n".join([*errors, f"Fix that before a reboot.\n  Next: {command(run.request, 'status')}"]))
        return Result("Passed.")


@dataclass(frozen=True)
class ApplyOwn(jobs.ApplyOnNodes):
    """Applies the operator's own SLS, which are not part of the formula."""

    prefix = ""


@dataclass(frozen=True)
class RebootStep(Step):
    """Is the base class of the steps that concern one machine of a rolling reboot."""

    minion: str
    progress: RebootProgress
    part = "reboot"

    def await_boot(self, run: Run) -> bool:
        """
        Wait until the machine responds and no reboot is under way, and return whether it has rebooted.

        If the machine has not rebooted, its components are started again.
        """
        transport, timeout_s = run.transport, run.request.reboot.timeout_s
        deadline = run.deadline(timeout_s)
        for _ in deadline.attempts(POLL_S):
            # The transport would skip a minion that it knows as silent, and wait long for a minion that it knows as alive.
            transport.silent.discard(self.minion)
            transport.alive.discard(self.minion)
            contact_s = max(CONTACT_S, transport.opts.get("timeout", 0) / 3)  # or a slow minion would never count as back
            responses = transport.call(
                [self.minion], "k8s_reboot.status", activity="boot", timeout_s=contact_s, give_up=deadline.is_over
            )
            response = responses.get(self.minion)
            if isinstance(response, dict) and not response["pending"]:
                break
        else:
            transport.silent.add(self.minion)
            run.stop_if_requested()
            state = "It is still shutting down" if isinstance(response, dict) else response or "Its minion does not respond"
            raise FormulaError(
                f"{self.minion} did not return within {timeout_s} s. {str(state).rstrip('.')}. Check its console. "
                "No other machine is rebooted until it is ready."
            )
        if cast(BootStatus, response)["boot_id"] != self.progress.boot_ids[self.minion]:
            return True
        _start(run, self.minion)
        del self.progress.boot_ids[self.minion]
        self.progress.save(run)
        return False


@dataclass(frozen=True)
class Reboot(RebootStep):
    """Reboots a machine, and waits until it is back with a new boot ID."""

    changes_machines = True

    def execute(self, run: Run) -> Result:
        minion = self.minion
        if run.test:
            self.progress.boot_ids[minion] = ""  # for the summary; a test run saves nothing
            return Result(f"{minion} would be rebooted.", Outcome.PLANNED, changes={minion: "reboot"})
        with run.transport.limited(jobs.QUESTION_S):
            boot_id = self.progress.boot_ids[minion] = run.call(minion, "k8s_reboot.status", dict)["boot_id"]
        self.progress.times[minion] = time.time()
        self.progress.save(run)
        # A response may be lost in the shutdown, so only the boot id tells what has happened.
        if minion in run.config["controllers"]:
            responses = run.transport.call(
                [minion], "k8s_reboot.begin", boot_id, options(run.config).pillar(), activity="shut down gracefully"
            )
        else:
            with run.transport.limited(jobs.change_s(run)):
                responses = run.transport.call([minion], "k8s_node.reboot", boot_id)
        if (response := responses.get(minion, True)) is not True:
            raise FormulaError(f"{minion} was not rebooted: {str(response).removeprefix('ERROR: ')}")
        drain.keep_cordoned(run)
        began = time.monotonic()
        if not self.await_boot(run):
            raise FormulaError(
                f"{minion} did not reboot, and its components were started again. See `journalctl -u kubernetes-reboot` there."
            )
        return Result(f"It is back with a new boot id after {time.monotonic() - began:.0f} s.", changes={minion: "reboot"})


@dataclass(frozen=True)
class Recover(RebootStep):
    """Waits for the machine at which an earlier run ended, and starts its components if it has not rebooted."""

    changes_machines = True

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result(f"{self.minion} would be waited for, and its components started.", Outcome.PLANNED)
        return Result("It has rebooted." if self.await_boot(run) else "It has not rebooted, and its components were started.")


@dataclass(frozen=True)
class StartComponents(Step):
    """Starts the components of the machine at which a reboot is abandoned."""

    minion: str
    part = "reboot"

    def execute(self, run: Run) -> Result:
        status = run.transport.call([self.minion], "k8s_reboot.status").get(self.minion)
        if not isinstance(status, dict):
            return Result("Not known.", warnings=[f"{self.minion} does not respond, so it stays as it is. Check its console."])
        if status["pending"]:
            raise FormulaError(f"{self.minion} is still shutting down. Run this again when it is back.")
        _start(run, self.minion)
        return Result(f"The components of {self.minion} are started.")


def _start(run: Run, minion: str) -> None:
    """Start the components of a controller. A worker needs no start, because nothing is stopped there before a reboot."""
    if minion in run.config["controllers"]:
        run.call(minion, "k8s_reboot.start", bool)


@dataclass(frozen=True)
class Settle(RebootStep):
    """Waits until a rebooted controller takes requests. Admission and load balancers need a moment after the gate."""

    def execute(self, run: Run) -> Result:
        if not run.test:
            run.call(self.minion, "k8s_reboot.settle", bool)
            waiting.pause(run.config["rollout"]["turn"]["settle_s"])
        return Result("Passed.")


@dataclass(frozen=True)
class MarkDone(RebootStep):
    """Records that a machine is done, so that a resumed reboot skips it."""

    def execute(self, run: Run) -> Result:
        self.progress.done.append(self.minion)
        self.progress.times.setdefault(self.minion, time.time())
        if not run.test:
            self.progress.save(run)
        return Result("Noted.")


@dataclass(frozen=True)
class Finish(Step):
    """Summarizes which machines were rebooted, and which were not."""

    progress: RebootProgress
    earlier: dict[str, str]  # the boot IDs of the machines that an earlier run has rebooted
    part = "reboot"

    def execute(self, run: Run) -> Result:
        progress, groups = self.progress, dict[str, list[str]]()
        unreached = {node.minion for node in run.nodes if node.error}
        for minion in progress.nodes:
            if minion not in progress.boot_ids and minion in unreached:
                groups.setdefault("Did not reach", []).append(minion)
            elif minion not in progress.boot_ids:
                groups.setdefault("No reboot is required on", []).append(minion)
            elif self.earlier.get(minion) == progress.boot_ids[minion]:
                groups.setdefault("An earlier run rebooted", []).append(progress.when(minion))
            else:
                groups.setdefault("Would reboot" if run.test else "Rebooted", []).append(minion)
        summary = " ".join(f"{label} {', '.join(names)}." for label, names in groups.items())
        return Result(summary, summary=summary)
