"""Change the members of a managed etcd, as etcd itself lists them, and let a member without data start."""

import shlex
import time
from collections.abc import Callable
from typing import Any, Literal

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.etcd import datadir, leader, survey
from k8s_core.machine.generation import cluster_mark, disk
from k8s_core.model.config import components
from k8s_core.model.config.types import Component, Components
from k8s_core.model.etcd import bootstrap, faults, first_start, transition
from k8s_core.model.etcd.transition import How, MembershipChange
from k8s_core.model.etcd.types import FirstStart, Me, Member, MemberSurvey
from k8s_core.model.formats import systemd
from k8s_core.system import files
from k8s_core.system.waiting import Deadline

# Read by systemd at the first start of a member only, and gone after a reboot.
FIRST_START = components.FIRST_START_FILE
TIMEOUT_S = 60  # etcd accepts no change of membership before all of them have been connected for 5 s
# etcd's errors for a change that an earlier try made, whose response was lost.
MADE = ("member not found", "can only promote a learner member", "Peer URLs already exists")


def ids(etcd: Component) -> dict[str, str]:
    """Return the member IDs (hex) of the declared controllers, by minion; {} if etcd cannot be queried."""
    cluster, addresses = _survey(etcd), cluster_mark.controllers(etcd)
    return {minion: member["id"] for minion, address in addresses.items() if (member := _member_at(address, cluster))}


def own_peers(etcd: Component) -> list[str]:
    """Return the peer URLs by which the other members know this controller's; [] if that cannot be asked."""
    member = _member_at(etcd["address"], _survey(etcd))
    return member["peer_urls"] if member else []


def _survey(etcd: Component, directory: str | None = None) -> MemberSurvey | None:
    with suppress(CommandExecutionError):
        return survey.survey(etcd, directory)
    return None


def _member_at(address: str, cluster: MemberSurvey | None) -> Member | None:
    listed = cluster["members"] if cluster else None
    return next((member for member in listed or () if address in transition.addresses(member)), None)


def allow_first_start(etcd: Component, directory: str, tell: Callable[[str], Any] = str) -> Literal["found", "join", "data"]:
    """
    Prepare the first start of a member without data: it joins the existing members, or bootstraps the cluster with the others.

    To join, its previous member is removed and it is added as a learner; ``tell`` gets a line before each change. ``directory``
    is the generation that is about to start. What etcd reads only at a first start goes to a file on /run, which is removed for a
    member that has data. Raises FormulaError if the member must not start.
    """
    unclaimed = datadir.unclaimed(etcd)
    if unclaimed or datadir.has_data(etcd):
        forbid_first_start()
    if unclaimed:
        raise FormulaError(unclaimed)
    deadline = Deadline(etcd["turn"]["neighbours_timeout_s"])
    while True:
        for _ in deadline.attempts(1):
            cluster = _survey(etcd, directory)  # without an identity there is no survey, and so no bootstrap
            if datadir.has_data(etcd):
                for error in of_another(etcd, cluster):
                    raise FormulaError(error)
                return "data"
            if not (plan := plan_first_start(etcd, cluster)).transient:
                break
        if plan.refusal:
            forbid_first_start()
            raise FormulaError(plan.refusal)
        if not plan.before:
            break
        if (minion := plan.before[0].minion) not in cluster_mark.controllers(etcd):  # a deploy has removed it before
            forbid_first_start()
            raise FormulaError(
                f"etcd accepts no new member while it lists {minion}, which is neither declared nor running. Declare and start "
                f"it, or remove it: `salt-run k8s_rollout.deploy remove={shlex.quote(minion)}`"
            )
        if cluster:
            tell(str(plan.before[0]))
            make(etcd, plan.before[0], cluster, directory)
    flags = {**etcd["first_start"], "initial-cluster": plan.initial_cluster, "initial-cluster-state": plan.state}
    variables = {f"ETCD_{flag.upper().replace('-', '_')}": str(value) for flag, value in sorted(flags.items())}
    files.write(FIRST_START, systemd.environment_file(variables))
    return "found" if plan.state == "new" else "join"


def pending_change(etcd: Component, directory: str) -> How | None:
    """Return the change that awaits this controller's member in a running cluster. Raises FormulaError if it must not join."""
    if etcd["name"] != "etcd":
        return None
    if not datadir.has_data(etcd) and not first_start.forbidden(_me(etcd), cluster_mark.mark(etcd), time.time()):
        return None  # in a bootstrap, the first member responds only after this one starts; each request to it takes 6 s
    cluster = _survey(etcd, directory)
    if not cluster or cluster["members"] is None:
        return None
    if datadir.has_data(etcd):
        return next((change.how for change in _own(etcd, cluster)), None)
    plan = plan_first_start(etcd, cluster)
    if plan.refusal and not plan.transient:
        raise FormulaError(plan.refusal)
    # One that was added with a vote counts already: without it there may be no quorum, and so no lock.
    waits = any(member["learner"] and not member["started"] for member in cluster["members"])
    return "add" if waits or plan.refusal or plan.before else None


def complete(etcd: Component, tell: Callable[[str], Any]) -> None:
    """
    Make the changes that this controller's member awaits once it serves: its new address, and a learner's promotion.

    Raises FormulaError if etcd does not accept one of them in time.
    """
    done: list[MembershipChange] = []
    while (changes := _own(etcd, cluster := survey.survey(etcd))) and changes[0] not in done:
        tell(str(changes[0]))
        make(etcd, changes[0], cluster)
        done.append(changes[0])


def make(etcd: Component, change: MembershipChange, cluster: MemberSurvey, directory: str | None = None) -> None:
    """Make one change of membership, with the live identity or that in ``directory``. Raises FormulaError if etcd rejects it."""
    access = etcdctl.whole(etcd, directory)
    if change.how == "release":
        _hand_over(etcd, change, cluster, access)
    peers = f"--peer-urls={','.join(_me(etcd)['peers'])}"
    commands: dict[How, list[str]] = {
        "add": ["add", _me(etcd)["name"], "--learner", peers],
        "move": ["update", change.member, peers],
        "vote": ["promote", change.member],
        "remove": ["remove", change.member],
        "release": ["remove", change.member],
    }
    deadline, previous = Deadline(etcd["gate"]["timeout_s"] if change.how == "vote" else TIMEOUT_S), None
    for _ in deadline.attempts(1):
        try:
            etcdctl.ask(etcd, ["member", *commands[change.how]], access)
            return
        except etcdctl.EtcdError as exc:
            error = exc.reason
        if error.endswith(MADE):
            return
        position = _position(etcd) if change.how == "vote" else None
        if position != previous:  # a learner with much to copy
            deadline.restart()
        previous = position
    raise FormulaError(f"etcd: {change}, but etcd rejects that: {error}. The next run tries it again")


def forbid_first_start() -> None:
    """Remove the settings that only a member without data reads. From now on it starts with its data or not at all."""
    files.remove(FIRST_START)


def planned(etcd: Component, cluster: MemberSurvey) -> list[MembershipChange]:
    """Return the changes of membership that lead to the declared controllers; see ``transition.changes``."""
    return transition.changes(cluster_mark.controllers(etcd), cluster, bootstrap.traces(cluster_mark.mark(etcd)), etcd["replace"])


def _own(etcd: Component, cluster: MemberSurvey) -> list[MembershipChange]:
    """Return the changes that are left for this controller's member, which is there."""
    return [change for change in planned(etcd, cluster) if change.how in ("move", "vote") and change.minion == etcd["minion"]]


def _hand_over(etcd: Component, change: MembershipChange, cluster: MemberSurvey, access: etcdctl.Access) -> None:
    """Let another member lead if the one that is to leave is the leader. That may be on another controller."""
    stay = [voter["id"] for voter in cluster["members"] or [] if not voter["learner"] and voter["id"] != change.member]
    for url, response in cluster["asked"].items():
        is_leaving_leader = response.get("member") == change.member and response.get("leads")
        if is_leaving_leader and leader.transfer(etcd, etcdctl.at(access, url), stay):
            return


def _position(etcd: Component) -> tuple[int, int]:
    """Return the progress of this controller's member: in the log, and in bytes."""
    statuses = leader.own_statuses(etcd)
    return max(((status.get("raftIndex", 0), status.get("dbSize", 0)) for status in statuses.values()), default=(0, 0))


def _me(etcd: Component) -> Me:
    first = etcd["first_start"]
    return {
        "id": etcd["minion"],
        "address": etcd["address"],
        "name": etcd["settings"].get("name", etcd["minion"]),
        "controllers": cluster_mark.controllers(etcd),
        "initial_cluster": first.get("initial-cluster", ""),
        "data_dir": etcd["settings"].get("data-dir"),
        "peers": first.get("initial-advertise-peer-urls", "").split(","),
        "known": bootstrap.traces(cluster_mark.mark(etcd)),
        "blank": not disk.links(etcd["home"])["good"],
        "replace": etcd["replace"],
        "ignore": etcd["ignore"],
    }


def of_another(etcd: Component, cluster: MemberSurvey | None) -> list[str]:
    """Return a sentence, as a list, if the data here were written by another member than the one that etcd lists here."""
    if not cluster or not cluster["members"] or not datadir.has_data(etcd):
        return []
    error = faults.of_another(_me(etcd), datadir.member(etcd), cluster["members"])
    return [error] if error else []


def plan_first_start(etcd: Component, cluster: MemberSurvey | None) -> FirstStart:
    mark, has_master = cluster_mark.mark(etcd), etcd["job"].has_master
    return first_start.decide(_me(etcd), mark, cluster, time.time(), has_master=has_master, confirmed=etcd["found"])


def managed(components: Components) -> Component:
    if "etcd" not in components:
        raise FormulaError("kubernetes_controller:etcd:managed is false: restore an external etcd on its own machines.")
    return components["etcd"]
