"""Finds the master's tasks that no timer starts, and the command that sets them up on this master."""

from collections.abc import Mapping
from typing import Any

from k8s_core.master.state import setup_tool, task_log, timers
from k8s_core.model.controllers import tasks
from k8s_core.model.controllers.causes import Cause, Finding, Problem

CONSEQUENCES = {
    tasks.RENEWAL: "Certificates expire.",
    tasks.MASTER_BACKUP: "The master takes no backups.",
    tasks.DRILL: "Nothing tests the backups.",
}


def problems(opts: Mapping[str, Any], log: task_log.TaskLog) -> list[Problem]:
    """Return a problem if the cluster needs a task that has no enabled timer, and that nobody has turned off."""
    names = [name for name in timers.missing(task_log.settings(opts)) if log.applies(name)]
    if not names:
        return []
    detail = " ".join([f"No timer is enabled for: {', '.join(names)}.", *(CONSEQUENCES[name] for name in names)])
    return [Finding(Cause.TIMER_MISSING, detail).problem("master") | {"next": setup_tool.command(opts)}]
