"""
What a rollout does for the workers that joined by ``k8s_rollout.worker``.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import kubelets, minions
from k8s_core.master.pki import workers
from k8s_core.model import messages
from k8s_core.model.config.rows import Config
from k8s_core.system.loader import __context__, __opts__

SOME = 10  # names of workers in a sentence


def renewed(name: str, cfg: Config) -> dict[str, Any]:
    """
    Ensure that kubelets serve the certificates that the master has for them. No kubelet restarts.

    name
        A sentence.
    cfg
        The cluster's configuration.

    Workers that are minions get their certificate. A warning names all others that need one, and those that did not answer. No
    worker makes a rollout fail.

    .. code-block:: yaml

        Workers serve their present certificates:
          k8s_workers.renewed:
            - cfg: {{ cfg | json }}
    """
    names, test = [*workers.addresses(cfg["pki"])], __opts__["test"]
    former, silent = kubelets.survey(cfg, names, __context__.get("k8s_pki_to_come", ()))
    reached = [one for one in minions.workers(cfg, ["kubernetes"]) if one in former] if former else []
    if reached and not test:
        reached = kubelets.deliver(cfg, reached)
    warnings = []
    if left := [one for one in former if one not in reached]:
        warnings.append(
            f"Workers with a former certificate: {messages.some(left, SOME)}. When it ends, `kubectl logs` fails there.\n"
            f"As root on this master:\n{workers.renewal_by_hand(cfg['pki'], left)}"
        )
    if silent:
        warnings.append(
            f"The kubelet of {messages.some(silent, SOME)} did not answer, so its certificate is not known. If the worker is "
            'gone, see docs/workers.md, "Remove a worker".'
        )
    got = f"{messages.some(reached, SOME)} {'would get' if test else 'got'} a renewed certificate."
    return {
        "name": name,
        "result": None if test and reached else True,
        "changes": {one: {"old": "former certificate", "new": "renewed certificate"} for one in reached},
        "comment": got if reached else f"{len(names) - len(left) - len(silent)} of {len(names)} need no new certificate.",
        **({"warnings": warnings} if warnings else {}),
    }
