"""Whether the machine has the disk space for a change, and the memory for its rehearsal."""

import os
from collections.abc import Collection

from k8s_core.model import messages
from k8s_core.model.causes import Finding
from k8s_core.model.config.types import Components
from k8s_core.node.probe import space
from k8s_core.node.rehearsal import steps
from k8s_core.system import processes

FOR_DATA = 2  # of each MiB of etcd's data a rehearsal takes 1.1 for the copy, which may have half of what is available


def free_space(components: Components) -> list[Finding]:
    """Unlike the health check, this also counts the directories that a rollout writes to."""
    directories, least = [], 0
    for component in components.values():
        directories += [component["home"], os.path.dirname(component["binary"]), *component["directories"]]
        least = component["preflight"]["min_free_mib"]
    return [
        finding.with_advice(messages.override({"preflight": {"min_free_mib": 0}})) for finding in space.short(directories, least)
    ]


def memory(components: Components, due: Collection[str]) -> list[str]:
    """
    Return a sentence if less memory is available than a rehearsal takes, or none.

    due
        What is to be rehearsed (``stamps.due``); without any, nothing is needed.
    """
    least = next((component["preflight"]["min_available_memory_mib"] for component in components.values()), 0)
    if not due or not least:
        return []
    data = steps.data_mib(components)
    wanted, available = least + FOR_DATA * data, processes.available_mib()
    if available is None or available >= wanted:
        return []
    return [
        f"memory: {available} MiB are available, expected at least {wanted} for the rehearsal of {', '.join(due)}: {least} "
        f"(kubernetes_controller:rollout:preflight:min_available_memory_mib) and {FOR_DATA} times the {data} MiB of etcd's data. "
        "Free memory on this node. If there is no more, let the copy of the data lie on a disk "
        "(kubernetes_controller:rollout:rehearsal:directory), or rehearse without it (data: empty). "
        f"{messages.override({'preflight': {'min_available_memory_mib': 0}})}"
    ]
