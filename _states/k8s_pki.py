"""
The certificates of a cluster, on the master.
"""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.commands.standalone import Standalone
from k8s_core.master.controllers import certificates, rotation
from k8s_core.master.nodes import manual as worker_steps
from k8s_core.master.nodes import unreached
from k8s_core.master.pki.rotation import Step as Stage
from k8s_core.model.bootstrap import Mark
from k8s_core.model.config.types import Config, Pki
from k8s_core.model.request import Worker
from k8s_core.model.result import Result
from k8s_core.node.generation import keys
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
    Ensure that the CAs, keys and certificates of a cluster exist as declared, and that each minion has its share, no more.

    name
        The directory on the master.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    force
        Renew every leaf certificate now, each with a new key (default False: those that are due).
    exists
        What shows that the cluster is there already, in words that go on after "but", for instance ``kube-apiserver is
        live on controller-1`` (default: nothing does). Then a directory without any CA or key is an error: it was lost.
    dropped
        Encryption keys that the pillar does not name are in use nowhere, so shares lose them (default False).
    mark
        The mark to hand out, which says whether the cluster exists (dict; default: the present one stays).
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
            run.cluster.nodes = {__opts__["id"]: {"keys": keys.in_use(pillar.components(JOB))}}
        return step.attempt(run).as_state(name)


def taken_back(name: str) -> dict[str, Any]:
    """
    Deprecated. Ensure that the master's files are those of before this run, as far as only the pillar asked for others. What it
    asked for is withdrawn. No controller may have begun to run with it.

    name
        The directory on the master.
    """
    with STANDALONE.run({"pki": {"directory": name}}) as run:
        return (run.undo.pop().attempt(run) if run.undo else Result("The pillar had changed none.")).as_state(name)


def rotated(name: str, pki: Pki, authorities: list[str], step: Stage) -> dict[str, Any]:
    """
    Ensure that the rotation of CAs, or of the service-account key, stands at ``step`` or beyond it.

    name
        The directory on the master.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    authorities
        Names of CAs, or ``service-account`` (list).
    step
        ``trust``, ``sign``, ``drop``, or ``end`` when the last one is rolled out.

    Only the master's files change; a rollout after each step brings it to the controllers. What is replaced is kept.

    .. code-block:: yaml

        The next kubernetes CA stands beside the present one:
          k8s_pki.rotated:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
            - authorities: [kubernetes]
            - step: trust
    """
    return STANDALONE.rotation(name, rotation.AdvanceRotation(name, authorities, step), {"pki": pki})


def waiting(name: str, pki: Pki, authorities: list[str], workers: list[str]) -> dict[str, Any]:
    """
    Deprecated. Ensure that a rotation of CAs stays at ``sign``, where both CAs are trusted, until it is run again. Tells who has
    to follow.

    name
        The directory on the master.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    authorities
        Names of CAs (list).
    workers
        Workers (list) that are no minions of this master, which cannot update them.
    """
    return STANDALONE.state(name, unreached.AwaitNodes(name, authorities, workers), {"pki": pki})


def cut_off(name: str, pki: Pki, workers: list[str]) -> dict[str, Any]:
    """
    Deprecated. Tell how workers come back that an exchange of CAs without overlap cut off. Changes nothing.

    name
        A sentence.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    workers
        Workers (list) that are no minions of this master, which cannot update them.
    """
    return STANDALONE.state(name, unreached.ReportCutOff(name, (), workers), {"pki": pki})


def exchanged(name: str, pki: Pki, authorities: list[str]) -> dict[str, Any]:
    """
    Ensure that CAs, or the service-account key, are replaced on the master without overlap: the old ones are not trusted.

    name
        The directory on the master.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    authorities
        Names of CAs, or ``service-account`` (list).

    Only the master's files change. What runs with the old ones has to stop everywhere before anything starts with these;
    ``rotated`` with the step ``end`` says that this is done.

    .. code-block:: yaml

        The kubernetes CA is replaced on the master:
          k8s_pki.exchanged:
            - name: /srv/kubernetes_controller/pki
            - pki: {{ cfg.pki | json }}
            - authorities: [kubernetes]
    """
    return STANDALONE.rotation(name, rotation.ReplaceKeys(name, authorities), {"pki": pki})


def worker(name: str, cfg: Config, address: str, server: str = "") -> dict[str, Any]:
    """
    Deprecated. Ensure that the master has what a machine needs to join as a worker.

    name
        Its name as a node; of a minion its id.
    cfg
        The cluster's resolved configuration.
    address
        IP address of the node.
    server
        URL at which it finds the API servers (default: the one that the operator's kubeconfig has).
    """
    return STANDALONE.state(name, worker_steps.PrepareWorker(name, Worker(name, address, server)), cfg)


def withdrawn(name: str, pki: Pki) -> dict[str, Any]:
    """
    Deprecated. Ensure that the master has no files for a worker, so that renewals and rotations pass it over. They are kept.

    name
        Its name as a node.
    pki
        The key ``pki`` of the cluster's resolved configuration.
    """
    return STANDALONE.state(name, worker_steps.WithdrawWorker(name, name), {"pki": pki})
