"""Check whether the machine has the disk space for a change, and the memory for its rehearsal."""

import os
from collections.abc import Collection

from k8s_core.machine.probe import space
from k8s_core.machine.rehearsal import steps
from k8s_core.model.config.types import Components
from k8s_core.model.controllers.causes import Finding
from k8s_core.model.util import messages
from k8s_core.system import processes

FOR_DATA = 2  # of each MiB of etcd's data a rehearsal takes 1.1 for the copy, which may have half of what is available


def free_space(components: Components) -> list[Finding]:
    """Return the disks that lack space. Unlike the health check, this includes the directories that a rollout writes to."""
    directories, minimum = [], 0
    for component in components.values():
        directories += [component["home"], os.path.dirname(component["binary"]), *component["directories"]]
        minimum = component["preflight"]["min_free_mib"]
    return [
        finding.with_advice(messages.override({"preflight": {"min_free_mib": 0}}))
        for finding in space.short(directories, minimum)
    ]


def memory(components: Components, due: Collection[str]) -> list[str]:
    """Return an error if less memory is available than the rehearsal of ``due`` (``stamps.due``) needs."""
    minimum = next((component["preflight"]["min_available_memory_mib"] for component in components.values()), 0)
    if not due or not minimum:
        return []
    data = steps.data_mib(components)
    needed, available = minimum + FOR_DATA * data, processes.available_mib()
    if available is None or available >= needed:
        return []
    return [
        f"memory: {available} MiB are available, expected at least {needed} for the rehearsal of {', '.join(due)}: {minimum} "
        f"(kubernetes_controller:rollout:preflight:min_available_memory_mib) and {FOR_DATA} times the {data} MiB of etcd's data. "
        "Free memory on this controller. If there is no more, put the copy of the data on a disk "
        "(kubernetes_controller:rollout:rehearsal:directory), or rehearse without it (data: empty). "
        f"{messages.override({'preflight': {'min_available_memory_mib': 0}})}"
    ]
