"""This module defines what a controller reports to the master, and the master's view of all reports. None of it is secret."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, TypedDict

from cryptography import x509

from k8s_core.model.backups.backup import Copy
from k8s_core.model.backups.restore import RestoreNote
from k8s_core.model.config.derive.pins import FetchedFile
from k8s_core.model.config.node_schema import Dns
from k8s_core.model.config.schema import FORMULA
from k8s_core.model.controllers.causes import Finding, Problem
from k8s_core.model.controllers.change import Alteration
from k8s_core.model.controllers.tasks import Task
from k8s_core.model.keys.pairs import InUse

PROGRESS = "kubernetes_controller/progress"  # the tag of events
SHARED_ADDRESS, SCHEDULED_BACKUPS = "the shared address", "scheduled backups"  # among the pending changes of a controller
NOT_ADOPTED = "not adopted"  # the state of a component that the former installer still runs


class MemberChange(TypedDict):
    """Describes a pending change of etcd's membership. ``said`` is its message for the operator."""

    how: str  # a ``transition.Change.how``
    minion: str
    said: str


class MemberStatus(TypedDict, total=False):
    """Describes the etcd member of a controller."""

    leads: bool
    down: bool  # a probe has found that it does not respond
    isolated: bool  # it knows no leader
    full: bool  # etcd has the alarm NOSPACE
    ended: bool  # a certificate that it runs with has expired
    changes: list[MemberChange]  # which lead to the declared controllers


class Health(TypedDict):
    """Holds the facts about a controller that the record of a run keeps."""

    serving: bool | None  # whether its API server is ready; None if it has none
    certificates: dict[str, Any]  # as ``k8s_certificate.expiry`` returns them


class UsedPillar(TypedDict):
    """Describes the pillar that a controller got, so that the master can compile it again and compare."""

    saltenv: str
    pillarenv: str | None
    has_extra_data: bool  # the minion passes values of its configuration to ext_pillar, which the master does not know
    share: str  # the key that has its certificates
    fingerprints: dict[str, str]  # as ``pillar_parts.fingerprints`` returns them


class Edits(TypedDict):
    """Names the keys in which a controller's pillar differs from the deployed configuration. Each key is a path."""

    pending: list[list[str]]  # not deployed there; only the formula's own key if the pillar cannot be read
    applied: list[list[str]]  # newer than the master's last deploy, and deployed there all the same, as by ``state.apply``
    keys: list[list[str]]  # the pending ones that have another certificate, CA or key
    has_own: bool  # it has stored a configuration of its own


class ControllerStatus(TypedDict, total=False):
    """Holds a controller's response to the survey. With an invalid pillar, the fields below ``pillar`` are missing."""

    code: dict[str, str]  # digests of the formula's Python files, by their paths below extension_modules
    saltenv: str  # from which it takes SLS
    errors: list[str]
    unrendered: bool  # Salt cannot render its pillar
    pillar: UsedPillar  # only if the run uses the pillar
    edits: Edits  # only if the run uses the deployed configuration
    is_kept: bool  # it has stored the run's configuration as the deployed one
    notes: list[str]  # warnings about pillar values that the operator may not have intended
    test: bool  # Salt makes a test run of every state run that does not say test=False
    controllers: dict[str, str]  # as its pillar declares them
    files: dict[str, str]  # fingerprints of what the master handed out
    runs: list[str]  # which of the API server and etcd are running
    live: dict[str, str | None]  # the live releases of the API server and etcd
    good: list[str]  # which of the API server and etcd have a generation that has passed its gate
    missing: list[str]  # of all components, those that are not installed
    stopped: list[str]  # of all components, those that are installed and do not run
    programs: list[FetchedFile]  # the declared downloads
    data: bool  # it has data of a managed etcd
    keys: InUse
    backup_keys: str  # the digest of the master's part of backups that it has
    member: MemberStatus
    due: list[str]  # the components for which a run would find something to do
    converged: bool  # no other SLS has anything to do either; missing if that was not asked
    health: Health
    restore: RestoreNote  # of the last restore
    adoption: dict[str, str]  # for each component of a former installer: pending, adopted or finishing
    foreign: dict[str, str]  # an error by component that runs and is not the formula's
    untrusted: list[str]  # with ``pending``: errors about directories, for which even a rollout without changes is refused
    pending: dict[str, list[Alteration]]  # if asked for: what a rollout would change, by component or SLS
    undeployed: dict[str, list[Alteration]]  # those that may be edits, because no deployed configuration is known for them


class EtcdStatus(TypedDict):
    role: str  # leader, follower or learner
    has_leader: bool
    size: int  # in bytes
    quota: int  # in bytes; 0 for no quota


class FileStatus(TypedDict):
    """Holds what the records say of the files of manifests."""

    unproven: dict[str, str]  # the files that are not done, each with the sentences about its unavailable workloads
    notes: list[str]  # about the objects that files no longer have


class Diagnosis(TypedDict, total=False):
    """Holds a controller's part of the status. With an invalid pillar, it has only ``findings`` and ``version``."""

    findings: list[Finding]  # Salt delivers each as a list
    version: str  # of its modules
    components: dict[str, str]  # leader, follower, standby, ready, not adopted, FAILED or unknown
    releases: dict[str, str]
    etcd: EtcdStatus
    certificates: dict[str, Any]  # as ``k8s_certificate.expiry`` returns them
    backups: dict[str, int]  # the sizes of the files in its backup directory
    notes: dict[str, str]  # the texts of the notes among them
    tasks: dict[str, Task]
    nodes: dict[str, Any]  # each a ``NodeObject`` without labels; missing if its API server did not list them
    dns: Dns  # missing if the API server did not respond
    coredns: Any  # a ``DnsState``; missing likewise, and unless the formula manages CoreDNS
    restricted: list[str]  # the namespaces with network policies; missing if the API server did not respond
    files: FileStatus  # missing if the API server did not respond
    drift: dict[str, str]  # by component, what differs from the deployed configuration
    edits: Edits
    edited: list[str]  # the paths of the files that were edited on the machine
    leftovers: list[Any]  # each a ``Leftover`` of an adoption
    restore: RestoreNote  # of the last restore


class Overview(TypedDict):
    """Holds the field ``status`` of ``k8s_rollout.status``. None stands for a value that is not known."""

    nodes: dict[str, dict[str, str] | None]  # by controller, as ``Diagnosis.components``
    releases: dict[str, list[str]]
    kubelets: dict[str, dict[str, Any]] | None  # by Node, also a declared one that is missing: kind, ready, release, skewed
    etcd: dict[str, int] | None  # size and quota of the largest member
    certificate: dict[str, Any] | None  # the next to expire
    backup: Copy | None  # the last one, on the master or a controller
    drift: dict[str, dict[str, str]]
    pending: list[str]  # the keys of the pillar that were edited since they were deployed
    unfinished: list[str]
    tasks: dict[str, Task]  # renewal, backup, upload and drill, as far as they are scheduled or have run
    destination: Copy | None  # the last backup there
    notes: list[str]


@dataclass(frozen=True)
class FormerController:
    """Describes a controller that the cluster had, and that the pillar no longer declares."""

    responds: bool
    rejected: bool = False  # its Salt key is rejected
    installed: bool = False  # it has something of the formula
    serving: bool | None = None  # its API server runs; None if that is not known
    workers: tuple[str, ...] = ()  # the workers that reach the API only at its address; set once the nodes are surveyed
    addresses: tuple[str, ...] = ()


@dataclass
class ClusterStatus:
    """Holds the result of the survey, which is everything about the cluster that a plan depends on."""

    controllers: dict[str, ControllerStatus] = field(default_factory=dict)  # those with this formula and a valid pillar
    unsynced: list[str] = field(default_factory=list)  # lack this version of the formula; a test run does not send it
    errors: list[str] = field(default_factory=list)  # on the other controllers
    state: dict[str, Any] = field(default_factory=dict)  # cluster.json on the master
    former: dict[str, FormerController] = field(default_factory=dict)
    problems: list[Problem] = field(default_factory=list)  # if a step has diagnosed them
    has_workers: bool = False  # the rollout has to send certificates to manually installed workers. A rotation sends them itself

    @property
    def keys(self) -> dict[str, InUse]:
        return {controller: status["keys"] for controller, status in self.controllers.items()}


class TrustReport(TypedDict):
    """Holds the fingerprints of the CAs and service-account keys in a controller's live generations."""

    accepts: dict[str, list[str]]  # by kind
    signs: list[str]


class PodGroup(TypedDict):
    """Counts a group of pods and names the first of them. A cluster may have too many to name them all."""

    count: int
    names: list[str]


class DependentPods(TypedDict):
    """Lists the pods that would be cut off if the former CA or key were dropped now."""

    restart: PodGroup  # read the former CA when they started
    wait: PodGroup  # have a token that is replaced by ``until``
    until: str
    recreate: PodGroup  # use a token Secret, which nothing replaces


ROTATED_KINDS = ("service-account", "client-ca", "serving-ca", "front-proxy-ca", "etcd-ca")  # of a TrustReport


def trust_fingerprint(kind: str, text: str) -> str:
    """Return the fingerprint by which controllers report a CA or key that they accept."""
    return hashlib.sha256(f"{FORMULA} {kind}\0{text}".encode()).hexdigest()


def certificate_identity(certificate: x509.Certificate) -> dict[str, str]:
    return {"issuer": certificate.issuer.rfc4514_string(), "serial": f"{certificate.serial_number:x}"}


def same_data(first: Mapping[str, Any], second: Mapping[str, Any]) -> bool:
    """Tell whether two cluster identities can belong to the same data. An ID that either side lacks is ignored."""
    for key in ("kube_system", "etcd_cluster"):  # the UID counts more: a restore changes etcd's id
        if first.get(key) and second.get(key):
            return bool(first[key] == second[key])
    return True
