"""
Archives former versions of the master's irreplaceable files, and restores lost ones.

``system.pki.kept`` stores the former versions. A file that the pillar no longer declares is *withdrawn*: it moves to
``kept/withdrawn/``, or to ``kept/withdrawn-2/`` and so on if that place is taken. A withdrawn file is reused if it is declared
again and is still valid.

In all functions, ``directory`` is the PKI directory.
"""

import base64
import functools
import glob
import os
import re
from collections.abc import Callable, Sequence

from salt.exceptions import SaltInvocationError

from k8s_core.errors import FormulaError, log_ignored
from k8s_core.model.pki import pem
from k8s_core.model.util import encoding
from k8s_core.system import files
from k8s_core.system.pki import tree
from k8s_core.system.pki.kept import KEPT, keep, listed, locked, now, read, sweep

__all__ = ["KEPT", "keep", "listed", "locked", "now", "sweep"]  # the master uses these through this module, too

WITHDRAWN = ("withdrawn", "withdrawn-2", "withdrawn-3", "withdrawn-4")  # directories in kept/, beside those named by timestamps
Undo = Callable[[], None]
RESTORABLE = re.compile(r"(authorities|shared)/[A-Za-z0-9][\w.-]*")


def withdraw(directory: str, path: str, stamp: str | None = None, spared: str | None = None) -> str:
    """
    Move aside a file that is no longer declared, and return its new path. It is reused if it is declared again.

    If there are four withdrawn versions already, the oldest is archived under ``stamp``. The version at ``spared`` is exempt,
    because the caller is about to reuse it.
    """
    places = [_withdrawn_to(directory, path, place) for place in WITHDRAWN]
    target = next((place for place in places if not os.path.exists(place)), None)
    if target is None:
        target = min((place for place in places if place != spared), key=os.path.getmtime)
        retire(directory, target, path, stamp)
    files.make_directories(os.path.dirname(target))
    files.move(path, target)
    os.utime(target)
    return target


def put(directory: str, path: str, text: str | None, stamp: str | None = None, spared: str | None = None) -> Undo:
    """Withdraw the file at ``path``, and write ``text`` there unless it is None. Return a function that undoes both."""
    former = withdraw(directory, path, stamp, spared) if os.path.exists(path) else ""
    if text is not None:
        files.write(path, text)
    return functools.partial(_take_back, directory, path, former)


def undo(directory: str, changes: Sequence[Undo]) -> None:
    """Undo changes of the directory, the last one first."""
    with locked(directory):
        for change in reversed(changes):
            change()


def retire(directory: str, path: str, original: str = "", stamp: str | None = None) -> None:
    """Archive a file and remove it. If it is a former version of another file, ``original`` is the path of that file."""
    keep(directory, path, name=os.path.relpath(original or path, directory), stamp=stamp)
    os.unlink(path)


def forgo(directory: str, path: str, stamp: str | None = None) -> None:
    """Archive the withdrawn versions of a file, so that they are never reused."""
    for former in withdrawn(directory, path):
        retire(directory, former, path, stamp)


def withdrawn(directory: str, path: str) -> list[str]:
    """Return the withdrawn versions of a file, the latest first."""
    places = [_withdrawn_to(directory, path, place) for place in WITHDRAWN]
    return sorted(filter(os.path.exists, places), key=os.path.getmtime, reverse=True)


def candidates(directory: str, name: str) -> list[str]:
    """
    Return the paths from which a lost file, such as ``authorities/kubernetes-ca.key``, can be restored.

    These are the archived versions and the copies in host directories that match the other half of its pair. If that half is
    lost, too, no copy can be verified, and the list is empty.
    """
    paths = [*listed(directory, name), *_handed_out(directory, name)]
    return [path for path in paths if _witness(directory, name) and not _misfit(directory, name, read(path))]


def restore(directory: str, name: str, source: str | None = None, live: Callable[[str], bool | None] | None = None) -> str:
    """
    Restore a lost CA, key or certificate on the master; see ``k8s_archive.restore``.

    ``live`` tells whether a text is the encryption key that the controllers use under this name, or returns None if no controller
    reports it. This takes precedence over a host directory, which has only the master's own copy.
    """
    if not RESTORABLE.fullmatch(name):
        raise SaltInvocationError(f"{name}: expected authorities/NAME or shared/NAME, a path below {directory}.")
    path = os.path.join(directory, name)
    source = source or next(iter(candidates(directory, name)), None)
    if not source:
        raise FormulaError(
            f"{path}: this master has no matching copy, neither in {directory}/{KEPT} nor in a minion's host directory. "
            "Give the path of the file in your backup."
        )
    text = read(source)
    if misfit := _misfit(directory, name, text, live):
        raise FormulaError(f"{source}: {misfit}. {path} is as it was.")
    if not os.path.isdir(directory):
        raise FormulaError(f"{directory}: there is no such directory. Mount it, or restore all of it from the backup.")
    try:
        with locked(directory):
            if os.path.exists(path):
                if read(path) == text:
                    return f"{path} is the same as {source}; nothing was changed."
                keep(directory, path)
            files.create(path, text)
    except OSError as exc:
        raise FormulaError(f"{exc.filename or path}: {exc.strerror}. {path} was not restored.") from exc
    return f"{path} was restored from {source}."


def _take_back(directory: str, path: str, former: str) -> None:
    """Undo ``put``: withdraw ``path``, and move the withdrawn file ``former`` back, unless that is ""."""
    if former and not os.path.exists(former):  # another run has moved it back already
        return
    if os.path.exists(path):
        withdraw(directory, path, spared=former)
    if former:
        files.move(former, path)


def _withdrawn_to(directory: str, path: str, place: str) -> str:
    return os.path.join(directory, KEPT, place, os.path.relpath(path, directory))


def _handed_out(directory: str, name: str) -> list[str]:
    return tree.host_files(directory, f"*/{glob.escape(os.path.basename(name))}")


def _witness(directory: str, name: str) -> str | None:
    """Return the path of a file that identifies a lost one: its other half, or a copy in a host directory; else None."""
    base, kind = os.path.splitext(os.path.join(directory, name))
    if kind not in (".key", ".crt", ".pub"):
        return next(iter(_handed_out(directory, name)), None)
    halves = (f"{base}.key",) if kind != ".key" else (f"{base}.crt", f"{base}.pub")
    return next((half for half in halves if os.path.exists(half)), None)


def _misfit(directory: str, name: str, text: str, live: Callable[[str], bool | None] | None = None) -> str | None:
    """Return why ``text`` cannot be the content of the file ``name``, or None. The reason never quotes the text."""
    text, witness = encoding.plain(encoding.migrated(text)), _witness(directory, name)
    if not name.endswith((".key", ".crt", ".pub")):
        try:
            if not base64.b64decode(text.strip(), validate=True):
                raise ValueError
        except ValueError as exc:
            log_ignored(exc)
            return "not an encryption key (base64)"
        if live and (in_use := live(text)) is not None:
            return None if in_use else "another key than the controllers use under this name"
        return f"another key than {witness}" if witness and files.stored_text(witness).strip() != text.strip() else None
    if name.endswith(".key") and (problem := pem.key_problem(text)):
        return problem
    keys = list(dict.fromkeys(pem.public_keys(text)))
    if len(keys) != 1:
        return f"expected one key or certificate, found {len(keys)}"
    if witness and keys != pem.public_keys(files.stored_text(witness))[:1]:
        return f"it does not belong to {witness}"
    return None
