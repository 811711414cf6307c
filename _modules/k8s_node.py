"""
What the master asks of nodes with a kubelet, and of a controller about their Nodes. ``k8s_core.model.nodes`` describes the
results.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config.types import Component, Download
from k8s_core.model.drain import Blocker
from k8s_core.model.nodes import Machine, Marks, NodeObject, Question, Update
from k8s_core.node.cluster import nodes
from k8s_core.node.kubelet import layout, lifecycle, machine
from k8s_core.node.operations import reboot as boot
from k8s_core.system import pillar, synced
from k8s_core.system.loader import JOB


def survey(
    code: dict[str, str], question: Question, servers: dict[str, str], downloads: dict[str, list[Download]]
) -> Machine | str:
    """
    Internal. The state of this node, unless it lacks some of ``code``. ``servers`` has the URLs of the nodes that do not use the
    one of ``question``.
    """
    if not code.items() <= synced.installed(JOB.opts["extension_modules"]).items():
        return "It has another version of the formula's modules."
    with layout.locked():
        return machine.survey(JOB, {**question, "server": servers.get(JOB.minion, question["server"])}, downloads)


def manages_runtime(socket: str) -> bool:
    """Internal. Whether the formula has installed containerd here, or this machine has no runtime for ``socket``."""
    return machine.runtime(socket)["managed"]


def exposed() -> list[str]:
    """Internal. The files of this node that may have a password, and that others than root can read."""
    return layout.exposed()


def untrusted_plugins() -> str:
    """Internal. Why root must not run the CNI plugins of this node; empty if it may."""
    return machine.untrusted_plugins()


def fetch(downloads: dict[str, list[Download]]) -> bool:
    """Internal. Download and verify kubelet and kube-proxy. ``downloads`` is by architecture."""
    with layout.locked():
        lifecycle.fetch(JOB.bind(downloads[pillar.architecture(JOB)]))
    return True


def update(expected: dict[str, dict[str, str]], timeout_s: float, ready: list[str], keep: dict[str, int]) -> Update:
    """Internal. Run the files whose fingerprints ``expected`` has by node. Those in ``ready`` must be Ready again."""
    with layout.locked():
        return lifecycle.update(JOB, expected[JOB.minion], JOB.minion in ready, timeout_s, keep)


def renew(expected: dict[str, dict[str, str]], timeout_s: float) -> bool:
    """Internal. Install the credentials whose fingerprints ``expected`` has by node."""
    with layout.locked():
        lifecycle.renew(JOB, expected[JOB.minion], timeout_s)
    return True


def remove() -> bool:
    """Internal. Stop and remove kubelet and kube-proxy, and their credentials."""
    with layout.locked():
        lifecycle.remove()
    return True


def reboot(boot_id: str) -> bool:
    """Internal. Reboot this worker, if it is still in the boot ``boot_id``."""
    with layout.locked():
        boot.reboot_worker(boot_id)
    return True


def listed(names: list[str] | None = None) -> dict[str, NodeObject]:
    """Internal. On a controller: these Nodes, or all."""
    return nodes.listed(_api(), names)


def mark(marks: dict[str, tuple[Marks, Marks]]) -> dict[str, Any]:
    """Internal. On a controller: set labels and taints. ``marks`` has the declared and the previous ones by node."""
    nodes.mark(_api(), marks)
    return {}


def evict(names: list[str], force: bool, uids: list[str] | None = None) -> dict[str, list[Blocker]]:
    """Internal. On a controller: cordon nodes and evict their pods. ``k8s_core.node.cluster.nodes`` has the details."""
    return nodes.evict(_api(), names, force, uids)


def unmanaged(names: list[str]) -> dict[str, list[Blocker]]:
    """Internal. On a controller: the pods on these nodes that no controller would recreate."""
    return nodes.unmanaged(_api(), names)


def cordon(names: list[str]) -> dict[str, Any]:
    """Internal. On a controller: cordon nodes without evicting their pods."""
    nodes.cordon(_api(), names)
    return {}


def uncordon(names: list[str]) -> dict[str, list[str]]:
    """Internal. On a controller: uncordon those of the nodes that ``evict`` has cordoned."""
    return {"uncordoned": nodes.uncordon(_api(), names)}


def delete(name: str) -> dict[str, Any]:
    """Internal. On a controller: delete a Node."""
    nodes.delete(_api(), name)
    return {}


def _api() -> Component:
    pillar.refresh(JOB)
    return pillar.api_server(JOB)
