"""
What a controller does for the master in a backup and in a restore: steps, each of which can be repeated.

Each takes the configuration's ``components`` and an order of the master, a dictionary with the ``name`` of the backup or
restore, and returns a dictionary.
"""

import fcntl
import os
import re
import time
from collections.abc import Callable
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model import restore, tasks
from k8s_core.model.config import schema
from k8s_core.model.config.schema import API, ORDER
from k8s_core.model.config.types import Component, Components, NodeConfig, Settings
from k8s_core.model.encryption import configuration
from k8s_core.model.request import Selection
from k8s_core.node.backup import part, scheduled, source, transfer
from k8s_core.node.clients import etcdctl, readiness
from k8s_core.node.cluster import identity, stored
from k8s_core.node.etcd import exchange, quota, snapshot
from k8s_core.node.generation import disk, keys, service
from k8s_core.node.operations import extraction, preview
from k8s_core.node.preflight import published
from k8s_core.node.probe import gate
from k8s_core.node.rehearsal import sandbox, stamps, steps
from k8s_core.node.rehearsal.exercises import Failed
from k8s_core.system import backups, files, mounts, pillar, processes, run

NAME = re.compile(r"\d{8}T\d{6}Z")
LOCK = "/run/kubernetes-backup.lock"
RESULT = "restored"
READ_ONLY = ("known", "offer")
ENCRYPTION = ".encryption"  # after the path of the snapshot of a drill
UNREADABLE = (
    "the data are encrypted with {keys}, which the API servers would not have. Name that in kubernetes_controller:encryption, "
    "behind the keys that are live now (`salt 'controller-*' k8s_encryption.live`), and run this again."
)
Order = dict[str, Any]


def step(what: str, order: Order) -> dict[str, Any]:
    """
    Do one step of a backup or restore. Returns what it found, or ``fault``: why it was not done (a sentence).

    ``what`` is one of STEPS, WITH_CONFIG or WINDOWS.
    """
    try:
        if what in WINDOWS:  # of which there are many: the pillar is not asked for each
            return WINDOWS[what](order)
        cfg = pillar.valid(fresh=True)
        if what == "list":  # which does not wait for a restore
            return dict(backups.scan(cfg["backups"]["directory"]))
        if "name" in order and not NAME.fullmatch(order["name"]):
            return {"fault": f"{order['name']} is no name of a backup"}
        with open(LOCK, "w", encoding="ascii") as lock:  # one that the master no longer waits for goes to its end first
            fcntl.flock(lock, fcntl.LOCK_EX)
            result = WITH_CONFIG[what](cfg, order) if what in WITH_CONFIG else STEPS[what](cfg["components"], order)
            if what not in READ_ONLY:
                files.flush(mounts.disks())
            return result
    except OSError as exc:
        return {"fault": f"{exc.filename or what}: {exc.strerror or exc}"}
    except (CommandExecutionError, ValueError, KeyError) as exc:
        return {"fault": str(exc) or type(exc).__name__}


def save(components: Components, order: Order) -> dict[str, Any]:
    """
    Make a snapshot ready to be fetched: of the cluster, or of the data that only this node's member has (``own``), or had
    before a restore (``former``: its name). With ``quorum``, only a member of the cluster's quorum will do.
    """
    path = _path(components, order)
    transfer.sweep(os.path.dirname(path))
    if order.get("former") or order.get("own"):
        if not order.get("former"):
            _save_own(_etcd(components), path)
        elif directory := exchange.former(_etcd(components), order["former"]):
            snapshot.of_files(directory, path)
        else:
            raise FormulaError(f"there are no data from before the restore {order['former']}")
        facts = snapshot.facts(_etcd(components), path)
        if not facts.get("totalKey"):
            raise FormulaError("the snapshot has nothing in it")
    else:
        selected = stamps.sources(components)
        if not selected:
            raise FormulaError("no component of the formula is live here, so etcd cannot be asked")
        members = [member for member in source.members(selected[0]) if member.quorum or not order.get("quorum")]
        if not members:
            raise FormulaError("it reaches no member of the cluster's quorum.")
        facts = source.save(selected[0], path, members)
    binaries = {name: disk.binary(component["home"]) for name, component in components.items()}
    with suppress(CommandExecutionError, KeyError):  # names of keys only; the pillar may be ahead of a rotation
        facts["encryption"] = stored.configured(components[API])
    return {
        **facts,
        **transfer.compress(path),
        "binaries": {name: binary._asdict() for name, binary in binaries.items() if binary},
    }


def check(components: Components, order: Order) -> dict[str, Any]:
    """Verify the snapshot that was received, and tell its ``revision``, ``totalKey`` and ``hash``."""
    facts = snapshot.facts(_etcd(components), transfer.received(_path(components, order)))
    if not facts.get("totalKey"):  # as a member leaves it that found no data at its start
        raise FormulaError("there is nothing in these data")
    return facts


def known(components: Components, order: Order) -> dict[str, Any]:
    """
    Return the progress of this node, its live generations, the revision of its data (0 for none), ``whole``: whether all is
    live that can serve restored data, and ``joins``: whether the declared API server has more keys to read them with;
    and the ``keys`` in use.

    Those that are live name the declared addresses of all members, so one that is live at a former address would not be found. A
    rollout then starts what is declared.
    """
    etcd = _etcd(components)
    live = _live(components)
    listens, declared = (_peer_urls(flags) for flags in (disk.flags(etcd["home"]), etcd["settings"]))
    whole = len(live) == len(components) and bool(listens & declared)
    joins = whole and API in components and stored.joins(components[API])
    facts: dict[str, Any] = {"revision": _revision(etcd), "keys": keys.in_use(components)}
    facts["touched"] = exchange.is_touched(etcd, order["name"])
    return {**exchange.noted(etcd, order["name"]), "live": live, "whole": whole, "joins": joins, **facts}


def rehearse(components: Components, order: Order) -> dict[str, Any]:
    """
    Rehearse on the snapshot what would serve it, and return what a restore would change. Those are the live generations, and the
    declared one of the API server if that has more keys to read with.
    """
    api, etcd = components["kube-apiserver"], _etcd(components)
    copied: preview.Stored = {}
    path, joins = transfer.received(_path(components, order)), stored.joins(api)
    if joins:
        pillar.refresh()  # it has the keys

    def look(access: etcdctl.Access) -> None:
        copied.update(sandbox.inside(preview.listed, etcd, access))
        lacking: list[str] = []
        with suppress(CommandExecutionError, ValueError):  # then the rehearsal alone judges
            lacking = sandbox.inside(stored.unread, api, access, stored.declared(api) if joins else None)
        if lacking:
            raise FormulaError(UNREADABLE.format(keys=", ".join(lacking)))

    try:
        held = dict(steps.on_snapshot(components, path, look, [API] * joins))
    except steps.NoSandbox as exc:
        held = {"untried": str(exc)}
    try:
        present = preview.listed(etcd, etcdctl.environment(etcd))
    except CommandExecutionError as exc:
        log_ignored(exc)
        present = None  # it does not run
    prefix = schema.prefix(disk.flags(api["home"]))
    known = bool(copied) and present is not None
    return {**held, "differing": preview.compared(present or {}, copied, prefix) if known else None}


def prepare(components: Components, order: Order) -> dict[str, Any]:
    """Make the member's new data from the snapshot, beside the present ones. Stops nothing yet."""
    etcd = _etcd(components)
    if not exchange.noted(etcd, order["name"]).get("step"):
        _tell("prepare", "writes the data of the snapshot beside the present data")
        exchange.prepare(etcd, transfer.received(_path(components, order)), order["name"], order["bump"], order["token"])
        exchange.note(etcd, order["name"], backup=_last_backup(etcd))
    return exchange.noted(etcd, order["name"])


def stop(components: Components, order: Order) -> dict[str, Any]:
    """Stop everything that writes, etcd last."""
    etcd = _etcd(components)
    if exchange.noted(etcd, order["name"]).get("step") in ("ready", "aside"):
        _tell("stop", "all components stop")
        exchange.note(etcd, order["name"], held=True)
        api = components.get(API)
        if serving := bool(api and readiness.serves(api)):
            exchange.note(etcd, order["name"], stopped=time.time())
        _stop(components, kill=not serving)
    return exchange.noted(etcd, order["name"])


def replace(components: Components, order: Order) -> dict[str, Any]:
    """Move the present data aside, and the restored ones into their place."""
    etcd = _etcd(components)
    if exchange.noted(etcd, order["name"]).get("step") != "in":
        if exchange.noted(etcd, order["name"]).get("step") not in (restore.READY, restore.ASIDE):
            raise FormulaError(f"there are no data of the restore {order['name']} on this node")
        exchange.note(etcd, order["name"], held=True)
        _stop(components, kill=True)  # somebody may have started them again
        exchange.exchange(etcd, order["name"])
        _tell(
            "replace",
            f"has the data of the snapshot; the previous data are in {exchange.kept(etcd, order['name'])}",
            result=RESULT,
        )
    for component in components.values():
        identity.renumber(component)
    transfer.clear(_path(components, order))
    return exchange.noted(etcd, order["name"])


def start(components: Components, order: Order) -> dict[str, Any]:
    """
    Replace the data, if that is not done, and start what is live here, in its order. Returns when the API server served
    (``ready``).
    """
    if order.get("back"):
        return _start_as_before(components, order)
    if exchange.noted(_etcd(components), order["name"]).get("step") in ("ready", "aside"):
        replace(components, order)
    etcd, ready = _etcd(components), None
    for name in _live(components):
        _start(name)
        if name in ORDER[:2]:
            answer = gate.wait(quota.with_its_alarms(etcd) if name == "etcd" else components[name], consecutive=1)
            if not answer.ok:
                raise FormulaError(f"{name} does not serve on the restored data: {answer.message}")
            if name == "etcd":
                exchange.disarm(etcd)
                exchange.note_served(etcd)
            identity.remember(components[name])
        if name == "kube-apiserver":
            ready, stopped = time.time(), exchange.noted(etcd, order["name"]).get("stopped")
            _tell("done", "the API server serves again", result=RESULT, away_s=ready - stopped if stopped else None)
    with suppress(CommandExecutionError):  # a full etcd takes no writes; then the next run publishes
        published.publish()  # what the snapshot has of this is as old as it
        for key, value in exchange.noted(etcd, order["name"]).get("backup", {}).items():
            etcdctl.put(etcd, key, value)
    transfer.clear(_path(components, order))
    return exchange.note(etcd, order["name"], ready=ready)


def _start_as_before(components: Components, order: Order) -> dict[str, Any]:
    """All units start before any is waited for, so that they serve as soon as etcd has a quorum, whenever that is."""
    etcd, live = _etcd(components), _live(components)
    if exchange.is_touched(etcd, order["name"]):
        raise FormulaError("its previous data are moved aside, so it stays stopped")
    _start(*live)
    progress = exchange.note(etcd, order["name"], held=False)
    for name in [name for name in live if name in ORDER[:2]]:
        answer = gate.wait(quota.with_its_alarms(etcd) if name == "etcd" else components[name], consecutive=1)
        if not answer.ok:
            raise FormulaError(f"{name} was started, and does not serve: {answer.message}")
    _tell("done", "the API server serves again, with the previous data", result="as before")
    return progress


def rollback(components: Components, order: Order) -> dict[str, Any]:
    """Put the previous data back, if they were moved aside. Nothing is started."""
    etcd = _etcd(components)
    if exchange.is_touched(etcd, order["name"]):
        _stop(components, kill=True)
        exchange.roll_back(etcd, order["name"])
        for component in components.values():
            identity.renumber(component)
    elif exchange.noted(etcd, order["name"]).get("step"):
        exchange.note(etcd, order["name"], rollback=True, step=restore.BACK)
    return exchange.noted(etcd, order["name"])


def finish(components: Components, order: Order) -> dict[str, Any]:
    """End the restore on this node, which states may touch again, and remove what it needs no more."""
    etcd = _etcd(components)
    step = exchange.noted(etcd, order["name"]).get("step")
    if step not in (None, restore.IN, restore.BACK):
        raise FormulaError(f"the restore {order['name']} is neither complete nor rolled back on this node")
    if step:
        exchange.note(etcd, order["name"], held=False)
    exchange.discard(etcd, order["name"])
    return clear(components, order)


def clear(components: Components, order: Order) -> dict[str, Any]:
    """Remove the snapshot that was made or received for this."""
    transfer.clear(_path(components, order))
    return {}


def drill(components: Components, order: Order) -> dict[str, Any]:
    """Start an API server on the snapshot with the encryption configuration that came with it, and read what is encrypted."""
    api, path = components[API], transfer.received(_path(components, order))
    facts, text = snapshot.facts(api, path), files.text(f"{path}{ENCRYPTION}")
    entries, file = stored.without_secrets(configuration.parse(text, "the backup")), stored.file_name(api)
    if not file:
        raise FormulaError(f"its API server has no --{stored.FLAG}, so it cannot try the keys of a backup")

    def look(access: etcdctl.Access) -> None:
        if missing := sandbox.inside(stored.unread, api, access, configuration.flat(entries)):
            raise FormulaError(f"the data are encrypted with {', '.join(missing)}, which the backup lacks.")

    tried: Component = {**api, "files": {**api["files"], file: {"encryption": entries}}, "replaced": {file: text}}
    try:
        steps.on_snapshot(
            {name: component for name, component in components.items() if name == "etcd"} | {API: tried}, path, look, []
        )
    except Failed as exc:
        raise FormulaError(f"{exc.component} fails on its data and keys: {exc}") from exc
    return facts


def extract(components: Components, order: Order) -> dict[str, Any]:
    """Offer the objects of the snapshot that ``selection`` names, read with the encryption configuration that came with it."""
    path = transfer.received(_path(components, order))
    selection = Selection(**{field: tuple(words) for field, words in order["selection"].items()})
    return extraction.extract(components, path, files.text(f"{path}{ENCRYPTION}"), selection)


def discard(components: Components, order: Order) -> dict[str, Any]:
    """Remove what ``clear`` does, and what has arrived of the files with these ``sha256s``."""
    for sha256 in order["sha256s"]:
        transfer.clear(transfer.partial_path(_directory(components), sha256))
    return clear(components, order)


def expect(cfg: NodeConfig, order: Order) -> dict[str, Any]:
    """Prepare to receive ``what``: a snapshot, the encryption configuration of a drill, or the master's part of backups."""
    directory = _directory(cfg["components"])
    transfer.sweep(directory)
    if order["what"] == "keys":
        return transfer.expect(part.path(cfg["conf_dir"]), directory, order)
    suffix = {"snapshot": ".gz", "encryption": ENCRYPTION}[order["what"]]
    return transfer.expect(_path(cfg["components"], order) + suffix, directory, order)


def offer(cfg: NodeConfig, order: Order) -> dict[str, Any]:
    """Offer the scheduled backup ``file``, or once more the snapshot that ``save`` made."""
    if "file" not in order:
        path = f"{_path(cfg['components'], order)}.gz"
        return transfer.offer(path, files.text(f"{path}.sha256"))
    return transfer.offer(os.path.join(cfg["backups"]["directory"], os.path.basename(order["file"])))


def proven(cfg: NodeConfig, order: Order) -> dict[str, Any]:
    scheduled.record_proof(cfg, order["file"], order["made"], order["at"])
    return {}


def publish(cfg: NodeConfig, order: Order) -> dict[str, Any]:
    """Store the state of the master's scheduled ``tasks``, for health and metrics."""
    scheduled.record_master(cfg, order["tasks"])
    return {}


STEPS: dict[str, Callable[[Components, Order], dict[str, Any]]] = {
    function.__name__: function
    for function in (save, check, known, rehearse, drill, prepare, stop, replace, start, rollback, finish, clear)
}
STEPS |= {"extract": extract, "discard": discard}
WITH_CONFIG: dict[str, Callable[[NodeConfig, Order], dict[str, Any]]] = {
    "expect": expect,
    "offer": offer,
    "proven": proven,
    "publish": publish,
}
WINDOWS: dict[str, Callable[[Order], dict[str, Any]]] = {"give": transfer.give, "take": transfer.take}


def _etcd(components: Components) -> Component:
    if "etcd" not in components:
        raise FormulaError("kubernetes_controller:etcd:managed is false: its data are restored where it runs.")
    return components["etcd"]


def _live(components: Components) -> list[str]:
    return [name for name in ORDER if name in components and disk.links(components[name]["home"])["live"]]


def _start(*names: str) -> None:
    for name in names:
        processes.systemctl("reset-failed", f"{name}.service", check=False)
        processes.systemctl("start", "--no-block", f"{name}.service")


def _directory(components: Components) -> str:
    directory = next(iter(components.values()))["snapshots"]["directory"]
    os.makedirs(directory, mode=0o700, exist_ok=True)
    return directory


def _path(components: Components, order: Order) -> str:
    """Return the path of the snapshot on this node, in a directory of root's alone."""
    return os.path.join(_directory(components), f"{transfer.PREFIX}{order['name']}.db")


def _peer_urls(flags: Settings) -> set[str]:
    """Return the URLs at which etcd listens for the other members with these flags."""
    return {*flags.get("listen-peer-urls", "").split(",")}


def _last_backup(component: Component) -> dict[str, str]:
    """Return the keys that tell of the last scheduled and proven backups, with their values; {} if etcd does not say."""
    with suppress(CommandExecutionError):
        return etcdctl.get(component, tasks.key(component["turn"]["key"]))
    return {}


def _revision(component: Component) -> int:
    """Return the revision of this node's data, even if the member does not run; 0 for none."""
    if processes.of_unit("etcd").pid:
        with suppress(CommandExecutionError, ValueError):
            return int(etcdctl.status(component, etcdctl.environment(component))["header"].get("revision", 0))
        return 0
    path = f"{component['settings']['data-dir']}/member/snap/db"
    with suppress(run.Failed):
        return snapshot.facts(component, path).get("revision", 0) if os.path.exists(path) else 0
    return 0


def _save_own(component: Component, path: str) -> None:
    """
    Make a snapshot of the data that this node's member has, with a quorum or without.

    A member that was started without one answers nothing; it is stopped for the copy, and so has written all that it has.
    """
    directory, runs = f"{component['settings']['data-dir']}/member", bool(processes.of_unit("etcd").pid)
    if runs:
        try:
            snapshot.save(component, path)
            return
        except snapshot.Unanswered as exc:
            log_ignored(exc)
            processes.systemctl("stop", "etcd.service")
    try:
        if not os.path.exists(f"{directory}/snap/db"):
            raise FormulaError(f"there are no data of a member in {directory}")
        snapshot.of_files(directory, path)
    finally:
        if runs:
            processes.systemctl("start", "--no-block", "etcd.service")


def _stop(components: Components, kill: bool) -> None:
    """
    Stop everything, etcd last.

    kill
        The API server gets no time to end by itself. One that serves nobody has nothing to complete: without etcd it can write
        nothing, and would wait until systemd kills it (``TimeoutStopSec``).
    """
    if kill and API in components:
        processes.systemctl("stop", "--no-block", f"{API}.service", check=False)  # so that systemd does not start it again
        processes.systemctl("kill", "--signal=SIGKILL", f"{API}.service", check=False)
    for names in (ORDER[:0:-1], ORDER[:1]):
        units = [f"{name}.service" for name in names if name in components and files.text(f"{service.UNITS}/{name}.service")]
        if units:
            processes.systemctl("stop", *units)


def _tell(step: str, message: str, **facts: Any) -> None:
    service.tell("etcd", step, message, **facts)
