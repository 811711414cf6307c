"""
The configuration of this minion, or of the cluster on the master.
"""

from collections.abc import Sequence
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config import election
from k8s_core.model.config import resolve as resolver
from k8s_core.model.config.types import Config, NodeConfig
from k8s_core.node.probe import vip
from k8s_core.system import pillar
from k8s_core.system.loader import JOB, __opts__


def load(defaults: dict[str, Any] | bool | None = None, fresh: bool = False) -> dict[str, Any]:
    """
    Return the resolved configuration: the pillar merged over the formula's defaults, for this machine.

    defaults
        The content of ``defaults.yaml`` (default: read from the file server). True or False in this place means ``fresh``.
    fresh
        Ask the master for the pillar (default False: a run of states has a new one anyway).

    If the pillar is invalid, the result has only ``errors`` (list of messages).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_config.load fresh=True
    """
    if isinstance(defaults, bool):
        return pillar.load(JOB, fresh=defaults)
    return pillar.load(JOB, defaults, fresh)


def leaving() -> dict[str, Any]:
    """Internal. The configuration that a removed controller had, for ``clean.sls``. Only ``errors`` if it is still declared."""
    return pillar.leaving(JOB)


def masterless() -> dict[str, Any]:
    """
    Internal. The cluster's configuration on a masterless controller, for ``certificates.sls``. Only ``errors`` with a master.
    """
    return pillar.masterless(JOB)


def endpoint(left: Sequence[str] = ()) -> dict[str, Any]:
    """
    Internal. Return what this controller has to know of the others with whom it shares an address (``endpoint:managed``).

    left
        Addresses (list) that no machine with a load balancer has any more (default: none).

    A dictionary: ``peers``, the addresses of these machines, removed controllers among them; ``unknown``, whether they may not
    know this one yet; ``port``, where its load balancer listens now (None if it has none).
    """
    api = pillar.api_server(JOB)
    return {"peers": vip.peers(api, left), "unknown": vip.is_unknown(api), "port": vip.live(api).get("port")}


# Aliases that keep callers of release 0.1.0 working.


def resolve(defaults: dict[str, Any], pillar: dict[str, Any], node: dict[str, Any] | None = None) -> Config | NodeConfig:
    """
    Deprecated. Return the configuration that ``pillar`` (below kubernetes_controller) over ``defaults`` (defaults.yaml) gives
    ``node`` (id, arch, interfaces; default: the cluster).
    """
    return resolver.resolve(defaults, pillar, node, master_id=__opts__["id"])


def lease(name: str, flags: dict[str, Any], config: Any = None) -> str:
    """
    Deprecated. Return the leader lease of component ``name`` with these ``flags`` and this ``config``, or "" if it has none.
    """
    return election.lease(name, flags, config)
