"""
Write files that survive a crash and a loss of power.

There is one way to write a file that something else relies on: set owner and mode before the first byte, write beside the
final place, sync, rename, and sync the directory. Whatever else was changed is flushed before it is reported as done.
"""

import contextlib
import ctypes
import errno
import glob
import grp
import json
import os
import pathlib
import pwd
import re
import shlex
import shutil
import stat
import tempfile
from collections.abc import Callable, Iterable, Iterator
from typing import IO, Any

from k8s_core.errors import log_ignored, suppress
from k8s_core.model.util import encoding
from k8s_core.model.util.paths import holds, lineage

SCRATCH = ".new-"
FLUSH_BYTES = 16 << 20
OF_PROCESS = re.compile(r"-(\d+)-\w+$")  # how the name of what a process writes ends until it is whole
EXACTLY: dict[str, Any] = {"encoding": "utf-8", "errors": "surrogateescape", "newline": ""}  # keeps bytes that are not UTF-8


def write(path: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None) -> None:
    """
    Write a file by one rename, and flush it to disk. It has its mode and owners from its first byte on; by default the owners of
    the file that it replaces.

    Scratch files of killed writers are removed. Raises OSError, which leaves the file as it was, and LookupError if there is no
    such user or group.
    """
    for left in orphans(f"{glob.escape(os.path.dirname(path))}/{SCRATCH}*"):
        remove(left)
    replace(path, text, mode, user, group)


def replace(path: str, text: str, mode: str = "0600", user: str | None = None, group: str | None = None) -> None:
    """Write a file as ``write`` does, without reading its directory. So the scratch files of others stay."""
    owner = _ids(path, user, group)
    handle, scratch = tempfile.mkstemp(prefix=f"{SCRATCH}{os.getpid()}-", dir=os.path.dirname(path))
    try:
        with naming(path), os.fdopen(handle, "w", **EXACTLY) as file:
            os.fchown(handle, *owner)
            os.fchmod(handle, int(mode, 8))
            file.write(text)
        move(scratch, path)
    except OSError:
        remove(scratch)
        raise


@contextlib.contextmanager
def naming(path: str) -> Iterator[None]:
    """Give an OSError this path if it has none, as after a failed write."""
    try:
        yield
    except OSError as exc:
        if exc.errno and not exc.filename:
            exc.filename = path
        raise


def create(path: str, text: str, mode: str = "0600") -> None:
    """Write a file, after making the directories above it that are missing."""
    make_directories(os.path.dirname(path))
    write(path, text, mode)


def append(path: str, text: str) -> None:
    """Add text to the end of a file that exists, and flush it to disk."""
    with naming(path), open(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC), "w", **EXACTLY) as file:
        file.write(text)
    sync(path)


def make_directories(path: str) -> None:
    """Make a directory and its missing parents. Only their owner may enter them; ``os.makedirs`` would leave the parents open."""
    if path and not os.path.isdir(path):
        make_directories(os.path.dirname(path))
        os.makedirs(path, mode=0o700, exist_ok=True)


def remove(path: str) -> None:
    with suppress(FileNotFoundError):
        os.unlink(path)


def remove_tree(path: str) -> None:
    """Remove a file, a link, or a directory with all that it has."""
    (shutil.rmtree if os.path.isdir(path) and not os.path.islink(path) else remove)(path)


def remove_empty(*directories: str) -> None:
    """Remove those directories that are empty, in this order. Links and mount points stay."""
    for directory in directories:
        with suppress(OSError):
            os.rmdir(directory)


def move(source: str, target: str) -> None:
    """Rename a file within a file system. Its content is flushed to disk before, and the rename after."""
    sync(source)
    os.replace(source, target)
    for directory in dict.fromkeys(map(os.path.dirname, (target, source))):
        sync(directory)


def sync(path: str) -> None:
    """Flush a file, or the names in a directory, to disk."""
    handle = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        with naming(path):
            os.fsync(handle)
    finally:
        os.close(handle)


def flushing(file: IO[bytes], write: Callable[[bytes], object] | None = None) -> Callable[[bytes], None]:
    """
    Return a function that writes to a large file, and lets the disk work at the same time, so that ``sync`` is quick.

    With ``write``, the data reach the file by that function, as through another program.
    """
    flushed = 0

    def write_behind(data: bytes) -> None:
        nonlocal flushed
        (write or file.write)(data)
        if (size := os.fstat(file.fileno()).st_size) >= flushed + FLUSH_BYTES:
            # Linux starts to write the dirty pages in this range, does not wait for them, and so keeps them in its cache.
            os.posix_fadvise(file.fileno(), flushed, size - flushed, os.POSIX_FADV_DONTNEED)
            flushed = size

    return write_behind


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
    """Return the matches of a glob that dead processes left unfinished: their names end with the process ID and a word."""
    writers = {path: OF_PROCESS.search(path) for path in sorted(glob.glob(pattern))}
    return [path for path, writer in writers.items() if writer and not os.path.exists(f"/proc/{writer[1]}")]


def text(path: str) -> str:
    """Return the content of a text file; "" if it cannot be read."""
    with suppress(OSError), open(path, "rb") as file:
        return encoding.plain(file.read())
    return ""


def stored_text(path: str) -> str:
    """Return an identity, a file of ``pki:directory`` or one to adopt, as ``text`` does. See ``encoding.migrated``."""
    with suppress(OSError), open(path, "rb") as file:
        return encoding.plain(encoding.migrated(file.read()))
    return ""


def has(path: str, content: str, mode: int) -> bool:
    """Tell whether a file has this content and these permissions."""
    with suppress(OSError), open(path, "rb") as file:
        return file.read() == content.encode() and os.fstat(file.fileno()).st_mode & 0o7777 == mode
    return False


def private(path: str, flags: int) -> int:
    """Open a file; for the argument ``opener`` of ``open``. A new file has the mode 0600 from the beginning."""
    return os.open(path, flags, 0o600)


def aside(directory: str, label: str) -> str:
    """Return where to put what is moved out of a directory, so that a move is a rename: beside it, or inside a mount."""
    place = os.path.realpath(directory)
    return os.path.join(place, label) if os.path.ismount(place) else f"{place}.{label}"


def set_aside(directory: str, pattern: str) -> list[str]:
    """Return the places of ``aside`` that exist for a directory, and whose labels match a glob."""
    place = glob.escape(os.path.realpath(directory))
    return sorted([*glob.glob(f"{place}.{pattern}"), *glob.glob(f"{place}/{pattern}")])


def load(path: str) -> dict[str, Any]:
    """Return the object in a JSON file; {} if it cannot be read."""
    document = None
    with suppress(ValueError):
        document = json.loads(text(path) or "{}")
    return document if isinstance(document, dict) else {}


def owner(status: os.stat_result) -> tuple[str, str]:
    """Return the names of user and group that a file belongs to; a number if it has no name."""
    return _name(pwd.getpwuid, status.st_uid), _name(grp.getgrgid, status.st_gid)


def is_writable_by_others(path: str) -> bool:
    """Tell whether an account other than root or ours can change a file, or replace root's entries of a directory."""
    if not os.path.exists(path):
        return False
    status = os.stat(path)
    if status.st_uid not in (0, os.geteuid()):
        return True
    if not status.st_mode & 0o022 or (stat.S_ISDIR(status.st_mode) and status.st_mode & stat.S_ISVTX):
        return False
    return bool(status.st_mode & stat.S_IWOTH) or _has_members(status.st_gid) or has_access_list(path)


def untrusted(path: str) -> str:
    """Return why root must run nothing from a path, with the fix, or "" if only root can change it and its parents."""
    places = {parent for place in lineage(path) for parent in lineage(os.path.realpath(place))}
    if not (place := min(filter(is_writable_by_others, places), default="")):
        return ""
    status, word = os.stat(place), shlex.quote(place)
    return (
        f"{place} ({':'.join(owner(status))} {stat.S_IMODE(status.st_mode):04o}) lets another account replace what root runs. "
        f"If you trust its content, run `chown root {word} && chmod go-w {word}`."
    )


def has_access_list(path: str) -> bool:
    """Tell whether an access list says more than the mode of a path."""
    with suppress(OSError):
        return "system.posix_acl_access" in os.listxattr(path)
    return False


def _has_members(group: int) -> bool:
    """Tell whether a group has accounts other than root and ours. Debian's staff, which may own /usr/local, has none."""
    with suppress(KeyError):
        members = {*grp.getgrgid(group).gr_mem, *(user.pw_name for user in pwd.getpwall() if user.pw_gid == group)}
        return bool(members - {"root", account()})
    return True


def refuse_closed(directories: Iterable[str]) -> None:
    """Raise PermissionError if one of these directories exists and is closed to us: its content would count as missing."""
    for path in map(os.path.normpath, directories):
        if os.path.isdir(path) and not os.access(path, os.R_OK | os.W_OK | os.X_OK, effective_ids=True):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), path)


def account() -> str:
    """Return the name of the account that this process runs as."""
    return _name(pwd.getpwuid, os.geteuid())


def explain(error: Exception, directory: str = "") -> str:
    """
    Return the message of an error. That of an OSError has its path, and its fix if there is a usual one.

    ``directory`` is the private one of this account that was being written to. It stands in for a path that the error lacks.
    """
    if not isinstance(error, OSError):
        return str(error)
    path = str(error.filename or directory)
    message = ": ".join(filter(None, [path, f"{error.strerror or error}."]))
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return f"{message} Free some space on that disk."
    if not (isinstance(error, PermissionError) and directory and os.geteuid()):
        return message
    message += f" Salt runs as {account()}."
    if not holds(directory, path) and not holds(path, directory):
        directory = os.path.dirname(path)
    for parent in reversed(pathlib.Path(directory).parents):
        if parent.is_dir() and not os.access(parent, os.X_OK, effective_ids=True):
            return f"{message} Use a directory outside of {parent}, or let {account()} enter it."
    command = f"chown -R {account()}" if os.path.isdir(directory) else f"install -d -m 0700 -o {account()}"
    return f"{message}\n  As root: {command} {shlex.quote(directory)}"


def _name(look_up: Callable[[int], pwd.struct_passwd | grp.struct_group], number: int) -> str:
    with suppress(KeyError):
        return str(look_up(number)[0])
    return str(number)


def _ids(path: str, user: str | None, group: str | None) -> tuple[int, int]:
    """Return the numbers of owner and group that a file is to have; -1 for those of whoever writes it."""
    known = -1, -1
    with suppress(FileNotFoundError):
        status = os.stat(path)
        known = status.st_uid, status.st_gid
    return pwd.getpwnam(user).pw_uid if user else known[0], grp.getgrnam(group).gr_gid if group else known[1]
