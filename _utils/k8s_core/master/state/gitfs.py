"""Reads from a master's settings where gitfs gets the formula."""

from collections.abc import Mapping
from typing import Any, NamedTuple


class GitSource(NamedTuple):
    url: str
    ref: str


def source(settings: Mapping[str, Any]) -> GitSource | None:
    """Return the last remote that is held at one ref, as the formula's is. tools/configure-master appends it to the others."""
    remotes = [entry for entry in settings.get("gitfs_remotes") or () if isinstance(entry, Mapping)]
    for url, options in reversed([item for remote in remotes for item in remote.items()]):
        environments = _merged(_merged(options).get("saltenv"))
        refs = [_merged(options).get("base"), *(_merged(entries).get("ref") for entries in environments.values())]
        if ref := next(filter(None, refs), None):
            return GitSource(str(url), str(ref))
    return None


def _merged(entries: object) -> dict[str, Any]:
    """Return as one dictionary what Salt writes as a list of dictionaries."""
    listed = entries if isinstance(entries, list) else []
    return {key: value for entry in listed if isinstance(entry, Mapping) for key, value in entry.items()}
