"""Operations that outlast a run, and the table of what each workflow may do while one is unfinished."""

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TypedDict, cast

from k8s_core.model.request import Workflow

EXPIRY_S = 3600  # of a confirmation, and of the notes of a run that has paused


class Kind(str, enum.Enum):
    """In the order in which unfinished operations are to be ended. The values are stored, and are arguments of ``abandon``."""

    RESTORE = "restore"
    EVICTION = "eviction"
    KEY_REPLACEMENT = "key-replacement"  # a rotation without overlap
    REPAIR = "repair"
    MEMBERS = "members"
    REBOOT = "reboot"
    ADOPTION = "adoption"  # paused once all controllers are adopted, until the operator finishes it
    ENCRYPTION = "encryption"
    ISSUER = "issuer"
    ROTATION = "rotation"  # of CAs or the service-account key, with overlap. Last: it refuses nothing, and the others refuse it

    __str__ = str.__str__


class Relation(enum.Enum):
    RESUMES = "resumes"
    ENDS = "ends"  # it does all that is left, or makes it pointless
    BESIDE = "beside"
    REFUSED = "refused"


class RebootSelection(TypedDict, total=False):
    """The arguments that make two reboots the same."""

    nodes: list[str]
    sls: list[str]
    if_required: bool


class Data(TypedDict, total=False):
    """What the workflow of an operation stores with it."""

    must_finish: bool  # it cannot be abandoned
    resumable: bool  # a restore
    partial: bool  # an adoption: some component is not the formula's yet
    restored: str  # an adoption: the restore that has changed its controllers
    names: list[str]  # a rotation: its CAs or key
    until: str | None

    # A reboot; ``Progress`` explains them
    selection: RebootSelection
    nodes: list[str]
    boot_ids: dict[str, str]
    done: list[str]
    times: dict[str, float]


@dataclass
class Operation:
    kind: Kind
    title: str  # a noun phrase, such as "eviction of controller-2"
    command: str  # that resumes it, without confirm=True
    subject: str = ""  # tells two of a kind apart
    began: float = 0  # 0 if that is not known
    updated: float = 0
    done: list[tuple[float, str]] = field(default_factory=list)  # time and title of the steps that changed something
    data: Data = field(default_factory=lambda: cast(Data, {}))
    paused: bool = False  # it waits for the operator by design

    def next(self, now: float) -> str:
        """Return the command that continues it. After a longer pause, that is the preview."""
        return self.command + " confirm=True" * (self.kind in CONFIRMED and not self.paused and is_fresh(self.updated, now))


CONFIRMED = (Kind.EVICTION, Kind.KEY_REPLACEMENT, Kind.REPAIR, Kind.REBOOT, Kind.ADOPTION)  # by confirm=True

# These change no controller and no key, so nothing refuses them. A workflow in no list of a row is refused.
HARMLESS = {
    *(Workflow.STATUS, Workflow.SUPPORT, Workflow.BACKUPS, Workflow.CONTROLLERS, Workflow.DRILL),
    *(Workflow.EXTRACT, Workflow.KUBECONFIG, Workflow.WORKER, Workflow.ABANDON),
}
ROLLOUTS = (Workflow.DEPLOY, Workflow.RENEW)
ROTATIONS = (Workflow.ROTATE_CA, Workflow.ROTATE_SERVICE_ACCOUNT)
RESCUES = (Workflow.BACKUP, Workflow.RESTORE, Workflow.REPAIR, Workflow.EVICT)
# What keeps a cluster healthy must not wait for a routine task.
UPKEEP = (*RESCUES, *ROLLOUTS, Workflow.PKI, Workflow.DEFRAGMENT, Workflow.REHEARSE, Workflow.RENEW_LEFTOVERS)
# Beside an adoption, once the survey has found all components adopted. Keys stay as they are, so that there is a way back.
WHILE_REVERSIBLE = tuple(
    workflow for workflow in (*UPKEEP, Workflow.REBOOT) if workflow not in (Workflow.EVICT, Workflow.RENEW_LEFTOVERS)
)
R = Relation
TABLE: Mapping[Kind, Mapping[Relation, tuple[Workflow, ...]]] = {
    Kind.RESTORE: {R.RESUMES: (Workflow.RESTORE,)},
    Kind.EVICTION: {R.RESUMES: (Workflow.EVICT,), R.BESIDE: RESCUES},
    Kind.KEY_REPLACEMENT: {R.RESUMES: (*ROTATIONS, Workflow.EVICT), R.BESIDE: (Workflow.BACKUP, Workflow.RESTORE)},
    Kind.REPAIR: {R.RESUMES: (Workflow.REPAIR,), R.ENDS: (*ROLLOUTS, Workflow.RESTORE), R.BESIDE: UPKEEP},
    Kind.MEMBERS: {R.RESUMES: ROLLOUTS, R.ENDS: (Workflow.RESTORE, Workflow.EVICT), R.BESIDE: UPKEEP},
    Kind.REBOOT: {R.RESUMES: (Workflow.REBOOT,), R.BESIDE: UPKEEP},
    Kind.ADOPTION: {R.RESUMES: (Workflow.ADOPT,), R.BESIDE: WHILE_REVERSIBLE},
    Kind.ROTATION: {R.RESUMES: ROTATIONS, R.BESIDE: tuple(Workflow)},  # each stage is safe for as long as it lasts
    Kind.ENCRYPTION: {R.RESUMES: (Workflow.ROTATE_ENCRYPTION,), R.BESIDE: (*UPKEEP, Workflow.REBOOT)},
    Kind.ISSUER: {R.RESUMES: (Workflow.ROTATE_ISSUER,), R.ENDS: ROLLOUTS, R.BESIDE: (*UPKEEP, Workflow.REBOOT)},
}


def relation(kind: Kind, workflow: Workflow) -> Relation:
    """The first list of a row that has the workflow counts."""
    default = Relation.BESIDE if workflow in HARMLESS else Relation.REFUSED
    return next((relation for relation, workflows in TABLE[kind].items() if workflow in workflows), default)


def blocks_rollouts(kind: Kind) -> bool:
    return relation(kind, Workflow.DEPLOY) is Relation.REFUSED


def refuses(kind: Kind, command: str) -> bool:
    """Tell whether a command line, such as the advice on a problem, would be refused."""
    name = command.removeprefix("salt-run k8s_rollout.").replace("scheduled renewal", "renew").partition(" ")[0]
    return name in list(Workflow) and relation(kind, Workflow(name)) is Relation.REFUSED


def is_fresh(moment: float, now: float) -> bool:
    """A moment far in the future is that of a wrong clock."""
    return abs(now - moment) <= EXPIRY_S
