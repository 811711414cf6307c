"""This module has the steps of a rolling reboot."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from k8s_core.errors import FormulaError
from k8s_core.master.actions import corrections
from k8s_core.master.actions.reboot_progress import MachineProgress, RebootProgress
from k8s_core.master.controllers.steps import options
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.minions.remote import Replies
from k8s_core.master.nodes import aside, jobs
from k8s_core.master.nodes.wording import leave_out, some, subject
from k8s_core.master.roll import trials
from k8s_core.model.nodes.check import Failed
from k8s_core.model.nodes.node_reports import BootStatus
from k8s_core.model.nodes.progress import Wave, outcome
from k8s_core.model.runs.request import command
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.model.util import messages
from k8s_core.system import waiting

POLL_S, CONTACT_S = 1, 4


@dataclass(frozen=True)
class CheckRestartable(Step):
    title: str = "Check that the cluster would survive a reboot"
    part = "health"

    def execute(self, run: Run) -> Result:
        replies = run.transport.ask(run.config["controllers"], remote.operation.reboot_problems())
        problems = replies.results | {minion: [error] for minion, error in replies.errors.items()}
        if errors := messages.grouped(problems):
            raise FormulaError("\n".join([*errors, f"Fix that before a reboot.\n  Next: {command(run.request, 'status')}"]))
        return Result("Passed.")


@dataclass(frozen=True)
class ApplyOwn(jobs.ApplyOnNodes):
    """Applies the operator's own SLS, which are not part of the formula. A worker on which a state fails leaves its wave."""

    wave: Wave = field(kw_only=True)
    progress: RebootProgress = field(kw_only=True)
    prefix = ""

    def execute(self, run: Run) -> Result:
        for member in self.wave:
            trials.begin(run, member)
        if not run.test:
            self._begin(run)
        result, errors = self.tolerantly(run)
        run.kept(aside.AsideList).patched.update(member.name for member in self.wave if member.node.minion not in errors)
        is_invalid = any(isinstance(response, list) for response in result.responses.values())  # it does not render
        if not errors or is_invalid or run.test or self.machines[0] in run.config["controllers"]:
            return result
        for member in (member for member in self.wave if member.node.minion in errors):
            member.trouble = Failed(f"{', '.join(self.sls)} has failed there: {errors[member.node.minion]}")
        return jobs.without(result, errors)

    def _begin(self, run: Run) -> None:
        """
        Record what the machines are about to get. A reboot that they had before no longer counts.

        An edit between the fingerprint and the state run thus causes at most one more reboot, and never hides a correction.
        """
        taken = corrections.fingerprints(run, dict.fromkeys(self.machines, ()))
        run.stop_if_requested()
        invalid = {minion for minion, own in taken.items() if not own["states"]}  # such SLS change nothing
        self.progress.note(run, {minion: MachineProgress(taken.get(minion)) for minion in self.machines if minion not in invalid})


@dataclass(frozen=True)
class RebootStep(Step):
    """Is the base class of the steps that concern one controller of a rolling reboot, or a wave of workers."""

    machines: Sequence[str]
    progress: RebootProgress
    part = "reboot"

    def await_boots(self, run: Run, minions: Sequence[str]) -> tuple[list[str], dict[str, str]]:
        """
        Wait until the machines respond and no reboot is under way. Return those that have not rebooted, and the lost ones.

        The components of a machine that has not rebooted are started again.
        """
        transport, timeout_s, pending = run.transport, run.request.reboot.timeout_s, [*minions]
        deadline, statuses = run.deadline(timeout_s), dict[str, BootStatus]()
        for _ in deadline.attempts(POLL_S):
            # The transport would skip a minion that it knows as silent, and wait long for a minion that it knows as alive.
            transport.silent.difference_update(pending)
            transport.alive.difference_update(pending)
            contact_s = max(CONTACT_S, transport.opts.get("timeout", 0) / 3)  # or a slow minion would never count as back
            replies = transport.ask(pending, remote.node.boot_status(), "boot", contact_s, deadline.is_over).checked(BootStatus)
            statuses |= replies.results
            if not (pending := [minion for minion in pending if minion in replies.errors or statuses[minion]["pending"]]):
                break
        else:
            transport.silent.update(pending)
            run.stop_if_requested()
        lost = {
            minion: f"did not return within {timeout_s} s. {_state(replies, minion)}. Check its console." for minion in pending
        }
        stayed = [own for own in minions if own not in lost and statuses[own]["boot_id"] == self.progress[own].boot_id]
        for minion in stayed:
            _start(run, minion)
            self.progress.note_boot_ids(run, {minion: ""})
        return stayed, lost


def _state(replies: Replies[BootStatus], minion: str) -> str:
    if minion in replies.results:
        return "It is still shutting down"
    return replies.failures.get(minion, "Its minion does not respond").rstrip(".")


def _wait_for(run: Run, lost: Mapping[str, str]) -> FormulaError:
    """Return the error that ends a run in which these machines have not returned."""
    advice = "" if lost.keys() & run.config["controllers"].keys() else f" {leave_out(run, lost)}"
    lines = [f"{minion} {error}" for minion, error in lost.items()]
    return FormulaError("\n".join([*lines, f"No other machine is rebooted until it is ready.{advice}"]))


@dataclass(frozen=True)
class Reboot(RebootStep):
    """
    Reboots machines, and waits until they are back with new boot IDs.

    A worker that does not reboot leaves its wave. One that does not return fails at the gate, which the others still pass.
    """

    wave: Wave
    changes_machines = True

    def execute(self, run: Run) -> Result:
        for member in self.wave:
            trials.begin(run, member)
        troubles = self._begin(run)
        began, minions = time.monotonic(), [minion for minion in self.machines if self.progress[minion].boot_id]
        stayed, lost = self.await_boots(run, minions) if minions else ([], {})
        troubles = dict.fromkeys(stayed, "did not reboot. See `journalctl -u kubernetes-reboot` there.") | troubles
        if (controller := self.machines[0]) in run.config["controllers"]:
            if lost:
                raise _wait_for(run, lost)
            if troubles:
                raise FormulaError(f"{controller} {troubles[controller]} Its components were started again.")
        for member in self.wave:
            if (minion := member.node.minion) in lost:
                member.report(outcome(f"it {lost[minion]}"))
            elif minion in troubles:
                member.trouble = Failed(f"it {troubles[minion]}")
        if not (back := [minion for minion in minions if minion not in lost and minion not in troubles]):
            return Result("No machine is back with a new boot id.")
        opening = subject(back, "is", "are") if len(self.machines) > 1 else "It is"
        message = f"{opening} back with a new boot id after {time.monotonic() - began:.0f} s."
        return Result(message, changes=dict.fromkeys(back, "reboot"))

    def _begin(self, run: Run) -> dict[str, str]:
        """Tell the machines to reboot, and return why some refuse. Only the boot ID tells the rest, as a response may be lost."""
        with run.transport.limited(jobs.QUESTION_S):
            statuses = run.transport.ask(self.machines, remote.node.boot_status()).checked(BootStatus)
        boot_ids, errors = {minion: own["boot_id"] for minion, own in statuses.results.items()}, statuses.errors
        self.progress.note_boot_ids(run, dict.fromkeys(errors, "") | boot_ids)
        if (controller := self.machines[0]) in run.config["controllers"] and boot_ids:
            call = remote.operation.reboot(boot_ids[controller], options(run.config).pillar())
            errors |= run.transport.ask([controller], call, "shut down gracefully").failures
        else:
            with run.transport.limited(jobs.change_s(run)):
                errors |= run.transport.ask(boot_ids, remote.node.reboot(boot_ids)).failures
        if controller in run.config["controllers"] and errors:
            raise FormulaError(f"{controller} was not rebooted: {errors[controller]}")
        return {minion: f"was not rebooted: {error}" for minion, error in errors.items()}


@dataclass(frozen=True)
class Recover(RebootStep):
    """Waits for the machines at which an earlier run ended, and starts the components of one that has not rebooted."""

    changes_machines = True

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result(f"{some(self.machines)} would be waited for, and its components started.", Outcome.PLANNED)
        stayed, lost = self.await_boots(run, self.machines)
        if lost:
            raise _wait_for(run, lost)
        return Result(f"{some(stayed)} has not rebooted, and its components were started." if stayed else "It has rebooted.")


@dataclass(frozen=True)
class StartComponents(Step):
    """Starts the components of the machine at which a reboot is abandoned."""

    minion: str
    part = "reboot"

    def execute(self, run: Run) -> Result:
        status = run.transport.ask([self.minion], remote.node.boot_status()).checked(BootStatus).results.get(self.minion)
        if not status:
            return Result("Not known.", warnings=[f"{self.minion} does not respond, so it stays as it is. Check its console."])
        if status["pending"]:
            raise FormulaError(f"{self.minion} is still shutting down. Run this again when it is back.")
        _start(run, self.minion)
        return Result(f"The components of {self.minion} are started.")


def _start(run: Run, minion: str) -> None:
    """Start the components of a controller. A worker needs no start, because nothing is stopped there before a reboot."""
    if minion in run.config["controllers"]:
        run.call(minion, remote.operation.resume())


@dataclass(frozen=True)
class Settle(RebootStep):
    """Waits until a rebooted controller takes requests. Admission and load balancers need a moment after the gate."""

    def execute(self, run: Run) -> Result:
        run.call(self.machines[0], remote.operation.settle())
        waiting.pause(run.config["rollout"]["turn"]["settle_s"])
        return Result("Passed.")


@dataclass(frozen=True)
class MarkDone(RebootStep):
    """Records that machines are done, so that a resumed reboot skips them."""

    def execute(self, run: Run) -> Result:
        self.progress.note_done(run, self.machines)
        return Result("Noted.")


@dataclass(frozen=True)
class Finish(Step):
    """Summarizes which machines were rebooted, and which were not."""

    progress: RebootProgress
    earlier: dict[str, str]  # the boot IDs of the machines that an earlier run has rebooted
    part = "reboot"

    def execute(self, run: Run) -> Result:
        progress, groups = self.progress, dict[str, list[str]]()
        left_out = {node.minion for node in run.nodes if node.name in run.set_aside or node.is_skipped}
        for minion in (minion for minion in progress.nodes if minion not in left_out):
            if not (progress[minion].is_done or run.test):
                groups.setdefault("Left out", []).append(minion)
            elif not progress[minion].boot_id:
                groups.setdefault("No reboot is required on", []).append(minion)
            elif self.earlier.get(minion) == progress[minion].boot_id:
                groups.setdefault("An earlier run rebooted", []).append(progress.when(minion))
            else:
                groups.setdefault("Would reboot" if run.test else "Rebooted", []).append(minion)
        summary = " ".join(f"{label} {', '.join(names)}." for label, names in groups.items())
        return Result(summary, summary=summary)
