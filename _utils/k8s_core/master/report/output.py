"""Where a rollout reports to: the operator's terminal, and the directory of records."""

import glob
import itertools
import json
import logging
import os
import pwd
import sys
import time
from collections.abc import Iterator

from k8s_core.errors import ConfigError, suppress
from k8s_core.master.report import summary
from k8s_core.master.report.record import Data, Record
from k8s_core.system import files, pillar, rendering
from k8s_core.system.loader import __opts__

RECORD_DIR = "/var/log/kubernetes_controller"
NO_ROLLOUT = ("preparation", "backup")  # runs that change no controller
KEEP, NEWEST = 100, 20  # records: how many of each kind stay, and how many tell how long a change takes


class Sink:
    """
    Prints, and keeps the record and a log of the lines in the record's directory, if it can.

    With ``aside`` nothing but the answer goes to standard output.
    """

    def __init__(self, directory: str, record: Record, aside: bool = False) -> None:
        self.aside = aside
        self.record, self.directory, self.log, self._spoke = record, directory, os.devnull, time.monotonic()
        self.name = f"rollout-{record.data['started'].replace(':', '').replace('-', '')}"
        self.trouble: str | None = None

    def __enter__(self) -> "Sink":
        try:
            os.makedirs(self.directory, mode=0o700, exist_ok=True)
            self._reserve()
            self.log = os.path.join(self.directory, f"{self.name}.log")
            self.save()
        except OSError as exc:
            self._lost(exc)
        return self

    def __exit__(self, *_exception: object) -> None:
        with suppress(OSError):
            self._prune()
        if self.trouble:
            show(f"\n{self.trouble}", self.aside)
        elif self.log != os.devnull:
            show(f"Record: {self.directory}/{self.name}.json; log, with Salt's own messages: {self.name}.log", self.aside)

    def _reserve(self) -> None:
        """Make the record's file, under a name of its own if another rollout began in the same second."""
        base, number = self.name, 1
        while True:
            try:
                os.close(os.open(os.path.join(self.directory, f"{self.name}.json"), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
                return
            except FileExistsError:
                number += 1
                self.name = f"{base}-{number}"

    def _lost(self, exc: OSError) -> None:
        """Report that the record cannot be written, and go on: a repair must not fail because the master's disk is full."""
        user, self.log = pwd.getpwuid(os.geteuid()).pw_name, os.devnull
        self.trouble = (
            f"kubernetes_controller:rollout:record_dir: no record of this rollout can be kept in {self.directory}: "
            f"{exc.strerror}. As root: install -d -m 0700 -o {user} {self.directory}"
        )

    def quiet_s(self) -> float:
        return time.monotonic() - self._spoke

    def lines(self, lines: list[str]) -> None:
        if lines:
            self._text("\n".join(lines), self.aside)
            self.save()

    def answer(self, text: str) -> None:
        """Print what the operator asked for, at the end."""
        self._text(text if self.aside else f"\n{text}", False)

    def _text(self, text: str, aside: bool) -> None:
        self._spoke, text = time.monotonic(), printable(text)
        show(text, aside)
        with suppress(OSError), open(self.log, "a", encoding="utf-8", opener=files.private) as handle:
            handle.write(f"{text}\n")

    def save(self) -> None:
        """Write the record as it is now. ``last.json`` leads to it, unless it waits for its turn."""
        if self.trouble:
            return
        self.record.data["awaits"] = self.record.awaited()
        path = os.path.join(self.directory, f"{self.name}.json")
        new = f"{path}.new"
        try:
            with open(new, "w", encoding="utf-8", opener=files.private) as handle:
                handle.write(json.dumps(self.record.data, indent=1, default=str) + "\n")
            os.replace(new, path)
            if not self.record.data.get("turn"):
                with suppress(FileNotFoundError):
                    os.unlink(f"{path}.link")
                os.symlink(f"{self.name}.json", f"{path}.link")
                os.replace(f"{path}.link", os.path.join(self.directory, "last.json"))
        except OSError as exc:
            self._lost(exc)

    def _prune(self) -> None:
        """Remove the oldest records. Plans, backups and runs that never began are counted apart: they push no rollout out."""
        names = sorted({name.partition(".")[0] for name in os.listdir(self.directory) if name.startswith("rollout-")})
        if len(names) <= KEEP:
            return
        real = [name for name in names if _is_real(load(os.path.join(self.directory, f"{name}.json")))]
        others = [name for name in names if name not in real]
        for name in real[:-KEEP] + others[:-KEEP]:
            for suffix in ("json", "log", "html"):
                with suppress(OSError):
                    os.unlink(os.path.join(self.directory, f"{name}.{suffix}"))


def printable(text: str) -> str:
    """Return the text without what would control a terminal: much of it comes from minions."""
    return "".join(sign if sign in "\n\t" or sign.isprintable() else "?" for sign in text)


def path_of(name: str = "last") -> str:
    """
    Return the path of a record, whose newest is ``last``.

    name
        Its name in the directory of records, with or without ``.json``.
    """
    return os.path.realpath(os.path.join(record_dir(), f"{os.path.basename(name).removesuffix('.json')}.json"))


def find(name: str, cluster: str | None) -> tuple[str, Data]:
    """
    Return the path of a record and the record, as ``load`` does.

    name
        See ``path_of``.
    cluster
        Whose record it is, if the master has several.
    """
    try:
        pillar.choose(cluster)
    except rendering.Unrendered:  # records can be read all the same
        pass
    except ConfigError as exc:
        return "", {"retcode": 1, "error": str(exc)}
    return path_of(name), load(path_of(name))


def load(path: str) -> Data:
    """Return a record; only ``retcode`` and ``error`` if it cannot be read."""
    try:
        with open(path, encoding="utf-8") as handle:
            return json.load(handle)
    except (OSError, ValueError) as exc:
        return {"retcode": 1, "error": f"{path} cannot be read: {exc}"}


def last_real(cluster: str | None) -> Data:
    """
    Return the newest record of a run that could change a controller, so not of a plan, a backup or a worker's files; if there is
    none, the newest. A run that waits for another one is only named, in ``behind``.

    cluster
        See ``find``.
    """
    data = find("last", cluster)[1]
    if "error" in data:
        return data
    shown = data if _is_real(data) else next(filter(_is_real, _newest_first()), data)
    waiting = [one for one in itertools.islice(_newest_first(), NEWEST) if one.get("turn") and summary.runs(one)]
    return {**shown, "behind": [*map(summary.verdict, reversed(waiting))]} if waiting else shown


def _is_real(data: Data) -> bool:
    """Tell whether this is the record of a run that could change a controller, and had its turn."""
    return data.get("test") is False and data.get("what") not in NO_ROLLOUT and not data.get("turn")


def _newest_first() -> Iterator[Data]:
    """Yield all records, by when they began."""
    paths = glob.glob(os.path.join(record_dir(), "rollout-*.json"))
    return map(load, sorted(paths, key=lambda path: path.removesuffix(".json"), reverse=True))


def took() -> dict[str, float]:
    """
    Return how long the last change of each kind took that passed, in seconds, by the newest records.

    The keys are such as ``kube-apiserver restart``: a reload takes a moment, and says nothing of a restart.
    """
    found: dict[str, float] = {}
    for data in reversed([*itertools.islice(filter(_is_real, _newest_first()), NEWEST)]):
        for row in data["rows"]:
            if row["result"] == "new serving" and isinstance(row["seconds"], (int, float)):
                found[f"{row['component']} {str(row['process']).partition(' ')[0]}"] = row["seconds"]
    return found


def record_dir() -> str:
    return place("rollout", "record_dir", RECORD_DIR)


def place(section: str, key: str, default: str) -> str:
    """Return a directory that the pillar names for the cluster; the orchestration tells what is wrong with that pillar."""
    try:
        found = pillar.declared()[section][key]
    except Exception:  # noqa: BLE001 (a pillar that does not render)
        return default
    return found if isinstance(found, str) and found.startswith("/") else default


def quiet() -> None:
    """Keep salt-run's warning on unclosed resources, which it gives at the end of each command, off the operator's screen."""
    for name in ("salt.runner", "salt.minion"):
        logging.getLogger(name).addFilter(lambda record: not str(record.msg).startswith("unclosed "))


def show(text: str, aside: bool = False) -> None:
    """Print for the operator: on standard error if standard output has the record itself, or with ``aside``."""
    with suppress(OSError, ValueError):  # the terminal may be gone
        if not __opts__.get("quiet"):
            print(text, file=sys.stderr if aside or __opts__.get("output") else sys.stdout, flush=True)
