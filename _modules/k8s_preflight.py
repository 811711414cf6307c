"""
What a controller tells the others.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config.types import Components
from k8s_core.node.preflight import published
from k8s_core.system import pillar
from k8s_core.system.loader import JOB


def publish(components: Components | None = None) -> bool:
    """
    Publish fingerprints of what this node's live generations trust to an etcd key, for the other controllers to read.

    components
        The configuration's ``components`` (dict of entries). If omitted, they are read from the pillar, and etcd is always
        queried.

    Makes one etcdctl call to read the key, and a second if it needs updating. With ``components``, it makes none for an hour
    unless something changes. Returns True once the key is published, or False if this node has no live API server generation.
    Raises CommandExecutionError with etcd's error.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_preflight.publish
    """
    return published.publish(JOB.bind(components) if components else pillar.valid(JOB)["components"], force=components is None)
