"""This module lists etcd's members, and quarantines the objects in etcd that cannot be read."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.operations import quarantine as objects
from k8s_core.machine.report import health
from k8s_core.system import pillar
from k8s_core.system.loader import CALL, __context__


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
    status = health.of_members(CALL, name)
    if status["faults"]:
        __context__["retcode"] = 1
    return status


def quarantine(key: str, test: bool = False, force: bool = False) -> str:
    """
    Save an object that no API server can read to a file on this controller, then delete it from etcd. The output has the command
    that restores the object.

    key
        The object's etcd key, as reported by ``k8s_rollout.status``. The command refuses unless the stored bytes themselves make
        the object unreadable.
    test
        True: dry run; only show what would be done (default False).
    force
        True: quarantine the object even though it may be intact (default False). That is the case if an API server that may have
        its encryption key does not respond, or if a running KMS plugin or this Kubernetes release rejects it.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_etcd.quarantine /registry/secrets/default/damaged
    """
    return objects.move_aside(pillar.components(CALL, fresh=True), key, test, force is True)


def unquarantine(file: str, test: bool = False, replace: bool = False) -> str:
    """
    Put an object that ``k8s_etcd.quarantine`` has saved on this controller back into etcd, byte for byte. The file is kept.

    file
        The saved file's path, or its name in the quarantine directory. If there is no such file, the error lists the saved
        objects.
    test
        True: dry run; only show what would be done (default False).
    replace
        True: if the object has been created again, save the new object to a file too, and overwrite it (default False: refuse).

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_etcd.unquarantine 20261217T201500Z-3f2a9c1b7d4e.json
    """
    return objects.put_back(pillar.components(CALL, fresh=True), file, test, replace is True)
