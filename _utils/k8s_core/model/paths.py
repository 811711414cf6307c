"""Paths as text: nothing here touches the file system."""


def holds(path: str, other: str) -> bool:
    """
    Tell whether a path is another one or lies above it.

    path, other
        Absolute paths in their plain form; nothing need be there.
    """
    return other == path or other.startswith(f"{path}/")


def lineage(path: str) -> list[str]:
    """Return an absolute path in its plain form, and those above it but the root."""
    parts = path.split("/")
    return ["/".join(parts[:length]) for length in range(len(parts), 1, -1)]
