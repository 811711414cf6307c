"""
This module defines the contents of a backup, chooses the member for its snapshot, and decides which backups expire.

docs/backup.md describes the formats.
"""

import collections
import datetime
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypedDict

from k8s_core.errors import suppress
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.util import clock, encoding
from k8s_core.model.util.units import MIB

SNAPSHOT, PILLAR, FACTS, PKI = "etcd.db.gz", "pillar.sls", "facts.json", "pki"  # in a backup
FILES = "files"  # beside PILLAR: the files of manifests, as ENVIRONMENT/PATH on Salt's file server
KEYS, SIGNATURE = "master.tar.age", "master.json"  # replace PILLAR and PKI in an encrypted backup
NAME = re.compile(r"(kubernetes|etcd)-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z")  # an etcd-… has no keys
FILE = re.compile(rf"({NAME.pattern})\.(?:tar|db\.gz)(?:\.age)?")
INDEX, PROOF = ".json", ".proven"  # suffixes of the files beside a backup: its ``BackupNote``, and when it passed a drill
RESERVE = 64 * MIB  # the disk space that a backup leaves free
NAMED_KEYS, NAMED_LENGTH = 16, 80  # of the recipients in a note
LEAST_KEPT = 2  # good backups that stay even if the disk has no room for another one
STAMP = "%Y%m%dT%H%M%SZ"
ANY_STAMP = f"{'[0-9]' * 8}T{'[0-9]' * 6}Z"  # as a glob pattern; an operator's file with a similar name must not match
DIVERGED = "does not have the data of the cluster's majority."
NO_QUORUM = "was taken outside the cluster's quorum, so its data may be old. It is marked as such, and nothing was pruned."


class ArchivedFile(NamedTuple):
    mode: int
    data: bytes


@dataclass
class Contents:
    """Holds everything in an opened backup except the snapshot. ``pki`` contains private keys."""

    label: str  # of the file, for messages
    taken: str = ""  # when the backup was taken, as text for messages
    facts: dict[str, Any] = field(default_factory=dict)
    pki: dict[str, ArchivedFile] = field(default_factory=dict, repr=False)  # by the path below pki:directory
    files: dict[str, ArchivedFile] = field(default_factory=dict, repr=False)  # by the path below FILES
    pillar: bytes = field(default=b"", repr=False)
    size: int = 0  # of the snapshot, unpacked
    distrust: str = ""  # why a controller could have planted ``pki`` and ``pillar``

    @property
    def texts(self) -> dict[str, str]:
        return texts_of(self.pki)


def texts_of(files: Mapping[str, ArchivedFile]) -> dict[str, str]:
    """Return the archived files of a ``pki:directory`` as texts."""
    return {path: encoding.plain(encoding.migrated(file.data)) for path, file in files.items()}


class SnapshotSource(NamedTuple):
    """Describes an etcd member as a possible source of a snapshot."""

    url: str
    quorum: bool
    revision: int
    cluster: str | None  # the UID of the namespace kube-system; "" if that is missing, None if it is encrypted
    etcd_cluster: str
    peers: int = 0  # how many members it lists; 0 if it has no quorum or returns no list
    digest: str = ""  # of its data, if the members were compared
    diverged: bool = False  # its data differs from the majority's


class BackupNote(TypedDict, total=False):
    """Holds the content of the INDEX file beside a backup. Release 1.0.0 wrote only the first two fields."""

    revision: int | None
    release: str | None
    cluster: str | None  # as in ``SnapshotSource``. A new bootstrap changes it, and a restore does not.
    etcd_cluster: str | None  # A restore changes it, and a new bootstrap does not.
    quorum: bool
    complete: bool
    size: int
    scheduled: bool  # a timer took it; otherwise it was made on request, or before a change
    node: str  # the controller whose timer took it
    period: int  # when the next backup was due; the same for all controllers that act on one scheduled time
    recipients: list[str]  # the public keys that it is encrypted to, ``abridged``
    identity: str  # the path of the master's identity, if that opens it
    identity_stored: bool  # the operator had confirmed a copy of that identity


class Listing(TypedDict):
    """Lists the files in a directory with backups. They are not trusted, because any controller can write them."""

    sizes: dict[str, int]
    notes: dict[str, str]  # the texts of the INDEX and PROOF files


class Copy(TypedDict):
    """Describes one copy of a backup, in one location. None stands for a value that is not known."""

    name: str
    location: str  # master, destination, or a controller
    path: str
    made: str
    size: int
    revision: int | None
    release: str | None
    complete: bool  # it has the pillar, and the keys that were in use
    proven: str | None
    cluster: str | None
    quorum: bool | None
    unreadable_note: bool
    opened_by: str | None  # the file that decrypts it, as text for messages


def rank(members: Sequence[SnapshotSource], declared: int, known: Mapping[str, Any]) -> list[SnapshotSource]:
    """
    Sort the members, the best source of a snapshot first. ``quorum`` stays set only for members of this cluster's quorum.

    A member that was restored or bootstrapped alone has a quorum of its own. So a member must also have the cluster ID of most of
    the ``declared`` members (or else the ``known`` ID), and the ``known`` UID of the namespace kube-system. A member that was
    started with --force-new-cluster keeps both, but lists too few members. A damaged member differs only in its digest,
    so one without a digest comes after those whose digests agree.
    """
    declared = max(declared, len(members))
    etcd_cluster, count = collections.Counter(member.etcd_cluster for member in members).most_common(1)[0]
    etcd_cluster = etcd_cluster if count >= quorum(declared) else known.get("etcd_cluster", etcd_cluster)
    uid = known.get("kube_system")
    related = [member for member in members if member.etcd_cluster == etcd_cluster and (not uid or member.cluster in (uid, None))]
    needed = quorum(max([declared, *(member.peers for member in related)]))
    digests = collections.Counter(member.digest for member in related if member.digest)

    def judge(member: SnapshotSource) -> SnapshotSource:
        votes = digests[member.digest] if member.digest else max(digests.values(), default=0)
        is_outvoted = len(digests) > 1 and votes < needed
        diverged = member.diverged or member not in related or 0 < member.peers < needed or is_outvoted
        cluster = uid if member.cluster is None else member.cluster
        return member._replace(quorum=member.quorum and not diverged, diverged=diverged, cluster=cluster)

    def preference(member: SnapshotSource) -> tuple[bool, bool, int]:
        return not member.quorum, member.diverged, int(not member.digest) if member.quorum else -member.revision

    return sorted(map(judge, members), key=preference)


def has_majority(digests: Mapping[str, str], members: int) -> bool:
    """Tell whether most of so many members have the same digest."""
    return max(collections.Counter(digests.values()).values(), default=0) >= quorum(members)


def out_of_step(first: Mapping[str, int], second: Mapping[str, int]) -> list[str]:
    """
    Return the members whose revision contradicts that of most others, given two rounds of linearizable reads by URL.

    If two members have the same data, neither returns less in the second round than the other did in the first.
    """
    agreeing = {url: sum(second[url] >= first[other] and second[other] >= first[url] for other in second) for url in second}
    return [url for url, count in agreeing.items() if count < quorum(len(second))]


def note(facts: Mapping[str, Any], release: str | None, complete: bool) -> BackupNote:
    """Return the content of the INDEX file for a new backup."""
    return {
        "revision": facts.get("revision"),
        "release": release,
        "cluster": facts.get("cluster") or None,
        "etcd_cluster": facts.get("etcd_cluster"),
        "quorum": bool(facts.get("quorum")),
        "complete": complete,
    }


def abridged(recipients: Sequence[str]) -> list[str]:
    """Return enough of the public keys to recognize them. A note must stay small, and some keys have thousands of characters."""
    return [" ".join(key.split()[:2])[:NAMED_LENGTH] for key in recipients[:NAMED_KEYS]]


def opened_by(index: Mapping[str, Any]) -> str | None:
    """Return which file decrypts a backup, from its note, which any controller can write. None if the note does not say."""
    listed, path = index.get("recipients"), index.get("identity")
    keys = [key for key in listed if re.fullmatch(r"[\w +/=-]+", str(key))] if isinstance(listed, list) else []
    if not (names := " or ".join(abridged([*map(str, keys)]))):
        return None
    if not (isinstance(path, str) and path.isprintable()):
        return f"the private key of {names}"
    return f"{path} (public key {names})" if len(keys) == 1 else f"{path}, or another private key of {names}"


def copies(location: str, directory: str, sizes: Mapping[str, int], notes: Mapping[str, str]) -> list[Copy]:
    """Return the backups among the files of a ``Listing``, oldest first. Files that were only partly copied are skipped."""
    listed: list[Copy] = []
    for file, size in sizes.items():
        if not (match := FILE.fullmatch(file)):
            continue
        name, index = match[1], _index(notes.get(match[1] + INDEX, ""))
        if index.get("size", size) != size:
            continue
        proven = re.match(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", notes.get(name + PROOF, ""))
        listed.append({
            "name": name, "location": location, "path": join(directory, file), "made": made(name), "size": size,
            "revision": index["revision"] if type(index.get("revision")) is int else None,
            "release": index["release"] if re.fullmatch(r"\d[\w.+-]{0,30}", str(index.get("release"))) else None,
            "complete": is_complete(name) and index.get("complete") is not False, "proven": proven[0] if proven else None,
            "cluster": _owner(index)[0], "quorum": index["quorum"] if type(index.get("quorum")) is bool else None,
            "unreadable_note": name + INDEX in sizes and not index, "opened_by": opened_by(index),
        })  # fmt: skip
    return sorted(listed, key=lambda copy: copy["made"])


def is_foreign(copy: Copy, cluster: str | None) -> bool:
    """Tell whether a backup is known to belong to another cluster."""
    return bool(cluster and copy["cluster"] and copy["cluster"] != cluster)


def usable(listed: Sequence[Copy], cluster: str | None, now: float) -> list[Copy]:
    """
    Return the backups without those that belong to another cluster, were taken outside the quorum or have a future date.

    A backup whose note cannot be read is left out too, because it may be one of those.
    """
    latest = clock.timestamp(now + 60)
    known = [copy for copy in listed if not copy["unreadable_note"] and copy["made"] <= latest]
    return [copy for copy in known if copy["quorum"] is not False and not is_foreign(copy, cluster)]


def epoch(name: str) -> float:
    """Return the time in a backup's name as seconds since the epoch. Raises ValueError for an impossible date."""
    return datetime.datetime.strptime(name.partition("-")[2][:15] + "+0000", STAMP.replace("Z", "%z")).timestamp()


def later(name: str, seconds: int) -> str:
    """Return the name that a backup would have if it were taken ``seconds`` later."""
    return f"{name.partition('-')[0]}-{clock.compact(epoch(name) + seconds)}"


def made(name: str) -> str:
    """Return the time in the name of a backup as a timestamp."""
    match = NAME.match(name)
    assert match
    return "{}-{}-{}T{}:{}:{}Z".format(*match.groups()[1:])


def is_complete(name: str) -> bool:
    """Tell whether the name is that of a backup with pillar and keys, and not of a bare snapshot."""
    return name.startswith("kubernetes-")


def is_encrypted(path: str) -> bool:
    return path.endswith(".age")


def join(directory: str, file: str) -> str:
    """
    Join a directory and a file name.

    The directory may be an rclone remote, where a slash after the colon changes the meaning.
    """
    return directory + file if directory.endswith((":", "/")) else f"{directory}/{file}"


def expired(listing: Listing, keep: int, newest: str) -> list[str]:
    """
    Return the files to delete once the backup ``newest`` is stored and verified: all before the last ``keep`` good backups.

    A backup counts or expires only if its note names the same cluster as ``newest``, and its date is not later: a wrong clock
    must not push the good backups out. Nothing expires if ``newest`` was taken outside the quorum, and no complete backup expires
    if ``newest`` is incomplete. The last backup that passed a drill always stays. Until the identity of ``newest`` is stored
    elsewhere, so does every backup that opens without it: plain ones, and those for other recipients.

    Scheduled backups and the others are counted apart, so that daily ones do not push out the one from before an upgrade.
    """
    notes = {file.removesuffix(INDEX): _index(text) for file, text in listing["notes"].items() if file.endswith(INDEX)}
    owner = _owner(notes.get(newest, {}))
    names = {name for name in notes if NAME.fullmatch(name) and _owner(notes[name]) == owner and made(name) <= made(newest)}
    stored = {copy["name"]: copy for copy in copies("", "", **listing) if copy["name"] in names}
    if not all(owner) or newest not in stored or not stored[newest]["quorum"]:
        return []
    complete = stored[newest]["complete"]
    kept = {name for name in names if _is_scheduled(name, notes[name]) != _is_scheduled(newest, notes[newest])}
    good = [name for name, copy in stored.items() if name not in kept and copy["quorum"] and copy["complete"] == complete]
    peers = _one_per_period(good, notes)
    kept |= {*[name for name in stored if name + PROOF in listing["sizes"]][-1:]}
    if not complete:
        kept |= {name for name, copy in stored.items() if copy["complete"]}
    if notes[newest].get("identity_stored") is False:
        kept |= {name for name in names if notes[name].get("recipients") != notes[newest].get("recipients")}
    old = {name for name in names - kept if peers[keep - 1 :] and made(name) < made(peers[-keep])}
    files = [file for file in listing["sizes"] if file.partition(".")[0] in old and is_ours(file)]
    # The notes are deleted last, because a backup that is left without its note would never expire.
    return sorted(files, key=lambda file: (file.endswith(INDEX), file))


def expendable(listing: Listing, owner: SnapshotSource, needed: int) -> list[str]:
    """
    Return the files of the oldest backups of ``owner``'s cluster whose deletion frees ``needed`` bytes; [] if none do.

    It spares all that ``expired`` spares, and the last ``LEAST_KEPT`` good backups.
    """
    own = [
        copy
        for copy in copies("", "", **listing)
        if copy["quorum"] and _owner(_index(listing["notes"][copy["name"] + INDEX])) == (owner.cluster, owner.etcd_cluster)
    ]
    good = [copy["name"] for copy in own if copy["complete"]] or [copy["name"] for copy in own]
    for keep in range(len(good), LEAST_KEPT - 1, -1):
        files = expired(listing, keep, good[-1])
        if sum(listing["sizes"][file] for file in files) >= needed:
            return files
    return []


def _is_scheduled(name: str, index: Mapping[str, Any]) -> bool:
    """Tell whether a timer took a backup. Up to release 1.3.0, notes did not say so, and only the controllers had timers."""
    return bool(index.get("scheduled", "period" in index or not is_complete(name)))


def _one_per_period(names: Sequence[str], notes: Mapping[str, Mapping[str, Any]]) -> list[str]:
    """
    Return the backups of only one controller for each scheduled time.

    Further controllers take a backup for the same time if the first controller is slow or fails.
    """
    first_controllers: dict[str, object] = {}
    counted = []
    for name in names:
        controller, period = notes[name].get("node"), notes[name].get("period")
        if not period or first_controllers.setdefault(str(period), controller) == controller:
            counted.append(name)
    return counted


def describe_pruned(directory: str, files: Sequence[str]) -> list[str]:
    names = sorted(file for file in files if FILE.fullmatch(file))
    return [f"Pruned from {directory}: {', '.join(names)}."] if names else []


def describe_foreign(directory: str, listing: Listing, newest: str) -> list[str]:
    """Return a warning if a directory also holds backups of another cluster."""
    cluster = _owner(_index(listing["notes"].get(newest + INDEX, "")))[0]
    if not (foreign := [copy["name"] for copy in copies("", "", **listing) if is_foreign(copy, cluster)]):
        return []
    return [
        f"{directory} also has backups of another cluster ({len(foreign)}, the newest is {foreign[-1]}), which are never pruned. "
        "If this cluster was bootstrapped by mistake, restore one of them. Otherwise give each cluster its own destination."
    ]


def is_ours(file: str) -> bool:
    """Tell whether a file is a backup, or a note beside one."""
    return bool(FILE.fullmatch(file) or (file.endswith((INDEX, PROOF)) and NAME.fullmatch(file.rpartition(".")[0])))


def size(count: float) -> str:
    """Format a number of bytes for a message."""
    return f"{count / MIB:.1f} MiB" if count < 100 * MIB else f"{count / MIB:.0f} MiB"


def age(seconds: float) -> str:
    """Format a duration for a message."""
    if seconds < 2 * 3600:
        return f"{seconds / 60:.0f} min"
    return f"{seconds / 3600:.0f} h" if seconds < 48 * 3600 else f"{seconds / 86400:.0f} days"


def _owner(index: Mapping[str, Any]) -> tuple[str | None, ...]:
    """
    Return the two IDs of the cluster in a backup's note: the UID of kube-system, and etcd's cluster ID.

    A cluster that was restored on other machines differs from its original only in the second ID.
    """
    return tuple(
        str(index[key]) if re.fullmatch(r"[0-9a-f-]{1,36}", str(index.get(key))) else None for key in ("cluster", "etcd_cluster")
    )


def _index(text: str) -> dict[str, Any]:
    with suppress(ValueError, TypeError, RecursionError):
        return dict(json.loads(text or "{}"))
    return {}
