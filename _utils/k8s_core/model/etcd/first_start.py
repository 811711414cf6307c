"""This module decides how a member without data may start: by joining the others, by bootstrapping, or not at all."""

import posixpath
from collections.abc import Collection
from typing import TypedDict

from k8s_core.model.etcd import bootstrap, faults, transition
from k8s_core.model.etcd.bootstrap import Mark
from k8s_core.model.etcd.transition import MembershipChange
from k8s_core.model.etcd.types import FirstStart, Me, MemberResponse, MemberSurvey, State
from k8s_core.model.util import messages, net

FOUNDING_S = 900  # members without data may bootstrap a cluster for this long after the master allowed it
# A member in these states may belong to an existing cluster, even if none returns a member list.
STRANGE = (State.ANSWERS, State.STRANGER, State.MUTE)
RESTORE = 'docs/runbook-by-hand.md, "Restore etcd from a snapshot by hand"'
HEAL = (
    "Repair the other members first: `salt-run k8s_rollout.status` says what is wrong. If so many have lost their data "
    f"that there is no quorum, restore them ({RESTORE})."
)
MAKE_PKI = "`salt-run state.orchestrate kubernetes_controller.orchestrate.pki`"
UNCONFIRMED = (
    "and without a master it is not known whether this cluster exists: no member responds, but the one with the data may be "
    "stopped. If the cluster never existed (no controller has its data, not even a stopped one), bootstrap it in one run on all "
    f"controllers at once: {messages.once({'bootstrap': True})}. If it exists, start etcd where the data are. If they are lost "
    f"for good, restore a snapshot ({RESTORE})."
)


class LocalData(TypedDict):
    """Describes the etcd data on a controller where the formula has never started a member."""

    there: bool  # the declared directory has data
    foreign: str | None  # another directory with data, of an etcd that the formula did not start
    runs: bool  # the etcd that owns ``foreign`` is running
    beside: list[str]  # further directories with etcd data, which no configuration names


def unclaimed(declared: str, data: LocalData, adopt: bool) -> str | None:
    """Return an error if etcd data that this formula did not create forbids a bootstrap."""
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


def decide(
    me: Me, mark: Mark, cluster: MemberSurvey | None, now: float, has_master: bool = True, confirmed: bool = False
) -> FirstStart:
    """
    Decide how a member without data may start. ``cluster`` is None if no member could be queried.

    Without a master there is no cluster mark. Only in that case is ``confirmed`` used: the operator's confirmation that no
    cluster exists (``rollout:bootstrap``). If the result lists changes in ``before``, the caller makes the first change and calls
    this function again.
    """
    if cluster is not None and cluster["members"] is not None:
        return _join(me, cluster)
    if has_master:
        refusal, initial = forbidden(me, mark, now), mark.get("controllers", [])
    else:
        refusal, initial = None if confirmed else UNCONFIRMED, list(me["controllers"])
    if reason := _exists(me, mark, cluster) or refusal or _may_exist(me, initial, cluster):
        return FirstStart(f"{me['id']} has no data in {me['data_dir']}, {reason}")
    return FirstStart(state="new", initial_cluster=me["initial_cluster"])


def _exists(me: Me, mark: Mark, cluster: MemberSurvey | None) -> str | None:
    """Return the refusal to bootstrap a cluster that is known to exist, as a clause that follows a comma."""
    if mark.get("state") != bootstrap.FOUNDED:
        return None
    return (
        f"but this cluster exists (since {mark.get('since', '?')}), and no member that has its data "
        f"responds{_silence(_others(me), cluster)}. If the directory is a mount that is missing, mount it. Otherwise start etcd "
        f"on the other controllers first. If their data are lost for good, restore a snapshot ({RESTORE}). An empty cluster "
        "never replaces one that exists."
    )


def forbidden(me: Me, mark: Mark, now: float) -> str | None:
    """Return why the master does not allow this controller to bootstrap a cluster now, as a clause that follows a comma."""
    initial = mark.get("controllers", [])
    if mark.get("state") != bootstrap.FOUNDING:
        return (
            "and the master has not recorded whether this cluster exists (pillar kubernetes_controller_pki:cluster.json). On the "
            f"master, run {MAKE_PKI}. Then run this again."
        )
    if me["id"] not in initial:
        return (
            f"and the cluster is being bootstrapped by {', '.join(initial)} without it. Run `salt-run k8s_rollout.deploy`, which "
            "asks all controllers first."
        )
    if abs(now - mark.get("at", 0)) > FOUNDING_S:
        return (
            f"and its clock is more than {FOUNDING_S // 60} minutes off the time at which the master allowed the bootstrap "
            f"({mark.get('since', '?')}), so the cluster may exist by now. If the clocks of master and controller differ, "
            f"correct them. On the master, run {MAKE_PKI}, which asks all controllers. Then run this again."
        )
    return None


def _may_exist(me: Me, initial: Collection[str], cluster: MemberSurvey | None) -> str | None:
    """Return the evidence of a cluster that exists and cannot be queried, as a clause that follows a comma."""
    strange = {
        minion: address
        for minion, address in me["controllers"].items()
        if (state := _state(address, cluster)) in STRANGE or state == State.WAITS and minion not in initial
    }
    if strange:
        return (
            f"and something on {', '.join(strange)} listens on etcd's port but does not respond to this "
            f"controller{_silence(strange, cluster)}. It may be an existing cluster, so none is bootstrapped. If it is this one, "
            "declare the CAs that it trusts (kubernetes_controller:pki), and adopt it (docs/adopt.md). "
            "Otherwise stop it, and move its data away."
        )
    others = _others(me)
    silent = [minion for minion, address in others.items() if _state(address, cluster) not in (State.REFUSES, State.WAITS)]
    if silent:
        return (
            f"and {', '.join(silent)} cannot be reached{_silence(others, cluster)}, so it is not known whether this cluster "
            "exists. A cluster is bootstrapped only while all its controllers respond. Start them, or remove those that were "
            "never part of it from kubernetes_controller:controllers."
        )
    return None


def _others(me: Me) -> dict[str, str]:
    return {minion: address for minion, address in me["controllers"].items() if minion != me["id"]}


def _join(me: Me, cluster: MemberSurvey) -> FirstStart:
    """Decide what has to change before this controller can join a running cluster, and as which member it starts."""
    members, no_data = cluster["members"] or [], f"{me['id']} has no data in {me['data_dir']}"
    if "members" not in me["ignore"] and transition.are_others(members, me["controllers"], me["known"]):
        error = f"{no_data}, and the members that respond ({faults.describe(members)}) belong to no declared controller:"
        return FirstStart(f"{error} {transition.COPY} {messages.override('members')}")
    lost = [*me["replace"], me["id"]] if me["blank"] else me["replace"]
    steps = transition.changes(me["controllers"], cluster, me["known"], lost)
    own = next((step for step in steps if step.how == "add" and step.minion == me["id"]), None)
    if own is None:
        listed = next(member for member in members if transition.whose(member, me["controllers"], me["known"]) == me["id"])
        if not transition.is_gone(listed, cluster["asked"]):
            return FirstStart(f"{no_data}, but etcd lists it as member {listed['id']}, which responds: it runs somewhere else.")
        override = messages.override({"replace": [me["id"]]})
        return FirstStart(
            f"{no_data}, but this cluster exists, and etcd lists it as member {listed['id']}, which had data. If the directory "
            f"is a mount that is missing, mount it. If the data are lost for good, replace the member. {override}"
        )
    if own.member:
        name = {own.member: me["name"]}
        pairs = [
            f"{name.get(member['id']) or member['name'] or member['id']}={url}"
            for member in members
            for url in member["peer_urls"]
        ]
        return FirstStart(state="existing", initial_cluster=",".join(pairs))
    before = [*filter(None, map(_cleared, steps)), own]  # etcd accepts one learner at a time
    if reason := transition.hindrance(before[0], cluster):
        error = f"{no_data}, but this cluster exists, and another change of its members must wait ({before[0]}): {reason}. {HEAL}"
        return FirstStart(error, transient=True)
    return FirstStart(state="existing", before=before)


def _cleared(step: MembershipChange) -> MembershipChange | None:
    """Return the change that another controller's member needs before a new member can join, or None."""
    if step.how == "add" and step.member:
        return step._replace(how="remove")
    return step if step.how in ("remove", "vote") else None


def _silence(others: dict[str, str], cluster: MemberSurvey | None) -> str:
    """Return why some controllers did not respond, in brackets, or ""."""
    reasons = [
        f"{minion}: {response['reason'] or response['state']}"
        for minion, address in others.items()
        for response in _responses(address, cluster)
    ]
    return f" ({'; '.join(reasons)})" if reasons else ""


def _state(address: str, cluster: MemberSurvey | None) -> State | None:
    return next((response["state"] for response in _responses(address, cluster)), None)


def _responses(address: str, cluster: MemberSurvey | None) -> list[MemberResponse]:
    return [response for url, response in cluster["asked"].items() if net.host(url) == address] if cluster else []
