"""
This module lists the causes of problems in a running cluster, with the next command for each cause.

Preflight, gate, health and status all report a problem as a ``Finding`` with one of these causes. Each cause has a section in the
runbook.

A finding is the consequence of another finding if it needs a service that the other breaks. A service is a component on the
finding's own machine (such as ``etcd``), a component on another machine (see ``at``), or one of ``SHARED``. Services form layers,
and a finding needs only services below those that it breaks, so two findings can never hide each other.
"""

import enum
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypedDict

from k8s_core.model.config.schema import API
from k8s_core.model.etcd.quorum import quorum
from k8s_core.model.formats import shell

ETCD = "etcd"
READS, WRITES, SAME_DATA, BACKUPS = SHARED = ("reads", "writes", "same data", "backups")  # the services of the whole cluster


class Cause(str, enum.Enum):
    """Names what is wrong, the gravest cause first. The values are in the JSON of ``k8s_rollout.status``."""

    NO_RESPONSE = "NoResponse"
    NOT_SYNCED = "NotSynced"
    INVALID_PILLAR = "InvalidPillar"
    UNFINISHED = "OperationUnfinished"
    MEMBER_BLOCKS = "MemberBlocksMajority"
    NO_QUORUM = "NoQuorum"
    MEMBER_DAMAGED = "MemberDamaged"
    MEMBER_REMOVED = "MemberRemoved"
    MEMBER_DIVERGED = "MemberDiverged"
    MEMBER_CUT_OFF = "MemberCutOff"
    PEERS_UNREACHABLE = "PeersUnreachable"
    MEMBERS_DIFFER = "MembersDiffer"
    ETCD_FULL = "EtcdFull"
    DISK_FULL = "DiskFull"
    SLOW_DISK = "SlowDisk"
    UNREADABLE_OBJECT = "UnreadableObject"
    MISSING_KEY = "EncryptionKeyMissing"
    READ_FAILS = "ObjectReadFails"
    RBAC_DEFAULTS = "RBACDefaultsMissing"
    WEBHOOK = "WebhookBlocks"
    HOST_SETTING = "HostSetting"
    PORT_IN_USE = "PortInUse"
    DAMAGED_FILES = "DamagedFiles"
    STOPPED = "Stopped"
    CRASHING = "Crashing"
    NOT_READY = "NotReady"
    DEPENDENCY = "DependencyDown"
    MEMBERS = "MembersUnhealthy"
    CONVERSION_WEBHOOK = "ConversionWebhookFails"
    AGGREGATED_API = "AggregatedAPIUnavailable"
    NO_NODE_READY = "NoNodeReady"
    NODE_DISK_FULL = "NodeDiskFull"
    KUBELET = "KubeletFailing"
    NODE_ADDRESS = "NodeAddressMissing"
    NODE_FORWARDING = "NodeForwardingOff"
    NODE_MISSING = "NodeNotRegistered"
    NODE_NOT_READY = "NodeNotReady"
    NODE_PRESSURE = "NodeUnderPressure"
    NODE_OUT_OF_SERVICE = "NodeOutOfService"
    NODE_TAINTED = "NodeUninitialized"
    SANDBOX = "PodSandboxFailing"
    PROXY = "KubeProxyFailing"
    NODE_TRAFFIC = "PodTrafficFailing"
    NODE_MTU = "LargePacketsLost"
    NODE_NAMES = "PodLookupsFailing"
    NODE_POD_RULES = "PodRulesMissing"
    NODE_UNREACHABLE = "KubeletUnreachable"
    NODE_SILENT = "NodeNoResponse"
    NODE_CREDENTIALS = "NodeCredentialsOutdated"
    NODE_CUT_OFF = "NodeMissedRotation"
    NODE_SETTING = "NodeHostSetting"
    NODE_FILES = "NodeFilesEdited"
    NODE_UNPREPARED = "NodeUnprepared"
    NODE_UNVERIFIED = "NodeChangeUnverified"
    NODE_ROLLED_BACK = "NodeChangeRolledBack"
    NODE_SKEW = "NodeVersionSkew"
    NODE_CORDONED = "NodeLeftCordoned"
    NODE_SET_ASIDE = "NodeSetAside"
    WORKLOAD_SHORT = "WorkloadNotRecovered"
    FILE_UNPROVEN = "ManifestsUnproven"
    FLANNEL = "FlannelDown"
    NODE_BRIDGE = "PodBridgeBroken"
    ROUTER = "KubeRouterFailing"
    POLICIES_IGNORED = "NetworkPolicyNotEnforced"
    NO_POD_NETWORK = "PodNetworkMissing"
    DNS = "ClusterDNSDown"
    DNS_UNFINISHED = "DNSChangeUnfinished"
    DNS_FORWARDERS = "DNSForwardersOutdated"
    DNS_POD = "DNSPodFailing"
    DNS_NAME = "DNSNameUnresolved"
    EVICTED_KEY = "EvictedKeyInUse"
    CERTIFICATE = "CertificateExpiring"
    LEFTOVER = "LeftoverCertificateDue"
    LEFTOVER_IN_USE = "LeftoverCertificateInUse"
    UNSEALED = "SecretsUnsealed"
    CLOCK = "ClockSkew"
    ENDPOINT = "Endpoint"
    TIMER_MISSING = "TimerMissing"
    RENEWAL_FAILED = "RenewalFailed"
    RENEWAL = "RenewalOverdue"
    BACKUP_FAILED = "BackupFailed"
    BACKUP = "BackupOverdue"
    MASTER_BACKUP_FAILED = "MasterBackupFailed"
    MASTER_BACKUP = "MasterBackupOverdue"
    DESTINATION = "DestinationFailed"
    UPLOAD = "UploadOverdue"
    DRILL_FAILED = "DrillFailed"
    DRILL = "DrillOverdue"
    BACKUP_UNPROVEN = "BackupUnproven"
    BACKUP_IMPOSSIBLE = "BackupCannotBeEncrypted"
    IDENTITY_NOT_STORED = "IdentityNotStored"
    TIMEOUT = "CheckTimeout"
    CHECK_FAILED = "CheckFailed"
    REFUSED = "ChangeRefused"  # the last two come from the preflight, and concern a change that does not run yet
    RISKY = "ChangeRisky"

    __str__ = str.__str__


class RunnerCall(NamedTuple):
    """Holds a command of ``k8s_rollout`` that is advised."""

    words: str  # a template for what follows ``RUN``
    workflow: str = ""  # the value of the ``Workflow`` that it starts, if any. An unfinished operation may refuse that.


class Advice(NamedTuple):
    """Holds what the operator is told about a cause, and how the cause relates to others."""

    summary: str  # "" if the detail of a finding says it all
    command: (
        str | RunnerCall
    )  # a template with {node}, {subject}, {words} (the subject, split) and {file} (named after the subject)
    section: str  # of the runbook, as page and anchor
    final: bool = False  # waiting cannot help
    breaks: tuple[str, ...] = ()  # the services that it breaks, in addition to ``Finding.component``
    needs: tuple[str, ...] = ()  # the services that it needs, in addition to ``Finding.needs``


LOG = "Its log: "
RUN = "salt-run k8s_rollout."
DEPLOY, REPAIR, PLAN = RunnerCall("deploy", "deploy"), RunnerCall("repair", "repair"), RunnerCall("plan")
JOURNAL = "salt {node} cmd.run 'journalctl -n 100 -u {subject}'"
BACKUP_LOG = "salt {node} cmd.run 'journalctl -n 50 -u kubernetes-backup'"
# The sections of the runbook.
CORRUPT = "docs/runbook-api.md#an-object-is-corrupt-or-its-key-is-lost"
DECRYPTION = "docs/runbook-api.md#decryption-or-decoding-fails"
CONVERSION = "docs/runbook-api.md#a-conversion-webhook-fails"
AGGREGATED = "docs/runbook-api.md#an-aggregated-api-is-unavailable"
WEBHOOK = "docs/runbook-api.md#a-webhook-blocks-writes"
UNPROVEN = "docs/runbook-api.md#a-file-of-manifests-is-unproven"
RBAC = "docs/runbook-api.md#rbac-defaults-are-missing"
DOWN = "docs/runbook-controllers.md#a-component-is-down"
HOST = "docs/runbook-controllers.md#a-component-would-not-survive-a-restart"
GONE = "docs/runbook-controllers.md#a-controller-does-not-respond"
DISK_FULL = "docs/runbook-controllers.md#a-disk-is-full"
SLOW_DISK = "docs/runbook-controllers.md#a-disk-is-slow"
ADDRESS = "docs/runbook-controllers.md#the-shared-address-virtual-ip-does-not-work"
BROKEN = "docs/runbook-etcd.md#an-etcd-member-is-broken-corrupt-data"
CUT_OFF = "docs/runbook-etcd.md#an-etcd-member-cannot-reach-its-peers"
NO_QUORUM = "docs/runbook-etcd.md#etcd-has-no-quorum"
FULL = "docs/runbook-etcd.md#etcd-is-out-of-space-quota"
DIFFER = "docs/runbook-etcd.md#etcd-members-are-inconsistent"
EVICTED_KEY = "docs/runbook-keys.md#the-key-of-an-evicted-machine-still-encrypts"
EXPIRED = "docs/runbook-keys.md#certificates-have-expired-or-expire-soon"
LEFT = "docs/runbook-keys.md#a-certificate-left-by-kubeadm-expires"
STALE = "docs/runbook-keys.md#a-backup-fails-or-is-overdue"
IDENTITY = "docs/runbook-keys.md#the-identity-of-backups-is-missing-or-not-stored"
UNATTENDED = "docs/runbook-keys.md#a-renewal-or-drill-fails-or-is-overdue"
NODE = "docs/runbook-nodes.md#a-node-is-not-ready"
SET_ASIDE = "docs/runbook-nodes.md#a-node-was-set-aside"
NOT_RECOVERED = "docs/runbook-nodes.md#a-workload-has-not-recovered-from-a-drain"
NO_PODS = "docs/runbook-nodes.md#a-node-is-ready-but-does-not-work"
NO_ENFORCEMENT = "docs/runbook-nodes.md#networkpolicies-are-not-enforced"
NO_TRAFFIC = "docs/runbook-nodes.md#pod-networking-fails"
NO_DNS = "docs/runbook-nodes.md#cluster-dns-is-down"
BAD_DNS = "docs/runbook-nodes.md#coredns-has-a-problem"
ROLLOUT = "docs/runbook-salt.md#a-rollout-fails"
UNFINISHED = "docs/runbook-salt.md#an-operation-is-unfinished"
UNCHECKED = "docs/runbook-salt.md#a-check-could-not-run"
UNSEALED = "docs/runbook-salt.md#secrets-are-not-sealed"
NO_RESTART = "Restart no API server: it may not become ready."
OUTAGE = (ETCD, READS, WRITES)
TABLE = {
    Cause.NO_RESPONSE: Advice("", "salt {node} test.ping", GONE, breaks=(ETCD, API)),
    Cause.NOT_SYNCED: Advice(
        "The minion lacks this version of the formula: the machine is new, or the formula was updated. "
        "A rollout brings it, along with any pending change of the pillar.",
        DEPLOY,
        DOWN,
        breaks=(ETCD, API),
    ),
    Cause.INVALID_PILLAR: Advice("The pillar is invalid.", PLAN, ROLLOUT),
    Cause.UNFINISHED: Advice("", RunnerCall("status", "status"), UNFINISHED),  # each operation has its own command
    Cause.MEMBER_BLOCKS: Advice(
        "etcd runs here without a quorum, and most members refuse to start, because their data differ from a running member's. "
        "Stop it, so that they can start. That deletes nothing. Then ask for the status again.",
        "salt {node} service.stop etcd",
        DIFFER,
        breaks=(*OUTAGE, SAME_DATA),
    ),
    Cause.NO_QUORUM: Advice(
        "etcd has no quorum. Start its members; if most have lost their data, restore.",
        DEPLOY,
        NO_QUORUM,
        breaks=OUTAGE,
    ),
    Cause.MEMBER_DAMAGED: Advice(
        "etcd cannot use its data. The other members have a quorum.", REPAIR, BROKEN, True, (ETCD, SAME_DATA)
    ),
    Cause.MEMBER_REMOVED: Advice(
        "etcd has the data of a removed member. The other members have a quorum.", REPAIR, BROKEN, True, (ETCD, SAME_DATA)
    ),
    Cause.MEMBER_DIVERGED: Advice("etcd's data differs from the majority's.", REPAIR, BROKEN, True, (*OUTAGE, SAME_DATA)),
    Cause.MEMBER_CUT_OFF: Advice(
        "etcd is cut off from its peers, so some requests to every API server time out. The other members have a quorum "
        "without it. Stop it until the network is fixed. Its data need no repair.",
        "salt {node} service.stop etcd",
        CUT_OFF,
        breaks=OUTAGE,
    ),
    Cause.PEERS_UNREACHABLE: Advice(
        "etcd is out of service, and this controller cannot connect to its peers, which have a quorum. Fix the network. Then "
        f"`{RUN}deploy` starts it.",
        "salt {node} network.connect {words}",
        CUT_OFF,
        breaks=(ETCD,),
    ),
    Cause.MEMBERS_DIFFER: Advice("", "salt {node} k8s_etcd.members", DIFFER),
    Cause.ETCD_FULL: Advice("", RunnerCall("defragment", "defragment"), FULL, breaks=(WRITES,)),
    Cause.DISK_FULL: Advice("", "salt {node} disk.usage", DISK_FULL),
    Cause.SLOW_DISK: Advice("etcd's disk is too slow.", "salt {node} status.diskstats", SLOW_DISK, breaks=(ETCD,)),
    Cause.UNREADABLE_OBJECT: Advice(
        f"A stored object cannot be read. {NO_RESTART} Bring its key back, or move it aside.",
        "salt {node} k8s_etcd.quarantine {subject}",
        CORRUPT,
        True,
    ),
    Cause.MISSING_KEY: Advice(
        f"This API server lacks what it needs to decrypt an object. {NO_RESTART} Delete nothing.",
        "salt {node} k8s_encryption.live",
        DECRYPTION,
    ),
    Cause.READ_FAILS: Advice(
        f"This API server fails to read objects whose stored bytes may be intact. {NO_RESTART} Delete nothing.",
        JOURNAL,
        DECRYPTION,
    ),
    Cause.RBAC_DEFAULTS: Advice("Kubernetes' default RBAC objects are missing.", REPAIR, RBAC, True),
    Cause.WEBHOOK: Advice(
        "An admission webhook blocks writes. Repair its service, or save and delete its configuration, which switches off "
        "what it enforces.",
        "kubectl get {subject} -o yaml >> {file} && kubectl delete {subject}",  # a second run must not empty the file
        WEBHOOK,
        True,
    ),
    Cause.HOST_SETTING: Advice("", "salt {node} cmd.run {subject}", HOST),
    Cause.PORT_IN_USE: Advice("", "salt {node} cmd.run 'systemctl status {subject}'", DOWN, True),
    Cause.DAMAGED_FILES: Advice("It would not survive a restart.", DEPLOY, HOST),
    Cause.STOPPED: Advice("", DEPLOY, DOWN),
    Cause.CRASHING: Advice("", JOURNAL, DOWN),
    Cause.NOT_READY: Advice("", JOURNAL, DOWN),
    Cause.DEPENDENCY: Advice("", RunnerCall("status", "status"), DOWN),
    Cause.MEMBERS: Advice("", "salt {node} k8s_etcd.members", DOWN),
    Cause.CONVERSION_WEBHOOK: Advice(
        "A conversion webhook fails, so custom objects cannot be read. Repair its service. Delete neither the objects nor "
        "their CRD.",
        "kubectl get crd {subject} -o jsonpath={{.spec.conversion.webhook.clientConfig}}",
        CONVERSION,
    ),
    Cause.AGGREGATED_API: Advice(
        "An aggregated API is unavailable, so discovery is incomplete and namespaces cannot be deleted. Repair its service.",
        "kubectl describe apiservice {subject}",
        AGGREGATED,
    ),
    Cause.NODE_MISSING: Advice("The master knows this node, but no rollout has finished its registration.", DEPLOY, NODE),
    Cause.NODE_NOT_READY: Advice("", "salt {node} cmd.run 'journalctl -n 50 -u kubelet'", NODE),
    Cause.NO_NODE_READY: Advice("No Node is Ready, so no pod can start.", "kubectl describe node {node}", NODE),
    Cause.KUBELET: Advice("", JOURNAL, NO_PODS),
    Cause.NODE_DISK_FULL: Advice("", "salt {node} cmd.run 'df -h; df -i'", NO_PODS),
    Cause.NODE_ADDRESS: Advice("", "salt {node} cmd.run 'ip -brief address'", NO_PODS),
    Cause.NODE_FORWARDING: Advice("", DEPLOY, NO_PODS),
    Cause.NODE_PRESSURE: Advice("The kubelet evicts pods, and takes no new ones:", "kubectl describe node {subject}", NO_PODS),
    Cause.NODE_OUT_OF_SERVICE: Advice(
        "The node is back, but runs no pods:", "kubectl taint node {subject} node.kubernetes.io/out-of-service-", NO_PODS
    ),
    Cause.NODE_TAINTED: Advice("The node is tainted until a rollout has started a pod there:", DEPLOY, NO_PODS),
    Cause.SANDBOX: Advice("", "kubectl get events -A --field-selector reason=FailedCreatePodSandBox", NO_PODS),
    Cause.PROXY: Advice("Services may fail on this node:", JOURNAL, NO_PODS),
    Cause.FLANNEL: Advice("Pods on this node may lose their network:", JOURNAL, NO_PODS),
    Cause.NODE_BRIDGE: Advice("", RunnerCall("reboot {node}", "reboot"), NO_TRAFFIC),
    Cause.ROUTER: Advice("NetworkPolicies may not hold on this node:", JOURNAL, NO_ENFORCEMENT),
    Cause.POLICIES_IGNORED: Advice("", "kubectl get networkpolicies --all-namespaces", NO_ENFORCEMENT),
    Cause.NODE_TRAFFIC: Advice(
        "", "salt {node} cmd.run 'ip route; nft list ruleset | grep -B 4 -wE \"drop|reject\"'", NO_TRAFFIC
    ),
    Cause.NODE_MTU: Advice("", "salt {node} cmd.run 'ip -oneline link'", NO_TRAFFIC),
    Cause.NODE_NAMES: Advice("", "kubectl get services,pods -n kube-system -o wide", NO_TRAFFIC),
    Cause.NODE_POD_RULES: Advice("", RunnerCall("reboot {node}", "reboot"), NO_PODS),
    Cause.NODE_UNREACHABLE: Advice(  # the API server reads the Node from etcd before it connects to the kubelet
        "", "salt {node} cmd.run 'ss -ltn; nft list ruleset | grep -B 8 -wE \"drop|reject\"'", NO_PODS, needs=(READS,)
    ),
    Cause.NODE_FILES: Advice("", PLAN, NO_PODS),
    Cause.NODE_UNPREPARED: Advice("", DEPLOY, NO_PODS),
    Cause.DNS: Advice("Pods cannot resolve names.", "kubectl describe {words}", NO_DNS),
    Cause.DNS_UNFINISHED: Advice("", DEPLOY, BAD_DNS),
    Cause.DNS_FORWARDERS: Advice("", DEPLOY, BAD_DNS),
    Cause.DNS_POD: Advice("", "kubectl -n kube-system describe {subject}", BAD_DNS),
    Cause.DNS_NAME: Advice("", "kubectl -n kube-system logs -l k8s-app=kube-dns --prefix --tail=20", BAD_DNS),
    Cause.NODE_SILENT: Advice("", "ssh root@{subject} 'df -h /var; systemctl restart salt-minion'", NODE),
    Cause.NODE_CREDENTIALS: Advice("The node lacks its current certificate or CAs.", DEPLOY, NODE),
    Cause.NODE_CUT_OFF: Advice("The node has missed a rotation, and needs its script.", "kubectl describe node {node}", NODE),
    Cause.NODE_SETTING: Advice("", "salt {node} {words}", NO_PODS),
    Cause.NODE_UNVERIFIED: Advice("", DEPLOY, NO_PODS),
    Cause.NODE_ROLLED_BACK: Advice("The declared change was rolled back. Fix or revert it.", PLAN, NO_PODS),
    Cause.NODE_SKEW: Advice("", DEPLOY, NODE),
    Cause.NODE_CORDONED: Advice("An interrupted or failed run has left the node cordoned.", DEPLOY, NODE),
    Cause.NODE_SET_ASIDE: Advice("", DEPLOY, SET_ASIDE),
    Cause.WORKLOAD_SHORT: Advice("", "kubectl get pods -o wide -n {subject}", NOT_RECOVERED),
    Cause.FILE_UNPROVEN: Advice("", DEPLOY, UNPROVEN),
    Cause.NO_POD_NETWORK: Advice(
        "The node has no pod network. Install one (docs/workers.md), or check its pod there.",
        "kubectl get daemonsets --all-namespaces",
        NODE,
    ),
    Cause.EVICTED_KEY: Advice("", RunnerCall("rotate_encryption", "rotate_encryption"), EVICTED_KEY),
    Cause.CERTIFICATE: Advice("", RunnerCall("renew", "renew"), EXPIRED),
    Cause.LEFTOVER: Advice(
        "Renew these files of the former installer, or delete them:", RunnerCall("renew_leftovers", "renew_leftovers"), LEFT
    ),
    Cause.LEFTOVER_IN_USE: Advice("It needs a restart:", "salt {node} cmd.run {subject}", LEFT),
    Cause.UNSEALED: Advice("`pillar.items` would print this machine's private keys.", RunnerCall("renew", "renew"), UNSEALED),
    Cause.CLOCK: Advice("", "salt {node} cmd.run timedatectl", DOWN),
    Cause.ENDPOINT: Advice("", DEPLOY, ADDRESS),
    Cause.TIMER_MISSING: Advice("", "tools/configure-master --tasks-only", UNATTENDED),  # each master has its own path
    Cause.RENEWAL_FAILED: Advice("", RunnerCall("scheduled renewal", "renew"), UNATTENDED),
    Cause.RENEWAL: Advice("", RunnerCall("scheduled renewal", "renew"), UNATTENDED),
    Cause.BACKUP_FAILED: Advice("", "salt {subject} cmd.run 'journalctl -n 50 -u kubernetes-backup'", STALE),
    Cause.BACKUP: Advice("", BACKUP_LOG, STALE, breaks=(BACKUPS,)),
    Cause.MASTER_BACKUP_FAILED: Advice("", RunnerCall("scheduled master-backup", "backup"), UNATTENDED),
    Cause.MASTER_BACKUP: Advice("", RunnerCall("scheduled master-backup", "backup"), UNATTENDED),
    Cause.DESTINATION: Advice("", RunnerCall("backup", "backup"), STALE),
    Cause.UPLOAD: Advice("", BACKUP_LOG, STALE, needs=(BACKUPS,)),
    Cause.DRILL_FAILED: Advice("", RunnerCall("scheduled drill", "drill"), UNATTENDED),
    Cause.DRILL: Advice("", RunnerCall("scheduled drill", "drill"), UNATTENDED),
    Cause.BACKUP_UNPROVEN: Advice("", RunnerCall("drill", "drill"), STALE),
    Cause.BACKUP_IMPOSSIBLE: Advice("", RunnerCall("identity"), IDENTITY),
    Cause.IDENTITY_NOT_STORED: Advice("", RunnerCall("identity stored=True"), IDENTITY),
    Cause.TIMEOUT: Advice("", RunnerCall("status timeout_s={subject}", "status"), UNCHECKED),
    Cause.CHECK_FAILED: Advice("", RunnerCall("support", "support"), UNCHECKED),
    Cause.REFUSED: Advice("", PLAN, ROLLOUT),
    Cause.RISKY: Advice("", PLAN, ROLLOUT),
}
UNKNOWN = (Cause.TIMEOUT, Cause.CHECK_FAILED)
BROKEN_MEMBER = (Cause.MEMBER_DAMAGED, Cause.MEMBER_REMOVED, Cause.MEMBER_DIVERGED)
MAY_HAVE_OWN_WRITES = (Cause.MEMBER_REMOVED, Cause.MEMBER_DIVERGED)  # such a member may have served apart from the others
CANNOT_READ = (Cause.UNREADABLE_OBJECT, Cause.MISSING_KEY, Cause.READ_FAILS)
OF_EXTENSIONS = (Cause.CONVERSION_WEBHOOK, Cause.AGGREGATED_API)  # the control plane starts and serves despite them
OF_THE_CLUSTER = (Cause.UNREADABLE_OBJECT, Cause.RBAC_DEFAULTS, Cause.WEBHOOK)  # these do not depend on the generation
OF_DNS = (Cause.DNS, Cause.DNS_UNFINISHED, Cause.DNS_FORWARDERS, Cause.DNS_POD, Cause.DNS_NAME)  # no machine is at fault
REFUSES = "refuses"  # the subject of MEMBERS_DIFFER for a member that etcd's own check keeps from starting
LONGER_S = 60  # the shortest timeout that is advised after a check has timed out


class Problem(TypedDict):
    """Holds a finding in the form in which the master reports it."""

    nodes: list[str]
    cause: str
    message: str
    next: str  # a command
    workflow: str  # that this command starts; "" if it starts none, only plans, or continues an operation
    runbook: str


class Finding(NamedTuple):
    """Describes one thing that a check has found wrong on a machine."""

    cause: Cause
    detail: str = ""  # the evidence
    subject: str = ""  # what the next command acts on
    component: str = ""  # the component on the same machine that this fault puts out of service
    needs: tuple[str, ...] = ()  # services whose failure explains it
    uncertain: bool = False  # the evidence is not enough to act on
    command: str | RunnerCall = ""  # a template that replaces the cause's, where that command cannot work
    section: str = ""  # likewise, of the runbook

    @classmethod
    def load(cls, fields: Sequence[Any]) -> "Finding":
        """Build a finding from the list that Salt delivers."""
        finding = cls(Cause(fields[0]), *fields[1:])
        command = finding.command if isinstance(finding.command, str) else RunnerCall(*finding.command)
        return finding._replace(needs=tuple(finding.needs), command=command)

    def with_advice(self, sentence: str) -> "Finding":
        return self._replace(detail=f"{self.detail} {sentence}")

    def problem(self, machine: str, cluster: str | None = None) -> Problem:
        """Return the finding with its message, its next command and its link to the runbook."""
        usual = TABLE[self.cause]
        advice = usual._replace(command=self.command or usual.command, section=self.section or usual.section)
        fields = {"node": machine, "subject": self.subject, "file": f"{self.subject.replace('/', '-')}.yaml"}
        if isinstance(advice.command, RunnerCall):
            command, workflow = RUN + shell.filled(advice.command.words, **fields), advice.command.workflow
            command += f" cluster={cluster}" if cluster else ""
        else:
            command, workflow = shell.filled(advice.command, **fields), ""
        return {
            "nodes": [machine],
            "cause": self.cause.value,
            "message": f"{advice.summary} {self.detail}".strip(),
            "next": command,
            "workflow": workflow,
            "runbook": advice.section,
        }

    def explain(self, machine: str, message: str = "") -> str:
        """Return one line with ``message``, the cause and the next command. Evidence that ``message`` quotes is not repeated."""
        is_quoted = self.detail.removeprefix(LOG) in message
        problem = self._replace(detail="" if is_quoted else self.detail).problem(machine)
        sentences = [f"{text.rstrip('.')}." for text in (message, problem["message"]) if text]
        return " ".join([*sentences, f"Next: `{problem['next']}` ({problem['runbook']})"])


class Check(NamedTuple):
    """Holds the result of a probe that has a message even if it passes."""

    message: str
    finding: Finding | None = None
    leader: str | None = None  # the host that holds the lease of a component with an election; "" for none
    seconds: float = 0  # how long the gate waited
    downtime_s: float = 0  # for how much of that time the component was seen not to respond
    final: bool = False  # it has failed, and waiting cannot help
    has_lost_connections: bool = False  # it has failed because an API server no longer reaches what it reached before

    @property
    def ok(self) -> bool:
        return self.finding is None

    @property
    def blames_generation(self) -> bool:
        """
        Tell whether the generation itself is the cause of the failure.

        A failed gate returns NOT_READY unless it has found a cause outside the generation.
        """
        return self.finding is not None and self.finding.cause is Cause.NOT_READY


def failed(message: str, cause: Cause = Cause.NOT_READY, **fields: Any) -> Check:
    return Check(message, Finding(cause, message, **fields))


def unknown(check: str, reason: str = "", needs: Iterable[str] = ()) -> Finding:
    """Return the finding of a check that could not run. An empty ``reason`` means that the check timed out."""
    if reason:
        return Finding(Cause.CHECK_FAILED, f"Unknown: the check of {check} failed: {reason}", needs=tuple(needs))
    return Finding(Cause.TIMEOUT, f"Unknown: the check of {check} timed out.", str(LONGER_S), needs=tuple(needs))


def at(component: str, machine: str) -> str:
    """Return the name of the service for a component on a given machine."""
    return f"{component}@{machine}"


def roots(findings: Iterable[tuple[str, Finding]], known: Iterable[Problem] = ()) -> list[tuple[str, Finding]]:
    """Return the root causes: the pairs of machine and finding that follow from no other finding, and no ``known`` problem."""

    def services(machine: str, names: Iterable[str]) -> set[str]:
        return {name if name in SHARED or "@" in name else at(name, machine) for name in names if name}

    entries = list(findings)
    broken = {name for minion, finding in entries for name in services(minion, (finding.component, *TABLE[finding.cause].breaks))}
    broken |= {name for problem in known for name in TABLE[Cause(problem["cause"])].breaks if name in SHARED}
    return [
        (name, finding) for name, finding in entries if not broken & services(name, (*finding.needs, *TABLE[finding.cause].needs))
    ]


def with_quorum(findings: Sequence[tuple[str, Finding]], has_leader: Mapping[str, bool], size: int) -> list[tuple[str, Finding]]:
    """
    Refine the findings to tell a lost quorum from a member that is cut off. Both look the same on the member's controller.

    ``has_leader`` covers the controllers whose voting member responded, and ``size`` is the number of controllers. Stopping a
    member is advised only if a majority of the controllers was seen to have a leader without that member.
    """
    if not any(has_leader.values()):
        return _with_blocker(findings, size) or [*findings, *((minion, Finding(Cause.NO_QUORUM)) for minion in has_leader)]
    apart = {minion for minion, finding in findings if finding.cause in BROKEN_MEMBER}  # each may lead a cluster of its own
    followers = sum(has_leader[minion] for minion in has_leader.keys() - apart)
    isolated = Finding(Cause.NOT_READY, "etcd knows no leader, although another member does.", ETCD, ETCD)
    verdict = Finding(Cause.MEMBER_CUT_OFF) if followers >= quorum(size) else isolated

    def is_leaderless(minion: str, finding: Finding) -> bool:
        return _is_waiting(finding) and has_leader.get(minion) is False

    return [(minion, verdict if is_leaderless(minion, finding) else finding) for minion, finding in findings]


def _with_blocker(findings: Sequence[tuple[str, Finding]], size: int) -> list[tuple[str, Finding]]:
    """
    Blame the members that run without a quorum while a majority refuses to start; [] if that is not the case.

    After a full outage, the first member to start has no peer to compare with, so it passes etcd's check even if it is damaged.
    """
    refusing = {minion for minion, finding in findings if finding.cause is Cause.MEMBERS_DIFFER and finding.subject == REFUSES}
    running = {minion for minion, finding in findings if _is_waiting(finding)} - refusing
    if len(refusing) < quorum(size) or not running:
        return []
    consequences = [
        (minion, finding._replace(needs=(*finding.needs, SAME_DATA)))
        if _is_waiting(finding) or finding.subject == REFUSES
        else (minion, finding)
        for minion, finding in findings
    ]
    return [*consequences, *((minion, Finding(Cause.MEMBER_BLOCKS)) for minion in sorted(running))]


def _is_waiting(finding: Finding) -> bool:
    """Tell whether a finding is that of a member which runs and does not serve."""
    return finding.cause is Cause.NO_QUORUM or (finding.component == ETCD and finding.cause in (Cause.NOT_READY, Cause.TIMEOUT))


def problems(findings: Iterable[tuple[str, Finding]], cluster: str | None = None, known: Iterable[Problem] = ()) -> list[Problem]:
    """Turn findings into problems, the gravest first. Equal findings are merged, and consequences of others are dropped."""
    groups: dict[tuple[object, ...], list[tuple[str, Finding]]] = {}
    for machine, finding in sorted(roots(findings, known), key=lambda entry: list(Cause).index(entry[1].cause)):
        is_shared = finding.cause in (*OF_THE_CLUSTER, *OF_EXTENSIONS)  # each controller has its own evidence of one fault
        key = (finding.cause, finding.subject, finding.command, "" if is_shared else finding.detail)
        groups.setdefault(key, []).append((machine, finding))
    merged = []
    for group in groups.values():
        machines, fullest = [*dict.fromkeys(name for name, _ in group)], max(group, key=lambda entry: len(entry[1].detail))[1]
        merged.append(fullest.problem(machines[0], cluster))
        merged[-1]["nodes"] = machines
    return merged


def describe(problem: Problem) -> str:
    place = "cluster" if problem["cause"] in OF_DNS else ", ".join(problem["nodes"])
    return f"{place}: {problem['message']}\n  Next: {problem['next']}\n  See:  {problem['runbook']}"
