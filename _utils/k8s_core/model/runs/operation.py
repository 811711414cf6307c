"""This module defines operations, which may span several runs, and which workflows may run while one is unfinished."""

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TypedDict, cast

from k8s_core.model.runs.request import Workflow

EXPIRY_S = 3600  # a confirmation, and the notes of a paused run, expire after this time


class OperationKind(str, enum.Enum):
    """
    Lists the kinds of operations, in the order in which unfinished ones should be ended.

    The values are stored, and are the arguments of ``abandon``.
    """

    RESTORE = "restore"
    EVICTION = "eviction"
    KEY_REPLACEMENT = "key-replacement"  # a rotation without overlap
    REPAIR = "repair"
    MEMBERS = "members"
    REBOOT = "reboot"
    ADOPTION = "adoption"  # paused once all controllers are adopted, until the operator finishes it
    ENCRYPTION = "encryption"
    ISSUER = "issuer"
    # A rotation of CAs or of the service-account key, with overlap. It comes last, because it blocks no workflow, while the other
    # operations block it.
    ROTATION = "rotation"

    __str__ = str.__str__


class Relation(enum.Enum):
    """Says what a workflow does to an unfinished operation: it resumes it, ends it, runs beside it, or is refused."""

    RESUMES = "resumes"
    ENDS = "ends"  # the workflow does the rest of the operation, or makes it pointless
    BESIDE = "beside"
    REFUSED = "refused"


class RebootSelection(TypedDict, total=False):
    """Holds the arguments that must be equal for two commands to count as the same reboot."""

    nodes: list[str]
    sls: list[str]
    if_required: bool


class Data(TypedDict, total=False):
    """Holds the values that a workflow stores with its operation."""

    must_finish: bool  # it cannot be abandoned
    must_abandon: bool  # it cannot be continued, so its command abandons it
    resumable: bool  # a restore
    partial: bool  # an adoption: some component is not the formula's yet
    restored: str  # an adoption: the restore that has changed its controllers
    # A rotation: its CAs or key. A change of members: the controllers that it removes. The rest of an eviction: the machine.
    names: list[str]
    until: str | None

    # A reboot that a release up to 1.3.0 has begun; ``RebootProgress`` reads them
    selection: RebootSelection
    nodes: list[str]
    boot_ids: dict[str, str]
    done: list[str]
    times: dict[str, float]


@dataclass
class Operation:
    """Records an operation that has begun and is not finished."""

    kind: OperationKind
    title: str  # a noun phrase, such as "eviction of controller-2"
    command: str  # the command that resumes it, without confirm=True
    subject: str = ""  # tells two operations of the same kind apart
    began: float = 0  # 0 if that is not known
    updated: float = 0
    done: list[tuple[float, str]] = field(default_factory=list)  # time and title of the steps that changed something
    data: Data = field(default_factory=lambda: cast(Data, {}))
    paused: bool = False  # it waits for the operator by design

    def next(self, now: float) -> str:
        """Return the command that continues the operation. Once the confirmation has expired, that is the preview command."""
        if self.kind in CONFIRMED and not self.paused and is_fresh(self.updated, now):
            return f"{self.command} confirm=True"
        return self.command


CONFIRMED = (
    OperationKind.EVICTION,
    OperationKind.KEY_REPLACEMENT,
    OperationKind.REPAIR,
    OperationKind.REBOOT,
    OperationKind.ADOPTION,
)  # these need confirm=True

# These workflows change no controller and no key, so they always run. Any other is refused unless TABLE lists it.
HARMLESS = {
    *(Workflow.STATUS, Workflow.SUPPORT, Workflow.BACKUPS, Workflow.CONTROLLERS, Workflow.DRILL),
    *(Workflow.EXTRACT, Workflow.KUBECONFIG, Workflow.WORKER, Workflow.ABANDON),
}
ROLLOUTS = (Workflow.DEPLOY, Workflow.RENEW)
ROTATIONS = (Workflow.ROTATE_CA, Workflow.ROTATE_SERVICE_ACCOUNT)
RESCUES = (Workflow.BACKUP, Workflow.RESTORE, Workflow.REPAIR, Workflow.EVICT)
# What keeps a cluster healthy must not wait for a routine task.
UPKEEP = (*RESCUES, *ROLLOUTS, Workflow.PKI, Workflow.DEFRAGMENT, Workflow.REHEARSE, Workflow.RENEW_LEFTOVERS)
# These may run during an adoption, once the survey has found all components adopted. They replace no keys, so the adoption can
# still be abandoned.
WHILE_REVERSIBLE = tuple(
    workflow for workflow in (*UPKEEP, Workflow.REBOOT) if workflow not in (Workflow.EVICT, Workflow.RENEW_LEFTOVERS)
)
R = Relation
TABLE: Mapping[OperationKind, Mapping[Relation, tuple[Workflow, ...]]] = {
    OperationKind.RESTORE: {R.RESUMES: (Workflow.RESTORE,)},
    OperationKind.EVICTION: {R.RESUMES: (Workflow.EVICT,), R.BESIDE: RESCUES},
    OperationKind.KEY_REPLACEMENT: {R.RESUMES: (*ROTATIONS, Workflow.EVICT), R.BESIDE: (Workflow.BACKUP, Workflow.RESTORE)},
    OperationKind.REPAIR: {R.RESUMES: (Workflow.REPAIR,), R.ENDS: (Workflow.DEPLOY, Workflow.RESTORE), R.BESIDE: UPKEEP},
    OperationKind.MEMBERS: {R.RESUMES: (Workflow.DEPLOY,), R.ENDS: (Workflow.RESTORE, Workflow.EVICT), R.BESIDE: UPKEEP},
    OperationKind.REBOOT: {R.RESUMES: (Workflow.REBOOT,), R.BESIDE: UPKEEP},
    OperationKind.ADOPTION: {R.RESUMES: (Workflow.ADOPT,), R.BESIDE: WHILE_REVERSIBLE},
    OperationKind.ROTATION: {R.RESUMES: ROTATIONS, R.BESIDE: tuple(Workflow)},  # each stage is safe for as long as it lasts
    OperationKind.ENCRYPTION: {R.RESUMES: (Workflow.ROTATE_ENCRYPTION,), R.BESIDE: (*UPKEEP, Workflow.REBOOT)},
    OperationKind.ISSUER: {
        R.RESUMES: (Workflow.ROTATE_ISSUER,),
        R.ENDS: (Workflow.DEPLOY,),
        R.BESIDE: (*UPKEEP, Workflow.REBOOT),
    },
}


def relation(kind: OperationKind, workflow: Workflow) -> Relation:
    """Return how a workflow relates to an unfinished operation. If a row of TABLE lists it twice, the first entry counts."""
    default = Relation.BESIDE if workflow in HARMLESS else Relation.REFUSED
    return next((relation for relation, workflows in TABLE[kind].items() if workflow in workflows), default)


def blocks(operation: Operation, workflow: Workflow) -> bool:
    """Tell whether an unfinished operation refuses a workflow, whatever its arguments are."""
    is_too_early = operation.data.get("partial", False) and workflow in WHILE_REVERSIBLE and workflow is not Workflow.BACKUP
    return is_too_early or relation(operation.kind, workflow) is Relation.REFUSED


def blocks_rollouts(operation: Operation) -> bool:
    return blocks(operation, Workflow.DEPLOY)


def is_fresh(moment: float, now: float) -> bool:
    """Tell whether a time lies within EXPIRY_S of now. A time further in the future comes from a wrong clock."""
    return abs(now - moment) <= EXPIRY_S
