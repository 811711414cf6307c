"""This module handles paths as text, without touching the file system."""


def holds(path: str, other: str) -> bool:
    """Tell whether ``other`` is ``path`` or lies below it. Both must be absolute and normalized, but need not exist."""
    return other == path or other.startswith(f"{path}/")


def lineage(path: str) -> list[str]:
    """Return a normalized absolute path and all its parent directories, except the root."""
    parts = path.split("/")
    return ["/".join(parts[:length]) for length in range(len(parts), 1, -1)]
