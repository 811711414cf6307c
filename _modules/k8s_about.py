"""Start here: this module lists the execution functions for operators. By its name, it comes first in ``sys.doc``, too."""

import re


def functions() -> list[str]:
    """
    Return the names of the formula's execution functions for operators. Most work needs only the runners: see
    ``salt-run -d k8s_rollout``.

    On a controller:

    - ``k8s_health.status``: the health of its components, with the cause of each failure
    - ``k8s_health.metrics``: the same as Prometheus metrics
    - ``k8s_certificate.expiry``: when its certificates expire
    - ``k8s_component.retry``, ``k8s_component.start``: allow a failed change again, or start stopped components
    - ``k8s_etcd.members``: etcd's members and their problems
    - ``k8s_etcd.quarantine``, ``k8s_etcd.unquarantine``: take an unreadable object out of etcd, or put it back
    - ``k8s_encryption.live``, ``k8s_encryption.left``: how data is encrypted at rest, and what is still under an old key
    - ``k8s_preflight.publish``: tell the other controllers which CAs and keys it trusts
    - ``k8s_review.listed``: the objects that grant privileged access to the cluster
    - ``k8s_config.load``: its resolved configuration

    On a node:

    - ``k8s_node.metrics``: the health of its machine and programs, as Prometheus metrics
    - ``k8s_node.uninstall``: deletes the kubelet and the keys of a node that was removed while it was down

    On any minion:

    - ``k8s_formula.stale``: whether its copy of the formula's modules is outdated
    - ``k8s_salt.errors``: its Salt settings with which the formula cannot work

    On the master, with ``salt-run salt.cmd``:

    - ``k8s_rotation.status``: the stage of each unfinished rotation
    - ``k8s_archive.listed``, ``k8s_archive.restore``: find and restore replaced keys and certificates

    The help of every other function begins with "Internal".

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_about.functions
    """
    return re.findall(r"``(k8s_\w+\.\w+)``", functions.__doc__ or "")
