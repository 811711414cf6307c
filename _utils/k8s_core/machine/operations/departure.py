"""Remove a controller: its member of etcd, and what the formula made on its machine."""

import glob
import os
import shlex

from k8s_core.errors import FormulaError
from k8s_core.machine.cluster import revision
from k8s_core.machine.etcd import datadir, hold, members, restart_lock, survey
from k8s_core.machine.generation import adoption, disk, enforcement, service, store
from k8s_core.machine.rollout import connections
from k8s_core.model.backups.backup import ANY_STAMP
from k8s_core.model.config.types import Component
from k8s_core.model.etcd import bootstrap, transition
from k8s_core.model.etcd.transition import How, MembershipChange
from k8s_core.model.util import messages
from k8s_core.system import files, processes
from k8s_core.system.waiting import Deadline

RECORDS = (
    *("rehearsed.json", "failed.json", "identity.json", "published.json"),
    *(connections.FILE, revision.FILE, bootstrap.FILE, enforcement.FILE),
)
OURS = ("generations", "live", "good", *RECORDS)
ASIDE = "removed"  # in the name of a directory with what an uninstall has moved away, before the time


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
            f"lost for good, run `salt-run k8s_rollout.restore from={shlex.quote(etcd['minion'])}`"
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
    """Return what is left of a component here, and what ``remove`` does to it. One that the formula did not start has nothing."""
    if not (paths := belongings(component)):
        return {}
    has_unit = has_run(component) and not _is_foreign(component)
    is_there = has_unit and (processes.of_unit(component["name"]).pid or os.path.exists(_unit(component)))
    return ({"unit": "stopped and removed"} if is_there else {}) | dict.fromkeys(paths, "deleted")


def stop(component: Component) -> None:
    """Stop a component, and keep it from starting at the next boot."""
    if os.path.exists(_unit(component)) and not _is_foreign(component):
        processes.systemctl("disable", "--now", f"{component['name']}.service")


def remove(component: Component) -> None:
    """Stop a component for good, and delete its unit and its generations."""
    if has_run(component) and os.path.exists(_unit(component)) and not _is_foreign(component):
        stop(component)
        os.unlink(_unit(component))
        processes.systemctl("daemon-reload")
        processes.systemctl("reset-failed", f"{component['name']}.service", check=False)
    if disk.is_installed(component):
        adoption.forget(component["name"])
    for path in belongings(component):
        files.remove_tree(path)
    for home in reversed(_homes(component)):
        files.remove_empty(f"{home}/generations", home)


def has_run(component: Component) -> bool:
    """Tell whether the formula has installed or prepared a component here."""
    return disk.is_installed(component) or bool(_generations(component["home"]))


def belongings(component: Component) -> list[str]:
    """Return the paths of a component's generations and records, in the order in which to delete them."""
    names = (*RECORDS, hold.NOTE, f"{files.SCRATCH}*", ".good.new", ".live.new", "good", "live")
    return [
        path
        for home in reversed(_homes(component))
        for path in (*_generations(home), *(path for name in names for path in glob.glob(f"{glob.escape(home)}/{name}")))
    ]


def _homes(component: Component) -> list[str]:
    """Return a component's directory, and those to which releases before 2.0.0 have moved its content."""
    return [component["home"], *files.set_aside(component["home"], f"{ASIDE}-{ANY_STAMP}")]


def _generations(home: str) -> list[str]:
    names = sorted(os.listdir(parent)) if os.path.isdir(parent := f"{home}/generations") else []
    return [f"{parent}/{name}" for name in names if store.NAME.fullmatch(name) or name.startswith(store.UNFINISHED)]


def _make(component: Component, change: MembershipChange) -> None:
    """Change the membership under the restart lock, as soon as the quorum is not at risk. Raises after a timeout."""
    deadline = Deadline(component["turn"]["neighbours_timeout_s"])
    with restart_lock.held(component):
        for _ in deadline.attempts(1):
            if not (reason := transition.hindrance(change, cluster := survey.survey(component))):
                return members.make(component, change, cluster)
        raise FormulaError(
            f"etcd: {change}, but not while other members are unhealthy: {reason}. Repair them first: "
            "`salt-run k8s_rollout.status` says what is wrong. Then run this again"
        )


def _is_foreign(component: Component) -> bool:
    """Tell whether somebody put another unit in the place of the formula's, for instance of a component that is switched off."""
    text = files.text(_unit(component))
    return bool(text) and f"{component['home']}/live" not in text and service.unit_differs(component)


def _unit(component: Component) -> str:
    return f"{service.UNITS}/{component['name']}.service"
