"""Deprecated. This module inspects the master's certificates. It keeps callers of release 0.1.0 working."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system.pki import issue


def has_ended(path: str) -> bool:
    """Deprecated. Tell whether the certificate at ``path`` has expired."""
    return issue.has_expired(path)
