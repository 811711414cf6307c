"""
Check and fix owners and modes: what is live belongs to the account that runs it.

Generations belong to root; their mode and group say who reads them. Everybody may pass the directories above them. So
generations of several accounts can lie side by side, and no promotion, rollback or kill locks one of them out. The
``directories`` that a component writes to belong to the account in the ``unit`` of the live generation. They change hands with
the promotion, and with a rollback, together with the component's own files in them (``belongings``).
"""

import functools
import glob
import grp
import itertools
import os
import pwd
import re
import stat as modes
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import build, disk
from k8s_core.machine.generation.belongings import Belongings, is_foreign_link
from k8s_core.model.config.types import Component
from k8s_core.model.util.paths import holds
from k8s_core.system import files

PASSABLE = 0o711
PARENT = 0o755
MOST = 1000  # entries below a directory that a run without changes looks at; etcd and an audit log have some twenty
SHOWN = 20


class Account(NamedTuple):
    user: str
    group: str


class Drift(NamedTuple):
    """A path with a wrong owner or mode."""

    path: str
    old: str | None  # in words; None for what is missing
    new: str
    fix: Callable[[], None]


ROOT = Account("root", "root")


def make(path: str, mode: str = "0755") -> None:
    """Create a missing directory, and its parents with mode 0755, whatever the umask. Each is synced before it is filled."""
    missing: list[str] = []
    parent = path
    while not os.path.isdir(parent):
        missing.insert(0, parent)
        parent = os.path.dirname(parent)
    for directory in missing:
        os.mkdir(directory)
        os.chmod(directory, int(mode, 8) if directory == path else PARENT)
        files.sync(os.path.dirname(directory))


def provide(component: Component) -> None:
    """Create a component's missing directories, for the live account or else the declared one."""
    for directory in (component["home"], f"{component['home']}/generations"):
        make(directory, f"{PASSABLE:04o}")
    for directory, mode in component["directories"].items():
        if not os.path.isdir(directory):
            user, group = ids(_account(component))
            make(directory, "0700")
            os.chown(directory, user, group)
            os.chmod(directory, int(mode, 8))


def restore(component: Component, name: str) -> None:
    """Restore the owners and modes of a generation and its files, if their content has not changed."""
    for drift in _generation(component, name):
        drift.fix()


def drift_of(component: Component) -> dict[str, Any]:
    """
    Return the paths of a component's live generation that have a wrong owner or mode: {path: {"old": …, "new": …}}.

    These are its home, the generation and its files (if their content is as prepared), the directories that it writes to,
    and its own files in them. Nothing is read but the generation, and no more than the first thousand entries are looked at.
    """
    if not _knowable(component):
        return {}
    drifts = itertools.islice(_drifts(component, MOST), MOST)
    changes: dict[str, Any] = {drift.path: {"old": drift.old, "new": drift.new} for drift in drifts}
    if len(changes) > SHOWN:
        changes = {**dict(itertools.islice(changes.items(), SHOWN)), "more": len(changes) - SHOWN}
    return changes


def fix_ownership(component: Component) -> list[str]:
    """Fix all that ``drift_of`` looks for, without its limit, and return the paths. FormulaError names the rest afterwards."""
    fixed, errors = [], []
    for path, old, new, fix in _drifts(component):
        try:
            fix()
            fixed.append(path)
        except OSError as exc:
            if isinstance(exc, FileNotFoundError) and old:  # a component's own file that is gone meanwhile
                continue
            errors.append(f"{path}: {exc.strerror}; it is {old or 'missing'}, and has to be {new}")
        except CommandExecutionError as exc:
            errors.append(str(exc))
    if errors:
        raise FormulaError(errors[0] + (f" (and {len(errors) - 1} more like it)" if errors[1:] else ""))
    return fixed


def users(component: Component) -> set[int]:
    """Return the IDs of the declared user and of those that the component's generations run as."""
    units = map(files.text, glob.glob(f"{glob.escape(component['home'])}/generations/*/unit"))
    names = {component["user"], *(name.strip() for unit in units for name in re.findall(r"^User=(.*)$", unit, re.M))}
    return {number for name in names if (number := id_of(pwd.getpwnam, name)) is not None}


def permissions(paths: Iterable[str]) -> dict[str, list[int]]:
    """Return user, group and mode of those paths that exist, for ``put_back``."""
    return {path: _permissions(os.stat(path)) for path in paths if os.path.exists(path)}


def inventory(component: Component) -> dict[str, list[int]]:
    """Return user, group and mode of all that the first promotion of a component may change, for ``give_back``."""
    own = Belongings(component["settings"], users(component))
    entries = {entry.path: _permissions(entry.status) for path in component["directories"] for entry in own.walk(path)}
    beside = [drift.path for drift in _beside(component["home"], component["directories"])]
    return entries | permissions([*beside, component["home"]])


def put_back(saved: Mapping[str, Sequence[int]]) -> None:
    """Give the paths that still exist their saved user, group and mode."""
    for path, (user, group, mode) in saved.items():
        if os.path.exists(path) and not is_foreign_link(path) and _permissions(os.stat(path)) != [user, group, mode]:
            _change(path, user, group, mode)


def give_back(component: Component, directories: Mapping[str, Sequence[int]], entries: Mapping[str, Sequence[int]]) -> None:
    """Restore the ``permissions`` of directories and an ``inventory``. A file made since gets the owner of its directory."""
    home, accounts = component["home"], users(component)
    put_back({path: saved for path, saved in entries.items() if home in (path, os.path.dirname(path))})
    put_back(directories)
    own = Belongings(disk.flags(home) or component["settings"], accounts)
    for path, status, parent in (entry for directory in directories for entry in own.walk(directory)):
        if path in entries or status.st_uid in accounts:
            user, group, mode = entries.get(path) or (*_permissions(os.fstat(parent))[:2], modes.S_IMODE(status.st_mode))
            with suppress(FileNotFoundError):
                _change(os.path.basename(path), user, group, mode, os.O_NOFOLLOW, parent)


def _permissions(status: os.stat_result) -> list[int]:
    return [status.st_uid, status.st_gid, modes.S_IMODE(status.st_mode)]


def _knowable(component: Component) -> bool:
    """Tell whether there is a live generation whose account is there, or is declared and so about to be."""
    if not disk.is_installed(component):
        return False
    user = _account(component).user
    return user in (component["unit"]["Service"].get("User"), component["user"]) or id_of(pwd.getpwnam, user) is not None


def _drifts(component: Component, most: int | None = None) -> Iterator[Drift]:
    home, owner = component["home"], _account(component)
    if not (live := disk.target(home, "live")):
        return
    yield from _generation(component, live)
    yield from _beside(home, component["directories"])
    yield from _judge(home, ROOT, PASSABLE)
    yield from _judge(f"{home}/generations", ROOT, PASSABLE)
    own = Belongings(disk.flags(home), users(component))
    for directory, mode in component["directories"].items():
        yield from _judge(directory, owner, int(mode, 8))
        yield from _below(directory, owner, own, most)


def _generation(component: Component, name: str) -> Iterator[Drift]:
    """Yield the paths of a generation whose owner or mode has changed. That cannot be known if their content has changed too."""
    directory, prepared = f"{component['home']}/generations/{name}", build.as_prepared(component, name)
    if not prepared or not disk.is_intact(prepared, name):
        return
    for part, file in {"": prepared["start"]._replace(mode=f"{build.DIRECTORY_MODE:04o}"), **prepared}.items():
        path, owner, mode = f"{directory}/{part}".rstrip("/"), Account(file.user, file.group), int(file.mode, 8)
        status = os.lstat(path)
        if (status.st_uid, status.st_gid) != _known_ids(owner) or modes.S_IMODE(status.st_mode) != mode:
            fix = functools.partial(_set, path, owner, mode, os.O_NOFOLLOW)
            yield Drift(path, _describe(status), _describe_wanted(owner, mode), fix)


def _beside(home: str, directories: Iterable[str]) -> Iterator[Drift]:
    """Yield what else lies in a home that is about to be passable for all, and is not closed to others by itself."""
    if not os.path.isdir(home) or os.stat(home).st_mode & modes.S_IXOTH:
        return
    for entry in sorted(os.scandir(home), key=lambda entry: entry.name):
        if entry.is_symlink() or entry.name == "generations" or any(holds(entry.path, path) for path in directories):
            continue
        status = entry.stat(follow_symlinks=False)
        mode = modes.S_IMODE(status.st_mode)
        if mode & 0o007:
            closed = mode & ~0o007
            fix = functools.partial(os.chmod, entry.path, closed)
            yield Drift(entry.path, _describe(status), f"{':'.join(files.owner(status))} {closed:04o}", fix)


def _judge(path: str, owner: Account, mode: int) -> Iterator[Drift]:
    """Yield a directory if its owner or mode is wrong; a link of root's to it is followed."""
    new = _describe_wanted(owner, mode)
    if not os.path.isdir(path):
        yield Drift(path, None, new, functools.partial(_create, path, owner, mode))
        return
    status = os.stat(path)
    if is_foreign_link(path):
        yield Drift(path, "a link that root does not own", new, functools.partial(_refuse, path))
    elif (status.st_uid, status.st_gid) != _known_ids(owner) or modes.S_IMODE(status.st_mode) != mode:
        yield Drift(path, _describe(status), new, functools.partial(_set, path, owner, mode))


def _below(directory: str, owner: Account, own: Belongings, most: int | None) -> Iterator[Drift]:
    """Yield the component's files in a directory that its account cannot read and write. Root keeps its rotated logs."""
    wanted = _known_ids(owner)
    for path, status, parent in itertools.islice(own.walk(directory), most):
        if status.st_uid == 0 and not own.needs(path):
            continue
        mode, least = modes.S_IMODE(status.st_mode), 0o700 if modes.S_ISDIR(status.st_mode) else 0o600
        if (status.st_uid, status.st_gid) != wanted or mode & least != least:
            fix = functools.partial(_set, os.path.basename(path), owner, mode | least, os.O_NOFOLLOW, within=parent)
            yield Drift(path, _describe(status), _describe_wanted(owner, mode | least), fix)


def _account(component: Component) -> Account:
    """Return the account that the unit of the live generation has, or of the declared one if there is none."""
    service = component["unit"]["Service"]
    if unit := files.text(f"{component['home']}/live/unit"):
        service = dict(re.findall(r"^(User|Group)=(.*)$", unit, re.M))
    return Account((service.get("User") or "root").strip(), (service.get("Group") or "").strip() or component["group"])


def id_of(look_up: Callable[[str], pwd.struct_passwd | grp.struct_group], name: str) -> int | None:
    """Return the ID of a user or group, which may be given as a number; None if it does not exist."""
    with suppress(KeyError):
        return int(look_up(name)[2])
    return int(name) if name.isdecimal() else None


def _known_ids(owner: Account) -> tuple[int | None, int | None]:
    """Return user id and group id of an account; None for what does not exist (yet)."""
    return id_of(pwd.getpwnam, owner.user), id_of(grp.getgrnam, owner.group)


def ids(owner: Account) -> tuple[int, int]:
    """Return user id and group id of an account that has to exist."""
    user, group = _known_ids(owner)
    if user is None or group is None:
        missing = f"user {owner.user}" if user is None else f"group {owner.group}"
        raise FormulaError(f"{missing} does not exist; apply kubernetes_controller.prepare first.")
    return user, group


def _describe(status: os.stat_result) -> str:
    return f"{':'.join(files.owner(status))} {modes.S_IMODE(status.st_mode):04o}"


def _describe_wanted(owner: Account, mode: int) -> str:
    return f"{owner.user}:{owner.group} {mode:04o}"


def _create(path: str, owner: Account, mode: int) -> None:
    make(path, "0700")
    _set(path, owner, mode)


def _refuse(path: str) -> None:
    raise FormulaError(f"{path}: this link does not belong to root. Replace it with a directory, or give it to root.")


def _set(path: str, owner: Account, mode: int, following: int = 0, within: int | None = None) -> None:
    _change(path, *ids(owner), mode, following, within)


def _change(path: str, user: int, group: int, mode: int, following: int = 0, within: int | None = None) -> None:
    """Give a file or directory its owner, then its mode; ``following`` and ``within`` as ``os.open`` has flags and dir_fd."""
    handle = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC | following, dir_fd=within)
    try:
        os.fchown(handle, user, group)
        os.fchmod(handle, mode)
    finally:
        os.close(handle)
