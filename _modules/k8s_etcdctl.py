"""Deprecated. This module queries this controller's etcd member. It keeps callers of release 0.1.0 working."""

import k8s_core

k8s_core.renew(__file__)
from k8s_core.machine.compat import functions
from k8s_core.system.loader import JOB


def leads() -> bool:
    """Deprecated. Tell whether this controller's etcd member is the leader; False if that is unknown."""
    return functions.is_etcd_leader(JOB)
