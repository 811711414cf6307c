"""
The formula's own files on this machine.
"""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.system import synced


def stale(saltenv: str = "base") -> bool:
    """
    Return whether the formula's modules here differ from those on the file server. Every SLS of the formula asks this first.

    saltenv
        The environment to compare with (default ``base``).

    CLI Example:

    .. code-block:: bash

        salt 'controller-*' k8s_formula.stale
    """
    return synced.is_stale(saltenv)
