"""This module retries and starts the components of this controller."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.clients import progress
from k8s_core.machine.compat import functions
from k8s_core.machine.etcd import hold
from k8s_core.machine.rollout import promotion, together
from k8s_core.system import pillar, processes
from k8s_core.system.loader import JOB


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
    return promotion.retry(JOB, name)


def start() -> list[str]:
    """
    Start all components on this controller from their live generations, without waiting for them. Returns their names.

    Fails if the pillar is invalid, if an unfinished restore keeps this controller stopped, or if systemd refuses to start a
    component.

    CLI Example:

    .. code-block:: bash

        salt 'controller-*' k8s_component.start
    """
    return together.start(pillar.valid(JOB)["components"])


# Aliases that keep callers of release 0.1.0 working.


def process(name: str) -> dict[str, Any]:
    """
    Deprecated. Return what systemd knows of the unit ``name``: state, substate, pid, started, restarts, binary, unit, enabled.
    """
    return functions.process(name)


def listener(port: int, address: str | None = None) -> dict[str, Any] | None:
    """
    Deprecated. Return pid and binary of the process that listens on the TCP ``port`` of ``address`` (default: any), or None.
    """
    holder = processes.listener(port, address)
    return holder._asdict() if holder else None


def restart(name: str) -> bool:
    """
    Deprecated. Restart the unit ``name`` at once. Unlike a rollout, this takes no lock and checks neither quorum nor health.
    Raises FormulaError if a restore holds this controller.
    """
    if name in (components := pillar.components(JOB)):
        hold.refuse_if_held(components)
    processes.restart(name)
    return True


def tell(name: str, step: str, said: str, **facts: Any) -> bool:
    """
    Deprecated. Send the master a progress event: the message ``said`` on ``step`` of component ``name``, and other ``facts``.
    """
    return progress.tell(JOB, name, step, said, **functions.own_keywords(facts))


def complaint(name: str, since: float | None = None) -> str:
    """
    Deprecated. Return the last error in the journal of unit ``name`` after ``since`` (seconds of the monotonic clock), or "".
    """
    return processes.complaint(name, since)
