"""
Finds the master's identity, the private key to which backups are encrypted by default, and records that a copy of it is stored.

One identity serves all clusters of a master. Whoever loses it together with the master loses every backup, so the status has a
problem until the operator confirms a copy.
"""

import os
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.state import setup_tool, task_log
from k8s_core.model.backups import backup, identities
from k8s_core.model.backups.backup import BackupNote
from k8s_core.model.config.types import Config
from k8s_core.model.controllers.causes import Cause, Finding
from k8s_core.system import age, files

USUAL = "/srv/kubernetes_controller/backup.key"
STORED = ".stored"  # the suffix of the file beside the identity that has the public key whose copy was confirmed
CONFIRM = "salt-run k8s_rollout.identity stored=True"


class CannotEncrypt(FormulaError):
    """The master lacks age or its identity."""

    def __init__(self, reason: str, command: str) -> None:
        super().__init__(f"{reason} Next: `{command}`")
        self.reason, self.command = reason, command


@dataclass(frozen=True)
class Identity:
    """Describes the master's identity. If its file has several keys, the first one encrypts and signs."""

    path: str
    recipient: str
    is_stored: bool
    secret: bytes = field(repr=False)


class Encryption(NamedTuple):
    """Says to whom a cluster's backups are encrypted."""

    recipients: list[str]
    identity: Identity | None  # the master's, if it is among them

    @property
    def has_other_keys(self) -> bool:
        """Tell whether a key other than the master's identity opens the backups."""
        return not self.identity or self.recipients != [self.identity.recipient]

    @property
    def note(self) -> BackupNote:
        """Return what the note of a backup says about the files that open it."""
        keys: BackupNote = {"recipients": backup.abridged(self.recipients)}
        if not self.identity:
            return keys
        return {**keys, "identity": self.identity.path, "identity_stored": self.identity.is_stored}


def path(opts: Mapping[str, Any]) -> str:
    return str(task_log.settings(opts).get("identity") or USUAL)


def read(opts: Mapping[str, Any]) -> Identity:
    """Return the master's identity. Raises CannotEncrypt if it is missing, or is no key that age-keygen has made."""
    file = path(opts)
    if not os.path.lexists(file):
        raise CannotEncrypt(
            f"This master lacks {file}, the identity to which backups are encrypted. If you have a copy, put it there for the "
            f"user {files.account()}. Otherwise create one.",
            # The tool creates no key at a path of the operator's, where a disk may only be unmounted.
            setup_tool.command(opts) if file == USUAL else setup_tool.command(opts, f"--identity={USUAL}"),
        )
    if not os.access(file, os.R_OK, effective_ids=True):
        raise CannotEncrypt(
            f"The master's user cannot read {file}, the identity to which backups are encrypted.",
            shlex.join(["chown", files.account(), file]),
        )
    if not (secrets := identities.secrets(files.stored_text(file))):
        raise CannotEncrypt(
            f"{file} has no intact key of age-keygen, so backups cannot be encrypted to it. Put your copy of it back. For a key "
            "of SSH or of a plugin, name its public key in kubernetes_controller:backups:recipients.",
            "salt-run k8s_rollout.deploy",
        )
    recipient = identities.recipient(secrets[0])
    return Identity(file, recipient, files.text(file + STORED).strip() == recipient, secrets[0])


def encryption(config: Config, opts: Mapping[str, Any]) -> Encryption:
    """Return to whom a cluster's backups are encrypted. Raises CannotEncrypt."""
    if not age.is_installed():
        raise CannotEncrypt("age is not installed on the master, so no backup can be encrypted.", "apt-get install age")
    if not (declared := config["backups"]["recipients"]):
        own = read(opts)
        return Encryption([own.recipient], own)
    with suppress(CannotEncrypt):  # a master needs no identity for recipients of the operator's own
        if (own := read(opts)).recipient in declared:
            return Encryption(declared, own)
    return Encryption(declared, None)


def show(opts: Mapping[str, Any], stored: bool | None) -> tuple[str, dict[str, Any]]:
    """Record whether a copy is ``stored``, unless that is None. Return a description of the identity, as text and as fields."""
    own = read(opts)
    if stored is not None and stored != own.is_stored:
        _record(own, stored)
        own = read(opts)
    lines = [f"Identity:   {own.path}", f"Public key: {own.recipient}", f"Stored:     {'yes' if own.is_stored else 'NO'}"]
    lines += [] if own.is_stored else ["", f"{_not_stored(own)}\n  Next: {CONFIRM}"]
    return "\n".join(lines), {"identity": own.path, "recipient": own.recipient, "stored": own.is_stored}


def findings(config: Config, opts: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield a finding if this master can make no backup of a cluster, or if its backups would be lost with the master."""
    try:
        own = encryption(config, opts).identity
    except CannotEncrypt as exc:
        yield Finding(Cause.BACKUP_IMPOSSIBLE, exc.reason, command=exc.command.replace("{", "{{").replace("}", "}}"))
        return
    if own and not own.is_stored:
        yield Finding(Cause.IDENTITY_NOT_STORED, _not_stored(own))


def _record(own: Identity, stored: bool) -> None:
    marker = own.path + STORED
    try:
        if stored:
            files.write(marker, f"{own.recipient}\n", mode="0644")
        else:
            files.remove(marker)
    except PermissionError as exc:
        command = f"echo {own.recipient} >{shlex.quote(marker)}" if stored else f"rm {shlex.quote(marker)}"
        raise FormulaError(f"The user {files.account()} cannot write beside {own.path}. Next, as root: `{command}`") from exc


def _not_stored(own: Identity) -> str:
    return (
        f"Backups are encrypted to {own.path}, and cannot be restored without that file. Store a copy of it away from the master "
        "and the controllers, and then confirm that."
    )
