"""
Run the components of the control plane from generations. The steps are in ``k8s_core.node.rollout.promotion``.
"""

from typing import Any

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.config.types import Component
from k8s_core.node.generation import difference
from k8s_core.node.operations import departure
from k8s_core.node.rollout import promotion, together
from k8s_core.system.loader import __opts__


def running(name: str, component: Component) -> dict[str, Any]:
    """
    Ensure that a component runs the generation that the pillar declares, and serves.

    name
        The component, for instance ``kube-scheduler``; also the name of its systemd unit.
    component
        Its row of the configuration's ``components``: references only, no secrets.

    A declared generation that differs from the live one is written beside it, rehearsed if it has not passed yet, promoted by
    one rename under the restart lock, and taken up by a reload if the component can reload it, otherwise by a restart. If it does
    not pass its gate, the good one is put back and proven. A generation that failed by its own fault is not tried again until
    ``k8s_component.retry``. With ``rollout:mode: manual`` nothing is promoted.

    .. code-block:: yaml

        kube-scheduler runs as declared:
          k8s_component.running:
            - name: kube-scheduler
            - component: {{ cfg.components["kube-scheduler"] | json }}
    """
    return {"name": name, "result": True, "changes": {}, "comment": "", **promotion.run(component, __opts__["test"])}


def switched(name: str, component: Component) -> dict[str, Any]:
    """
    Ensure that the declared generation of a component is live. If another one was live, the component is stopped and stays
    stopped.

    name
        The component, for instance ``kube-scheduler``.
    component
        Its row of the configuration's ``components``.

    For a change that all controllers have to make together. When all stand still ``k8s_component.start`` starts them, and
    ``running`` asks whether they serve.

    .. code-block:: yaml

        kube-scheduler is stopped with its next generation:
          k8s_component.switched:
            - name: kube-scheduler
            - component: {{ cfg.components["kube-scheduler"] | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": f"{name} has its declared generation."}
    try:
        changes = difference.differences(component)
        if not changes:
            return ret
        if not __opts__["test"]:
            together.stop_and_promote(component)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": f"{name}: {exc}"}
    done = "would stop" if __opts__["test"] else "is stopped"
    return ret | {"result": None if __opts__["test"] else True, "changes": changes, "comment": f"{name} {done}."}


def removed(name: str, component: Component) -> dict[str, Any]:
    """
    Ensure that a component is stopped, and that everything the formula made of it is removed.

    name
        The component, for instance ``kube-scheduler``.
    component
        Its row of the configuration's ``components``.

    Its generations, with their keys, and the data of etcd are moved aside, or deleted with ``rollout:delete_data: true``. A
    component that the formula did not start is left alone.

    .. code-block:: yaml

        kube-scheduler is off this node:
          k8s_component.removed:
            - name: kube-scheduler
            - component: {{ cfg.components["kube-scheduler"] | json }}
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": f"Nothing of {name} is here."}
    changes = departure.left(component)
    if not changes:
        return ret
    if __opts__["test"]:
        return ret | {"result": None, "changes": changes, "comment": f"{name} would be stopped and removed."}
    try:
        moved = departure.remove(component)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": f"{name}: {exc}"}
    kept = f" Its files are in {', '.join(moved)}." if moved else ""
    return ret | {"changes": changes, "comment": f"{name} was stopped and removed.{kept}"}
