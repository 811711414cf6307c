"""
This module defines the record of a run, as it is stored and returned. Its field names are a public interface.

In these released names, ``node`` stands for any machine: a controller, a node, or the master.
"""

from typing import Any, Literal, TypedDict

from k8s_core.model.backups.backup import Copy
from k8s_core.model.checks.impact import ImpactReport
from k8s_core.model.controllers.status import Overview
from k8s_core.model.nodes.blockers import Blocker

Status = Literal["running", "ok", "failed", "stopped", "paused"]
Via = Literal["salt-run", "timer", "schedule", "reactor", "api"]
RETCODES: dict[Status, int] = {"ok": 0, "failed": 1, "stopped": 1, "paused": 3}
FACTS = ("from", "to", "process", "seconds", "away_s", "result", "step")  # the fields of a row in the table of changes
UNKNOWN = "not known yet"  # the result of a row in a test run
# What the operator reads for some released values of ``step`` and ``result``.
LABELS = {
    "turn": "lock", "take_up": "restart", "remember": "mark good", "go_back": "rollback", "room": "quota",
    "new serving": "ready", "old serving": "rolled back", "not serving": "NOT READY", "as before": "previous data",
}  # fmt: skip
TableRow = dict[str, Any]  # node, component, FACTS (None for what is not known), and ``changes`` as its state has them


def label(value: object) -> str:
    """Return the word that the operator reads for a stored ``step`` or ``result``."""
    return LABELS.get(str(value), str(value))


class StepRecord(TypedDict):
    """Records a step that has ended. Its name is meant for people, and may change between releases."""

    name: str
    seconds: float
    result: bool | None
    nodes: list[str]  # on which it changed something, or failed
    after_s: float  # when the step began, in seconds after the start of the run


class ProgressEvent(TypedDict):
    """Records what a machine reported while one of its components was changed."""

    after_s: float
    node: str
    component: str  # several, joined by commas, if they are rehearsed together
    step: str
    said: str
    ok: bool | None  # how the step ended; None if it began


class _Kind(TypedDict, total=False):
    kind: Literal["question", "silence"]  # set if a failure is a question or a missing response, and not an error
    names: list[str]  # of what a step has changed, if its message only counts that


class Message(_Kind):
    """Records the comment of a state or step."""

    node: str
    state: str  # its ID, or the title of the step
    part: str  # what it is about
    said: str


class KubeconfigRecord(TypedDict):
    """Records who got a kubeconfig."""

    user: str
    groups: list[str]
    expires: str
    serial: str  # of its certificate, in hex
    authority: str  # the CA that signed it
    path: str
    issued_by: str  # the account on the master that ran the command


class ExtractionRecord(TypedDict):
    """Records which objects were extracted from a backup, and to which file."""

    path: str
    objects: dict[str, int]  # by kind
    omitted: dict[str, dict[str, int]]  # by reason and resource


class WaveRecord(TypedDict):
    """Records a wave, which is a group of nodes that were changed together."""

    action: str  # what its nodes got, such as "update" or "reboot"
    number: int  # within its roll, from 1
    nodes: list[str]
    began: float  # as a Unix time
    seconds: float
    result: Literal["passed", "failed", "unfinished"]


class RollRecord(TypedDict):
    """Records what was expected of a roll before its first wave."""

    action: str
    waves: list[list[str]]  # the nodes of each
    blockers: list[Blocker]


class Origin(TypedDict):
    """Records who has started a run, and with which command."""

    user: str | None  # the login name on the master, or the user that Salt has authenticated; None if no person is known
    via: Via
    command: str  # with its arguments, and without secrets


class Change(TypedDict):
    """Describes one thing that a run has changed."""

    subject: str  # a component, or a part such as "certificates", "objects", "members" or "nodes"
    machines: list[str]  # empty if the master has made the change
    details: list[str]  # for people: what has changed, and why
    result: str | None  # of a component or a wave, or "unfinished"


class HistoryEntry(TypedDict):
    """Describes a run that has changed something. Every entry has all fields."""

    record: str  # its name, as ``k8s_rollout.report`` takes it
    jid: str
    started: str
    seconds: float | None
    what: str
    user: str | None
    via: Via | None
    command: str | None
    plan: str | None
    approved: bool
    edits: list[str]
    changes: list[Change]
    result: Status | Literal["interrupted"]


class Record(TypedDict, total=False):
    """Holds the result of a run. Which fields are present depends on the command."""

    error: str  # alone, with ``retcode``, if there is no record
    runs: list[dict[str, Any]]  # with ``retcode``, of ``k8s_rollout.scheduled``
    clusters: dict[str, str]  # with ``retcode``, of a run over several: a sentence for each
    history: list[HistoryEntry]  # with ``retcode``, ``has_more`` and ``warnings``, of ``k8s_rollout.history``
    has_more: bool  # the limit has left earlier entries out
    jid: str
    what: str
    origin: Origin
    plan: str  # the ID of the plan; of every plan and deploy
    approved: bool  # the deploy was given ``plan=ID``
    edits: list[str]  # the pillar keys that the run has put into force, or would, such as ``scheduler:settings:v``
    pids: list[int]
    test: bool
    started: str
    seconds: float
    result: Status
    retcode: int
    summary: str  # the answer to the command, beside the components that changed
    backup: str  # the path of the backup that the run made
    backups: list[Copy]  # from ``k8s_rollout.backups``, with ``signer`` and ``problems``
    kubeconfig: KubeconfigRecord  # that the run wrote
    extraction: ExtractionRecord  # that the run wrote
    archive: str  # the path of the support archive that the run wrote
    missing: list[str]  # what that archive lacks
    signer: str
    problems: list[Any]
    status: Overview  # from ``k8s_rollout.status``
    workloads: ImpactReport  # as the rehearsals of the run found them
    rows: list[TableRow]
    steps: list[StepRecord]
    failures: list[Message]
    not_started: list[str]
    nodes: list[str]
    unknown: list[Message]
    others: list[Message]  # what changed, or would, beside components
    progress: list[ProgressEvent]
    warnings: list[str]
    pending: str  # what is left to do although all steps ran, as a phrase that follows the name of the run
    unrenewed: list[str]  # the working machines that still lack a renewed certificate
    rolls: list[RollRecord]  # also in a preview
    waves: list[WaveRecord]  # that have begun
    set_aside: dict[str, str]  # by node, why it did not get a change that was due
    unfinished: bool  # it has left an operation unfinished, and a warning has the next command
    api_down: list[str]  # after a failure or a stop at which no API server is ready: the controllers that reported so
    certificates: dict[str, Any]  # at the end, by minion and component
    awaits: str  # while it runs: the present step
    changing: Message  # while a step that changes machines runs: that step
    turn: str  # until it has the run lock: the run that holds it
    reminder: str  # what endangers all backups; it is printed last
    behind: list[str]  # added by ``k8s_rollout.last``: a sentence on each run that waits for the lock
