"""
Take a scheduled backup. kubernetes-backup.timer starts this on every controller, and it needs neither master nor minion.

The first controller takes the backup. Each other one looks a little later whether that succeeded, and otherwise takes it.
"""

import contextlib
import glob
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any, cast

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, origin, suppress
from k8s_core.machine.backup import part, records, room, source
from k8s_core.machine.generation import disk, keys
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import SnapshotSource
from k8s_core.model.config.derive import schedule
from k8s_core.model.config.derive.schedule import Settings
from k8s_core.model.controllers import tasks
from k8s_core.system import archives, backups, calendar, files, mounts, proxy, waiting
from k8s_core.system.destination import Destination

KEY = "kubernetes_controller:backups"
QUORUM_WAIT_S, RETRY_S = 30, 5  # after a boot, etcd needs a moment
SCRATCH = ".etcd-"
UNFINISHED = (SCRATCH + "[a-z0-9_]" * 8, f"kubernetes-{backup.ANY_STAMP}.tar*.part", f"etcd-{backup.ANY_STAMP}.db.gz*.part")


class Interrupted(BaseException):
    """The time is up, or systemd stops the service. No handler of ordinary errors may swallow that."""


def main(conf_dir: str, masterless: bool = False) -> int:
    """
    Return the exit status: 0 only if there is a good backup, wherever it was declared to be.

    Nothing can give the backups of a ``masterless`` machine keys, so these are good without. With no recipients, such a
    snapshot is the only backup that is not encrypted.
    """
    began, settings = time.time(), _settings(conf_dir)
    tempfile.tempdir = os.environ.get("RUNTIME_DIRECTORY")  # which systemd removes, with the copies of the credentials in it
    if delay_s := delay(settings, began):
        waiting.pause(delay_s)
        settings = _settings(conf_dir)
        if _was_taken(settings, began - min(tasks.AHEAD_S, delay_s / settings["place"] / 2)):
            _log("another controller has taken the backup")
            return 0
    job, timeout_s = ScheduledBackup(conf_dir, settings, masterless), settings["backups"]["timeout_s"]

    def interrupt(number: int, _: object) -> None:
        cause = f"Timed out after {timeout_s} s ({KEY}:timeout_s)" if number == signal.SIGALRM else "Stopped"
        raise Interrupted(f"{cause} while {job.activity}.")

    handlers = {number: signal.signal(number, interrupt) for number in (signal.SIGALRM, signal.SIGTERM)}
    signal.alarm(timeout_s)
    try:
        job.run(began)
        return 0
    except (CommandExecutionError, Interrupted) as exc:
        error = str(exc)
    except OSError as exc:
        error = f"{exc.filename or settings['backups']['directory']}: {exc.strerror or exc}"
    except Exception as exc:  # noqa: BLE001 (nobody watches, so even this has to show in the health)
        error = f"Internal error of the formula: {origin(exc)}."
    finally:
        signal.alarm(0)
        for number, handler in handlers.items():
            signal.signal(number, handler)
    _log(error)
    with suppress(CommandExecutionError):  # then the backup becomes overdue
        job.record(records.FAILED, error=" ".join(error.split())[:600])
    return 1


def record_kill(conf_dir: str, result: str) -> None:
    """Record that the backup was killed. ``result`` is systemd's word for how the service ended."""
    with suppress(CommandExecutionError):
        job = ScheduledBackup(conf_dir, _settings(conf_dir), masterless=False)
        job.record(records.FAILED, error=f"It was killed ({result}).")


def delay(settings: Settings, now: float) -> float:
    """Return how long this controller leaves the backup to those before it. All get their chance before the next one is due."""
    times = calendar.occurrences(settings["backups"]["schedule"], now, 2) if settings["place"] else []
    share_s = (times[1] - times[0]) / settings["controllers"] if times[1:] else schedule.DELAY_S
    return settings["place"] * min(schedule.DELAY_S, share_s)


class ScheduledBackup:
    def __init__(self, conf_dir: str, settings: Settings, masterless: bool) -> None:
        self._conf_dir, self._settings, self._component = conf_dir, settings, settings["client"]
        self._declared, self._masterless = settings["backups"], masterless
        self._sources: list[SnapshotSource] = []
        self.activity = "taking the snapshot"

    def run(self, began: float) -> None:
        """Take, store and upload a backup. One with a flaw is still stored and copied, and its error comes last."""
        declared = self._declared
        mounts.require(declared["directory"], f"{KEY}:directory")
        os.makedirs(declared["directory"], mode=0o700, exist_ok=True)
        path, facts, flaws = self._store(began)
        _log(f"{path} has {backup.size(os.path.getsize(path))}, at revision {facts['revision']}.")
        _log(*backups.prune(path, declared["keep"]))
        errors = [*flaws]
        if declared["destination"]:
            self.activity = f"uploading to {declared['destination']}"
            try:
                self._upload(path, is_good=not flaws)
            except FormulaError as exc:
                errors.append(f"{path} was NOT uploaded: {exc}")
        if declared["command"]:
            self.activity = f"running {KEY}:command"
            if status := _run_command(declared["command"], path):
                errors.append(f"The command of {KEY}:command failed with status {status}.")
        if errors:
            raise FormulaError(" ".join(errors))
        self.activity = "recording the backup in etcd"
        try:
            self.record(records.TAKEN, file=path, keys=facts["totalKey"])
        except FormulaError as exc:
            _log(f"The backup is good, but could not be recorded for the health checks: {exc}")

    def record(self, name: str, **fields: Any) -> None:
        entry = {"at": int(time.time()), "node": self._settings["node"], **fields}
        records.write(self._component, name, entry, [member.url for member in self._sources if member.quorum])

    def _store(self, began: float) -> tuple[str, dict[str, Any], list[str]]:
        """Return the path of a new backup, the facts of its snapshot, and why it is not a good one."""
        directory = self._declared["directory"]
        self._addition()  # fails before etcd has any work
        neighbours = self._settings.get("neighbours", ())
        for _ in waiting.attempts(QUORUM_WAIT_S, RETRY_S):
            with suppress(FormulaError):
                if (sources := source.members(self._component, neighbours))[0].quorum:
                    break
        else:
            sources = source.members(self._component, neighbours)
        self._sources = sources
        _log(*(f"The member at {member.url} {backup.DIVERGED}" for member in sources if member.diverged))
        with _scratch(directory) as scratch:
            _log(*room.make(self._settings["components"], directory, sources[0]))
            stamp = backups.new_stamp(directory)
            facts = source.save(self._component, f"{scratch}/snapshot.db", sources)
            del facts["sha256"]
            _log(*facts.pop("warnings", ()))
            recipients, about_keys, members, lack = self._addition()  # after the snapshot, as a rotation may have gone on
            if members:
                made = tasks.moment(backup.epoch(f"etcd-{stamp}"))
                document = {"made": made, "node": self._settings["node"], **facts}
                members = {**members, backup.FACTS: archives.text(json.dumps(document, indent=1) + "\n")}
            note = backup.note(facts, disk.release(self._component["home"]), complete=bool(members) and not lack) | about_keys
            note["scheduled"] = True
            with suppress(FormulaError, IndexError):  # a schedule may end
                period = int(calendar.occurrences(self._declared["schedule"], began)[0])
                note |= {"node": self._settings["node"], "period": period}
            path = backups.store(directory, stamp, f"{scratch}/snapshot.db.gz", members, recipients, note)
        flaws = [] if facts["quorum"] else [f"{path} {backup.NO_QUORUM}"]
        if lack and not self._masterless:
            flaws.append(f"{path} cannot rebuild the cluster: {lack} `salt-run k8s_rollout.deploy` fixes that for later backups.")
        return path, facts, flaws

    def _addition(self) -> part.Addition:
        """Return what the master's part adds to the backup. Raises FormulaError if the backup would have to stay plain."""
        addition = part.for_backup(self._conf_dir, self._declared["recipients"], keys.in_use(self._settings["components"]))
        if not addition.recipients and not self._masterless:
            raise FormulaError(
                "No backup was taken: this controller has not got the master's keys, which say to whom backups are encrypted. "
                "`salt-run k8s_rollout.deploy` fixes that for later backups."
            )
        if not addition.recipients and self._declared["destination"]:
            raise FormulaError(f"No backup was taken: without a master, {KEY}:destination needs {KEY}:recipients.")
        return addition

    def _upload(self, path: str, is_good: bool) -> None:
        config = files.text(os.path.join(self._conf_dir, schedule.RCLONE))
        environment = proxy.completed(os.environ, "salt-minion.service")
        upload = Destination(self._declared["destination"], config, environment=environment).upload(path, self._declared["keep"])
        _log(f"A verified copy is at {upload.path}.", *upload.pruned, *upload.warnings)
        if is_good:
            with suppress(FormulaError):
                self.record(records.UPLOADED, destination=self._declared["destination"], file=upload.path)


def _settings(conf_dir: str) -> Settings:
    with open(os.path.join(conf_dir, schedule.SETTINGS), encoding="utf-8") as file:
        return cast(Settings, json.load(file))


def _was_taken(settings: Settings, since: float) -> bool:
    """Tell whether another controller has taken the backup. One dated in the future would block all until then."""
    with suppress(CommandExecutionError):
        taken = records.read(settings["client"])[records.TAKEN]
        return taken.get("node") != settings["node"] and bool(since <= taken.get("at", 0) <= time.time() + tasks.AHEAD_S)
    return False


@contextlib.contextmanager
def _scratch(directory: str) -> Iterator[str]:
    """Yield a private directory, after removing what a run that was killed has left."""
    for pattern in UNFINISHED:
        for path in glob.glob(f"{glob.escape(directory)}/{pattern}"):
            files.remove_tree(path)
    with tempfile.TemporaryDirectory(prefix=SCRATCH, dir=directory) as scratch:
        yield scratch


def _run_command(command: str, path: str) -> int:
    """Return its exit status. Its output goes to the journal."""
    process = subprocess.Popen(["sh", "-c", command, "backup", path], cwd=os.path.dirname(path), start_new_session=True)
    try:
        while True:  # a plain wait would miss a signal that arrives just before it
            with contextlib.suppress(subprocess.TimeoutExpired):
                return process.wait(1)
    finally:
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def _log(*lines: str) -> None:
    for line in lines:
        print(line, file=sys.stderr, flush=True)
