"""
What ``k8s_rollout.repair`` asks of a controller.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.node.operations import repair
from k8s_core.system import pillar
from k8s_core.system.loader import JOB


def move_data_aside() -> list[str]:
    """Internal. Stop this node's member of etcd if it is broken and the others have a quorum. Returns where its data are now."""
    return repair.move_data_aside(pillar.components(JOB, fresh=True)["etcd"])


def restart_apiserver() -> list[str]:
    """Internal. Restart the live generation of the API server, under the restart lock. Returns the gate's message."""
    return [repair.restart_apiserver(pillar.components(JOB, fresh=True)["kube-apiserver"])]
