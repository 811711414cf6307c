"""
This module runs a controller's steps before and after a change of Kubernetes' minor release. ``model.checks.upgrade`` describes
the results.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.cluster import migration
from k8s_core.machine.cluster import usage as clients
from k8s_core.model.checks.upgrade import ApiUsage, Migration
from k8s_core.system import pillar, salt_minion
from k8s_core.system.loader import CALL


def usage() -> ApiUsage:
    """Internal. Return the deprecated APIs that clients requested from the local API server, and the kubelets' releases."""
    salt_minion.refresh(CALL)
    return clients.collect(pillar.api_server(CALL))


def migrate(test: bool = True) -> Migration:
    """
    Internal. Migrate all stored objects to their storage version, through the local API server. With ``test``, only list them.
    """
    salt_minion.refresh(CALL)
    return migration.migrate(pillar.api_server(CALL), test)
