"""
What the members of etcd should be: decisions on what ``survey`` found. Plain functions without I/O.

A controller is a member if a member has its peer address: etcd gives an added member no name before it starts.
"""

import collections

from k8s_core.model import net
from k8s_core.model.config.types import Component, Settings
from k8s_core.model.etcd import transition
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.etcd.transition import addresses
from k8s_core.model.etcd.types import Answer, Answers, Look, Me, Member, Survey

PAGE = "docs/controllers.md"
REPAIR = "`salt-run k8s_rollout.repair` does that."
DIFFER = 'Change nothing, and keep a copy of each data directory (docs/runbook.md, "The members of etcd differ").'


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
        return f"{what}and the members that answer ({describe(members)}) to no declared controller: {transition.COPY}"
    if not mine:
        way = f"move them away, and this node joins as a new member. {REPAIR}"
        return f"{what}which etcd does not list (it has {describe(members)}): {way}"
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


def _controller(member: Member, controllers: dict[str, str]) -> str | None:
    """Return the minion to which a member belongs, or None."""
    return next((minion for minion, address in controllers.items() if address in addresses(member)), None)


def _who(member: Member, controllers: dict[str, str]) -> str:
    return _controller(member, controllers) or member["name"] or ", ".join(member["peer_urls"])


def describe(members: list[Member]) -> str:
    return ", ".join(
        f"{member['name'] or 'no name yet'} ({member['id']}, {', '.join(member['peer_urls'])})" for member in members
    )


def others_have_quorum(etcd: Component, cluster: Survey) -> bool:
    """Tell whether the other members alone are a quorum, and agree on their data. An alarm about this one does not count."""
    voters = [member for member in cluster["members"] or [] if not member["learner"]]
    others = [member for member in voters if etcd["address"] not in transition.addresses(member)]
    answers = [transition.heard_of(member, cluster["asked"]) or {} for member in others]
    healthy = [answer for answer in answers if answer.get("healthy") or _is_corrupt(answer)]
    agreeing = collections.Counter((answer.get("cluster"), answer.get("hash")) for answer in healthy)
    return max(agreeing.values(), default=0) >= quorum(len(voters))


def _is_corrupt(answer: Answer) -> bool:
    """Tell whether the alarm CORRUPT, which may be about another member, is all that is wrong with a member."""
    return {"alarm:CORRUPT" in error for error in answer.get("errors", ())} == {True}
