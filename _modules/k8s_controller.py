"""
What a controller tells the master during an orchestration. The answers are described in the core.
"""

from collections.abc import Sequence
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import cluster
from k8s_core.master import issuers as issuance
from k8s_core.master import kubelets as workers
from k8s_core.node.component import pods as running
from k8s_core.node.preflight import trust as trusted
from k8s_core.node.rollout import inventory
from k8s_core.system import pillar


def holds(known: dict[str, list[str]] | None = None, lost: Sequence[str] = ()) -> dict[str, Any]:
    """What this controller finds in its pillar, and what it runs; see ``k8s_core.node.rollout.inventory.holds``."""
    return inventory.holds(known, lost)


def report() -> dict[str, Any]:
    """What this controller knows of its cluster; see ``k8s_core.master.cluster.report``."""
    return cluster.report()


def serving() -> bool | None:
    """Whether this controller's API server is ready; see ``k8s_core.node.rollout.inventory.serving``."""
    return inventory.serving()


def trust() -> trusted.Report:
    """The CAs and keys that this controller accepts and signs with, as fingerprints."""
    return trusted.report(pillar.valid(fresh=True)["components"])


def pods(signed: dict[str, str | None]) -> dict[str, Any]:
    """The pods that depend on a former CA or key; see ``k8s_core.node.component.pods.survey``."""
    pillar.refresh()
    return running.survey(pillar.api_server(), signed)


def kubelets(places: dict[str, tuple[str, int]]) -> dict[str, dict[str, str]]:
    """The certificates that kubelets serve; see ``k8s_core.master.kubelets.served``."""
    return workers.served(places)


def issuers(home: str) -> list[str]:
    """The issuers of tokens that this node's API server accepts; see ``k8s_core.master.issuers.live``."""
    return issuance.live(home)
