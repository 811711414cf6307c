"""Keep the master's part of backups on a controller: encrypted, with a plain list of the fingerprints of its keys."""

import hashlib
import json
import os
import tarfile
from typing import Any, NamedTuple

from k8s_core.errors import suppress
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import ArchivedFile, BackupNote
from k8s_core.model.config.derive import schedule
from k8s_core.model.keys.pairs import InUse


def path(conf_dir: str) -> str:
    return os.path.join(conf_dir, schedule.KEYS)


def digest(conf_dir: str) -> str:
    """Return by what the master knows the content of its part; "" if this controller has none, or a damaged one."""
    return str(_read(conf_dir)[1].get("content", ""))


class Addition(NamedTuple):
    """Holds what the master's part adds to a scheduled backup."""

    recipients: list[str]  # empty if neither the pillar nor the part names any
    note: BackupNote
    members: dict[str, ArchivedFile]
    lack: str  # why the backup could not rebuild the cluster; "" if it could


def for_backup(conf_dir: str, declared: list[str], in_use: InUse) -> Addition:
    """Return what the part adds to a backup. Without ``declared`` recipients, the backup gets those of the part."""
    members, signature = _read(conf_dir)
    recipients = declared or signature.get("encrypted_to", [])
    note: BackupNote = {"recipients": backup.abridged(recipients)}
    if not members:
        return Addition(recipients, note, {}, "it has no keys, since this controller has no intact copy of the master's keys.")
    if signature.get("recipients") != schedule.recipients_digest(recipients):
        return Addition(recipients, note, {}, "it has no keys, since the master encrypted them for other recipients.")
    needed = {**{name: [key] for name, key in in_use["encryption"].items()}, **in_use["trusted"]}
    # A part of release 1.0.0 has no list. The next rollout or renewal replaces it.
    missing = [name for name, keys in needed.items() if not {*keys} <= {*signature.get("keys", keys)}]
    lack = f"the master's keys in it are older than the cluster's {', '.join(missing)}." if missing else ""
    return Addition(recipients, signature.get("note", note), members, lack)


def _read(conf_dir: str) -> tuple[dict[str, ArchivedFile], dict[str, Any]]:
    with suppress(OSError, tarfile.TarError, KeyError, ValueError), tarfile.open(path(conf_dir)) as archive:
        members = {member.name: ArchivedFile(0o600, file.read()) for member in archive if (file := archive.extractfile(member))}
        signature = json.loads(members[backup.SIGNATURE].data)
        if hashlib.sha256(members[backup.KEYS].data).hexdigest() == signature["sha256"]:
            return members, signature
    return {}, {}
