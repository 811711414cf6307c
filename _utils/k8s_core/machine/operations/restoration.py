"""Execute a controller's steps in a restore. Each can be repeated."""

import os
import time
from collections.abc import Sequence
from typing import cast

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.backup import transfer
from k8s_core.machine.clients import etcdctl, progress, readiness
from k8s_core.machine.cluster import encrypted, founding, identity
from k8s_core.machine.etcd import exchange, hold, leader, members, quota, snapshot
from k8s_core.machine.generation import disk, keys, service
from k8s_core.machine.operations import preview
from k8s_core.machine.preflight import published
from k8s_core.machine.probe import gate
from k8s_core.machine.rehearsal import sandbox, steps
from k8s_core.machine.rehearsal.exercises import ExerciseFailed
from k8s_core.model.backups import restore
from k8s_core.model.backups.restore import RestoreNote, RestoreRehearsal, RestoreState
from k8s_core.model.backups.results import SnapshotFacts
from k8s_core.model.config import schema
from k8s_core.model.config.schema import API, ORDER
from k8s_core.model.config.types import Component, Components, Settings
from k8s_core.model.controllers import tasks
from k8s_core.system import files, processes, run, salt_minion

RESULT = "restored"
UNREADABLE = (
    "the data are encrypted with {keys}, which the API servers would not have. Declare each such key in "
    "kubernetes_controller:encryption, after the keys that are live now (`salt CONTROLLER k8s_encryption.live`), and run "
    "this again."
)


def check(components: Components, name: str) -> SnapshotFacts:
    """Verify the snapshot that was received, and tell its ``revision``, ``totalKey`` and ``hash``."""
    facts = snapshot.facts(members.managed(components), transfer.received(components, name))
    if not facts.get("totalKey"):  # as a member leaves it that found no data at its start
        raise FormulaError("the data to restore is empty")
    return cast(SnapshotFacts, facts)


def known(components: Components, name: str, is_preview: bool = False) -> RestoreState:
    """
    Return the progress of this controller, and what it has now. A preview does not read the revision.

    The live generations name the declared addresses of all members, so one that is live at an old address would not be found. A
    rollout then starts what is declared.
    """
    etcd = members.managed(components)
    live = _live(components)
    listens, declared = (_peer_urls(flags) for flags in (disk.flags(etcd["home"]), etcd["settings"]))
    whole = len(live) == len(components) and bool(listens & declared)
    joins = whole and API in components and encrypted.joins(components[API])
    return {
        **hold.noted(etcd, name), "live": live, "whole": whole, "joins": joins, "touched": exchange.is_touched(etcd, name),
        "revision": 0 if is_preview else _revision(etcd), "keys": keys.in_use(components),
    }  # fmt: skip


def rehearse(components: Components, name: str, member_down: bool = False) -> RestoreRehearsal:
    """
    Rehearse on the snapshot what would serve it, and return what a restore would change. Those are the live generations, and the
    declared one of the API server if that has more keys to read with.
    """
    api, etcd = components["kube-apiserver"], members.managed(components)
    copied: preview.Stored = {}
    path, joins = transfer.received(components, name), encrypted.joins(api)
    if joins:
        salt_minion.refresh(etcd["job"])  # it has the keys

    def inspect(access: etcdctl.Access) -> None:
        copied.update(sandbox.inside(preview.listed, etcd, access))
        lacking: list[str] = []
        with suppress(CommandExecutionError, ValueError):  # then the rehearsal alone judges
            lacking = sandbox.inside(encrypted.unread, api, access, encrypted.declared(api) if joins else None)
        if lacking:
            raise FormulaError(UNREADABLE.format(keys=", ".join(lacking)))

    try:
        result = RestoreRehearsal(seconds=steps.on_snapshot(components, path, inspect, [API] if joins else [])["seconds"])
    except steps.NoSandbox as exc:
        result = {"untried": str(exc)}
    except ExerciseFailed as exc:
        raise FormulaError(steps.explain_on("the snapshot", exc)) from exc
    present = None if member_down else _present_keys(etcd)
    prefix = schema.prefix(disk.flags(api["home"]))
    known = bool(copied) and present is not None
    return {**result, "differing": preview.compared(present or {}, copied, prefix) if known else None}


def _present_keys(etcd: Component) -> preview.Stored | None:
    """Return the keys of this controller's member; None if it fails a short read. The list itself may take minutes."""
    with suppress(CommandExecutionError):
        access = etcdctl.environment(etcd)
        etcdctl.ask(etcd, ["get", "any", "--keys-only", "--consistency=s"], access)
        return preview.listed(etcd, access)
    return None


def prepare(components: Components, name: str, bump: int, token: str) -> RestoreNote:
    """Make the member's new data from the snapshot, beside the present ones. Stops nothing yet."""
    etcd = members.managed(components)
    if not hold.noted(etcd, name).get("step"):
        progress.tell(etcd["job"], "etcd", "prepare", "restoring the snapshot beside the current data")
        exchange.prepare(etcd, transfer.received(components, name), name, bump, token)
        hold.note(etcd, name, backup=_last_backup(etcd))
    return hold.noted(etcd, name)


def stop(components: Components, name: str) -> RestoreNote:
    """Stop everything that writes, etcd last."""
    etcd = members.managed(components)
    if hold.noted(etcd, name).get("step") in (restore.READY, restore.ASIDE):
        progress.tell(etcd["job"], "etcd", "stop", "stopping all components")
        hold.note(etcd, name, held=True)
        api = components.get(API)
        if serving := bool(api and readiness.serves(api)):
            hold.note(etcd, name, stopped=time.time())
        _stop(components, kill=not serving)
    return hold.noted(etcd, name)


def replace(components: Components, name: str) -> RestoreNote:
    """Move the present data aside, and the restored ones into their place."""
    etcd = members.managed(components)
    if (step := hold.noted(etcd, name).get("step")) != restore.IN:
        if step not in (restore.READY, restore.ASIDE):
            raise FormulaError(f"there are no data of the restore {name} on this controller")
        hold.note(etcd, name, held=True)
        _stop(components, kill=True)  # somebody may have started them again
        exchange.exchange(etcd, name)
        message = f"has the data of the snapshot; the previous data are in {exchange.kept(etcd, name)}"
        progress.tell(etcd["job"], "etcd", "replace", message, result=RESULT)
    for component in components.values():
        identity.renumber(component)
    transfer.clear(transfer.snapshot_path(components, name))
    return hold.noted(etcd, name)


def start(components: Components, name: str, back: bool = False) -> RestoreNote:
    """Start the live components in order: with ``back`` on the previous data, and otherwise on the restored ones."""
    if back:
        return _start_as_before(components, name)
    if hold.noted(members.managed(components), name).get("step") in (restore.READY, restore.ASIDE):
        replace(components, name)
    etcd, ready = members.managed(components), None
    for unit in _live(components):
        processes.start(unit)
        if unit in ORDER[:2]:
            _await(components[unit], "does not serve on the restored data")
            if unit == "etcd":
                hold.disarm(etcd)
                hold.note_served(etcd)
            identity.remember(components[unit])
            founding.learn(components[unit])
        if unit == API:
            ready, stopped = time.time(), hold.noted(etcd, name).get("stopped")
            downtime_s = ready - stopped if stopped else None
            progress.tell(etcd["job"], "etcd", "done", "the API server serves again", result=RESULT, away_s=downtime_s)
    with suppress(CommandExecutionError):  # a full etcd accepts no writes; then the next run publishes
        published.publish(components, force=True)  # what the snapshot has of this is as old as it
        for key, value in hold.noted(etcd, name).get("backup", {}).items():
            etcdctl.put(etcd, key, value)
    transfer.clear(transfer.snapshot_path(components, name))
    return hold.note(etcd, name, ready=ready)


def _start_as_before(components: Components, name: str) -> RestoreNote:
    """Start all units before waiting for any, so that they serve as soon as etcd has a quorum, whenever that is."""
    etcd, live = members.managed(components), _live(components)
    if exchange.is_touched(etcd, name):
        raise FormulaError("its previous data are moved aside, so it stays stopped")
    if live:
        processes.start(*live)
    note = hold.note(etcd, name, held=False)
    for unit in [unit for unit in live if unit in ORDER[:2]]:
        _await(components[unit], "was started, and does not serve")
    progress.tell(etcd["job"], "etcd", "done", "the API server serves again, with the previous data", result="as before")
    return note


def rollback(components: Components, name: str) -> RestoreNote:
    """Move the previous data into place again, if they were moved aside. Nothing is started."""
    etcd = members.managed(components)
    if exchange.is_touched(etcd, name):
        _stop(components, kill=True)
        exchange.roll_back(etcd, name)
        for component in components.values():
            identity.renumber(component)
    elif hold.noted(etcd, name).get("step"):
        hold.note(etcd, name, rollback=True, step=restore.BACK)
    return hold.noted(etcd, name)


def finish(components: Components, name: str) -> None:
    """End the restore on this controller, which states may touch again, and remove what it needs no more."""
    etcd = members.managed(components)
    step = hold.noted(etcd, name).get("step")
    if step not in (None, restore.IN, restore.BACK):
        raise FormulaError(f"the restore {name} is neither complete nor rolled back on this controller")
    if step:
        hold.note(etcd, name, held=False)
    exchange.discard(etcd, name)
    transfer.clear(transfer.snapshot_path(components, name))


def _await(component: Component, failure: str) -> None:
    check = gate.wait(quota.with_its_alarms(component) if component["name"] == "etcd" else component, consecutive=1)
    if not check.ok:
        raise FormulaError(f"{component['name']} {failure}: {check.message}")


def _live(components: Components) -> list[str]:
    return [name for name in ORDER if name in components and disk.is_installed(components[name])]


def _peer_urls(flags: Settings) -> set[str]:
    """Return the URLs at which etcd listens for the other members with these flags."""
    return {*flags.get("listen-peer-urls", "").split(",")}


def _last_backup(component: Component) -> dict[str, str]:
    """Return the keys that tell of the last scheduled and proven backups, with their values; {} if etcd does not say."""
    with suppress(CommandExecutionError):
        return etcdctl.get(component, tasks.key(component["turn"]["key"]))
    return {}


def _revision(component: Component) -> int:
    """Return the revision of this controller's data, even if the member does not run; 0 for none."""
    if processes.of_unit("etcd").pid:
        with suppress(CommandExecutionError, ValueError):
            return int(etcdctl.status(component, etcdctl.environment(component))["header"].get("revision", 0))
        return 0
    path = f"{component['settings']['data-dir']}/member/snap/db"
    with suppress(run.ProgramError):
        return snapshot.facts(component, path).get("revision", 0) if os.path.exists(path) else 0
    return 0


def _stop(components: Components, kill: bool) -> None:
    """
    Stop everything, etcd last. With ``kill``, the API server gets no graceful shutdown.

    One that serves nobody has nothing to complete. Without etcd it cannot write, and would wait for ``TimeoutStopSec``.
    """
    if kill and API in components:
        processes.systemctl("stop", "--no-block", f"{API}.service", check=False)  # so that systemd does not start it again
        processes.systemctl("kill", "--signal=SIGKILL", f"{API}.service", check=False)
    is_leader = not kill and leader.leads(components["etcd"])
    _stop_units(components, ORDER[:0:-1])
    if is_leader:
        leader.wait_for_followers_to_stop(components["etcd"])
    _stop_units(components, ["etcd"])


def _stop_units(components: Components, names: Sequence[str]) -> None:
    if units := [f"{name}.service" for name in names if name in components and files.text(f"{service.UNITS}/{name}.service")]:
        processes.systemctl("stop", *units)
