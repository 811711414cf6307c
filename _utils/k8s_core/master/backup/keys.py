"""Checks that the keys in a backup match its data and this master, and imports them on a new master."""

import glob
import os
from collections.abc import Mapping
from typing import Any

from k8s_core.errors import FormulaError
from k8s_core.master.engine.step import Run
from k8s_core.master.pki import archive, material
from k8s_core.model.backups.backup import ArchivedFile, Contents
from k8s_core.model.config.derive.certificates import encryption_keys
from k8s_core.model.config.schema import PROVIDERS
from k8s_core.model.config.types import Pki
from k8s_core.model.keys import configuration
from k8s_core.model.keys.pairs import InUse, managed, paths_of
from k8s_core.model.pki import pem
from k8s_core.model.runs.result import Result
from k8s_core.model.util import messages
from k8s_core.system import archives, files
from k8s_core.system.pki import fingerprints, tree


def require(contents: Contents) -> None:
    """Raise FormulaError unless a backup contains keys, and these can only have come from its master."""
    if not contents.pki:
        raise FormulaError(
            f"{contents.label} is a snapshot without keys, and cannot rebuild a cluster by itself. `salt-run k8s_rollout.backup` "
            "makes a complete backup."
        )
    if contents.distrust:
        raise FormulaError(contents.distrust)


def require_either(contents: Contents | None, pki: Pki) -> None:
    """Raise FormulaError unless the master or the backup has the cluster's keys. New keys could not read the restored data."""
    if material.begun(pki):
        return
    if not contents or not contents.pki:
        source = contents.label if contents else "what is to be restored"
        raise FormulaError(
            f"{pki['directory']} has no certificates and keys of a cluster, and {source} has "
            "none either. New ones could not read its Secrets. Restore a complete backup, or put the directory back first. To "
            "bootstrap a new cluster instead:\n  salt-run k8s_rollout.deploy"
        )
    require(contents)


def without_foreign(run: Run, members: Mapping[str, ArchivedFile]) -> dict[str, ArchivedFile]:
    """Leave out the files of other clusters' machines, which backups up to release 1.1.0 may contain."""
    minions = {*filter(None, map(tree.machine_of, members))}
    foreign = {*run.foreign(minions), *(minion for minion in minions if tree.is_foreign(run.config["pki"]["directory"], minion))}
    return {path: file for path, file in members.items() if tree.machine_of(path) not in foreign}


def adopt(members: Mapping[str, ArchivedFile], pki: Pki, label: str) -> Result:
    """Import a backup's PKI files on a new master. Other files stay, and replaced files are archived. This is idempotent."""
    root, stamp = pki["directory"], archive.now()
    os.makedirs(root, mode=0o700, exist_ok=True)
    with archive.locked(root):
        replaced = _replaced(members, root)
        kept = [archive.keep(root, os.path.join(root, path), stamp=stamp) for path in replaced]
        archives.write_directory(root, {path: file for path, file in members.items() if path != ".lock"})
    warnings = [f"The backup replaced files of this master, which are archived: {', '.join(kept)}."] if kept else []
    message = f"The master had no certificates, and imported those of {label}."
    return Result(message, changes={root: f"{len(members)} files"}, warnings=warnings)


def notes(contents: Contents | None, pki: Pki) -> list[str]:
    """Return what the preview says about the keys of a backup."""
    if not contents or not contents.pki:
        return []
    root = pki["directory"]
    if not material.begun(pki):
        replaced = _replaced(contents.pki, root)
        lines = [
            "This master has no keys yet, and would take those of the backup. A machine that was evicted after it was made would "
            "be trusted again: then use a newer backup.",
        ]
        if replaced:
            lines.append(f"These files would be archived and replaced: {messages.some(replaced, 5)}.")
        return lines
    paths = {name: paths_of("", name)["public"].lstrip("/") for name in managed(pki)}
    backup_texts = {name: contents.texts[path] for name, path in paths.items() if path in contents.pki}
    master_texts = {name: files.stored_text(os.path.join(root, paths[name])) for name in backup_texts}
    others = [name for name in backup_texts if pem.public_keys(backup_texts[name])[:1] != pem.public_keys(master_texts[name])[:1]]
    note = f"This master keeps its own CAs and keys. The backup has others, which are not used: {', '.join(others)}."
    return [note] if others else []


def refuse_older(contents: Contents, pki: Pki, live: fingerprints.Reports) -> None:
    """Raise FormulaError if a new master would import keys that the controllers have replaced since the backup."""
    if errors := fingerprints.errors(pki, contents.texts, live):
        heading = f"{contents.label} does not have the keys that the controllers use, and this master has none. In its pki/:"
        advice = f"Restore a newer backup, or first get the present keys: {fingerprints.RUNBOOK}. {messages.override('overlap')}"
        raise FormulaError("\n".join([heading, *errors, advice]))


def _replaced(members: Mapping[str, ArchivedFile], root: str) -> list[str]:
    present = archives.read_directory(root) if os.path.isdir(root) else {}
    return [path for path, file in members.items() if path in present and present[path].data != file.data]


def verify(contents: Contents, pki: Pki, live: fingerprints.Reports | None = None) -> None:
    """
    Raise FormulaError if a backup does not have the keys that its cluster used. A bare snapshot passes.

    ``live`` has the fingerprints of the keys that the controllers use now. They are needed for a backup that recorded only the
    names of its encryption keys. Its keys are compared with the keys of the same names on the controllers, or else on the master,
    because the rehearsal reads the data with those.
    """
    if not contents.pki and "encryption" not in contents.facts:
        return
    texts, facts = contents.texts, contents.facts
    reports = facts.get("keys")
    if not reports and live:
        names = encryption_keys(facts["encryption"]) if "encryption" in facts else pki["encryption_keys"]
        reports = _expected(pki, [name for name in names if "encryption" in facts or f"shared/{name}" in texts], live)
    if errors := fingerprints.errors(pki, texts, reports or {}):
        heading = f"{contents.label} does not have the keys of its data, so it cannot rebuild the cluster. In its pki/:"
        advice = "Make a new backup. To restore only its data, with the keys of this master, restore the file etcd.db.gz in it."
        raise FormulaError("\n".join([heading, *errors, advice]))


def refuse_newer(contents: Contents, pki: Pki) -> None:
    """Raise FormulaError if the master would generate an encryption key under a name that a backup has or uses."""
    names = {path.removeprefix("shared/") for path in contents.pki} | {*encryption_keys(contents.facts.get("encryption", []))}
    for name in pki["encryption_keys"] if pki["encryption"]["managed"] else ():
        will_be_imported = f"shared/{name}" in contents.pki and not material.begun(pki)
        if name in names and not will_be_imported and not os.path.exists(f"{pki['directory']}/shared/{name}"):
            raise FormulaError(
                f"{pki['directory']}/shared/{name} is missing, but the cluster of {contents.label} had this key, so none was "
                f"generated. Put it back first: {fingerprints.RUNBOOK}."
            )


def lost(contents: Contents, pki: Pki) -> list[str]:
    """Return the names of the encryption keys in a backup that the master does not have."""
    known = {files.stored_text(path) for path in glob.glob(f"{glob.escape(pki['directory'])}/shared/*")}
    shared = {path.removeprefix("shared/"): text for path, text in contents.texts.items() if path.startswith("shared/")}
    return sorted(name for name, text in shared.items() if not name.startswith("service-account") and text not in known)


def undeclared(contents: Contents, encryption: list[configuration.Entry]) -> list[str]:
    """
    Return the keys that may have encrypted a backup's data, but that the pillar's ``encryption`` does not name.

    The candidates are the write key at the time of the backup and, during a rotation, the previous or next key.
    """
    live, now, missing = configuration.flat(contents.facts.get("encryption", [])), configuration.flat(encryption), set()
    declared = configuration.flat(contents.facts.get("declared", contents.facts.get("encryption", [])))
    for resource, pairs in live.items():
        declared_pairs = configuration.read_with(declared, resource)
        used = [pairs[0], *(pair for pair in pairs if pair not in declared_pairs)]
        used += [declared_pairs[0]] if f"shared/{declared_pairs[0][1]}" in contents.pki else []
        missing |= {*configuration.unread([*map(configuration.provider_identity, used)], configuration.read_with(now, resource))}
    return sorted(missing)


def encryption_config(contents: Contents, pki: Pki, fallback: list[configuration.Entry], controller: str) -> dict[str, Any]:
    """
    Build an EncryptionConfiguration from the keys in a backup. The result contains these secret keys.

    ``fallback`` is used for a backup of an earlier release, which may not say what is encrypted.
    """
    texts = contents.texts

    def path(name: str) -> str:
        return fingerprints.secret_path(pki, texts, name, controller)

    def secret(name: str) -> str:
        if path(name) not in texts:
            raise FormulaError(f"{contents.label} lacks the encryption key {name} of its data, so it cannot rebuild the cluster.")
        return texts[path(name)].strip()

    declared = configuration.flat(contents.facts.get("declared", []))
    present = {
        resource: [[kind, name] for kind, name in pairs if not PROVIDERS.get(kind) or path(name) in texts]
        for resource, pairs in declared.items()
    }
    entries = configuration.reading_also(contents.facts.get("encryption", fallback), present)
    return configuration.document(entries or [{"resources": ["secrets"], "providers": [{"identity": {}}]}], secret)


def _expected(pki: Pki, names: list[str], live: fingerprints.Reports) -> fingerprints.Reports:
    texts, reports = fingerprints.read(pki["directory"]), {}
    for controller, report in live.items():
        paths = {name: fingerprints.secret_path(pki, texts, name, controller) for name in names}
        known = {name: fingerprints.of_secret(texts[path]) for name, path in paths.items() if path in texts}
        known |= report["encryption"]
        reports[controller] = InUse(encryption={name: known[name] for name in names if name in known}, trusted={})
    return reports
