"""
The members of etcd, as etcd itself lists them, and objects in it that cannot be read.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.node.operations import quarantine as objects
from k8s_core.node.report import health
from k8s_core.system import pillar
from k8s_core.system.loader import JOB, __context__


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
    status = health.of_members(JOB, name)
    if status["faults"]:
        __context__["retcode"] = 1
    return status


def quarantine(key: str, test: bool = False, force: bool = False) -> str:
    """
    Save an object that no API server can read to a file on this node, then delete it from etcd. The output has the command that
    restores it.

    key
        The object's etcd key, as reported by ``k8s_rollout.status``. It is refused unless its stored bytes are the cause.
    test
        True: dry run; only show what would be done (default False).
    force
        True: also if an API server that may have the key does not respond, or if a running KMS plugin or this release of
        Kubernetes rejects the object (default False).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_etcd.quarantine /registry/secrets/default/damaged
    """
    return objects.move_aside(pillar.components(JOB, fresh=True), key, test, force is True)


def unquarantine(file: str, test: bool = False, replace: bool = False) -> str:
    """
    Put an object that ``k8s_etcd.quarantine`` has saved on this node back into etcd, byte for byte. The file stays.

    file
        Its path, or its name in the quarantine directory. The error for an unknown one lists the saved objects.
    test
        True: dry run; only show what would be done (default False).
    replace
        True: if the object was created again, save that one in the same way, and overwrite it (default False: refuse).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_etcd.unquarantine 20261217T201500Z-3f2a9c1b7d4e.json
    """
    return objects.put_back(pillar.components(JOB, fresh=True), file, test, replace is True)
