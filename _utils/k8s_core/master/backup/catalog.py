"""Lists the backups on the master, at the destination and on the controllers, and opens a backup by its name."""

import contextlib
import json
import math
import os
import shlex
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.backup import keys, reading, signing, transfer
from k8s_core.master.backup.identity import path as identity_path
from k8s_core.master.engine.step import Run
from k8s_core.master.minions import orders, remote
from k8s_core.master.pki import material
from k8s_core.master.state import cluster as cluster_state
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import Contents, Copy
from k8s_core.model.formats import rclone
from k8s_core.model.util import messages
from k8s_core.system import archives, backups, files, mounts
from k8s_core.system.destination import LOCATION, Destination

MASTER, DESTINATION, CONTROLLERS = "master", LOCATION, "controllers"
PLACES = (MASTER, DESTINATION, CONTROLLERS)
STAGED, ENCRYPTION, FETCHED = ".staged.db.gz", ".encryption.yaml", ".fetched-"  # in backups:sets, under the run lock


def provide(directory: str) -> None:
    """Create the master's backup directory, accessible only to Salt's account."""
    mounts.require(directory, "kubernetes_controller:backups:sets")
    try:
        os.makedirs(directory, mode=0o700, exist_ok=True)
        if os.stat(directory).st_mode & 0o077 and (names := _files_of_others(directory)):
            raise FormulaError(
                f"kubernetes_controller:backups:sets: {directory} must be private, but others use {messages.some(names, 3)} in "
                f"it. Name a directory of its own, or run `chmod 700 {shlex.quote(directory)}`."
            )
        os.chmod(directory, 0o700)
    except OSError as exc:
        raise FormulaError(f"kubernetes_controller:backups:sets: {files.explain(exc, directory)}") from exc


def destination(run: Run, timeout_s: float = math.inf) -> Destination:
    declared = run.declaration.declared(run.request.cluster, run.request.pillar)  # the configuration has no credentials
    remotes = declared.get("backups", {}).get("remotes") or {}
    return Destination(run.config["backups"]["destination"], rclone.config(remotes), timeout_s)


def cluster_id(run: Run) -> str | None:
    """Return the ID that marks this cluster's backups, the UID of kube-system; None if the master does not know it yet."""
    return cluster_state.read(run.config["pki"]["directory"]).get("kube_system")


def copies(run: Run, places: Sequence[str] = PLACES) -> tuple[list[Copy], list[str]]:
    """Return the backups in the order of ``places``, and an error for each place that cannot be listed."""
    settings, listed, errors = run.config["backups"], list[Copy](), list[str]()
    for place in places:
        try:
            if place == MASTER:
                listed += backup.copies(MASTER, settings["sets"], **backups.scan(settings["sets"]))
            elif place == DESTINATION and settings["destination"]:
                listed += destination(run).copies()
            elif place == CONTROLLERS:
                results, failures = orders.ask_any(run.transport, [*run.config["controllers"]], remote.backup.listed())
                errors += failures
                for controller, result in results.items():
                    with suppress(AttributeError, KeyError, TypeError, ValueError):
                        sizes = {name: int(size) for name, size in result["sizes"].items()}
                        listed += backup.copies(controller, settings["directory"], sizes, result["notes"])
        except (FormulaError, OSError) as exc:
            errors.append(files.explain(exc))
    return listed, errors


def _files_of_others(directory: str) -> list[str]:
    """Return the entries other than backups that another account owns or can read."""
    names = [name for name in sorted(os.listdir(directory)) if not backup.is_ours(name)]
    statuses = {name: os.lstat(os.path.join(directory, name)) for name in names}
    return [name for name, status in statuses.items() if status.st_uid not in (0, os.geteuid()) or status.st_mode & 0o077]


def is_name(text: str) -> bool:
    """Tell whether a text has the form of a backup's name or file name."""
    return bool(backup.NAME.fullmatch(text) or backup.FILE.fullmatch(text))


def as_source(file: str) -> str:
    """Interpret an operator's argument: return it unchanged if it names a backup and no file, or else as an absolute path."""
    return file if is_name(file) and not os.path.exists(file) else os.path.abspath(file)


def unpack(file: str, directory: str, identity: str, signer: str, opts: Mapping[str, Any]) -> None:
    """Write the verified content of a complete backup to a new directory. It needs no pillar."""
    os.mkdir(directory, 0o700)
    try:
        default = identity_path(opts)
        signers = signing.trusted("", identity or default, signer)
        with _naming_identity(_opened_by(file)):
            contents = reading.read(file, os.path.join(directory, backup.SNAPSHOT), identity, signers, default=default)
        keys.require(contents)
        members = {f"{backup.PKI}/{path}": member for path, member in contents.pki.items()}
        members |= {f"{backup.FILES}/{path}": member for path, member in contents.files.items()}
        members[backup.FACTS] = archives.text(json.dumps(contents.facts, indent=1) + "\n")
        archives.write_directory(directory, {**members, backup.PILLAR: backup.ArchivedFile(0o600, contents.pillar)})
        for name in material.DIRECTORIES:  # a backup has no empty directories, and a plan would report them as missing
            os.makedirs(os.path.join(directory, backup.PKI, name), mode=0o700, exist_ok=True)
    except BaseException:
        shutil.rmtree(directory)
        raise


def find(run: Run, name: str) -> Copy:
    """Return the nearest copy of a backup. Another cluster's backup of the same name is chosen only as a last resort."""
    errors, foreign = [], []
    for place in PLACES:
        listed, failures = copies(run, [place])
        errors += failures
        if copy := named(run, listed, name):
            if not backup.is_foreign(copy, cluster_id(run)):
                return copy
            foreign.append(copy)
    if foreign:
        return foreign[0]
    raise FormulaError("\n".join([f"There is no backup {name}. Next: `salt-run k8s_rollout.backups`", *errors]))


def named(run: Run, listed: Sequence[Copy], name: str) -> Copy | None:
    """Return the first copy with this name, preferring this cluster's backups."""
    matches = [copy for copy in listed if copy["name"] == name.partition(".")[0]]
    return min(matches, key=lambda copy: backup.is_foreign(copy, cluster_id(run)), default=None)


def newest(run: Run, listed: Sequence[Copy], complete: bool = True) -> Copy | None:
    """Return this cluster's newest usable backup. If it has several copies, return the first in the list."""
    usable = backup.usable(listed, cluster_id(run), time.time())
    return max((copy for copy in usable if copy["complete"] or not complete), key=lambda copy: copy["made"], default=None)


def staged(run: Run) -> str:
    """Return the path at which ``open_backup`` stores the snapshot."""
    return os.path.join(run.config["backups"]["sets"], STAGED)


def open_backup(run: Run, source: str | Copy) -> Contents:
    """Read a backup, given as a path, a name or a copy, and keep its snapshot at ``staged`` until the run ends."""
    request, target = run.request, staged(run) if "backups" in run.config else ""
    if target:
        provide(os.path.dirname(target))
        run.cleanup.callback(files.remove, target)
    # A scheduled drill passes the master's identity, which does not mean that the operator takes the file for encrypted.
    named, default = "" if request.scheduled else request.identity, identity_path(run.declaration.opts)
    signers = signing.trusted(run.config["pki"]["directory"], named or default, request.signer)
    copy = find(run, source) if isinstance(source, str) and is_name(source) else source
    with _naming_identity(_opened_by(copy) if isinstance(copy, str) else copy["opened_by"]):
        if isinstance(copy, str) or copy["location"] == MASTER:
            path = copy if isinstance(copy, str) else copy["path"]
            # Controllers can write to the destination, so a file there is labelled, and thus distrusted, like a fetched one.
            is_shared = bool(target and run.config["backups"]["destination"] and destination(run).holds(path))
            return reading.read(path, target, named, signers, path if is_shared else "", default)
        label = copy["path"] if copy["location"] == DESTINATION else f"{copy['location']}:{copy['path']}"
        if backup.is_encrypted(copy["path"]) and not os.path.isfile(named or default):  # before a long download
            raise reading.Undecrypted(f"{label} is encrypted, and there is no file {named or default}.")
        with _fetched(run, copy) as path:
            return reading.read(path, target, named, signers, label, default)


def _opened_by(path: str) -> str | None:
    """Return what the note beside a file says about its identity."""
    directory, file = os.path.split(path)
    return backup.opened_by(files.load(os.path.join(directory, file.partition(".")[0] + backup.INDEX)))


@contextlib.contextmanager
def _naming_identity(opened_by: str | None) -> Iterator[None]:
    """Add to a failure to decrypt a backup which file opens it."""
    try:
        yield
    except reading.Undecrypted as exc:
        known = opened_by or "the backup.key of the master that made it, or a private key of its backups:recipients"
        raise FormulaError(f"{exc} It opens with {known}. Name your copy of that file: identity=FILE") from exc


@contextlib.contextmanager
def _fetched(run: Run, copy: Copy) -> Iterator[str]:
    directory, file = run.config["backups"]["sets"], os.path.basename(copy["path"].rpartition(":")[2])
    path = os.path.join(directory, FETCHED + file)
    for name in os.listdir(directory):
        if name.startswith(FETCHED) and name != f"{FETCHED}{file}.part":
            os.unlink(os.path.join(directory, name))
    try:
        if copy["location"] == DESTINATION:
            run.say(f"downloading {copy['path']}: {backup.size(copy['size'])}")
            destination(run).download(copy, path)
        else:
            controller = copy["location"]
            offer = orders.ask(run.transport, [controller], remote.backup.stored(file))[controller]
            transfer.fetch(run, controller, offer, path)
        yield path
    finally:
        files.remove(path)
