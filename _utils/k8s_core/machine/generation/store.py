"""Write generations below a component's ``home``, promote one by renaming a link, record failures, and delete old ones."""

import functools
import json
import os
import re
import shutil
import tempfile
from collections.abc import Callable
from typing import TypedDict

from k8s_core.errors import FormulaError
from k8s_core.machine.generation import build, disk, owners
from k8s_core.model.config.types import Component
from k8s_core.system import files

FAILED = "failed.json"
UNFINISHED = ".prepare-"  # how the name of a generation begins while it is written
NAME = re.compile(rf"[0-9a-f]{{{disk.DIGITS}}}(\.\d+)?")  # an operator's copy of a generation has another name


def prepare(component: Component) -> str:
    """
    Write the declared generation beside the others, and return its name.

    Nothing is ever written into an existing generation: a damaged one stays, and the new one gets a number. One that differs only
    in owners or modes gets them back. Missing directories of the component are created. Generations that were never promoted are
    pruned to the number that the pillar keeps.
    """
    wanted, home = build.contents(component), component["home"]
    try:
        owners.provide(component)
        name = name_for(home, wanted, functools.partial(build.as_prepared, component))
        if os.path.isdir(os.path.join(home, "generations", name)):
            owners.restore(component, name)
            return name
    except OSError as exc:
        raise FormulaError(f"{exc.filename or home}: {exc.strerror}. Nothing was promoted.") from exc
    write(home, name, wanted, component["group"])
    prune(home, max(component["keep_generations"], 2) + 1)
    return name


def name_for(home: str, wanted: disk.Files, read: Callable[[str], disk.Files]) -> str:
    """Return a generation's name, which may exist already: its digest, with a number if a damaged generation has that name."""
    name = digest = disk.digest_of(wanted)
    number = 1
    while os.path.isdir(os.path.join(home, "generations", name)) and disk.digest_of(read(name)) != digest:
        number += 1
        name = f"{digest}.{number}"
    return name


def write(home: str, name: str, wanted: disk.Files, group: str) -> None:
    """Write a generation under another name, sync it, and rename it, so that it is complete or absent. Raises FormulaError."""
    parent, owner = os.path.join(home, "generations"), owners.ids(owners.Account("root", group))
    sweep(parent)
    try:
        scratch = tempfile.mkdtemp(prefix=UNFINISHED, dir=parent)
    except OSError as exc:
        raise FormulaError(f"{exc.filename}: {exc.strerror}. Nothing was promoted.") from exc
    try:
        for file, entry in wanted.items():
            files.write(os.path.join(scratch, file), entry.text, mode=entry.mode, user=entry.user, group=entry.group)
        os.chown(scratch, *owner)
        os.chmod(scratch, build.DIRECTORY_MODE)
        os.rename(scratch, os.path.join(parent, name))
    except OSError as exc:
        shutil.rmtree(scratch, ignore_errors=True)
        raise FormulaError(f"{scratch}: {exc.strerror}. Nothing was promoted.") from exc
    files.sync(parent)


def sweep(parent: str) -> None:
    """Delete the generations that killed runs left unfinished."""
    for name in os.listdir(parent):
        if name.startswith(UNFINISHED):
            shutil.rmtree(os.path.join(parent, name))


def promote(home: str, name: str, link: str = "live") -> None:
    """Let ``link`` below ``home`` lead to generation ``name``, by one rename."""
    target = os.path.join("generations", name)
    if not os.path.isdir(os.path.join(home, target)):
        raise FormulaError(f"{home}/{target}: there is no such generation.")
    scratch = os.path.join(home, f".{link}.new")
    try:
        files.remove(scratch)
        os.symlink(target, scratch)
        os.rename(scratch, os.path.join(home, link))
    except OSError as exc:
        leads_to = disk.target(home, link) or "nothing"
        raise FormulaError(f"{home}/{link}: {exc.strerror}; it still points to {leads_to}, not to {name}.") from exc
    files.sync(home)


class FailedGeneration(TypedDict):
    """Says why a generation has failed its gate."""

    reason: str
    has_lost_connections: bool


def failed(home: str) -> dict[str, FailedGeneration]:
    """Return by digest the generations that failed their gate by their own fault."""
    known = files.load(os.path.join(home, FAILED))
    for digest, entry in known.items():
        if not isinstance(entry, dict):  # release 1.3 stored only the reason
            known[digest] = {"reason": entry, "has_lost_connections": str(entry).startswith("it no longer reaches")}
    return known


def failures(home: str) -> dict[str, str]:
    """Return by digest why those generations have failed."""
    return {digest: entry["reason"] for digest, entry in failed(home).items()}


def record_failure(home: str, name: str, reason: str, has_lost_connections: bool = False) -> None:
    """Remember that generation ``name`` failed its gate, so that a scheduled run does not try it again."""
    entry = FailedGeneration(reason=reason, has_lost_connections=has_lost_connections)
    files.write(os.path.join(home, FAILED), json.dumps({**failed(home), disk.digest_in(name): entry}, indent=1))


def forget_failure(home: str, name: str) -> None:
    """Forget that generation ``name`` failed; it may be tried again."""
    known = failed(home)
    if known.pop(disk.digest_in(name), None):
        files.write(os.path.join(home, FAILED), json.dumps(known, indent=1))


def forget_failures(home: str) -> list[str]:
    """Forget which generations failed; they may be tried again."""
    known = failures(home)
    if known:
        os.unlink(os.path.join(home, FAILED))
    return sorted(known)


def prune(home: str, keep: int) -> None:
    """Remove the oldest generations but ``keep`` of them, never one that is live or good. Those two count towards ``keep``."""
    parent, linked = os.path.join(home, "generations"), set(disk.links(home).values())
    idle = [name for name in os.listdir(parent) if NAME.fullmatch(name) and name not in linked]
    idle.sort(key=lambda name: os.stat(os.path.join(parent, name)).st_ctime, reverse=True)
    for name in idle[max(keep - len(linked), 0) :]:
        shutil.rmtree(os.path.join(parent, name))


def touch(home: str) -> None:
    """
    Touch the files of all generations, without changing them, so that a process that watches them reads ``live`` again.

    A watch does not see a link that moves; it does see the files that it was set on. Those are of the generation that
    was live when the process started, however many reloads ago that was.
    """
    for directory, _, names in os.walk(os.path.join(home, "generations")):
        for file in names:
            os.utime(os.path.join(directory, file))
