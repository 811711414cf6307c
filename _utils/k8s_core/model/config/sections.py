"""
The sections of ``defaults.yaml`` as types; ``table`` describes each key. The values are plain dictionaries, because they travel
through Jinja and JSON. A test keeps the keys equal.
"""

from typing import Any, Literal, TypedDict

ComponentKey = Literal["etcd", "apiserver", "controller_manager", "scheduler"]  # in the pillar
ComponentName = Literal["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
Mode = Literal["automatic", "manual", "renewals"]
Override = Literal[
    "turn", "neighbours", "skew", "downgrade", "etcd", "overlap", "etcd-ports", "members", "identity", "release", "drop-ins",
    "issuers", "audiences", "service-account-key", "client-ca", "service-cidr", "pod-cidr", "api-port", "names",
    "endpoint", "plain-mirror", "holders", "source-address", "declared", "quorum", "backup", "removed-apis", "kubelet-skew",
]  # fmt: skip
Usage = Literal["serverAuth", "clientAuth"]
Unit = dict[str, dict[str, Any]]  # of systemd: {section: {option: value}}


class Cluster(TypedDict):
    name: str
    domain: str
    pod_cidr: str
    service_cidr: str
    dns_ip: str


class Endpoint(TypedDict):
    host: str
    port: int
    managed: bool
    address: str


class Binaries(TypedDict):
    names: list[str]
    mirror: str
    checksums: dict[str, str | dict[str, str]]  # by file: for all architectures, or for each
    ca: str
    algorithm: Literal["sha256", "sha512"]
    timeout_s: int


class Preflight(TypedDict):
    max_clock_skew_s: int
    min_free_mib: int
    min_available_memory_mib: int


class Turn(TypedDict):
    key: str
    timeout_s: float
    ttl_s: int
    neighbours_timeout_s: float
    settle_s: float


class Rehearsal(TypedDict):
    enabled: bool
    data: Literal["snapshot", "empty"]
    directory: str
    max_mib: int
    memory_max_mib: int
    timeout_s: float
    window_s: float


class Gate(TypedDict):
    timeout_s: float
    interval_s: float
    consecutive: int
    window_s: float


class Snapshots(TypedDict):
    directory: str
    keep: int


class ComponentRollout(TypedDict):
    """The part of ``rollout`` that is copied into the row of each component."""

    mode: Mode
    adopt: bool
    found: bool
    replace: list[str]
    delete_data: bool
    drop_encryption_keys: bool
    ignore: list[Override]
    keep_generations: int
    preflight: Preflight
    turn: Turn
    rehearsal: Rehearsal
    gate: Gate
    snapshots: Snapshots


class Rollout(ComponentRollout):
    keep_releases: int
    record_dir: str


class Backups(TypedDict):
    schedule: str
    directory: str
    keep: int
    recipients: list[str]
    command: str
    destination: str
    remotes: dict[str, dict[str, Any]]  # by name; without their options, which have credentials
    timeout_s: int
    max_age_h: int
    max_proven_age_h: int
    sets: str


class Kubeconfig(TypedDict, total=False):
    server: str
    user: str
    authority: list[str]
    certificate: str
    key: str
    cluster: str
    embed: bool


class EncryptionRule(TypedDict):
    resources: list[str]
    providers: list[dict[str, Any]]  # each {name: options}


class File(TypedDict, total=False):
    """A file of a generation. Exactly one of the keys from ``pki`` to ``pillar`` says where its content comes from."""

    pki: list[str]
    yaml: Any
    text: str
    config: bool  # in a row, ``yaml`` replaces it
    encryption: list[EncryptionRule]  # the pillar has ``true``
    kubeconfig: Kubeconfig
    pillar: str
    reload: bool
    mode: str
    fits: str


class Pair(TypedDict, total=False):
    """What a certificate of a generation must be valid for."""

    key: str
    authority: str
    usage: Usage
    sans: list[str]


class Probe(TypedDict, total=False):
    path: str
    lease: str
    by_flags: bool  # in a row only: the lease was derived from the flags


class Component(TypedDict):
    user: str
    group: str
    settings: dict[str, Any]
    files: dict[str, File]
    pairs: dict[str, Pair]
    directories: dict[str, str]
    unit: Unit
    probe: Probe


class ApiServer(Component):
    enabled: bool
    port: int


class ControllerManager(ApiServer):
    conf_dir: str


class Scheduler(ControllerManager):
    config: dict[str, Any]


class Etcd(Component):
    managed: bool
    servers: list[str]
    release: str
    mirror: str
    checksums: dict[str, str]
    release_dir: str
    conf_dir: str
    data_dir: str
    client_port: int
    peer_port: int


class Authority(TypedDict, total=False):
    managed: bool
    enabled: bool  # this and the next: the signer only
    key_on_nodes: bool
    common_name: str
    days_valid: int


class Managed(TypedDict):
    managed: bool


class KeyType(TypedDict):
    algorithm: Literal["ec", "rsa"]
    key_size_bits: int


class PkiSettings(KeyType):
    directory: str
    file_tree: str
    pillar: str
    files: dict[str, str]
    days_valid: int
    days_remaining: int
    days_warning: int
    authorities: dict[str, Authority]
    service_account: Managed
    encryption: Managed


DeclaredCertificate = TypedDict(  # ``for`` is a keyword
    "DeclaredCertificate",
    {
        "authority": str,
        "usage": list[Usage],
        "common_name": str,
        "organization": str,
        "sans": list[str],
        "extra_sans": list[str],
        "for": Literal["master"],
        "days_valid": int,
    },
    total=False,
)


class DeclaredPki(PkiSettings):
    certificates: dict[str, DeclaredCertificate]


class DeclaredAdmin(TypedDict):
    kubeconfig: str
    server: str


class Worker(TypedDict):
    files: dict[str, str | dict[str, Any]]


class Shared(TypedDict):
    """The keys that have the same type in every form of the configuration."""

    release: str
    controllers: dict[str, str]
    interface: str
    cluster: Cluster
    endpoint: Endpoint
    conf_dir: str
    bin_dir: str
    release_dir: str
    log_dir: str
    binaries: Binaries
    rollout: Rollout
    backups: Backups
    apiserver: ApiServer
    controller_manager: ControllerManager
    scheduler: Scheduler
    etcd: Etcd
    unit: Unit
    encryption: list[EncryptionRule]
    worker: Worker
    objects: dict[str, dict[str, Any]]
    unsaid: list[str]  # not of the pillar: the keys of the releases that it leaves to the formula


class Declared(Shared):
    """The pillar merged over the defaults."""

    pki: DeclaredPki
    admin: DeclaredAdmin
