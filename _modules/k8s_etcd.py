"""
The members of etcd, as etcd itself lists them.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.node.etcd import members as etcd_members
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
