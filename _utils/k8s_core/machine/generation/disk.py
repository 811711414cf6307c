"""Read the generations on disk below a component's ``home``: the links ``live`` and ``good``, their flags, release and binary."""

import hashlib
import os
import re
import shlex
import time
from typing import Literal, NamedTuple, TypedDict

from k8s_core.errors import suppress
from k8s_core.machine.generation import script
from k8s_core.model.config.derive import releases
from k8s_core.model.config.types import Instance, Settings
from k8s_core.model.formats import shell
from k8s_core.system import files

DIGITS = 16
SECRET_MARKS = ("PRIVATE KEY", "client-key-data", "secret:")
Link = Literal["live", "good"]


class GenerationFile(NamedTuple):
    text: str
    mode: str  # octal, of four digits
    user: str
    group: str
    secret: bool  # its content is never shown


Files = dict[str, GenerationFile]  # of one generation, by name


class Binary(NamedTuple):
    """What a generation starts from."""

    path: str
    sha256: str  # hex


class Staged(TypedDict):
    """What ``staged_flags`` needs of a component."""

    home: str
    settings: Settings


def links(home: str) -> dict[Link, str | None]:
    """Return the names of the generations that the links lead to."""
    return {"live": target(home, "live"), "good": target(home, "good")}


def flags(home: str, link: str = "live") -> Settings:
    """Return the flags in a generation's ``start``; {} without one. The value of a repeated flag is a list."""
    return flags_in(_start(home, link))


def staged_flags(component: Staged, directory: str) -> Settings:
    """Return the declared flags with the paths that the files have in ``directory``, where they are drafted or prepared."""
    old, new = f"{component['home']}/live/", f"{directory}/"
    return {
        flag: [part.replace(old, new) for part in value] if isinstance(value, list) else value.replace(old, new)
        for flag, value in component["settings"].items()
    }


def with_flags(start: str, changed: Settings) -> str:
    """Return the text of a ``start`` with all occurrences of some flags changed. None removes a flag."""
    head, _, command = start.partition("\nexec ")
    flags = {flag: value for flag, value in {**flags_in(start), **changed}.items() if value is not None}
    arguments = [shlex.split(command.splitlines()[0].removesuffix("\\"))[0], *script.arguments(flags)]
    return f"{head}\n{shell.exec_command(arguments)}"


def release(home: str, link: str = "live") -> str | None:
    return releases.of_start(_start(home, link))


def binary(home: str, link: str = "live") -> Binary | None:
    start = _start(home, link)
    checksum, command = re.search(r"^# \S+ \S+ sha256:([0-9a-f]{64})$", start, re.M), re.search(r"^exec (.*)$", start, re.M)
    if not checksum or not command:
        return None
    return Binary(shlex.split(command[1].removesuffix("\\"))[0], checksum[1])


def promoted_at(home: str) -> float | None:
    """Return when ``live`` was last moved, in ``time.monotonic``: negative before this boot, and never later than now."""
    with suppress(OSError):
        return time.monotonic() - max(0, time.time() - os.lstat(os.path.join(home, "live")).st_mtime)
    return None


def target(home: str, link: str) -> str | None:
    with suppress(OSError):
        return os.path.basename(os.readlink(os.path.join(home, link)))
    return None


def read(directory: str) -> Files:
    """Return the files of a generation from disk; {} when there is none."""
    if not os.path.isdir(directory):
        return {}
    contents: Files = {}
    for name in os.listdir(directory):
        path = os.path.join(directory, name)
        stat = os.lstat(path)
        text = _content(path) if os.path.isfile(path) and not os.path.islink(path) else "(not a file)"
        user, group = files.owner(stat)
        secret = any(mark in text for mark in SECRET_MARKS)
        contents[name] = GenerationFile(text, f"{stat.st_mode & 0o7777:04o}", user, group, secret)
    listed = re.search(r"^# never shown: (.*)$", text_of(contents, "start"), re.M)
    never_shown = listed[1].split() if listed else []
    return {name: file._replace(secret=True) if name in never_shown else file for name, file in contents.items()}


def digest_of(files: Files) -> str:
    whole = hashlib.sha256()
    for name in sorted(files):
        file = files[name]
        content = hashlib.sha256(file.text.encode()).hexdigest()
        whole.update(f"{name} {file.user} {file.group} {file.mode} {content}\n".encode())
    return whole.hexdigest()[:DIGITS]


def digest_in(name: str) -> str:
    """Return the digest in the name of a generation; a number may stand behind it."""
    return name.partition(".")[0]


def is_intact(files: Files, name: str) -> bool:
    """Tell whether a generation's files are still those whose digest is in its name."""
    return digest_of(files) == digest_in(name)


def text_of(files: Files, name: str) -> str:
    return files[name].text if name in files else ""


def flags_in(start: str) -> Settings:
    parsed: dict[str, list[str]] = {}
    for line in start.partition("\nexec ")[2].split(" \\\n")[1:]:
        word = shlex.split(line)[0] if "'" in line else line.strip()  # shlex is slow, and hardly ever needed
        name, _, value = word.removeprefix("--").partition("=")
        parsed.setdefault(name, []).append(value)
    return {name: values if len(values) > 1 else values[0] for name, values in parsed.items()}


def _start(home: str, link: str) -> str:
    """Return the text of the ``start`` that ``link`` leads to, "" without one. It is asked for dozens of times in each run."""
    with suppress(FileNotFoundError, NotADirectoryError, IsADirectoryError):
        return _content(os.path.join(home, link, "start"))
    return ""


def _content(path: str) -> str:
    """Return the text of a file as it is, line ends included. One that cannot be read is not empty, so that is an error."""
    with open(path, encoding="utf-8", errors="replace", newline="") as handle:
        return handle.read()


def is_installed(component: Instance) -> bool:
    return target(component["home"], "live") is not None
