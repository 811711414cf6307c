"""Deprecated. This state records the cluster's identity on the master."""

from typing import Any

import k8s_core

k8s_core.renew(__file__)
from k8s_core.master.commands.standalone import Standalone
from k8s_core.master.controllers.steps import RecordCluster
from k8s_core.model.config.types import Config
from k8s_core.system.loader import __context__, __opts__

STANDALONE = Standalone(__opts__, __context__)


def known(name: str, cfg: Config, changed: bool = False) -> dict[str, Any]:
    """
    Deprecated. Ensure that the master has and delivers the cluster mark, which records the cluster's identity and members.

    name
        The directory of certificates on the master.
    cfg
        The cluster's resolved configuration (dict).
    changed
        Whether this run has changed members of etcd, which may have other ids now (default False).

    The cluster mark keeps controllers from bootstrapping an empty cluster in place of this one. The state gets the facts from the
    controllers, and leaves a complete cluster mark unchanged.
    """
    return STANDALONE.state(name, RecordCluster(members_changed=changed), cfg)
