"""Remove a controller: its member of etcd, and what the formula made on its machine."""

import os
import time
from typing import NamedTuple

from k8s_core.errors import FormulaError
from k8s_core.machine.cluster import revision
from k8s_core.machine.etcd import datadir, hold, members, restart_lock, survey
from k8s_core.machine.generation import adoption, belongings, disk, service
from k8s_core.machine.rollout import connections
from k8s_core.model.config.types import Component
from k8s_core.model.etcd import bootstrap, transition
from k8s_core.model.etcd.transition import How, MembershipChange
from k8s_core.model.util import clock, messages
from k8s_core.system import files, processes
from k8s_core.system.waiting import Deadline

RECORDS = ("rehearsed.json", "failed.json", "identity.json", "published.json", connections.FILE, revision.FILE, bootstrap.FILE)
OURS = ("generations", "live", "good", *RECORDS)
MEMBER = "member"  # what etcd calls the directory of its data
ASIDE = "removed"  # in the name of the directory that has what was moved away, with the moment


class OwnedDirectory(NamedTuple):
    """A directory, and what the formula, or a component, made in it."""

    directory: str
    names: list[str]


def due(etcd: Component, release: bool) -> list[MembershipChange]:
    """
    Return the changes of membership that other controllers make for a member.

    Members that are gone are removed. With ``release``, so are unneeded ones that still respond, and learners are promoted.
    """
    actions: tuple[How, ...] = ("remove", "vote", "release") if release else ("remove",)
    cluster = survey.survey(etcd)
    if release and cluster["members"] is None:
        raise FormulaError(
            "etcd: no member returns the list of members, so there is no quorum. Start etcd on the others. If their data are "
            f"lost for good, run `salt-run k8s_rollout.restore from={etcd['minion']}`"
        )
    return [change for change in members.planned(etcd, cluster) if change.how in actions]


def settle(component: Component, release: bool) -> list[MembershipChange]:
    """
    Make the changes that ``due`` names, one after another, each under the restart lock. Returns them.

    Raises FormulaError if there is no quorum, if one would put the quorum at risk, or if etcd rejects it.
    """
    hold.refuse_if_held({"etcd": component})  # a member whose data are aside looks lost
    applied = []
    while changes := due(component, release):
        _make(component, changes[0])
        applied.append(changes[0])
    return applied


def own_member(etcd: Component) -> MembershipChange | None:
    """
    Return the change by which this controller's member leaves etcd; None if it is not a member, or with ``rollout:ignore:
    [quorum]``.

    Raises FormulaError if it is the last one, if its loss would cost the quorum, or if that cannot be known.
    """
    flags = disk.flags(etcd["home"])
    data = datadir.member({**etcd, "settings": flags}) if flags else None
    if not data or "quorum" in etcd["ignore"]:
        return None
    override, cluster = messages.override("quorum"), survey.survey(etcd)
    if cluster["members"] is None:
        raise FormulaError(
            f"etcd: no member returns the list of members, so this one may have the only copy of the data. {override}"
        )
    own = next((member for member in cluster["members"] if member["id"] == data), None)
    if own is None:
        return None
    if len(cluster["members"]) == 1:
        raise FormulaError(
            f"etcd: member {data} of this controller is the last one: removing it would destroy the cluster. {override}"
        )
    change = MembershipChange("release", etcd["minion"], data, "its controller is being uninstalled")
    if transition.is_gone(own, cluster["asked"]):
        change = change._replace(how="remove")
    if reason := transition.hindrance(change, cluster):
        raise FormulaError(f"etcd: {change}, but that would put the quorum at risk: {reason}. {override}")
    return change


def leave(component: Component) -> MembershipChange | None:
    """Let this controller's member leave etcd, under the restart lock. Returns and raises what ``own_member`` does."""
    if change := own_member(component):
        _make(component, change)
    return change


def left(component: Component) -> dict[str, str]:
    """
    Return what the formula made of a component here: {what: what is done to it}; {} for nothing. A component that the
    formula did not start has nothing.
    """
    if not disk.is_installed(component) and not _places(component):
        return {}
    changes, unit = {}, processes.of_unit(component["name"])
    if not _is_foreign(component) and (unit.pid or os.path.exists(_unit(component))):
        changes["unit"] = "stopped and removed"
    action = "deleted" if component["delete_data"] else "moved aside"
    return changes | {os.path.join(place.directory, name): action for place in _places(component) for name in place.names}


def remove(component: Component) -> list[str]:
    """Stop a component for good, and move its files aside, or delete them with ``delete_data``. Returns where they are now."""
    name, places = f"{component['name']}.service", _places(component)
    if os.path.exists(_unit(component)) and not _is_foreign(component):
        processes.systemctl("disable", "--now", name)
        os.unlink(_unit(component))
        processes.systemctl("daemon-reload")
        processes.systemctl("reset-failed", name, check=False)
    if disk.is_installed(component):
        adoption.forget(component["name"])
    moved, stamp = [], clock.compact(time.time())
    for place in places:
        target = None if component["delete_data"] else files.aside(place.directory, f"{ASIDE}-{stamp}")
        if target:
            os.makedirs(target, mode=0o700, exist_ok=True)
        for entry in sorted(place.names, key=lambda entry: entry == "live"):  # last: it tells the next run that there is more
            path = os.path.join(place.directory, entry)
            if target:  # under another name, a member's data are not taken for those of a cluster that is yet to be adopted
                os.rename(path, os.path.join(target, f"etcd-{entry}" if entry == MEMBER else entry))
            else:
                files.remove_tree(path)
        moved += [target] if target else []
        files.remove_empty(place.directory)
    return moved


def _make(component: Component, change: MembershipChange) -> None:
    """Change the membership under the restart lock, as soon as the quorum is not at risk. Raises after a timeout."""
    deadline = Deadline(component["turn"]["neighbours_timeout_s"])
    with restart_lock.held(component):
        for _ in deadline.attempts(1):
            if not (reason := transition.hindrance(change, cluster := survey.survey(component))):
                return members.make(component, change, cluster)
        raise FormulaError(
            f"etcd: {change}, but not while other members are unhealthy: {reason}. Repair them first: "
            "`salt 'controller-*' k8s_health.status` says what is wrong. Then run this again"
        )


def _places(component: Component) -> list[OwnedDirectory]:
    """Return where a component has something: its generations, and the data of a member."""
    candidates = [OwnedDirectory(component["home"], [*OURS])]
    has_run = disk.is_installed(component) or os.path.isdir(f"{component['home']}/generations")
    if component["name"] == "etcd" and has_run and not adoption.pending(component):  # other data are another installer's
        flags = disk.flags(component["home"]) or component["settings"]
        candidates.insert(0, OwnedDirectory(flags.get("data-dir", ""), [MEMBER]))
        if os.path.isdir(wal := flags.get("wal-dir", "").rstrip("/")):
            candidates.insert(0, OwnedDirectory(wal, sorted(filter(belongings.WAL_FILE.fullmatch, os.listdir(wal)))))
    places = []
    for directory, names in candidates:
        present = [name for name in names if directory and os.path.lexists(os.path.join(directory, name))]
        places += [OwnedDirectory(directory, present)] if present else []
    return places


def _is_foreign(component: Component) -> bool:
    """Tell whether somebody put another unit in the place of the formula's, for instance of a component that is switched off."""
    text = files.text(_unit(component))
    return bool(text) and f"{component['home']}/live" not in text and service.unit_differs(component)


def _unit(component: Component) -> str:
    return f"{service.UNITS}/{component['name']}.service"
