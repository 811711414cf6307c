"""Defines the steps that take, list and prove backups."""

import hashlib
import os
import tempfile
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

from k8s_core.errors import FormulaError, origin
from k8s_core.master.backup import catalog, drill, identity, making, part, signing, transfer
from k8s_core.master.controllers import plan
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import remote
from k8s_core.master.pki import material
from k8s_core.master.report import backups as listing
from k8s_core.model.backups import backup
from k8s_core.model.keys import configuration
from k8s_core.model.runs.result import SEE_WARNING, Outcome, Result
from k8s_core.model.util import messages
from k8s_core.system import archives

SKIP = "backup"  # in ``rollout:ignore``
TAR_ENTRY = 2048  # the most bytes that an archive adds to a file


@dataclass(frozen=True)
class WriteBackup(Step):
    """Takes a backup, and uploads it if there is a destination."""

    title: str = "Take a backup"
    part = "backup"

    def execute(self, run: Run) -> Result:
        if run.test:
            identity.encryption(run.config, run.declaration.opts)
            message = f"A backup would be written to {run.config['backups']['sets']}."
            return Result(message, Outcome.PLANNED, warnings=making.sources(run.config, run.cluster)[1], summary=message)
        path, controller, warnings, pruned, opened_by = making.make(run)
        message = f"Wrote {path} ({backup.size(os.path.getsize(path))}, snapshot from {controller}).\nIt opens with {opened_by}."
        # The controllers' timers fill the destination. A second daily backup there would halve the days that ``keep`` covers.
        is_uploaded = run.config["backups"]["destination"] and not run.request.scheduled
        try:
            upload = making.upload(run, path) if is_uploaded else None
        except FormulaError as exc:
            message = "\n".join([message, *pruned, f"It was NOT uploaded: {exc}"])
            return Result(message, Outcome.FAILED, warnings=warnings, fields={"backup": path})
        message += f"\nA verified copy is at {upload.path}." if upload else ""
        message = "\n".join([message, *pruned, *(upload.pruned if upload else ())])
        return Result(message, changes={path: "made"}, warnings=warnings, summary=message, fields={"backup": path})

    def explain(self, error: Exception, run: Run) -> str:
        return f"No backup was taken: {super().explain(error, run)}"


@dataclass(frozen=True)
class BackUpFirst(Step):
    """
    Takes a backup before a risky change.

    For a repair or an eviction, the backup is not ``required``. The step then only warns of a failure, waits only briefly for the
    destination, and prunes nothing, because the older backups may be the last good ones.
    """

    title: str = "Take a backup before the change"
    required: bool = True
    part = "backup"

    def attempt(self, run: Run) -> Result:
        run.backed_up = True
        if SKIP in run.config["rollout"]["ignore"]:
            return Result("No backup is taken, as requested.")
        result = _survive(super().attempt, run)
        if result.outcome is not Outcome.FAILED:
            return result
        # The credentials of an external etcd need not allow a snapshot.
        if self.required and run.config["etcd"]["managed"]:
            return replace(result, message=f"No backup could be taken first: {result.message}\n{messages.override(SKIP)}")
        return Result("Continuing without one.", warnings=[*result.warnings, f"No backup could be taken first: {result.message}"])

    def execute(self, run: Run) -> Result:
        if run.test:
            making.sources(run.config, run.cluster)
            identity.encryption(run.config, run.declaration.opts)
            directory = run.config["backups"]["sets"]
            return Result(f"A backup would be written to {directory} first.", Outcome.PLANNED, {directory: "a backup"})
        # Fresh damage may be the reason for the change, and the command's survey has paused etcd for a scan anyway.
        path, _, warnings, pruned, opened_by = making.make(run, prune=self.required, scan="always")
        copy = ""
        try:
            if run.config["backups"]["destination"]:
                upload = making.upload(run, path, urgent=not self.required)
                copy, pruned = f", and at {upload.path}", [*pruned, *upload.pruned]
        except FormulaError as exc:
            warnings.append(f"{path} was not uploaded: {exc}")
        message = " ".join([f"The backup from before this change is {path}{copy}. It opens with {opened_by}.", *pruned])
        return Result(message, changes={path: "made"}, warnings=[*warnings, message], fields={"backup": path})


@dataclass(frozen=True)
class RefreshBackupKeys(Step):
    """
    Sends the master's part to the controllers, for their scheduled backups.

    A failure is only a warning, because the cluster works without this part.
    """

    title: str = "Update the keys and pillar of scheduled backups"
    keys_only: bool = False  # a pillar that is not rolled out yet is no reason to replace the part
    only_missing: bool = False  # no part is replaced
    part = "backup"

    def attempt(self, run: Run) -> Result:
        result = _survive(super().attempt, run)
        warning = f"Scheduled backups lack the current keys or pillar, so they cannot rebuild the cluster: {result.message}"
        return Result(SEE_WARNING, warnings=[*result.warnings, warning]) if result.outcome is Outcome.FAILED else result

    def execute(self, run: Run) -> Result:
        config, statuses = run.config, run.cluster.controllers
        encryption = identity.encryption(config, run.declaration.opts)
        if run.test and not material.begun(config["pki"]):
            return Result("The controllers would get the keys and the pillar for backups, encrypted.", Outcome.PLANNED)
        run.warnings += [] if run.test else signing.ensure_key(config["pki"]["directory"], encryption)
        releases = plan.live_releases(run.cluster) if self.keys_only else plan.target_releases(config, run.cluster)
        master_part = part.collect(run, releases)
        # Pins that a rehearsal or a refused deploy has recorded are no change for a plan to show.
        digest, compared = master_part.digest(encryption), 1 if self.keys_only else 2 if run.test else 3
        digests = {
            minion: status.get("backup_keys", "") for minion, status in statuses.items() if status["live"] or not self.keys_only
        }
        controllers = [minion for minion in digests if digests[minion].split(":")[:compared] != digest.split(":")[:compared]]
        controllers = [minion for minion in controllers if not (self.only_missing and digests[minion])]
        if not controllers:
            return Result("Up to date.", warnings=master_part.warnings)
        changes = dict.fromkeys(controllers, "the master's part of backups")
        message = f"{', '.join(controllers)} {'would get' if run.test else 'got'} the keys and the pillar for backups, encrypted."
        if run.test:
            return Result(message, run.changed, changes)
        making.require_keys(config, run.cluster)  # otherwise an outdated master would replace correct keys with wrong ones
        _deliver_part(run, controllers, encryption, master_part)
        for controller in controllers:
            statuses[controller]["backup_keys"] = digest
        return Result(message, changes=changes, warnings=master_part.warnings)


@dataclass(frozen=True)
class RemindOfIdentity(Step):
    """Puts what endangers all backups at the very end of the run's output, however the run ends."""

    title: str = "Check the identity of backups"
    reminder: str = ""
    listed = False

    def execute(self, run: Run) -> Result:
        return Result(fields={"reminder": self.reminder})


def _survive(attempt: Callable[[Run], Result], run: Run) -> Result:
    """
    Call ``attempt``, and turn any exception into a failed result.

    Neither a bug in these steps nor a malformed response from a controller may stop an eviction or a repair.
    """
    try:
        return attempt(run)
    except Exception as exc:  # noqa: BLE001
        return Result(f"Internal error of the formula: {origin(exc)}.", Outcome.FAILED)


def _deliver_part(run: Run, controllers: list[str], encryption: identity.Encryption, master_part: part.Part) -> None:
    """Seal the master's part and send it. The other controllers are asked, too, because it describes the encryption of all."""
    size = sum(len(file.data) + TAR_ENTRY for file in master_part.members.values())
    needed = 2 * size  # the file and its window
    replies = run.transport.ask(run.cluster.controllers, remote.backup.expect_part(controllers, needed))
    receivers = replies.renamed({minion: minion for minion in controllers}).required()
    live = _live_encryption(run, {minion: reply["encryption"] for minion, reply in replies.results.items()})
    data = archives.pack(part.seal(run.config, encryption, master_part, part.facts(run.config, live)))
    with tempfile.NamedTemporaryFile() as file:
        file.write(data)
        file.flush()
        states = {minion: reply["receiver"] for minion, reply in receivers.items() if reply["receiver"] is not None}
        transfer.send(run, states, file.name, hashlib.sha256(data).hexdigest())


def _live_encryption(run: Run, reports: Mapping[str, Any]) -> list[configuration.Entry]:
    """Return the encryption providers that any controller reads with. Ignore reports with keys that the master does not know."""
    names, entries = material.key_names(run.config), list[configuration.Entry]()
    for controller, live in reports.items():
        is_plausible = not configuration.judged({controller: live}, names)
        if is_plausible and live["providers"] != configuration.flat(run.config["encryption"]):
            entries = configuration.reading_also(entries, live["providers"])
    return entries or run.config["encryption"]


@dataclass(frozen=True)
class ListBackups(Step):
    title: str = "List the backups"
    part = "backups"

    def execute(self, run: Run) -> Result:
        copies, errors = catalog.copies(run)
        lines = [listing.table(copies, time.time(), catalog.cluster_id(run)), *(f"NOT LISTED: {error}" for error in errors)]
        if signer := signing.own_signer(run.config["pki"]["directory"]):
            lines.append(f"The signer's line for your identity file is `{signing.LINE.format(signer)}`.")
        fields = {"backups": copies, "signer": signer, "problems": errors}
        return Result("Listed.", summary="\n".join(lines), fields=fields)


@dataclass(frozen=True)
class ProveBackup(Step):
    """Runs a drill, which tests that an API server can read a backup with the keys in it."""

    title: str = "Test the backup"
    source: str = ""  # a file or a name; "" for the newest
    part = "drill"

    def execute(self, run: Run) -> Result:
        if run.test:
            chosen = drill.choose(run, self.source)[0]
            message = f"{chosen if isinstance(chosen, str) else chosen['path']} would be tried on one controller."
            return Result(message, Outcome.PLANNED, summary=message)
        message = drill.prove(run, self.source)
        return Result(message, summary=message)

    def explain(self, error: Exception, run: Run) -> str:
        return f"The backup is NOT proven: {super().explain(error, run)}"
