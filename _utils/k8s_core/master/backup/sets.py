"""
Sets on the master: one dated file that a whole cluster can be rebuilt from.

It is a tar archive with ``etcd.db.gz`` (a verified snapshot), ``pki/`` (the master's directory of certificates), ``pillar.sls``
and ``facts.json`` (when, from whom, the releases with their checksums, and fingerprints of the keys that were in use).
"""

import glob
import io
import json
import math
import os
import shlex
import shutil
import tarfile
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.backup import transfer
from k8s_core.master.pki import material
from k8s_core.master.step import Run
from k8s_core.model.config import clusters
from k8s_core.model.config.certificates import encryption_keys
from k8s_core.model.config.rows import Config, Pki
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.encryption import configuration
from k8s_core.model.pki.pairs import InUse
from k8s_core.model.status import ClusterStatus
from k8s_core.system import files, pillar
from k8s_core.system.pki import fingerprints

SNAPSHOT, DECLARED, FACTS, CERTIFICATES = "etcd.db.gz", "pillar.sls", "facts.json", "pki"
UNFINISHED = ("kubernetes-*.tar.part", ".*Z.db.gz", ".*Z.db.gz.part")  # what a backup writes before it is whole
ABANDONED_S = 3600  # without a change: the run that wrote it was killed
ENCRYPTED = (b"age-encryption.org", b"-----BEGIN ")


def provide(directory: str) -> None:
    """Make the directory of sets on the master, for the account of Salt alone."""
    try:
        os.makedirs(directory, mode=0o700, exist_ok=True)
        os.chmod(directory, 0o700)
    except OSError as exc:
        raise FormulaError(
            f"kubernetes_controller:backups:sets: {directory}: {exc.strerror}. As root: install -d -m 0700 -o "
            f"{files.owner(os.stat('/proc/self'))[0]} {directory}"
        ) from exc


class Backup(NamedTuple):
    path: str
    mib: float
    node: str  # that gave the snapshot
    warnings: list[str]


def sources(cfg: Config, cluster: ClusterStatus) -> tuple[list[str], list[str]]:
    """
    Return the controllers that can give a snapshot, the best first, and warnings about the others.

    Raises FormulaError if there is none, or if the master does not have their keys.
    """
    pki, statuses = cfg["pki"], cluster.nodes
    if not statuses and not cluster.unsynced:
        raise FormulaError("\n".join(cluster.errors))
    if errors := fingerprints.errors(pki, fingerprints.read(pki["directory"]), cluster.keys):
        raise FormulaError(
            "\n".join([f"{pki['directory']} does not have the keys of the cluster, so the set could not be restored.", *errors])
            + f"\nPut them back first: {fingerprints.RUNBOOK}."
        )
    stopped = [node for node, status in statuses.items() if cfg["etcd"]["managed"] and "etcd" not in status["runs"]]
    # A member that is cut off from the others still gives a snapshot, of old data. The leader has the latest.
    isolated = [node for node, status in statuses.items() if node not in stopped and status["member"].get("isolated")]
    problems = [
        *cluster.errors,
        *(f"{node}: etcd does not run." for node in stopped),
        *(f"{node}: its etcd member has no leader, so its data may be old." for node in isolated),
    ]
    nodes = sorted(statuses, key=lambda node: (not statuses[node]["member"].get("leads"), node in stopped, node in isolated))
    return nodes, [f"Not all controllers took part in the backup. {problem}" for problem in problems]


def make(run: Run) -> Backup:
    cfg, transport, errors = run.config, run.transport, []
    directory = cfg["backups"]["sets"]
    nodes, warnings = sources(cfg, run.cluster)
    provide(directory)
    began = time.time()
    _remove(_unfinished(directory), before=began - ABANDONED_S)
    name = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(began))
    target, scratch = os.path.join(directory, f"kubernetes-{name}.tar"), os.path.join(directory, f".{name}.db.gz")
    declared = clusters.declared(run.declaration.stored, run.request.cluster)  # without the overrides of this run
    try:
        for node in nodes:
            try:
                saved = transfer.ask(transport, [node], "save", {"name": name})[node]
                transfer.fetch(transport, node, saved, scratch)
                transfer.ask(transport, [node], "clear", {"name": name})
            except FormulaError as exc:
                errors.append(str(exc))
                continue
            _write(cfg, declared, target, scratch, {**saved, "node": node, "made": _said(began), "keys": run.cluster.keys})
            return Backup(target, round(os.path.getsize(target) / (1 << 20), 1), node, [*warnings, *errors])
    finally:
        _remove([path for path in _unfinished(directory) if name in path])
    raise FormulaError("\n".join(errors))


def _unfinished(directory: str) -> list[str]:
    return [path for pattern in UNFINISHED for path in glob.glob(f"{glob.escape(directory)}/{pattern}")]


def _remove(paths: list[str], before: float = math.inf) -> None:
    """Remove files if they are there and nobody wrote to them since the moment ``before``."""
    for path in paths:
        with suppress(FileNotFoundError):
            if os.stat(path).st_mtime < before:
                os.unlink(path)


def snapshot(file: str, target: str) -> dict[str, str]:
    """
    Take the snapshot out of a file, compressed. Returns ``taken``, which tells when it was made.

    file
        A set, or a snapshot as ``etcdctl snapshot save`` writes it, compressed (gzip) or not.
    target
        Where to put it.
    """
    try:
        if not _is_set(file):
            taken = _said(os.path.getmtime(file))
            transfer.compress(file, target)
            return {"taken": f"the file is of {taken}"}
        with tarfile.open(file) as archive:
            made = json.loads(_member(archive, FACTS).read())["made"]
            with open(f"{target}.part", "wb", opener=files.private) as copy:
                source = _member(archive, SNAPSHOT)
                while data := source.read(1 << 20):
                    copy.write(data)
        files.move(f"{target}.part", target)
    except (OSError, tarfile.TarError, KeyError, ValueError) as exc:
        raise FormulaError(f"{file}: {getattr(exc, 'strerror', None) or exc}") from exc
    return {"taken": f"a set of {made}"}


def certificates(file: str, pki: Pki) -> int:
    """
    Put the directory of certificates of a set in the place of one that has nothing of a cluster. Returns how many files; 0
    if the master has one that is not empty.

    file
        Path of the set; "" if something else is to be restored.
    pki
        The key ``pki`` of the cluster's configuration.

    Raises FormulaError if the master has nothing of a cluster, and the file has no certificates either: new ones could
    not read what is restored.
    """
    if material.begun(pki):
        return 0
    root, written = pki["directory"], 0
    if not file or not _is_set(file):
        raise FormulaError(
            f"{root} has no certificates and keys of a cluster, and {file or 'what is to be restored'} has none either. New ones "
            "could not read its Secrets. Restore a file of `salt-run k8s_rollout.backup`, or put the directory back first. To "
            "found a new cluster instead: salt-run k8s_rollout.deploy"
        )
    unpacked = os.path.join(root, ".unpacked")
    shutil.rmtree(unpacked, ignore_errors=True)
    try:
        for inner, member, data in _of_directory(file):
            path = os.path.join(unpacked, inner)
            os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
            files.write(path, data.decode(errors="surrogateescape"), mode=f"{member.mode & 0o777:04o}")
            written += 1
        for name in sorted(os.listdir(unpacked), reverse=True):  # what tells that a cluster has begun comes last
            if os.path.isdir(os.path.join(root, name)):
                shutil.rmtree(os.path.join(root, name))
            os.rename(os.path.join(unpacked, name), os.path.join(root, name))
    finally:
        shutil.rmtree(unpacked, ignore_errors=True)
    return written


def verify(file: str, pki: Pki, live: fingerprints.Reports | None = None) -> None:
    """
    Raise FormulaError if a set does not have the keys that its cluster used. Anything but a set passes.

    live
        What controllers use now. Sets of earlier releases have only the names of the encryption keys. Their keys are compared
        with those of the same names on the controllers, or else on the master: a rehearsal reads the data with these.
    """
    if not os.path.isfile(file) or not _is_set(file):
        return
    texts, facts = {path: data.decode(errors="replace") for path, _, data in _of_directory(file)}, _facts(file)
    reports = facts.get("keys")
    if not reports and live:
        names = encryption_keys(facts["encryption"]) if "encryption" in facts else pki["encryption_keys"]
        reports = _expected(pki, [name for name in names if "encryption" in facts or f"shared/{name}" in texts], live)
    if errors := fingerprints.errors(pki, texts, reports or {}):
        raise FormulaError(
            "\n".join([f"{file} does not have the keys of its data, so it cannot rebuild the cluster. In its pki/:", *errors])
            + f"\nMake a new backup. To restore only its data, with the keys of this master: `tar -xf {shlex.quote(file)} "
            f"{SNAPSHOT}`, and restore that file."
        )


def refuse_newer(file: str, pki: Pki) -> None:
    """Raise FormulaError if the master would generate an encryption key under a name that a set has or uses."""
    if not pki["encryption"]["managed"] or not os.path.isfile(file) or not _is_set(file):
        return
    names = {path.removeprefix("shared/") for path, _, _ in _of_directory(file)}
    names |= {*encryption_keys(_facts(file).get("encryption", []))}
    for name in pki["encryption_keys"]:
        if name in names and not os.path.exists(f"{pki['directory']}/shared/{name}"):
            raise FormulaError(
                f"{pki['directory']}/shared/{name} is missing, but the cluster of {file} had this key, so none was generated. "
                f"Put it back first: {fingerprints.RUNBOOK}."
            )


def _expected(pki: Pki, names: list[str], live: fingerprints.Reports) -> fingerprints.Reports:
    texts, reports = fingerprints.read(pki["directory"]), {}
    for node, report in live.items():
        paths = {name: fingerprints.secret_path(pki, texts, name, node) for name in names}
        known = {name: fingerprints.of_secret(texts[path]) for name, path in paths.items() if path in texts}
        known |= report["encryption"]
        reports[node] = InUse(encryption={name: known[name] for name in names if name in known}, trusted={})
    return reports


def _facts(file: str) -> dict[str, Any]:
    try:
        with tarfile.open(file) as archive:
            return dict(json.loads(_member(archive, FACTS).read()))
    except (tarfile.TarError, KeyError, ValueError) as exc:
        raise FormulaError(f"{file}: {exc}. Is it a complete file of `salt-run k8s_rollout.backup`?") from exc


def lost_keys(file: str, pki: Pki) -> list[str]:
    """
    Return the names of the encryption keys in a set that the master does not have: it could not read the Secrets of that set.

    file, pki
        See ``certificates``. A snapshot alone has no keys.
    """
    if not file or not _is_set(file):
        return []
    known = {files.text(path) for path in glob.glob(f"{glob.escape(pki['directory'])}/shared/*")}
    shared = {inner: data.decode(errors="replace") for inner, _, data in _of_directory(file) if inner.startswith("shared/")}
    secrets = {os.path.basename(inner): text for inner, text in shared.items() if not inner.startswith("shared/service-account")}
    return sorted(name for name, text in secrets.items() if text not in known)


def undeclared_keys(file: str, encryption: list[configuration.Entry]) -> list[str]:
    """
    Return the keys with which the data of a set are encrypted, and which the pillar does not name (list of str).

    file
        See ``certificates``. A snapshot alone does not tell, nor does a set of an earlier release.
    encryption
        The pillar's ``encryption`` (list).
    """
    if not file or not _is_set(file):
        return []
    then = configuration.flat(_facts(file).get("encryption", []))
    now, found = configuration.flat(encryption), set()
    for resource, pairs in then.items():
        writes = configuration.provider_identity(pairs[0])
        found |= {*configuration.unread([writes], configuration.read_with(now, resource))}
    return sorted(found)


def _is_set(file: str) -> bool:
    """Tell whether a file is a set, not a snapshot alone; raise FormulaError if it cannot be read, or is encrypted."""
    try:
        with open(file, "rb") as handle:
            encrypted = handle.read(32).startswith(ENCRYPTED)
        if not encrypted:
            return tarfile.is_tarfile(file)
    except PermissionError as exc:
        account = files.account()
        raise FormulaError(
            f"{file}: the salt-master runs as {account}, who cannot read it. As root, copy it to a directory of {account}: "
            f"install -m 0600 -o {account} {file} DIRECTORY"
        ) from exc
    except OSError as exc:
        raise FormulaError(f"{file}: {exc.strerror}") from exc
    raise FormulaError(f"{file} is encrypted. Decrypt it first, for instance: age --decrypt -i KEY -o FILE {file}")


def _of_directory(file: str) -> Iterator[tuple[str, tarfile.TarInfo, bytes]]:
    """Yield each file of a set's directory of certificates: its path below that, what the archive says of it, and its content."""
    try:
        with tarfile.open(file) as archive:
            for member in archive:
                inner = os.path.normpath(member.name)
                if member.isreg() and inner.startswith(f"{CERTIFICATES}/") and (data := archive.extractfile(member)):
                    yield os.path.relpath(inner, CERTIFICATES), member, data.read()
    except tarfile.TarError as exc:
        raise FormulaError(f"{file}: {exc}. Is the file complete?") from exc


def _write(cfg: Config, declared: Any, target: str, snapshot: str, facts: dict[str, Any]) -> None:
    facts = {key: facts[key] for key in ("made", "node", "revision", "totalKey", "hash", "binaries")} | {
        "formula": pillar.VERSION,
        "encryption": facts.get("encryption", []),
        "keys": facts.get("keys", {}),
    }
    _remove([f"{target}.part"])
    with open(f"{target}.part", "xb", opener=files.private) as file, tarfile.open(fileobj=file, mode="w") as archive:
        _add(archive, FACTS, json.dumps(facts, indent=1) + "\n")
        _add(archive, DECLARED, "#!yaml\n" + yaml.safe_dump(json.loads(json.dumps({PILLAR: declared})), sort_keys=False))
        archive.add(snapshot, SNAPSHOT)
        archive.dereference = True  # a link would lead nowhere on a new master
        _add_directory(archive, cfg["pki"]["directory"], CERTIFICATES)
    files.move(f"{target}.part", target)


def _add_directory(archive: tarfile.TarFile, directory: str, name: str, parents: tuple[str, ...] = ()) -> None:
    """Add a directory with what its links lead to, without those that lead nowhere or in a circle."""
    archive.add(directory, name, recursive=False)
    parents = (*parents, os.path.realpath(directory))
    for entry in sorted(os.listdir(directory)):
        path = os.path.join(directory, entry)
        if os.path.isfile(path):
            archive.add(path, f"{name}/{entry}")
        elif os.path.isdir(path) and os.path.realpath(path) not in parents:
            _add_directory(archive, path, f"{name}/{entry}", parents)


def _add(archive: tarfile.TarFile, name: str, text: str) -> None:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode, entry.mtime = len(text.encode()), 0o600, int(time.time())
    archive.addfile(entry, io.BytesIO(text.encode()))


def _member(archive: tarfile.TarFile, name: str) -> Any:
    found = archive.extractfile(name)
    if not found:
        raise KeyError(f"there is no {name} in it")
    return found


def _said(seconds: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(seconds))
