"""Delete what the formula has stored on a controller that leaves: credentials always, and etcd's data once others have it."""

import glob
import os
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import describe
from k8s_core.machine.backup import timer, transfer
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster import identity, revision
from k8s_core.machine.etcd import datadir, exchange, snapshot, survey
from k8s_core.machine.generation import adoption, belongings, build, disk
from k8s_core.machine.operations import departure, leftovers, quarantine
from k8s_core.machine.probe import damage
from k8s_core.machine.rehearsal import sandbox, scratch
from k8s_core.model.backups import backup
from k8s_core.model.config import schema
from k8s_core.model.config.derive import schedule
from k8s_core.model.config.schema import API
from k8s_core.model.config.types import Component, Components
from k8s_core.model.etcd import transition
from k8s_core.model.formats import shell
from k8s_core.model.util import clock, messages
from k8s_core.system import files, mounts, processes, salt_minion, waiting

MEMBER = "member"  # what etcd calls the directory of its data
MOVED = f"etcd-{MEMBER}"  # under this name, the data are not taken for those of a cluster that is yet to be adopted
STAMP = backup.ANY_STAMP
FORMER_DATA = (
    *(f"{departure.ASIDE}-{STAMP}", f"{exchange.BEFORE}-{STAMP}", f"{exchange.BEFORE}-repair-{STAMP}"),
    *(f"{exchange.READY}-{STAMP}", f"{exchange.READY}-{STAMP}-abandoned"),
)
TRIES = 10  # a second apart: the members may elect a leader after one has left


class Copies(NamedTuple):
    """Lists the paths of a controller's copies of etcd's data."""

    live: list[str]  # those of its member
    stored: list[str]  # former data, snapshots, scheduled backups and quarantined objects
    shared: list[str]  # directories on a file system that other machines may use too, and which are not searched


def copies(components: Components, backups: str) -> Copies:
    """Return the copies of etcd's data that the formula has made here. ``backups`` is the directory of scheduled backups."""
    client = _client(components)
    snapshots = client["snapshots"]["directory"]
    shared = [directory for directory in (snapshots, backups) if directory and mounts.is_shared(directory)]
    live, stored = list[str](), list[str]()
    if etcd := components.get("etcd"):
        flags = disk.flags(etcd["home"]) or etcd["settings"]
        directories = [flags[flag].rstrip("/") for flag in ("data-dir", "wal-dir") if flags.get(flag)]
        if departure.has_run(etcd) and not adoption.pending(etcd):  # other data are another installer's
            live = [path for place in directories for path in _data_in(place, MEMBER)]
        for place in directories:
            former = [directory for label in FORMER_DATA for directory in files.set_aside(place, label)]
            stored += [path for directory in former for path in _data_in(directory, MEMBER, MOVED, exchange.MADE)]
            stored += files.set_aside(place, f"{exchange.EMPTY}-*-{'[0-9]' * 19}")
    if snapshots not in shared:
        stored += _matches(snapshots, snapshot.KEPT, f"{snapshot.PLACE}{snapshot.KEPT}*")
    if backups and backups not in shared:
        stored += [path for path in _matches(backups, "*") if backup.is_ours(os.path.basename(path))]
        stored += _matches(backups, *timer.UNFINISHED)
    if API in components:
        stored += _matches(quarantine.directory(components[API]), f"{STAMP}-*")
    return Copies(live, stored, shared)


def reason_to_keep(components: Components) -> str:
    """Return why this controller's copies of the data may be the last ones, as a clause; "" if they may be deleted."""
    client = _client(components)
    if client["delete_data"]:
        return ""
    if not client["etcd_managed"] and "declared" in client["ignore"]:
        return "this controller is still declared"
    reason = ""
    for _ in waiting.tries(1 if "quorum" in client["ignore"] or not disk.is_installed(client) else TRIES, 1):
        try:
            reason = _doubt(client, schema.prefix(components[API]["settings"] if API in components else {}))
        except CommandExecutionError as exc:
            reason = f"etcd cannot be asked whether it has the data ({describe(exc).rstrip('.')})"
        if not reason:
            break
    return reason


def _doubt(client: Component, prefix: str) -> str:
    """Return why etcd is not known to have a quorum with this controller's data, or "". Raises if it cannot be asked."""
    access, known = etcdctl.environment(client), identity.remembered(client)
    if client["name"] == "etcd":
        live, cluster = damage.as_live(client), survey.survey(client)
        would_leave = client["job"].test and "quorum" not in client["ignore"]
        if reason := transition.dependence(None if would_leave else datadir.member(live), cluster):
            return reason
        access = etcdctl.at(access, *(url for url, response in cluster["asked"].items() if response.get("healthy")))
        # A restored cluster has the same UID, but may lack what this member has.
        known["etcd_cluster"] = datadir.cluster(live) or known.get("etcd_cluster")
    served = identity.ask(client, access, prefix, "l")
    if not served:
        return "etcd does not respond"
    compared = [known[key] == served[key] for key in ("kube_system", "etcd_cluster") if known.get(key) and served.get(key)]
    if served["empty"] or not compared or not all(compared) or revision.regression(client, access):
        return "the etcd that runs now is not known to have the same data"
    return ""


def dispose(components: Components, present: Copies, is_dispensable: bool) -> None:
    """Stop what writes the copies. Then delete them all, or else only move the member's data aside."""
    if present.live:
        departure.stop(components["etcd"])
    if is_dispensable:
        processes.systemctl("stop", f"{os.path.basename(schedule.UNIT)}.service", check=False)
        for path in (paths := [*present.stored, *present.live]):
            files.remove_tree(path)
        files.remove_empty(*sorted({*map(os.path.dirname, paths)}, reverse=True))
        return
    label = f"{departure.ASIDE}-{clock.compact(time.time())}"
    for directory, name in map(os.path.split, present.live):
        os.makedirs(target := files.aside(directory, label), mode=0o700, exist_ok=True)
        os.rename(os.path.join(directory, name), os.path.join(target, MOVED if name == MEMBER else name))
    files.remove_empty(*map(os.path.dirname, present.live))


def places(paths: Sequence[str]) -> str:
    """Name the directories of these paths."""
    return ", ".join(dict.fromkeys(map(os.path.dirname, paths)))


def describe_kept(components: Components, backups: str, reason: str) -> str:
    """Say which copies stay and why, and how to delete them."""
    client, kept = _client(components), copies(components, backups)
    overrides = {"ignore": ["declared"]} if "declared" in client["ignore"] else {}
    once = messages.once({**overrides, "delete_data": True})
    return (
        f"etcd's data stay in {places([*kept.live, *kept.stored])}, because {reason}. Once you no longer need them, delete "
        f"them: salt {shell.target(client['minion'])} state.apply kubernetes_controller.clean {once}"
    )


def credentials(components: Components, conf_dir: str, sources: Sequence[str]) -> list[str]:
    """
    Return the paths of keys and passwords outside of the generations, and of the scratch copies of data.

    ``sources`` are the URLs of the files of manifests, which the minion has cached, and which may contain Secrets.
    """
    client = _client(components)
    job, snapshots, rehearsals = client["job"], client["snapshots"]["directory"], client["rehearsal"]["directory"]
    paths = _matches(conf_dir, f"{schedule.KEYS}*", schedule.RCLONE, schedule.SETTINGS)
    paths += _matches(adoption.HOME, leftovers.NEW_KEYS, leftovers.RECORDED, f"{files.SCRATCH}*")
    paths += [] if mounts.is_shared(snapshots) else _matches(snapshots, *transfer.STAGED)
    paths += _matches(rehearsals, scratch.NAME) if rehearsals else []
    paths += [*files.orphans(f"{build.DRAFT}-*"), *filter(os.path.exists, [transfer.PRIVATE_KEY])]
    return [*paths, *salt_minion.cached(job, sources)]


def delete_credentials(paths: Sequence[str], conf_dir: str) -> None:
    sandbox.sweep()
    for path in paths:
        files.remove_tree(path)
    files.remove_empty(conf_dir, adoption.HOME)


def foreign(components: Components) -> Iterator[str]:
    """Yield the places that may have keys of the cluster, and that stay because the formula has not made them."""
    if leftovers.is_watched():
        yield from dict.fromkeys(os.path.dirname(leftover["path"]) for leftover in leftovers.find() if leftover["has_key"])
    for component in components.values():
        own = {*departure.belongings(component)}
        yield from (path for path in _matches(f"{component['home']}/generations", "*") if path not in own)


def _client(components: Components) -> Component:
    """Return the component that is uninstalled last. Its generation has the certificate with which etcd is asked."""
    return components.get("etcd") or components.get(API) or next(iter(components.values()))


def _data_in(directory: str, *names: str) -> list[str]:
    """Return the entries of a directory that have these names, or are write-ahead logs."""
    entries = {os.path.basename(path): path for path in _matches(directory, "*")}
    return [path for name, path in entries.items() if name in names or belongings.WAL_FILE.fullmatch(name)]


def _matches(directory: str, *patterns: str) -> list[str]:
    return sorted({path for pattern in patterns for path in glob.glob(f"{glob.escape(directory)}/{pattern}")})
