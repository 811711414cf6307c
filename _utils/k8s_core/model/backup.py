"""
What a backup consists of, how backups are named, and which of them expire. docs/backup.md describes the formats.

files/backup.sh writes the same names and prunes by the same rule.
"""

import json
import re
import zlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypedDict

from k8s_core.errors import suppress
from k8s_core.model import encoding

SNAPSHOT, PILLAR, FACTS, PKI = "etcd.db.gz", "pillar.sls", "facts.json", "pki"  # in a backup
KEYS, SIGNATURE = "master.tar.age", "master.json"  # in an encrypted one, in the place of PILLAR and PKI
NAME = re.compile(r"(kubernetes|etcd)-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z")  # an etcd-… has no keys
FILE = re.compile(rf"({NAME.pattern})\.(?:tar|db\.gz)(?:\.age)?")
INDEX, PROOF = ".json", ".proven"  # beside a backup: what the list shows of it, and when it passed a drill
MIB = 1 << 20
RESERVE = 64 * MIB  # of a disk, which a backup leaves free
SAMPLE, SAMPLES = 2048, 8


class File(NamedTuple):
    mode: int
    data: bytes


@dataclass
class Contents:
    """What a file that was opened has beside its snapshot. ``pki`` has private keys."""

    label: str  # of the file, for messages
    taken: str = ""  # when, in words
    facts: dict[str, Any] = field(default_factory=dict)
    pki: dict[str, File] = field(default_factory=dict, repr=False)  # by the path below pki:directory
    pillar: bytes = field(default=b"", repr=False)
    size: int = 0  # of the snapshot, unpacked
    distrust: str = ""  # why a controller could have planted ``pki`` and ``pillar``

    @property
    def texts(self) -> dict[str, str]:
        return {path: encoding.plain(file.data) for path, file in self.pki.items()}


class Copy(TypedDict):
    """A backup in one place. None stands for what is not known."""

    name: str
    location: str  # master, destination, or a controller
    path: str
    made: str
    size: int
    revision: int | None
    release: str | None
    complete: bool  # it has the keys and the pillar
    proven: str | None


def copies(location: str, directory: str, sizes: Mapping[str, int], notes: Mapping[str, str]) -> list[Copy]:
    """
    Return the backups among the files of a directory, oldest first.

    ``notes`` has the texts of the INDEX and PROOF files by their names. Any controller can write them.
    """
    listed: list[Copy] = []
    for file, size in sizes.items():
        if not (match := FILE.fullmatch(file)):
            continue
        name, index = match[1], _index(notes.get(match[1] + INDEX, ""))
        proven = re.match(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", notes.get(name + PROOF, ""))
        listed.append({
            "name": name, "location": location, "path": join(directory, file), "made": made(name), "size": size,
            "revision": index["revision"] if type(index.get("revision")) is int else None,
            "release": index["release"] if re.fullmatch(r"\d[\w.+-]{0,30}", str(index.get("release"))) else None,
            "complete": is_complete(name), "proven": proven[0] if proven else None,
        })  # fmt: skip
    return sorted(listed, key=lambda copy: copy["made"])


def made(name: str) -> str:
    """Return the time in the name of a backup as a timestamp."""
    match = NAME.match(name)
    assert match
    return "{}-{}-{}T{}:{}:{}Z".format(*match.groups()[1:])


def is_complete(name: str) -> bool:
    return name.startswith("kubernetes-")


def is_encrypted(path: str) -> bool:
    return path.endswith(".age")


def join(directory: str, file: str) -> str:
    """``directory`` may be a remote of rclone, where a slash after the colon would change the meaning."""
    return directory + "/" * (not directory.endswith((":", "/"))) + file


def expired(files: Collection[str], keep: int, newest: str) -> list[str]:
    """
    Return the files of the backups beyond the newest ``keep``, now that the backup ``newest`` is stored and verified.

    The last complete backup and the last proven one always stay. So do those without an INDEX, which an earlier release or the
    operator put there, and those that are dated after ``newest``: a wrong clock must not push the good ones out.
    """
    names = {match[1] for file in files if (match := FILE.fullmatch(file))}
    ordered = sorted((name for name in names if name + INDEX in files and made(name) <= made(newest)), key=made)
    proven = [name for name in ordered if name + PROOF in files]
    kept = {newest, *ordered[-keep:], *proven[-1:], *[*filter(is_complete, ordered)][-1:]}
    old = [file for file in files if file.partition(".")[0] in {*ordered} - kept and is_ours(file)]
    return sorted(old, key=lambda file: (file.endswith(INDEX), file))  # without its index, a file that is left would never expire


def is_ours(file: str) -> bool:
    """Tell whether a file is a backup, or a note beside one."""
    return bool(FILE.fullmatch(file) or (file.endswith((INDEX, PROOF)) and NAME.fullmatch(file.rpartition(".")[0])))


def compress(block: bytes) -> bytes:
    """
    Return a block as one member of a gzip file. The same block always gives the same bytes.

    Encrypted Secrets do not shrink, and gzip takes longer for them than all else in a backup. So a sample decides.
    """
    step = max(SAMPLE, len(block) // SAMPLES)
    sample = b"".join(block[start : start + SAMPLE] for start in range(0, len(block), step))
    compressor = zlib.compressobj(level=int(len(zlib.compress(sample, 1)) < 0.8 * len(sample)), wbits=31)
    return compressor.compress(block) + compressor.flush()


def size(count: float) -> str:
    return f"{count / MIB:.1f} MiB" if count < 100 * MIB else f"{count / MIB:.0f} MiB"


def age(seconds: float) -> str:
    if seconds < 2 * 3600:
        return f"{seconds / 60:.0f} min"
    return f"{seconds / 3600:.0f} h" if seconds < 48 * 3600 else f"{seconds / 86400:.0f} days"


def _index(text: str) -> dict[str, Any]:
    with suppress(ValueError, TypeError, RecursionError):
        return dict(json.loads(text or "{}"))
    return {}
