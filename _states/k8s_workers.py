"""Deprecated. This state renews the certificates of workers that were set up with ``k8s_rollout.worker``."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.commands.standalone import Standalone
from k8s_core.master.nodes.manual import RenewWorkers
from k8s_core.model.config.types import Config
from k8s_core.system.loader import __context__, __opts__

STANDALONE = Standalone(__opts__, __context__)


def renewed(name: str, cfg: Config) -> dict[str, Any]:
    """
    Deprecated. Ensure that kubelets serve the certificates that the master has for them. No kubelet restarts.

    name
        The ID of the state; only for display.
    cfg
        The cluster's configuration.

    Workers that are minions receive their certificate. A warning names the other workers that need one, and the minions that did
    not respond. A worker never makes this state fail.
    """
    return STANDALONE.state(name, RenewWorkers(), cfg)
