"""
Every key of the pillar, as ``name: Annotated[type, kind, default]`` with its description in a ``#:`` comment. After a change, run
``docs/tools/pillar.py``, which writes the reference and the JSON Schema.

The kind reads what people write; ``bool``, ``str``, a ``Literal`` and a section imply theirs. Defaults that are documents, or
differ between components or CAs, are in ``defaults.yaml``. Errors of several keys together are in ``consistency``. The values are
plain dictionaries, because they travel through Jinja and JSON.
"""

from typing import Annotated, Any, Literal, TypedDict, get_args

from k8s_core.model.config import compounds, kinds, node_values, values
from k8s_core.model.config.flags import Flags
from k8s_core.model.config.kinds import Entry, Many, Section, Table
from k8s_core.model.config.recipients import recipients
from k8s_core.model.config.schema import API, CONTROL_PLANE, MANAGER, SCHEDULER, ComponentKey
from k8s_core.model.config.table import section
from k8s_core.model.config.values import (
    choice,
    days,
    directory,
    mebibytes,
    number,
    optional,
    port,
    seconds,
    timeout,
    whole_seconds,
)

Mode = Literal["automatic", "manual", "renewals"]
Override = Literal[
    "turn", "neighbours", "skew", "downgrade", "etcd", "overlap", "etcd-ports", "members", "identity", "release", "drop-ins",
    "issuers", "audiences", "service-account-key", "client-ca", "service-cidr", "pod-cidr", "api-port", "names",
    "endpoint", "plain-mirror", "holders", "source-address", "declared", "quorum", "backup", "removed-apis", "kubelet-skew",
    "unmanaged-pods", "drain", "nodes", "node-gate", "last-worker", "displaced-pods", "foreign-nodes", "workloads", "connections",
    "unknown-fields",
]  # fmt: skip
Usage = Literal["serverAuth", "clientAuth"]
Unit = dict[str, dict[str, Any]]  # of systemd: {section: {option: value}}

materials, sans = Many(values.material, required=True), Many(values.subject_name)
overrides = Many(choice(*get_args(Override), noun="override"), optional=True)


class Cluster(TypedDict):
    #: In kubeconfigs, `--cluster-name` and etcd's token. A change restarts the controller manager.
    name: Annotated[str, values.cluster_name, "kubernetes"]
    #: DNS domain, also in the issuer of tokens. Change it with `k8s_rollout.rotate_issuer`.
    domain: Annotated[str, values.domain, "cluster.local"]
    #: Addresses of pods; for dual stack two ranges, the controllers' IP family first. It may grow, or get a second family. Other
    #: changes are refused.
    pod_cidr: Annotated[str, values.ranges(), "10.200.0.0/16"]
    #: Addresses of Services, written as `pod_cidr`. Its first address is in the API server's certificate. It may only get a
    #: second family.
    service_cidr: Annotated[str, values.ranges(values.LEAST_SERVICES), "10.32.0.0/16"]
    dns_ip: Annotated[str, optional(values.address), ""]  #: Where pods find DNS. Empty: the tenth address of `service_cidr`.


class Endpoint(TypedDict):
    #: Name or address of the load balancer, with or without `:PORT`. Empty: `address`.
    host: Annotated[str, optional(values.host), ""]
    port: Annotated[int, port, 6443]  #: The load balancer's port.
    managed: Annotated[bool, False]  #: `true`: each controller runs HAProxy, and keepalived gives `address` to one of them.
    address: Annotated[str, optional(values.address), ""]  #: A free address in the controllers' network. Only with `managed`.


class Binaries(TypedDict):
    #: What to download. Put others into `release_dir/RELEASE/bin/` yourself.
    names: Annotated[list[str], Many(values.file_name, distinct=True), [API, MANAGER, SCHEDULER, "kubectl"]]
    #: Has `/vRELEASE/bin/linux/ARCH/NAME`. An `http://` mirror needs a pin for each file.
    mirror: Annotated[str, values.mirror, "https://dl.k8s.io"]
    #: Pins, as `NAME: sha256:HEX`, `sha512:HEX`, bare hex or `{amd64: HEX, arm64: HEX}`. Without one, the mirror's checksum
    #: counts. `salt-run k8s_release.pin` writes them.
    checksums: Annotated[dict[str, str | dict[str, str]], Table(compounds.checksum), {}]
    #: File on the nodes with the only CAs to trust for mirrors, etcd's too. Empty: the system's.
    ca: Annotated[str, optional(values.path), ""]
    algorithm: Annotated[Literal["sha256", "sha512"], "sha256"]  #: Which of the mirror's checksums counts.
    timeout_s: Annotated[int, whole_seconds, 60]  #: How long the mirror may be silent.


class Preflight(TypedDict):
    max_clock_skew_s: Annotated[int, whole_seconds, 5]  #: How much the clocks of two controllers may differ.
    min_free_mib: Annotated[int, mebibytes, 200]  #: Free space for the components' files, data, logs and binaries.
    #: Memory for a rehearsal, beside twice the size of etcd's data. 0: not checked.
    min_available_memory_mib: Annotated[int, mebibytes, 1024]


class Lock(TypedDict):
    key: Annotated[str, values.etcd_key, "/kubernetes_controller/turn"]  #: The lock's key in etcd.
    timeout_s: Annotated[float, timeout, 900]  #: How long to wait for the lock.
    ttl_s: Annotated[int, whole_seconds, 15]  #: When the lock of a node that is cut off expires.
    #: How long to wait, with the lock, until the other controllers are ready.
    neighbours_timeout_s: Annotated[float, seconds, 60]
    #: How long a restarted API server keeps the lock: at least `rise × inter − 1` of your load balancer.
    settle_s: Annotated[float, seconds, 0]


class Rehearsal(TypedDict):
    enabled: Annotated[bool, True]  #: `false`: only the gate protects what runs.
    data: Annotated[Literal["snapshot", "empty"], "snapshot"]  #: On a copy of etcd's data, or on an empty etcd.
    directory: Annotated[str, optional(directory), ""]  #: Where the copy is, preferably not on etcd's disk. Empty: in memory.
    max_mib: Annotated[int, mebibytes, 2560]  #: With more data in etcd, the run fails and copies nothing.
    memory_max_mib: Annotated[int, mebibytes, 0]  #: Memory limit, with the copy. 0: 2048 plus four times the size of the data.
    timeout_s: Annotated[float, timeout, 120]  #: When a rehearsal fails. The check of the workloads has as long again.
    window_s: Annotated[float, seconds, 6]  #: How long everything must keep running once it is ready.


class Gate(TypedDict):
    timeout_s: Annotated[float, timeout, 150]  #: How long to wait for a healthy component.
    interval_s: Annotated[float, timeout, 0.3]  #: Between two checks.
    consecutive: Annotated[int, number("answers", 1), 3]  #: Checks that must pass in a row.
    window_s: Annotated[float, seconds, 1]  #: The least time between the first and the last of them.


class Snapshots(TypedDict):
    directory: Annotated[str, directory, "/var/backups/kubernetes_controller"]  #: Created with mode 0700 if missing.
    keep: Annotated[int, number(), 3]  #: How many stay. 0: none is taken.


class ComponentRollout(TypedDict):
    """The part of ``rollout`` that is copied into each component."""

    #: `automatic`: every state run rolls out. `manual`: a highstate only prepares, rehearses and reports. `renewals`: as
    #: `manual`, but renewed certificates are rolled out.
    mode: Annotated[Mode, "automatic"]
    #: Replace a component or a declared node's kubelet that the formula did not start, if its unit has the same name.
    #: For one run only.
    adopt: Annotated[bool, False]
    found: Annotated[bool, False]  #: Without a master: bootstrap a new cluster, on all controllers at once. For one run only.
    #: Controllers whose etcd data are lost for good. An empty data directory could also be a missing mount. For one run only.
    replace: Annotated[list[str], Many(values.minion, optional=True), []]
    #: `kubernetes_controller.clean` deletes data and keys, and does not move them aside. For one run only.
    delete_data: Annotated[bool, False]
    #: Drop or replace a key that is in use. What it encrypted is lost. For one run only.
    drop_encryption_keys: Annotated[bool, False]
    ignore: Annotated[list[Override], overrides, []]  #: Refusals to override. For one run only.
    keep_generations: Annotated[int, number(least=1), 5]  #: For each component, the live and the last good one included.
    preflight: Preflight  #: What is checked before anything is touched.
    turn: Lock  #: The restart lock. Only the node that holds it may restart something that serves.
    rehearsal: Rehearsal  #: New generations first run beside the live ones, in a network namespace.
    gate: Gate  #: The health check after a start, reload or restart.
    snapshots: Snapshots  #: Of etcd. Each node takes one before it changes to another release.


class Rollout(ComponentRollout):
    #: Releases of Kubernetes and of etcd. Older ones that no generation uses are removed.
    keep_releases: Annotated[int, number(), 3]
    #: On the master, owned by its user: the records of the newest 100 rollouts.
    record_dir: Annotated[str, directory, "/var/log/kubernetes_controller"]


class Backups(TypedDict):
    #: When a controller takes a backup, as systemd's `OnCalendar`. Empty: never.
    schedule: Annotated[str, optional(values.calendar), ""]
    #: On the controller that takes it. Created with mode 0700 if missing.
    directory: Annotated[str, directory, "/var/backups/kubernetes_controller/scheduled"]
    keep: Annotated[int, number(least=1), 14]  #: Backups in each place. The last complete one and the last proven one stay, too.
    #: Public keys to encrypt to; the master needs `age`. Without any, scheduled backups are plain snapshots without keys.
    recipients: Annotated[list[str], recipients, []]
    #: Runs as root with each scheduled backup as `$1`. If it fails, the next controller tries.
    command: Annotated[str, optional(values.text), ""]
    #: Where backups are copied, verified and pruned: a directory that master and controllers have mounted, or `REMOTE:PATH`. The
    #: master needs `rclone`.
    destination: Annotated[str, optional(values.destination), ""]
    # The configuration has their names only: the options have credentials.
    #: rclone's remotes, such as `offsite: {type: s3, provider: AWS}`.
    remotes: Annotated[dict[str, dict[str, Any]], Table(compounds.remote, values.remote_name), {}]
    #: A scheduled backup that takes longer fails. Its upload and `command` count, too.
    timeout_s: Annotated[int, whole_seconds, 3600]
    #: Health fails if the newest backup is older. With 0, the age follows from `schedule`.
    max_age_h: Annotated[int, number("hours"), 0]
    max_proven_age_h: Annotated[int, number("hours"), 0]  #: The same for the newest one that passed a drill. 0: any age passes.
    #: On the master, owned by its user: the backups of `k8s_rollout.backup`.
    sets: Annotated[str, directory, "/srv/kubernetes_controller/backups"]


class Kubeconfig(TypedDict, total=False):
    server: str  #: URL of the API server.
    user: str  #: Name of the user entry.
    authority: Annotated[list[str], materials]  #: The CAs to trust, named as for `pki`.
    certificate: Annotated[str, values.material]  #: The client certificate.
    key: Annotated[str, values.material]  #: Its key.
    cluster: str  #: Name of the cluster entry. Default: `kubernetes`.
    embed: bool  #: `false`: the kubeconfig names files beside it.


class EncryptionRule(TypedDict):
    resources: Annotated[list[str], compounds.resources]  #: What is encrypted: `secrets`, `deployments.apps`, `*.apps` or `*.*`.
    providers: Annotated[list[dict[str, Any]], compounds.providers]  #: The first one writes, and all read.


RULE = section(EncryptionRule, compounds.Rule, required=("resources", "providers"))
KUBECONFIG = section(Kubeconfig, Entry, required=("server", "user", "authority", "certificate", "key"))


class File(TypedDict, total=False):
    """A file of a generation. In a component, ``yaml`` replaces ``config``, and ``encryption`` has the rules, not ``true``."""

    pki: Annotated[list[str], materials]  #: Source: names of certificates, CAs or keys, joined in this order.
    yaml: Annotated[Any, compounds.yaml]  #: Source: the content as YAML, merged over the default. Not for secrets.
    text: str  #: Source: the content as text. Not for secrets.
    config: Annotated[bool, values.true]  #: Source: `scheduler:config`.
    encryption: Annotated[list[EncryptionRule], values.true]  #: Source: the EncryptionConfiguration that `encryption` describes.
    kubeconfig: Annotated[Kubeconfig, KUBECONFIG]  #: Source: a kubeconfig.
    pillar: str  #: Source: the pillar key of a text, such as `my_secrets:webhook`. For secrets.
    reload: bool  #: `true` if the component reads new content by itself. Otherwise a change restarts it.
    mode: Annotated[str, values.mode]  #: Default: `"0640"`.
    fits: Annotated[str, values.material]  #: Take only the certificate that belongs to this key.


class Pair(TypedDict, total=False):
    key: str  #: The file with its key.
    authority: str  #: The file with the CA that signed it.
    usage: Usage  #: What it must allow.
    sans: Annotated[list[str], sans]  #: Names and addresses that it must be valid for.


class Probe(TypedDict, total=False):
    path: Annotated[str, values.probe_path]  #: What the gate requests. Only status 200 passes.
    #: The lease that a leader must renew; `""` for none. `{lease}` is the one that its configuration names.
    lease: Annotated[str, values.lease]
    by_flags: bool  # in a component: the lease was derived from the flags


FILE = section(File, Entry, sources=("pki", "yaml", "text", "config", "encryption", "kubeconfig", "pillar"))
PAIR = section(Pair, Entry)
SERVER_PROBE, LEADER_PROBE = section(Probe, without=["lease", "by_flags"]), section(Probe, without=["by_flags"])


class ComponentSection(TypedDict):
    #: System account, created if missing. The component's files move to a new one. A change restarts the component.
    user: Annotated[str, values.account]
    group: Annotated[str, values.account]  #: The only group that may read the component's files. A change restarts the component.
    #: Any flag that the release has. A list is joined by commas, a dictionary as `k=v`. A change restarts the component.
    settings: Annotated[dict[str, Any], Flags()]
    #: Files that flags name as `{live}/NAME`. Each has exactly one source.
    files: Annotated[dict[str, File], Table(FILE, values.generation_file)]
    #: Certificates among `files` that the preflight checks, also for expiry. A change restarts nothing.
    pairs: Annotated[dict[str, Pair], Table(PAIR)]
    #: Where the component may write, as `path: mode`. Its account owns them and its own files. A new path restarts it.
    directories: Annotated[dict[str, str], Table(values.mode)]
    #: Its systemd unit, merged over the common `unit`. `[]` or `null` leaves an option out. A change restarts the component.
    unit: Annotated[Unit, compounds.unit]


class ApiServer(ComponentSection):
    enabled: Annotated[bool, True]  #: `false`: do not run it. If it runs already, each rollout says how to stop it.
    port: Annotated[int, port, 6443]  #: A change restarts all three components.
    probe: Annotated[Probe, SERVER_PROBE]  #: The health check.


class ControllerManager(ComponentSection):
    enabled: Annotated[bool, True]  #: `false`: do not run it. If it runs already, each rollout says how to stop it.
    conf_dir: Annotated[str, directory]  #: Where its generations are. After a change, the next rollout needs `rollout:adopt`.
    port: Annotated[int, port]  #: Its secure port. A change restarts the component.
    probe: Annotated[Probe, LEADER_PROBE]  #: The health check.


class Scheduler(ControllerManager):
    #: The KubeSchedulerConfiguration. A change restarts the component.
    config: Annotated[dict[str, Any], compounds.SchedulerConfig(kinds.ANY)]


class Etcd(ComponentSection):
    #: `true`: each controller runs a member. Only then do `conf_dir` and the keys after it count.
    managed: Annotated[bool, False]
    #: URLs of your own etcd. Required unless it is managed. A change restarts the API servers.
    servers: Annotated[list[str], Many(values.https_url("https://10.8.0.101:2379"), optional=True), []]
    #: 3.6 or 3.7. Its tools are downloaded for an external etcd, too. A change restarts the component.
    release: Annotated[str, values.release, "3.7.3"]
    #: Has `/vRELEASE/etcd-vRELEASE-linux-ARCH.tar.gz`.
    mirror: Annotated[str, values.mirror, "https://github.com/etcd-io/etcd/releases/download"]
    #: Pins, as `etcd-v3.7.3-linux-amd64.tar.gz: sha256:HEX`. Otherwise the mirror's `SHA256SUMS` counts.
    checksums: Annotated[dict[str, str], Table(values.word), {}]
    release_dir: Annotated[str, directory, "/opt/etcd"]  #: Has `RELEASE/bin/`.
    #: Where its generations are. After a change, the next rollout needs `rollout:adopt`.
    conf_dir: Annotated[str, directory, "/var/lib/kubernetes-etcd"]
    #: Its data. A new path does not move them, and is refused if it has none.
    data_dir: Annotated[str, directory, "/var/lib/etcd"]
    client_port: Annotated[int, port, 2379]  #: A change is refused while etcd runs: see `docs/networking.md`.
    peer_port: Annotated[int, port, 2380]  #: As `client_port`.
    probe: Annotated[Probe, SERVER_PROBE]  #: The health check.


class Authority(TypedDict, total=False):
    managed: Annotated[bool, True]  #: `true`: the master creates the CA and its certificates. `false`: you bring them.
    common_name: str  #: Of a new CA. A rotation with overlap keeps the name that it has.
    days_valid: Annotated[int, days, 3650]  #: Lifetime of a new CA.
    enabled: Annotated[bool, True]  #: `false`: nobody signs CertificateSigningRequests.
    #: `false`: its key stays on the master, and `salt-run k8s_csr.sign` signs approved requests.
    key_on_nodes: Annotated[bool, True]


OF_SIGNER = ["enabled", "key_on_nodes"]
AUTHORITIES = {
    "kubernetes": section(Authority, without=OF_SIGNER, doc="Of the API servers and their clients."),
    "signer": section(Authority, doc="Signs CertificateSigningRequests."),
    "etcd": section(Authority, without=OF_SIGNER, doc="Of etcd. You bring that of an external etcd in any case."),
    "front-proxy": section(Authority, without=OF_SIGNER, doc="Of the aggregation layer."),
}


class ServiceAccountKey(TypedDict):
    managed: Annotated[bool, True]  #: `false`: you bring `service-account.key` and `service-account.pub`.


class EncryptionKeys(TypedDict):
    managed: Annotated[bool, True]  #: `false`: you bring them.


class KeyType(TypedDict):
    algorithm: Annotated[Literal["ec", "rsa"], "ec"]  #: Of new keys. Existing ones stay.
    key_size_bits: Annotated[int, number("bits"), 256]  #: 256, 384 or 521 for `ec`; 2048, 3072 or 4096 for `rsa`.


class PkiSettings(KeyType):
    #: On the master: the `root_dir` of the external pillar `file_tree`.
    directory: Annotated[str, directory, "/srv/kubernetes_controller/pki"]
    #: That `root_dir`, if it is another directory. The master creates links there.
    file_tree: Annotated[str, optional(values.path), ""]
    pillar: Annotated[str, values.pillar_key, "kubernetes_controller_pki"]  #: The pillar key under which minions get their files.
    #: Your names for files that you bring, such as `kubernetes-ca.crt: ca.pem`.
    files: Annotated[dict[str, str], Table(values.file_name), {}]
    days_valid: Annotated[int, days, 365]  #: Lifetime of new certificates, but never beyond that of their CA.
    #: A certificate is renewed so long before it expires; at most a third of its lifetime.
    days_remaining: Annotated[int, number("days"), 90]
    days_warning: Annotated[int, number("days"), 14]  #: Health fails so long before a certificate expires.
    authorities: Annotated[dict[str, Authority], Section(AUTHORITIES)]  #: The CAs. One that exists is never changed: rotate it.
    service_account: ServiceAccountKey  #: The token key.
    encryption: EncryptionKeys  #: The keys that `encryption` names.


DeclaredCertificate = TypedDict(  # ``for`` is a keyword
    "DeclaredCertificate",
    {
        "authority": Annotated[str, choice(*AUTHORITIES)],  #: The CA that signs it.
        "usage": Annotated[list[Usage], Many(choice(*get_args(Usage)), required=True)],  #: What it allows.
        "common_name": str,  #: The user, for a client.
        "organization": str,  #: The group, for a client.
        "sans": Annotated[list[str], sans],  #: Names and addresses. Your list replaces the default one.
        "extra_sans": Annotated[list[str], sans],  #: Names and addresses in addition to `sans`, like kubeadm's `certSANs`.
        "for": Literal["master"],  #: `master`: one certificate on the master, not one for each controller.
        "days_valid": Annotated[int, days],  #: Default: `pki:days_valid`.
    },
    total=False,
)
CERTIFICATE = section(DeclaredCertificate, Entry, required=("authority", "usage", "common_name"))


class DeclaredPki(PkiSettings):
    #: `files` name them `NAME.crt` and `NAME.key`. A changed one gets a new key.
    certificates: Annotated[dict[str, DeclaredCertificate], Table(CERTIFICATE)]


class DeclaredAdmin(TypedDict):
    #: Its path; `{directory}` is `pki:directory`. `""`: no kubeconfig.
    kubeconfig: Annotated[str, values.admin_file, "{directory}/admin/kubeconfig"]
    #: Empty: the endpoint, or else the first controller.
    server: Annotated[str, optional(values.https_url("https://10.8.0.101:6443")), ""]


class Runtime(TypedDict):
    #: Of containerd, 2.2 or newer, which the formula downloads with runc. Empty: the distribution's package. Another minor
    #: release drains the node.
    release: Annotated[str, optional(values.release), ""]
    runc_release: Annotated[str, values.release, "1.5.3"]  #: Of the runc that comes with `release`.
    #: Has `/vRELEASE/containerd-RELEASE-linux-ARCH.tar.gz`.
    mirror: Annotated[str, values.mirror, "https://github.com/containerd/containerd/releases/download"]
    #: Has `/vRELEASE/runc.ARCH`.
    runc_mirror: Annotated[str, values.mirror, "https://github.com/opencontainers/runc/releases/download"]
    #: `true`: also manage a containerd that was there before, and replace its configuration. That drains the node.
    adopt: Annotated[bool, False]


class Registry(TypedDict, total=False):
    #: Where its images are pulled from, in this order. A mirror's CA and login are in the entry of its own host.
    mirrors: Annotated[list[str], node_values.mirrors]
    fallback: bool  #: `false`: do not try the registry itself after its mirrors.
    ca: Annotated[str | dict[str, str], node_values.authority]  #: Trusted for this host, beside the system's CAs.
    skip_verify: bool  #: `true`: accept any certificate of this host.
    username: Annotated[str, node_values.username]  #: The login for this host, which all pods on the node can use for pulls.
    password: Annotated[dict[str, str], node_values.secret]  #: Of that login.


class Proxy(TypedDict):
    url: Annotated[str, optional(node_values.proxy_url), ""]  #: Of the HTTP proxy. Empty: none.
    #: What is reached directly, beside the loopback, the API, and the cluster's ranges and domain.
    no_proxy: Annotated[list[str], node_values.no_proxy, []]
    username: Annotated[str, optional(node_values.username), ""]  #: The proxy's login.
    password: Annotated[str | dict[str, str], optional(node_values.secret), ""]  #: Of that login, as `{pillar: KEY}`.


REGISTRY = section(Registry, node_values.ShortEntry)


class NodeSettings(TypedDict):
    """What ``worker`` sets for all nodes, and a pool for its own."""

    #: They go to `/etc/kubernetes`. `{id}` and `{address}` are the Node's; `{server}` is the API. A change restarts kubelets.
    files: Annotated[dict[str, str | dict[str, Any]], Table(compounds.content, values.worker_file)]
    flags: Annotated[dict[str, Any], Flags(), {}]  #: More flags of the kubelet, written as a component's `settings`.
    runtime: Runtime  #: Which containerd runs.
    #: `/etc/containerd/config.toml`, as YAML or text, where the formula manages containerd. A change restarts it, but no pod.
    containerd: Annotated[str | dict[str, Any], compounds.content]
    sandbox_image: Annotated[str, optional(node_values.image), ""]  #: The pause image of all pods. Empty: containerd's default.
    #: Mirrors, CAs and logins, by the registry's host. The mirrors of `"*"` serve all that have none of their own.
    registries: Annotated[dict[str, Registry], node_values.Registries(REGISTRY, node_values.registry), {}]
    proxy: Annotated[Proxy, section(Proxy, node_values.Short)]  #: The proxy through which containerd pulls. A URL is enough.


class Pool(NodeSettings):
    labels: Annotated[dict[str, str], node_values.labels]  #: Of its Nodes.
    taints: Annotated[list[str], node_values.taints]  #: Of its Nodes, each as `KEY=VALUE:EFFECT` or `KEY:EFFECT`.


IN_FILES = {
    "kubelet": "Write its settings as files:kubelet.yaml, or as `flags`",
    **dict.fromkeys(("kube-proxy", "kube_proxy"), "Write its settings as files:kube-proxy.yaml"),
}
IN_POOLS = dict.fromkeys(("labels", "taints"), "Write it into an entry of `pools` or `workers`")


class Worker(NodeSettings):
    #: `true`: each controller gets a kubelet and kube-proxy, so that API servers reach Services. Its Node is tainted.
    on_controllers: Annotated[bool, False]
    release: Annotated[str, optional(values.release), ""]  #: Of kubelet and kube-proxy. Empty: that of the API servers.
    release_dir: Annotated[str, directory, "/opt/kubernetes-node"]  #: Has `RELEASE/bin/`.
    #: Where workers reach the API. Empty: `admin:server`.
    server: Annotated[str, optional(values.https_url("https://10.8.0.100:6443")), ""]
    #: How many workers change at once, after the first of each pool has passed; or a share such as `25%`, of at most 50.
    batch_size: Annotated[int | str, node_values.batch_size, 1]
    #: How long to wait for pods and volumes to leave a node, and then for the replacements to be ready, before the run stops.
    drain_timeout_s: Annotated[float, timeout, 600]
    #: How long to wait for a changed node to be `Ready`, and then to work as before, before it is rolled back.
    ready_timeout_s: Annotated[float, timeout, 120]
    #: How long a worker may take to install packages, to download binaries, or to apply the SLS of `reboot`.
    install_timeout_s: Annotated[float, timeout, 3600]


IN_WORKER = dict.fromkeys(Worker.__annotations__, "It is the same for all pools. Write it below `worker`")
POOL = section(
    Pool, node_values.PoolSection, advice="A node joins a pool by `pool: NAME` in `workers`", elsewhere=IN_FILES | IN_WORKER
)


class DeclaredWorker(TypedDict, total=False):
    #: Where API servers reach its kubelet. For dual stack, a list that also has its address of the other IP family.
    address: Annotated[str, node_values.addresses]
    pool: Annotated[str, node_values.pool]  #: Its entry in `pools`.
    node_name: Annotated[str, node_values.node_name]  #: The name of its Node. Default: the minion ID.
    #: Of its Node, beside those of its pool, of which `null` removes one. Those of others stay.
    labels: Annotated[dict[str, str | None], node_values.own_labels]
    taints: Annotated[list[str], node_values.taints]  #: Beside those of its pool, each as `KEY=VALUE:EFFECT` or `KEY:EFFECT`.


WORKER = section(
    DeclaredWorker, node_values.ShortEntry, required=("address",), advice="Settings for some nodes belong into `pools`"
)


class Shared(TypedDict):
    """The keys that have the same type in every form of the configuration."""

    #: The Kubernetes release, 1.35 to 1.37. Always set it: without it, a cluster keeps the one that runs, and a new one gets the
    #: formula's default. Change it by one minor release at a time.
    release: Annotated[str, values.release, "1.37.2"]
    #: Required: `minion ID: IP address`, in the order of a rollout. They are also the members of a managed etcd.
    controllers: Annotated[dict[str, str], Table(values.address), {}]
    #: The interface that has the controller's address. If you name none, the formula finds it.
    interface: Annotated[str, values.word, "tap0"]
    #: Where the API server's generations are. After a change, the next rollout needs `rollout:adopt`.
    conf_dir: Annotated[str, directory, "/var/lib/kubernetes"]
    #: Gets links to the release that runs. A file in the place of one is an error, unless it is an external etcd's program.
    bin_dir: Annotated[str, directory, "/usr/local/bin"]
    release_dir: Annotated[str, directory, "/opt/kubernetes"]  #: Has `RELEASE/bin/`. A change restarts the components.
    log_dir: Annotated[str, directory, "/var/log/kubernetes"]  #: The audit log is below it. A change restarts the API server.
    cluster: Cluster  #: Name and networks.
    #: Where clients reach the API. It goes into certificates and kubeconfigs, by a reload.
    endpoint: Annotated[Endpoint, section(Endpoint, compounds.Endpoint)]
    binaries: Binaries  #: Downloads of Kubernetes.
    rollout: Rollout  #: Checks, timeouts and overrides.
    backups: Backups  #: Backups. A change restarts nothing.
    apiserver: ApiServer  #: kube-apiserver.
    controller_manager: ControllerManager  #: kube-controller-manager.
    scheduler: Scheduler  #: kube-scheduler.
    etcd: Etcd  #: A managed etcd, or your own.
    #: systemd options of all components. A list is one line for each entry. A change restarts them all.
    unit: Annotated[Unit, compounds.unit]
    #: The `resources` of an EncryptionConfiguration, with only the names of keys: the master creates them. A key cannot be
    #: renamed. A change restarts the API server.
    encryption: Annotated[list[EncryptionRule], Many(RULE, separator="")]
    #: The machines that run pods: `minion ID: IP address`, or an entry with labels and taints, in the order of a rollout.
    workers: Annotated[dict[str, DeclaredWorker], Table(WORKER), {}]
    #: What all nodes with a kubelet have in common.
    worker: Annotated[Worker, section(Worker, elsewhere=IN_FILES | IN_POOLS)]
    #: Groups of nodes, each with labels, taints, and settings that are merged over `worker`. The Nodes of
    #: `worker:on_controllers` are in the pool `controllers`.
    pools: Annotated[dict[str, Pool], Table(POOL, node_values.pool), {}]
    #: Objects that the formula keeps in the cluster by server-side apply. It leaves other fields alone, but a list must have as
    #: many items as here. `null` stops that, and deletes nothing.
    objects: Annotated[dict[str, dict[str, Any]], Table(compounds.kubernetes_object)]
    #: Keys whose notes no command prints, such as `cluster:pod_cidr`. An adoption lists those that the cluster runs with.
    accepted_notes: Annotated[list[str], Many(values.word, optional=True), []]
    unsaid: list[str]  # the keys of the releases that the pillar leaves to the formula


class Declared(Shared):
    """The pillar merged over the defaults."""

    pki: DeclaredPki  #: Certificates. The master keeps them, and gives each minion its own.
    admin: DeclaredAdmin  #: The operator's kubeconfig on the master, with mode 0600.


TABLE = section(Declared, without=["unsaid"])


def homes(cfg: Shared) -> dict[ComponentKey, str]:
    """Return the directory of each component's generations, also of one that is switched off."""
    return {key: cfg["conf_dir"] if key == "apiserver" else cfg[key]["conf_dir"] for key in CONTROL_PLANE}
