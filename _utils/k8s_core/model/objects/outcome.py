"""This module describes what became of a file of manifests, in a form that is short and has no secrets."""

import difflib
import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, TypedDict

from k8s_core.model.config import masking
from k8s_core.model.objects.documents import GENERATED
from k8s_core.model.util import messages

# ``read`` needs no API server. ``check`` leaves a file at its first difference, and ``compare`` finds all of them.
Task = Literal["read", "check", "compare", "apply"]
Failure = Literal["refused", "waiting", "unproven"]
MAX_OBJECTS, MAX_FIELDS, MAX_ERRORS, MAX_CHARS = 40, 12, 5, 100
# The fields that the API server writes by itself, and kubectl's copy of the whole object.
NOISE = (
    *(f"metadata.{key}" for key in GENERATED),
    "status",
    "metadata.annotations.kubectl.kubernetes.io/last-applied-configuration",
    "metadata.annotations.deprecated.daemonset.template.generation",
)
HIDDEN = "(its values are not shown)"


class FileReport(TypedDict):
    """Holds what a controller has done with a file, or would do."""

    fault: str  # why the file cannot be read
    is_due: bool  # objects have yet to be applied, or to be recorded
    created: list[str]
    changed: dict[str, list[str]]  # the differences by object
    refused: list[str]  # a sentence for each object that will not be accepted as it is
    waiting: list[str]  # and for each that may be accepted later
    unproven: list[str]  # and for each workload or webhook that does not work yet
    left: int  # how many objects are in these three lists, which are cut off
    missing: int  # how many pods the workloads lack. A wait goes on while this number or ``left`` falls
    warnings: list[str]  # about what has changed
    notes: list[str]  # about the file, whether or not anything has changed
    is_network: bool  # the file has a pod network
    lacks_network: bool  # which is not applied or not available yet
    is_unrecorded: bool  # its record could not be written, so it may lack what is due
    was_unproven: bool  # in a preview: an earlier deploy has not finished the file


class Bookmark(TypedDict):
    """Holds where a job has left a pass over all objects, and what the rest of the pass has to know."""

    position: list[int]  # of the next object; see ``documents.position``
    refused_files: list[str]
    unfinished_files: list[str]
    gated_files: list[str]  # whose webhooks are held back
    refused_groups: list[str]  # whose CRDs were refused
    new_groups: list[str]  # whose CRDs have just changed, and may not be in force yet
    guarded_groups: list[str]  # whose webhooks are held back


class Order(TypedDict):
    """Holds what one job is to do."""

    task: Task
    bookmark: Bookmark | None  # None begins a pass
    is_retry: bool  # leave alone what an earlier pass has applied, or a controller that edits an object would never let it settle


class Reply(TypedDict):
    """Holds what one job has done."""

    reports: dict[str, FileReport]  # also of a file that the pillar no longer has, if objects are left of it
    bookmark: Bookmark | None  # None if the pass is complete
    done: int
    total: int
    has_nodes: bool  # without any, no workload can become available


def blank() -> FileReport:
    return FileReport(
        fault="", is_due=False, created=[], changed={}, refused=[], waiting=[], unproven=[], left=0, missing=0,
        warnings=[], notes=[], is_network=False, lacks_network=False, is_unrecorded=False, was_unproven=False,
    )  # fmt: skip


def first_bookmark() -> Bookmark:
    return Bookmark(
        position=[], refused_files=[], unfinished_files=[], gated_files=[], refused_groups=[], new_groups=[], guarded_groups=[]
    )


def add_failure(report: FileReport, key: Failure, sentence: str) -> None:
    """Count an object that is not done. Only the first sentences are kept, as a file may have thousands."""
    report["left"] += 1
    report["is_due"] = True
    if len(report[key]) < MAX_ERRORS:
        report[key].append(sentence)


def continued(earlier: FileReport, later: FileReport, is_same_pass: bool) -> FileReport:
    """Return the report of two jobs. A new pass finds out anew what is left."""
    report = later.copy()
    report["created"] = [*dict.fromkeys([*earlier["created"], *later["created"]])]
    report["changed"] = earlier["changed"] | later["changed"]
    report["warnings"] = [*dict.fromkeys([*earlier["warnings"], *later["warnings"]])]
    report["notes"] = [*dict.fromkeys([*earlier["notes"], *later["notes"]])]
    if is_same_pass:
        for key in ("refused", "waiting", "unproven"):
            report[key] = [*dict.fromkeys([*earlier[key], *later[key]])]
        report["left"] += earlier["left"]
        report["is_due"] |= earlier["is_due"]
        report["is_unrecorded"] |= earlier["is_unrecorded"]
        report["lacks_network"] |= earlier["lacks_network"]
    return report


def allow_retry(reports: Mapping[str, FileReport]) -> bool:
    """Tell whether a pass has left in the records all that the next one has to do."""
    return bool(reports) and not any(report["is_unrecorded"] for report in reports.values())


def is_pending(report: FileReport) -> bool:
    """Tell whether waiting may bring a file further."""
    return bool(report["waiting"] or report["unproven"])


def defer(name: str, report: FileReport) -> None:
    """Turn what is unproven into a warning. This is for a cluster without nodes, in which no pod can start."""
    if report["unproven"]:
        text = (
            f"objects:{name} is unproven, and its webhooks are held back, as the cluster has no nodes. Deploy again when it has."
        )
        report["warnings"] = [*dict.fromkeys([*report["warnings"], text])]
        report["unproven"], report["left"] = [], len(report["refused"]) + len(report["waiting"])


def errors(report: FileReport) -> list[str]:
    """Return the lines that say why a file is not done."""
    lines = [*filter(None, [report["fault"]]), *report["refused"], *report["unproven"], *report["waiting"]]
    more = max(len(lines), report["left"]) - MAX_ERRORS
    return [*lines[:MAX_ERRORS], f"And {more} more of its objects."] if more > 0 else lines


@dataclass
class FileReports:
    """Holds the latest report of each file in a deploy."""

    by_name: dict[str, FileReport] = field(default_factory=dict)
    is_compared: bool = False  # with the cluster
    overdue: set[str] = field(default_factory=set)  # the files that were awaited in vain
    failures: list[str] = field(default_factory=list)  # those that are in no report

    @property
    def errors(self) -> list[str]:
        return [*(line for report in self.by_name.values() for line in errors(report)), *self.failures]


def headline(name: str, report: FileReport, is_preview: bool) -> str:
    """Return how many objects of a file were created and changed; "" for none."""
    counts = {"created": len(report["created"]), "changed": len(report["changed"])}
    parts = [f"{count} {'would be ' if is_preview else ''}{verb}" for verb, count in counts.items() if count]
    if report["was_unproven"]:
        parts.append("unproven since an earlier deploy, so its workloads would be awaited")
    return f"Objects of {name}: {', '.join(parts)}." if parts else ""


def names(name: str, report: FileReport) -> list[str]:
    """Return a line for each object of a file that was changed or created, without its content."""
    labels = {"changed": [*report["changed"]], "created": report["created"]}
    return [f"{label} {verb} (objects:{name})" for verb in labels for label in labels[verb]]


def listing(report: FileReport) -> list[str]:
    """Return the lines that name the new objects by their kinds, and show what differs in the others."""
    kinds: dict[str, list[str]] = {}
    for kind, _, name in (label.partition(" ") for label in report["created"]):
        kinds.setdefault(kind, []).append(name)
    lines = [f"+ {kind} {messages.some(names, MAX_ERRORS)}" for kind, names in kinds.items()]
    for label, fields in [*report["changed"].items()][:MAX_OBJECTS]:
        lines += [f"~ {label}", *(f"    {line}" for line in fields)]
    return [*lines, f"~ and {more} more"] if (more := len(report["changed"]) - MAX_OBJECTS) > 0 else lines


def differences(old: Mapping[str, Any], new: Mapping[str, Any], is_secret: bool) -> list[str]:
    """Return a few lines that show how two versions of an object differ; [] if they do not."""
    lines = [*_compare(old, new, "")]
    if lines and is_secret:
        return [HIDDEN]
    shown = [f"{sign} {_short(path, 2 * MAX_CHARS)}: {_safe(path, text)}" for sign, path, text in lines[:MAX_FIELDS]]
    return [*shown, f"and {len(lines) - MAX_FIELDS} more lines"] if len(lines) > MAX_FIELDS else shown


def _compare(old: Any, new: Any, path: str) -> Iterator[tuple[str, str, str]]:
    """Yield sign, path and text of each line of the difference."""
    if old == new or path in NOISE:
        return
    before, after = _parts(old, path), _parts(new, path)
    if path.endswith(".openAPIV3Schema"):  # an update changes hundreds of descriptions in it
        yield "~", path, "differs"
    elif before or after:
        for key in before | after:
            yield from _compare(before.get(key), after.get(key), key)
        if old and new and before == after:
            yield "~", path, "another order"
    elif isinstance(old, str) and isinstance(new, str) and "\n" in old + new and old.splitlines() != new.splitlines():
        lines = [*difflib.unified_diff(old.splitlines(), new.splitlines(), n=0, lineterm="")][2:]
        is_private = masking.has_private_key([old, new])  # a single line of a key is not recognised as one
        yield from ((line[0], path, masking.MASK if is_private else line[1:]) for line in lines if not line.startswith("@@"))
    else:
        yield from (
            (sign, path, json.dumps(own, ensure_ascii=False)) for sign, own in (("-", old), ("+", new)) if own is not None
        )


def _parts(value: Any, path: str) -> dict[str, Any]:
    """Return the fields of a dictionary, or the items of a list of dictionaries, by their paths."""
    if isinstance(value, dict):
        return {f"{path}.{key}" if path else key: item for key, item in value.items()}
    if not (isinstance(value, list) and all(isinstance(item, dict) for item in value)):
        return {}
    named = {
        f"{path}[{item['name']}]": {key: part for key, part in item.items() if key != "name"} for item in value if "name" in item
    }
    return named if len(named) == len(value) else {f"{path}[{index}]": item for index, item in enumerate(value)}


def _safe(path: str, text: str) -> str:
    """Return a value unless it, or the name of its field or variable, suggests a secret."""
    name = path.partition("data.")[2] if path.startswith("data.") else path.removesuffix(".value").rpartition(".")[2]
    return masking.MASK if re.search(masking.SENSITIVE, name, re.I) else _short(masking.redact(text, ()), MAX_CHARS)


def _short(text: str, limit: int) -> str:
    """Shorten a text in its middle, because images and paths differ at their ends."""
    return text if len(text) <= limit else f"{text[: limit // 2]}…{text[-limit // 2 :]}"
