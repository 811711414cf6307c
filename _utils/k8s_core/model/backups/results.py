"""This module defines what the master and a controller tell each other in a backup, a drill, an extraction or a transfer."""

from typing import Literal, TypedDict

from k8s_core.model.keys import configuration

Payload = Literal["snapshot", "encryption"]
Scan = Literal["never", "without majority", "always"]  # when the members of a large etcd hash all their data


class OfferedFile(TypedDict):
    """Holds what the master needs to fetch a file."""

    path: str
    size: int
    sha256: str
    public: str  # the controller's key for transfers


class SnapshotFacts(TypedDict, total=False):
    """Holds what ``etcdutl`` says of a snapshot."""

    revision: int
    totalKey: int
    totalSize: int
    hash: int


class SavedSnapshot(OfferedFile, SnapshotFacts, total=False):
    """Describes a snapshot that is ready to be fetched, and where it comes from."""

    member: str
    cluster: str
    etcd_cluster: str
    quorum: bool
    diverged: list[str]
    warnings: list[str]
    encryption: list[configuration.Entry]
    binaries: dict[str, dict[str, str]]


class Extracted(TypedDict):
    """Describes the objects that a controller has read from a backup. It stays in the job cache, so it has no content."""

    offer: OfferedFile
    count: int
    omitted: dict[str, dict[str, int]]  # by reason and resource
    notes: list[str]
    definitions: list[str]
    reclaimed: list[str]
    unreadable: str


class WindowRequest(TypedDict):
    """Asks a controller for a window of a file."""

    offset: int
    end: int
    key: str  # wrapped for that controller
    name: str  # for ``cp.push``; "" for events


class Receiver(TypedDict):
    """Tells where a controller receives a file, and how many bytes it has."""

    offset: int
    path: str
    target: str
    public: str


class PartReceiver(TypedDict):
    """Tells where a controller receives the master's part of backups, and the encryption that the part has to describe."""

    receiver: Receiver | None  # None if it has that part already
    encryption: configuration.LiveEncryption | None  # None if that is not known


class Parcel(TypedDict):
    """Holds the part of a file that one job delivers: as windows on the file server, or else as ``data``."""

    offset: int
    end: int
    urls: list[str]
    saltenv: str
    data: str
