"""This module decides whether the operator has corrected the SLS of a reboot since a machine got them."""

from collections.abc import Mapping
from typing import NamedTuple, TypedDict


class Fingerprint(TypedDict):
    """Holds digests of what the operator's SLS are made of on one machine, and of what they mean there."""

    files: dict[str, str]  # by URL: the SLS, what they include and import, and their sources. "" for a file that is gone
    listing: str  # of the names of all files that the master serves
    pillar: str  # without the formula's own keys
    states: str  # as rendered, with their sources; "" if the SLS do not render


class Comparison(NamedTuple):
    """Sorts the machines that an earlier run has patched. The others have the SLS as they are now."""

    outdated: set[str]  # they have an older version
    unknown: set[str]


def is_corrected(earlier: Fingerprint, present: Fingerprint) -> bool:
    """
    Tell whether somebody has edited the SLS in a way that matters to a machine.

    It takes both an edit and other states. Jinja may render differently each time, or once the machine has its new kernel. And an
    edit may concern only a comment, or other machines.
    """
    has_edited_file = any(present["files"].get(url) != digest for url, digest in earlier["files"].items())
    has_new_file = present["listing"] != earlier["listing"] and not present["files"].keys() <= earlier["files"].keys()
    is_edited = has_edited_file or has_new_file or present["pillar"] != earlier["pillar"]
    return is_edited and present["states"] != earlier["states"]


def has_other_files(earlier: Fingerprint, later: Fingerprint) -> bool:
    """Tell whether two machines have got different versions of a file."""
    return any(later["files"].get(url, digest) != digest for url, digest in earlier["files"].items())


def compare(earlier: Mapping[str, Fingerprint | None], present: Mapping[str, Fingerprint]) -> Comparison:
    """Compare fingerprints by machine. A machine that lacks one of its two counts as outdated if another machine is."""
    verdicts = {name: is_corrected(own, present[name]) for name, own in earlier.items() if own and name in present}
    outdated, unknown = {name for name, verdict in verdicts.items() if verdict}, earlier.keys() - verdicts.keys()
    return Comparison(outdated | unknown, set()) if outdated else Comparison(set(), unknown)
