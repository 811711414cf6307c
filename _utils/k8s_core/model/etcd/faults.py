"""
This module finds the faults of etcd's members and of their data in a ``MemberSurvey``.

Members are matched to controllers by their peer address, because a newly added member has no name until it starts.
"""

import collections
import re

from k8s_core.model.config.types import Component, Settings
from k8s_core.model.etcd import transition
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.etcd.transition import addresses
from k8s_core.model.etcd.types import Answers, Look, Me, Member, MemberResponse, MemberSurvey
from k8s_core.model.util import grouping, net

PAGE = "docs/controllers.md"
REPAIR = "`salt-run k8s_rollout.repair` does that."
DIFFER = 'Change nothing, and keep a copy of each data directory (docs/runbook-etcd.md, "etcd members are inconsistent").'
BLAMED = re.compile(r"memberID:(\d+)\s+alarm:CORRUPT")  # among the errors in a member's status


def unwell(controllers: dict[str, str], cluster: MemberSurvey) -> dict[str, str | None]:
    """Map an error for each unhealthy member to the member's minion. The errors may be transient, as after a restart."""
    if cluster["members"] is None:
        reasons = "; ".join(f"{url}: {response['reason']}" for url, response in cluster["asked"].items() if response["reason"])
        return {f"etcd: no member returns the list of members ({reasons or 'no response'}).": None}
    errors = {}
    for member in cluster["members"]:
        owner, response = _who(member, controllers), transition.heard_of(member, cluster["asked"])
        minion = _controller(member, controllers)
        if member["started"] and response is not None and not response.get("healthy"):
            errors[f"etcd: member {member['id']} of {owner} is not healthy: {response['reason'] or response['state']}."] = minion
        elif not member["started"] and minion:
            error = (
                f"etcd: member {member['id']} of {owner} was added and has not started yet. Apply kubernetes_controller there."
            )
            errors[error] = minion
    return errors | dict.fromkeys(_not_compared(cluster["asked"]))


def without_hash(responses: Answers) -> list[str]:
    """Return the URLs of the healthy members that were asked for a hash and gave none, unless a compaction is the reason."""
    if any(response.get("compacted") for response in responses.values()):
        return []
    return [url for url, response in responses.items() if response.get("healthy") and "hash" in response and not response["hash"]]


def strangers(controllers: dict[str, str], members: list[Member], known: transition.Known) -> list[str]:
    """Return a message for each member that belongs neither to a declared controller nor to a former controller."""
    return [
        f"etcd: member {member['id']} ({member['name'] or 'no name'}, {', '.join(member['peer_urls'])}) is not in "
        "kubernetes_controller:controllers and never was, but it counts for the quorum. If nobody needs it, run on a controller: "
        f"`etcdctl member remove {member['id']}` ({PAGE}). Otherwise declare it."
        for member in members
        if not transition.whose(member, controllers, known)
    ]


def of_another(me: Me, data: str | None, members: list[Member] | None) -> str | None:
    """
    Return an error if this controller's data directory was written by another member, so that etcd must not start with it.

    ``data`` is the ID of the member that wrote the data, and ``members`` is etcd's member list. Either is None if it is not
    known.
    """
    if not data or not members:
        return None
    own = [member for member in members if set(member["peer_urls"]) & set(me["peers"]) or me["address"] in addresses(member)]
    own += [member for member in members if transition.whose(member, me["controllers"], me["known"]) == me["id"]]
    if data in [member["id"] for member in own]:
        return None
    error = f"etcd: the data in {me['data_dir']} belong to member {data}, "
    if not own and transition.are_others(members, me["controllers"], me["known"]):
        return f"{error}and the members that respond ({describe(members)}) belong to no declared controller: {transition.COPY}"
    if not own:
        advice = f"move them away, and this controller joins as a new member. {REPAIR}"
        return f"{error}which etcd does not list (it has {describe(members)}): {advice}"
    listed, advice = own[0], "move them away, and it joins"
    if listed["started"]:
        advice = f"its own data are elsewhere: bring them back, or replace the member ({PAGE})"
    urls = ", ".join(listed["peer_urls"])
    return f"{error}not to this controller's member ({listed['id']}, which etcd lists at {urls}): {advice}."


def data_faults(survey: MemberSurvey) -> list[str]:
    """Return an error if the members form several clusters or hold different data, or if one has the address of another."""
    responses, looks = survey["asked"], survey.get("looks", [])
    clusters = grouping.by_key((response["cluster"], url) for url, response in responses.items() if response.get("cluster"))
    hashes = grouping.by_key((response["hash"], url) for url, response in responses.items() if response.get("hash"))
    if len(clusters) > 1:
        listed = "; ".join(f"{', '.join(urls)}: cluster {cluster}" for cluster, urls in clusters.items())
        return [f"etcd: the controllers run different clusters ({listed}): API servers return different data. {DIFFER}"]
    if len(hashes) > 1:
        listed = "; ".join(f"{', '.join(urls)}: {value}" for value, urls in hashes.items())
        return [f"etcd: the members hold different data at the same revision (hashkv, {listed}). {DIFFER}"]
    # A single sample may fall between the update of the log index and that of the data, so two must agree.
    if len(looks) > 1 and (pairs := _parted(looks[-1]) & _parted(looks[-2])):
        places = dict.fromkeys(url for pair in sorted(pairs) for url in pair)
        listed = "; ".join(f"{url}: revision {looks[-1][url]['revision']}" for url in places)
        return [f"etcd: the members applied the same log and hold different data ({listed}). {DIFFER}"]
    return _strangers(survey)


def is_open(responses: Answers, looks: list[Look]) -> bool:
    """Tell whether another sample is needed to decide if the members hold the same data."""
    hashes = {response["hash"] for response in responses.values() if response.get("hash")}
    if len(hashes) > 1 or _are_several(responses):
        return False
    parted = _parted(looks[-1])
    if len(looks) > 1 and parted & _parted(looks[-2]):
        return False
    return bool(parted or _not_compared(responses))


def moved_data(etcd: Component, before: Settings, has_data: bool, once: str) -> list[str]:
    """
    Return the errors that forbid a change of etcd's data directory or WAL directory.

    ``before`` holds the flags of the good generation, if that had data. ``has_data`` tells whether the new directory has data,
    and ``once`` is the sentence on how to override the check.
    """
    errors = []
    for flag in ("data-dir", "wal-dir") if before else ():
        old, new = before.get(flag, "none"), etcd["settings"].get(flag, "none")
        key = "kubernetes_controller:etcd:data_dir" if flag == "data-dir" else f"kubernetes_controller:etcd:settings:{flag}"
        if old != new and not has_data:
            errors.append(
                f"{key}: {new} (live: {old}): there is no data of a member at the new place, so this member would lose its data. "
                "Move them there first, one controller at a time, while etcd is stopped on that controller."
            )
        elif old != new and "identity" not in etcd["ignore"]:
            errors.append(
                f"{key}: {new} (live: {old}): only a running etcd can tell whose data are at the new place. Go on only if you "
                f"moved this member's data there while etcd was stopped. {once}"
            )
    return errors


def _are_several(responses: Answers) -> bool:
    """Tell whether the responses come from more than one etcd cluster."""
    return len({response["cluster"] for response in responses.values() if response.get("cluster")}) > 1


def _parted(look: Look) -> set[tuple[str, str]]:
    """Return the pairs of URLs whose members have the same applied index but different revisions, the higher revision first."""
    pairs = set()
    for url, first in look.items():
        for other_url, other in look.items():
            same = first["applied"] and first["applied"] == other["applied"] and first["member"] != other["member"]
            if same and first["revision"] > other["revision"]:
                pairs.add((url, other_url))
    return pairs


def _not_compared(responses: Answers) -> list[str]:
    """Return an error if healthy members could not be compared, because one has compacted beyond the revision of another."""
    compacted: list[str] = []
    behind: list[str] = []
    for url, response in responses.items():
        if response.get("healthy") and "compacted" in response:
            group = compacted if response["compacted"] else behind
            group.append(f"{url} (revision {response['revision']})")
    if not compacted or not behind or _are_several(responses):
        return []
    return [
        f"etcd: the data of the members could not be compared: {', '.join(compacted)} compacted beyond what "
        f"{', '.join(behind)} has. A member that was away catches up by itself. If this stays, they may hold different "
        f"data. {DIFFER}"
    ]


def _strangers(cluster: MemberSurvey) -> list[str]:
    """Return an error for each host where the member that responds is not the one that etcd lists."""
    listed = grouping.by_key((host, member["id"]) for member in cluster.get("members") or [] for host in addresses(member))
    errors = []
    for url, response in cluster["asked"].items():
        here = listed.get(net.host(url), [])
        if response.get("member") and here and response["member"] not in here:
            errors.append(
                f"etcd: member {response['member']} responds at {url}, but etcd lists member {', '.join(here)} there: that "
                f"machine has data of another member. Stop etcd there, move its data away, and replace the member ({PAGE})."
            )
    return errors


def _controller(member: Member, controllers: dict[str, str]) -> str | None:
    return next((minion for minion, address in controllers.items() if address in addresses(member)), None)


def _who(member: Member, controllers: dict[str, str]) -> str:
    return _controller(member, controllers) or member["name"] or ", ".join(member["peer_urls"])


def describe(members: list[Member]) -> str:
    return ", ".join(
        f"{member['name'] or 'no name yet'} ({member['id']}, {', '.join(member['peer_urls'])})" for member in members
    )


def others_have_quorum(etcd: Component, cluster: MemberSurvey) -> bool:
    """Tell whether the other members alone form a quorum and agree on their data. An alarm about the local member is ignored."""
    voters = [member for member in cluster["members"] or [] if not member["learner"]]
    responses = [transition.heard_of(member, cluster["asked"]) or {} for member in _other_voters(etcd, cluster)]
    healthy = [response for response in responses if response.get("healthy") or _is_corrupt(response)]
    agreeing = collections.Counter((response.get("cluster"), response.get("hash")) for response in healthy)
    return max(agreeing.values(), default=0) >= quorum(len(voters))


def others_agree(etcd: Component, cluster: MemberSurvey, is_hashed: bool) -> bool:
    """
    Tell whether all other members that respond hold the same data. If the survey ``is_hashed``, each must have proven that.

    etcd refuses a member that differs from any one peer, and its periodic check blames whoever differs from the leader. So its
    word counts only if none of the others can be the damaged one.
    """
    responses = [transition.heard_of(member, cluster["asked"]) or {} for member in _other_voters(etcd, cluster)]
    hashes = {response.get("hash") for response in responses if response.get("healthy") or _is_corrupt(response)}
    return len(hashes) == 1 and not (is_hashed and None in hashes)


def is_blamed(etcd: Component, cluster: MemberSurvey) -> bool:
    """Tell whether an alarm CORRUPT names this controller's member."""
    errors = [error for response in cluster["asked"].values() for error in response.get("errors", ())]
    named = {format(int(match[1]), "x") for error in errors if (match := BLAMED.search(error))}
    return any(member["id"] in named and etcd["address"] in addresses(member) for member in cluster["members"] or [])


def _other_voters(etcd: Component, cluster: MemberSurvey) -> list[Member]:
    return [member for member in cluster["members"] or [] if not member["learner"] and etcd["address"] not in addresses(member)]


def _is_corrupt(response: MemberResponse) -> bool:
    """Tell whether the alarm CORRUPT, which may be about another member, is all that is wrong with a member."""
    return {"alarm:CORRUPT" in error for error in response.get("errors", ())} == {True}
