"""
What an operator may tell a component.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.component import process
from k8s_core.config import pillar
from k8s_core.rollout import together


def retry(name: str) -> list[str]:
    """
    Let the next run try a generation of the component ``name`` again that failed its gate. Returns their digests.

    name
        The component, which is also the name of its unit; or ``endpoint`` for HAProxy and keepalived.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_component.retry kube-apiserver
    """
    return process.retry(name)


def start() -> list[str]:
    """
    Start all components of this controller from their live generations, and wait for none. Returns their names.

    Raises CommandExecutionError if the pillar is not in order, or if systemd refuses to start one of them.

    CLI Example:

    .. code-block:: bash

        salt 'controller-*' k8s_component.start
    """
    return together.start(pillar.valid()["components"])
