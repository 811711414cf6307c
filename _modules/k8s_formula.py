"""
The formula's own files on this machine.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system import pillar, synced
from k8s_core.system.loader import __context__, __opts__, __pillar__

CURRENT = "k8s_synced_current"  # only this result is kept: the context outlives a sync


def stale(saltenv: str = "base") -> bool:
    """
    Return whether this machine's copy of the formula's modules differs from the file server's. Every SLS checks this first.

    saltenv
        Salt environment to compare with (default ``base``).

    CLI Example:

    .. code-block:: bash

        salt 'controller-*' k8s_formula.stale
    """
    __context__[pillar.SLS_SALTENV] = saltenv
    if __pillar__.get(synced.COMPARED) or __context__.get(CURRENT) == saltenv:
        return False
    if synced.is_stale(__opts__, saltenv):
        return True
    __context__[CURRENT] = saltenv
    return False
