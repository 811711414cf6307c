"""This module defines the arguments that the master passes to ``k8s_backup.step`` on a controller."""

from typing import Literal, TypedDict

from k8s_core.model.controllers.tasks import Task

Payload = Literal["snapshot", "encryption", "keys"]
Scan = Literal["never", "without majority", "always"]


class Order(TypedDict, total=False):
    """Holds the arguments of one step of a backup, restore or transfer. Each step reads only some of them."""

    name: str  # of the backup or restore

    # A snapshot
    own: bool  # of this member's data, with or without a quorum
    former: str  # of the data from before this restore
    quorum: bool  # only from a member of the quorum
    scan: Scan  # when the members of a large etcd hash all their data

    # A restore
    preview: bool
    member_down: bool
    bump: int  # revisions that are added
    token: str  # of the new etcd cluster
    back: bool  # start with the previous data

    # A transfer
    what: Payload
    size: int
    unpacked: int  # further bytes that the file needs on the controller
    room: int
    spares_etcd: bool  # the file must leave etcd's reserve free, which a restore need not
    sha256: str
    sha256s: list[str]
    path: str
    paths: dict[str, str]  # by controller, as are the next two
    targets: dict[str, str]
    keys: dict[str, str]
    offset: int
    end: int
    upload: str
    windows: list["Order"]
    urls: list[str]
    saltenv: str
    data: str

    # Scheduled backups, drills and extractions
    file: str
    made: float
    at: str
    tasks: dict[str, Task]
    selection: dict[str, list[str]]
