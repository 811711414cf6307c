"""
Records when the master's scheduled tasks last succeeded and failed.

Each task has a file in ``rollout:record_dir``. A copy in etcd lets the controllers report the tasks even while the master is
down.
"""

import functools
import json
import logging
import os
import time
from collections.abc import Mapping
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import ConfigError, suppress
from k8s_core.master.minions import orders, remote
from k8s_core.master.minions.declaration import Declaration
from k8s_core.master.minions.transport import Transport
from k8s_core.master.report import summary
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.controllers import tasks
from k8s_core.model.controllers.tasks import Task
from k8s_core.model.runs.record import Record
from k8s_core.model.runs.request import Request, Workflow, command
from k8s_core.model.util import messages
from k8s_core.system import calendar, files
from k8s_core.system.waiting import Deadline

log = logging.getLogger(__name__)

SCHEDULE = "kubernetes_controller_schedule.json"  # beside the master's configuration; tools/configure-master writes it
WORKFLOWS = {tasks.RENEWAL: Workflow.RENEW, tasks.MASTER_BACKUP: Workflow.BACKUP, tasks.DRILL: Workflow.DRILL}
OFF = "off"  # the setting that lists the tasks which the operator has turned off
TAKING_CHARGE = (Workflow.DEPLOY, Workflow.RESTORE, Workflow.ADOPT)  # after one of these, the timers serve a cluster
PUBLISHED = "published"
PUBLISH_S = 30


def settings(opts: Mapping[str, Any]) -> dict[str, Any]:
    """
    Return the tasks' settings, which a master that tools/configure-master has not set up lacks.

    They are ``timeout_s``, ``identity`` (the path of the backups' private key), ``off`` (the tasks that are turned off), and for
    each other task its ``schedule`` and when that was set (``since``).
    """
    return files.load(os.path.join(os.path.dirname(opts.get("conf_file") or ""), SCHEDULE))


class TaskLog:
    """Records the tasks of one cluster. It also works with an invalid pillar."""

    def __init__(self, declaration: Declaration, request: Request) -> None:
        self._declaration, self._request = declaration.in_force(request.cluster), request
        self._directory = declaration.record_dir(request.cluster)

    def applies(self, name: str) -> bool:
        """Tell whether a task has anything to do for this cluster. With its backups turned off, it needs only the renewal."""
        return name == tasks.RENEWAL or self._has_backups

    def schedule(self, name: str) -> dict[str, Any]:
        """Return a task's ``schedule`` and ``since``; {} if it is not scheduled for this cluster."""
        stored = settings(self._declaration.opts).get(name)
        return dict(stored) if stored and self.applies(name) else {}

    def state(self, name: str) -> Task:
        state = tasks.task(**files.load(self._path(name)))
        if schedule := self.schedule(name):
            due = calendar.deadline(schedule["schedule"], self._start(name, schedule))
            state |= {"schedule": schedule["schedule"], "due": due}
        return state

    def was_missed(self, name: str) -> bool:
        """Tell whether a task has become due since it last succeeded."""
        if not (schedule := self.schedule(name)):
            return False
        return any(moment <= time.time() for moment in calendar.occurrences(schedule["schedule"], self._start(name, schedule)))

    def awaits_first_run(self, name: str) -> bool:
        """Tell whether a scheduled task has never succeeded, and was not due yet."""
        return bool(self.schedule(name)) and not self.state(name)["succeeded"] and not self.was_missed(name)

    def postpone(self, name: str) -> None:
        """Await a task at its next time, because it had nothing to do until now."""
        self._update(name, since=time.time())

    def take_charge(self) -> None:
        """Await the tasks of a cluster that is new to this master from now on. The timers may be much older."""
        for name in WORKFLOWS:
            if self.schedule(name) and not os.path.exists(self._path(name)):
                self.postpone(name)

    def begin(self, name: str, timeout: float) -> None:
        """
        Record the start of a task, with the time ``timeout`` after which it counts as failed unless it has ended.

        The deadline is needed because a killed run cannot record its own failure.
        """
        earlier = self.state(name)["timeout"]
        self._update(name, timeout=earlier if 0 < earlier < time.time() else timeout)
        self.publish()

    def succeed(self, name: str) -> None:
        self._update(name, succeeded=time.time(), failed=0, error="", timeout=0)

    def fail(self, name: str, error: str) -> None:
        self._update(name, failed=time.time(), error=" ".join(error.split())[:600], timeout=0)

    def publish(self, only_changes: bool = False) -> None:
        """
        Store the tasks' states in etcd, through the first controller that can write them.

        If no controller can, the controllers eventually report the tasks as overdue.
        """
        before = files.load(self._path(PUBLISHED))
        states = {name: self.state(name) for name in WORKFLOWS}
        if only_changes and states == (before.get("tasks") or {name: tasks.task() for name in WORKFLOWS}):
            return
        controllers = before.get("nodes", [])
        with suppress(ConfigError):  # in an invalid pillar, the declared controllers may be another cluster's
            self._declaration.declared(self._request.cluster)
            controllers = [*map(str, self._declared("controllers"))] or controllers
        transport, errors = Transport(self._declaration.opts, self._request.saltenv, self._request.pillarenv), []
        try:
            for controller in controllers:
                deadline = Deadline(PUBLISH_S)
                results, failures = orders.ask_any(transport, [controller], remote.backup.publish(states), deadline.is_over)
                if results:
                    self._write(PUBLISHED, {"tasks": states, "nodes": controllers})
                    return
                errors += failures
        except CommandExecutionError as exc:
            errors.append(str(exc))
        finally:
            transport.close()
        log.info("The controllers' metrics do not show the master's tasks: %s", " ".join(errors))

    @functools.cached_property
    def _has_backups(self) -> bool:
        with suppress(CommandExecutionError):
            return bool(self._declaration.resolve(self._declaration.declared(self._request.cluster))["backups"]["schedule"])
        return True  # an invalid pillar turns nothing off

    def _start(self, name: str, schedule: Mapping[str, Any]) -> float:
        """Return the time from which the next run of a task is awaited."""
        stored = files.load(self._path(name))
        postponed, now = stored["since"] if tasks.is_time(stored.get("since")) else 0, time.time()
        return tasks.start(tasks.task(**stored)["succeeded"], tasks.start(postponed, schedule["since"], now), now)

    def _declared(self, key: str) -> Mapping[str, Any]:
        section = value_at(self._declaration.unchecked(self._request.cluster), key)
        return section if isinstance(section, Mapping) else {}

    def _update(self, name: str, **fields: Any) -> None:
        self._write(name, {**files.load(self._path(name)), **fields})

    def _write(self, name: str, document: Mapping[str, Any]) -> None:
        with suppress(OSError):  # if the write fails, the task shows up as overdue
            files.create(self._path(name), json.dumps(document, indent=1) + "\n")

    def _path(self, name: str) -> str:
        return os.path.join(self._directory, f"task-{name}.json")


def record(request: Request, declaration: Declaration, result: Record) -> None:
    """
    Record the result of a run in the task log, whether a timer or an operator started it.

    Only a scheduled run's failure is recorded, because operators see their own failures. A drill of a named backup is ignored,
    because it says nothing about the newest backup. A renewal that has left out a working machine is no success.
    """
    name = next((name for name, workflow in WORKFLOWS.items() if workflow is request.workflow and not request.source), None)
    if request.is_preview or not (name or request.workflow in TAKING_CHARGE or request.token):
        return
    with suppress(CommandExecutionError):  # the run has reported what is wrong with the pillar
        task_log, succeeded = TaskLog(declaration, request), result["result"] == "ok"
        if name == tasks.MASTER_BACKUP and not (request.scheduled or task_log.schedule(name)):
            return  # nothing awaits this backup, and the status lists it anyway
        left_out = messages.some(result.get("unrenewed", ()), 10)
        if succeeded and request.workflow in TAKING_CHARGE:
            task_log.take_charge()
        if name and succeeded and not left_out:
            task_log.succeed(name)
        elif name and request.scheduled:
            advice = f"it has left out {left_out}. `{command(request, 'renew')}` says what to do."
            task_log.fail(name, advice if succeeded else summary.failures(result))
        if succeeded or name and request.scheduled:
            task_log.publish(only_changes=request.workflow is Workflow.DEPLOY)  # a restore may have brought back an old copy
