"""
This module declares every pillar key, as ``name: Annotated[type, kind, default]`` with its description in a ``#:`` comment. After
a change, run ``docs/tools/pillar.py``, which generates the reference and the JSON Schema.

The kind is the parser of the key's value (see ``kinds``); ``bool``, ``str``, a ``Literal`` and a section need no explicit kind.
Defaults that are documents, or differ between components or CAs, are in ``defaults.yaml``. Checks that involve several keys are
in ``consistency``. The values are plain dictionaries, because they pass through Jinja and JSON.
"""

from typing import Annotated, Any, Literal, TypedDict, get_args

from k8s_core.model.config.grammar import (
    compounds,
    condition_values,
    dns_values,
    kinds,
    node_values,
    object_values,
    oncalendar,
    values,
)
from k8s_core.model.config.grammar.flags import OF_FLANNELD, OF_KUBELET, Flags
from k8s_core.model.config.grammar.kinds import Many, Section, Table, TableEntry
from k8s_core.model.config.grammar.recipients import recipients
from k8s_core.model.config.grammar.table import section
from k8s_core.model.config.grammar.values import choice, days, directory, number, optional, port, seconds, timeout
from k8s_core.model.config.schema import API, CONTROL_PLANE, MANAGER, SCHEDULER, ComponentKey

Mode = Literal["automatic", "manual", "renewals"]
Override = Literal[
    "turn", "neighbours", "skew", "downgrade", "etcd", "overlap", "etcd-ports", "members", "identity", "release", "drop-ins",
    "issuers", "audiences", "service-account-key", "client-ca", "service-cidr", "pod-cidr", "api-port", "names",
    "endpoint", "plain-mirror", "holders", "source-address", "declared", "quorum", "backup", "removed-apis", "kubelet-skew",
    "unmanaged-pods", "drain", "node-gate", "last-worker", "displaced-pods", "foreign-nodes", "workloads", "connections",
    "unknown-fields", "test-pod", "local-volumes", "between-waves", "pod-network", "manifests", "dns",
]  # fmt: skip
# An entry of ``rollout:ignore`` can limit these to some nodes, as CHECK:NODE.
NODE_OVERRIDES: tuple[Override, ...] = (
    "drain", "unmanaged-pods", "node-gate", "last-worker", "displaced-pods", "local-volumes", "workloads",
)  # fmt: skip
# The overrides of earlier releases, each with what to do instead.
FORMER_OVERRIDES = {"nodes": "Deploy with skip='*' instead", "used-runtimes": "Write displaced-pods, which drains the node first"}
PodSecurity = Literal["auto", "enforce", "warn", "none"]
Usage = Literal["serverAuth", "clientAuth"]
Unit = dict[str, dict[str, Any]]  # of systemd: {section: {option: value}}

materials, sans = Many(values.material, required=True), Many(values.subject_name)
override = node_values.for_nodes(choice(*get_args(Override), noun="override", former=FORMER_OVERRIDES), NODE_OVERRIDES)
overrides = Many(override, optional=True)


class Cluster(TypedDict):
    #: The cluster's name in kubeconfigs, in the controller manager's `--cluster-name`, and in etcd's initial cluster token. A
    #: change restarts the controller manager.
    name: Annotated[str, values.cluster_name, "kubernetes"]
    #: The cluster's DNS domain. It is part of the default issuer of service account tokens, so follow docs/networking.md to
    #: change it.
    domain: Annotated[str, values.domain, "cluster.local"]
    #: The address range of pods. For dual stack, write two ranges, starting with the controllers' IP family. In a running
    #: cluster, you can enlarge the range or add the second family. Other changes are refused.
    pod_cidr: Annotated[str, values.ranges(), "10.200.0.0/16"]
    #: The address range of Services, or two ranges for dual stack, starting with the controllers' IP family. Its first address is
    #: in the API server's certificate. In a running cluster, you can add the second family. For other changes, follow
    #: docs/networking.md.
    service_cidr: Annotated[str, values.ranges(values.LEAST_SERVICES), "10.32.0.0/16"]
    #: The address of the DNS server that kubelets give to pods. Empty: the tenth address of `service_cidr`.
    dns_ip: Annotated[str, optional(values.address), ""]


class Endpoint(TypedDict):
    #: The DNS name or address of the API's load balancer, with or without `:PORT`. Empty: the value of `endpoint:address`.
    host: Annotated[str, optional(values.host), ""]
    port: Annotated[int, port, 6443]  #: The load balancer's port.
    #: `true`: the formula provides the load balancer. Each controller runs HAProxy, and keepalived assigns `endpoint:address` to
    #: one controller at a time.
    managed: Annotated[bool, False]
    #: The virtual IP address that the controllers share: a free address in their network. It is required with `managed: true`,
    #: and refused otherwise.
    address: Annotated[str, optional(values.address), ""]


class Binaries(TypedDict):
    #: The Kubernetes binaries that controllers download. If you leave out a component's binary, put it into `RELEASE/bin/` below
    #: `release_dir` yourself.
    names: Annotated[list[str], Many(values.file_name, distinct=True), [API, MANAGER, SCHEDULER, "kubectl"]]
    #: The base URL of the downloads, which must serve `/vRELEASE/bin/linux/ARCH/NAME`. With an `http://` mirror, each file needs
    #: an entry in `checksums`.
    mirror: Annotated[str, values.mirror, "https://dl.k8s.io"]
    #: Pinned checksums by file name, each as `sha256:HEX`, `sha512:HEX`, bare hex or `{amd64: HEX, arm64: HEX}`. A file without
    #: an entry must match the checksum that the mirror publishes, and the one that the master has recorded at its first use.
    #: `salt-run k8s_release.pin` generates the entries.
    checksums: Annotated[dict[str, str | dict[str, str]], Table(compounds.checksum), {}]
    #: The path of a file, on each controller and worker, with the only CAs to trust for downloads, including etcd's. Empty: trust
    #: the system's CAs.
    ca: Annotated[str, optional(values.path), ""]
    #: Which of the mirror's checksum files to use: `sha256` or `sha512`.
    algorithm: Annotated[Literal["sha256", "sha512"], "sha256"]
    timeout_s: Annotated[int, values.whole_seconds, 60]  #: A download times out if the mirror sends nothing for this long.


class Preflight(TypedDict):
    max_clock_skew_s: Annotated[int, values.whole_seconds, 5]  #: How much the clocks of two controllers may differ.
    #: The free disk space required wherever the components' files, data, logs and binaries are stored.
    min_free_mib: Annotated[int, values.mebibytes, 200]
    #: The available memory required for a rehearsal, in addition to twice the size of etcd's data. 0 turns the check off.
    min_available_memory_mib: Annotated[int, values.mebibytes, 1024]


class LockSettings(TypedDict):
    key: Annotated[str, values.etcd_key, "/kubernetes_controller/turn"]  #: The lock's key in etcd.
    timeout_s: Annotated[float, timeout, 900]  #: How long a controller waits for the lock.
    #: How long it takes for the lock to expire if its holder loses the connection to etcd.
    ttl_s: Annotated[int, values.whole_seconds, 15]
    #: How long the holder of the lock waits for the other controllers to be ready before it gives up.
    neighbours_timeout_s: Annotated[float, seconds, 60]
    #: How long a controller keeps the lock after its API server has restarted, so that your load balancer uses that server again
    #: before the next one restarts. Set at least the interval of the balancer's health check, times the successes that it needs,
    #: minus 1 second (in HAProxy, `rise × inter − 1`).
    settle_s: Annotated[float, seconds, 0]


class Rehearsal(TypedDict):
    #: `false`: skip the rehearsal. A change is then first tested by the gate, when it is already live.
    enabled: Annotated[bool, True]
    #: `snapshot`: rehearse on a copy of etcd's data. `empty`: rehearse on an empty etcd.
    data: Annotated[Literal["snapshot", "empty"], "snapshot"]
    #: The directory on each controller for the copy of etcd's data, preferably not on etcd's disk. Empty: keep the copy in
    #: memory.
    directory: Annotated[str, optional(directory), ""]
    #: The size of the largest etcd database that a rehearsal copies. With a larger database, the run fails before copying.
    max_mib: Annotated[int, values.mebibytes, 2560]
    #: The memory limit of a rehearsal, including a copy of etcd's data in memory. 0: 2048 MiB plus four times the size of the
    #: data.
    memory_max_mib: Annotated[int, values.mebibytes, 0]
    #: How long the rehearsed components may take to start and pass their checks. The check of the workloads has a separate limit
    #: of the same length.
    timeout_s: Annotated[float, timeout, 120]
    window_s: Annotated[float, seconds, 6]  #: How long the rehearsed components must keep running after they are ready.


class Gate(TypedDict):
    timeout_s: Annotated[float, timeout, 150]  #: How long to wait for a component to become healthy before the gate fails.
    interval_s: Annotated[float, timeout, 0.3]  #: The pause between two health checks.
    consecutive: Annotated[int, number("answers", 1), 3]  #: How many health checks must pass in a row.
    #: The minimum time between the first and the last of the health checks that pass in a row.
    window_s: Annotated[float, seconds, 1]


class Snapshots(TypedDict):
    #: The directory on each controller for the snapshots. It is created with mode 0700 if it is missing.
    directory: Annotated[str, directory, "/var/backups/kubernetes_controller"]
    keep: Annotated[int, number(), 3]  #: How many snapshots each controller keeps. 0: take no snapshots.


# The manual calls ``found`` ``bootstrap``, and ``turn`` ``lock`` (``kinds.RENAMED``). The fields keep the released names, because
# ``k8s_config.load`` returns them, and each controller's backup.json stores ``turn``.
class ComponentRollout(TypedDict):
    """Holds the keys of ``rollout`` that are copied into each component."""

    #: What a highstate or `state.apply` does with a pending edit. `automatic`: roll it out. `manual`: only prepare, rehearse
    #: and report it. `renewals`: leave it pending, but install renewed certificates. The mode has no effect on commands and
    #: timers (docs/salt.md).
    mode: Annotated[Mode, "automatic"]
    #: `true`: take over a component, or a declared node's kubelet, that the formula did not start. Its systemd unit must have the
    #: name that the formula uses. For one run only.
    adopt: Annotated[bool, False]
    #: `true`: allow controllers without a master to bootstrap a new cluster. Apply it on all controllers at once
    #: (docs/masterless.md). For one run only.
    found: Annotated[bool, False]
    #: The controllers whose etcd data is permanently lost, and whose members are to be replaced. You have to name them, because
    #: an empty data directory could also be a missing mount. For one run only.
    replace: Annotated[list[str], Many(values.minion, optional=True), []]
    #: `true`: uninstalling a controller (`kubernetes_controller.clean`) deletes etcd's data, snapshots and scheduled backups even
    #: if they may be the last copy. For one run only.
    delete_data: Annotated[bool, False]
    #: `true`: allow removing or replacing an encryption key that is in use. Objects encrypted with that key become unreadable.
    #: For one run only.
    drop_encryption_keys: Annotated[bool, False]
    #: The names of the safety checks to override, as listed in docs/overrides.md. For one run only.
    ignore: Annotated[list[str], overrides, []]
    #: How many generations to keep of each component, including the live and the good one.
    keep_generations: Annotated[int, number(least=1), 5]
    preflight: Preflight  #: Limits for the checks that run before anything is changed (docs/overrides.md).
    turn: LockSettings  #: The restart lock in etcd. Only the controller that holds it may restart a serving component.
    rehearsal: Rehearsal  #: The rehearsal, which tests a change in a sandbox beside the live components (docs/rehearsal.md).
    gate: Gate  #: The gate, which is the health check after a component starts, reloads or restarts.
    snapshots: Snapshots  #: The etcd snapshots that each controller takes before it changes to another release.


class Rollout(ComponentRollout):
    #: How many downloaded releases of Kubernetes, and of etcd, each machine keeps. Older releases are removed unless a generation
    #: uses them.
    keep_releases: Annotated[int, number(), 3]
    #: The directory on the master with the records of the newest 100 rollouts. The master's user must own it.
    record_dir: Annotated[str, directory, "/var/log/kubernetes_controller"]


class Backups(TypedDict):
    #: When a controller takes a backup, in the syntax of systemd's `OnCalendar`, such as `"02:00"`. `off`: no scheduled backups
    #: and drills, also on the master.
    schedule: Annotated[str, values.calendar, oncalendar.DAILY]
    #: The directory in which a controller stores the scheduled backups that it takes. It is created with mode 0700 if it is
    #: missing.
    directory: Annotated[str, directory, "/var/backups/kubernetes_controller/scheduled"]
    #: How many backups to keep in each location: on a controller, on the master and at the destination. The newest complete
    #: backup, and the newest that passed a drill, are kept as well. Scheduled backups and the others are counted apart.
    keep: Annotated[int, number(least=1), 14]
    #: The age or SSH public keys to encrypt backups to. Empty: the master's identity, which `k8s_rollout.identity` shows.
    recipients: Annotated[list[str], recipients, []]
    #: A shell command that the controller runs as root after each scheduled backup, with the backup's path as `$1`. If the
    #: command fails, the backup counts as failed, and the next controller takes one.
    command: Annotated[str, optional(values.text), ""]
    #: Where backups are uploaded, verified and pruned: a directory that the master and all controllers have mounted, or
    #: `REMOTE:PATH` with a name from `remotes`. It requires `rclone` on the master.
    destination: Annotated[str, optional(values.destination), ""]
    # The resolved configuration has only the names of the remotes, because their options contain credentials.
    #: The options of each rclone remote, by its name, such as `offsite: {type: s3, provider: AWS}`.
    remotes: Annotated[dict[str, dict[str, Any]], Table(compounds.remote, values.remote_name), {}]
    #: The time limit of a scheduled backup, including its upload and `command`.
    timeout_s: Annotated[int, values.whole_seconds, 3600]
    #: The health check fails if the newest backup is older than this. 0: derive the limit from `schedule`.
    max_age_h: Annotated[int, number("hours"), 0]
    #: The health check fails if the newest backup that passed a drill is older than this. 0: no limit.
    max_proven_age_h: Annotated[int, number("hours"), 0]
    #: The directory on the master for its own backups, such as those of `k8s_rollout.backup`. The master's user must own it.
    sets: Annotated[str, directory, "/srv/kubernetes_controller/backups"]


class Kubeconfig(TypedDict, total=False):
    server: str  #: URL of the API server.
    user: str  #: Name of the user entry.
    authority: Annotated[list[str], materials]  #: The names of the CAs to trust, such as `kubernetes-ca.crt`.
    certificate: Annotated[str, values.material]  #: The name of the client certificate, such as `scheduler.crt`.
    key: Annotated[str, values.material]  #: The name of the client certificate's key, such as `scheduler.key`.
    cluster: str  #: Name of the cluster entry. Default: `kubernetes`.
    embed: bool  #: `false`: write the CAs, certificate and key to separate files beside the kubeconfig. Default: `true`.


class EncryptionRule(TypedDict):
    #: The resources to encrypt, such as `secrets`, `deployments.apps`, `*.apps` or `*.*`.
    resources: Annotated[list[str], compounds.resources]
    #: The encryption providers. The first one encrypts new data, and all of them can decrypt.
    providers: Annotated[list[dict[str, Any]], compounds.providers]


RULE = section(EncryptionRule, compounds.Rule, required=("resources", "providers"))
KUBECONFIG = section(Kubeconfig, TableEntry, required=("server", "user", "authority", "certificate", "key"))


class DeclaredFile(TypedDict, total=False):
    """
    Describes a file of a generation.

    In a resolved component, ``yaml`` replaces ``config``, and ``encryption`` holds the rules instead of ``true``.
    """

    #: Source: the names of certificates, CAs or keys, such as `kubernetes-ca.crt`. They are concatenated in this order.
    pki: Annotated[list[str], materials]
    yaml: Annotated[Any, compounds.yaml]  #: Source: the content as YAML, merged over the default. Not for secrets.
    text: str  #: Source: the content as text. Not for secrets.
    config: Annotated[bool, values.true]  #: Source: the content of `scheduler:config`. Only for the scheduler.
    #: Source: the EncryptionConfiguration that is built from the general key `encryption`.
    encryption: Annotated[list[EncryptionRule], values.true]
    #: Source: a kubeconfig that the formula builds from a server URL and the names of credentials.
    kubeconfig: Annotated[Kubeconfig, KUBECONFIG]
    pillar: str  #: Source: the pillar key whose text is the content, such as `my_secrets:webhook`. Use this for secrets.
    reload: bool  #: `true` if the component rereads this file by itself. Otherwise a change of the file restarts the component.
    mode: Annotated[str, values.mode]  #: The file's permissions. Default: `"0640"`.
    #: The name of a private key. If `pki` yields several certificates, only the one that matches this key is written.
    fits: Annotated[str, values.material]
    pod_security: PodSecurity  # in a component: the source of the formula's admission configuration


class DeclaredPair(TypedDict, total=False):
    key: str  #: The entry of `files` that has the certificate's private key.
    authority: str  #: The entry of `files` that has the CA which signed the certificate.
    usage: Usage  #: The extended key usage that the certificate must allow.
    sans: Annotated[list[str], sans]  #: The DNS names and addresses that the certificate must be valid for.


class Probe(TypedDict, total=False):
    path: Annotated[str, values.probe_path]  #: The URL path that the health check requests. Only status 200 passes.
    #: The leader election Lease that a leader must keep renewing, or `""` to check none. `{lease}` stands for the Lease that the
    #: component is configured to use.
    lease: Annotated[str, values.lease]
    by_flags: bool  # in a component: the lease was derived from the flags


SOURCES = ("pki", "yaml", "text", "config", "encryption", "kubeconfig", "pillar")
FILE = section(DeclaredFile, TableEntry, without=["pod_security"], sources=SOURCES)
PAIR = section(DeclaredPair, TableEntry)
SERVER_PROBE, LEADER_PROBE = section(Probe, without=["lease", "by_flags"]), section(Probe, without=["by_flags"])


class ComponentSection(TypedDict):
    #: The system account that runs the component, created if it is missing. A change gives the component's files to the new
    #: account, and restarts the component.
    user: Annotated[str, values.account]
    group: Annotated[str, values.account]  #: The only group that may read the component's files. A change restarts the component.
    #: The component's command-line flags, as `name: value` (docs/flags.md). A list is joined by commas, a dictionary is written
    #: as `k=v`, and `null` removes a flag. A change restarts the component.
    settings: Annotated[dict[str, Any], Flags()]
    #: The component's configuration files, certificates and keys, by file name. Flags refer to them as `{live}/NAME`.
    files: Annotated[dict[str, DeclaredFile], Table(FILE, values.generation_file)]
    #: The certificates in `files` that the preflight checks for their key, CA, usage, names and expiry. A change restarts
    #: nothing.
    pairs: Annotated[dict[str, DeclaredPair], Table(PAIR)]
    #: The directories that the component may write to, as `path: mode`. The component's account owns these directories and the
    #: component's own files in them. A new path restarts the component.
    directories: Annotated[dict[str, str], Table(values.mode)]
    #: Options of the component's systemd unit, by section, merged over the general key `unit`. `[]` or `null` removes an option.
    #: A change restarts the component.
    unit: Annotated[Unit, compounds.unit]


class ApiServer(ComponentSection):
    #: `false`: do not install or manage the component. If it already runs, it is not stopped, and each rollout prints how to stop
    #: it.
    enabled: Annotated[bool, True]
    #: The API server's HTTPS port. To change it, follow docs/networking.md. A change restarts the API server, the controller
    #: manager and the scheduler.
    port: Annotated[int, port, 6443]
    #: What happens to a pod that needs more than the Pod Security level `baseline`, in a namespace without a label other than
    #: `kube-system` (docs/pod-security.md). `enforce`: it is refused. `warn`: it gets a warning, and a note in the audit log.
    #: `auto`: `enforce` in a cluster that release 2.0.0 or later has created, and `warn` in any other. `none`: the formula gives
    #: the API server no admission configuration. A change of the effect restarts the API server.
    pod_security: Annotated[PodSecurity, "auto"]
    probe: Annotated[Probe, SERVER_PROBE]  #: How the component's health is checked.


class ControllerManager(ComponentSection):
    #: `false`: do not install or manage the component. If it already runs, it is not stopped, and each rollout prints how to stop
    #: it.
    enabled: Annotated[bool, True]
    #: The directory of the component's generations. After a change, the next rollout needs `rollout:adopt`.
    conf_dir: Annotated[str, directory]
    port: Annotated[int, port]  #: The component's HTTPS port. A change restarts the component.
    probe: Annotated[Probe, LEADER_PROBE]  #: How the component's health is checked.


class Scheduler(ControllerManager):
    #: The KubeSchedulerConfiguration. A change restarts the component.
    config: Annotated[dict[str, Any], compounds.SchedulerConfig(kinds.ANY)]


class Etcd(ComponentSection):
    #: `true`: the formula runs an etcd member on each controller. `false`: you run an external etcd, and list it in `servers`.
    managed: Annotated[bool, False]
    #: The client URLs of etcd. They are required for an external etcd, and default to the controllers' members for a managed one.
    #: A change restarts the API servers.
    servers: Annotated[list[str], Many(values.https_url("https://10.8.0.101:2379"), optional=True), []]
    #: The etcd release, 3.6.x or 3.7.x. A change restarts a managed etcd. With an external etcd, controllers still download this
    #: release for its tools.
    release: Annotated[str, values.release, "3.7.3"]
    #: The base URL of etcd's downloads, which must serve `/vRELEASE/etcd-vRELEASE-linux-ARCH.tar.gz`.
    mirror: Annotated[str, values.mirror, "https://github.com/etcd-io/etcd/releases/download"]
    #: Pinned checksums by archive name, such as `etcd-v3.7.3-linux-amd64.tar.gz: sha256:HEX`. An archive without an entry must
    #: match the mirror's `SHA256SUMS`, and the checksum that the master has recorded at its first use.
    checksums: Annotated[dict[str, str], Table(values.word), {}]
    #: The directory in which controllers keep etcd's binaries, below `RELEASE/bin/`.
    release_dir: Annotated[str, directory, "/opt/etcd"]
    #: The directory of a managed etcd's generations. After a change, the next rollout needs `rollout:adopt`.
    conf_dir: Annotated[str, directory, "/var/lib/kubernetes-etcd"]
    #: The data directory of a managed etcd. If you change the path, the formula does not move the data, and refuses a new
    #: directory that has none.
    data_dir: Annotated[str, directory, "/var/lib/etcd"]
    #: The client port of a managed etcd. To change it in a running cluster, follow docs/networking.md.
    client_port: Annotated[int, port, 2379]
    #: The peer port of a managed etcd. To change it in a running cluster, follow docs/networking.md.
    peer_port: Annotated[int, port, 2380]
    #: `true`: a member of a managed etcd compares its data with the others' at each start, and stays stopped if it is damaged.
    #: That needs a majority to compare with. A running member is reported, not stopped.
    #: See docs/runbook-etcd.md. A change restarts etcd.
    corruption_check: Annotated[bool, True]
    probe: Annotated[Probe, SERVER_PROBE]  #: How the component's health is checked.


class Authority(TypedDict, total=False):
    #: `true`: the master creates the CA and issues its certificates. `false`: you supply your own in `brought/` below
    #: `pki:directory`, as you always do for an external etcd.
    managed: Annotated[bool, True]
    common_name: str  #: The common name of a newly created CA. A rotation with overlap keeps the name of the existing CA.
    days_valid: Annotated[int, days, 3650]  #: The lifetime of a newly created CA.
    enabled: Annotated[bool, True]  #: `false`: use no signer CA, so CertificateSigningRequests are not signed.
    #: `true`: the controller managers get the signer's key, and sign approved requests. `false`: the key stays on the master,
    #: where `salt-run k8s_csr.sign` signs them.
    key_on_nodes: Annotated[bool, True]


OF_SIGNER = ["enabled", "key_on_nodes"]
AUTHORITIES = {
    "kubernetes": section(Authority, without=OF_SIGNER, doc="The CA of the API servers and their clients."),
    "signer": section(Authority, doc="The CA that signs CertificateSigningRequests."),
    "etcd": section(Authority, without=OF_SIGNER, doc="The CA of etcd."),
    "front-proxy": section(Authority, without=OF_SIGNER, doc="The CA of the API aggregation layer."),
}


class ServiceAccountKey(TypedDict):
    #: `false`: you supply your own `service-account.key` and `service-account.pub` in `brought/` below `pki:directory`.
    managed: Annotated[bool, True]


class EncryptionKeys(TypedDict):
    managed: Annotated[bool, True]  #: `false`: you supply your own encryption keys in `brought/` below `pki:directory`.


class KeyType(TypedDict):
    #: The algorithm of new private keys: `ec` or `rsa`. A change does not replace existing keys.
    algorithm: Annotated[Literal["ec", "rsa"], "ec"]
    #: The size of new private keys: 256, 384 or 521 for `ec`. With `rsa`, you have to set 2048, 3072 or 4096.
    key_size_bits: Annotated[int, number("bits"), 256]


class PkiSettings(KeyType):
    #: The directory on the master with the cluster's CAs, keys and certificates. Salt's external pillar `file_tree` delivers them
    #: to minions, so this must be its `root_dir`, unless you set `pki:file_tree`.
    directory: Annotated[str, directory, "/srv/kubernetes_controller/pki"]
    #: The `root_dir` of Salt's external pillar `file_tree`, if it differs from `pki:directory`. The master creates links there to
    #: each minion's files.
    file_tree: Annotated[str, optional(values.path), ""]
    #: The top-level pillar key under which each minion receives its certificates and keys.
    pillar: Annotated[str, values.pillar_key, "kubernetes_controller_pki"]
    #: Maps the formula's file names to the names of your own certificates and keys, such as `kubernetes-ca.crt: ca.pem`.
    files: Annotated[dict[str, str], Table(values.file_name), {}]
    days_valid: Annotated[int, days, 365]  #: The lifetime of new certificates. No certificate is valid for longer than its CA.
    #: A certificate is due for renewal this long before it expires, or in the last third of its lifetime if that is shorter.
    days_remaining: Annotated[int, number("days"), 90]
    #: The health check fails if a certificate expires within this time. A short-lived certificate fails it only in the last sixth
    #: of its lifetime.
    days_warning: Annotated[int, number("days"), 14]
    #: The cluster's four CAs, by `NAME`: `kubernetes`, `signer`, `etcd` and `front-proxy`. Editing these keys never replaces an
    #: existing CA; a rotation does (docs/ca-rotation.md).
    authorities: Annotated[dict[str, Authority], Section(AUTHORITIES)]
    service_account: ServiceAccountKey  #: The key that signs service account tokens.
    encryption: EncryptionKeys  #: The keys for encryption at rest, whose names are in the general key `encryption`.


DeclaredCertificate = TypedDict(  # ``for`` is a keyword
    "DeclaredCertificate",
    {
        "authority": Annotated[str, choice(*AUTHORITIES)],  #: The CA that signs the certificate.
        "usage": Annotated[list[Usage], Many(choice(*get_args(Usage)), required=True)],  #: The certificate's extended key usages.
        "common_name": str,  #: The subject's common name. In a client certificate, this is the Kubernetes user.
        "organization": str,  #: The subject's organization. In a client certificate, this is the Kubernetes group.
        #: The DNS names and addresses that the certificate is valid for. Your list replaces the default list.
        "sans": Annotated[list[str], sans],
        "extra_sans": Annotated[list[str], sans],  #: Names and addresses in addition to `sans`, like kubeadm's `certSANs`.
        #: `master`: issue one certificate that stays on the master, instead of one for each controller.
        "for": Literal["master"],
        "days_valid": Annotated[int, days],  #: The certificate's lifetime. Default: `pki:days_valid`.
    },
    total=False,
)
CERTIFICATE = section(DeclaredCertificate, TableEntry, required=("authority", "usage", "common_name"))


class DeclaredPki(PkiSettings):
    #: The certificates that the master issues, by name. A component's `files` refer to them as `NAME.crt` and `NAME.key`. If you
    #: change an entry, the certificate is issued again with a new key.
    certificates: Annotated[dict[str, DeclaredCertificate], Table(CERTIFICATE)]


class DeclaredAdmin(TypedDict):
    #: The path of the admin kubeconfig. `{directory}` stands for `pki:directory`. Empty: write no kubeconfig.
    kubeconfig: Annotated[str, values.admin_file, "{directory}/admin/kubeconfig"]
    #: The API URL in the admin kubeconfig. Empty: the `endpoint` if there is one, otherwise the first controller.
    server: Annotated[str, optional(values.https_url("https://10.8.0.101:6443")), ""]


class RuntimeSettings(TypedDict):
    #: The containerd release, 2.2 or newer, which the formula downloads together with runc. Empty: use the distribution's
    #: package. A change of the minor release drains the node.
    release: Annotated[str, optional(values.release), ""]
    #: The runc release to download. It applies only if `runtime:release` is set. If you leave it out, and `binaries:checksums`
    #: pins runc 1.5.3 but not the default, nodes get 1.5.3.
    runc_release: Annotated[str, values.release, "1.5.4"]
    #: The base URL of containerd's downloads, which must serve `/vRELEASE/containerd-RELEASE-linux-ARCH.tar.gz`.
    mirror: Annotated[str, values.mirror, "https://github.com/containerd/containerd/releases/download"]
    #: The base URL of runc's downloads, which must serve `/vRELEASE/runc.ARCH`.
    runc_mirror: Annotated[str, values.mirror, "https://github.com/opencontainers/runc/releases/download"]
    #: `true`: take over a containerd that the formula did not install, and replace its configuration. The takeover drains the
    #: node.
    adopt: Annotated[bool, False]


class Registry(TypedDict, total=False):
    #: The mirrors to pull this registry's images from, tried in this order. If a mirror needs a CA or login, give the mirror's
    #: host its own entry in `registries`.
    mirrors: Annotated[list[str], node_values.mirrors]
    fallback: bool  #: `false`: do not try the registry itself if its mirrors fail. Default: `true`.
    ca: Annotated[str | dict[str, str], node_values.authority]  #: A CA to trust for this host, in addition to the system's CAs.
    skip_verify: bool  #: `true`: accept any certificate of this host.
    #: The user name for this host. Every pod on the node can pull images with this login.
    username: Annotated[str, node_values.username]
    #: The password for `username`, as a reference to the pillar key that holds it.
    password: Annotated[dict[str, str], node_values.secret]


class Proxy(TypedDict):
    url: Annotated[str, optional(node_values.proxy_url), ""]  #: The URL of the HTTP proxy. Empty or `false`: no proxy.
    #: More hosts, domains and ranges to reach without the proxy. The loopback, the API, and the cluster's ranges and domain are
    #: always reached directly.
    no_proxy: Annotated[list[str], node_values.no_proxy, []]
    username: Annotated[str, optional(node_values.username), ""]  #: The user name for the proxy.
    #: The password for the proxy, as a reference to a key of the master's pillar: `{pillar: KEY}`.
    password: Annotated[str | dict[str, str], optional(node_values.secret), ""]


REGISTRY = section(Registry, node_values.ShortEntry)


class NodeSettings(TypedDict):
    """Holds the settings that ``worker`` declares for all nodes, and that a pool can override for its own nodes."""

    #: The content of each node's files in `/etc/kubernetes`, such as `kubelet.yaml`, and of its systemd units (`NAME.service`),
    #: by file name. `{id}` stands for the Node's name, `{address}` for its address, and `{server}` for the API's URL. A change
    #: restarts the kubelets.
    files: Annotated[dict[str, str | dict[str, Any]], Table(compounds.content, values.worker_file)]
    #: Additional command-line flags of the kubelet, written like a component's `settings`.
    flags: Annotated[dict[str, Any], Flags(repeatable=OF_KUBELET), {}]
    runtime: RuntimeSettings  #: Which containerd the nodes run, and where it is downloaded from (docs/runtime.md).
    #: The content of `/etc/containerd/config.toml`, as YAML or as TOML text, on nodes whose containerd the formula manages. It
    #: takes the placeholders of `files`. A change restarts containerd. Pods keep running, unless the setting needs a drain
    #: (docs/node-changes.md).
    containerd: Annotated[str | dict[str, Any], compounds.content]
    sandbox_image: Annotated[str, optional(node_values.image), ""]  #: The pause image of all pods. Empty: containerd's default.
    #: Mirrors, CAs and logins of image registries, by the registry's host. The mirrors of the entry `"*"` apply to every registry
    #: that has none of its own.
    registries: Annotated[dict[str, Registry], node_values.Registries(REGISTRY, node_values.registry), {}]
    #: The HTTP proxy through which containerd pulls images. You can write just its URL instead of a dictionary.
    proxy: Annotated[Proxy, section(Proxy, node_values.Short)]


class Pool(NodeSettings):
    labels: Annotated[dict[str, str], node_values.labels]  #: The labels of the pool's Nodes.
    #: The taints of the pool's Nodes, each as `KEY=VALUE:EFFECT` or `KEY:EFFECT`.
    taints: Annotated[list[str], node_values.taints]
    #: The most nodes of this pool in one wave, as a number or as a percentage of the pool. Empty: `worker:batch_size`.
    batch_size: Annotated[int | str, optional(node_values.batch_size)]


IN_FILES = {
    "kubelet": "Write its settings as files:kubelet.yaml, or as `flags`",
    **dict.fromkeys(("kube-proxy", "kube_proxy"), "Write its settings as files:kube-proxy.yaml"),
}
KEEP_TAINT = "A controller's entry there needs `pool: controllers` to keep its taint"
IN_POOLS = dict.fromkeys(("labels", "taints"), f"Write it into an entry of `pools` or `workers`. {KEEP_TAINT}")


class WaveCondition(TypedDict, total=False):
    #: The `apiVersion` of the objects, such as `longhorn.io/v1beta2`, or `v1` for the core group.
    api_version: Annotated[str, condition_values.api_version]
    resource: Annotated[str, condition_values.resource]  #: The objects' resource in the plural, such as `volumes`.
    namespace: Annotated[str, condition_values.namespace]  #: The namespace of the objects. Default: all namespaces.
    #: The path of the field, such as `status.robustness`. `status.conditions[type=Ready].status` selects an item of a
    #: list.
    field: Annotated[str, condition_values.field]
    #: Every object must have one of these values, in upper or lower case. Write either this key or `none_of`.
    one_of: Annotated[list[str], condition_values.allowed_values]
    #: No object may have one of these values, which cannot contain spaces. A missing field counts as `0` and as `false`.
    none_of: Annotated[list[str], condition_values.forbidden_values]
    stable_s: Annotated[float, seconds]  #: How long the condition has to hold without a break. Default: 0.
    #: How long to wait before each wave, including `stable_s`. If the wait times out, the run stops. Default: 1800.
    timeout_s: Annotated[float, timeout]


CONDITION = section(
    WaveCondition, condition_values.ConditionEntry, required=("api_version", "resource", "field"), sources=("one_of", "none_of")
)


class ManifestFile(TypedDict, total=False):
    #: The file on Salt's file server, which every minion can read. It is not rendered. Write either this key or `pillar`.
    source: Annotated[str, object_values.source]
    pillar: Annotated[str, values.word]  #: The key of the controllers' pillar whose text is the file. Use this for Secrets.
    #: `always`: each deploy applies what differs. `once`: only the first deploy applies the file, so that another tool can take
    #: over. Default: `always`.
    apply: Literal["always", "once"]
    #: The namespace of the objects that name none. It is created if it is missing. Default: `default`.
    namespace: Annotated[str, condition_values.namespace]
    #: How long a deploy waits without progress for the file's workloads, or for a CRD or webhook that it needs. Default: 300.
    timeout_s: Annotated[float, timeout]


OBJECT = section(ManifestFile, object_values.ObjectEntry, sources=("source", "pillar"))


class WorkerSettings(NodeSettings):
    #: `true`: each controller also runs a kubelet and kube-proxy, so that API servers can reach Services. A taint keeps ordinary
    #: pods off these Nodes.
    on_controllers: Annotated[bool, False]
    #: The Kubernetes release of kubelet and kube-proxy. Empty: the API servers' release.
    release: Annotated[str, optional(values.release), ""]
    #: The directory in which nodes keep their binaries, with kubelet and kube-proxy below `RELEASE/bin/`.
    release_dir: Annotated[str, directory, "/opt/kubernetes-node"]
    #: The URL at which workers reach the API. Empty: the URL in the admin kubeconfig (see `admin:server`).
    server: Annotated[str, optional(values.https_url("https://10.8.0.100:6443")), ""]
    #: The most workers that are changed at once, in one wave. The workloads may allow fewer (docs/waves.md). Write a
    #: number, or a percentage such as `25%`, which applies to all workers and to each pool, and gives at most 50.
    batch_size: Annotated[int | str, node_values.batch_size, 1]
    #: How long a drain waits for pods and volumes to leave a node, and then for the replacement pods to be ready. If the drain
    #: times out, the node is set aside. If the replacements are not ready in time, the run stops.
    drain_timeout_s: Annotated[float, timeout, 600]
    #: How long to wait for a changed node to be `Ready`, and then to work as it did before. If the wait times out, the node is
    #: rolled back.
    ready_timeout_s: Annotated[float, timeout, 120]
    #: How long a worker may take to install packages, to download binaries, or to apply the `sls` that you pass to
    #: `k8s_rollout.reboot`.
    install_timeout_s: Annotated[float, timeout, 3600]
    #: Conditions on Kubernetes objects that must hold before each wave of nodes, each under a name that you choose. Use them to
    #: wait for replicated storage (docs/waves.md). `null` removes an entry.
    between_waves: Annotated[dict[str, WaveCondition], Table(CONDITION, condition_values.name), {}]


IN_WORKER = dict.fromkeys(WorkerSettings.__annotations__, "It is the same for all pools. Write it below `worker`")
POOL = section(
    Pool,
    node_values.PoolSection,
    advice=f"A node joins a pool by `pool: NAME` in `workers`. {KEEP_TAINT}",
    elsewhere=IN_FILES | IN_WORKER,
)


class DeclaredWorker(TypedDict, total=False):
    #: The address at which API servers reach the node's kubelet. For dual stack, write a list, with the address of the other IP
    #: family second.
    address: Annotated[str, node_values.addresses]
    #: The entry of `pools` that the node belongs to. A controller keeps its taint only in the pool `controllers`.
    pool: Annotated[str, node_values.pool]
    node_name: Annotated[str, node_values.node_name]  #: The name of the Node object. Default: the minion ID.
    #: The Node's labels, in addition to its pool's. `null` removes a label of the pool. Labels that the formula did not set are
    #: left alone.
    labels: Annotated[dict[str, str | None], node_values.own_labels]
    #: The Node's taints, in addition to its pool's, each as `KEY=VALUE:EFFECT` or `KEY:EFFECT`.
    taints: Annotated[list[str], node_values.taints]


WORKER = section(
    DeclaredWorker, node_values.ShortEntry, required=("address",), advice="Settings for some nodes belong into `pools`"
)


class KubeRouter(TypedDict):
    release: Annotated[str, values.release, "2.12.1"]  #: The release of kube-router.
    #: The base URL of its downloads, which must serve `/vRELEASE/kube-router_RELEASE_linux_ARCH.tar.gz` and `checksums.txt`
    #: beside it. With an `http://` mirror, pin the archive by its name in `binaries:checksums`.
    mirror: Annotated[str, values.mirror, "https://github.com/cloudnativelabs/kube-router/releases/download"]
    #: Additional command-line flags, written like a component's `settings`. Its unit is `kube-router.service` in `worker:files`.
    flags: Annotated[dict[str, Any], Flags(), {}]


class Flannel(TypedDict):
    #: `true`: each declared node runs flanneld as its pod network. Beside another pod network, this is refused.
    managed: Annotated[bool, False]
    release: Annotated[str, values.release, "0.28.11"]  #: The release of flanneld.
    #: How packets travel between nodes: through a `vxlan` tunnel, or with `host-gw` by plain routes, for which all nodes must be
    #: in one layer 2 network. A change cannot be rolled out node by node, and is refused with the steps to take.
    backend: Annotated[Literal["vxlan", "host-gw"], "vxlan"]
    #: The MTU of pods. Empty: that of the interface with the node's address, less the header of the tunnel. A change also
    #: reaches the pods that run.
    mtu: Annotated[int | str, optional(number("bytes", 576, 65535)), ""]
    #: The base URL of flanneld's downloads, which must serve `/vRELEASE/flanneld-ARCH`. With an `http://` mirror, pin
    #: `flanneld-RELEASE.ARCH` in `binaries:checksums`.
    mirror: Annotated[str, values.mirror, "https://github.com/flannel-io/flannel/releases/download"]
    #: Additional command-line flags of flanneld, written like a component's `settings`. Its unit, net-conf and CNI list are
    #: `flanneld.service`, `flanneld.json` and `flanneld.conflist` in `worker:files`.
    flags: Annotated[dict[str, Any], Flags(repeatable=OF_FLANNELD), {}]
    #: `enforce`: each node also runs kube-router, which enforces NetworkPolicies (docs/network-policy.md). `auto` does so in a
    #: cluster that has had it from its first node on. With `ignore`, policies have no effect, and that is no problem of the
    #: status. A change is tried on one node first, and restarts no pod.
    network_policy: Annotated[Literal["auto", "enforce", "ignore"], "auto"]
    kube_router: KubeRouter  #: The program that enforces NetworkPolicies.


class DnsZone(TypedDict, total=False):
    #: The DNS servers that know the zone, each as `ADDRESS` or `ADDRESS:PORT`. Default: the general `forwarders`.
    forwarders: Annotated[list[str], dns_values.forwarders]
    #: Fixed addresses, as `full name: address`, or with a list of addresses. Other names of the zone go to the forwarders.
    hosts: Annotated[dict[str, list[str]], Table(Many(values.address, required=True), dns_values.key)]
    #: The content of the zone's block in the Corefile, in the place of `forwarders` and `hosts`. Not for secrets.
    text: Annotated[str, dns_values.block]


class CoreDns(TypedDict):
    #: `true`: a deploy installs and updates CoreDNS, at `cluster:dns_ip`. Turning this off deletes nothing.
    managed: Annotated[bool, False]
    #: The image of CoreDNS, with a tag or digest. Its entrypoint must be the program.
    image: Annotated[str, node_values.image, "docker.io/coredns/coredns:1.14.7"]
    #: The number of pods. `null`: begin with two, and leave the number to an autoscaler or to `kubectl scale`.
    replicas: Annotated[int | str, optional(number("pods", 1, 1000)), 2]
    #: The DNS servers for names outside of the cluster, each as `ADDRESS` or `ADDRESS:PORT`. Empty: those that the nodes use at
    #: the time of a deploy.
    forwarders: Annotated[list[str], dns_values.forwarders, []]
    #: Further zones, by their domain. You can write just the list of a zone's `forwarders` instead of a dictionary.
    zones: Annotated[dict[str, DnsZone], Table(section(DnsZone, node_values.ShortEntry), dns_values.key), {}]
    #: Full names that have to resolve. `status` looks them up, and a change of CoreDNS is undone if it loses one of them.
    check_names: Annotated[list[str], Many(dns_values.name, optional=True), []]


NO_ADDRESS = "has no address. Write its IP address. To remove this controller, delete the line, and name it in `deploy remove=`."


class Shared(TypedDict):
    """Holds the keys that have the same type in every form of the configuration."""

    #: The Kubernetes release, 1.35 to 1.37. Always set it, and change it by one minor release at a time (docs/upgrade.md).
    release: Annotated[str, values.release, "1.37.2"]
    #: Required. The control plane machines, as `minion ID: IP address`, in the order of a rollout. With a managed etcd, each
    #: controller also runs a member.
    controllers: Annotated[dict[str, str], Table(values.address, if_null=NO_ADDRESS), {}]
    #: The network interface that has the controller's address. You need this key only if several interfaces have that address.
    interface: Annotated[str, values.word, "tap0"]
    #: The directory of the API server's generations. After a change, the next rollout needs `rollout:adopt`.
    conf_dir: Annotated[str, directory, "/var/lib/kubernetes"]
    #: The directory in which controllers get links to the binaries of the running release, such as `kubectl`. A regular file in
    #: the place of a link is an error, except that an external etcd's programs are left alone.
    bin_dir: Annotated[str, directory, "/usr/local/bin"]
    #: The directory in which controllers keep Kubernetes' binaries, below `RELEASE/bin/`. A change restarts the Kubernetes
    #: components.
    release_dir: Annotated[str, directory, "/opt/kubernetes"]
    #: The log directory on controllers. The audit log is in its subdirectory `kube-apiserver`. A change restarts the API server.
    log_dir: Annotated[str, directory, "/var/log/kubernetes"]
    cluster: Cluster  #: The cluster's name, DNS domain and address ranges.
    #: The load balancer or shared address at which clients reach the API (docs/endpoint.md). It is written into kubeconfigs and
    #: into the API servers' certificates, which they reload without a restart.
    endpoint: Annotated[Endpoint, section(Endpoint, compounds.EndpointParser)]
    binaries: Binaries  #: Where Kubernetes' binaries are downloaded from, and how they are verified (docs/air-gap.md).
    #: The checks, timeouts and overrides of a rollout. Pass a key that is marked "for one run only" on the command line, instead
    #: of storing it in the pillar (docs/overrides.md). Other commands follow an edit only after a deploy.
    rollout: Rollout
    backups: Backups  #: When backups are taken, and where they are kept (docs/backup.md). Its deploy restarts no component.
    apiserver: ApiServer  #: The configuration of kube-apiserver.
    controller_manager: ControllerManager  #: The configuration of kube-controller-manager.
    scheduler: Scheduler  #: The configuration of kube-scheduler.
    #: The configuration of an etcd that the formula manages, or of the connection to your own (docs/external-etcd.md).
    etcd: Etcd
    #: Options for the systemd units of all components, by section: `Unit`, `Service` or `Install`. A list repeats the option for
    #: each item. A change restarts all components.
    unit: Annotated[Unit, compounds.unit]
    #: What is encrypted at rest, written like the `resources` of an EncryptionConfiguration. List only the names of the keys,
    #: because the master creates the keys themselves. To change it, follow docs/encryption.md.
    encryption: Annotated[list[EncryptionRule], Many(RULE, separator="")]
    #: The machines that run pods, in the order of a rollout. Write `minion ID: IP address`, or give the minion ID a dictionary
    #: with its address, pool, labels and taints.
    workers: Annotated[dict[str, DeclaredWorker], Table(WORKER), {}]
    #: Settings for all nodes, that is, all machines that run a kubelet (docs/workers.md). The machines themselves are listed in
    #: `workers`.
    worker: Annotated[WorkerSettings, section(WorkerSettings, elsewhere=IN_FILES | IN_POOLS)]
    #: Named groups of nodes, each with labels, taints, and settings that are merged over `worker`. The nodes that
    #: `worker:on_controllers` adds are in the pool `controllers`.
    pools: Annotated[dict[str, Pool], Table(POOL, node_values.pool), {}]
    #: Flannel as the pod network of the declared nodes (docs/pod-network.md). A change restarts flanneld and the kubelets, and
    #: pods keep running.
    flannel: Flannel
    coredns: CoreDns  #: The cluster's DNS server (docs/dns.md).
    #: Kubernetes objects that the formula maintains in the cluster by server-side apply, each under a name that you choose.
    #: An entry is either one object, or a file of manifests such as `{source: salt://k8s/cilium.yaml}` (docs/add-ons.md). Fields
    #: that you do not declare are left alone, but declare a list with all its items. If you set an entry to `null`, the formula
    #: stops maintaining its objects, but does not delete them.
    objects: Annotated[dict[str, dict[str, Any]], Table(OBJECT)]
    #: Pillar keys, such as `cluster:pod_cidr`, for which commands no longer print notes about a valid but unusual value.
    accepted_notes: Annotated[list[str], Many(values.word, optional=True), []]
    unsaid: list[str]  # the release keys that the pillar does not set
    manifests: dict[str, ManifestFile]  # the entries of ``objects`` that are files; in the configuration, ``objects`` lacks them


class Declared(Shared):
    """Holds the pillar merged over the defaults."""

    #: The cluster's CAs, keys and certificates (docs/certificates.md). The master keeps them, and gives each minion only the
    #: files that it needs.
    pki: DeclaredPki
    admin: DeclaredAdmin  #: The admin kubeconfig, which is written on the master with mode 0600 (docs/access.md).


TABLE = section(Declared, without=["unsaid", "manifests"])


def homes(cfg: Shared) -> dict[ComponentKey, str]:
    """Return the directory of each component's generations, including the components that are disabled."""
    return {key: cfg["conf_dir"] if key == "apiserver" else cfg[key]["conf_dir"] for key in CONTROL_PLANE}
