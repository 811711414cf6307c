"""List the pods that may still depend on an old key or CA."""

import time
from collections.abc import Mapping
from typing import Any

from k8s_core.machine.clients import apiserver
from k8s_core.machine.cluster import nodes
from k8s_core.model.checks import pods
from k8s_core.model.config.types import Instance
from k8s_core.model.util import clock


def survey(api: Instance, signed: Mapping[str, str | None]) -> dict[str, Any]:
    """
    Return ``dependents``, and the ``now`` of this controller, whose clock is in the timestamps of pods. Raises FormulaError.

    ``signed`` has for each rotation since when all controllers sign with the new CA or key; None for "since now".
    """
    now = clock.timestamp(time.time())
    with apiserver.Client(api, quote=False) as client:
        secrets = client.items("/api/v1/secrets", "type=kubernetes.io/service-account-token", accept=apiserver.HEADS)
        running = client.items("/api/v1/pods", "status.phase!=Succeeded,status.phase!=Failed,spec.nodeName!=")
        # The pods of a machine that is off cannot be restarted. They start with the current CA and tokens when it returns.
        down = {name for name, node in nodes.listed(api).items() if not node["reports"]}
        running = (pod for pod in running if pod["spec"]["nodeName"] not in down)
        signed_since = {name: since or now for name, since in signed.items()}
        return {"now": now, "dependents": pods.dependents(running, secrets, signed_since, now)}
