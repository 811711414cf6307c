"""
Backups on the master, and the way back from one.
"""

from dataclasses import replace
from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.backup import steps as backup
from k8s_core.master.backup.restore import AdoptKeys, CheckConfirmation
from k8s_core.master.backup.restore_preview import TrySnapshot, UnpackCertificates
from k8s_core.master.commands.standalone import Standalone
from k8s_core.master.controllers.steps import Survey
from k8s_core.master.engine.step import Plan
from k8s_core.master.workflows import restore
from k8s_core.model.config import clusters
from k8s_core.model.config.types import Config, Pki
from k8s_core.system.loader import __context__, __opts__, __pillar__

STANDALONE = Standalone(__opts__, __context__)


def made(name: str, cfg: Config) -> dict[str, Any]:
    """
    Deprecated. Ensure that a new set is on the master: a snapshot of etcd, the master's certificates, the pillar, the releases.

    name
        The directory of sets.
    cfg
        The cluster's resolved configuration (dict).

    Controllers that are down are a warning. It fails if the master does not have the keys that the controllers use.
    """
    with STANDALONE.run(cfg) as run:
        run.request = replace(run.request, cluster=__pillar__.get(clusters.CLUSTER))  # whose pillar goes into the set
        survey = Survey(required=False).attempt(run)
        return (backup.WriteBackup().attempt(run) if survey.passed else survey).as_state(name)


def unpacked(name: str, pki: Pki) -> dict[str, Any]:
    """
    Deprecated. Ensure that the master has the certificates of a cluster. A new master gets those of a set.

    name
        Path of the set; "" if something else is to be restored, for which the master has to have certificates already.
    pki
        The key ``pki`` of the cluster's configuration (dict).
    """
    return STANDALONE.state(name, UnpackCertificates(name, name), {"pki": pki})


def tried(name: str, cfg: Config, source: dict[str, str]) -> dict[str, Any]:
    """
    Deprecated. Ensure that all controllers have a snapshot and that one of them has tried it. What serves is not touched.

    name
        A sentence.
    cfg
        The cluster's resolved configuration (dict).
    source
        ``file``, ``from`` or ``former``, as for ``salt-run k8s_rollout.restore``.
    """
    return STANDALONE.state(name, TrySnapshot(name, source), cfg)


def restored(name: str, cfg: Config, source: dict[str, str]) -> dict[str, Any]:
    """
    Deprecated. Ensure that all members of etcd have the data of a snapshot that was tried; the present ones are moved aside.

    name
        What the operator confirms: the name that ``tried`` gave.
    cfg, source
        See ``tried``.

    Applied again, it resumes where it was interrupted, or does nothing if it has finished.
    """
    steps = Plan(name, lambda run: restore.exchange(run, name, [AdoptKeys(name, name)]))
    return STANDALONE.states(name, [CheckConfirmation(name, name, source, repeatable=True), steps], cfg)
