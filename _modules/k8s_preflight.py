"""
What a controller tells the others.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config.rows import Components
from k8s_core.node.preflight import published


def publish(components: Components | None = None) -> bool:
    """
    Tell the other controllers, by a key in etcd, what the live generations of this node accept (fingerprints only).

    components
        The configuration's ``components`` (dict of rows); without it they are taken from the pillar, and etcd is asked
        whatever was published before.

    Costs one etcdctl call, and none within an hour while nothing changed. Returns whether the key is there; raises
    CommandExecutionError with etcd's reason.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_preflight.publish
    """
    return published.publish(components)
