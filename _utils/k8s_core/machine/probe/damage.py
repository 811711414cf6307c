"""Find what is wrong with this controller's member of etcd. ``scan`` is as for ``survey.survey``."""

import collections
import os
import re
import time
import urllib.parse

from k8s_core.errors import FormulaError
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.etcd import datadir, leader, members, survey
from k8s_core.machine.generation import live
from k8s_core.model.config.derive import corruption
from k8s_core.model.config.types import Component
from k8s_core.model.controllers.causes import LOG, REFUSES, Cause, Finding
from k8s_core.model.etcd import faults, transition
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.etcd.types import MemberResponse, MemberSurvey, State
from k8s_core.model.util import net
from k8s_core.system import https, processes, waiting

# In the last error of a member. New data do not help against a fault of the host.
DAMAGE = re.compile(r"database|bolt|\bwal|snap|raft|crc|corrupt|tocommit|page|freelist|backend|cluster.?id|fault address", re.I)
OF_THE_HOST = re.compile(r"permission denied|no space left|read-only|bind:|too many open|cannot allocate|locked|timeout", re.I)
FSYNCS = re.compile(r'^etcd_disk_wal_fsync_duration_seconds_bucket\{le="(0\.128|\+Inf)"\} (\S+)$', re.M)
OF_THE_FLAGS = re.compile(r"environment variable|flag provided|invalid value|verify flags|usage:", re.I)
REFUSED = "found data inconsistency with peers"  # the last words of etcd's own check at the start
UNDECIDED = (
    "etcd refuses to start, because its data differ from another member's, and no majority shows which one is damaged. If the "
    "others have a quorum, it starts after their next compaction, within five minutes. Ask for the status again then. "
    "If they have none, stop the members that run, so that the others can start."
)
OWN_WRITES = "Some writes may exist only in its data."
SAMPLE_S, LEAST_FSYNCS, RECENT_S = 2, 3, 30


def as_live(etcd: Component) -> Component:
    """Return etcd with the flags that it runs with. The pillar may already name other data directories."""
    return {**etcd, "settings": live.flags(etcd) or etcd["settings"]}


def look(etcd: Component, scan: bool = True) -> MemberSurvey:
    """Survey etcd. A member that was restored alone lists only itself, so the list of most controllers replaces that one."""
    cluster, needed = survey.survey(etcd, hashes=True, scan=scan), quorum(len(etcd["neighbours"]) + 1)
    if cluster["members"] and len(cluster["members"]) < needed:
        lists = survey.member_lists(etcd, cluster["asked"])
        for agreed in (listed for listed in lists.values() if listed and [*lists.values()].count(listed) >= needed):
            responses = {
                url: response | {"apart": lists.get(url, agreed) != agreed} for url, response in cluster["asked"].items()
            }
            return {**cluster, "members": agreed, "asked": responses}
    return cluster


def failure(etcd: Component, complaint: str, scan: bool = True) -> Finding | None:
    """Return why the member does not serve, if data, peers or quorum are the cause. ``complaint`` is why it last exited."""
    etcd, cluster = as_live(etcd), look(etcd, scan)
    if finding := _kept_out(etcd, cluster, complaint, scan):
        return finding
    if not faults.others_have_quorum(etcd, cluster):
        return Finding(Cause.NO_QUORUM) if leader.is_isolated(etcd) else None
    if members.of_another(etcd, cluster):
        return Finding(Cause.MEMBER_REMOVED, f"etcd does not list member {datadir.member(etcd)} at this controller. {OWN_WRITES}")
    if DAMAGE.search(complaint) and not OF_THE_HOST.search(complaint) and not OF_THE_FLAGS.search(complaint):
        return Finding(Cause.MEMBER_DAMAGED, LOG + complaint)
    return broken(etcd, cluster) or _blamed(etcd, cluster, scan) or _cut_off(etcd, cluster)


def broken(etcd: Component, cluster: MemberSurvey) -> Finding | None:
    """Return what a running member tolerates: its data are gone, or are not those of the majority."""
    if not faults.others_have_quorum(etcd, cluster):
        return None
    if not datadir.has_data(etcd):
        return Finding(Cause.MEMBER_DAMAGED, f"{etcd['settings'].get('data-dir')} has no data.")
    own = _own_response(etcd, cluster)
    if own.get("apart"):
        return Finding(Cause.MEMBER_DIVERGED, f"It has become a cluster of its own. {OWN_WRITES}")
    voters = sum(not member["learner"] for member in cluster["members"] or [])
    responses = {net.host(url): response for url, response in cluster["asked"].items()}
    for key, label in (("cluster", "cluster ID"), ("hash", "hash at the same revision")):
        counts = collections.Counter(response.get(key) for response in responses.values() if response.get(key))
        if own.get(key) and any(value != own.get(key) and count >= quorum(voters) for value, count in counts.items()):
            return Finding(Cause.MEMBER_DIVERGED, f"Its {label} differs. {OWN_WRITES}")
    return None


def is_broken(etcd: Component, scan: bool = True) -> Finding | None:
    return broken(as_live(etcd), look(etcd, scan))


def slow_disk(etcd: Component) -> Finding | None:
    """Judge by the present: etcd's histogram counts since its start, so it is read twice if it has slow writes at all."""
    stalls = processes.journal(etcd["name"], time.monotonic() - RECENT_S, "slow fdatasync")
    if len(stalls) >= LEAST_FSYNCS:
        return Finding(Cause.SLOW_DISK, f"{len(stalls)} writes of its log took more than 1 s in the last {RECENT_S} s.")
    slow_before, total_before = _fsyncs(etcd)
    if slow_before >= LEAST_FSYNCS:
        waiting.pause(SAMPLE_S)
        slow_after, total_after = _fsyncs(etcd)
        slow, total = slow_after - slow_before, total_after - total_before
        if slow >= LEAST_FSYNCS and slow > total / 2:
            return Finding(Cause.SLOW_DISK, f"{slow} of the last {total} writes of its log took more than 128 ms.")
    return None


def _kept_out(etcd: Component, cluster: MemberSurvey, complaint: str, scan: bool) -> Finding | None:
    """Report a member that one of the checks at its start keeps from serving."""
    mark, has_quorum = corruption.mark(etcd["settings"]), faults.others_have_quorum(etcd, cluster)
    if os.path.exists(mark) and _own_response(etcd, cluster).get("state") != State.ANSWERS:
        if has_quorum:
            return Finding(Cause.MEMBER_DIVERGED, f"It was stopped at its start, and stays so. {OWN_WRITES}")
        detail = f"etcd stays stopped, because its data differed from the majority's ({mark}). The other members have no quorum."
        return Finding(Cause.MEMBERS_DIFFER, detail)
    if REFUSED not in complaint:
        return None
    if has_quorum and faults.others_agree(etcd, cluster, scan):
        return Finding(Cause.MEMBER_DIVERGED, f"It refuses to start. {OWN_WRITES}")
    return Finding(Cause.MEMBERS_DIFFER, UNDECIDED, REFUSES)


def _blamed(etcd: Component, cluster: MemberSurvey, scan: bool) -> Finding | None:
    """Report a member that etcd's alarm names, also if its damaged values have been overwritten since."""
    if faults.is_blamed(etcd, cluster) and faults.others_agree(etcd, cluster, scan):
        return Finding(Cause.MEMBER_DIVERGED, "The alarm CORRUPT names it, so no member accepts writes.")
    return None


def _cut_off(etcd: Component, cluster: MemberSurvey) -> Finding | None:
    """Report a running member that is cut off from the others' quorum. One that starts so does not respond, and does no harm."""
    own = _own_response(etcd, cluster)
    if own.get("state") == State.ANSWERS:
        return Finding(Cause.MEMBER_CUT_OFF) if not own.get("healthy") and leader.is_isolated(etcd) else None
    others = [member for member in cluster["members"] or [] if etcd["address"] not in transition.addresses(member)]
    urls = [url for member in others for url in member["peer_urls"]]
    if not urls or any(etcdctl.reach(url, 1)["state"] == State.ANSWERS for url in urls):
        return None
    peer = urllib.parse.urlsplit(min(urls))
    detail = f"No connection to {', '.join(sorted(urls))}."
    return Finding(Cause.PEERS_UNREACHABLE, detail, f"{peer.hostname} {peer.port} timeout=3")


def _own_response(etcd: Component, cluster: MemberSurvey) -> MemberResponse:
    responses = {net.host(url): response for url, response in cluster["asked"].items()}
    return next((responses[host] for host in map(net.host, _own_urls(etcd)) if host in responses), MemberResponse())


def _fsyncs(etcd: Component) -> tuple[int, int]:
    """Return the number of slow writes of the log, and of all."""
    flags = live.flags(etcd)
    identity = flags["peer-cert-file"], flags["peer-key-file"]
    metrics = https.request(*live.address(etcd, flags), "/metrics", flags["trusted-ca-file"], identity, most_mib=16)["body"]
    buckets = {bound: int(float(count)) for bound, count in FSYNCS.findall(metrics)}
    if len(buckets) < 2:
        raise FormulaError("etcd's /metrics has no durations of its writes")
    return buckets["+Inf"] - buckets["0.128"], buckets["+Inf"]


def _own_urls(etcd: Component) -> list[str]:
    return etcdctl.servers(etcdctl.environment(etcd))
