"""The rows that the configuration consists of, as types: what each key holds."""

from collections.abc import Mapping
from typing import Any, TypedDict

Config = Mapping[str, Any]  # the pillar over the defaults, or what ``resolve`` made of it
Settings = dict[str, Any]  # flags by name: each a str, and a list of str for the few that Kubernetes repeats
Components = dict[str, "Row"]  # by name: kube-apiserver, kube-controller-manager, kube-scheduler, etcd


class InRehearsal(TypedDict, total=False):
    """What a row has in a rehearsal only."""

    unit_name: str
    stands_for: str  # the home that flags and files name
    since: float


class ApiRow(InRehearsal):
    """What it takes to ask a node's own API server."""

    name: str
    home: str  # directory of its generations
    address: str
    port: int


class ProbedRow(ApiRow):
    """What it takes to ask whether a component serves."""

    probe: dict[str, Any]


class Common(TypedDict):
    """What the rows of all components of a node have in common."""

    api: ApiRow | None
    etcd_managed: bool
    etcdctl: str
    neighbours: dict[str, str]  # the other controllers: minion id to address
    log_dir: str
    pki: dict[str, Any]
    # From the pillar's ``rollout``.
    gate: dict[str, Any]
    adopt: bool
    found: bool
    replace: list[str]
    delete_data: bool
    drop_encryption_keys: bool
    mode: str
    rehearsal: dict[str, Any]
    turn: dict[str, Any]
    snapshots: dict[str, Any]
    ignore: list[str]
    preflight: dict[str, Any]
    keep_generations: int


class Row(ProbedRow, Common):
    """A component of a node, a row of the configuration's ``components``: references to secrets, never secrets."""

    key: str  # in the pillar, for instance controller_manager
    user: str
    group: str
    release: str
    release_said: bool  # by the pillar; else it is what runs, or the formula's default
    binary: str
    binary_managed: bool
    settings: Settings
    joined: list[str]  # flags whose elements the pillar lists, and which are joined: does the binary take that?
    files: dict[str, dict[str, Any]]  # of a generation, by name
    pairs: dict[str, dict[str, Any]]  # certificates, with what they must be fit for
    directories: dict[str, str]  # what the component writes to, with modes
    unit: dict[str, dict[str, Any]]
    own_options: dict[str, str]  # of the unit, that the operator declares: SECTION:OPTION to its place in the pillar
    first_start: Settings  # flags that only a member of etcd without data reads


class Download(TypedDict):
    """A file that a node fetches."""

    name: str
    directory: str
    source: str
    sums: str  # URL of the published checksum
    checksum: str  # pinned; "" for the published one
    checksum_key: str  # in the pillar, as the other two
    mirror_key: str
    unsupported: str  # why this release is not for this formula, or ""
    directory_key: str
    release_dir: str
    homes: list[str]  # of components whose binaries are not replaced
    members: dict[str, str]  # of an archive: file name to path inside it
    timeout_s: int
    ca: str  # file on the node; "" for those that the system trusts
    min_free_mib: int
    adopt: bool
    ignore: list[str]  # refusals
    mode: str
    runs: dict[str, str] | None  # name, home and release of the component that the links wait for
    links: dict[str, str]  # for people: link to target


class Releases(TypedDict):
    """A directory of releases, and how many are kept."""

    directory: str
    declared: str
    homes: list[str]
    keep: int


class Certificate(TypedDict, total=False):
    """A certificate that the master makes."""

    name: str
    minion: str | None  # None: for the master itself
    authority: str
    usage: list[str]
    common_name: str
    organization: str  # only if there is one
    sans: list[str]  # IP:… and DNS:…
    days_valid: int
    path: str
    key: str


class Delivery(TypedDict, total=False):
    """A file that the master copies to a minion's share."""

    minion: str | None
    name: str
    target: str
    sources: list[str]  # the first one that is there counts
    beside: list[str]  # what counts too, while a CA or key is exchanged
    kinds: list[str]  # what the file is used as, see ``certificates.kinds``


class Pki(TypedDict, total=False):
    """What the master makes and hands out: the key ``pki`` of a cluster's configuration."""

    directory: str
    file_tree: str  # where Salt looks for shares, if not in ``directory``
    pillar: str
    files: dict[str, str]  # names that the operator's files have
    algorithm: str
    key_size_bits: int
    days_valid: int
    days_remaining: int
    days_warning: int
    authorities: dict[str, dict[str, Any]]
    service_account: dict[str, Any]
    encryption: dict[str, Any]
    certificates: list[Certificate]
    deliveries: list[Delivery]
    encryption_keys: list[str]
    by_hand: list[str]
    stamp: str  # the moment of a run, under which it keeps what it replaces
