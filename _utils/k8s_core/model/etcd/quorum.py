"""etcd's quorum."""


def quorum(voters: int) -> int:
    """Return how many of so many voting members must agree."""
    return voters // 2 + 1
