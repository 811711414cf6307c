"""This module finds out who has started a command, and keeps that for the records of the command's runs."""

import contextlib
import contextvars
import multiprocessing
import os
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.master.state import login
from k8s_core.model.runs import invocation
from k8s_core.model.runs.record import Origin, Via

TIMER_COMMAND = "k8s_rollout.scheduled"
# What Salt calls the user of a reaction, a caller that it does not know, and the process of a scheduled job.
REACTOR, UNKNOWN, SCHEDULE_PROCESS = "Reactor", "UNKNOWN", "Schedule("
# The reactor runs several commands in the threads of one process. The process that is forked for a cluster inherits the value.
_current: contextvars.ContextVar[Origin | None] = contextvars.ContextVar("origin", default=None)


@contextlib.contextmanager
def noted(command: str, arguments: Mapping[str, object], opts: Mapping[str, Any], salt_user: str | None) -> Iterator[None]:
    """Note the origin of the runs that begin in this block. ``salt_user`` is Salt's ``__user__``."""
    via, user = _caller(command, opts, salt_user)
    token = _current.set({"user": user, "via": via, "command": invocation.line(command, arguments)})
    try:
        yield
    finally:
        _current.reset(token)


def current() -> Origin | None:
    return _current.get()


def _caller(command: str, opts: Mapping[str, Any], salt_user: str | None) -> tuple[Via, str | None]:
    """Return the way by which a command was started, and the user if there is one."""
    if opts.get("fun"):  # only salt-run sets it
        is_service = "INVOCATION_ID" in os.environ and "SUDO_USER" not in os.environ
        return ("timer", None) if command == TIMER_COMMAND and is_service else ("salt-run", login.name())
    if salt_user == REACTOR:
        return "reactor", None
    if multiprocessing.current_process().name.startswith(SCHEDULE_PROCESS):  # its user is only the master's account
        return "schedule", None
    return "api", None if salt_user == UNKNOWN else salt_user
