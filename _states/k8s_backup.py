"""Deprecated. These states create and restore backups on the master."""

from dataclasses import replace
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.backup import restoration
from k8s_core.master.backup import steps as backup
from k8s_core.master.backup.restore import AdoptKeys, CheckConfirmation
from k8s_core.master.backup.restore_preview import TrySnapshot, UnpackCertificates
from k8s_core.master.commands.standalone import Standalone
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine.step import Phase
from k8s_core.model.config.parse import clusters
from k8s_core.model.config.types import Config, Pki
from k8s_core.system.loader import __context__, __opts__, __pillar__

STANDALONE = Standalone(__opts__, __context__)


def made(name: str, cfg: Config) -> dict[str, Any]:
    """
    Deprecated. Create a backup on the master, with an etcd snapshot, the master's certificates, the pillar and the releases.

    name
        The directory of the backups.
    cfg
        The cluster's resolved configuration (dict).

    A controller that is down causes a warning. The state fails if the master lacks the keys that the controllers use.
    """
    with STANDALONE.run(cfg) as run:
        run.request = replace(run.request, cluster=__pillar__.get(clusters.CLUSTER))  # selects the pillar to back up
        survey = Survey(required=False).attempt(run)
        return (backup.WriteBackup().attempt(run) if survey.passed else survey).as_state(name)


def unpacked(name: str, pki: Pki) -> dict[str, Any]:
    """
    Deprecated. Ensure that the master has the certificates of a cluster. A new master gets them from a backup.

    name
        Path of the backup, or "" for a restore from another source. In that case, the master must already have the certificates.
    pki
        The key ``pki`` of the cluster's configuration (dict).
    """
    return STANDALONE.state(name, UnpackCertificates(name, name), {"pki": pki})


def tried(name: str, cfg: Config, source: dict[str, str]) -> dict[str, Any]:
    """
    Deprecated. Copy a snapshot to all controllers, and test it on one of them. The running cluster is not changed.

    name
        The ID of the state; only for display.
    cfg
        The cluster's resolved configuration (dict).
    source
        ``file``, ``from`` or ``former``, as for ``salt-run k8s_rollout.restore``.
    """
    return STANDALONE.state(name, TrySnapshot(name, source), cfg)


def restored(name: str, cfg: Config, source: dict[str, str]) -> dict[str, Any]:
    """
    Deprecated. Restore all etcd members from a snapshot that ``tried`` has tested. Their current data is moved aside.

    name
        The confirmation token that ``tried`` printed.
    cfg, source
        See ``tried``.

    Applied again, it resumes where it was interrupted, or does nothing if it has finished.
    """
    steps = Phase(name, lambda run: restoration.exchange(run, name, [AdoptKeys(name, name)]))
    return STANDALONE.states(name, [CheckConfirmation(name, name, source, repeatable=True), steps], cfg)
