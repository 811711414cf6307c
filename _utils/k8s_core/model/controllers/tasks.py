"""This module tracks the scheduled tasks, and tells when a task has failed or is overdue."""

import datetime
import posixpath
from collections.abc import Iterator, Sequence
from typing import Any, TypedDict

from k8s_core.model.controllers.causes import Cause, Finding

RENEWAL, BACKUP, UPLOAD, DRILL = "renewal", "backup", "upload", "drill"
MASTER_BACKUP = "master-backup"  # stays on the master; BACKUP is the one that the controllers take
OF_MASTER = (RENEWAL, MASTER_BACKUP, DRILL)
CAUSES = {  # overdue, and failed
    RENEWAL: (Cause.RENEWAL, Cause.RENEWAL_FAILED),
    BACKUP: (Cause.BACKUP, Cause.BACKUP_FAILED),
    MASTER_BACKUP: (Cause.MASTER_BACKUP, Cause.MASTER_BACKUP_FAILED),
    UPLOAD: (Cause.UPLOAD, Cause.DESTINATION),
    DRILL: (Cause.DRILL, Cause.DRILL_FAILED),
}
MIN_GRACE_S, MAX_GRACE_S = 120, 2 * 3600
AHEAD_S = 60  # how far another clock may be ahead


class Task(TypedDict):
    """Holds the schedule and the last results of a task. Times are seconds since the epoch, and 0 stands for none."""

    schedule: str  # a calendar event of systemd; "" if the task is not scheduled
    succeeded: float
    due: float  # after which it is overdue
    failed: float  # when the last scheduled run failed, if none has succeeded since
    error: str
    timeout: float  # after which the run that has begun counts as failed


def task(**fields: Any) -> Task:
    """Build a task from stored fields. Unknown fields and invalid values are dropped, because any controller can write them."""
    result: Any = {"schedule": "", "succeeded": 0, "due": 0, "failed": 0, "error": "", "timeout": 0}
    for name in result.keys() & fields.keys():
        if isinstance(fields[name], str) if isinstance(result[name], str) else is_time(fields[name]):
            result[name] = fields[name]
    return Task(**result)  # type: ignore[typeddict-item, no-any-return]


def is_time(value: object) -> bool:
    return isinstance(value, (int, float)) and 0 <= value < 2**35


def start(succeeded: float, scheduled: float, now: float) -> float:
    """
    Return the time from which the next run is awaited: the last success, or when the schedule was set, whichever is later.

    A time in the future is ignored.
    """
    return max((moment for moment in (succeeded, scheduled) if moment <= now + AHEAD_S), default=1)


def deadline(since: float, occurrences: Sequence[float]) -> float:
    """
    Return when a task is overdue, from the first two times of its schedule after ``since``.

    A run may be late by one interval, up to MAX_GRACE_S. A schedule that has ended is overdue at once.
    """
    if not occurrences:
        return max(since, 1)
    interval = occurrences[1] - occurrences[0] if occurrences[1:] else MAX_GRACE_S
    return occurrences[0] + min(max(interval, MIN_GRACE_S), MAX_GRACE_S)


def is_overdue(state: Task, now: float) -> bool:
    return 0 < state["due"] < now


def failure(state: Task, now: float) -> str:
    """Return when and why the last scheduled run failed; "" if it did not."""
    if 0 < state["timeout"] < now:
        return f"had not ended by {moment(state['timeout'])}: it hangs, or was killed."
    return f"failed at {moment(state['failed'])}: {state['error']}" if state["failed"] else ""


def overdue_finding(name: str, state: Task, now: float) -> Finding | None:
    if not is_overdue(state, now):
        return None
    last = f"The last one succeeded at {moment(state['succeeded'])}" if state["succeeded"] else "None has succeeded yet"
    timer = f" Check `systemctl status kubernetes-{name}.timer` on the master." if name in OF_MASTER else ""
    return Finding(CAUSES[name][0], f"The {name} is overdue (schedule: {state['schedule']}). {last}.{timer}")


def failure_finding(name: str, state: Task, now: float, controller: str = "") -> Finding | None:
    """Return a finding if the last run of a task has failed. ``controller`` is the one that ran the task."""
    reason = failure(state, now)
    where = f" on {controller}" if controller else ""
    return Finding(CAUSES[name][1], f"The last {name}{where} {reason}", controller) if reason else None


def findings(name: str, state: Task, now: float) -> Iterator[Finding]:
    return filter(None, (failure_finding(name, state, now), overdue_finding(name, state, now)))


def moment(seconds: float) -> str:
    return f"{datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc):%Y-%m-%d %H:%M:%S UTC}"


def key(lock_key: str) -> str:
    """Return the prefix of the tasks' keys in etcd. It is in the same directory as the key of the restart lock."""
    return f"{posixpath.dirname(lock_key)}/backup"
