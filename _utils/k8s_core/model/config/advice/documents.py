"""This module warns of documents that the merge with a default changes, and of units that name a missing file."""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from k8s_core.model.config.schema import CONTROL_PLANE, PILLAR
from k8s_core.model.config.sections import Declared
from k8s_core.model.config.validate import consistency
from k8s_core.model.util import messages


def notes(cfg: Declared, pillar: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for each file that will not have the content that it seems to. ``pillar`` is normalised."""
    yield from _additions("scheduler:config", pillar.get("scheduler", {}).get("config"), cfg["scheduler"]["config"])
    for name, document in pillar.get("worker", {}).get("files", {}).items():
        yield from _additions(f"worker:files:{name}", document, cfg["worker"]["files"].get(name))
    for key in CONTROL_PLANE:
        declared, files = pillar.get(key, {}), cfg[key]["files"]
        for name, row in ((name, row) for name, row in declared.get("files", {}).items() if name in files):
            yield from _additions(f"{key}:files:{name}:yaml", row.get("yaml"), files[name].get("yaml"))
        yield from _undeclared(key, declared.get("unit"), files)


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


def _undeclared(key: str, unit: Any, files: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for each file that a unit names, but the generation lacks. Go skips a missing SSL_CERT_FILE silently."""
    names, known = re.findall(r"(?<!\{)\{live\}/([\w.-]+)", json.dumps(unit)), consistency.generation_files(files)
    for name in [name for name in dict.fromkeys(names) if name not in known][:5]:
        yield (
            f"{PILLAR}:{key}:unit: names {name}, which is not a file of the generation{messages.hint(name, files)}. "
            f"Add {PILLAR}:{key}:files:{name}."
        )
