"""This module checks whether this machine's copy of the formula is current."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system import salt_minion, synced
from k8s_core.system.loader import __context__, __opts__, __pillar__

CURRENT = "k8s_synced_current"  # only "current" is cached, because a cached "stale" would outlive a sync


def stale(saltenv: str = "base") -> bool:
    """
    Return whether this machine's copy of the formula's modules differs from the one on Salt's file server. Each of the formula's
    state files checks this first.

    saltenv
        Salt environment to compare with (default ``base``).

    CLI Example:

    .. code-block:: bash

        salt -L controller-1,controller-2,controller-3 k8s_formula.stale
    """
    __context__[salt_minion.SLS_SALTENV] = saltenv
    if __pillar__.get(synced.COMPARED) or __context__.get(CURRENT) == saltenv:
        return False
    if synced.is_stale(__opts__, saltenv):
        return True
    __context__[CURRENT] = saltenv
    return False
