"""Saves, loads and prunes the records of runs on the master."""

import fnmatch
import glob
import itertools
import json
import os
import time
from collections.abc import Iterator
from typing import cast

from k8s_core.errors import suppress
from k8s_core.master.report import history, summary
from k8s_core.model.runs.record import Record
from k8s_core.model.util import clock
from k8s_core.system import files

NO_ROLLOUT = ("preparation", "backup", "drill", "extraction", "survey", "kubeconfig")  # runs that change no controller
KEEP, NEWEST = 100, 20  # how many records of each kind are kept, and how many are read to estimate durations
HISTORY = "history"  # the subdirectory with the older records of runs that have changed something
DAMAGE = (AttributeError, LookupError, TypeError)  # what reading valid JSON of another shape raises
NO_RECORD = "it is not the record of a run"
# Failures in the records of release 0.2.0 have no ``kind``. It is inferred from these endings of their texts.
FORMER_KINDS = {"To do it, run this again with confirm=True.": "question", "The next rollout goes on from there.": "silence"}


def create(directory: str, started: str) -> str:
    """Reserve the file of a record, and return its path without ``.json``. Raises OSError."""
    os.makedirs(directory, mode=0o700, exist_ok=True)
    base = os.path.join(directory, f"rollout-{started.replace(':', '').replace('-', '')}")
    path, numbers = base, itertools.count(2)
    while True:
        try:
            os.close(os.open(f"{path}.json", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
            return path
        except FileExistsError:  # another run began in the same second
            path = f"{base}-{next(numbers)}"


def save(path: str, record: Record) -> int:
    """Write a record, and return its size. Link ``last.json`` to it, unless its run waits for the run lock. Raises OSError."""
    with open(f"{path}.json.new", "w", encoding="utf-8", opener=files.private) as handle:
        size = handle.write(json.dumps(record, indent=1, default=str) + "\n")
    files.move(f"{path}.json.new", f"{path}.json")  # flushes, so that a power cut leaves no empty or outdated record
    if not record.get("turn"):
        os.symlink(f"{os.path.basename(path)}.json", f"{path}.json.link")
        os.replace(f"{path}.json.link", os.path.join(os.path.dirname(path), "last.json"))
    return size


def prune(directory: str) -> None:
    """
    Remove the oldest records. Those of runs that have changed something move to HISTORY, which no other run has to read.

    Plans, backups and runs that never began are counted separately, so that they do not displace the records of rollouts. The
    record of a kubeconfig stays until the kubeconfig expires, because nothing else shows who has access.
    """
    runs = sorted({name.partition(".")[0] for name in os.listdir(directory) if name.startswith("rollout-")})
    if len(runs) <= KEEP:
        return
    rollouts, others, now = list[str](), list[str](), clock.timestamp(time.time())
    for name in runs:
        record = load(os.path.join(directory, f"{name}.json"))
        if "kubeconfig" not in record or record["kubeconfig"]["expires"] < now:
            (rollouts if _is_rollout(record) else others).append(name)
    for name in rollouts[:-KEEP] + others[:-KEEP]:
        with suppress(OSError):  # a record that cannot be moved stays
            _retire(directory, name)


def _retire(directory: str, name: str) -> None:
    """Delete the files of a run, except the record of a change. Raises OSError."""
    path = os.path.join(directory, name)
    with suppress(*DAMAGE):
        if history.has_changed(load(f"{path}.json")):
            os.makedirs(os.path.join(directory, HISTORY), mode=0o700, exist_ok=True)
            files.move(f"{path}.json", os.path.join(directory, HISTORY, f"{name}.json"))
    for suffix in ("json", "log", "html"):
        with suppress(OSError):
            os.unlink(f"{path}.{suffix}")


def names(directory: str) -> list[str]:
    """Return the names of all records, also of those in HISTORY, newest first. Raises OSError if they cannot be listed."""
    entries = []
    for place in (directory, os.path.join(directory, HISTORY)):
        with suppress(FileNotFoundError):
            entries += os.listdir(place)
    return sorted({name.removesuffix(".json") for name in fnmatch.filter(entries, "rollout-*.json")}, reverse=True)


def path_of(directory: str, name: str = "last") -> str:
    """Return the path of the record with this name, with links resolved. ``name`` may end in ``.json``."""
    file = f"{os.path.basename(name).removesuffix('.json')}.json"
    retired = os.path.join(directory, HISTORY, file)
    return os.path.realpath(retired if os.path.exists(retired) else os.path.join(directory, file))


def load(path: str) -> Record:
    """Return a record of any release; only ``retcode`` and ``error`` if it cannot be read."""
    try:
        with open(path, encoding="utf-8") as handle:
            record = json.load(handle)
    except (OSError, ValueError) as exc:
        return {"retcode": 1, "error": f"{path} cannot be read: {getattr(exc, 'strerror', 'it is not valid JSON')}"}
    try:
        for failure, (ending, kind) in itertools.product(record.get("failures", ()), FORMER_KINDS.items()):
            if failure["said"].endswith(ending):
                failure.setdefault("kind", kind)
    except DAMAGE:
        return {"retcode": 1, "error": f"{path} cannot be read: {NO_RECORD}"}
    return cast(Record, record)


def last_rollout(directory: str) -> Record:
    """
    Return the newest record of a run that could change a controller, or else the newest record of any run.

    Runs that wait for the lock or have left no record are only mentioned, in the field ``behind``.
    """
    newest = load(path_of(directory))
    if "error" in newest:
        return newest
    record = newest if _is_rollout(newest) else next(filter(_is_rollout, _newest_first(directory)), newest)
    runs = [*itertools.islice(_newest_first(directory), NEWEST)]
    behind = [summary.verdict(run) for run in reversed(runs) if run.get("turn") and summary.is_running(run)]
    behind += [f"A later run left no record, as on a full disk: {run['error']}." for run in runs[:1] if "error" in run]
    return {**record, "behind": behind} if behind else record


def recent(directory: str, count: int) -> list[str]:
    """Return the paths of the newest ``count`` records, and of the last rollout's record if it is not among them."""
    paths = _paths(directory)
    last = itertools.islice((path for path in paths if _is_rollout(load(path))), 1)
    return [*dict.fromkeys([*paths[:count], *last])]


def of_kind(directory: str, what: str) -> list[Record]:
    """Return the records of all real runs of one kind, including those in the history."""
    records = map(load, [*_paths(directory), *_paths(os.path.join(directory, HISTORY))])
    return [record for record in records if record.get("what") == what and record.get("test") is False]


def durations(directory: str) -> dict[str, float]:
    """Return the seconds that the last successful change of each kind took, by keys such as ``kube-apiserver restart``."""
    records = [*itertools.islice(filter(_is_rollout, _newest_first(directory)), NEWEST)]
    return {
        f"{row['component']} {str(row['process']).partition(' ')[0]}": row["seconds"]
        for record in reversed(records)
        for row in record["rows"]
        if row["result"] == "new serving" and isinstance(row["seconds"], (int, float))
    }


def _is_rollout(record: Record) -> bool:
    return record.get("test") is False and record.get("what") not in NO_ROLLOUT and not record.get("turn")


def _newest_first(directory: str) -> Iterator[Record]:
    return map(load, _paths(directory))


def _paths(directory: str) -> list[str]:
    paths = glob.glob(os.path.join(glob.escape(directory), "rollout-*.json"))
    return sorted(paths, key=lambda path: path.removesuffix(".json"), reverse=True)
