"""
The table of causes: what can be wrong with a running cluster, and the next command for each.

Status, health, gate and rollout all word their advice by it. Each cause has a section of docs/runbook.md.
"""

import enum
import shlex
from collections.abc import Iterable
from typing import NamedTuple, TypedDict


class Cause(str, enum.Enum):
    """The values are in the JSON of ``k8s_rollout.status``."""

    NO_RESPONSE = "NoResponse"
    NOT_SYNCED = "NotSynced"
    INVALID_PILLAR = "InvalidPillar"
    NO_QUORUM = "NoQuorum"
    MEMBER_DAMAGED = "MemberDamaged"
    MEMBER_REMOVED = "MemberRemoved"
    MEMBER_DIVERGED = "MemberDiverged"
    MEMBERS_DIFFER = "MembersDiffer"
    ETCD_FULL = "EtcdFull"
    DISK_FULL = "DiskFull"
    SLOW_DISK = "SlowDisk"
    UNREADABLE_OBJECT = "UnreadableObject"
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
    CERTIFICATE = "CertificateExpiring"
    CLOCK = "ClockSkew"
    ENDPOINT = "Endpoint"
    RENEWAL_FAILED = "RenewalFailed"
    RENEWAL = "RenewalOverdue"
    BACKUP_FAILED = "BackupFailed"
    BACKUP = "BackupOverdue"
    DESTINATION = "DestinationFailed"
    UPLOAD = "UploadOverdue"
    DRILL_FAILED = "DrillFailed"
    DRILL = "DrillOverdue"
    BACKUP_UNPROVEN = "BackupUnproven"
    TIMEOUT = "CheckTimeout"
    CHECK_FAILED = "CheckFailed"

    __str__ = str.__str__


class Advice(NamedTuple):
    summary: str  # "" if the detail of a finding says it all
    command: str  # with the fields {node}, {subject}, and {file}, which is named after the subject
    section: str  # of the runbook
    final: bool = False  # waiting cannot help
    hides: tuple[Cause, ...] = ()  # its usual consequences


LOG = "Its log: "
RUN = "salt-run k8s_rollout."
JOURNAL = "salt {node} cmd.run 'journalctl -n 100 -u {subject}'"
DOWN, BROKEN, GONE = "A component is down", "A member of etcd is broken", "A controller is gone"
HOST, STALE = "A component would not survive a restart", "A backup is overdue"
UNATTENDED = "A renewal or drill is overdue"
BACKUP_LOG = "salt {node} cmd.run 'journalctl -n 50 -u kubernetes-backup'"
INTACT = "The other members have a quorum and all data."
SYMPTOMS = (Cause.MEMBERS, Cause.DEPENDENCY, Cause.TIMEOUT)
REPAIRED = (*SYMPTOMS, Cause.MEMBERS_DIFFER)
OUTAGE = (*SYMPTOMS, Cause.NOT_READY, Cause.ENDPOINT, Cause.BACKUP, Cause.BACKUP_UNPROVEN)
TABLE = {
    Cause.NO_RESPONSE: Advice("", "salt {node} test.ping", GONE, hides=SYMPTOMS),
    Cause.NOT_SYNCED: Advice(
        "The minion lacks this version of the formula: the machine is new, or the formula was updated. "
        "A rollout brings it, along with any pending change of the pillar.",
        RUN + "deploy",
        DOWN,
        hides=SYMPTOMS,
    ),
    Cause.INVALID_PILLAR: Advice("The pillar is invalid.", RUN + "plan", "A rollout fails"),
    Cause.NO_QUORUM: Advice(
        "etcd has no quorum. Start its members; if most have lost their data, restore.",
        RUN + "deploy",
        "etcd has no quorum",
        hides=OUTAGE,
    ),
    Cause.MEMBER_DAMAGED: Advice(f"etcd cannot use its data. {INTACT}", RUN + "repair", BROKEN, True, REPAIRED),
    Cause.MEMBER_REMOVED: Advice(f"etcd has the data of a removed member. {INTACT}", RUN + "repair", BROKEN, True, REPAIRED),
    Cause.MEMBER_DIVERGED: Advice("etcd has other data than the majority.", RUN + "repair", BROKEN, True, (*OUTAGE, *REPAIRED)),
    Cause.MEMBERS_DIFFER: Advice("", "salt {node} k8s_etcd.members", "The members of etcd differ"),
    Cause.ETCD_FULL: Advice("", RUN + "defragment", "etcd is full", hides=OUTAGE),
    Cause.DISK_FULL: Advice("", "salt {node} disk.usage", "A disk is full", hides=SYMPTOMS),
    Cause.SLOW_DISK: Advice("etcd's disk is too slow.", "salt {node} status.diskstats", "A disk is slow", hides=SYMPTOMS),
    Cause.UNREADABLE_OBJECT: Advice(
        "A stored object cannot be read. Restart no API server: it may not become ready. Bring its key back, or move it aside.",
        "salt {node} k8s_etcd.quarantine {subject}",
        "An object cannot be read",
        True,
        SYMPTOMS,
    ),
    Cause.RBAC_DEFAULTS: Advice(
        "Kubernetes' default RBAC objects are missing.", RUN + "repair", "RBAC defaults are missing", True, OUTAGE
    ),
    Cause.WEBHOOK: Advice(
        "An admission webhook blocks writes. Repair its service, or save and delete its configuration.",
        "kubectl get {subject} -o yaml > {file} && kubectl delete {subject}",
        "A webhook blocks writes",
        True,
        (Cause.NOT_READY,),
    ),
    Cause.HOST_SETTING: Advice("", "salt {node} cmd.run {subject}", HOST, hides=SYMPTOMS),
    Cause.PORT_IN_USE: Advice("", "salt {node} cmd.run 'systemctl status {subject}'", DOWN, True, SYMPTOMS),
    Cause.DAMAGED_FILES: Advice("It would not survive a restart.", RUN + "deploy", HOST),
    Cause.STOPPED: Advice("", RUN + "deploy", DOWN, hides=SYMPTOMS),
    Cause.CRASHING: Advice("", JOURNAL, DOWN, hides=SYMPTOMS),
    Cause.NOT_READY: Advice("", JOURNAL, DOWN, hides=SYMPTOMS),
    Cause.DEPENDENCY: Advice("", RUN + "status", DOWN),
    Cause.MEMBERS: Advice("", "salt {node} k8s_etcd.members", DOWN),
    Cause.CERTIFICATE: Advice("", RUN + "renew", "Everything has expired"),
    Cause.CLOCK: Advice("", "salt {node} cmd.run timedatectl", DOWN),
    Cause.ENDPOINT: Advice("", RUN + "deploy", "The shared address has several holders, or none"),
    Cause.RENEWAL_FAILED: Advice("", RUN + "scheduled renewal", UNATTENDED),
    Cause.RENEWAL: Advice("", RUN + "scheduled renewal", UNATTENDED),
    Cause.BACKUP_FAILED: Advice("", "salt {subject} cmd.run 'journalctl -n 50 -u kubernetes-backup'", STALE),
    Cause.BACKUP: Advice("", BACKUP_LOG, STALE, hides=(Cause.UPLOAD,)),
    Cause.DESTINATION: Advice("", RUN + "backup", STALE),
    Cause.UPLOAD: Advice("", BACKUP_LOG, STALE),
    Cause.DRILL_FAILED: Advice("", RUN + "scheduled drill", UNATTENDED),
    Cause.DRILL: Advice("", RUN + "scheduled drill", UNATTENDED),
    Cause.BACKUP_UNPROVEN: Advice("A drill of an encrypted backup needs identity=FILE.", RUN + "drill", STALE),
    Cause.TIMEOUT: Advice("", RUN + "status timeout_s=60", DOWN),
    Cause.CHECK_FAILED: Advice("", RUN + "support", DOWN),
}
BROKEN_MEMBER = (Cause.MEMBER_DAMAGED, Cause.MEMBER_REMOVED, Cause.MEMBER_DIVERGED)
OF_THE_CLUSTER = (Cause.UNREADABLE_OBJECT, Cause.RBAC_DEFAULTS, Cause.WEBHOOK)  # whichever generation runs


class Problem(TypedDict):
    """A finding, as the master reports it."""

    nodes: list[str]
    cause: str
    message: str
    next: str  # a command
    runbook: str


class Finding(NamedTuple):
    cause: Cause
    detail: str = ""  # the evidence
    subject: str = ""  # of the next command

    def problem(self, node: str, cluster: str | None = None) -> Problem:
        advice = TABLE[self.cause]
        fields = {"node": node, "subject": self.subject, "file": f"{self.subject.replace('/', '-')}.yaml"}
        command = advice.command.format_map({name: shlex.quote(value) for name, value in fields.items()})
        return {
            "nodes": [node],
            "cause": self.cause.value,
            "message": f"{advice.summary} {self.detail}".strip(),
            "next": f"{command} cluster={cluster}" if cluster and command.startswith(RUN) else command,
            "runbook": f"docs/runbook.md#{advice.section.lower().replace(',', '').replace(' ', '-')}",
        }

    def explain(self, node: str, message: str = "") -> str:
        """Return ``message`` with what it lacks of the cause, and the next command, in one line."""
        is_quoted = self.detail.removeprefix(LOG) in message
        problem = self._replace(detail="" if is_quoted else self.detail).problem(node)
        sentences = [f"{text.rstrip('.')}." for text in (message, problem["message"]) if text]
        return " ".join([*sentences, f"Next: `{problem['next']}` ({problem['runbook']})"])


def problems(findings: Iterable[tuple[str, Finding]], cluster: str | None = None) -> list[Problem]:
    """Return the findings of some nodes, each once, the gravest first, and without the consequences of others."""
    ordered = sorted(findings, key=lambda entry: list(Cause).index(entry[1].cause))
    hidden = {cause for _, finding in ordered for cause in TABLE[finding.cause].hides}
    merged: dict[Finding, Problem] = {}
    for node, finding in ordered:
        if finding.cause not in hidden:
            problem = merged.setdefault(finding, finding.problem(node, cluster))
            problem["nodes"] = [*dict.fromkeys([*problem["nodes"], node])]
    return list(merged.values())


def describe(problem: Problem) -> str:
    return f"{', '.join(problem['nodes'])}: {problem['message']}\n  Next: {problem['next']}\n  See:  {problem['runbook']}"
