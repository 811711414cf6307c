"""This module reports the health of this controller's components."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.errors import ConfigError
from k8s_core.machine.report import controller_metrics, health
from k8s_core.system import files, pillar
from k8s_core.system.loader import CALL, __context__, __opts__


def status() -> dict[str, Any]:
    """
    Return a health table for this controller. It shows each component's own health check, queried at the address that the
    component binds to, and anything that would break the component at its next restart. It also lists certificates that expire
    within ``pki:days_warning`` days (short-lived ones only in the last sixth of their lifetime). Each failing check gives the
    cause and the command to run next.

    The return code is non-zero if anything is unhealthy. Use this instead of ``kubectl get componentstatuses``, which queries
    127.0.0.1 regardless of the components' flags.

    This function is safe to run on a schedule, because it does not scan an etcd that holds more than 16 MiB.
    ``salt-run k8s_rollout.repair`` scans an etcd of any size.

    CLI Example:

    .. code-block:: bash

        salt -L controller-1,controller-2,controller-3 k8s_health.status
    """
    try:
        results = health.run(pillar.valid(CALL, fresh=True))
    except ConfigError as exc:
        __context__["retcode"] = 1
        return {"pillar": exc.errors}
    __context__["retcode"] = int(not all(check.ok for check in results.values()))
    return {
        name: f"NOT OK  {check.finding.explain(__opts__['id'], check.message)}" if check.finding else f"ok  {check.message}"
        for name, check in results.items()
    }


def metrics(path: str | None = None) -> str:
    """
    Return this controller's health as Prometheus metrics, or write them to a file.

    path
        Absolute path of a ``.prom`` file in the node exporter's textfile collector directory (default: return the metrics).

    docs/monitoring.md lists the metrics and shows how to schedule this function.

    CLI Example:

    .. code-block:: bash

        salt-call k8s_health.metrics
        salt-call k8s_health.metrics /var/lib/prometheus/node-exporter/kubernetes_controller.prom
    """
    text = controller_metrics.text(CALL)
    __context__["retcode"] = 0  # collecting the metrics succeeded, even if they show a problem
    if path is None:
        return text
    files.write(path, text, mode="0644")
    return path
