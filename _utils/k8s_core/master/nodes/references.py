"""This module looks up the passwords and CAs in the master's pillar that the nodes' settings refer to."""

from typing import Any

import salt.utils.data

from k8s_core.master.engine.step import Run
from k8s_core.model.config.derive import runtime
from k8s_core.model.config.parse import clusters


def values(run: Run) -> dict[str, Any]:
    """
    Return the value of each pillar key that the nodes' settings refer to; None for a missing key.

    A named cluster's own pillar takes precedence over the top level, which all clusters share.
    """
    keys = {
        key for settings in (run.config["worker"], *run.config["pools"].values()) for key in runtime.references(settings).values()
    }
    return {key: _value(run, key) for key in sorted(keys)}


def _value(run: Run, key: str) -> Any:
    stored = run.declaration.stored
    shared = salt.utils.data.traverse_dict_and_list(stored, key)
    return salt.utils.data.traverse_dict_and_list(clusters.pillar_of(stored, run.request.cluster), key, shared)
