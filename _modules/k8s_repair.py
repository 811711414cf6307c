"""This module runs a controller's steps of ``k8s_rollout.repair``."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.operations import repair
from k8s_core.system import pillar
from k8s_core.system.loader import CALL


def move_data_aside() -> list[str]:
    """
    Internal. Stop this controller's etcd member and move its data aside, if it is broken and the other members have a quorum.
    Returns the new paths of the data.
    """
    return repair.move_data_aside(pillar.components(CALL, fresh=True)["etcd"])


def restart_apiserver() -> list[str]:
    """Internal. Restart the live generation of the API server, under the restart lock. Returns the gate's message."""
    return [repair.restart_apiserver(pillar.components(CALL, fresh=True)["kube-apiserver"])]
