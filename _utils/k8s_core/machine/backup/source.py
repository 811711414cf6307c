"""Take the snapshot of a backup, for the master and for the timer: choose the member, and find out whose data it has."""

import os
from collections.abc import Mapping, Sequence
from typing import Any

from k8s_core.errors import FormulaError, suppress
from k8s_core.machine.backup import packing
from k8s_core.machine.clients import etcdctl
from k8s_core.machine.cluster import identity
from k8s_core.machine.etcd import quota, snapshot, survey
from k8s_core.machine.generation import adoption
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import SnapshotSource
from k8s_core.model.backups.results import Scan
from k8s_core.model.config import schema
from k8s_core.model.config.types import Component
from k8s_core.system import files, observations, run

QUORUM_S = 5  # longer than an election


def members(component: Component, neighbours: Sequence[str] = (), scan: Scan = "never") -> list[SnapshotSource]:
    """
    Return the members that respond, the best source first. Raises FormulaError if there is none.

    ``neighbours`` has the URLs of the other controllers' members, which the flags of ``component`` may lack. To hash their data
    pauses the members' writes. So the members of a large etcd are compared by the hashes that they kept from a compaction.
    ``scan`` says when they hash their data anyway: never, if the kept hashes give no majority (as after a restart), or always.
    """
    access = etcdctl.environment(component)
    servers = etcdctl.own_first(component, access)
    others = neighbours if len(servers) == 1 else ()
    responses = [*observations.parallel(lambda url: _probe(component, etcdctl.at(access, url)), [*servers, *others]).values()]
    if not (sources := [response for response in responses if isinstance(response, SnapshotSource)]):
        raise FormulaError(f"No member of etcd can provide a snapshot: {str(responses[0]).rstrip('.')}.")
    known = files.load(os.path.join(component["home"], identity.FILE))
    revisions = {member.url: member.revision for member in backup.rank(sources, len(servers), known) if member.quorum}
    diverged = _out_of_step(component, access, revisions)
    if others and len(sources) == 1 and known.get("etcd_cluster") not in (None, sources[0].etcd_cluster):
        diverged = [sources[0].url]  # one member of several cannot vouch for a new cluster ID
    revisions = {url: revision for url, revision in revisions.items() if url not in diverged}
    digests = _digests(component, access, revisions, scan) if len(revisions) > 1 else {}
    sources = [member._replace(digest=digests.get(member.url, ""), diverged=member.url in diverged) for member in sources]
    return backup.rank(sources, len(servers), known)


def save(component: Component, path: str, sources: list[SnapshotSource]) -> dict[str, Any]:
    """
    Save the snapshot of the first source that gives a sound one, as ``path``.gz. Raises FormulaError if none does.

    Returns ``snapshot.facts``, the ``sha256`` of that file, fields on its origin, and ``warnings`` about the sources before it.
    """
    failures = []
    for member in sources:
        try:
            facts = _save_verified(component, path, member.url)
        except (snapshot.Unanswered, packing.BadSnapshot) as exc:
            failures.append(f"The member at {member.url} gave no usable snapshot: {str(exc).rstrip('.')}.")
            continue
        origin = {"member": member.url, "cluster": member.cluster, "etcd_cluster": member.etcd_cluster, "quorum": member.quorum}
        return facts | origin | {"warnings": failures}
    raise FormulaError(" ".join(failures))


def save_compared(component: Component, path: str, neighbours: Sequence[str], needs_quorum: bool, scan: Scan) -> dict[str, Any]:
    """Compare the members, and ``save`` the snapshot of the best. The result also lists the ``diverged`` members."""
    candidates = members(component, neighbours, scan)
    sound = [member for member in candidates if member.quorum]
    compared = [member for member in sound if member.digest] or sound
    if not (sources := compared if needs_quorum else candidates):
        raise FormulaError("it reaches no member of the cluster's quorum.")
    return {**save(component, path, sources), "diverged": [member.url for member in candidates if member.diverged]}


def _save_verified(component: Component, path: str, url: str) -> dict[str, Any]:
    """Save a member's snapshot as ``path``.gz, and return its facts and ``sha256``. A failure leaves no file."""
    try:
        sha256 = packing.save(component, path, url)
        return _facts(component, path) | {"sha256": sha256}
    except (FormulaError, OSError):
        files.remove(f"{path}.gz")
        raise
    finally:
        files.remove(path)


def _facts(component: Component, path: str) -> dict[str, Any]:
    """Return ``snapshot.facts``. A database that is damaged on the member's disk gets a correct checksum, and fails only here."""
    try:
        facts = snapshot.facts(component, path)
    except run.CutOff:  # which says nothing about the snapshot
        raise
    except run.ProgramError as exc:
        raise packing.BadSnapshot(f"etcdutl cannot read the snapshot: {exc.reason.strip()}") from exc
    if not facts.get("totalKey"):
        raise packing.BadSnapshot("the snapshot is empty")
    return facts


def _digests(component: Component, access: etcdctl.Access, revisions: Mapping[str, int], scan: Scan) -> dict[str, str]:
    if scan != "always" and not quota.is_small(component):
        kept = survey.digests(component, access, revisions, scan=False)
        if scan == "never" or backup.has_majority(kept, len(revisions)):
            return kept
    return survey.digests(component, access, revisions, scan=True)


def _out_of_step(component: Component, access: etcdctl.Access, revisions: Mapping[str, int]) -> list[str]:
    """Read again if the members' revisions differ, to tell a write between the reads from other data."""
    urls = [*revisions] if len({*revisions.values()}) > 1 else []
    responses = observations.parallel(lambda url: _probe(component, etcdctl.at(access, url)), urls).values()
    later = {member.url: member.revision for member in responses if isinstance(member, SnapshotSource) and member.quorum}
    return backup.out_of_step(revisions, later)


def _probe(component: Component, access: etcdctl.Access) -> SnapshotSource | str:
    """Return a member as a source, or why it is none. It serves a linearizable read only in a quorum, and with all commits."""
    (url,) = etcdctl.servers(access)
    if reason := etcdctl.closed(url):
        return f"{url}: {reason}"
    prefix = schema.prefix(adoption.flags(component["api"] or component))
    for consistency in "ls":
        try:
            data = identity.read_namespace(component, access, prefix, consistency, timeout_s=QUORUM_S)
        except etcdctl.PermissionDenied:
            raise
        except etcdctl.EtcdError as exc:
            reason = exc.reason
            continue
        cluster = "" if data["empty"] else data["kube_system"]
        member = SnapshotSource(url, consistency == "l", data["revision"], cluster, data["etcd_cluster"])
        return member._replace(peers=_peers(component, access)) if member.quorum else member
    return f"{url}: {reason}"


def _peers(component: Component, access: etcdctl.Access) -> int:
    with suppress(etcdctl.EtcdError):
        return len(etcdctl.query(component, ["member", "list"], access)["members"])
    return 0
