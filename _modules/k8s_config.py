"""
The configuration of this minion, or of the cluster on the master.
"""

from collections.abc import Sequence
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.component import shared
from k8s_core.config import pillar


def load(fresh: bool = False) -> dict[str, Any]:
    """
    Return the resolved configuration: the pillar merged over the formula's defaults, for this machine.

    fresh
        Ask the master for the pillar (default False: a run of states has a new one anyway).

    If the pillar is not in order, the answer has only ``errors`` (list of sentences).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_config.load fresh=True
    """
    return pillar.load(fresh=fresh)


def leaving() -> dict[str, Any]:
    """
    Return the configuration that a former controller would have if it still was one; for ``clean.sls``.

    The answer has only ``errors`` if the minion is declared.

    CLI Example:

    .. code-block:: bash

        salt 'controller-3' k8s_config.leaving
    """
    return pillar.leaving()


def masterless() -> dict[str, Any]:
    """
    Return the configuration of the cluster on a controller that has no master; for ``certificates.sls``.

    The answer has only ``errors`` if there is a master.

    CLI Example:

    .. code-block:: bash

        salt-call --local k8s_config.masterless
    """
    return pillar.masterless()


def endpoint(left: Sequence[str] = ()) -> dict[str, Any]:
    """
    Return what this controller has to know of the others with whom it shares an address (``endpoint:managed``).

    left
        Addresses (list) that no machine with a load balancer has any more (default: none).

    A dictionary: ``peers``, the addresses of these machines, former controllers among them; ``unknown``, whether they may not
    know this one yet; ``port``, where its load balancer listens now (None if it has none).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_config.endpoint
    """
    row = pillar.api_server()
    return {"peers": shared.peers(row, left), "unknown": shared.is_unknown(row), "port": shared.live(row).get("port")}
