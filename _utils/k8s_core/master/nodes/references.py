"""The passwords and CAs of the master's pillar that the nodes' settings refer to."""

from typing import Any

import salt.utils.data

from k8s_core.master.engine.step import Run
from k8s_core.model.config import clusters, runtime


def values(run: Run) -> dict[str, Any]:
    """Return the value of each key, or None. A named cluster's own pillar comes before the top level, which all share."""
    keys = {key for own in (run.config["worker"], *run.config["pools"].values()) for key in runtime.references(own).values()}
    return {key: _value(run, key) for key in sorted(keys)}


def _value(run: Run, key: str) -> Any:
    stored = run.declaration.stored
    shared = salt.utils.data.traverse_dict_and_list(stored, key)
    return salt.utils.data.traverse_dict_and_list(clusters.pillar_of(stored, run.request.cluster), key, shared)
