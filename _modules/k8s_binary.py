"""Deprecated. This module inspects installed binaries. It keeps callers of release 0.1.0 working."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system import checksums


def checksum(path: str) -> str:
    """Deprecated. Return the SHA-256 of the binary at ``path``."""
    return checksums.checksum(path)
