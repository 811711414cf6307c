"""This state runs HAProxy and keepalived for the shared address. The steps are in ``k8s_core.machine.rollout.balancer``."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.rollout import balancer
from k8s_core.model.config.types import Component
from k8s_core.model.util import messages
from k8s_core.system.loader import JOB, Outcome, state


@state("endpoint")
def running(name: str, api: Component, words: dict[str, Any]) -> Outcome:
    """
    Ensure that HAProxy and keepalived run the generation that the pillar declares.

    name
        The ID of the state; not used.
    api
        The entry of kube-apiserver in the configuration's ``components``.
    words
        The values (dict) for the templates in ``files/endpoint``.

    Each program validates its new configuration first, and then reloads it under the restart lock. A changed unit needs a
    restart. A generation that fails its gate is rolled back, and is not tried again until ``k8s_component.retry endpoint``.

    .. code-block:: yaml

        HAProxy and keepalived run as declared:
          k8s_endpoint.running:
            - api: {{ cfg.components["kube-apiserver"] | json }}
            - words: {{ words | json }}
    """
    wanted = balancer.contents(api, words)
    if not (changes := balancer.compare(api, wanted)):
        return {"comment": "HAProxy and keepalived run as declared."}
    if paths := balancer.kept_edits(api):
        message = f"HAProxy and keepalived are not changed: {messages.edited(paths)}"
        return {"comment": message, "warnings": [message], "edited": paths}
    balancer.refuse(api, wanted, JOB.test)
    how = changes.get("process", "only its files")
    if JOB.test:
        return {"changes": changes, "comment": f"The endpoint would change: {how}."}
    return {"changes": changes, "comment": f"The endpoint changed ({how}) and serves: {balancer.change(api, wanted)}"}
