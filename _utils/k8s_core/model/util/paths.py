"""This module handles paths as text, without touching the file system."""

import re

# System directories, which no component may own.
SHARED = re.compile(
    r"/(bin|boot|dev|etc|home|lib|lib64|media|mnt|opt|proc|root|run|sbin|srv|sys|tmp|usr|var)?"
    r"|/usr/local|/var/(cache|lib|log|spool|tmp)"
)


def holds(path: str, other: str) -> bool:
    """Tell whether ``other`` is ``path`` or lies below it. Both must be absolute and normalized, but need not exist."""
    return other == path or other.startswith(f"{path}/")


def lineage(path: str) -> list[str]:
    """Return a normalized absolute path and all its parent directories, except the root."""
    parts = path.split("/")
    return ["/".join(parts[:length]) for length in range(len(parts), 1, -1)]
