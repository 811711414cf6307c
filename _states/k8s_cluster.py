"""
What the master knows of the cluster as a whole.
"""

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
    Deprecated. Ensure that the master knows, and hands out, that the cluster exists, its members, and whose data it has.

    name
        The directory of certificates on the master.
    cfg
        The cluster's resolved configuration (dict).
    changed
        Whether this run has changed members of etcd, which may have other ids now (default False).

    With that mark no controller ever bootstraps an empty cluster in the place of this one. The controllers are asked; a mark
    that says all is left as it is.
    """
    return STANDALONE.state(name, RecordCluster(members_changed=changed), cfg)
