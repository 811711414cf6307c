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

Task = Literal["read", "compare", "apply"]  # the first needs no API server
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
    warnings: list[str]
    is_network: bool  # the file has a pod network
    rolling: dict[str, int]  # its DaemonSets that have changed, as NAMESPACE/NAME, each with its unavailable pods before that


class DaemonProgress(TypedDict):
    """Counts the pods of a DaemonSet."""

    outdated: int
    unavailable: int


def blank() -> FileReport:
    return FileReport(
        fault="", is_due=False, created=[], changed={}, refused=[], waiting=[], warnings=[], is_network=False, rolling={}
    )


def progress(daemon_set: Mapping[str, Any]) -> DaemonProgress:
    """Return how far the update of a DaemonSet has come. With ``OnDelete``, nothing is going to happen."""
    status = daemon_set.get("status", {})
    desired, is_seen = (
        status.get("desiredNumberScheduled", 0),
        status.get("observedGeneration") == daemon_set["metadata"]["generation"],
    )
    outdated = desired - status.get("updatedNumberScheduled", 0) if is_seen else desired
    is_manual = daemon_set["spec"]["updateStrategy"]["type"] == "OnDelete"
    return {"outdated": 0 if is_manual else outdated, "unavailable": status.get("numberUnavailable", 0)}


def continued(earlier: FileReport, later: FileReport) -> FileReport:
    """Return the report of two attempts."""
    return {
        **later,
        "created": [*dict.fromkeys([*earlier["created"], *later["created"]])],
        "changed": earlier["changed"] | later["changed"],
        "warnings": [*dict.fromkeys([*earlier["warnings"], *later["warnings"]])],
        "rolling": later["rolling"] | earlier["rolling"],
    }


def record_name(entry: str) -> str:
    """Return the name of the ConfigMap in kube-system that says what was applied of a file."""
    return f"kubernetes-controller.objects.{entry}"


@dataclass
class FileReports:
    """Holds the latest report of each file in a deploy."""

    by_name: dict[str, FileReport] = field(default_factory=dict)
    is_compared: bool = False  # with the cluster
    failures: list[str] = field(default_factory=list)  # those that are in no report

    @property
    def errors(self) -> list[str]:
        return [*(line for report in self.by_name.values() for line in errors(report)), *self.failures]


def errors(report: FileReport) -> list[str]:
    """Return the lines that say why a file is not applied completely."""
    lines = [*filter(None, [report["fault"]]), *report["refused"], *report["waiting"]]
    return [*lines[:MAX_ERRORS], f"And {len(lines) - MAX_ERRORS} more of its objects."] if len(lines) > MAX_ERRORS else lines


def headline(name: str, report: FileReport, is_preview: bool) -> str:
    """Return how many objects of a file were created and changed; "" for none."""
    counts = {"created": len(report["created"]), "changed": len(report["changed"])}
    parts = [f"{count} {'would be ' if is_preview else ''}{verb}" for verb, count in counts.items() if count]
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
