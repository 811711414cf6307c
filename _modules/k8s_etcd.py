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
    Return etcd's member list and any problems with it.

    name
        Component name (default ``etcd``).

    Returns ``members`` (list of dicts) and ``faults`` (list of messages). The return code is non-zero if there is a fault.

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
    Save an object that the API server cannot read to a file on this node, then delete it from etcd.

    key
        The object's etcd key, as reported by ``k8s_rollout.status``. Any other key is refused.
    test
        True: dry run; only show what would be done (default False).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_etcd.quarantine /registry/secrets/default/damaged
    """
    return repair.quarantine(pillar.components(fresh=True), key, test)
