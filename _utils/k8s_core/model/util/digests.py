"""This module parses checksums in the forms in which mirrors publish them and people paste them."""

import re
from typing import NamedTuple

from k8s_core.model.util import encoding

ALGORITHMS = {64: "sha256", 128: "sha512"}  # by the length of a digest
HEX = r"(?P<digest>[0-9a-fA-F]{128}|[0-9a-fA-F]{64})"
FORMS = (
    # HEX, sha256sum's "HEX  NAME", "sha256:HEX", Salt's "sha256=HEX", and Get-FileHash's "SHA256  HEX  PATH"
    re.compile(rf"(?:(?P<tag>[\w-]{{1,12}})[\s:=]+)?{HEX}(?:\s+\*?(?P<name>\S.*))?"),
    # BSD's "SHA256 (NAME) = HEX", and OpenSSL's "SHA2-256(NAME)= HEX"
    re.compile(rf"(?P<tag>[\w-]{{1,12}}) ?\((?P<name>.*)\) ?= ?{HEX}"),
)
NO_NAME = ("-", "stdin")


class Checksum(NamedTuple):
    algorithm: str
    digest: str  # in lower case
    path: str  # "" if the line names no file


def parse(content: bytes | str) -> list[Checksum]:
    """Return the SHA-256 and SHA-512 checksums in a text. Other lines are passed over."""
    entries = []
    for line in encoding.plain(content).splitlines():
        for match in filter(None, (form.fullmatch(line.strip()) for form in FORMS)):
            algorithm, path = ALGORITHMS[len(match["digest"])], (match["name"] or "").replace("\\", "/").removeprefix("./")
            if re.sub(r"^sha2?-", "sha", (match["tag"] or algorithm).lower()) == algorithm:
                entries.append(Checksum(algorithm, match["digest"].lower(), "" if path in NO_NAME else path))
    return entries


def of_file(entries: list[Checksum], url: str) -> list[Checksum]:
    """
    Return the checksums that may belong to the file at ``url``.

    That is the first entry that has no path, or whose path matches the end of the URL. Without such an entry, it is all entries
    with the same file name, in any directory.
    """
    exact = [entry for entry in entries if not entry.path or url.endswith(f"/{entry.path}")]
    return exact[:1] or [entry for entry in entries if entry.path.rpartition("/")[2] == url.rpartition("/")[2]]
