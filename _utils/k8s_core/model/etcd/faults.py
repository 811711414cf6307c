"""
What the members of etcd should be: decisions on what ``survey`` found. Plain functions without I/O.

A controller is a member if a member has its peer address: etcd gives an added member no name before it starts.
"""

import posixpath
from collections.abc import Collection
from typing import TypedDict

from k8s_core.model import bootstrap, messages, net
from k8s_core.model.bootstrap import Mark
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.etcd import transition
from k8s_core.model.etcd.transition import Change, addresses
from k8s_core.model.etcd.types import Answers, FirstStart, Look, Me, Member, State, Survey

FOUNDING_S = 900  # members without data may found a cluster for this long after the master allowed it
STRANGE = (State.ANSWERS, State.STRANGER, State.MUTE)  # of one that may have a cluster, if no member lists the others
PAGE = "docs/controllers.md"
RESTORE = 'docs/runbook.md, "Restore etcd from a snapshot by hand"'
REPAIR = "`salt-run k8s_rollout.repair` does that."
DIFFER = 'Change nothing, and keep a copy of each data directory (docs/runbook.md, "The members of etcd differ").'
HEAL = (
    "Repair the other members first: `salt 'controller-*' k8s_health.status` says what is wrong. If so many have lost their data "
    f"that there is no quorum, restore them ({RESTORE})."
)
MAKE_PKI = "`salt-run state.orchestrate kubernetes_controller.orchestrate.pki`"
NOT_TOLD = (
    "and without a master nobody knows whether this cluster exists: no member answers, but the one that has the data may be "
    "stopped. If the cluster never existed (no controller has data of it, not even a stopped one), say so for one run on all "
    f"controllers at once: {messages.once({'found': True})}. If it exists, start etcd where the data are. If they are lost for "
    f"good, restore a snapshot ({RESTORE})."
)


class LocalData(TypedDict):
    """The data of etcd on a node where the formula has not started a member."""

    there: bool  # in the declared directory
    foreign: str | None  # another directory with data, of an etcd that the formula did not start
    runs: bool  # that etcd
    beside: list[str]  # directories with data that nothing names


def unwell(controllers: dict[str, str], cluster: Survey) -> dict[str, str | None]:
    """
    Return a sentence for each member that is not healthy now, with its minion. This may pass by itself, as after a restart.

    controllers
        {minion: address} of all that the pillar declares.
    """
    if cluster["members"] is None:
        reasons = "; ".join(f"{url}: {answer['said']}" for url, answer in cluster["asked"].items() if answer["said"])
        return {f"etcd: no member returns the list of members ({reasons or 'no answer'}).": None}
    errors = {}
    for member in cluster["members"]:
        who, answer = _who(member, controllers), transition.heard_of(member, cluster["asked"])
        minion = _controller(member, controllers)
        if member["started"] and answer is not None and not answer.get("healthy"):
            errors[f"etcd: member {member['id']} of {who} is not healthy: {answer['said'] or answer['state']}."] = minion
        elif not member["started"] and minion:
            error = f"etcd: member {member['id']} of {who} was added and has not started yet. Apply kubernetes_controller there."
            errors[error] = minion
    return errors | dict.fromkeys(_not_compared(cluster["asked"]))


def without_hash(asked: Answers) -> list[str]:
    """Return the URLs of the healthy members that were asked for a hash and gave none, unless a compaction is the reason."""
    if any(answer.get("compacted") for answer in asked.values()):
        return []
    return [url for url, answer in asked.items() if answer.get("healthy") and "hash" in answer and not answer["hash"]]


def strangers(controllers: dict[str, str], members: list[Member], known: transition.Known) -> list[str]:
    """Return a sentence for each member that neither the pillar declares nor the cluster had as a controller."""
    return [
        f"etcd: member {member['id']} ({member['name'] or 'no name'}, {', '.join(member['peer_urls'])}) is not in "
        "kubernetes_controller:controllers and never was, but it counts for the quorum. If nobody needs it, run on a controller: "
        f"`etcdctl member remove {member['id']}` ({PAGE}). Otherwise declare it."
        for member in members
        if not transition.whose(member, controllers, known)
    ]


def of_another(me: Me, data: str | None, members: list[Member] | None) -> str | None:
    """
    Return why this node's member must not start with the data that it has (a sentence), or None. Another member may have written
    them.

    data
        Id of the member that wrote the data; None if unknown.
    members
        What etcd lists (the key ``members`` of ``survey``); None if nobody could be asked.
    """
    mine = [
        member for member in members or [] if set(member["peer_urls"]) & set(me["peers"]) or me["address"] in addresses(member)
    ]
    mine += [member for member in members or [] if transition.whose(member, me["controllers"], me["known"]) == me["id"]]
    if not data or not members or data in [member["id"] for member in mine]:
        return None
    what = f"etcd: the data in {me['data_dir']} belong to member {data}, "
    if not mine and transition.are_others(members, me["controllers"], me["known"]):
        return f"{what}and the members that answer ({_list(members)}) to no declared controller: {transition.COPY}"
    if not mine:
        way = f"move them away, and this node joins as a new member. {REPAIR}"
        return f"{what}which etcd does not list (it has {_list(members)}): {way}"
    listed = mine[0]
    way = (
        "move them away, and it joins"
        if not listed["started"]
        else f"its own data are elsewhere: bring them back, or replace the member ({PAGE})"
    )
    return f"{what}not to this node's ({listed['id']}, which etcd lists at {', '.join(listed['peer_urls'])}): {way}."


def data_faults(survey: Survey) -> list[str]:
    """
    Return a list with a sentence if the members that answer are several clusters or hold different data, or if one answers at
    the address of another.
    """
    clusters: dict[str, list[str]] = {}
    hashes: dict[str, list[str]] = {}
    looks = survey.get("looks", [])
    for url, answer in survey["asked"].items():
        if answer.get("cluster"):
            clusters.setdefault(answer["cluster"], []).append(url)
        if digest := answer.get("hash"):
            hashes.setdefault(digest, []).append(url)
    if len(clusters) > 1:
        listed = "; ".join(f"{', '.join(urls)}: cluster {cluster}" for cluster, urls in clusters.items())
        return [f"etcd: the controllers run different clusters ({listed}): API servers answer with different data. {DIFFER}"]
    if len(hashes) > 1:
        listed = "; ".join(f"{', '.join(urls)}: {value}" for value, urls in hashes.items())
        return [f"etcd: the members hold different data at the same revision (hashkv, {listed}). {DIFFER}"]
    if len(looks) > 1 and (pairs := _parted(looks[-1]) & _parted(looks[-2])):  # one look may fall between log and data
        places = dict.fromkeys(url for pair in sorted(pairs) for url in pair)
        listed = "; ".join(f"{url}: revision {looks[-1][url]['revision']}" for url in places)
        return [f"etcd: the members applied the same log and hold different data ({listed}). {DIFFER}"]
    return _strangers(survey)


def is_open(asked: Answers, looks: list[Look]) -> bool:
    """Tell whether it takes one more look to decide if the members hold the same data."""
    hashes = {answer["hash"] for answer in asked.values() if answer.get("hash")}
    if len(hashes) > 1 or _are_several(asked):
        return False
    parted = _parted(looks[-1])
    if len(looks) > 1 and parted & _parted(looks[-2]):
        return False
    return bool(parted or _not_compared(asked))


def quorum_faults(cluster: Survey, mine: Collection[str]) -> list[str]:
    """
    Return why this node's member must not be interrupted (list of sentences): etcd would lose its quorum.

    mine
        Ids of this node's members: one, or none.

    If all voters are healthy, one of them may restart; with one or two voters this interrupts etcd in any case. Otherwise a
    quorum must be left without this member.
    """
    voters = [member for member in cluster["members"] or [] if not member["learner"]]
    others = [(member, transition.heard_of(member, cluster["asked"]) or {}) for member in voters if member["id"] not in mine]
    unwell = [
        f"{member['name'] or member['id']} ({answer.get('said') or 'no answer'})"
        for member, answer in others
        if not answer.get("healthy")
    ]
    left, quorum = len(voters) - len(unwell) - 1, len(voters) // 2 + 1
    if not unwell or left >= quorum or len(others) == len(voters):
        return []
    return [
        f"etcd has {len(voters)} voting members, and not all are healthy: {', '.join(unwell)}. Without this one, {left} would be "
        f"left, and {quorum} are needed"
    ]


def unclaimed(declared: str, data: LocalData, adopt: bool) -> str | None:
    """
    Return why no cluster is founded here (a sentence), or None. There may be data of a member that this formula did not create.
    """
    if data["foreign"] and (data["runs"] or not data["there"]):
        places = [data["foreign"]]
    elif data["there"]:
        places = [] if adopt else [declared]
    else:
        places = data["beside"]
    if not places:
        return None
    return (
        f"etcd: data of a member that this formula did not create are in {', '.join(places)}. If they belong to this cluster, "
        f"declare kubernetes_controller:etcd:data_dir: {places[0]}, and for one run kubernetes_controller:rollout:adopt: true. "
        f"Otherwise move them out of {posixpath.dirname(declared)}, or choose a data_dir in a directory of its own."
    )


def first_start(
    me: Me, mark: Mark, cluster: Survey | None, now: float, has_master: bool = True, told: bool = False
) -> FirstStart:
    """
    Decide how a member without data may start.

    mark
        What is known of the cluster (``cluster_mark.mark``); {} for nothing.
    cluster
        What ``survey`` returned, or None if nobody could be asked.
    now
        Seconds since the epoch.
    has_master
        False: there is no master and so no mark; only the other declared controllers are asked.
    told
        Whether the operator said that there is no cluster yet (``rollout:found``). This counts only without a master.

    Returns ``refusal`` (a sentence, or None), ``state`` (``new`` or ``existing``), ``initial_cluster``, and ``before``: the
    changes of membership that must be made first. Make the first one, and ask again. ``transient`` is True if the refusal may
    pass by itself.
    """
    if cluster is not None and cluster["members"] is not None:
        return _join(me, cluster)
    if has_master:
        forbidden, founders = founding_forbidden(me, mark, now), mark.get("controllers", [])
    else:
        forbidden, founders = None if told else NOT_TOLD, list(me["controllers"])
    why = _exists(me, mark, cluster) or forbidden or _may_exist(me, founders, cluster)
    if why:
        return FirstStart(f"{me['id']} has no data in {me['data_dir']}, {why}")
    return FirstStart(state="new", initial_cluster=me["initial_cluster"])


def moved_data(etcd: Component, before: Settings, has_data: bool, once: str) -> list[str]:
    """
    Return why etcd's declared data directory must not be used (list of sentences).

    before
        Flags of the good generation, which had data; {} for none.
    """
    errors = []
    for flag in ("data-dir", "wal-dir") if before else ():
        old, new = before.get(flag, "none"), etcd["settings"].get(flag, "none")
        key = "kubernetes_controller:etcd:data_dir" if flag == "data-dir" else f"kubernetes_controller:etcd:settings:{flag}"
        if old != new and not has_data:
            errors.append(
                f"{key}: {new} (live: {old}): there is no data of a member at the new place, so this member would lose its data. "
                "Move them there first, node by node, while etcd is stopped on that node."
            )
        elif old != new and "identity" not in etcd["ignore"]:
            errors.append(
                f"{key}: {new} (live: {old}): only a running etcd can tell whose data are at the new place. Go on only if you "
                f"moved this member's data there while etcd was stopped. {once}"
            )
    return errors


def _are_several(asked: Answers) -> bool:
    """Tell whether the members that answer are of several clusters."""
    return len({answer["cluster"] for answer in asked.values() if answer.get("cluster")}) > 1


def _parted(look: Look) -> set[tuple[str, str]]:
    """Return the pairs of URLs whose members have applied the same log, the first of them with more data."""
    pairs = set()
    for url, first in look.items():
        for other_url, other in look.items():
            same = first["applied"] and first["applied"] == other["applied"] and first["member"] != other["member"]
            if same and first["revision"] > other["revision"]:
                pairs.add((url, other_url))
    return pairs


def _not_compared(asked: Answers) -> list[str]:
    """Return a list with a sentence if healthy members could not be compared: one lacks what another has compacted away."""
    listed: dict[bool, list[str]] = {True: [], False: []}
    for url, answer in asked.items():
        if answer.get("healthy") and "compacted" in answer:
            listed[answer["compacted"]].append(f"{url} (revision {answer['revision']})")
    if not listed[True] or not listed[False] or _are_several(asked):
        return []
    return [
        f"etcd: the data of the members could not be compared: {', '.join(listed[True])} compacted beyond what "
        f"{', '.join(listed[False])} has. A member that was away catches up by itself. If this stays, they may hold different "
        f"data. {DIFFER}"
    ]


def _strangers(cluster: Survey) -> list[str]:
    """Return a sentence for each host where the member that answers is not the one that etcd lists."""
    listed: dict[str | None, list[str]] = {}
    errors = []
    for member in cluster.get("members") or []:
        for host in addresses(member):
            listed.setdefault(host, []).append(member["id"])
    for url, answer in cluster["asked"].items():
        here = listed.get(net.host(url), [])
        if answer.get("member") and here and answer["member"] not in here:
            errors.append(
                f"etcd: member {answer['member']} answers at {url}, but etcd lists member {', '.join(here)} there: that machine "
                f"has data of another member. Stop etcd there, move its data away, and replace the member ({PAGE})."
            )
    return errors


def _exists(me: Me, mark: Mark, cluster: Survey | None) -> str | None:
    """Return why nothing is founded in the place of a cluster that is known to exist, in words that go on after a comma."""
    if mark.get("state") != bootstrap.FOUNDED:
        return None
    return (
        f"but this cluster exists (since {mark.get('since', '?')}), and no member that has its data "
        f"answers{_silence(_others(me), cluster)}. If the directory is a mount that is missing, mount it. Otherwise start etcd "
        f"on the other controllers first. If their data are lost for good, restore a snapshot ({RESTORE}). An empty cluster "
        "never replaces one that exists."
    )


def founding_forbidden(me: Me, mark: Mark, now: float) -> str | None:
    """Return why the master does not allow this node to found a cluster at this moment, in words that go on after a comma."""
    founders = mark.get("controllers", [])
    if mark.get("state") != bootstrap.FOUNDING:
        return (
            "and the master has not said whether this cluster exists (pillar kubernetes_controller_pki:cluster.json). On the "
            f"master, run {MAKE_PKI}. Then run this again."
        )
    if me["id"] not in founders:
        return (
            f"and the cluster is being founded by {', '.join(founders)} without it. Run `salt-run k8s_rollout.deploy`, which "
            "asks all controllers first."
        )
    if abs(now - mark.get("at", 0)) > FOUNDING_S:
        return (
            f"and its clock is more than {FOUNDING_S // 60} minutes off the time at which the master allowed the cluster to be "
            f"founded ({mark.get('since', '?')}), so the cluster may exist by now. If the clocks of master and node differ, "
            f"correct them. On the master, run {MAKE_PKI}, which asks all controllers. Then run this again."
        )
    return None


def _may_exist(me: Me, founders: Collection[str], cluster: Survey | None) -> str | None:
    """Return what speaks for a cluster that exists and cannot be asked, in words that go on after a comma."""
    strange = {
        minion: address
        for minion, address in me["controllers"].items()
        if (state := _state(address, cluster)) in STRANGE or state == State.WAITS and minion not in founders
    }
    if strange:
        return (
            f"and something on {', '.join(strange)} listens on etcd's port but does not answer this "
            f"node{_silence(strange, cluster)}. It may be a cluster that exists, so no other one is founded. If it is this one, "
            "declare the CAs that it trusts (kubernetes_controller:pki), and adopt it (docs/adopt.md). "
            "Otherwise stop it, and move its data away."
        )
    others = _others(me)
    silent = [minion for minion, address in others.items() if _state(address, cluster) not in (State.REFUSES, State.WAITS)]
    if silent:
        return (
            f"and {', '.join(silent)} cannot be reached{_silence(others, cluster)}, so nobody knows whether this cluster exists. "
            "A cluster is founded only while all its controllers answer. Start them, or remove those that were never part of it "
            "from kubernetes_controller:controllers."
        )
    return None


def _others(me: Me) -> dict[str, str]:
    return {minion: address for minion, address in me["controllers"].items() if minion != me["id"]}


def _join(me: Me, cluster: Survey) -> FirstStart:
    """Decide what has to change before this node's member can join a cluster that answers, and as which member it starts."""
    members, nothing = cluster["members"] or [], f"{me['id']} has no data in {me['data_dir']}"
    if "members" not in me["ignore"] and transition.are_others(members, me["controllers"], me["known"]):
        error = f"{nothing}, and the members that answer ({_list(members)}) belong to no declared controller: {transition.COPY}"
        return FirstStart(f"{error} {messages.override('members')}")
    lost = [*me["replace"], me["id"]] if me["blank"] else me["replace"]
    steps = transition.changes(me["controllers"], cluster, me["known"], lost)
    mine = next((step for step in steps if step.how == "add" and step.minion == me["id"]), None)
    if mine is None:
        listed = next(member for member in members if transition.whose(member, me["controllers"], me["known"]) == me["id"])
        if not transition.is_gone(listed, cluster["asked"]):
            return FirstStart(f"{nothing}, but etcd lists it as member {listed['id']}, which answers: it runs somewhere else.")
        once = messages.override({"replace": [me["id"]]})
        return FirstStart(
            f"{nothing}, but this cluster exists, and etcd lists it as member {listed['id']}, which had data. If the directory "
            f"is a mount that is missing, mount it. If the data are lost for good, replace the member. {once}"
        )
    if mine.member:
        name = {mine.member: me["name"]}
        pairs = [
            f"{name.get(member['id']) or member['name'] or member['id']}={url}"
            for member in members
            for url in member["peer_urls"]
        ]
        return FirstStart(state="existing", initial_cluster=",".join(pairs))
    before = [*filter(None, map(_cleared, steps)), mine]  # etcd takes one learner at a time
    why = transition.hindrance(before[0], cluster)
    if why:
        error = f"{nothing}, but this cluster exists, and another change of its members must wait ({before[0]}): {why}. {HEAL}"
        return FirstStart(error, transient=True)
    return FirstStart(state="existing", before=before)


def _cleared(step: Change) -> Change | None:
    """Return the step for another controller's member that must come before one joins, or None."""
    if step.how == "add" and step.member:
        return step._replace(how="remove")
    return step if step.how in ("remove", "vote") else None


def _silence(others: dict[str, str], cluster: Survey | None) -> str:
    """Return the answers of those that were asked, in brackets, or ""."""
    asked = (cluster or {"asked": {}})["asked"]
    reasons = [
        f"{minion}: {answer['said'] or answer['state']}"
        for minion, address in others.items()
        for url, answer in asked.items()
        if net.host(url) == address
    ]
    return f" ({'; '.join(reasons)})" if reasons else ""


def _state(address: str, cluster: Survey | None) -> State | None:
    asked = (cluster or {"asked": {}})["asked"]
    return next((answer["state"] for url, answer in asked.items() if net.host(url) == address), None)


def _controller(member: Member, controllers: dict[str, str]) -> str | None:
    """Return the minion to which a member belongs, or None."""
    return next((minion for minion, address in controllers.items() if address in addresses(member)), None)


def _who(member: Member, controllers: dict[str, str]) -> str:
    return _controller(member, controllers) or member["name"] or ", ".join(member["peer_urls"])


def _list(members: list[Member]) -> str:
    return ", ".join(
        f"{member['name'] or 'no name yet'} ({member['id']}, {', '.join(member['peer_urls'])})" for member in members
    )
