"""
Installs the systemd timers of the master's tasks, for tools/configure-master.

Salt's own scheduler is not suitable: its process is replaced every hour and then counts from zero, and it never catches up on
missed runs.
"""

import json
import os
import time
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.master.state import task_log
from k8s_core.model.controllers import tasks
from k8s_core.model.formats import systemd
from k8s_core.system import files, processes

UNITS = "/etc/systemd/system"
MASTER = "salt-master.service"
MISSED = "kubernetes-missed-tasks.service"
OFF = "off"
# The backup comes first: a drill that finds it due can count on the backup that the controllers take in between.
DEFAULTS = {tasks.MASTER_BACKUP: "01:00", tasks.RENEWAL: "03:00", tasks.DRILL: "04:00"}
TIMEOUT_S = 2 * 3600
STOP_S = 300  # how long a stopped run may take to finish its current step
COMMENT = "Written by tools/configure-master of kubernetes_controller."


def settings(config_dir: str, schedules: Mapping[str, str | None], identity: str | None, timeout_s: int | None) -> dict[str, Any]:
    """
    Return the present settings with these changes. None keeps a value, and the schedule OFF turns its task off.

    A task that has no schedule, and that nobody has turned off, gets its default.
    """
    result = {"timeout_s": TIMEOUT_S, **files.load(os.path.join(config_dir, task_log.SCHEDULE))}
    were_off, result[task_log.OFF] = result.get(task_log.OFF, ()), []
    for name, default in DEFAULTS.items():
        stored = OFF if name in were_off else result.get(name, {}).get("schedule")
        schedule = schedules.get(name) or stored or default
        if schedule == OFF:
            result.pop(name, None)
            result[task_log.OFF].append(name)
        elif schedule != stored:
            result[name] = {"schedule": schedule, "since": int(time.time())}
    return result | {key: value for key, value in {"identity": identity, "timeout_s": timeout_s}.items() if value}


def missing(declared: Mapping[str, Any]) -> list[str]:
    """Return the tasks that nobody has turned off, but that no timer starts."""
    return [
        name
        for name in task_log.WORKFLOWS
        if name not in declared.get(task_log.OFF, ()) and not (declared.get(name) and _is_enabled(name))
    ]


def _is_enabled(name: str) -> bool:
    """Tell whether a task has its units, and its timer starts at boot. The master's user may have no bus to ask systemd."""
    units = (f"kubernetes-{name}.service", f"kubernetes-{name}.timer", f"timers.target.wants/kubernetes-{name}.timer")
    return all(os.path.isfile(f"{UNITS}/{unit}") for unit in units)


def install(config_dir: str, declared: Mapping[str, Any], salt_run: str, dry_run: bool) -> Iterator[str]:
    """Write the settings and units, and yield a line for each change. A second call completes an interrupted one."""
    texts = _units(declared, [salt_run, f"--config-dir={config_dir}", "k8s_rollout.scheduled"])
    known = [MISSED, *(f"kubernetes-{name}.{kind}" for name in task_log.WORKFLOWS for kind in ("timer", "service"))]
    obsolete = [unit for unit in known if unit not in texts and os.path.exists(f"{UNITS}/{unit}")]
    for unit in obsolete:
        if not dry_run:
            options = ["--now"] if unit.endswith(".timer") else []  # a running service is left to finish
            processes.systemctl("disable", *options, unit)
            os.unlink(f"{UNITS}/{unit}")
        yield f"{'Would remove' if dry_run else 'Removed'} {UNITS}/{unit}"
    contents = {os.path.join(config_dir, task_log.SCHEDULE): json.dumps(declared, indent=1, sort_keys=True) + "\n"}
    for path, text in (contents | {f"{UNITS}/{unit}": text for unit, text in texts.items()}).items():
        if files.text(path) != text:
            if not dry_run:
                files.write(path, text, mode="0644")
            yield f"{'Would write' if dry_run else 'Wrote'} {path}"
    if not dry_run and (texts or obsolete):  # with all tasks off, the machine needs no systemd
        processes.systemctl("daemon-reload")
        if timers := [unit for unit in texts if unit.endswith(".timer")]:
            processes.systemctl("enable", MISSED, *timers)
            processes.systemctl("restart", *timers)


def _units(declared: Mapping[str, Any], command: list[str]) -> dict[str, str]:
    """
    Return the contents of the systemd units for the scheduled tasks, by unit name.

    A timer fires only while the machine is up, and its task needs the salt-master. An additional service therefore runs missed,
    failed and interrupted tasks whenever the salt-master starts.
    """

    def service(description: str, arguments: list[str], **sections: list[tuple[str, object]]) -> str:
        options: list[tuple[str, object]] = [
            ("Type", "oneshot"),
            ("ExecStart", systemd.command([*command, *arguments, "test=False"])),
            ("TimeoutStartSec", 2 * (declared["timeout_s"] + STOP_S)),  # a last resort: the command limits each cluster itself
            *{"TimeoutStopSec": STOP_S, "KillMode": "mixed"}.items(),
        ]
        return systemd.unit(COMMENT, {"Unit": [("Description", description), ("After", MASTER)], "Service": options, **sections})

    units = {}
    for name in filter(declared.get, task_log.WORKFLOWS):
        description = f"Scheduled {name} of kubernetes_controller"
        timer = [("OnCalendar", declared[name]["schedule"]), ("AccuracySec", "1s")]
        units[f"kubernetes-{name}.service"] = service(description, [name])
        units[f"kubernetes-{name}.timer"] = systemd.unit(
            COMMENT, {"Unit": [("Description", description)], "Timer": timer, "Install": [("WantedBy", "timers.target")]}
        )
    if units:
        units[MISSED] = service("Missed tasks of kubernetes_controller", [], Install=[("WantedBy", MASTER)])
    return units
