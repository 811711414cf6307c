"""
What the orchestrations ask on the master while they render. The answers are described in the core.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import cluster, eviction, issuers, minions, order, rotating, runs
from k8s_core.master.pki import forecast, material
from k8s_core.model.config.rows import Config
from k8s_core.system import pillar
from k8s_core.system.pki import kubeconfig


def begin(cfg: Config) -> dict[str, Any]:
    """The arguments of this run, once it has the lock; see ``k8s_core.master.runs.begin``."""
    return runs.begin(cfg)


def plan(cfg: Config, scheduled: bool = False, test: bool = False) -> dict[str, Any]:
    """How a rollout goes over the controllers; see ``k8s_core.master.order.plan``."""
    return order.plan(cfg, scheduled, test)


def rotation(cfg: Config, authority: str | list[str] | None, until: str | None = None, test: bool = False) -> dict[str, Any]:
    """The steps of a rotation that the controllers have yet to complete; see ``k8s_core.master.rotating.plan``."""
    return rotating.plan(cfg, authority, until, test)


def exchange(cfg: Config, authority: str | list[str] | None, until: str | None = None) -> dict[str, Any]:
    """What an exchange of keys without overlap does and ends; see ``k8s_core.master.eviction.exchange``."""
    return eviction.exchange(cfg, authority, until)


def evict(cfg: Config, minion: str) -> dict[str, Any]:
    """How to lock out whoever took over a machine; see ``k8s_core.master.eviction.evict``."""
    return eviction.evict(cfg, minion)


def seen(cfg: Config) -> dict[str, Any]:
    """What the master knows of the cluster; see ``k8s_core.master.cluster.seen``."""
    return cluster.seen(cfg, material.begun(cfg["pki"]))


def estranged(cfg: Config) -> str:
    """Why the operator's kubeconfig would lead nowhere; see ``k8s_core.system.pki.kubeconfig.estranged``."""
    return kubeconfig.estranged(cfg)


def coming(cfg: Config, force: bool = False) -> dict[str, Any]:
    """The files that controllers would get first; see ``k8s_core.master.pki.forecast.coming``."""
    return forecast.coming(cfg["pki"], force)


def settled(cfg: Config) -> bool:
    """Whether the master knows everything about the cluster; see ``k8s_core.master.cluster.settled``."""
    return cluster.settled(cfg)


def accepted_first(cfg: Config) -> list[str]:
    """The issuers, ordered so that a new one does not sign yet; see ``k8s_core.master.issuers.accepted_first``."""
    return issuers.accepted_first(cfg)


def ask(nodes: list[str], function: str) -> dict[str, Any]:
    """What minions answer, each with its present pillar; see ``k8s_core.master.minions.ask``."""
    pillar.forget(nodes)
    return minions.ask(nodes, function)


def silence(node: str) -> str:
    """A sentence on a minion that did not answer; see ``k8s_core.master.minions.silence``."""
    return minions.silence(node)


def workers(cfg: Config, authorities: list[str]) -> list[str]:
    """The workers that a rotation updates; see ``k8s_core.master.minions.workers``."""
    return minions.workers(cfg, authorities)


def workers_by_hand(cfg: Config, authorities: list[str]) -> list[str]:
    """The workers for which a rotation waits; see ``k8s_core.master.minions.workers_by_hand``."""
    return minions.workers_by_hand(cfg, authorities)
