"""This module computes etcd's quorum."""


def quorum(voters: int) -> int:
    """Return how many members must agree in a cluster with this number of voting members."""
    return voters // 2 + 1
