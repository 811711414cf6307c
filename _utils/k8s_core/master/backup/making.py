"""Make a backup on the master: fetch a snapshot, add the master's part, and store the file."""

import contextlib
import glob
import json
import os
import time
from typing import Any, NamedTuple

from k8s_core.errors import FormulaError, suppress
from k8s_core.master import plan
from k8s_core.master.backup import age, archives, catalog, part, signing, transfer
from k8s_core.master.backup.destination import Destination
from k8s_core.master.step import Run, Stopped
from k8s_core.model import backup
from k8s_core.model.config.rows import Config
from k8s_core.model.config.schema import API
from k8s_core.model.status import ClusterStatus
from k8s_core.system import backups, files
from k8s_core.system.pki import fingerprints

PENDING = ".pending.json"  # the snapshot that is being fetched
UNFINISHED = ("kubernetes-*.part", ".*Z.db.gz", ".*Z.db.gz.part", PENDING, catalog.STAGED, catalog.ENCRYPTION)
RESUME_S = 3600  # an older snapshot is not what the operator asks for now
NOT_ENCRYPTED = "This backup is NOT encrypted, although kubernetes_controller:backups:recipients is set"


class Backup(NamedTuple):
    path: str
    node: str  # that gave the snapshot
    warnings: list[str]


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
    if not cluster.nodes and not cluster.unsynced:
        raise FormulaError("\n".join(cluster.errors))
    require_keys(config, cluster)
    statuses = {node: status for node, status in cluster.nodes.items() if status["live"]} or cluster.nodes
    stopped = [node for node, status in statuses.items() if config["etcd"]["managed"] and "etcd" not in status["runs"]]
    # A member that is cut off from the others still gives a snapshot, of old data. The leader has the latest.
    isolated = [node for node, status in statuses.items() if node not in stopped and status["member"].get("isolated")]
    problems = [
        *cluster.errors,
        *(f"{node}: etcd does not run." for node in stopped),
        *(f"{node}: its etcd member has no leader, so its data may be old." for node in isolated),
    ]
    nodes = sorted(statuses, key=lambda node: (not statuses[node]["member"].get("leads"), node in stopped, node in isolated))
    return nodes, [f"Not all controllers took part in the backup. {problem}" for problem in problems]


def make(run: Run, resume: bool, prune: bool = True) -> Backup:
    """With ``resume``, the snapshot of an interrupted backup is fetched to its end, if it is recent and no key has changed."""
    settings = run.config["backups"]
    nodes, warnings = sources(run.config, run.cluster)
    encrypt = bool(settings["recipients"]) and (age.is_installed() or bool(settings["destination"]))
    if encrypt and not age.is_installed():
        raise FormulaError(age.MISSING)
    if settings["recipients"] and not encrypt:
        warnings.append(f"{NOT_ENCRYPTED}: {age.MISSING}")
    catalog.provide(settings["sets"])
    pending = _fetch_snapshot(run, nodes, warnings, resume)
    try:
        path = _write(run, pending, encrypt, warnings)
    finally:
        _remove_unfinished(settings["sets"])
    name = os.path.basename(path).partition(".")[0]
    for file in backup.expired(os.listdir(settings["sets"]), settings["keep"], name) if prune else ():
        os.unlink(os.path.join(settings["sets"], file))
    return Backup(path, pending["node"], warnings)


def upload(run: Run, path: str, urgent: bool = False) -> str:
    """Copy a backup to the destination, and unless it is ``urgent``, prune there once it is verified. Returns its path there."""
    directory, file = os.path.split(path)
    name, destination = file.partition(".")[0], Destination(run, urgent)
    run.say(f"uploading to {destination.path}: {backup.size(os.path.getsize(path))}")
    target = destination.upload(path)
    destination.upload(os.path.join(directory, name + backup.INDEX))
    try:
        if not urgent:
            destination.prune(run.config["backups"]["keep"], name)
    except FormulaError as exc:  # a bucket may forbid it on purpose
        run.warnings.append(f"Old backups were not pruned: {exc}")
    return target


def _fetch_snapshot(run: Run, nodes: list[str], warnings: list[str], resume: bool) -> dict[str, Any]:
    """Return ``name``, ``node`` and ``offer`` of a snapshot that is now on the master."""
    directory, errors = run.config["backups"]["sets"], []
    pending = files.load(os.path.join(directory, PENDING)) if resume else {}
    if (
        pending.get("node") in nodes
        and 0 <= time.time() - pending["at"] < RESUME_S
        and pending["keys"] == _keys(run, pending["node"])
    ):
        node = pending["node"]
        if offer := transfer.ask_any(run.transport, [node], "offer", {"name": pending["name"]})[0].get(node):
            return _fetch(run, {**pending, "offer": {**pending["offer"], **offer}})
    for node in nodes:
        _remove_unfinished(directory)
        while glob.glob(f"{glob.escape(directory)}/kubernetes-{(name := time.strftime('%Y%m%dT%H%M%SZ', time.gmtime()))}.*"):
            time.sleep(0.2)
        try:
            pending = {"name": name, "node": node, "at": time.time(), "keys": _keys(run, node)}
            pending = _fetch(run, {**pending, "offer": transfer.ask(run.transport, [node], "save", {"name": name})[node]})
        except Stopped:
            raise
        except FormulaError as exc:
            errors.append(str(exc))
            continue
        warnings += errors
        return pending
    raise FormulaError("\n".join(dict.fromkeys(errors)))


def _fetch(run: Run, pending: dict[str, Any]) -> dict[str, Any]:
    directory, node = run.config["backups"]["sets"], pending["node"]
    try:
        size = pending["offer"].get("size")
        backups.require_room(directory, 2 * size if isinstance(size, int) else 0, "the backup")
    except FormulaError:
        transfer.ask_any(run.transport, [node], "clear", {"name": pending["name"]})
        raise
    files.write(os.path.join(directory, PENDING), json.dumps(pending))
    transfer.fetch(run, node, pending["offer"], os.path.join(directory, f".{pending['name']}.db.gz"))
    transfer.ask_any(run.transport, [node], "clear", {"name": pending["name"]})
    return pending


def _keys(run: Run, node: str) -> Any:
    return json.loads(json.dumps(run.cluster.keys[node]))


def _write(run: Run, pending: dict[str, Any], encrypt: bool, warnings: list[str]) -> str:
    config, offer, name = run.config, pending["offer"], f"kubernetes-{pending['name']}"
    directory, live = config["backups"]["sets"], plan.live_releases(run.cluster)
    warnings += signing.ensure_key(config["pki"]["directory"]) if encrypt else []
    own = part.collect(run, live)
    warnings += own.warnings
    facts = {"made": time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(pending["at"])), "node": pending["node"]}
    facts |= {key: offer.get(key) for key in ("revision", "totalKey", "hash", "binaries")}
    facts |= {**part.facts(config, offer.get("encryption", [])), "keys": run.cluster.keys}
    path = os.path.join(directory, name + (".tar.age" if encrypt else ".tar"))
    with open(f"{path}.part", "xb", opener=files.private) as file:
        output = age.encrypting(config["backups"]["recipients"], file) if encrypt else contextlib.nullcontext(file)
        members = part.seal(config, own, facts) if encrypt else own.members
        with output as stream, archives.writing(stream) as archive:
            archives.add(archive, {backup.FACTS: archives.text(json.dumps(facts, indent=1) + "\n"), **members})
            archive.add(os.path.join(directory, f".{pending['name']}.db.gz"), backup.SNAPSHOT)
    files.move(f"{path}.part", path)
    files.write(
        os.path.join(directory, name + backup.INDEX), json.dumps({"revision": facts["revision"], "release": live[API]}) + "\n"
    )
    return path


def _remove_unfinished(directory: str) -> None:
    for path in [path for pattern in UNFINISHED for path in glob.glob(f"{glob.escape(directory)}/{pattern}")]:
        with suppress(FileNotFoundError):
            os.unlink(path)
