"""
Deprecated. This module matches the resource patterns of an encryption configuration. It keeps callers of release 0.1.0 working.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.model.keys import configuration


def covers(pattern: str, resource: str) -> bool:
    """Deprecated. Tell whether ``pattern``, such as ``*.apps``, matches ``resource``."""
    return configuration.covers(pattern, resource)
