"""
This module plans the changes, one at a time, that lead from etcd's present members to the declared members.

A member that is neither in the pillar nor in the cluster mark is called a stranger, and is left alone.
"""

from collections.abc import Collection, Mapping
from typing import Literal, NamedTuple

from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.etcd.types import Answers, Member, MemberResponse, MemberSurvey, State
from k8s_core.model.util import net

GONE = (State.REFUSES, State.SILENT)  # nothing listens on the port. Anything that does listen may be a slow member.
Known = Mapping[str, Collection[str]]  # the controllers that the cluster had: addresses, and ids of members, by minion
How = Literal["remove", "move", "vote", "add", "release"]
COPY = (
    "this may be a copy of a cluster that is still running. To make it a cluster of its own: "
    "`salt-run k8s_rollout.restore FILE`. To replace all controllers of one cluster, leave one of them declared until the "
    "others have joined."
)


class MembershipChange(NamedTuple):
    """
    Describes a change of membership. ``str`` gives its message, such as ``controller-4 has to join (it is declared)``.

    ``remove`` removes a member that does not respond, and ``release`` removes a member that responds but is no longer needed.
    ``move`` updates a member's peer address, and ``vote`` makes a learner a voting member.
    """

    how: How
    minion: str
    member: str  # the member's ID; "" if it has not been added yet
    reason: str

    def __str__(self) -> str:
        actions = {
            "add": f"{self.minion} has to join",
            "move": f"member {self.member} of {self.minion} has to move",
            "vote": f"learner {self.member} of {self.minion} has to be promoted",
        }
        return f"{actions.get(self.how, f'member {self.member} of {self.minion} has to leave')} ({self.reason})"


def changes(
    controllers: Mapping[str, str], survey: MemberSurvey, known: Known, lost: Collection[str] = ()
) -> list[MembershipChange]:
    """
    Return the changes that lead from the members to the declared ``controllers`` (addresses by minion), in order.

    The members of the ``lost`` minions have lost their data for good, and are replaced. Members that do not respond are removed
    first, because etcd accepts no new member while it lists them. Undeclared members that respond are needed until the end, so
    they are removed last, and the leader last of all.
    """
    gone: list[MembershipChange] = []
    present: list[MembershipChange] = []
    waiting: list[MembershipChange] = []
    leaving: list[tuple[bool, MembershipChange]] = []
    joined = set()
    for member in survey["members"] or []:
        minion, silent = whose(member, controllers, known), is_gone(member, survey["asked"])
        if minion is None:
            continue
        if minion not in controllers:
            if silent:
                gone.append(MembershipChange("remove", minion, member["id"], "not declared any more, and does not respond"))
                continue
            leads = (heard_of(member, survey["asked"]) or {}).get("leads", False)
            leaving.append((leads, MembershipChange("release", minion, member["id"], "not declared any more")))
        elif silent and member["started"] and minion in lost:
            gone.append(MembershipChange("remove", minion, member["id"], "its data are lost"))
        else:
            joined.add(minion)
            if not member["started"]:
                waiting.append(MembershipChange("add", minion, member["id"], "it was added, and has not started yet"))
            elif controllers[minion] not in addresses(member) and addresses(member) & {*known.get(minion, ())}:
                present.append(MembershipChange("move", minion, member["id"], f"to {controllers[minion]}"))
            elif member["learner"]:
                present.append(MembershipChange("vote", minion, member["id"], "it is declared"))
    replaced = {change.minion for change in gone}
    added = [
        MembershipChange("add", minion, "", "to replace its previous member" if minion in replaced else "it is declared")
        for minion in controllers
        if minion not in joined
    ]
    leaving.sort(key=lambda entry: entry[0])
    return [*gone, *present, *waiting, *added, *(change for _, change in leaving)]


def hindrance(change: MembershipChange, survey: MemberSurvey) -> str | None:
    """
    Return why a change must not be made now, as a clause that follows a colon, or None.

    No change is allowed without a quorum. While a voting member is unhealthy, only an unhealthy member may be removed or moved.
    After adding a member or removing a healthy one, the next failure would cost the quorum.
    """
    voters = [voter for voter in survey["members"] or [] if not voter["learner"]]
    unwell = {voter["id"]: _unwell(voter, survey["asked"]) for voter in voters}
    silent = {member: reason for member, reason in unwell.items() if reason}
    listed, needed = "; ".join(silent.values()), quorum(len(voters))
    if len(voters) - len(silent) < needed:
        return f"{len(voters) - len(silent)} of {len(voters)} voting members are healthy, {needed} are needed ({listed})"
    if silent and not (change.how in ("remove", "move") and change.member in silent):
        return f"not all other voting members are healthy ({listed})"
    return None


def dependence(member: str | None, survey: MemberSurvey) -> str:
    """Return why etcd may still need the data of the member with this ID, as a clause; "" if it has left a healthy quorum."""
    if survey["members"] is None:
        return "no member of etcd responds"
    if any(listed["id"] == member for listed in survey["members"]):
        return "its member has not left etcd"
    voters = [voter for voter in survey["members"] if not voter["learner"]]
    healthy = [voter for voter in voters if not _unwell(voter, survey["asked"])]
    return "" if len(healthy) >= quorum(len(voters)) else "the other members have no healthy quorum"


def whose(member: Member, controllers: Mapping[str, str], known: Known) -> str | None:
    """Return the minion of a member: a declared controller, or one that the cluster had. None for a stranger."""
    hosts = addresses(member)
    declared = (minion for minion, address in controllers.items() if address in hosts)
    return next(declared, None) or next((minion for minion, traces in known.items() if {*traces} & {*hosts, member["id"]}), None)


def are_others(members: Collection[Member], controllers: Mapping[str, str], known: Known) -> bool:
    """Tell whether no member belongs to a declared controller: this is another cluster, or all controllers are replaced."""
    return not any(whose(member, controllers, known) in controllers for member in members)


def is_gone(member: Member, responses: Answers) -> bool:
    """Tell whether nothing listens at a member's address."""
    response = heard_of(member, responses)
    return response is None or response["state"] in GONE


def addresses(member: Member) -> set[str | None]:
    """Return the hosts of a member's peer URLs."""
    return {net.host(url) for url in member["peer_urls"]}


def heard_of(member: Member, responses: Answers) -> MemberResponse | None:
    """Return a member's response, by its ID or at one of its URLs."""
    by_id = next((response for response in responses.values() if response.get("member") == member["id"]), None)
    places = {net.place(url) for url in member["client_urls"]}
    return by_id or next((response for url, response in responses.items() if net.place(url) in places), None)


def _unwell(member: Member, responses: Answers) -> str:
    response = heard_of(member, responses) or {"reason": "no response"}
    return "" if response.get("healthy") else f"{member['name'] or member['id']}: {response['reason'] or response.get('state')}"


def interruption_risks(cluster: MemberSurvey, mine: Collection[str]) -> list[str]:
    """
    Return an error if etcd would lose its quorum without this controller's member. ``mine`` holds that member's ID, if any.

    If all voters are healthy, one of them may restart; with one or two voters this interrupts etcd in any case. Otherwise a
    quorum must be left without this member.
    """
    voters = [member for member in cluster["members"] or [] if not member["learner"]]
    others = [(member, heard_of(member, cluster["asked"]) or {}) for member in voters if member["id"] not in mine]
    unwell = [
        f"{member['name'] or member['id']} ({response.get('reason') or 'no response'})"
        for member, response in others
        if not response.get("healthy")
    ]
    left, needed = len(voters) - len(unwell) - 1, quorum(len(voters))
    if not unwell or left >= needed or len(others) == len(voters):
        return []
    return [
        f"etcd has {len(voters)} voting members, and not all are healthy: {', '.join(unwell)}. Without this one, {left} would be "
        f"left, and {needed} are needed"
    ]
