"""
This module runs a controller's steps before and after a change of Kubernetes' minor release. ``k8s_core.model.upgrade`` describes
the results.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.upgrade import Migration, Usage
from k8s_core.node.cluster import migration
from k8s_core.node.cluster import usage as clients
from k8s_core.system import pillar
from k8s_core.system.loader import JOB


def usage() -> Usage:
    """Internal. Return the deprecated APIs that clients requested from the local API server, and the kubelets' releases."""
    pillar.refresh(JOB)
    return clients.collect(pillar.api_server(JOB))


def migrate(test: bool = True) -> Migration:
    """
    Internal. Migrate all stored objects to their storage version, through the local API server. With ``test``, only list them.
    """
    pillar.refresh(JOB)
    return migration.migrate(pillar.api_server(JOB), test)
