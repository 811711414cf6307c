"""
Deprecated. This module has the functions that the orchestrations of release 0.2.0 called on the master while they rendered. It
keeps a site's own orchestrations working.

``cfg`` is the configuration of the cluster, as ``map.jinja`` has it.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.commands.standalone import Standalone
from k8s_core.master.controllers import certificates
from k8s_core.master.controllers import plan as planning
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine.step import CONFIRM
from k8s_core.master.minions import minion_keys
from k8s_core.master.nodes import endpoint, inventory
from k8s_core.master.nodes import manual as worker_steps
from k8s_core.master.pki import admin, forecast
from k8s_core.master.rotations import apiserver
from k8s_core.master.rotations import replacement as eviction
from k8s_core.master.state import cluster
from k8s_core.model.config.types import Config
from k8s_core.system import pillar
from k8s_core.system.loader import __context__, __opts__

STANDALONE = Standalone(__opts__, __context__)


def plan(cfg: Config, scheduled: bool = False, test: bool = False) -> dict[str, Any]:
    """Deprecated. Return the plan of a rollout: its phases, their controllers, and the changes of etcd's members."""
    with STANDALONE.run(cfg, test) as run:
        Survey().attempt(run)
        if run.cluster.former:
            run.nodes = inventory.read(run)
            endpoint.note_dependents(run)
        rollout = planning.rollout(cfg, run.cluster, scheduled)
    members = rollout.membership
    ignore = [*cfg["rollout"]["ignore"]]
    if rollout.etcd_full:
        ignore.append("turn")
    return {
        "serving": rollout.serving,
        "installed": rollout.installed,
        "phases": [[phase.sls, phase.controllers] for phase in rollout.phases],
        "unsynced": run.cluster.unsynced,
        "mode": rollout.mode,
        "ignore": ignore,
        "unknown": rollout.newcomers,
        "workers": run.cluster.has_workers,
        "membership": {
            "said": members.notes, "changes": members.changes, "keeper": members.keeper, "before": members.remove_first,
            "after": members.remove_last, "replace": members.replace, "leaving": members.leaving, "left": members.vacated,
            "fault": members.refusal,
        },
    }  # fmt: skip


def exchange(cfg: Config, authority: str | list[str] | None, until: str | None = None) -> dict[str, Any]:
    """
    Deprecated. Preview a rotation without overlap. Returns the keys that it replaces (``names``), its confirmation prompt
    (``said``), and why it is refused (``fault``).
    """
    with STANDALONE.run(cfg) as run:
        keys = eviction.inspect_rotation(run, authority, until)
    return {"names": keys.names, "fault": keys.refusal, "said": f"{keys.question}\n{CONFIRM}"}


def evict(cfg: Config, minion: str) -> dict[str, Any]:
    """Deprecated. Preview an eviction like ``exchange``. ``member`` says whether etcd can be asked to remove the member."""
    with STANDALONE.run(cfg) as run:
        keys = eviction.inspect_eviction(run, minion)
    if keys.refusal:
        return {"names": [], "fault": keys.refusal, "said": "", "member": False}
    member = cfg["etcd"]["managed"] and plan(cfg)["serving"]
    return {"names": keys.names, "fault": "", "said": f"{keys.question}\n{CONFIRM}", "member": member}


def seen(cfg: Config) -> dict[str, Any]:
    """Deprecated. Return the arguments ``exists`` and ``mark`` of ``k8s_pki.managed``."""
    with STANDALONE.run(cfg) as run:
        return dict(zip(("exists", "mark"), certificates.cluster_existence(run), strict=True))


def estranged(cfg: Config) -> str:
    """Deprecated. Return an error if the endpoint in the admin kubeconfig does not resolve; "" otherwise."""
    return admin.unresolvable_endpoint_error(cfg)


def coming(cfg: Config, force: bool = False) -> dict[str, Any]:
    """Deprecated. Return the files that controllers would get from the master before a rollout."""
    return forecast.coming(cfg["pki"], force)


def settled(cfg: Config) -> bool:
    """Deprecated. Return whether the master's cluster.json is complete."""
    return cluster.is_complete(cfg, cluster.read(cfg["pki"]["directory"]))


def accepted_first(cfg: Config) -> list[str]:
    """Deprecated. Return the issuers of tokens, ordered so that a new one does not sign yet."""
    with STANDALONE.run(cfg) as run:
        return apiserver.accepted_first(run)


def encryption(cfg: Config, answers: dict[str, Any]) -> dict[str, Any]:
    """Deprecated. Return the master's part of ``k8s_encryption.plan``."""
    return apiserver.encryption_plan(cfg, answers)


def ask(nodes: list[str], function: str) -> dict[str, Any]:
    """Deprecated. Call ``function`` on minions with their current pillar, and return each response, or None."""
    pillar.forget(__opts__, nodes)
    with STANDALONE.run({}) as run:
        return dict.fromkeys(nodes) | run.transport.call(nodes, function)


def silence(node: str) -> str:
    """Deprecated. Return the error for a minion that did not respond."""
    return minion_keys.no_response(node, minion_keys.known(__opts__))


def workers(cfg: Config, authorities: list[str]) -> list[str]:
    """Deprecated. Return the workers that a rotation of these CAs updates."""
    with STANDALONE.run(cfg) as run:
        minions = worker_steps.affected(run, authorities)[0]
    pillar.forget(__opts__, minions)
    return minions


def workers_by_hand(cfg: Config, authorities: list[str]) -> list[str]:
    """Deprecated. Return the workers for which a rotation of these CAs waits."""
    with STANDALONE.run(cfg) as run:
        return worker_steps.affected(run, authorities)[1]
