"""
This module orders the jobs that work on the files of ``objects``, one after the other, and waits for the files in between.

The master sends these jobs to a controller. A state does them in its own process.
"""

import math
import pathlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from k8s_core.model.config.grammar.object_values import TIMEOUT_S
from k8s_core.model.config.sections import ManifestFile
from k8s_core.model.objects import outcome, stream
from k8s_core.model.objects.outcome import Bookmark, FileReport, Order, Reply, Task
from k8s_core.system import waiting
from k8s_core.system.waiting import Deadline

SAY_S, MAX_PAUSE_S = 60, 5


def read(path: pathlib.Path) -> bytes:
    """Return a file of manifests. Of one that is too large, return only enough to show that."""
    with path.open("rb") as file:
        return file.read(stream.MAX_BYTES + 1)


def timeouts(entries: Mapping[str, ManifestFile]) -> dict[str, float]:
    return {name: entry.get("timeout_s", TIMEOUT_S) for name, entry in entries.items()}


@dataclass
class Series:
    """Runs jobs, and sums up their reports. These stay valid if a job raises an error."""

    ask: Callable[[Order], Reply]
    stop: Callable[[], bool] = lambda: False
    say: Callable[[str], None] = lambda text: None
    reports: dict[str, FileReport] = field(default_factory=dict)
    overdue: set[str] = field(default_factory=set)  # the files that were awaited in vain
    is_stopped: bool = False

    def run(
        self,
        task: Task,
        timeouts_s: Mapping[str, float],
        is_awaited: Callable[[FileReport], bool] = lambda report: True,
        is_retry: bool = False,
    ) -> None:
        """Do a task. Files are applied again until each is done, or has made no progress for its timeout."""
        deadlines = {name: Deadline(timeout_s) for name, timeout_s in timeouts_s.items()}
        fewest, is_time_to_say = dict.fromkeys(deadlines, (math.inf, math.inf)), waiting.every(SAY_S)
        may_help = False

        def pause_s(attempts: int) -> float:
            return 0 if may_help else min(attempts, MAX_PAUSE_S)

        for attempt in waiting.repeatedly(pause_s):
            if attempt and self.stop():
                self.is_stopped = True
                return
            changes = self._changes()
            self._pass(task, is_retry)
            if task != "apply" or self.is_stopped:
                return
            is_retry = outcome.allow_retry(self.reports)
            changed = {name for name, count in self._changes().items() if count > changes.get(name, 0)}
            for name, deadline in deadlines.items():
                lacking = (self.reports[name]["left"], self.reports[name]["missing"])
                if lacking < fewest[name] or name in changed:
                    fewest[name] = lacking
                    deadline.restart()
            # An object may depend on a later one, so the rest is tried again at once for as long as that helps.
            may_help = bool(changed) and any(report["refused"] or report["waiting"] for report in self.reports.values())
            pending = [name for name in deadlines if outcome.is_pending(self.reports[name]) and is_awaited(self.reports[name])]
            self.overdue = {name for name in pending if deadlines[name].is_over()}
            awaited = [self.reports[name] for name in pending if name not in self.overdue]
            if not (awaited or may_help):
                return
            if awaited and (attempt == 1 or is_time_to_say()):
                self.say(f"Waiting for {[*awaited[0]['unproven'], *awaited[0]['waiting']][0]}")

    def _changes(self) -> dict[str, int]:
        return {name: len(report["created"]) + len(report["changed"]) for name, report in self.reports.items()}

    def _pass(self, task: Task, is_retry: bool) -> None:
        """Take each object once, in as many jobs as that needs."""
        bookmark: Bookmark | None = None
        while True:
            reply = self.ask(Order(task=task, bookmark=bookmark, is_retry=is_retry))
            for name, report in reply["reports"].items():
                self.reports[name] = outcome.continued(self.reports.get(name, outcome.blank()), report, bookmark is not None)
            if not (bookmark := reply["bookmark"]):
                break
            self.say(f"{'Applied' if task == 'apply' else 'Compared'} {reply['done']} of {reply['total']} objects.")
            if self.stop():
                self.is_stopped = True
                return
        for name, report in self.reports.items() if not reply["has_nodes"] else ():
            outcome.defer(name, report)
