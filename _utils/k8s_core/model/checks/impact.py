"""
This module compares two rehearsals to tell what a change of the control plane does to the cluster's workloads.

A rehearsal answers questions about the stored objects, such as whether a Deployment's next pod would be admitted. A question that
fails with the declared generations counts as a loss only if it passes with the live generations, on the same data.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple, TypedDict

from k8s_core.model.util import grouping, messages

OVERRIDE = "workloads"  # in ``rollout:ignore``
NAMED, REASON_CHARS = 10, 500
Check = Literal["admission", "creation", "scheduling", "stability", "endpoints", "access"]
CONSEQUENCES: Mapping[Check, str] = {
    "admission": "new pods would not be admitted as before",
    "creation": "no new pods would be created",
    "scheduling": "new pods would stay Pending",
    "stability": "running pods would be disrupted",
    "endpoints": "endpoints would no longer follow the pods",
    "access": "the kubelet would lose access",
}
NO_WORKLOADS = ("Node", "Service")
TIMEOUT = "kubernetes_controller:rollout:rehearsal:timeout_s has passed"


class Subject(NamedTuple):
    """Identifies the object that a question is about."""

    kind: str
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.kind} {self.namespace}/{self.name}" if self.namespace else f"{self.kind} {self.name}"


class Question(NamedTuple):
    """Identifies one check of one object in a rehearsal."""

    subject: Subject
    check: Check
    aspect: str = ""  # tells apart the questions of one check, such as the requests of a kubelet
    # The pod lacks the defaults that admission has added. A failure with the live generations too is not reported, because a
    # webhook may add those defaults in the real cluster.
    without_defaults: bool = False


@dataclass
class Answers:
    """Holds the results of one rehearsal."""

    errors: dict[Question, str] = field(default_factory=dict)  # "" for a question that passed
    unknown: dict[Question, str] = field(default_factory=dict)  # why there is no answer
    late: set[Question] = field(default_factory=set)  # those of them for which the time has run out

    def time_out(self, question: Question) -> None:
        self.unknown[question] = TIMEOUT
        self.late.add(question)

    @property
    def failures(self) -> dict[Question, str]:
        return {question: error for question, error in self.errors.items() if error}


class AffectedObject(TypedDict):
    kind: str
    namespace: str
    name: str
    check: Check
    reason: str


class ImpactReport(TypedDict):
    """Holds the comparison of two rehearsals. It is the field ``workloads`` of a run's record."""

    checked: int  # workloads with an answer to every question
    affected: list[AffectedObject]
    already_failing: list[AffectedObject]  # with the live generations, too; no check of an object is in both lists
    not_checked: list[AffectedObject]


def compare(declared: Answers, live: Answers) -> ImpactReport:
    """
    Report what fails with the declared generations and passes with the live ones.

    ``live`` needs answers only to the questions that have failed in ``declared``.
    """
    losses, known, unknown = {}, {}, dict(declared.unknown)
    for question, error in declared.failures.items():
        # If the change fixes a workload's controller, such as the Deployment controller, it catches up with the requests that
        # users have made meanwhile.
        is_catching_up = question.check == "stability" and live.errors.get(Question(question.subject, "creation"))
        if question not in live.errors:
            unknown[question] = live.unknown.get(question, "the live configuration gave no answer to compare with")
        elif live.errors[question]:
            if not question.without_defaults:
                known[question] = live.errors[question]
        elif not is_catching_up:
            losses[question] = error
    subjects = {question.subject for question in declared.errors} - {question.subject for question in unknown}
    subjects |= {question.subject for question in losses}
    return _report(sum(subject.kind not in NO_WORKLOADS for subject in subjects), losses, known, unknown)


def late(declared: Answers, live: Answers) -> list[AffectedObject]:
    """Return what ``compare`` could not check, because the time has run out."""
    uncompared = declared.failures.keys() - live.errors.keys()
    return _entries(dict.fromkeys(declared.late | (live.late & uncompared), TIMEOUT))


def merge(first: ImpactReport, second: ImpactReport) -> ImpactReport:
    """Combine the reports of two controllers. Each has its own snapshot, so neither can excuse a loss that the other found."""

    def union(field: Literal["affected", "already_failing", "not_checked"]) -> dict[Question, str]:
        return {Question(_subject(entry), entry["check"]): entry["reason"] for entry in (*first[field], *second[field])}

    return _report(max(first["checked"], second["checked"]), union("affected"), union("already_failing"), union("not_checked"))


def _report(
    checked: int, losses: Mapping[Question, str], known: Mapping[Question, str], unknown: Mapping[Question, str]
) -> ImpactReport:
    lost = {(question.subject, question.check) for question in losses}
    excused = {question: error for question, error in known.items() if (question.subject, question.check) not in lost}
    return {
        "checked": checked,
        "affected": _entries(losses),
        "already_failing": _entries(excused),
        "not_checked": _entries(unknown),
    }


def summary(report: ImpactReport) -> str:
    """Return a line such as ``214 workloads checked, none affected``."""
    affected, unknown = {*map(_subject, report["affected"])}, {*map(_subject, report["not_checked"])}
    count = _counts(affected) if any(subject.kind in NO_WORKLOADS for subject in affected) else len(affected) or "none"
    line = f"{_count(report['checked'], 'workload')} checked, {count} affected"
    return f"{line}, {_counts(unknown - affected)} not checked" if unknown - affected else line


def describe_losses(report: ImpactReport) -> str:
    """Return a heading, and the first affected objects with the reasons. Objects with the same reason share a line."""
    subjects = [*dict.fromkeys(map(_subject, report["affected"]))]
    groups = _by_reason(entry for entry in report["affected"] if _subject(entry) in subjects[:NAMED])
    lines = [f"- {', '.join(names)}: {CONSEQUENCES[check]}: {reason}" for (check, reason), names in groups.items()]
    if len(subjects) > NAMED:
        lines.append(f"- and {len(subjects) - NAMED} more. The field `workloads` of the record or of --out=json lists them all.")
    return "\n".join([f"This change would harm {_counts(subjects)}:", *lines])


def describe_unchecked(report: ImpactReport) -> list[str]:
    """Return a warning for each reason why questions have no answer, up to NAMED warnings."""
    groups = [*_by_reason(report["not_checked"]).items()][:NAMED]
    return [f"Not checked ({check}): {messages.some(names, NAMED)}: {reason.rstrip('.')}." for (check, reason), names in groups]


def names(entries: Sequence[AffectedObject]) -> str:
    return messages.some(dict.fromkeys(str(_subject(entry)) for entry in entries), NAMED)


def _entries(reasons: Mapping[Question, str]) -> list[AffectedObject]:
    """Return one entry for each subject and check, the workloads first."""
    entries: dict[tuple[Subject, Check], AffectedObject] = {}
    for question in sorted(reasons, key=lambda question: (question.subject.kind in NO_WORKLOADS, question)):
        (kind, namespace, name), check, reason = question.subject, question.check, reasons[question][:REASON_CHARS]
        entry = AffectedObject(kind=kind, namespace=namespace, name=name, check=check, reason=reason)
        entries.setdefault((question.subject, check), entry)
    return [*entries.values()]


def _by_reason(entries: Iterable[AffectedObject]) -> dict[tuple[Check, str], list[str]]:
    return grouping.by_key(((entry["check"], entry["reason"]), str(_subject(entry))) for entry in entries)


def _subject(entry: AffectedObject) -> Subject:
    return Subject(entry["kind"], entry["namespace"], entry["name"])


def _counts(subjects: Iterable[Subject]) -> str:
    nouns = [subject.kind if subject.kind in NO_WORKLOADS else "workload" for subject in subjects]
    return " and ".join(_count(nouns.count(noun), noun) for noun in ("workload", *NO_WORKLOADS) if noun in nouns)


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"
