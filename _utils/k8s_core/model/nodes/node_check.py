"""This module parses the errors and warnings that kubelet, kube-proxy and containerd print about their configuration."""

import json
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, TypedDict

from k8s_core.model.config import node_schema
from k8s_core.model.config.derive import election
from k8s_core.model.config.parse import fields
from k8s_core.model.formats import toml

FLAGS = "flags"  # the ``file`` of a complaint about a flag
# ``unknown``: the program ignores the field. ``unchecked``: it could not be asked.
Verdict = Literal["invalid", "unknown", "unchecked"]
UNKNOWN_FIELD = re.compile(r'unknown field \\*"([^"\\]+)')
UNKNOWN_KEY = re.compile(r'Ignoring unknown key.* key=(?:"([^"]+)"|(\S+))')
FAILURE = re.compile(r'"command failed"[ ,]"?err"?[=:](?:"((?:[^"\\]|\\.)*)"|<(.*?)\n >)|^(?:Error|panic): ([^\n]*)', re.M | re.S)
WRONG_TYPE = re.compile(r"cannot unmarshal (\w+).* Go struct field \w*\.(\S+) of type (\S+)")
WRONG_FLAG = re.compile(r'(?:unknown flag: |for "(?:-\w, )?)--([\w-]+)')
PREAMBLE = re.compile(r".*(error(: | failed to decode: )|failed (to decode|validate|complete|to parse kubelet flag): )")
# A kubelet that gets this far has accepted its configuration. In the check it exits here: it can read no key and write no lock.
STARTING = re.compile(r"failed to run Kubelet|failed to construct kubelet dependencies(?!.*(?i:cipher|tls version|curve))")
VARIABLE = re.compile(r"(?<!\$)\$(?!\$|RESOLV_CONF\b|CGROUP_DRIVER\b)")  # a variable that the operator uses in a unit
UNREADABLE = re.compile(r"permission denied|no such file or directory|read-only file system")


class Complaint(TypedDict):
    """Describes one objection of a program to its configuration."""

    verdict: Verdict
    file: str
    path: list[str]  # of the field, or the name of the flag; empty if the program does not say
    text: str
    is_new: bool  # the node runs without this field so far


def complaint(verdict: Verdict, file: str, path: Sequence[str] = (), text: str = "") -> Complaint:
    return {"verdict": verdict, "file": file, "path": [*path], "text": text, "is_new": False}


def arguments(unit: str) -> list[str]:
    """Return the command of a unit, without the words that only systemd can fill in. Raises ValueError."""
    lines = node_schema.COMMAND.findall(re.sub(r"(?m)^\s*[#;].*\n", "", unit))
    words: list[str] = []
    for word in shlex.split("".join(lines[-1:]).replace("\\\n", " ")):
        if not re.search(r"\$|%[A-Za-z]", word.replace("$$", "").replace("%%", "")):
            words.append(word.replace("$$", "$").replace("%%", "%"))
        elif not word.startswith("-") and words and re.fullmatch(r"--[\w-]+", words[-1]):  # it may be this flag's value
            words.pop()
    return words


def unknown_fields(output: str) -> list[tuple[str, ...]]:
    """Return the path of each field that a program of Kubernetes calls unknown, without the positions in lists."""
    return [*dict.fromkeys(tuple(re.sub(r"\[\d+\]", "", field).split(".")) for field in UNKNOWN_FIELD.findall(output))]


def of_kubernetes(file: str, declared: str, status: int, output: str, is_complete: bool) -> Iterator[Complaint]:
    """
    Yield the complaints in the output of kubelet or kube-proxy.

    ``is_complete`` is false if flags were left out of the checked command. That may cause an error, so a general error then
    counts as ``unchecked``.
    """
    yield from (complaint("unknown", file, path) for path in unknown_fields(output))
    failures = [" ".join("".join(groups).replace('\\"', '"').split()) for groups in FAILURE.findall(output)]
    if not status or (failures and STARTING.search(failures[-1])):
        return
    if not failures:
        yield complaint("unchecked", file, (), f"it exited with status {status}")
        return
    text = PREAMBLE.sub("", failures[-1].partition(", path: &")[0])  # the kubelet appends its whole configuration
    if match := WRONG_TYPE.search(text):
        yield complaint("invalid", file, match[2].split("."), f"expected {match[3]}, found {match[1]}")
    elif match := WRONG_FLAG.search(text):
        yield complaint("invalid", FLAGS, [match[1]], text)
    else:
        path = _field(file, election.parsed(declared), text)
        yield complaint("unchecked" if UNREADABLE.search(text) or not is_complete else "invalid", file, path, text)


def _field(file: str, document: object, error: str) -> Sequence[str]:
    """Return the path of the declared field that an error is about. Go's error for an invalid duration names no field."""
    if error.startswith("time: "):
        return next(iter(fields.invalid_durations(file, document)), ())
    keys = {str(key).lower(): str(key) for key in document} if isinstance(document, Mapping) else {}
    words = re.findall(r"\w+", error.lower().replace("feature gate:", "featuregates").replace("clustercidrs", "clustercidr"))
    return [keys[word] for word in words if word in keys][:1]


def of_containerd(declared: str, status: int, output: str) -> Iterator[Complaint]:
    """
    Yield the complaints in the output of ``containerd config dump``.

    containerd 2 warns of an unknown key. containerd 1 only leaves the key out of the dump.
    """
    paths, file = toml.keys(declared), node_schema.RUNTIME_CONFIG
    if status:
        text = next(iter(re.findall(r"^(?:containerd|panic): (.*)", output, re.M)), f"it exited with status {status}")
        text = re.sub(r"failed to load TOML[^:]*: (/\S+: )?", "", text)
        yield complaint("unchecked" if UNREADABLE.search(text) else "invalid", file, _culprit(declared, text), text)
    elif re.search(r"^version = 2$", output, re.M):
        known = {_lower(path[:length]) for path in toml.keys(output) for length in range(len(path) + 1)}
        # Without a version, plugins have short names. Empty tables are not printed.
        lost = [path for path in paths if _lower(path) not in known and ("version",) in paths and not _is_empty(declared, path)]
        yield from (complaint("unknown", file, path) for path in lost)
    else:
        for key in dict.fromkeys("".join(groups) for groups in UNKNOWN_KEY.findall(output)):
            yield from [complaint("unknown", file, path) for path in paths if f" {key} " in f" {' '.join(path)} "][:1]


def _lower(path: Sequence[str]) -> tuple[str, ...]:
    return tuple(map(str.lower, path))


def _is_empty(text: str, path: Sequence[str]) -> bool:
    return bool(re.search(rf'^\s*"?{re.escape(path[-1])}"? *= *(\{{ *\}}|\[ *\])', text, re.M))


def _culprit(declared: str, error: str) -> Sequence[str]:
    """Return the key that an error of containerd names by its line, or by its name in Go."""
    if match := re.search(r"(?:\(|at row )(\d+)(?:, \d+\)| column)", error):
        return next(reversed(toml.keys("\n".join(declared.splitlines()[: int(match[1])]))), ())
    names = [name.lower() for name in re.findall(r"struct field \S+\.(\w+)", error)]
    return next((path for path in toml.keys(declared) if path[-1].replace("_", "").lower() in names), ())


def authority_paths(texts: Mapping[str, str]) -> set[str]:
    """Return the CA files that a node's registries need, and that are no files of the generation."""
    lines = "\n".join(text for name, text in texts.items() if name.endswith("@hosts.toml"))
    paths = {json.loads(path) for path in re.findall(r'^"ca" = (".*")$', lines, re.M)}
    return paths - {node_schema.runtime_path(name) for name in texts}


def has_field(texts: Mapping[str, str], file: str, path: Sequence[str]) -> bool:
    """Tell whether one of a node's files sets the field at ``path``."""
    if file == node_schema.RUNTIME_CONFIG:
        return tuple(path) in toml.keys(texts.get(file, ""))
    return fields.has(election.parsed(texts.get(file)), path)
