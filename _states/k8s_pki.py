"""These states manage a cluster's CAs, keys and certificates on the master."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.generation import keys
from k8s_core.master.commands.standalone import Standalone
from k8s_core.master.controllers import certificates, rotation
from k8s_core.master.nodes import manual as worker_steps
from k8s_core.master.nodes import unreached
from k8s_core.master.pki.rotation import RotationStage
from k8s_core.model.config.types import Config, Pki
from k8s_core.model.etcd.bootstrap import Mark
from k8s_core.model.runs.request import WorkerArguments
from k8s_core.model.runs.result import Result
from k8s_core.system import pillar
from k8s_core.system.loader import JOB, __context__, __opts__

STANDALONE = Standalone(__opts__, __context__)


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

    No key is generated under a name that controllers use, as they reported to ``k8s_controllers.agreed`` earlier in the run.

    .. code-block:: yaml

        The certificates of the cluster are as declared:
          k8s_pki.managed:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
    """
    step = certificates.IssueCertificates(force=force, dropped=dropped, provisional=True, existence=(exists, mark))
    with STANDALONE.run({"pki": pki}) as run:
        run.undo.clear()
        if masterless:
            run.cluster.controllers = {__opts__["id"]: {"keys": keys.in_use(pillar.components(JOB))}}
        return step.attempt(run).as_state(name)


def rotated(name: str, pki: Pki, authorities: list[str], step: RotationStage) -> dict[str, Any]:
    """
    Ensure that the rotation of CAs, or of the service-account key, has reached at least the stage ``step``.

    name
        The master's ``pki:directory``.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    authorities
        Names of CAs, or ``service-account`` (list).
    step
        ``trust``, ``sign``, ``drop``, or ``end`` when the last one is rolled out.

    Only the master's files change, so roll out after each stage. Replaced files are archived.

    .. code-block:: yaml

        The next kubernetes CA stands beside the present one:
          k8s_pki.rotated:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
            - authorities: [kubernetes]
            - step: trust
    """
    return STANDALONE.rotation(name, rotation.AdvanceRotation(name, authorities, step), {"pki": pki})


def exchanged(name: str, pki: Pki, authorities: list[str]) -> dict[str, Any]:
    """
    Ensure that CAs, or the service-account key, are replaced on the master without overlap: the old ones are not trusted.

    name
        The master's ``pki:directory``.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    authorities
        Names of CAs, or ``service-account`` (list).

    Only the master's files change. All components that use the old keys must stop before any starts with the new keys.
    Afterwards, apply ``rotated`` with the step ``end``.

    .. code-block:: yaml

        The kubernetes CA is replaced on the master:
          k8s_pki.exchanged:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
            - authorities: [kubernetes]
    """
    return STANDALONE.rotation(name, rotation.ReplaceKeys(name, authorities), {"pki": pki})


def taken_back(name: str) -> dict[str, Any]:
    """
    Deprecated. Undo the changes that this run made to the master's files only because the pillar had changed. Use this only if no
    controller has started to use the new files.

    name
        The master's ``pki:directory``.
    """
    with STANDALONE.run({"pki": {"directory": name}}) as run:
        return (run.undo.pop().attempt(run) if run.undo else Result("The pillar had changed no certificate or key.")).as_state(
            name
        )


def waiting(name: str, pki: Pki, authorities: list[str], workers: list[str]) -> dict[str, Any]:
    """
    Deprecated. Pause a CA rotation at ``sign``, where both CAs are trusted, and list the workers that need an update by hand.

    name
        The master's ``pki:directory``.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    authorities
        Names of CAs (list).
    workers
        Workers (list) that the master cannot update, because they are not its minions.
    """
    return STANDALONE.state(name, unreached.AwaitNodes(name, authorities, workers), {"pki": pki})


def cut_off(name: str, pki: Pki, workers: list[str]) -> dict[str, Any]:
    """
    Deprecated. Report how to reconnect the workers that a CA rotation without overlap has cut off. Changes nothing.

    name
        The ID of the state; only for display.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    workers
        Workers (list) that the master cannot update, because they are not its minions.
    """
    return STANDALONE.state(name, unreached.ReportCutOff(name, (), workers), {"pki": pki})


def worker(name: str, cfg: Config, address: str, server: str = "") -> dict[str, Any]:
    """
    Deprecated. Ensure that the master has what a machine needs to join as a worker.

    name
        The worker's Node name. For a minion, use its minion ID.
    cfg
        The cluster's resolved configuration.
    address
        IP address of the node.
    server
        URL at which it finds the API servers (default: the one that the operator's kubeconfig has).
    """
    return STANDALONE.state(name, worker_steps.PrepareWorker(name, WorkerArguments(name, address, server)), cfg)


def withdrawn(name: str, pki: Pki) -> dict[str, Any]:
    """
    Deprecated. Archive a worker's files on the master, so that renewals and rotations skip the worker.

    name
        The worker's Node name.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    """
    return STANDALONE.state(name, worker_steps.WithdrawWorker(name, name), {"pki": pki})
