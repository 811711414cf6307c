"""Controllers that leave: their members of etcd, and what the formula made on their machines."""

import os
import shutil
import time
from typing import NamedTuple

from k8s_core.errors import FormulaError
from k8s_core.model import bootstrap, clock, messages
from k8s_core.model.config.types import Component
from k8s_core.model.etcd import transition
from k8s_core.model.etcd.transition import Change, How
from k8s_core.node.etcd import datadir, hold, members, restart_lock, survey
from k8s_core.node.generation import disk, service
from k8s_core.system import files, observations, processes

OURS = ("generations", "live", "good", "rehearsed.json", "failed.json", "identity.json", "published.json", bootstrap.FILE)
MEMBER = "member"  # what etcd calls the directory of its data
ASIDE = "removed"  # in the name of the directory that has what was moved away, with the moment


class Place(NamedTuple):
    """A directory, and what the formula, or a component, made in it."""

    directory: str
    names: list[str]


def due(etcd: Component, release: bool) -> list[Change]:
    """
    Return the changes of membership that are left for others than the member itself (list of ``transition.Change``).

    release
        False: members that are gone leave. True: those that answer, too, as nobody needs them any more, and learners get a vote.
    """
    hows: tuple[How, ...] = ("remove", "vote", "release") if release else ("remove",)
    cluster = survey.survey(etcd)
    if release and cluster["members"] is None:
        raise FormulaError(
            "etcd: no member returns the list of members, so there is no quorum. Start etcd on the others. If their data are "
            f"lost for good, run `salt-run k8s_rollout.restore from={etcd['minion']}`"
        )
    return [change for change in members.planned(etcd, cluster) if change.how in hows]


def settle(component: Component, release: bool) -> list[Change]:
    """
    Make the changes that ``due`` names, one after another, each under the restart lock. Returns them.

    Raises FormulaError if there is no quorum, if one would put the quorum at risk, or if etcd does not take it.
    """
    hold.refuse_if_held({"etcd": component})  # a member whose data are aside looks lost
    done = []
    while changes := due(component, release):
        _make(component, changes[0])
        done.append(changes[0])
    return done


def own_member(etcd: Component) -> Change | None:
    """
    Return the change by which this node's member leaves etcd; None if it is not a member, or with ``rollout:ignore: [quorum]``.

    Raises FormulaError if it is the last one, if its loss would cost the quorum, or if that cannot be known.
    """
    flags = disk.flags(etcd["home"])
    data = datadir.member({**etcd, "settings": flags}) if flags else None
    if not data or "quorum" in etcd["ignore"]:
        return None
    once, cluster = messages.override("quorum"), survey.survey(etcd)
    if cluster["members"] is None:
        raise FormulaError(f"etcd: no member returns the list of members, so this one may have the only copy of the data. {once}")
    mine = next((member for member in cluster["members"] if member["id"] == data), None)
    if mine is None:
        return None
    if len(cluster["members"]) == 1:
        raise FormulaError(f"etcd: member {data} of this node is the last one: the cluster would end with it. {once}")
    change = Change("release", etcd["minion"], data, "its node is cleaned")
    if transition.is_gone(mine, cluster["asked"]):
        change = change._replace(how="remove")
    why = transition.hindrance(change, cluster)
    if why:
        raise FormulaError(f"etcd: {change}, but that would put the quorum at risk: {why}. {once}")
    return change


def leave(component: Component) -> Change | None:
    """Let this node's member leave etcd, under the restart lock. Returns and raises what ``own_member`` does."""
    change = own_member(component)
    if change:
        _make(component, change)
    return change


def left(component: Component) -> dict[str, str]:
    """
    Return what the formula made of a component on this node: {what: what is done to it}; {} for nothing. A component that the
    formula did not start has nothing.
    """
    if not disk.is_installed(component) and not _places(component):
        return {}
    changes, unit = {}, processes.of_unit(component["name"])
    if not _is_foreign(component) and (unit.pid or os.path.exists(_unit(component))):
        changes["unit"] = "stopped and removed"
    how = "deleted" if component["delete_data"] else "moved aside"
    return changes | {os.path.join(place.directory, name): how for place in _places(component) for name in place.names}


def remove(component: Component) -> list[str]:
    """
    Stop a component for good, and take what the formula made of it away. Returns the directories that have it now. The row's
    ``delete_data`` says whether data and keys are deleted.
    """
    name, places = f"{component['name']}.service", _places(component)
    if os.path.exists(_unit(component)) and not _is_foreign(component):
        processes.systemctl("disable", "--now", name)
        os.unlink(_unit(component))
        processes.systemctl("daemon-reload")
        processes.systemctl("reset-failed", name, check=False)
    moved, stamp = [], clock.compact(time.time())
    for place in places:
        target = None if component["delete_data"] else files.aside(place.directory, f"{ASIDE}-{stamp}")
        if target:
            os.makedirs(target, mode=0o700, exist_ok=True)
        for entry in sorted(
            place.names, key=lambda entry: entry == "live"
        ):  # the last: by it the next run knows that there is more
            path = os.path.join(place.directory, entry)
            if target:  # under another name, a member's data are not taken for those of a cluster that is yet to be adopted
                os.rename(path, os.path.join(target, f"etcd-{entry}" if entry == MEMBER else entry))
            elif os.path.isdir(path) and not os.path.islink(path):
                shutil.rmtree(path)
            else:
                os.unlink(path)
        moved += [target] if target else []
        if not os.listdir(place.directory) and not os.path.ismount(place.directory):
            os.rmdir(place.directory)
    return moved


def _make(component: Component, change: Change) -> None:
    """Make a change of membership under the restart lock, as soon as it puts nothing at risk; raise if that does not come."""
    deadline = time.monotonic() + component["turn"]["neighbours_timeout_s"]
    with restart_lock.held(component):
        while why := transition.hindrance(change, cluster := survey.survey(component)):
            if time.monotonic() > deadline:
                raise FormulaError(
                    f"etcd: {change}, but not while other members are unhealthy: {why}. Repair them first: "
                    "`salt 'controller-*' k8s_health.status` says what is wrong. Then run this again"
                )
            observations.pause(1)
        members.make(component, change, cluster)


def _places(component: Component) -> list[Place]:
    """Return where a component has something: its generations, and the data of a member."""
    wanted = [Place(component["home"], [*OURS])]
    if component["name"] == "etcd":
        flags = disk.flags(component["home"]) or component["settings"]
        wanted.insert(0, Place(flags.get("data-dir", ""), [MEMBER]))
        if flags.get("wal-dir"):
            parent, name = os.path.split(flags["wal-dir"].rstrip("/"))
            wanted.insert(0, Place(parent, [name]))
    places = []
    for directory, names in wanted:
        present = [name for name in names if directory and os.path.lexists(os.path.join(directory, name))]
        places += [Place(directory, present)] if present else []
    return places


def _is_foreign(component: Component) -> bool:
    """Tell whether somebody put another unit in the place of the formula's, for instance of a component that is switched off."""
    text = files.text(_unit(component))
    return bool(text) and f"{component['home']}/live" not in text and service.unit_differs(component)


def _unit(component: Component) -> str:
    return f"{service.UNITS}/{component['name']}.service"
