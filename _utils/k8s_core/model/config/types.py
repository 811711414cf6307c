"""What ``resolve`` makes of the pillar, as types: the configuration of the cluster, that of a node, and their parts."""

from typing import Any, TypedDict

from k8s_core.model.config import sections
from k8s_core.model.config.schema import ComponentKey, ComponentName
from k8s_core.model.config.sections import File, Mode, Override, Pair, Probe, Unit, Usage
from k8s_core.model.job import Job

Settings = dict[str, Any]  # flags by name: each a str, and a list of str for the few that Kubernetes repeats
Components = dict[str, "Component"]  # by name: kube-apiserver, kube-controller-manager, kube-scheduler, etcd


class InJob(TypedDict, total=False):
    """What ``Job.bind`` adds, before an entry point passes something to the core."""

    job: Job


class InRehearsal(InJob, total=False):
    """What a component has in a rehearsal only."""

    unit_name: str
    stands_for: str  # the home that flags and files name
    network: str  # path of the sandbox's network namespace
    since: float
    replaced: dict[str, str]  # by name, the files of its generation that have another content there
    overridden: Settings  # the flags that have another value there; None removes one


class Instance(InRehearsal):
    """What it takes to ask a node's own API server."""

    name: ComponentName
    home: str  # directory of its generations
    address: str
    port: int


class NodePki(TypedDict):
    """Where a node finds its certificates."""

    pillar: str
    files: dict[str, str]
    directory: str  # on the master


class Common(sections.ComponentRollout):
    """What all components of a node have in common."""

    minion: str  # this node's id
    api: Instance | None
    etcd_managed: bool
    etcdctl: str
    neighbours: dict[str, str]  # the other controllers: minion id to address
    log_dir: str
    pki: NodePki


class Component(Instance, Common):
    """A component of a node: references to secrets, never secrets."""

    key: ComponentKey
    user: str
    group: str
    release: str
    release_said: bool  # by the pillar; else it is what runs, or the formula's default
    binary: str
    binary_managed: bool
    probe: Probe
    settings: Settings
    joined: list[str]  # flags whose elements the pillar lists, and which are joined: does the binary take that?
    files: dict[str, File]  # of a generation, by name
    pairs: dict[str, Pair]  # certificates, with what they must be fit for
    directories: dict[str, str]  # what the component writes to, with modes
    unit: Unit
    own_options: dict[str, str]  # of the unit, that the operator declares: SECTION:OPTION to its place in the pillar
    first_start: Settings  # flags that only a member of etcd without data reads


class AwaitedComponent(TypedDict):
    """The component that must run a release before links lead to it."""

    name: ComponentName
    home: str
    release: str


class Download(InJob):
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
    ignore: list[Override]
    mode: Mode
    runs: AwaitedComponent | None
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
    usage: list[Usage]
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


class PkiRun(TypedDict, total=False):
    """What ``Pki`` has during one run only."""

    stamp: str  # its moment, under which it keeps what it replaces


class Pki(sections.PkiSettings, PkiRun):
    """What the master makes and hands out: the key ``pki`` of a cluster's configuration."""

    certificates: list[Certificate]
    deliveries: list[Delivery]
    encryption_keys: list[str]
    by_hand: list[str]


class Admin(sections.DeclaredAdmin):
    """The operator's kubeconfig, and the paths of its parts on the master."""

    user: str
    authority: str
    certificate: str
    key: str
    made: bool  # the master makes the certificate


class Config(sections.Shared):
    """The configuration of the cluster, as the master has it."""

    pki: Pki
    admin: Admin
    phases: list[list[str]]  # names of SLS, in the order of a rollout
    node: None
    components: Components  # empty


class Node(TypedDict):
    """The facts of a controller."""

    id: str
    arch: str  # as in the paths of dl.k8s.io
    interfaces: dict[str, list[str]]  # their addresses
    address: str  # the declared one


class NodeNotes(TypedDict, total=False):
    """What ``system.pillar`` adds."""

    notes: list[str]


class NodeConfig(sections.Declared, NodeNotes):
    """The configuration of one controller."""

    node: Node
    components: Components
    after: dict[str, str]  # by component: the one that must serve before it starts
    downloads: list[Download]
    releases: list[Releases]
    needrestart: str  # the text that exempts the units
    scheduled: dict[str, str]  # the files of scheduled backups, by path


AnyConfig = sections.Declared | Config
