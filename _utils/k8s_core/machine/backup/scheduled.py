"""Check the scheduled tasks from a controller: its own backups, and what the master has published of its tasks."""

import os
import time
from collections.abc import Iterator, Mapping

from salt.exceptions import CommandExecutionError

from k8s_core.errors import log_ignored, suppress
from k8s_core.machine.backup import part, records
from k8s_core.machine.backup.records import Entry
from k8s_core.machine.generation import disk
from k8s_core.model.backups import backup
from k8s_core.model.config import schema
from k8s_core.model.config.derive import schedule
from k8s_core.model.config.types import Component, ControllerConfig
from k8s_core.model.controllers import causes, tasks
from k8s_core.model.controllers.causes import DEPLOY, Cause, Check, Finding
from k8s_core.model.controllers.tasks import Task
from k8s_core.system import calendar, files, pillar

HOUR_S = 3600
BACKUPS = (tasks.BACKUP, tasks.UPLOAD)
NO_TIMER = "no backup is scheduled on this controller yet"
NO_KEYS = "The last backup has no keys, and cannot rebuild the cluster. `salt-run k8s_rollout.deploy` fixes later ones."


def read(cfg: ControllerConfig) -> dict[str, Entry]:
    """Return the records of the scheduled tasks. Raises FormulaError if etcd is silent."""
    return records.read(_client(cfg))


def have_keys(cfg: ControllerConfig) -> bool:
    """Tell whether scheduled backups are meant to have the cluster's keys, which only a master can give them."""
    return _client(cfg)["job"].has_master


def record_proof(cfg: ControllerConfig, file: str, made: float, proven: str) -> None:
    """Note that a backup passed a drill. The drill of an older one does not replace that of a newer one."""
    directory, name = cfg["backups"]["directory"], file.partition(".")[0]
    if backup.FILE.fullmatch(file) and os.path.exists(os.path.join(directory, file)):
        files.write(os.path.join(directory, name + backup.PROOF), f"{proven}\n")
    if not made < read(cfg)[records.PROVEN].get("at", 0) <= time.time():
        records.write(_client(cfg), records.PROVEN, {"at": made, "file": file})


def record_master(cfg: ControllerConfig, states: Entry) -> None:
    records.write(_client(cfg), records.MASTER, states)


def states(cfg: ControllerConfig, entries: Mapping[str, Entry], now: float) -> dict[str, Task]:
    """Return the tasks that are scheduled, or that have run on the master, by name. Raises OSError if the timer is missing."""
    published = {name: entries[records.MASTER].get(name) for name in tasks.OF_MASTER}
    result = {name: tasks.task(**fields) for name, fields in published.items() if isinstance(fields, dict)}
    declared = cfg["backups"]
    if not declared["schedule"]:
        return result
    since, taken, failed = _scheduled_at(), entries[records.TAKEN].get("at", 0), entries[records.FAILED]
    result[tasks.BACKUP] = _task(cfg, taken, since, now)
    if failed and not failed["at"] < taken <= now + tasks.AHEAD_S and failed["at"] <= now + tasks.AHEAD_S:
        result[tasks.BACKUP] |= {"failed": failed["at"], "error": str(failed.get("error"))}
    if declared["destination"] and entries[records.UPLOADED].get("destination") == declared["destination"]:
        result[tasks.UPLOAD] = _task(cfg, entries[records.UPLOADED]["at"], since, now)
    elif declared["destination"]:  # a new one, at which nothing is missing yet
        result[tasks.UPLOAD] = _task(cfg, 0, os.stat(os.path.join(cfg["conf_dir"], schedule.SETTINGS)).st_mtime, now)
    return result


def checks(cfg: ControllerConfig) -> dict[str, Check]:
    """Return the lines of the health, by name; none if nothing is scheduled."""
    if not cfg["components"]:
        return {}
    try:
        entries, now = read(cfg), time.time()
        return dict(_checks(cfg, entries, states(cfg, entries, now), now))
    except CommandExecutionError as exc:
        log_ignored(exc)
        finding = causes.unknown("scheduled tasks", str(exc), (causes.ETCD, causes.READS))
        client = _client(cfg)
        expected = cfg["backups"]["schedule"] or client["name"] in (schema.API, causes.ETCD) and disk.flags(client["home"])
        return {"last backup": Check(finding.detail, finding)} if expected else {}
    except OSError as exc:
        log_ignored(exc)
    finding = _no_timer(cfg)
    return {"last backup": Check(finding.detail, None if _is_assumed(cfg) else finding)} if cfg["backups"]["schedule"] else {}


def undeployed(cfg: ControllerConfig) -> list[Finding]:
    """Return what backups lack until the first deploy after an update. It fails no check, as an update must wake nobody."""
    if not (cfg["components"] and cfg["backups"]["schedule"] and _is_assumed(cfg)):
        return []
    if not os.path.exists(f"{schedule.UNIT}.timer"):
        return [_no_timer(cfg)]
    with suppress(CommandExecutionError):  # the checks report it
        if _lacks_keys(cfg, taken := read(cfg)[records.TAKEN]):
            return [_no_keys(taken)]
    return []


def _is_assumed(cfg: ControllerConfig) -> bool:
    return pillar.is_assumed(_client(cfg)["job"], schema.API)


def _no_timer(cfg: ControllerConfig) -> Finding:
    command = DEPLOY if have_keys(cfg) else "salt-call --local state.apply kubernetes_controller"
    return Finding(Cause.BACKUP, NO_TIMER, command=command)


def _no_keys(taken: Entry) -> Finding:
    return Finding(Cause.BACKUP_FAILED, NO_KEYS, str(taken.get("node")))


def _checks(
    cfg: ControllerConfig, entries: Mapping[str, Entry], known: Mapping[str, Task], now: float
) -> Iterator[tuple[str, Check]]:
    for name, state in known.items():
        if not state["schedule"]:
            continue
        entry = entries[records.TAKEN if name == tasks.BACKUP else records.UPLOADED] if name in BACKUPS else {}
        finding = tasks.overdue_finding(name, state, now)
        if name == tasks.BACKUP and _lacks_keys(cfg, entry) and not _is_assumed(cfg):
            finding = finding or _no_keys(entry)
        yield f"last {name}", Check(_describe(name, state, entry, now), finding)
        controller = str(entries[records.FAILED].get("node")) if name == tasks.BACKUP else ""
        if finding := tasks.failure_finding(name, state, now, controller):
            yield f"last {name} attempt", Check(finding.detail, finding)
    declared, proven = cfg["backups"], entries[records.PROVEN]
    if declared["schedule"] and (have_keys(cfg) or proven):
        yield "last proven backup", _proof(proven, declared["max_proven_age_h"], now)


def _task(cfg: ControllerConfig, succeeded: float, scheduled: float, now: float) -> Task:
    declared, since = cfg["backups"], tasks.start(succeeded, scheduled, now)
    if limit_h := declared["max_age_h"]:
        rule = f"{declared['schedule']}; kubernetes_controller:backups:max_age_h: {limit_h}"
        return tasks.task(schedule=rule, succeeded=succeeded, due=since + limit_h * HOUR_S)
    return tasks.task(schedule=declared["schedule"], succeeded=succeeded, due=calendar.deadline(declared["schedule"], since))


def _lacks_keys(cfg: ControllerConfig, taken: Entry) -> bool:
    """Tell whether a backup that was recorded as a success has no keys, as earlier releases took it, and the next gets none."""
    is_complete = not taken or backup.is_complete(os.path.basename(str(taken.get("file"))))
    return have_keys(cfg) and not is_complete and not part.digest(cfg["conf_dir"])


def _describe(name: str, state: Task, entry: Entry, now: float) -> str:
    if not state["succeeded"]:
        return "none was taken yet" if name == tasks.BACKUP else "none has succeeded yet"
    if state["succeeded"] > now + tasks.AHEAD_S:
        return f"the last one is dated in the future. Check the clock of {entry.get('node', 'the master')}"
    age = f"{max(now - state['succeeded'], 0) / HOUR_S:.1f} h"
    if name == tasks.BACKUP:
        return f"{age} old: {entry.get('file')} on {entry.get('node')}"
    return f"{age} old: {entry.get('file')}" if entry else f"{age} ago"


def _proof(proven: Entry, max_age_h: float, now: float) -> Check:
    """Check the age of the last proven backup. With a ``max_age_h`` of 0, any age passes."""
    advice = "Prove the newest: `salt-run k8s_rollout.drill`"
    message = f"{(now - proven['at']) / HOUR_S:.1f} h old: {proven.get('file')}" if proven else "none was proven yet"
    if not max_age_h or now - tasks.start(proven.get("at", 0), _scheduled_at(), now) <= max_age_h * HOUR_S:
        return Check(message if proven else f"{message}. {advice}")
    message = f"{message} (kubernetes_controller:backups:max_proven_age_h: {max_age_h}). {advice}"
    return causes.failed(message, Cause.BACKUP_UNPROVEN)


def _scheduled_at() -> float:
    return os.stat(f"{schedule.UNIT}.timer").st_mtime


def _client(cfg: ControllerConfig) -> Component:
    return cfg["components"].get("kube-apiserver") or next(iter(cfg["components"].values()))
