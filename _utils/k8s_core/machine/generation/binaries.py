"""Fetch released binaries by checksum, link them, and delete releases that nothing uses."""

import contextlib
import glob
import itertools
import json
import os
import shutil
import tarfile
import tempfile
from collections.abc import Iterator

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.generation import disk, owners
from k8s_core.model.config.derive import pins
from k8s_core.model.config.types import Download, Releases
from k8s_core.model.util.paths import SHARED, holds
from k8s_core.system import checksums, files, mirror
from k8s_core.system.checksums import Installed

FETCH = ".fetch-"
MODE = 0o755
BEFORE_ADOPTION = ".before-adoption"


def missing(download: Download, update_record: bool = True) -> dict[str, str]:
    """Return the reason for each file that must be fetched. ``update_record`` saves the next run from hashing a file again."""
    reasons: dict[str, str] = {}
    learned: dict[str, Installed] = {}
    record = checksums.record(download["directory"])
    with _os_errors(download["directory"]):
        for name in download["members"] or [download["name"]]:
            reason, known = _judge(download, os.path.join(download["directory"], name), record.get(name))
            if reason:
                reasons[name] = reason
            if known and known != record.get(name):
                learned[name] = known
        if learned and update_record:
            _update_record(download["directory"], learned)
    return reasons


def fetched(download: Download) -> str:
    """Return the SHA-256 of the file or archive that is installed; "" if it would have to be fetched, or that is not known."""
    known = checksums.record(download["directory"]).get(next(iter(download["members"]), download["name"]))
    with suppress(FormulaError):  # the installation reports it
        if known and not missing(download, update_record=False):
            return known["source"].get("sha256", "")
    return ""


def directories(download: Download) -> list[str]:
    """Return the directory of the releases, and those below it that lead to the files of a download."""
    places = [download["directory"]]
    while places[0] not in (download["release_dir"], "/"):
        places.insert(0, os.path.dirname(places[0]))
    return places


def untrusted(download: Download) -> str:
    """
    Return an error if another account could replace the programs, and ``fix_permissions`` may not change that.

    It takes only the directory of the releases: in an adoption, if that is empty, or if the formula has installed there before.
    What another account has below it may be forged, together with the record of its checksums.
    """
    top, *below = _paths(download)
    is_ours = download["adopt"] or not glob.glob(f"{glob.escape(top)}/*") or _releases(top)
    suspects = [os.path.dirname(top), os.path.dirname(os.path.realpath(top))] if is_ours and not SHARED.fullmatch(top) else [top]
    suspects += [path for path in below if os.path.islink(path) or files.is_writable_by_others(path)]
    return next((f"{download['directory_key']}: {error}" for error in map(files.untrusted, suspects) if error), "")


def wrong_permissions(download: Download) -> dict[str, dict[str, str]]:
    """Return the ``changes`` of ``fix_permissions``."""
    changes = {}
    for path in filter(os.path.exists, _paths(download)):
        status = os.stat(path)
        mode = status.st_mode & 0o7777
        if files.is_writable_by_others(path):
            changes[path] = {"old": f"{':'.join(files.owner(status))} {mode:04o}", "new": "writable only by root"}
        elif mode & MODE != MODE:
            changes[path] = {"old": f"{mode:04o}", "new": "open to all"}
    return changes


def fix_permissions(download: Download) -> None:
    """Let every account run the programs, as the components must, and only root change them. Raises FormulaError."""
    if error := untrusted(download):
        raise FormulaError(error)
    with _os_errors(download["directory"]):
        for path in wrong_permissions(download):
            os.chown(path, os.geteuid(), -1)
            os.chmod(path, MODE)


def _paths(download: Download) -> list[str]:
    names = download["members"] or [download["name"]]
    return [*directories(download), *(os.path.join(download["directory"], name) for name in names)]


def links(download: Download) -> dict[str, str | None]:
    """Return the present target of each wrong link. Links are for people: nothing that runs goes through them."""
    present = {path: _leads_to(path) for path in download["links"]}
    if download["members"] and not download["runs"]:  # an external etcd may start from there, and must keep its release
        present = {path: target for path, target in present.items() if not target or holds(download["release_dir"], target)}
    return {path: target for path, target in present.items() if target != download["links"][path]}


def link_conflict(download: Download) -> str | None:
    """Return an error if a regular file is in the place of a link. That does not stop an adoption."""
    for path, present in links(download).items():
        if present and not os.path.islink(path) and not download["adopt"]:
            return f"{path}: {present}; move it away, or choose another kubernetes_controller:bin_dir."
    return None


def awaited(download: Download) -> str | None:
    """Return a message if the links must wait because their release does not run here yet."""
    runs = download["runs"]
    if not runs or disk.release(runs["home"]) == runs["release"]:
        return None
    paths = ", ".join(download["links"])
    return f"{paths}: will be updated once {runs['name']} of this controller is promoted to {runs['release']}."


def link(download: Download) -> list[str]:
    """Point the links at the installed files, and return those that moved. What others had there is kept beside them."""
    if conflict := link_conflict(download):
        raise FormulaError(conflict)
    moved = links(download)
    for path, present in moved.items():
        is_ours = present and (holds(download["release_dir"], present) or checksums.record(os.path.dirname(present)))
        if os.path.exists(path) and not is_ours:
            _keep_earlier_copy(path)
            os.rename(path, f"{path}{BEFORE_ADOPTION}")
        owners.make(os.path.dirname(path))
        scratch = os.path.join(os.path.dirname(path), f"{files.SCRATCH}{os.path.basename(path)}")
        files.remove(scratch)
        os.symlink(download["links"][path], scratch)
        os.rename(scratch, path)
    return sorted(moved)


def _keep_earlier_copy(path: str) -> None:
    """Give an existing ``PATH.before-adoption`` a number, so that the next one does not overwrite it."""
    if os.path.lexists(copy := f"{path}{BEFORE_ADOPTION}"):
        os.rename(copy, next(name for number in itertools.count(1) if not os.path.lexists(name := f"{copy}.{number}")))


def adopted_links(download: Download) -> list[str]:
    """Return the links that ``link`` has made, or has begun to make."""
    targets = {path: _leads_to(path) for path in download["links"]}
    return [
        path
        for path, target in targets.items()
        if (holds(download["release_dir"], target) if target else os.path.lexists(f"{path}{BEFORE_ADOPTION}"))
    ]


def unlink(path: str) -> None:
    """Undo ``link`` for one path."""
    if os.path.lexists(f"{path}{BEFORE_ADOPTION}"):
        os.replace(f"{path}{BEFORE_ADOPTION}", path)
    else:
        os.unlink(path)


def stale(releases: Releases) -> list[str]:
    """
    Return the directories of releases beyond the number to keep, the oldest first, and the remains of killed downloads. What is
    declared, or what a generation runs from, always stays.
    """
    installed = _releases(releases["directory"])
    used: set[str | None] = {releases["declared"]}
    for home in releases["homes"]:
        for path in glob.glob(os.path.join(home, "generations", "*")):
            used.add(disk.release(home, link=f"generations/{os.path.basename(path)}"))
    idle = sorted((path for path in installed if os.path.basename(path) not in used), key=os.path.getmtime)
    surplus = max(len(installed) - releases["keep"], 0)
    remains = files.orphans(f"{glob.escape(releases['directory'])}/*/bin/{FETCH}*")
    return idle[:surplus] + remains


def _releases(directory: str) -> list[str]:
    """Return the directories of the releases that the formula has fetched. A link to one is the operator's."""
    records = glob.glob(os.path.join(glob.escape(directory), "*", "bin", checksums.RECORD))
    return sorted(path for record in records if not os.path.islink(path := os.path.dirname(os.path.dirname(record))))


def remove(paths: list[str]) -> None:
    """Remove releases, links to them, and the remains of downloads. Files that others have put into a release stay."""
    for path in paths:
        if os.path.islink(path):
            unlink(path)
        elif os.path.basename(path).startswith(FETCH):
            shutil.rmtree(path, ignore_errors=True)  # it may have gone with its release
        else:
            directory = f"{path}/bin"
            remove(files.orphans(f"{glob.escape(directory)}/{FETCH}*"))
            for name in (*checksums.record(directory), checksums.RECORD):
                files.remove(os.path.join(directory, os.path.basename(name)))
            files.remove_empty(directory, path)


def traces(downloads: list[Download]) -> list[str]:
    """Return the paths of all releases that the formula fetched on this machine, and of the links to them."""
    releases = [path for top in sorted({download["release_dir"] for download in downloads}) for path in _releases(top)]
    links = sorted(path for download in downloads for path in download["links"])
    prefixes = tuple(f"{release}/" for release in releases)
    return [path for path in links if os.path.islink(path) and os.readlink(path).startswith(prefixes)] + releases


def uninstall(downloads: list[Download]) -> None:
    """Remove what ``traces`` names, and directories of releases that are empty then."""
    remove(traces(downloads))
    files.remove_empty(*(path for download in downloads if not SHARED.fullmatch(path := download["release_dir"])))


def install(download: Download) -> list[str]:
    """
    Fetch a download, verify it against the pinned or else the published checksum, and rename it into place. Of a file
    with neither, only the connection to its mirror is verified. A recorded pin has to match in addition.

    Returns the installed names. A FormulaError names the pillar key or the path, and leaves the existing files unchanged.
    """
    with _os_errors(download["directory"]):
        owners.make(download["directory"])
        algorithm, wanted = "sha256", ""
        if download["checksum"] or download["sums"]:
            algorithm, wanted = mirror.pin(download) if download["checksum"] else mirror.published(download)
        with tempfile.TemporaryDirectory(prefix=f"{FETCH}{os.getpid()}-", dir=download["directory"]) as scratch:
            fetched = os.path.join(scratch, os.path.basename(download["source"]))
            mirror.fetch(download, fetched)
            sums = checksums.digests(fetched, algorithm)
            if not wanted:
                mirror.require_program(download, fetched)
            elif sums[algorithm] != wanted:
                raise FormulaError(
                    f"{download['source']}: {algorithm} is {sums[algorithm]}, but {_authority(download)} says {wanted}. "
                    f"Nothing was installed.{_pin_advice(download)}"
                )
            if (pin := download["recorded"]) and pin["sha256"] != sums["sha256"]:
                error = pins.mismatch(download["program"], sums["sha256"], pin, download["checksum_key"])
                raise FormulaError(f"{download['source']}: {error} Nothing was installed.")
            paths = _extract(download, fetched, scratch) if download["members"] else {download["name"]: fetched}
            return _place(download, paths, sums)


@contextlib.contextmanager
def _os_errors(directory: str) -> Iterator[None]:
    """Turn an OSError within this context into one sentence: path and reason."""
    try:
        yield
    except OSError as exc:
        path = exc.filename2 or exc.filename or directory
        raise FormulaError(f"{path}: {exc.strerror or exc}") from exc


def _judge(download: Download, path: str, known: Installed | None) -> tuple[str | None, Installed | None]:
    """Return why a file must be fetched (or None), and its checksums. The file is read only if they are not recorded."""
    if not os.path.isfile(path):
        return "missing", known
    if known is None:
        return "not installed by the formula", None
    stat = checksums.file_stat(path)
    if known["stat"] != stat:
        actual = checksums.digests(path)["sha256"]
        if actual != known["sha256"]:
            return f"replaced: sha256 {actual} instead of {known['sha256']}", known
        known = {**known, "stat": stat}
    if download["checksum"]:
        algorithm, wanted = mirror.pin(download)
        source = known["source"]
        if algorithm not in source and not download["members"]:  # an archive is not kept
            source = {**source, algorithm: checksums.digests(path, algorithm)[algorithm]}
        if source.get(algorithm) != wanted:
            return f"pinned: {algorithm} {wanted} instead of {source.get(algorithm, 'another')}", known
        known = {**known, "source": source}
    if (pin := download["recorded"]) and pin["sha256"] != (sha256 := known["source"].get("sha256", "another")):
        return f"pinned at its first use: sha256 {pin['sha256']} instead of {sha256}", known
    return None, known


def _leads_to(path: str) -> str | None:
    if os.path.islink(path):
        return os.readlink(path)
    return "a file that is not a link" if os.path.lexists(path) else None


def _pin_advice(download: Download) -> str:
    """Return advice on a pin that does not match. Only Kubernetes' binaries need it: the keys of their pins name no release."""
    if not download["checksum"] or not download["checksum_key"].endswith(f":{download['name']}"):
        return ""
    release = os.path.basename(os.path.dirname(download["directory"]))
    return (
        f" A pin fits only one release. If yours is not for {release}, write both the release and its pins into the pillar, "
        f"even for a rehearsal: `salt-run k8s_release.pin {release}`. Otherwise, do not trust this file."
    )


def _authority(download: Download) -> str:
    return download["checksum_key"] if download["checksum"] else download["sums"]


def _extract(download: Download, archive: str, scratch: str) -> dict[str, str]:
    paths, wanted = {}, {member: name for name, member in download["members"].items()}
    try:
        with tarfile.open(archive, "r|*") as tar:  # one pass: looking members up would inflate it twice
            for entry in tar:
                name = wanted.get(entry.name)
                content = tar.extractfile(entry) if name and entry.isfile() else None
                if name is None or content is None:
                    continue
                paths[name] = os.path.join(scratch, name)
                with open(paths[name], "wb") as handle:
                    shutil.copyfileobj(content, handle, checksums.CHUNK)
    except (tarfile.TarError, OSError, EOFError) as exc:
        if getattr(exc, "errno", None):  # the disk's fault, not the archive's
            raise
        raise FormulaError(f"{download['source']}: not the expected archive: {exc}") from exc
    if missing_members := sorted(set(download["members"]) - set(paths)):
        raise FormulaError(f"{download['source']}: not the expected archive: it has no {', '.join(missing_members)}")
    return paths


def _place(download: Download, paths: dict[str, str], source: dict[str, str]) -> list[str]:
    entries: dict[str, Installed] = {}
    digests = {name: source if not download["members"] else checksums.digests(path) for name, path in paths.items()}
    _refuse_to_replace(download, {os.path.join(download["directory"], name): sums["sha256"] for name, sums in digests.items()})
    for name, path in paths.items():
        os.chmod(path, MODE)
        target = os.path.join(download["directory"], name)
        files.move(path, target)
        entries[name] = {"sha256": digests[name]["sha256"], "source": source, "stat": checksums.file_stat(target)}
    _update_record(download["directory"], entries)
    return sorted(entries)


def _refuse_to_replace(download: Download, fetched: dict[str, str]) -> None:
    """Raise if a binary that is live or good would be replaced by another file of the same name."""
    for home in download["homes"]:
        for link in ("live", "good"):
            used = disk.binary(home, link)
            if used and fetched.get(used.path, used.sha256) != used.sha256:
                raise FormulaError(
                    f"{used.path}: {home}/{link} runs from it with sha256 {used.sha256}, and {_authority(download)} has "
                    f"{fetched[used.path]} for the same release. Nothing was installed. To have both side by side, give "
                    f"another release, or another {download['directory_key']}."
                )


def _update_record(directory: str, entries: dict[str, Installed]) -> None:
    text = json.dumps({**checksums.record(directory), **entries}, indent=1, sort_keys=True)
    files.write(os.path.join(directory, checksums.RECORD), text, mode="0644")
