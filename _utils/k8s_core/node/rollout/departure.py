"""Controllers that leave: their members of etcd, and what the formula made on their machines."""

import os
import shutil
import time
from typing import NamedTuple

from k8s_core.errors import FormulaError
from k8s_core.model import bootstrap, messages
from k8s_core.model.config.rows import Row
from k8s_core.model.etcd import transition
from k8s_core.model.etcd.transition import Change, How
from k8s_core.node.backup import data
from k8s_core.node.component import process, restart_lock
from k8s_core.node.etcd import datadir, members, survey
from k8s_core.node.generation import disk
from k8s_core.system import files, processes

OURS = ("generations", "live", "good", "rehearsed.json", "failed.json", "identity.json", "published.json", bootstrap.FILE)
MEMBER = "member"  # what etcd calls the directory of its data
ASIDE = "removed"  # in the name of the directory that has what was moved away, with the moment


class Place(NamedTuple):
    """A directory, and what the formula, or a component, made in it."""

    directory: str
    names: list[str]


def due(row: Row, release: bool) -> list[Change]:
    """
    Return the changes of membership that are left for others than the member itself (list of ``transition.Change``). ``row`` is
    etcd's.

    release
        False: members that are gone leave. True: those that answer, too, as nobody needs them any more, and learners get a vote.
    """
    hows: tuple[How, ...] = ("remove", "vote", "release") if release else ("remove",)
    cluster = survey.survey(row)
    if release and cluster["members"] is None:
        raise FormulaError(
            "etcd: no member returns the list of members, so there is no quorum. Start etcd on the others. If their data are "
            f"lost for good, run `salt-run k8s_rollout.restore from={row['minion']}`"
        )
    return [change for change in members.planned(row, cluster) if change.how in hows]


def settle(row: Row, release: bool) -> list[Change]:
    """
    Make the changes that ``due`` names, one after another, each under the restart lock. Returns them.

    Raises FormulaError if there is no quorum, if one would put the quorum at risk, or if etcd does not take it.
    """
    data.refuse_if_held({"etcd": row})  # a member whose data are aside looks lost
    done = []
    while changes := due(row, release):
        _make(row, changes[0])
        done.append(changes[0])
    return done


def own_member(row: Row) -> Change | None:
    """
    Return the change by which this node's member leaves etcd; None if it is not a member, or with ``rollout:ignore: [quorum]``.
    ``row`` is etcd's.

    Raises FormulaError if it is the last one, if its loss would cost the quorum, or if that cannot be known.
    """
    flags = disk.flags(row["home"])
    data = datadir.member({**row, "settings": flags}) if flags else None
    if not data or "quorum" in row["ignore"]:
        return None
    once, cluster = messages.override("quorum"), survey.survey(row)
    if cluster["members"] is None:
        raise FormulaError(f"etcd: no member returns the list of members, so this one may have the only copy of the data. {once}")
    mine = next((member for member in cluster["members"] if member["id"] == data), None)
    if mine is None:
        return None
    if len(cluster["members"]) == 1:
        raise FormulaError(f"etcd: member {data} of this node is the last one: the cluster would end with it. {once}")
    change = Change("release", row["minion"], data, "its node is cleaned")
    if transition.is_gone(mine, cluster["asked"]):
        change = change._replace(how="remove")
    why = transition.hindrance(change, cluster)
    if why:
        raise FormulaError(f"etcd: {change}, but that would put the quorum at risk: {why}. {once}")
    return change


def leave(row: Row) -> Change | None:
    """Let this node's member leave etcd, under the restart lock. Returns and raises what ``own_member`` does."""
    change = own_member(row)
    if change:
        _make(row, change)
    return change


def left(row: Row) -> dict[str, str]:
    """
    Return what the formula made of a component on this node: {what: what is done to it}; {} for nothing. A component that the
    formula did not start has nothing.
    """
    if not disk.links(row["home"])["live"] and not _places(row):
        return {}
    changes, unit = {}, processes.of_unit(row["name"])
    if not _is_foreign(row) and (unit.pid or os.path.exists(_unit(row))):
        changes["unit"] = "stopped and removed"
    how = "deleted" if row["delete_data"] else "moved aside"
    return changes | {os.path.join(place.directory, name): how for place in _places(row) for name in place.names}


def remove(row: Row) -> list[str]:
    """
    Stop a component for good, and take what the formula made of it away. Returns the directories that have it now. The row's
    ``delete_data`` says whether data and keys are deleted.
    """
    name, places = f"{row['name']}.service", _places(row)
    if os.path.exists(_unit(row)) and not _is_foreign(row):
        processes.systemctl("disable", "--now", name)
        os.unlink(_unit(row))
        processes.systemctl("daemon-reload")
        processes.systemctl("reset-failed", name, check=False)
    moved, stamp = [], time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    for place in places:
        target = None if row["delete_data"] else files.aside(place.directory, f"{ASIDE}-{stamp}")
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


def _make(row: Row, change: Change) -> None:
    """Make a change of membership under the restart lock, as soon as it puts nothing at risk; raise if that does not come."""
    deadline = time.monotonic() + row["turn"]["neighbours_timeout_s"]
    with restart_lock.held(row):
        while why := transition.hindrance(change, cluster := survey.survey(row)):
            if time.monotonic() > deadline:
                raise FormulaError(
                    f"etcd: {change}, but not while other members are unhealthy: {why}. Repair them first: "
                    "`salt 'controller-*' k8s_health.status` says what is wrong. Then run this again"
                )
            time.sleep(1)
        members.make(row, change, cluster)


def _places(row: Row) -> list[Place]:
    """Return where a component has something: its generations, and the data of a member."""
    wanted = [Place(row["home"], [*OURS])]
    if row["name"] == "etcd":
        flags = disk.flags(row["home"]) or row["settings"]
        wanted.insert(0, Place(flags.get("data-dir", ""), [MEMBER]))
        if flags.get("wal-dir"):
            parent, name = os.path.split(flags["wal-dir"].rstrip("/"))
            wanted.insert(0, Place(parent, [name]))
    places = []
    for directory, names in wanted:
        present = [name for name in names if directory and os.path.lexists(os.path.join(directory, name))]
        places += [Place(directory, present)] if present else []
    return places


def _is_foreign(row: Row) -> bool:
    """Tell whether somebody put another unit in the place of the formula's, for instance of a component that is switched off."""
    text = files.text(_unit(row))
    return bool(text) and f"{row['home']}/live" not in text and process.unit_differs(row)


def _unit(row: Row) -> str:
    return f"{process.UNITS}/{row['name']}.service"
