"""
This module finds the certificates that another source, such as Vault, has renewed in the pillar.

They are no edits. Otherwise they would wait for a deploy, and the cluster would expire with their predecessors.
"""

from collections.abc import Mapping
from typing import Any

from k8s_core.model.config import pillar_copy
from k8s_core.model.config.parse.fields import value_at
from k8s_core.model.config.pillar_copy import PillarCopy
from k8s_core.model.config.schema import PILLAR
from k8s_core.model.pki import pem


def taken(copy: PillarCopy, pillar: Mapping[str, Any]) -> PillarCopy:
    """Return the copy with the pillar's successors of the certificates that it refers to, and with their keys."""
    referenced = pillar_copy.leaves({key: value for key, value in copy.pillar.items() if key != PILLAR})
    values = {path: (value_at(copy.pillar, *path), value_at(pillar, *path)) for path in referenced}
    changed = {path: (old, new) for path, (old, new) in values.items() if isinstance(old, str) and isinstance(new, str)}
    changed = {path: (old, new) for path, (old, new) in changed.items() if old != new}
    certificates = {path: (old, new) for path, (old, new) in changed.items() if pem.is_renewal(old, new)}
    keys = [
        path
        for path, (old_key, new_key) in changed.items()
        if any(pem.is_pair(old, old_key) and pem.is_pair(new, new_key) for old, new in certificates.values())
    ]
    return copy.edited({"path": [*path], "value": changed[path][1]} for path in [*certificates, *keys])
