"""
The members of etcd, as etcd itself lists them, and objects in it that cannot be read.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.node.etcd import members as etcd_members
from k8s_core.node.rollout import repair
from k8s_core.system import pillar
from k8s_core.system.loader import __context__


def members(name: str = "etcd") -> dict[str, Any]:
    """
    Return the members of etcd as etcd lists them, with what is not in order.

    name
        The component (default ``etcd``).

    Returns ``members`` (list of dicts) and ``faults`` (list of sentences). The return code is not zero if
    there is a fault.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_etcd.members
    """
    status = etcd_members.status(name)
    if status["faults"]:
        __context__["retcode"] = 1
    return status


def quarantine(key: str, test: bool = False) -> str:
    """
    Save an object that the API server cannot read to a file on this node, and delete it in etcd.

    key
        Its key in etcd, as ``k8s_rollout.status`` names it. Any other key is refused.
    test
        True: only say what would be done (default False).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_etcd.quarantine /registry/secrets/default/damaged
    """
    return repair.quarantine(pillar.components(fresh=True), key, test)
