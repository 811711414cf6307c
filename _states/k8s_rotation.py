"""
Steps of a rotation that depend on the cluster, on the master.
"""

from typing import Any

from salt.exceptions import CommandExecutionError

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master import rotating
from k8s_core.master.pki import rotation
from k8s_core.model.config.rows import Config, Pki
from k8s_core.system.loader import __opts__

OVERRIDE = "To drop it now, and cut off the pods that depend on it, add ignore_pods=True (with state.orchestrate, to its pillar)."


def rewound(name: str, pki: Pki, step: str, former: str) -> dict[str, Any]:
    """
    Ensure that the master's files of a rotation are not beyond the step that the controllers have yet to complete.

    name
        Of the CA, or ``service-account``.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    step
        ``trust`` or ``sign``.
    former
        Path of the certificate or public key that the rotation replaces. Its private key is taken from ``kept/``.

    .. code-block:: yaml

        The rotation of front-proxy is where the controllers are:
          k8s_rotation.rewound:
            - name: front-proxy
            - pki: {{ cfg.pki | json }}
            - step: trust
            - former: /srv/kubernetes_controller/pki/authorities/front-proxy-ca.former.crt
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": f"The rotation of {name} is not beyond {step}."}
    try:
        present = rotation.signing(pki["directory"]).get(name, step)
        if present == step:
            return ret
        if not __opts__["test"]:
            rotation.rewind(pki, name, step, former)
    except (CommandExecutionError, OSError) as exc:
        return ret | {"result": False, "comment": str(exc)}
    return ret | {
        "result": None if __opts__["test"] else True,
        "changes": {name: {"old": present, "new": step}},
        "comment": f"The controllers have not completed {step}, so the rotation of {name} continues from there.",
    }


def pods_followed(name: str, cfg: Config, authorities: list[str], pause: bool = True) -> dict[str, Any]:
    """
    Ensure that no running pod depends on the former cluster CA or service-account key. It follows the rollout of ``sign``.

    name
        A sentence.
    cfg
        The cluster's resolved configuration.
    authorities
        The CAs that are rotated, or ``service-account`` (list).
    pause
        True (default): fail while a pod does, so that the rotation stays at ``sign``. False: only warn.

    .. code-block:: yaml

        No pod depends on the former key:
          k8s_rotation.pods_followed:
            - cfg: {{ cfg | json }}
            - authorities: [service-account]
    """
    ret = {"name": name, "result": True, "changes": {}, "comment": "No running pod does."}
    test = __opts__["test"]
    try:
        names = rotating.concerning_pods(authorities, rotation.signing(cfg["pki"]["directory"]))
        advice = "\n".join(rotating.pod_advice(cfg, names, test) if names else [])
    except (CommandExecutionError, OSError) as exc:
        if test or not pause:
            return ret | {"comment": "Not known.", "warnings": [str(exc)]}
        return ret | {"result": False, "comment": f"{exc} So the former CA or key stays valid. {OVERRIDE}"}
    if not advice:
        return ret
    if test or not pause:
        return ret | {"comment": "Some do.", "warnings": [f"Before the rotation goes beyond sign:\n{advice}"]}
    comment = "Running pods still depend on the former CA or key. Both are valid for as long as the rotation stays at sign."
    comment += f"\n{advice}\nThen run the same command again. {OVERRIDE}"
    return ret | {"result": False, "comment": comment, "halt": "paused"}
