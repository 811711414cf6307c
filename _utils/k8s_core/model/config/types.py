"""This module defines the types that ``resolve`` returns: the configuration of the cluster or a controller, and their parts."""

from typing import Any, TypedDict

from k8s_core.model.config import sections
from k8s_core.model.config.schema import ComponentKey, ComponentName
from k8s_core.model.config.sections import DeclaredFile, DeclaredPair, Mode, Probe, Unit, Usage
from k8s_core.model.util.job import Job

Settings = dict[str, Any]  # flags by name: each a str, and a list of str for the few that Kubernetes repeats
Components = dict[str, "Component"]  # by name: kube-apiserver, kube-controller-manager, kube-scheduler, etcd


class InJob(TypedDict, total=False):
    """Holds the field that ``Job.bind`` adds before an entry point passes a value to the core."""

    job: Job


class InRehearsal(InJob, total=False):
    """Holds the fields that a component has only in a rehearsal."""

    unit_name: str
    stands_for: str  # the home that flags and files name
    network: str  # path of the sandbox's network namespace
    since: float
    replaced: dict[str, str]  # by name, the files of its generation that have another content there
    overridden: Settings  # the flags that have another value there; None removes one


class Instance(InRehearsal):
    """Holds the fields that are needed to send requests to a controller's own API server."""

    name: ComponentName
    home: str  # directory of its generations
    address: str
    port: int


class ControllerPki(TypedDict):
    """Tells a controller where to find its certificates."""

    pillar: str
    files: dict[str, str]
    directory: str  # on the master


class Common(sections.ComponentRollout):
    """Holds the fields that all components of a controller share."""

    minion: str  # this controller's minion ID
    api: Instance | None
    etcd_managed: bool
    etcdctl: str
    neighbours: dict[str, str]  # the other controllers: minion id to address
    log_dir: str
    pki: ControllerPki


class Component(Instance, Common):
    """Describes a component of a controller. It holds references to secrets, never the secrets themselves."""

    key: ComponentKey
    user: str
    group: str
    release: str
    release_said: bool  # the pillar declares the release; otherwise it is the running release, or the formula's default
    binary: str
    binary_managed: bool
    probe: Probe
    settings: Settings
    joined: list[str]  # flags whose list was joined into one value; the preflight checks that the binary splits it
    files: dict[str, DeclaredFile]  # of a generation, by name
    pairs: dict[str, DeclaredPair]  # certificates, with what they must be fit for
    directories: dict[str, str]  # what the component writes to, with modes
    unit: Unit
    own_options: dict[str, str]  # the unit options that the operator sets: SECTION:OPTION to its pillar key
    first_start: Settings  # flags that only a member of etcd without data reads


class AwaitedComponent(TypedDict):
    """Names the component that must run a release before the links in ``bin_dir`` point to that release."""

    name: ComponentName
    home: str
    release: str


class RecordedPin(TypedDict):
    """Holds the checksum that the master has recorded at a program's first use."""

    sha256: str
    by: str  # the machines that had the file then
    at: str


class Download(InJob):
    """Describes a file that a controller or worker downloads."""

    name: str
    program: str  # name, release and architecture, by which a pin is recorded
    directory: str
    source: str
    sums: str  # URL of the published checksum; "" if there is none
    checksum: str  # pinned in the pillar; "" for the published one
    recorded: RecordedPin | None  # which the file must match, too. Only ``pins.held`` sets it
    checksum_key: str  # a pillar key for messages, like mirror_key and directory_key
    mirror_key: str
    unsupported: str  # why the formula does not support this release, or ""
    directory_key: str
    release_dir: str
    homes: list[str]  # of components whose binaries are not replaced
    members: dict[str, str]  # of an archive: file name to path inside it
    timeout_s: int
    ca: str  # path of a CA file on the machine; "" for the system's CAs
    min_free_mib: int
    adopt: bool
    ignore: list[str]
    mode: Mode
    runs: AwaitedComponent | None
    links: dict[str, str]  # link to target; only operators use these links


class Releases(TypedDict):
    """Describes a directory of releases, and how many of them are kept."""

    directory: str
    declared: str
    homes: list[str]
    keep: int


class Certificate(TypedDict, total=False):
    """Describes a certificate that the master issues."""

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
    """Describes a file that the master copies to a minion's host directory."""

    minion: str | None
    name: str
    target: str
    sources: list[str]  # the first file that exists is used
    beside: list[str]  # the next and former CA or key, which are included during a rotation
    kinds: list[str]  # what the file is used as, see ``certificates.kinds``


class PkiRun(TypedDict, total=False):
    """Holds the fields that ``Pki`` has only during a run."""

    stamp: str  # the run's timestamp, under which replaced files are archived
    keeps_certificates: bool  # those that are not declared stay in the host directories


class Pki(sections.PkiSettings, PkiRun):
    """Lists the files that the master creates and delivers. It is the key ``pki`` of a cluster's configuration."""

    certificates: list[Certificate]
    deliveries: list[Delivery]
    encryption_keys: list[str]
    by_hand: list[str]


class Admin(sections.DeclaredAdmin):
    """Describes the admin kubeconfig, with the paths of its credentials on the master."""

    user: str
    authority: str
    certificate: str
    key: str
    made: bool  # the master makes the certificate


class Config(sections.Shared):
    """Holds the configuration of the cluster, as the master has it."""

    pki: Pki
    admin: Admin
    phases: list[list[str]]  # names of SLS, in the order of a rollout
    node: None
    components: Components  # empty


class ControllerFacts(TypedDict):
    """Holds the facts of a controller."""

    id: str
    arch: str  # as in the paths of dl.k8s.io
    interfaces: dict[str, list[str]]  # their addresses
    address: str  # the declared one


class OperatorNotes(TypedDict, total=False):
    """Holds the notes for the operator, which ``resolve`` and ``system.pillar`` add."""

    notes: list[str]


class ControllerConfig(sections.Declared, OperatorNotes):
    """Holds the configuration of one controller."""

    node: ControllerFacts
    components: Components
    after: dict[str, str]  # by component: the one that must serve before it starts
    downloads: list[Download]
    releases: list[Releases]
    needrestart: str  # the configuration that keeps needrestart from restarting the formula's units
    scheduled: dict[str, str]  # the files of scheduled backups, by path
    packages: dict[str, list[str]]  # by the SLS that needs them; each has a program of its own name
    holds_edits: bool  # this run leaves objects and scheduled backups as they are
    balancer: dict[str, Any]  # the values for the templates of HAProxy and keepalived, except for the peers


AnyConfig = sections.Declared | Config
