"""Query every declared controller and every listed member: which respond, and whose data they have."""

from collections.abc import Mapping
from typing import Any

from salt.exceptions import CommandExecutionError

from k8s_core.errors import suppress
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.clients.etcdctl import Access
from k8s_core.model.config.types import Component
from k8s_core.model.etcd import faults, space
from k8s_core.model.etcd.types import Answers, Look, Member, MemberResponse, MemberSurvey, Position, State
from k8s_core.model.util import net
from k8s_core.system import observations, waiting

HASH_S = 30  # a member reads all its data for a hash
LOOKS = 3  # at data that could not be compared at once
COMPACTION = "compact_rev_key"  # API servers write the revision there before they compact (k8s.io/apiserver, etcd3/compact.go)


def survey(etcd: Component, directory: str | None = None, hashes: bool = False, scan: bool = True) -> MemberSurvey:
    """
    Query the members for their status, with the live identity or that in ``directory``. Raises FormulaError if there is none.

    With ``hashes``, they also compare their data at one revision; an inconclusive result is retried twice, a second apart. That
    reads all their data and pauses their writes. Without ``scan``, only the hashes that they kept from a compaction are compared.
    """
    access = etcdctl.environment(etcd, directory)
    responses = _ask(etcd, access, [*etcdctl.servers(access), *etcdctl.others(etcd)])
    members = _members(etcd, access, responses)
    if members is not None:
        known = {net.place(url) for url in responses}
        urls = [member["client_urls"] for member in members]
        responses |= _ask(etcd, access, [own[0] for own in urls if own and not known & set(map(net.place, own))])
    looks = _compare(etcd, access, responses, scan) if hashes else []
    return {"members": members, "asked": responses, "looks": looks}


def member_lists(etcd: Component, responses: Answers) -> dict[str, list[Member]]:
    """Return the member list of each member that responds, by its URL."""
    access = etcdctl.environment(etcd)
    lists = {url: _members(etcd, access, {url: response}) for url, response in responses.items()}
    return {url: sorted(members, key=lambda member: member["id"]) for url, members in lists.items() if members}


def digests(component: Component, access: Access, revisions: Mapping[str, int], scan: bool) -> dict[str, str]:
    """Return comparable hashes of the members at these URLs, as far as they give any. ``scan`` is as for ``survey``."""
    if not scan:
        return _kept_hashes(component, access, [*revisions])
    responses: Answers = {url: {"revision": revision} for url, revision in revisions.items()}
    _hash(component, access, responses, [*responses])
    return {url: digest for url, response in responses.items() if (digest := response.get("hash"))}


def _ask(etcd: Component, access: Access, urls: list[str]) -> Answers:
    responses = observations.parallel(etcdctl.reach, urls)
    _update_status(etcd, access, responses, [url for url in responses if responses[url]["state"] == State.ANSWERS])
    return responses


def _update_status(etcd: Component, access: Access, responses: Answers, urls: list[str]) -> None:
    """Update ``responses`` with the present status of the members at ``urls``."""
    statuses = etcdctl.statuses(etcd, access, urls)
    for url in urls:
        if url not in statuses:
            responses[url] |= _diagnose(url, access)
        if responses[url]["state"] == State.MUTE:  # it may have become ready just now
            observations.forget()
            statuses |= etcdctl.endpoints(etcd, access, [url], "status")
        if url not in statuses:
            continue
        status = statuses[url]
        errors = [error for error in status.get("errors") or [] if not space.NO_SPACE.search(error)]
        responses[url] |= {
            "state": State.ANSWERS,
            "cluster": format(status["header"]["cluster_id"], "x"),
            "member": format(status["header"]["member_id"], "x"),
            "leads": status.get("leader") == status["header"]["member_id"],
            "healthy": bool(status.get("leader")) and not errors,
            "learner": bool(status.get("isLearner")),
            "revision": status["header"].get("revision", 0),
            "applied": status.get("raftAppliedIndex", 0),
            "errors": errors,
            "reason": "; ".join(errors) or ("" if status.get("leader") else "it knows no leader"),
        }


def _diagnose(url: str, access: Access) -> MemberResponse:
    """Return the state of a member that listens and gave no status."""
    outcome, reason = etcdctl.greeting(url, access, etcdctl.TIMEOUT_S)
    if outcome == "refused":
        return {"state": State.STRANGER, "reason": reason}
    if outcome == "none":
        return {"state": State.WAITS, "reason": "it listens, but does not respond yet"}
    return {"state": State.MUTE, "reason": "it accepts this controller's certificate, but responds to no request"}


def _members(etcd: Component, access: Access, responses: Answers) -> list[Member] | None:
    """Return what etcd lists, as the first member that can say so has it; one without a quorum tells what it knows."""
    urls = [url for url, response in responses.items() if response["state"] == State.ANSWERS]
    urls.sort(key=lambda url: responses[url]["learner"])
    for consistency in ("l", "s"):
        for url in urls:
            with suppress(etcdctl.EtcdError):
                response = etcdctl.query(etcd, ["member", "list", f"--consistency={consistency}"], etcdctl.at(access, url))
                return [_member(member) for member in response["members"]]
    return None


def _member(listed: dict[str, Any]) -> Member:
    urls = listed.get("clientURLs") or []
    return {
        "id": format(listed["ID"], "x"),
        "name": listed.get("name", ""),
        "peer_urls": listed.get("peerURLs") or [],
        "client_urls": urls,
        "learner": bool(listed.get("isLearner")),
        "started": bool(urls),  # a member publishes them when it has started
    }


def _compare(etcd: Component, access: Access, responses: Answers, scan: bool) -> list[Look]:
    """Compare the data of the voting members, and look again while that decides nothing. Returns the looks (``survey``)."""
    looks, voters = list[Look](), list[str]()
    for attempt in waiting.tries(LOOKS, 1):
        if attempt:
            _update_status(etcd, access, responses, voters)
        voters = [url for url, response in responses.items() if response["state"] == State.ANSWERS and not response["learner"]]
        looks.append({url: _position(responses[url]) for url in voters})
        (_hash if scan else _kept_hash)(etcd, access, responses, voters)
        if not faults.is_open(responses, looks):
            break
    return looks


def _position(response: MemberResponse) -> Position:
    return {"member": response["member"], "revision": response["revision"], "applied": response["applied"]}


def _hash(etcd: Component, access: Access, responses: Answers, voters: list[str]) -> None:
    """Add ``hash`` to the responses: of all data up to one revision that all have; None, and ``compacted``, if not all do."""
    for response in responses.values():  # those of the look before were of another revision
        response.pop("hash", None)
        response.pop("compacted", None)
    revision = min((responses[url]["revision"] for url in voters), default=0)
    if len(voters) < 2 or not revision:
        return
    hashes = _hashes(etcd, access, voters, revision)
    compacted = {entry.get("compact_revision", 0) for entry in hashes.values()}
    for url in voters:  # a member that has compacted further than another hashes less, or nothing
        responses[url]["hash"] = str(hashes[url]["hash"]) if url in hashes and len(compacted) == 1 else None
        further = url in hashes and hashes[url].get("compact_revision", 0) > min(compacted)
        responses[url]["compacted"] = further or url not in hashes and _has_compacted(etcd, access, url, revision)


def _kept_hash(etcd: Component, access: Access, responses: Answers, voters: list[str]) -> None:
    """Add ``hash`` to the responses if the members have kept different ones. To have none is no difference."""
    hashes = _kept_hashes(etcd, access, voters)
    if len({*hashes.values()}) > 1:
        for url, digest in hashes.items():
            responses[url]["hash"] = digest


def _kept_hashes(etcd: Component, access: Access, voters: list[str]) -> dict[str, str]:
    """
    Return the hashes of all their data that the members computed in the compaction before the last.

    A member keeps these in memory, so one that has restarted since has none. Asked for one that it lacks, it scans its data,
    unless it has compacted beyond that revision: so only such members are asked.
    """
    revision = _previous_compaction(etcd, etcdctl.at(access, *voters)) if len(voters) > 1 else 0
    if not revision:
        return {}
    has_compacted = observations.parallel(lambda url: _has_compacted(etcd, access, url, revision), voters)
    hashes = _hashes(etcd, access, [url for url in voters if has_compacted[url]], revision)
    starts = [entry.get("compact_revision", 0) for entry in hashes.values()]  # a member that missed a compaction hashes more
    usual = max(starts, key=starts.count, default=0)
    return {url: str(entry["hash"]) for url, entry in hashes.items() if entry.get("compact_revision", 0) == usual}


def _previous_compaction(etcd: Component, access: Access) -> int:
    """Return the revision of the API servers' compaction before the last; 0 if it is not known."""

    def compaction(as_of: int) -> int:
        return int(etcdctl.pairs(etcdctl.query(etcd, ["get", COMPACTION, f"--rev={as_of}", "--consistency=s"], access))[0].value)

    with suppress(CommandExecutionError, IndexError, ValueError):
        last = compaction(0)
        return last and compaction(last)
    return 0


def _hashes(etcd: Component, access: Access, urls: list[str], revision: int) -> dict[str, dict[str, int]]:
    return etcdctl.endpoints(etcd, access, urls, "hashkv", f"--rev={revision}", timeout_s=HASH_S)


def _has_compacted(etcd: Component, access: Access, url: str, revision: int) -> bool:
    try:
        etcdctl.ask(etcd, ["get", "any", f"--rev={revision}", "--keys-only", "--consistency=s"], etcdctl.at(access, url))
    except etcdctl.EtcdError as exc:
        return "compacted" in exc.reason
    return False  # it had no time for so many keys
