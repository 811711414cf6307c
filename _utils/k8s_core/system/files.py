"""
Write files that survive a crash and a loss of power.

There is one way to write a file that something else relies on: set owner and mode before the first byte, write beside the
final place, sync, rename, and sync the directory. Whatever else was changed is flushed before it is reported as done.
"""

import ctypes
import errno
import glob
import grp
import json
import os
import pathlib
import pwd
import re
import tempfile
from collections.abc import Callable, Iterable
from typing import Any

from k8s_core.errors import log_ignored, suppress
from k8s_core.model import encoding
from k8s_core.model.paths import holds

SCRATCH = ".new-"
OF_PROCESS = re.compile(r"-(\d+)-\w+$")  # how the name of what a process writes ends until it is whole
EXACTLY: dict[str, Any] = {
    "encoding": "utf-8",
    "errors": "surrogateescape",
    "newline": "",
}  # bytes that are not UTF-8 are kept as they are


def write(path: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None) -> None:
    """
    Write a file by one rename, and flush it to disk.

    path, text
        Absolute path and content. Its directory must exist.
    mode
        Octal string (default "0600"). The file has it from its first byte on.
    user, group
        Names of owner and group (default: those of the file that is there, else of whoever writes it). The file has them, too.

    Scratch files of killed writers are removed. Raises OSError, which leaves the file as it was, and LookupError if there is no
    such user or group.
    """
    directory, owner = os.path.dirname(path), _ids(path, user, group)
    for left in orphans(f"{glob.escape(directory)}/{SCRATCH}*"):
        with suppress(FileNotFoundError):
            os.unlink(left)
    handle, scratch = tempfile.mkstemp(prefix=f"{SCRATCH}{os.getpid()}-", dir=directory)
    try:
        with os.fdopen(handle, "w", **EXACTLY) as file:
            os.fchown(handle, *owner)
            os.fchmod(handle, int(mode, 8))
            file.write(text)
        move(scratch, path)
    except OSError:
        with suppress(FileNotFoundError):
            os.unlink(scratch)
        raise


def move(source: str, target: str) -> None:
    """
    Rename a file within its directory. Its content is flushed to disk before, and the rename after.

    source, target
        Absolute paths in one file system.
    """
    sync(source)
    os.replace(source, target)
    for directory in dict.fromkeys(map(os.path.dirname, (target, source))):
        sync(directory)


def sync(path: str) -> None:
    """
    Flush a file, or the names in a directory, to disk.

    path
        Absolute path.
    """
    handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(handle)
    finally:
        os.close(handle)


def flush(paths: Iterable[str]) -> None:
    """
    Flush all changes in the file systems of these paths, whoever made them. Paths that this process cannot open are left out.

    sync(2) would also wait for network file systems, which may be gone.
    """
    devices = set()
    for path in paths:
        try:
            handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
        except OSError as exc:
            log_ignored(exc)
            continue
        try:
            if (device := os.fstat(handle).st_dev) not in devices and ctypes.CDLL(None, use_errno=True).syncfs(handle):
                raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), path)
            devices.add(device)
        finally:
            os.close(handle)


def orphans(pattern: str) -> list[str]:
    """
    Return what processes that are gone have left unfinished: paths that end with the number of such a process, and a word.

    pattern
        Absolute path with wildcards, as for ``glob``.
    """
    writers = {path: OF_PROCESS.search(path) for path in sorted(glob.glob(pattern))}
    return [path for path, writer in writers.items() if writer and not os.path.exists(f"/proc/{writer[1]}")]


def text(path: str) -> str:
    """
    Return the content of a text file; "" if it cannot be read.

    path
        Absolute path. The file is decoded by ``encoding.plain``.
    """
    try:
        with open(path, "rb") as file:
            return encoding.plain(file.read())
    except OSError as exc:
        log_ignored(exc)
        return ""


def private(path: str, flags: int) -> int:
    """Open a file; for the argument ``opener`` of ``open``. A new file has the mode 0600 from the beginning."""
    return os.open(path, flags, 0o600)


def aside(directory: str, label: str) -> str:
    """
    Return where to put what is moved out of a directory, so that a move is a rename: beside it, or within if it is a mount.

    directory
        Absolute path.
    label
        Tells what is there, for instance ``removed-20261217T201500Z``.
    """
    place = os.path.realpath(directory)
    return os.path.join(place, label) if os.path.ismount(place) else f"{place}.{label}"


def load(path: str) -> dict[str, Any]:
    """
    Return what a JSON file holds (dict); {} if it cannot be read.

    path
        Absolute path.
    """
    try:
        document = json.loads(text(path) or "{}")
    except ValueError as exc:
        log_ignored(exc)
        return {}
    return document if isinstance(document, dict) else {}


def owner(status: os.stat_result) -> tuple[str, str]:
    """
    Return the names of user and group that a file belongs to; a number if it has no name.

    status
        What ``os.stat`` says of the file.
    """
    return _name(pwd.getpwuid, status.st_uid), _name(grp.getgrgid, status.st_gid)


def refuse_closed(directories: Iterable[str]) -> None:
    """
    Raise PermissionError if this process cannot read and change one of these directories: what is in it would count as missing.

    directories
        Absolute paths. One that is not there is passed over.
    """
    for path in map(os.path.normpath, directories):
        if os.path.isdir(path) and not os.access(path, os.R_OK | os.W_OK | os.X_OK, effective_ids=True):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)


def account() -> str:
    """Return the name of the account that this process runs as."""
    return _name(pwd.getpwuid, os.geteuid())


def access_advice(denied: str, directory: str) -> str:
    """
    Return the sentence that tells how this process, which is not root's, gets access to a path.

    directory
        What is to belong to its account altogether. If ``denied`` is unrelated to it, that path's own directory counts.
    """
    if not holds(directory, denied) and not holds(denied, directory):
        directory = os.path.dirname(denied)
    for parent in reversed(pathlib.Path(directory).parents):
        if parent.is_dir() and not os.access(parent, os.X_OK, effective_ids=True):
            return f"Use a directory outside of {parent}, or let {account()} enter it"
    command = f"chown -R {account()}" if os.path.isdir(directory) else f"install -d -m 0700 -o {account()}"
    return f"As root, run `{command} {directory}`"


def directory_advice(directory: str, error: OSError) -> str:
    """Return what to do about a private directory of this account that could not be created or written to."""
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return "Free some space on its disk."
    return f"As root: install -d -m 0700 -o {account()} {directory}"


def _name(look_up: Callable[[int], pwd.struct_passwd | grp.struct_group], number: int) -> str:
    try:
        return str(look_up(number)[0])
    except KeyError as exc:
        log_ignored(exc)
        return str(number)


def _ids(path: str, user: str | None, group: str | None) -> tuple[int, int]:
    """Return the numbers of owner and group that a file is to have; -1 for those of whoever writes it."""
    try:
        status = os.stat(path)
        known = status.st_uid, status.st_gid
    except FileNotFoundError as exc:
        log_ignored(exc)
        known = -1, -1
    return pwd.getpwnam(user).pw_uid if user else known[0], grp.getgrnam(group).gr_gid if group else known[1]
