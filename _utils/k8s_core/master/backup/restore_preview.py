"""
Defines the steps that preview a restore.

They stage the snapshot and, for a new master, the keys. They change no running component, and no file that minions already get.
"""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import cast

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.master.backup import catalog, keys, transfer
from k8s_core.master.controllers.pinning import DownloadBinaries
from k8s_core.master.engine import successors
from k8s_core.master.engine.step import Run, Step
from k8s_core.master.minions import orders, remote
from k8s_core.master.pki import material
from k8s_core.master.state import restoring
from k8s_core.master.state.restoring import RestorePlan
from k8s_core.model.backups.backup import Contents
from k8s_core.model.backups.results import SavedSnapshot
from k8s_core.model.config.types import Config
from k8s_core.model.runs import request
from k8s_core.model.runs.result import Outcome, Result
from k8s_core.system import archives, files, pillar_cache

UNTOUCHED = "Nothing was stopped, and no data were changed."


@dataclass(frozen=True)
class PreviewStep(Step):
    """Serves as the base of the preview's steps, whose errors add that nothing was changed."""

    part = "restore"

    def explain(self, error: Exception, run: Run) -> str:
        return f"{super().explain(error, run)}\n{UNTOUCHED}"


@dataclass(frozen=True)
class OpenBackup(PreviewStep):
    """Reads the backup file and checks its keys, before any controller is contacted."""

    file: str  # "" if the source is not a file; then the master must already have the certificates

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result("It would be read.")
        pki = run.config["pki"]
        try:
            if contents := opened(run, self.file):
                keys.verify(contents, pki)
            keys.require_either(contents, pki)
            if contents and not material.begun(pki):
                successors.follow_backup(run, contents)
            if contents:
                keys.refuse_newer(contents, pki)
        except ValueError as exc:
            raise FormulaError(str(exc)) from exc
        return Result("The master has certificates." if material.begun(pki) else f"{self.file} has them.")


@dataclass(frozen=True)
class InstallBinaries(DownloadBinaries):
    """Installs the declared releases. No running component changes, so the controllers need not report their health again."""

    changes_machines = False


@dataclass(frozen=True)
class TrySnapshot(PreviewStep):
    """
    Sends the snapshot to one controller, rehearses it in that sandbox, and writes the plan of the restore.

    The others only show that they have room for it. They get it when the restore is confirmed, before anything is stopped.
    If this fails, an earlier plan stays valid.
    """

    source: Mapping[str, str]

    def execute(self, run: Run) -> Result:
        if run.test:
            return Result("The snapshot would be tried on one controller.", Outcome.PLANNED)
        config, directory = run.config, run.config["backups"]["sets"]
        if (earlier := restoring.plan(directory)).get("state") == restoring.BEGUN:
            raise FormulaError(restoring.unfinished(earlier, run.request))
        contents = opened(run, self.source.get("file", ""))
        catalog.provide(directory)
        name, adopts = restoring.new_name(directory), bool(contents and contents.pki) and not material.begun(config["pki"])
        try:
            plan = RestorePlan(name=name, source=dict(self.source), state=restoring.ASKED, controllers=config["controllers"])
            plan |= {**self._try(run, contents, name, adopts), "adopts": adopts, "at": time.time(), "preview": self._command(run)}
            if contents and adopts:
                archives.write_directory(restoring.keys_path(directory, name), contents.pki)
            restoring.write(directory, plan)
        finally:
            restoring.clear(directory)
            self._clear_controllers(run, {name, earlier["name"]} if earlier.get("state") == restoring.ASKED else {name})
        text = restoring.question(plan, run.request, config["controllers"], keys.notes(contents, config["pki"]))
        return Result(text, summary=text, pending="has not begun: no data were changed yet")

    def _clear_controllers(self, run: Run, names: set[str]) -> None:
        """
        Remove the snapshots of previews that can no longer be confirmed from the controllers.

        A controller that does not respond removes its own copy once that is old.
        """
        controllers = [controller for controller in run.config["controllers"] if controller not in run.transport.silent]
        if not controllers:
            return
        current = restoring.plan(run.config["backups"]["sets"]).get("name")
        for name in names - {current}:
            with suppress(CommandExecutionError):
                orders.ask_any(run.transport, controllers, remote.backup.clear(name))

    def _command(self, run: Run) -> str:
        secrets = {"identity": run.request.identity, "signer": run.request.signer}
        words = [self.source["file"]] if "file" in self.source else []
        return request.command(run.request, "restore", *words, **secrets) if words else ""

    def _try(self, run: Run, contents: Contents | None, name: str, adopts: bool) -> RestorePlan:
        config, transport, controllers = run.config, run.transport, list(run.config["controllers"])
        path = restoring.snapshot_path(config["backups"]["sets"], name)
        if contents:
            files.move(catalog.staged(run), path)
            facts = RestorePlan(taken=contents.taken, size=contents.size)
        else:
            facts = _fetch_own(run, name, self.source, path)
        states = orders.ask(transport, controllers, remote.backup.known(name, is_preview=True))
        in_use = {controller: state["keys"] for controller, state in states.items()}
        if contents and adopts and "overlap" not in config["rollout"]["ignore"]:
            keys.refuse_older(contents, config["pki"], in_use)
        # A new master distributes no keys yet, so it cannot rehearse on a controller whose live API server lacks one.
        able = [controller for controller, state in states.items() if state["whole"] and not (adopts and state["joins"])]
        down = [controller for controller, status in run.cluster.controllers.items() if status["member"].get("down")]
        able = sorted(able, key=lambda name: name in down)[:1]  # only a member that responds can tell what would be lost
        chosen = able or controllers[:1]
        deliver(run, {**facts, "name": name, "path": path}, chosen, [other for other in controllers if other not in chosen])
        facts |= cast(RestorePlan, orders.ask(transport, chosen, remote.backup.check(name))[chosen[0]])
        if contents and not able:
            _refuse_unreadable(config, contents, adopts)
        if any(states[controller]["joins"] for controller in able):
            run.cleanup.enter_context(material.lend_encryption_keys(config["pki"], able[0]))
            pillar_cache.forget(transport.opts, able)
        for controller in able:
            results = orders.ask(transport, able, remote.backup.rehearse(name, member_down=controller in down))
            facts |= cast(RestorePlan, results[controller])
            facts["node"] = controller
        if contents:  # the rehearsal used the controller's keys, not the backup's
            keys.verify(contents, config["pki"], in_use)
        return {**facts, "path": path}


def opened(run: Run, file: str) -> Contents | None:
    """Return the contents of the run's backup file, reading it only on the first call; None if there is no file."""
    if file and not run.backup:
        run.backup = catalog.open_backup(run, file)
        run.cleanup.callback(setattr, run, "backup", None)
    return run.backup


def deliver(run: Run, plan: RestorePlan, minions: Sequence[str], later: Sequence[str] = ()) -> None:
    """Send the snapshot, as ``transfer.deliver`` does. A controller needs room for it, and for the data restored from it."""
    transfer.deliver(run, minions, "snapshot", plan["name"], plan["path"], later, unpacked=2 * plan.get("size", 0))


def _refuse_unreadable(config: Config, contents: Contents, adopts: bool) -> None:
    """Raise FormulaError if the API servers could not read a backup's Secrets. Used when no controller can rehearse it."""
    file = contents.label
    if not adopts and (lost := keys.lost(contents, config["pki"])):
        raise FormulaError(
            f"{config['pki']['directory']} does not have the encryption keys of {file} ({', '.join(lost)}), so the "
            "Secrets in the file could not be read. Move the content of that directory away, and run this again: then the master "
            "takes all certificates and keys from the file."
        )
    if lacking := keys.undeclared(contents, config["encryption"]):
        raise FormulaError(
            f"kubernetes_controller:encryption lacks {', '.join(lacking)}, with which the data in {file} are encrypted, so "
            "the API servers could not read them. Declare that too, and run this again."
        )


def _fetch_own(run: Run, name: str, source: Mapping[str, str], path: str) -> RestorePlan:
    """Fetch a snapshot of a controller's current or previous data to ``path``, and return its description and size."""
    controllers = list(run.config["controllers"])
    save = remote.backup.save(name, own=True, former=source.get("former", ""))
    if source.get("from") not in (None, *controllers):
        raise FormulaError(f"from={source['from']}: expected one of {', '.join(controllers)}")
    offers, errors = dict[str, SavedSnapshot](), []
    for controller in [source["from"]] if source.get("from") else controllers:
        try:
            offers |= orders.ask(run.transport, [controller], save)
        except CommandExecutionError as exc:  # a machine that is new has no former data
            errors.append(str(exc))
    if not offers:
        raise FormulaError("\n".join(errors))
    newest = max(offers, key=lambda controller: offers[controller]["revision"])
    transfer.fetch(run, newest, offers[newest], path)
    orders.ask(run.transport, [controller for controller in offers if controller != newest], remote.backup.clear(name))
    which = "previous" if "former" in source else "current"
    return {"taken": f"the {which} data of {newest}", "size": offers[newest].get("totalSize", 0)}
