"""
Resource patterns of an encryption configuration. Aliases that keep callers of release 0.1.0 working.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.encryption import configuration


def covers(pattern: str, resource: str) -> bool:
    """
    Tell whether ``pattern``, such as ``*.apps``, matches ``resource``.

    CLI Example:

    .. code-block:: bash

        salt 'controller-1' k8s_overlap.covers '*.apps' deployments.apps
    """
    return configuration.covers(pattern, resource)
