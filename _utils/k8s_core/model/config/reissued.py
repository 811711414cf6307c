"""
This module finds the certificates and keys that another source, such as Vault, has changed in the pillar.

Renewed certificates are no edits. Otherwise they would wait for a deploy, and the cluster would expire with their predecessors.
"""

from collections.abc import Mapping
from typing import Any

from k8s_core.model.config import pillar_copy
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import Path, PillarCopy
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.pki import pem


def taken(copy: PillarCopy, pillar: Mapping[str, Any]) -> PillarCopy:
    """Return the copy with the pillar's successors of the certificates that it refers to, and with their keys."""
    changed = _changed(copy, pillar)
    certificates = {path: (old, new) for path, (old, new) in changed.items() if pem.is_renewal(old, new)}
    keys = [
        path
        for path, (old_key, new_key) in changed.items()
        if any(pem.is_pair(old, old_key) and pem.is_pair(new, new_key) for old, new in certificates.values())
    ]
    return copy.edited({"path": [*path], "value": changed[path][1]} for path in [*certificates, *keys])


def replaced(copy: PillarCopy, pillar: Mapping[str, Any]) -> list[Path]:
    """Return the keys of the pillar that have another certificate, CA or key than the copy."""
    return [path for path, (old, new) in _changed(copy, pillar).items() if pem.BLOCK.search(old) and pem.BLOCK.search(new)]


def _changed(copy: PillarCopy, pillar: Mapping[str, Any]) -> dict[Path, tuple[str, str]]:
    """Return the old and the new text of each value that the copy refers to, and that has changed."""
    referenced = pillar_copy.leaves({key: value for key, value in copy.pillar.items() if key != PILLAR})
    values = ((path, value_at(copy.pillar, *path), value_at(pillar, *path)) for path in referenced)
    return {path: (old, new) for path, old, new in values if isinstance(old, str) and isinstance(new, str) and old != new}
