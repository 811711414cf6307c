"""This state manages a cluster's CAs, keys and certificates where no command of the master does."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.generation import keys
from k8s_core.master.commands import standalone
from k8s_core.master.controllers import certificates
from k8s_core.model.config.types import Pki
from k8s_core.model.etcd.bootstrap import Mark
from k8s_core.system import pillar
from k8s_core.system.loader import JOB, __opts__


def managed(
    name: str,
    pki: Pki,
    force: bool = False,
    exists: str = "",
    dropped: bool = False,
    mark: Mark | None = None,
    masterless: bool = False,
) -> dict[str, Any]:
    """
    Ensure that a cluster's CAs, keys and certificates exist as declared, and that each host directory has exactly the files that
    its minion needs.

    name
        The master's ``pki:directory``.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    force
        Renew every leaf certificate now, each with a new key (default False: those that are due).
    exists
        Evidence that the cluster already exists, worded to follow "but" in an error, such as
        ``kube-apiserver is live on controller-1`` (default: none). With evidence, a directory without any CA or key is an error,
        because its content was lost.
    dropped
        True: no controller uses the encryption keys that the pillar no longer names, so remove them from the host directories
        (default False).
    mark
        The cluster mark to deliver, which says whether the cluster exists (dict; default: keep the current one).
    masterless
        This machine is a controller that makes its own certificates (default False).

    With ``masterless``, no key is generated under a name that this controller uses.

    .. code-block:: yaml

        The certificates of the cluster are as declared:
          k8s_pki.managed:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
    """
    step = certificates.IssueCertificates(force=force, dropped=dropped, provisional=True, existence=(exists, mark))
    with standalone.run(__opts__, {"pki": pki}) as run:
        if masterless:
            run.cluster.controllers = {__opts__["id"]: {"keys": keys.in_use(pillar.components(JOB))}}
        return step.attempt(run).as_state(name)
