"""
Rotates a CA or the service-account key in the master's files.

A rotation has three stages: ``trust`` the new pair, ``sign`` with it, and ``drop`` the former pair. Each stage changes files on
the master, and a rollout follows. A stage file beside the pair records the current stage. The code calls it the ``mark``.

Without overlap, the files pass through all stages at once. One rollout follows, which stops all components, so the old and the
new pair are never trusted at the same time.
"""

import datetime
import os
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Literal, TypedDict, get_args

import yaml

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.master.pki import archive
from k8s_core.model.config.types import Pki
from k8s_core.model.keys.pairs import SERVICE_ACCOUNT, Paths, managed, paths_of
from k8s_core.model.pki import pem
from k8s_core.model.util import encoding
from k8s_core.system import files
from k8s_core.system.pki import issue

__all__ = ["SERVICE_ACCOUNT", "managed", "paths_of"]  # the master uses these through this module, too

RotationStage = Literal["trust", "sign", "drop", "end"]  # "end" removes the stage file
STEPS: tuple[RotationStage, ...] = ("trust", "sign", "drop")
DESCRIPTIONS = {
    "trust": "the new one is trusted too, and the old one still signs",
    "sign": "the new one signs, and the old one is still trusted",
    "drop": "the old one is no longer trusted",
}
Changes = dict[str, dict[str, RotationStage | None]]  # {name: {"old": step or None, "new": step}}
Moves = Iterator[tuple[str, str, Callable[[], object]]]  # path, why, and the action


class RotationPlan(TypedDict, total=False):
    """Describes what is left to do in a rotation."""

    names: list[str]
    steps: list[RotationStage]
    begins: bool
    waited: bool  # with overlap only: ``wait`` was called, or the rotation has reached ``drop``
    fault: str  # why nothing can be done, or ""


def plan(
    pki: Pki,
    authority: str | list[str] | None = None,
    until: str | None = None,
    overlap: bool = True,
    rewound: Mapping[str, str] | None = None,
) -> RotationPlan:
    """
    Return what is left to do in a rotation.

    authority
        The name of a CA, a list of names, ``all`` for every CA that the master manages, or ``service-account`` for that key.
    until
        The last stage to reach: ``trust`` or ``sign``. By default, the rotation is completed.
    overlap
        If False, the only stage is ``drop``, and ``names`` includes the pairs that an earlier run without overlap did not finish.
    rewound
        The stage that each rotation will be at after ``rewind``, by name.

    An interrupted rotation resumes with the rollout of its current stage.
    """
    requested = [authority] if isinstance(authority, str) else authority or []
    if requested == ["all"]:
        requested = [name for name in managed(pki) if name != SERVICE_ACCOUNT]
    fault = _fault(pki, requested)
    try:
        begun = [] if fault else exchanged(pki["directory"])
        names = list(dict.fromkeys([*requested, *begun]))
        marks = [] if fault else [_mark(pki["directory"], name) or {"step": None} for name in names]
    except FormulaError as exc:
        fault = str(exc)
    if not fault and until and not overlap:
        fault = f"until={until} is for a rotation with overlap. Without overlap there is one step: leave it out."
    if not fault and begun and overlap:
        fault = _way_on(begun[0])
    if fault:
        return {"names": [], "steps": [], "begins": False, "fault": fault}
    if not overlap:
        return {"names": names, "steps": ["drop", "end"], "begins": not begun, "fault": ""}
    marks = [{"step": rewound[name]} if rewound and name in rewound else mark for name, mark in zip(names, marks, strict=True)]
    first = min(_number(mark["step"]) or 1 for mark in marks)
    steps: tuple[RotationStage, ...] = STEPS[first - 1 : _number(until)] if until else (*STEPS[first - 1 :], "end")
    begins, waited = any(not mark["step"] for mark in marks), all("waited" in mark or mark["step"] == "drop" for mark in marks)
    return {"names": names, "steps": list(steps), "begins": begins, "waited": waited, "fault": ""}


def status(directory: str) -> dict[str, str]:
    """Describe the current stage of each rotation in progress; see ``k8s_rotation.status``."""
    descriptions = {}
    for name in _under_way(directory):
        try:
            if mark := _mark(directory, name):
                description = describe(name, mark["step"]) if mark["overlap"] else _way_on(name)
                descriptions[name] = f"{description} Since {mark['since']}, begun {mark['begun']}."
        except FormulaError as exc:
            descriptions[name] = str(exc)
    return descriptions


def marks(directory: str) -> dict[str, dict[str, Any]]:
    """Return the parsed stage file of each rotation in progress. Skip invalid files, which the workflow's steps report."""
    readable = {}
    for name in _under_way(directory):
        with suppress(FormulaError):
            readable[name] = _mark(directory, name)
    return {name: mark for name, mark in readable.items() if mark}


def cancel(pki: Pki, name: str) -> None:
    """
    Cancel a rotation that is at ``trust``, and archive its new pair.

    If this is interrupted, the files are still in a state from which ``trust`` can resume.
    """
    paths = paths_of(pki["directory"], name)
    with archive.locked(pki["directory"]):
        for path in filter(os.path.exists, (paths["cross"], paths["next_public"], paths["next_key"])):
            archive.retire(pki["directory"], path)
        os.unlink(paths["mark"])


def describe(name: str, step: RotationStage) -> str:
    """Return a sentence on the current stage of the rotation of a CA, or of ``service-account``."""
    what = "service-account key" if name == SERVICE_ACCOUNT else f"{name} CA"
    if step == "end":
        return f"{what}: rotated."
    return f"{what}: step {_number(step)} of {len(STEPS)}, {step}: {DESCRIPTIONS[step]}."


def differences(pki: Pki, names: list[str], step: RotationStage) -> Changes:
    """Return the rotations that have not reached ``step``."""
    changes = {}
    for name in names:
        old = _step(pki["directory"], name)
        if (step == "end" and old) or (step != "end" and _number(old) < _number(step)):
            changes[name] = {"old": old, "new": step}
    return changes


def advance(pki: Pki, names: list[str], step: RotationStage) -> Changes:
    """
    Advance rotations to the stage ``step``, and return the ``differences``.

    The stage file is written before the pair's files change. Raises FormulaError, before anything is changed, if a stage would be
    skipped or a required file is lost.
    """
    with archive.locked(pki["directory"]):
        changes = differences(pki, names, step)
        for name, change in changes.items():
            _refuse(pki, name, change["old"], step)
        for name in changes:
            if step == "end":
                os.unlink(paths_of(pki["directory"], name)["mark"])
                continue
            _write_mark(pki, name, step)
            settle(pki, name)
    return changes


def wait(pki: Pki, names: list[str]) -> None:
    """Record that ``sign`` is rolled out, and that the operator was told which clients to update before ``drop``."""
    note(pki, names, {"waited": True})


def note(pki: Pki, names: list[str], facts: dict[str, Any]) -> None:
    """Store facts in the stage files of the rotations that are at ``sign``. The next stage discards them."""
    with archive.locked(pki["directory"]):
        for name in names:
            if (mark := _mark(pki["directory"], name)) and mark["step"] == "sign":
                files.write(paths_of(pki["directory"], name)["mark"], yaml.safe_dump({**mark, **facts}))


def noted(pki: Pki, name: str, fact: str) -> Any:
    """Return a fact that ``note`` has stored, or None."""
    return (_mark(pki["directory"], name) or {}).get(fact)


def signing(directory: str) -> dict[str, RotationStage]:
    """Return the stage, ``sign`` or ``drop``, of each rotation with overlap whose new pair already signs."""
    marks = {name: _mark(directory, name) for name in _under_way(directory)}
    return {name: mark["step"] for name, mark in marks.items() if mark and mark["overlap"] and mark["step"] != "trust"}


def halves(pki: Pki, name: str) -> list[str]:
    """Return the paths of the certificates or public keys that a pair has or had, each key once, the newest first."""
    paths, newest = paths_of(pki["directory"], name), dict[tuple[str, ...], str]()
    kept = archive.listed(pki["directory"], os.path.relpath(paths["public"], pki["directory"]))
    for path in (paths["next_public"], paths["public"], paths["former"], *kept):
        if keys := _keys(path):
            newest.setdefault(tuple(keys), path)
    return list(newest.values()) or [paths["public"]]


def rewind(pki: Pki, name: str, step: RotationStage, former: str) -> None:
    """
    Return the files of a rotation to the stage ``trust`` or ``sign``.

    This reverses the actions of ``_moves``, so an interruption leaves the same files as an interrupted stage does.

    ``former`` is the path of the certificate or public key that the rotation replaces. Raises FormulaError, before anything is
    changed, if the master no longer has its private key.
    """
    directory, paths = pki["directory"], paths_of(pki["directory"], name)
    with archive.locked(directory):
        public = issue.read_text(former)
        keys = [paths["key"], *archive.listed(directory, os.path.relpath(paths["key"], directory))]
        key = next((issue.read_text(path) for path in keys if _keys(path) == _keys(former)), None)
        if key is None:
            raise _lost(f"The private key of {former}")
        if _step(directory, name) == "drop":
            files.write(paths["former"], public)
            if name != SERVICE_ACCOUNT:
                files.write(paths["cross"], _cross_again(pki, name, public, key))
            _write_mark(pki, name, "sign")
        if step == "trust":
            settle(pki, name)
            for present, following, text in (("public", "next_public", public), ("key", "next_key", key)):
                files.write(paths[following], issue.read_text(paths[present]))
                files.write(paths[present], text)
            os.unlink(paths["former"])
            _write_mark(pki, name, "trust")


def _cross_again(pki: Pki, name: str, certificate: str, key: str) -> str:
    """Return the current certificate of a CA, cross-signed by the former CA's ``certificate`` and ``key``."""
    # If the run is killed, a later archive.sweep removes these files.
    base = f"{pki['directory']}/authorities/{files.SCRATCH}former"
    try:
        files.write(f"{base}.crt", certificate)
        files.write(f"{base}.key", key)
        return issue.cross_half(pki, name, base, os.path.splitext(paths_of(pki["directory"], name)["key"])[0])
    finally:
        archive.sweep(pki["directory"])


def exchanged(directory: str) -> list[str]:
    """Return the names of the pairs whose replacement without overlap has begun, but has not reached all controllers."""
    return [name for name in _under_way(directory) if not (_mark(directory, name) or {"overlap": True})["overlap"]]


def unexchanged(pki: Pki, names: list[str]) -> Changes:
    """Return the pairs among ``names`` that the master has yet to replace without overlap, in the format of ``differences``."""
    marks = {name: _mark(pki["directory"], name) for name in names}
    return {
        name: {"old": mark["step"] if mark else None, "new": "drop"}
        for name, mark in marks.items()
        if not mark or mark["overlap"] or mark["step"] != "drop"
    }


def exchange(pki: Pki, names: list[str], stolen: Collection[str] = ()) -> Changes:
    """
    Replace pairs without overlap, so that only the new pair signs and is trusted. Return the changes, like ``unexchanged``.

    This works even if the current key or certificate is lost. If the new pair of a rotation with overlap already signs, that
    rotation is finished first and another pair is generated, because the attacker may know the new pair, too. For the same
    reason, the pairs in ``stolen`` are replaced again even if an unfinished replacement has just generated them.
    """
    changes, begun = unexchanged(pki, names), exchanged(pki["directory"])
    again = [name for name in begun if name in stolen]
    for name in again:
        changes.setdefault(name, {"old": "drop", "new": "drop"})
    for name in changes:
        paths = paths_of(pki["directory"], name)
        if name not in managed(pki):
            raise FormulaError(_fault(pki, [name]))
        if not any(os.path.exists(paths[what]) for what in ("key", "public", "mark")):
            raise FormulaError(f"{paths['key']} does not exist, so there is nothing to replace. Is there a cluster?")
    for name, change in changes.items():
        if name not in begun and change["old"] in STEPS[1:]:
            settle(pki, name)
            for step in get_args(RotationStage)[_number(change["old"]) :]:
                advance(pki, [name], step)
        with archive.locked(pki["directory"]):
            remaining = STEPS[max(0, _number(_step(pki["directory"], name)) - 1) :]
            for step in remaining + (STEPS if name in again else ()):
                _write_mark(pki, name, step, overlap=False)
                settle(pki, name)
    return changes


def pending(pki: Pki, name: str) -> dict[str, str]:
    """
    Return the files of a pair that its rotation's stage has yet to change, with reasons.

    Raises FormulaError if one is lost.
    """
    return {path: why for path, why, _ in _moves(pki, name)}


def settle(pki: Pki, name: str) -> None:
    """Bring the files of a pair to the current stage of its rotation."""
    for _, _, act in _moves(pki, name):
        act()


def chain(pki: Pki, name: str) -> str | None:
    """Return the path of the cross-signed certificate to append to a CA's leaf certificates; None outside the stage ``sign``."""
    mark = _mark(pki["directory"], name)
    if not mark or mark["step"] != "sign" or not mark["overlap"]:
        return None
    paths = paths_of(pki["directory"], name)
    if os.path.exists(paths["cross"]):
        return paths["cross"]
    if issue.has_expired(paths["former" if os.path.exists(paths["former"]) else "public"]):
        return None  # the former CA has expired, so no client trusts it
    raise _lost(paths["cross"])


def _write_mark(pki: Pki, name: str, step: RotationStage, overlap: bool = True) -> None:
    now = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
    begun = (_mark(pki["directory"], name) or {"begun": now})["begun"]
    mark = {"step": step, "since": now, "begun": begun} | ({} if overlap else {"overlap": False})
    files.write(paths_of(pki["directory"], name)["mark"], yaml.safe_dump(mark))


def _moves(pki: Pki, name: str) -> Moves:
    """Yield the file changes that the current stage of a rotation still needs, in order."""
    paths, mark = paths_of(pki["directory"], name), _mark(pki["directory"], name) or {"step": None, "overlap": True}
    step, overlap = mark["step"], mark["overlap"]
    beside = [paths[what] for what in ("next_key", "next_public", "former", "cross") if os.path.exists(paths[what])]
    if step is None and beside:
        raise FormulaError(
            f"{paths['mark']} is lost, but {beside[0]} shows that a rotation is under way. Restore it from a backup, or write "
            f"`step: {_guessed(paths)}` into it. Then run this again."
        )
    if step == "trust":
        yield from _make_next(pki, name, paths, overlap)
    elif step == "sign":
        yield from _exchange(pki, paths, overlap)
    elif step == "drop":
        if os.path.exists(paths["cross"]):
            yield paths["cross"], "no longer sent", lambda: os.unlink(paths["cross"])
        if os.path.exists(paths["former"]):
            yield paths["former"], "no longer trusted", lambda: archive.retire(pki["directory"], paths["former"], paths["public"])


def _guessed(paths: Paths) -> RotationStage:
    """Infer the stage of a rotation from the pair's files, without the stage file."""
    if os.path.exists(paths["next_key"]):
        return "trust"
    return "sign" if os.path.exists(paths["next_public"]) or os.path.exists(paths["former"]) else "drop"


def _make_next(pki: Pki, name: str, paths: Paths, overlap: bool) -> Moves:
    key, public = paths["next_key"], paths["next_public"]
    if not os.path.exists(key):
        if os.path.exists(public):
            raise _lost(key)
        yield key, "a rotation begins", lambda: issue.make_key(pki, key)
    if not os.path.exists(public):
        present = paths["public"] if overlap else None
        yield public, "a rotation begins", lambda: files.write(public, issue.public_half(pki, name, key, present))
    if name == SERVICE_ACCOUNT or not overlap:
        return
    crossed = _keys(paths["cross"])
    stale = crossed is None or crossed != _keys(public)
    if stale and not issue.has_expired(paths["public"]):
        yield paths["cross"], "a rotation begins", lambda: _write_cross(pki, name, paths)


def _exchange(pki: Pki, paths: Paths, overlap: bool) -> Moves:
    """
    Yield the changes for ``sign``: copy the former certificate (only with overlap), replace the key, then its public half.

    While the file of the next key exists, the current pair is still the former one. Once that file is gone, only the public half
    is left to replace.
    """
    if os.path.exists(paths["next_public"]):
        if os.path.exists(paths["next_key"]):
            if overlap and _text(paths["former"]) != _text(paths["public"]):
                yield paths["former"], "no longer signs", lambda: files.write(paths["former"], issue.read_text(paths["public"]))
            yield paths["key"], "exchanged", lambda: _replace(pki, paths["next_key"], paths["key"])
        yield paths["public"], "exchanged", lambda: _replace(pki, paths["next_public"], paths["public"])
    elif overlap and not os.path.exists(paths["former"]):
        raise _lost(paths["former"])


def _write_cross(pki: Pki, name: str, paths: Paths) -> None:
    pair = (os.path.splitext(paths[key])[0] for key in ("key", "next_key"))
    files.write(paths["cross"], issue.cross_half(pki, name, *pair))


def _replace(pki: Pki, source: str, target: str) -> None:
    if os.path.exists(target):
        archive.keep(pki["directory"], target)
    files.move(source, target)


def _way_on(name: str) -> str:
    """Return a message on how to continue a replacement without overlap that has not reached all controllers."""
    what = "rotate_service_account" if name == SERVICE_ACCOUNT else f"rotate_ca {name}"
    return (
        f"{name}: replaced without overlap on the master, but not on all controllers yet. To continue, run "
        f"`salt-run k8s_rollout.{what} overlap=False confirm=True`."
    )


def _lost(path: str) -> FormulaError:
    return FormulaError(
        f"{path} is lost, and a rotation needs it. Restore it from a backup, or from its kept versions (docs/files.md)."
    )


def _under_way(directory: str) -> list[str]:
    """Return the names of the rotations that are under way."""
    rotations = []
    for place, pattern in (("authorities", r"(.+)-ca\.rotation"), ("shared", rf"({SERVICE_ACCOUNT})\.rotation")):
        path = os.path.join(directory, place)
        names = sorted(os.listdir(path)) if os.path.isdir(path) else []
        rotations += [match[1] for match in map(re.compile(pattern).fullmatch, names) if match]
    return rotations


def _mark(directory: str, name: str) -> dict[str, Any] | None:
    """Return the parsed stage file of a rotation, or None if there is none. Raises FormulaError if it is invalid."""
    paths = paths_of(directory, name)
    try:
        text = _text(paths["mark"])
        if text is None:
            return None
        mark = yaml.safe_load(text)
    except (yaml.YAMLError, RecursionError, ValueError) as exc:
        log_ignored(exc)
        mark = None
    if not isinstance(mark, dict) or mark.get("step") not in STEPS:
        raise FormulaError(
            f"{paths['mark']}: expected a step ({', '.join(STEPS)}). Restore it from a backup, or replace its content by "
            f"step: {_guessed(paths)}"
        )
    return {"since": "?", "begun": "?", "overlap": True, **mark}


def _step(directory: str, name: str) -> RotationStage | None:
    mark = _mark(directory, name)
    return mark["step"] if mark else None


def _number(step: str | None) -> int:
    return STEPS.index(step) + 1 if step in STEPS else 0


def _refuse(pki: Pki, name: str, old: str | None, step: RotationStage) -> None:
    """Raise FormulaError if ``step`` cannot follow ``old``, because a stage would be skipped or a required file is missing."""
    paths = paths_of(pki["directory"], name)
    if name not in managed(pki):
        raise FormulaError(_fault(pki, [name]))
    if _number(old) + 1 != (len(STEPS) + 1 if step == "end" else _number(step)):
        raise FormulaError(f"{name}: {step} does not follow {old or 'no rotation'}; the steps are {', '.join(STEPS)}.")
    needed = {"trust": ("key", "public"), "sign": ("next_key", "next_public")}.get(step, ())
    for path in (paths[what] for what in needed):
        if not os.path.exists(path):
            raise FormulaError(f"{path} does not exist, so there is nothing to rotate. Is the cluster rolled out?")
    if step == "trust":
        pending(pki, name)
        issue.public_half(pki, name, paths["key"])  # a trial, so that any error comes before the stage file is written
        if name != SERVICE_ACCOUNT and not issue.has_expired(paths["public"]):
            present = os.path.splitext(paths["key"])[0]
            issue.cross_half(pki, name, present, present)


def _fault(pki: Pki, requested: list[str]) -> str:
    """Return why the requested rotation is not possible, or ""."""
    valid = f"Valid names: {', '.join(managed(pki)) or 'none'}; several in a list; or all, for every CA."
    if not requested:
        return f'Say which CA to rotate: pillar=\'{{"authority": "kubernetes"}}\'. {valid}'
    for name in requested:
        row = pki["authorities"].get(name)
        if name in managed(pki):
            continue
        if name == SERVICE_ACCOUNT or (row and not row["managed"]):
            return f"{name} is your own, and this master does not manage it (pki in the pillar). Rotate it yourself. {valid}"
        if row:
            return f"The {name} CA is disabled (kubernetes_controller:pki:authorities:{name}:enabled). {valid}"
        return f"There is no CA {name!r} to rotate. {valid}"
    return ""


def _keys(path: str) -> list[str] | None:
    """Return the public keys of a file; None if there is no file."""
    text = _text(path)
    return None if text is None else pem.public_keys(text)


def _text(path: str) -> str | None:
    with suppress(FileNotFoundError), open(path, "rb") as handle:
        return encoding.plain(encoding.migrated(handle.read()))
    return None
