"""This module retries and starts the components of this controller."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.rollout import promotion, together
from k8s_core.system import pillar
from k8s_core.system.loader import CALL


def retry(name: str) -> list[str]:
    """
    Let the next rollout retry the generations (configurations) of a component that failed their health check. Until you call
    this, a rollout refuses them. Returns the generations' digests.

    name
        Component name, the same as its systemd unit, or ``endpoint`` for HAProxy and keepalived.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_component.retry kube-apiserver
    """
    return promotion.retry(CALL, name)


def start() -> list[str]:
    """
    Start all components on this controller from their live generations, without waiting for them. Returns their names.

    Fails if the pillar is invalid, if an unfinished restore keeps this controller stopped, or if systemd refuses to start a
    component.

    CLI Example:

    .. code-block:: bash

        salt -L controller-1,controller-2,controller-3 k8s_component.start
    """
    return together.start(pillar.valid(CALL)["components"])
