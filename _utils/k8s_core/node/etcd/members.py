"""
The members of a managed etcd, as etcd itself lists them, and how a member without data starts.

``row`` is etcd's row of the configuration's ``components`` everywhere.
"""

import os
import time
from collections.abc import Callable, Collection, Mapping
from typing import Any, Literal, NamedTuple

from salt.exceptions import CommandExecutionError

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model import bootstrap, causes, messages
from k8s_core.model.config import components
from k8s_core.model.config.types import Component
from k8s_core.model.etcd import faults, transition
from k8s_core.model.etcd.transition import Change, How
from k8s_core.model.etcd.types import Answers, FirstStart, Me, State, Survey
from k8s_core.model.formats import systemd
from k8s_core.model.status import MemberStatus
from k8s_core.node.clients import etcdctl
from k8s_core.node.etcd import datadir, quota, survey
from k8s_core.node.generation import cluster_mark, disk
from k8s_core.system import files, pillar
from k8s_core.system.loader import __opts__
from k8s_core.system.pki import expiry

# Read by systemd at the first start of a member only, and gone after a reboot.
FIRST_START = components.FIRST_START_FILE
PENDING = "`salt-run k8s_rollout.deploy` does that."
MOVE = 'docs/controllers.md, "Move a controller to another address"'
TIMEOUT_S = 60  # etcd takes no change of its members before all of them have been connected for 5 s
# What etcd says of a change that an earlier try made, whose answer was lost.
MADE = ("member not found", "can only promote a learner member", "Peer URLs already exists")


class Faults(NamedTuple):
    """What is wrong with the members of etcd."""

    persistent: list[str]  # somebody must act: members that are not declared, do not vote, or hold other data
    transient: list[str]  # may pass by itself: members that do not answer
    needs: Mapping[str, str] = {}  # by fault, the service whose failure would explain it; see ``causes``
    unknown: str = ""  # why their data could not be compared


def problems(etcd: Component, timeout_s: float = 0, scan: bool = True) -> Faults:
    """
    Return the faults of the members. One may be silent for ``timeout_s``, as another controller may be restarting its own. See
    ``survey.survey`` for ``scan``.
    """
    if not disk.links(etcd["home"])["live"]:
        return Faults([], [])
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            cluster = survey.survey(etcd, hashes=True, scan=scan)
        except CommandExecutionError as exc:
            return Faults([], [f"etcd: the members could not be asked: {exc}."])
        faults = _faults(etcd, cluster)
        if faults.persistent or not faults.transient or time.monotonic() >= deadline:
            return faults
        time.sleep(1)


def external_problems(component: Component) -> Faults:
    """The only fault is that the servers of an external etcd, which the live API server asks, are of several clusters."""
    try:
        access = etcdctl.environment(component)
    except CommandExecutionError as exc:
        log_ignored(exc)
        return Faults([], [])  # no API server is live, which other checks report
    urls = etcdctl.servers(access)
    reachable = [url for url in urls if len(urls) > 1 and etcdctl.reach(url)["state"] == State.ANSWERS]
    if len(reachable) < 2:
        return Faults([], [])
    statuses = survey.statuses(component, access, reachable)
    asked: Answers = {url: {"cluster": format(status["header"]["cluster_id"], "x")} for url, status in statuses.items()}
    silent = ", ".join(url for url in reachable if url not in statuses and not _denies_status(component, etcdctl.at(access, url)))
    return Faults(faults.data_faults({"members": None, "asked": asked}), [], {}, silent and f"no status from {silent}")


def status(name: str = "etcd") -> dict[str, Any]:
    """Return the members as etcd lists them, and what is not in order; see ``k8s_etcd.members``."""
    cfg = pillar.valid(fresh=True)
    if name not in cfg["components"]:
        raise FormulaError("kubernetes_controller:etcd:managed is false, so the members of etcd are not the formula's.")
    etcd = cfg["components"][name]
    cluster = survey.survey(etcd, hashes=True)
    faults = _faults(etcd, cluster)
    return {"members": cluster["members"], "faults": faults.persistent + faults.transient}


def refusals(etcd: Component, directory: str | None = None) -> list[str]:
    """
    Return why etcd must not be changed on this node now (list of sentences): this member would lose its data, or the members
    are not those that the pillar declares.

    A member that does not answer is no reason (the restart lock counts those), nor is a change of ``controllers``, which a
    rollout makes. If no member can be asked there is nothing to compare.
    """
    cluster, has_data, once = None, datadir.has_data(etcd), messages.override
    good = disk.flags(etcd["home"], link="good")
    unclaimed = datadir.unclaimed(etcd)
    errors = faults.moved_data(etcd, good, has_data, once("identity")) + ([unclaimed] if unclaimed else [])
    with suppress(CommandExecutionError):
        cluster = survey.survey(etcd, directory, hashes=bool(good))
    refusal = None if has_data or errors else _first_start(etcd, cluster).refusal
    errors += [refusal] if refusal else []
    errors += of_another(etcd, cluster) or _parted(etcd, has_data)
    if cluster is None:
        return errors
    errors += faults.data_faults(cluster)
    if cluster["members"] is not None and "members" not in etcd["ignore"]:
        known = bootstrap.traces(cluster_mark.mark(etcd))
        errors += [f"{error} {once('members')}" for error in faults.strangers(_controllers(etcd), cluster["members"], known)]
    return errors


def standing(known: transition.Known, lost: Collection[str]) -> MemberStatus:
    """
    Return, for the master, whether this node's member leads (``leads``) or knows no leader (``isolated``), whether etcd is
    full (``full``), whether a certificate that the member runs with has ended (``ended``), and the changes of membership
    that lead to the declared controllers (``changes``: list of dicts with ``how``, ``minion``, and ``said`` for the operator).

    known, lost
        See ``transition.changes``. The pillar that a minion keeps may have an older mark than the master.
    """
    etcd, changes = pillar.components().get("etcd"), []
    ending = expiry.ends(os.path.join(etcd["home"], "live"), within_days=0) if etcd else {}
    ended = any(expiry.days_left(facts) is not None for facts in ending.values())
    if not etcd or ended:  # nobody would answer
        return {"leads": False, "full": False, "ended": ended, "changes": []}
    with suppress(CommandExecutionError):
        changes = transition.changes(_controllers(etcd), survey.survey(etcd), known, lost)
    return {
        "leads": (leads := etcdctl.leads(etcd)),
        "isolated": not leads and etcdctl.is_isolated(etcd),
        "full": any(usage.full for usage in quota.ask(etcd)),
        "ended": False,
        "changes": [{"how": change.how, "minion": change.minion, "said": str(change)} for change in changes],
    }


def ids(etcd: Component) -> dict[str, str]:
    """Return the ids of the members of declared controllers: {minion: id (hex)}; {} if that cannot be asked."""
    addresses, listed = transition.addresses, []
    with suppress(CommandExecutionError):
        listed = survey.survey(etcd)["members"] or []
    by_minion = {
        minion: [member["id"] for member in listed if where in addresses(member)] for minion, where in _controllers(etcd).items()
    }
    return {minion: members[0] for minion, members in by_minion.items() if members}


def own_peers(etcd: Component) -> list[str]:
    """Return the peer URLs by which the other members know this node's; [] if that cannot be asked."""
    with suppress(CommandExecutionError):
        for member in survey.survey(etcd)["members"] or []:
            if etcd["address"] in transition.addresses(member):
                return member["peer_urls"]
    return []


def quorum_refusals(etcd: Component, directory: str | None = None) -> list[str]:
    """
    Return why this node's member must not be interrupted now (list of sentences): etcd would lose its quorum, by the members
    that it really has.
    """
    cluster = survey.survey(etcd, directory)
    if cluster["members"] is None:
        return []  # the neighbours say why
    controllers, known = _controllers(etcd), bootstrap.traces(cluster_mark.mark(etcd))
    mine = [member["id"] for member in cluster["members"] if transition.whose(member, controllers, known) == etcd["minion"]]
    return faults.quorum_faults(cluster, mine)


def allow_first_start(etcd: Component, directory: str, tell: Callable[[str], Any] = str) -> Literal["found", "join", "data"]:
    """
    Prepare the first start of a member without data: it joins the existing members, or founds the cluster with all others.

    What has to change before it can join is changed: a member that it had is removed, and it is added as a learner.

    directory
        Its generation that is about to start.
    tell
        Is called with a line for the operator before each change of membership (default: nobody is told).

    Writes what etcd reads at a first start only to a file on /run, and removes that file for a member that has data.
    Returns ``found``, ``join`` or ``data``. Raises FormulaError if the member must not start.
    """
    unclaimed = datadir.unclaimed(etcd)
    if unclaimed or datadir.has_data(etcd):
        forbid_first_start()
    if unclaimed:
        raise FormulaError(unclaimed)
    plan, deadline = None, time.monotonic() + etcd["turn"]["neighbours_timeout_s"]
    while plan is None or plan.before or plan.transient:
        cluster = None
        with suppress(CommandExecutionError):  # without an identity nobody can be asked, and then nothing is founded
            cluster = survey.survey(etcd, directory)
        if datadir.has_data(etcd):
            for error in of_another(etcd, cluster):
                raise FormulaError(error)
            return "data"
        plan = _first_start(etcd, cluster)
        if plan.transient and time.monotonic() < deadline:
            time.sleep(1)
            continue
        if plan.refusal:
            forbid_first_start()
            raise FormulaError(plan.refusal)
        if cluster and plan.before:
            tell(str(plan.before[0]))
            make(etcd, plan.before[0], cluster, directory)
    flags = {**etcd["first_start"], "initial-cluster": plan.initial_cluster, "initial-cluster-state": plan.state}
    variables = {f"ETCD_{flag.upper().replace('-', '_')}": str(value) for flag, value in sorted(flags.items())}
    files.write(FIRST_START, systemd.environment_file(variables))
    return "found" if plan.state == "new" else "join"


def pending_change(etcd: Component, directory: str) -> How | None:
    """
    Return what is to come for this node's member in a cluster that answers: ``add`` (it joins), ``vote``, ``move``, or None.

    Raises FormulaError if it must not join.
    """
    if etcd["name"] != "etcd":
        return None
    if not datadir.has_data(etcd) and not faults.founding_forbidden(_me(etcd), cluster_mark.mark(etcd), time.time()):
        return None  # a founder that started first has no answer before this one starts, and each question to it takes 6 s
    try:
        cluster = survey.survey(etcd, directory)
    except CommandExecutionError as exc:
        log_ignored(exc)
        return None
    if cluster["members"] is None:
        return None
    if datadir.has_data(etcd):
        return next((change.how for change in _own(etcd, cluster)), None)
    plan = _first_start(etcd, cluster)
    if plan.refusal and not plan.transient:
        raise FormulaError(plan.refusal)
    # One that was added with a vote counts already: without it there may be no quorum, and so no lock.
    waits = any(member["learner"] and not member["started"] for member in cluster["members"])
    return "add" if waits or plan.refusal or plan.before else None


def complete(etcd: Component, tell: Callable[[str], Any]) -> list[Change]:
    """
    Make the changes of membership that this node's member waits for since it serves, and return them: the others learn its new
    address, and a learner gets its vote as soon as it has caught up.

    Raises FormulaError if etcd does not take one of them in time.
    """
    done: list[Change] = []
    while (changes := _own(etcd, cluster := survey.survey(etcd))) and changes[0] not in done:
        tell(str(changes[0]))
        make(etcd, changes[0], cluster)
        done.append(changes[0])
    return done


def make(etcd: Component, change: Change, cluster: Survey, directory: str | None = None) -> None:
    """
    Make one change of membership; raise FormulaError if etcd does not take it. Without a ``directory`` the live identity is used.
    """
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
    timeout_s = etcd["gate"]["timeout_s"] if change.how == "vote" else TIMEOUT_S
    deadline, stood = time.monotonic() + timeout_s, None
    while True:
        try:
            etcdctl.ask(etcd, ["member", *commands[change.how]], access)
            return
        except CommandExecutionError as exc:
            log_ignored(exc)
            error = str(exc)
        if error.endswith(MADE):
            return
        stands = _position(etcd) if change.how == "vote" else None
        if stands != stood:  # a learner with much to copy
            deadline, stood = time.monotonic() + timeout_s, stands
        if time.monotonic() > deadline:
            raise FormulaError(f"etcd: {change}, and etcd does not take that: {error}. The next run tries it again")
        time.sleep(1)


def forbid_first_start() -> None:
    """Remove the settings that only a member without data reads. From now on it starts with its data or not at all."""
    with suppress(FileNotFoundError):
        os.unlink(FIRST_START)


def planned(etcd: Component, cluster: Survey) -> list[Change]:
    """Return the changes of membership that lead to the declared controllers; see ``transition.changes``."""
    return transition.changes(_controllers(etcd), cluster, bootstrap.traces(cluster_mark.mark(etcd)), etcd["replace"])


def _own(etcd: Component, cluster: Survey) -> list[Change]:
    """Return the changes that are left for this node's member, which is there."""
    return [change for change in planned(etcd, cluster) if change.how in ("move", "vote") and change.minion == etcd["minion"]]


def _hand_over(etcd: Component, change: Change, cluster: Survey, access: etcdctl.Access) -> None:
    """If the member that is to leave is the leader, let another one lead. It may be on another node."""
    leader = next(
        (url for url, answer in cluster["asked"].items() if answer.get("member") == change.member and answer.get("leads")), None
    )
    stay = [voter["id"] for voter in cluster["members"] or [] if not voter["learner"] and voter["id"] != change.member]
    for member in stay if leader else ():
        with suppress(CommandExecutionError):
            etcdctl.ask(etcd, ["move-leader", member], etcdctl.at(access, str(leader)))
            return


def _position(etcd: Component) -> tuple[int, int]:
    """Return the progress of this node's member: in the log, and in bytes."""
    access = etcdctl.environment(etcd)
    statuses = survey.statuses(etcd, access)
    return max(((status.get("raftIndex", 0), status.get("dbSize", 0)) for status in statuses.values()), default=(0, 0))


def _me(etcd: Component) -> Me:
    """Return what ``membership`` has to know of this node."""
    first = etcd["first_start"]
    return {
        "id": etcd["minion"],
        "address": etcd["address"],
        "name": etcd["settings"].get("name", etcd["minion"]),
        "controllers": _controllers(etcd),
        "initial_cluster": first.get("initial-cluster", ""),
        "data_dir": etcd["settings"].get("data-dir"),
        "peers": first.get("initial-advertise-peer-urls", "").split(","),
        "known": bootstrap.traces(cluster_mark.mark(etcd)),
        "blank": not disk.links(etcd["home"])["good"],
        "replace": etcd["replace"],
        "ignore": etcd["ignore"],
    }


def of_another(etcd: Component, cluster: Survey | None) -> list[str]:
    """Return a sentence, as a list, if the data here were written by another member than the one that etcd lists here."""
    if not cluster or not cluster["members"] or not datadir.has_data(etcd):
        return []
    error = faults.of_another(_me(etcd), datadir.member(etcd), cluster["members"])
    return [error] if error else []


def _parted(etcd: Component, has_data: bool) -> list[str]:
    """Return a sentence, as a list, if the members cannot find each other any more, as all have new addresses at once."""
    known = (cluster_mark.mark(etcd).get("members") or {}).get(etcd["minion"])
    if not has_data or not cluster_mark.all_moved(etcd) or datadir.member(etcd) != known:  # restored data know the new addresses
        return []
    with suppress(CommandExecutionError):  # machines may have the former addresses, too, and then move one by one
        if any(answer.get("healthy") for answer in survey.survey(etcd)["asked"].values()):
            return []
    return [
        "etcd: all controllers have new addresses, no member serves, and each knows only the former addresses of the others, so "
        "they would not find each other. Give all of them the data of one, which tells them the new addresses: "
        f"`salt-run k8s_rollout.restore from={etcd['minion']}` ({MOVE})."
    ]


def _first_start(etcd: Component, cluster: Survey | None) -> FirstStart:
    mark = cluster_mark.mark(etcd)
    remote = __opts__.get("file_client") == "remote"
    return faults.first_start(_me(etcd), mark, cluster, time.time(), has_master=remote, told=etcd["found"])


def _faults(etcd: Component, cluster: Survey) -> Faults:
    controllers = _controllers(etcd)
    persistent, unwell = faults.data_faults(cluster), faults.unwell(controllers, cluster)
    transient, needs = list(unwell), dict.fromkeys(persistent, causes.SAME_DATA)
    needs |= {fault: causes.at(causes.ETCD, minion) if minion else causes.READS for fault, minion in unwell.items()}
    known = bootstrap.traces(cluster_mark.mark(etcd))
    if cluster["members"] is not None:
        persistent += faults.strangers(controllers, cluster["members"], known)
    for change in transition.changes(controllers, cluster, known):
        if not (change.how == "add" and change.member):  # which ``unwell`` reports
            message = f"etcd: {change}. {PENDING}"
            (transient if change.how in ("add", "vote") else persistent).append(message)
            needs[message] = causes.at(causes.ETCD, change.minion)
    unhashed = ", ".join(faults.without_hash(cluster["asked"]))
    return Faults(persistent, transient, needs, unhashed and f"no hash of the data from {unhashed}")


def _denies_status(etcd: Component, access: etcdctl.Access) -> bool:
    """The owner of an external etcd need not grant that. Then the check does not apply."""
    try:
        etcdctl.status(etcd, access)
    except (CommandExecutionError, KeyError, ValueError) as exc:
        return isinstance(exc, etcdctl.PermissionDenied)
    return False


def _controllers(etcd: Component) -> dict[str, str]:
    return {etcd["minion"]: etcd["address"], **etcd["neighbours"]}
