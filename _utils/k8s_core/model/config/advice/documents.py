"""This module checks the Kubernetes configuration files that the pillar has as YAML."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config import masking
from k8s_core.model.config.advice import control_files, node_advice
from k8s_core.model.config.derive import certificates, election
from k8s_core.model.config.grammar import compounds
from k8s_core.model.config.parse import fields
from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR
from k8s_core.model.config.sections import Declared
from k8s_core.model.config.validate import consistency
from k8s_core.model.util import messages


def notes(cfg: Declared, pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for each file that will not have the content, or the effect, that it seems to. ``pillar`` is normalised."""
    yield from _additions("scheduler:config", pillar.get("scheduler", {}).get("config"), cfg["scheduler"]["config"])
    for name, document in pillar.get("worker", {}).get("files", {}).items():
        yield from _additions(f"worker:files:{name}", document, cfg["worker"]["files"].get(name))
        if name not in fields.TABLES:
            yield from _quoted(f"worker:files:{name}", document)
    yield from node_advice.notes(cfg, pillar)
    for key in CONTROL_PLANE:
        declared, files = pillar.get(key, {}), cfg[key]["files"]
        yield from control_files.notes(cfg, key, declared) if certificates.runs(cfg, key) else ()
        known = consistency.generation_files(files)
        for name, row in ((name, row) for name, row in declared.get("files", {}).items() if name in files):
            place, content = f"{key}:files:{name}", row.get("yaml") or row.get("text")
            yield from _additions(f"{place}:yaml", row.get("yaml"), files[name].get("yaml"))
            yield from _quoted(f"{place}:yaml", files[name].get("yaml"))
            yield from _undeclared(place, content, key, files, known)
            if masking.has_private_key(content):
                yield f"{PILLAR}:{place}: contains a private key, which reaches logs from here. Use the source `pillar` or `pki`."
        for part in ("config", "unit"):
            yield from _undeclared(f"{key}:{part}", declared.get(part), key, files, known)


def _additions(place: str, document: Any, merged: Any) -> Iterator[str]:
    """Yield a note if a document that looks complete, with apiVersion and kind, gains keys by the merge with its default."""
    is_complete = isinstance(document, dict) and document.get("apiVersion") and document.get("kind")
    if is_complete and (keys := [*_missing(document, merged)]):
        yield (
            f"{PILLAR}:{place}: is merged over the default, from which it also gets {messages.some(keys, 8)}. Write these keys "
            "yourself, with null for one that you do not want."
        )


def _missing(document: Any, merged: Any, prefix: str = "") -> Iterator[str]:
    for key, value in merged.items() if isinstance(document, dict) and isinstance(merged, dict) else ():
        yield from _missing(document[key], value, f"{prefix}{key}:") if key in document else [f"{prefix}{key}"]


def _quoted(place: str, document: Any) -> Iterator[str]:
    if isinstance(document, dict) and ".k8s.io/" in str(document.get("apiVersion")):
        for key in [key for key, value in compounds.with_types(document).items() if value != document[key]]:
            yield f"{PILLAR}:{place}:{key}: has a number or boolean in quotes, where Kubernetes takes no text. Remove the quotes."


def _undeclared(place: str, content: Any, key: str, files: Mapping[str, Any], known: set[str]) -> Iterator[str]:
    """Yield a note for each file that ``content`` refers to, but that the generation does not have."""
    names = re.findall(r"(?<!\{)\{live\}/([\w.-]+)", json.dumps(content))
    is_admission = "AdmissionConfiguration" in str(content) and isinstance(document := election.parsed(content), dict)
    if is_admission and isinstance(plugins := document.get("plugins"), list):  # a relative path is beside the file
        paths = [str(plugin.get("path") or "") for plugin in plugins if isinstance(plugin, dict)]
        names += [match[1] for path in paths if (match := re.fullmatch(r"(?:\./)?([\w.-]+)", path))]
    for name in [name for name in dict.fromkeys(names) if name not in known][:5]:
        yield (
            f"{PILLAR}:{place}: names {name}, which is not a file of the generation{messages.hint(name, files)}. "
            f"Add {PILLAR}:{key}:files:{name}."
        )
