"""Takes a backup on the master: it stores the master's part and a snapshot in one file, while that snapshot arrives."""

import glob
import itertools
import json
import math
import os
import time
from collections.abc import Iterator
from typing import Any, NamedTuple, TypedDict

from k8s_core.errors import FormulaError
from k8s_core.master.backup import catalog, identity, part, signing, transfer
from k8s_core.master.backup.identity import Encryption
from k8s_core.master.controllers import plan
from k8s_core.master.engine.step import Run, Stopped
from k8s_core.master.minions import orders, remote
from k8s_core.master.state.task_log import TaskLog
from k8s_core.model.backups import backup
from k8s_core.model.backups.results import SavedSnapshot, Scan
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Config
from k8s_core.model.controllers import tasks
from k8s_core.model.controllers.status import ClusterStatus
from k8s_core.model.runs.request import Workflow
from k8s_core.model.util import net
from k8s_core.system import archives, backups, files
from k8s_core.system.destination import Upload
from k8s_core.system.pki import fingerprints

# What a killed run leaves. The second and third pattern are for release 1.3.0, which kept a snapshot in the clear to resume it.
UNFINISHED = (
    f"kubernetes-{backup.ANY_STAMP}.*.part", f".{backup.ANY_STAMP}.db.gz*", ".pending.json", catalog.STAGED, catalog.ENCRYPTION,
)  # fmt: skip
URGENT_S = 60  # for the upload before a repair or an eviction


class Pending(TypedDict):
    """Describes a snapshot that waits on a controller."""

    name: str
    node: str
    at: float
    offer: SavedSnapshot


class Unfetched(FormulaError):
    """A controller's snapshot did not arrive. That of another controller may."""


class WrittenBackup(NamedTuple):
    """Describes a backup that was just written."""

    path: str
    controller: str  # that provided the snapshot
    warnings: list[str]
    pruned: list[str]  # messages about the older backups that were pruned
    opened_by: str | None = None  # the file that decrypts it, as text for messages


def require_keys(config: Config, cluster: ClusterStatus) -> None:
    """Raise FormulaError if the master does not have the keys that the controllers use."""
    pki = config["pki"]
    if errors := fingerprints.errors(pki, fingerprints.read(pki["directory"]), cluster.keys):
        raise FormulaError(
            "\n".join([f"{pki['directory']} does not have the keys of the cluster, so a backup could not be restored.", *errors])
            + f"\nPut them back first: {fingerprints.RUNBOOK}."
        )


def sources(config: Config, cluster: ClusterStatus) -> tuple[list[str], list[str]]:
    """
    Return the controllers that can give a snapshot, the best first, and warnings about the others.

    Raises FormulaError if there is none, or if the master does not have their keys.
    """
    if not cluster.controllers and not cluster.unsynced:
        raise FormulaError("\n".join(cluster.errors))
    require_keys(config, cluster)
    statuses = {controller: status for controller, status in cluster.controllers.items() if status["live"]} or cluster.controllers
    stopped = [minion for minion, status in statuses.items() if config["etcd"]["managed"] and "etcd" not in status["runs"]]
    isolated = [minion for minion, status in statuses.items() if minion not in stopped and status["member"].get("isolated")]
    problems = [
        *cluster.errors,
        *(f"{controller}: etcd does not run." for controller in stopped),
        *(f"{controller}: its etcd member has no leader." for controller in isolated),
    ]
    ranked = sorted(statuses, key=lambda name: (not statuses[name]["member"].get("leads"), name in stopped, name in isolated))
    return ranked, [f"Not all controllers took part in the backup. {problem}" for problem in problems]


def make(run: Run, prune: bool = True, scan: Scan = "without majority") -> WrittenBackup:
    """Take a backup of a new snapshot, and store it encrypted in ``backups:sets``."""
    settings = run.config["backups"]
    controllers, warnings = sources(run.config, run.cluster)
    encryption = identity.encryption(run.config, run.declaration.opts)
    catalog.provide(settings["sets"])
    run.warnings += signing.ensure_key(run.config["pki"]["directory"], encryption)
    errors: list[str] = []
    try:
        path, pending = _write_first(run, _snapshots(run, controllers, scan, errors), encryption, warnings, errors)
    finally:
        _remove_unfinished(settings["sets"])
    offer = pending["offer"]
    warnings += offer.get("warnings", ())
    for url in offer.get("diverged", ()):
        warnings.append(f"{_owner(run.config, url)}: its etcd member {backup.DIVERGED}")
    if not offer.get("quorum"):
        warnings.append(f"{path} {backup.NO_QUORUM}")
    pruned = backups.prune(path, settings["keep"]) if prune else []
    return WrittenBackup(path, _origin(run.config, pending), warnings, pruned, backup.opened_by(encryption.note))


def _origin(config: Config, pending: Pending) -> str:
    """Return the controller whose member gave the snapshot. Another controller may have fetched it from there."""
    owner = _owner(config, pending["offer"].get("member", ""))
    return owner if owner in config["controllers"] else str(pending["node"])


def _owner(config: Config, url: str) -> str:
    return next((controller for controller, address in config["controllers"].items() if address == net.host(url)), url)


def upload(run: Run, path: str, urgent: bool = False) -> Upload:
    """Copy a backup to the destination, and prune there unless it is ``urgent``. Record a failure for the status to show."""
    destination, log = catalog.destination(run, URGENT_S if urgent else math.inf), TaskLog(run.declaration, run.request)
    run.say(f"uploading to {destination.path}: {backup.size(os.path.getsize(path))}")
    try:
        result = destination.upload(path, None if urgent else run.config["backups"]["keep"])
    except FormulaError as exc:
        log.fail(tasks.UPLOAD, str(exc))
        raise
    log.succeed(tasks.UPLOAD)
    run.warnings += result.warnings
    return result


def _write_first(
    run: Run, snapshots: Iterator[Pending], encryption: Encryption, warnings: list[str], errors: list[str]
) -> tuple[str, Pending]:
    """Write a backup of the first snapshot that arrives whole. Return the backup's path, and where the snapshot came from."""
    for pending in snapshots:
        try:
            path = _write(run, pending, encryption, warnings)
        except Unfetched as exc:
            errors.append(str(exc))
        except (FormulaError, OSError):
            _clear(run, pending)
            raise
        else:
            _clear(run, pending)
            warnings += dict.fromkeys(errors)
            return path, pending
        _clear(run, pending)
    raise FormulaError("\n".join(dict.fromkeys(errors)))


def _snapshots(run: Run, minions: list[str], scan: Scan, errors: list[str]) -> Iterator[Pending]:
    """Yield new snapshots of a member with a quorum, and then those of any member."""
    directory = run.config["backups"]["sets"]
    for quorum, minion in itertools.product((True, False), minions):
        _remove_unfinished(directory)
        name, began = backups.new_stamp(directory), time.time()
        offers, failures = orders.ask_any(run.transport, [minion], remote.backup.save(name, quorum=quorum, scan=scan))
        errors += failures
        if offers:
            yield {"name": name, "node": minion, "at": began, "offer": offers[minion]}


def _clear(run: Run, pending: Pending) -> None:
    orders.ask_any(run.transport, [pending["node"]], remote.backup.clear(pending["name"]))


def _write(run: Run, pending: Pending, encryption: Encryption, warnings: list[str]) -> str:
    """Write a backup while its snapshot is fetched, and return its path. Raises Unfetched if the snapshot does not arrive."""
    config, offer, controller = run.config, pending["offer"], pending["node"]
    directory, live = config["backups"]["sets"], plan.live_releases(run.cluster)
    if type(size := offer.get("size")) is not int or size < 0:
        raise Unfetched(f"{controller} did not send the file that it offered: it has no size. Run this again.")
    try:
        backups.require_room(directory, size, "the backup")
    except FormulaError as exc:  # another controller's snapshot may be smaller, or this one may have lied
        raise Unfetched(str(exc)) from exc
    master_part = part.collect(run, live)
    facts: dict[str, Any] = {"made": tasks.moment(pending["at"]), "node": _origin(config, pending)}
    facts |= {key: offer.get(key) for key in ("revision", "totalKey", "hash", "binaries", "cluster", "etcd_cluster", "quorum")}
    facts |= {**part.facts(config, offer.get("encryption", [])), "keys": run.cluster.keys}
    members = {
        backup.FACTS: archives.text(json.dumps(facts, indent=1) + "\n"),
        **part.seal(config, encryption, master_part, facts),
    }
    recipients, note = encryption.recipients, backup.note(facts, live[API], complete=True) | encryption.note
    note["scheduled"] = run.request.scheduled and run.request.workflow is Workflow.BACKUP
    path = backups.path_of(directory, pending["name"], members, recipients)
    with backups.storing(path, size, members, recipients, note) as write:
        try:
            transfer.stream(run, controller, offer, write)
        except Stopped:
            raise
        except FormulaError as exc:
            raise Unfetched(str(exc)) from exc
    warnings += master_part.warnings
    return path


def _remove_unfinished(directory: str) -> None:
    for path in [path for pattern in UNFINISHED for path in glob.glob(f"{glob.escape(directory)}/{pattern}")]:
        files.remove(path)
