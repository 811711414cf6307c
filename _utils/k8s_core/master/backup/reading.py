"""
Reads and verifies a file to restore from: a backup of any release, an etcdctl snapshot, or a copied ``member/snap/db``.

The file may be encrypted, compressed or in an archive. It is read once, as a stream, and its format is detected from its content.
"""

import bz2
import contextlib
import gzip
import hashlib
import io
import json
import lzma
import os
import shlex
import struct
import tarfile
import tempfile
import time
import zipfile
import zlib
from collections.abc import Collection, Iterator
from typing import IO, Any, cast

from k8s_core.errors import FormulaError
from k8s_core.master.backup import signing
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import ArchivedFile, Contents
from k8s_core.model.pki import pem
from k8s_core.model.util.units import MIB
from k8s_core.system import age, backups, compression, files
from k8s_core.system.archives import Write

UNSUPPORTED = {
    b"\x28\xb5\x2f\xfd": "zstd",
    b"\x04\x22\x4d\x18": "lz4",
    b"7z\xbc\xaf": "7-Zip",
    b"Rar!": "RAR",
    b"PK\x03\x04": "zip",  # only when nested in another format, because zip cannot be read as a stream
    b"-----BEGIN PGP": "OpenPGP",
    b"Salted__": "openssl enc",
}
# The exceptions that mean a damaged file. tarfile and zipfile also raise built-in ones for invalid fields in their headers.
DAMAGE = (
    *(EOFError, tarfile.TarError, zlib.error, lzma.LZMAError, zipfile.BadZipFile, struct.error),
    *(ValueError, IndexError, OverflowError, NotImplementedError, RecursionError),
)
BOLT_MAGIC = {b"\xed\xda\x0c\xed": "<", b"\xed\x0c\xda\xed": ">"}  # with the byte order, at byte 16 of a database
HASH_BYTES, SECTOR = 32, 512  # etcd appends a SHA-256 to a snapshot, and detects it by the file size modulo SECTOR
DIRECTORIES = (f"{backup.PKI}/", f"{backup.FILES}/")
MAX_LAYERS = 4
EARLY_BYTES = 8 * MIB  # of gzip, which are held until it is known whether they are the snapshot's
MAX_PART_BYTES = 512 * MIB  # all but the snapshot is held in memory


class Undecrypted(FormulaError):
    """An encrypted file could not be opened, most likely because the identity is missing or wrong."""


class Stream:
    """Wraps a binary source, exposes its first bytes as ``head``, and counts the bytes that are read."""

    def __init__(self, source: Any) -> None:
        self.source, self.count = source, 0
        self.head: bytes = source.read(SECTOR)
        self._pending = self.head

    def read(self, size: int = -1) -> bytes:
        data, self._pending = (self._pending, b"") if size < 0 else (self._pending[:size], self._pending[size:])
        if size < 0 or len(data) < size:
            data += self.source.read(size - len(data) if size >= 0 else -1)
        self.count += len(data)
        return bytes(data)

    @property
    def is_database(self) -> bool:
        return self.head[16:20] in BOLT_MAGIC

    @property
    def is_tar(self) -> bool:
        return self.head[257:262] == b"ustar"


class Tap:
    """Reads a source for gzip. From ``keep`` on, it also passes on the compressed bytes, with those read before."""

    def __init__(self, source: Stream) -> None:
        self._source, self._early = source, list[bytes]()
        self._write: Write | None = None

    def read(self, size: int) -> bytes:
        data = self._source.read(size)
        if self._write:
            self._write(data)
        elif self._source.count <= EARLY_BYTES:
            self._early.append(data)
        return data

    def keep(self, write: Write) -> bool:
        """Pass the compressed bytes to ``write``. Return False if it is too late for that."""
        if self._source.count > EARLY_BYTES:
            return False
        write(b"".join(self._early))
        self._write = write
        return True


class Gunzipped(gzip.GzipFile):
    def __init__(self, source: Stream) -> None:
        self.tap = Tap(source)
        super().__init__(mode="rb", fileobj=cast(IO[bytes], self.tap))


DECOMPRESSORS = {compression.MAGIC: Gunzipped, b"\xfd7zXZ\0": lzma.open, b"BZh": bz2.open}


def read(
    path: str, staged: str = "", identity: str = "", signers: Collection[str] = (), label: str = "", default: str = ""
) -> Contents:
    """
    Verify a file, and return its contents. Raises FormulaError.

    staged
        Where to write the snapshot, compressed and with its checksum. By default, it is not written.
    signers
        The fingerprints of the trusted signers. Unsigned keys are trusted only in an unencrypted file that the operator has put
        on the master and knows to be unencrypted. A controller could have written any other file.
    label
        The name to show for a file that was fetched from elsewhere.
    default
        The identity to use if the operator has named none. Unlike ``identity``, it does not say that the file is encrypted.
    """
    contents, is_named, identity = Contents(label or path), bool(identity), identity or default
    try:
        with open(path, "rb") as file, contextlib.ExitStack() as stack:
            if not (size := os.fstat(file.fileno()).st_size):
                raise FormulaError(f"{contents.label} is empty.")
            if staged:
                backups.require_room(os.path.dirname(staged), size, "the snapshot")
            contents.taken = f"the file is dated {time.strftime('%Y-%m-%d %H:%M:%S UTC', time.gmtime(os.path.getmtime(path)))}"
            stream = Stream(file)
            if encrypted := stream.head.lstrip().startswith(age.MAGIC):
                stream = Stream(stack.enter_context(_decrypting(file, identity, contents.label)))
            elif stream.head.startswith(b"PK\x03\x04"):
                stream = Stream(_unzipped(stack.enter_context(zipfile.ZipFile(file)), contents.label))
            members = _read_content(_decompressed(stream, contents.label), staged, contents)
        _read_part(members, contents, identity, signers, is_own=not (encrypted or label or is_named or backup.is_encrypted(path)))
    except PermissionError as exc:
        if exc.filename != path:
            raise
        account = files.account()
        raise FormulaError(
            f"{path}: the salt-master runs as {account}, who cannot read it. As root, copy it to a directory of {account}:"
            f"\n  install -m 0600 -o {shlex.quote(account)} {shlex.quote(path)} DIRECTORY"
        ) from exc
    except (OSError, *DAMAGE) as exc:
        if isinstance(exc, OSError) and exc.errno:
            raise FormulaError(f"{exc.filename or contents.label}: {exc.strerror}") from exc
        raise FormulaError(f"{contents.label} is incomplete or damaged.") from exc
    return contents


@contextlib.contextmanager
def _decrypting(file: IO[bytes], identity: str, label: str) -> Iterator[IO[bytes]]:
    """Yield the plain content of a file. Raises Undecrypted if age fails before it has decrypted anything."""
    is_open = False
    try:
        with age.decrypting(file, identity, label) as plain:
            is_open = bool(cast(io.BufferedReader, plain).peek(1))
            yield plain
    except FormulaError as exc:
        if is_open:
            raise
        raise Undecrypted(str(exc)) from exc


def _unzipped(archive: zipfile.ZipFile, label: str) -> IO[bytes]:
    entries = [entry for entry in archive.infolist() if not entry.is_dir() and not entry.filename.startswith("__MACOSX/")]
    if len(entries) != 1:
        raise FormulaError(f"{label} is a zip archive with {len(entries)} files. Unpack it, and name the snapshot.")
    try:
        return archive.open(entries[0])
    except RuntimeError as exc:
        raise FormulaError(f"{label} is a zip archive with a password or an unknown compression. Unpack it first.") from exc


def _decompressed(stream: Stream, label: str) -> Stream:
    for _ in range(MAX_LAYERS):
        opener: Any = next((opener for magic, opener in DECOMPRESSORS.items() if stream.head.startswith(magic)), None)
        if not opener:
            break
        stream = Stream(opener(stream))
    for magic, program in UNSUPPORTED.items():
        if stream.head.startswith(magic):
            raise FormulaError(f"{label} was packed with {program}. Unpack it first.")
    return stream


def _read_content(stream: Stream, staged: str, contents: Contents) -> dict[str, ArchivedFile]:
    """Stage the snapshot, and return the other files of a backup."""
    if stream.is_database:
        _stage(stream, staged, contents)
        return {}
    if not stream.is_tar:
        raise FormulaError(f"{contents.label} is neither a backup nor a snapshot of etcd.")
    members, snapshots = _read_archive(stream, staged, contents)
    if snapshots != 1:
        raise FormulaError(f"{contents.label} is an archive with {snapshots or 'no'} snapshots of etcd in it, expected one.")
    return members


def _read_archive(stream: Stream, staged: str, contents: Contents) -> tuple[dict[str, ArchivedFile], int]:
    members, snapshots, held_bytes = {}, 0, 0
    with tarfile.open(fileobj=cast(IO[bytes], stream), mode="r|", bufsize=MIB) as archive:
        for member in archive:
            name, source = os.path.normpath(member.name), archive.extractfile(member) if member.isreg() else None
            if source is None:
                continue
            if name in (backup.FACTS, backup.PILLAR, backup.KEYS, backup.SIGNATURE) or name.startswith(DIRECTORIES):
                if (held_bytes := held_bytes + member.size) > MAX_PART_BYTES:
                    raise FormulaError(f"{contents.label} has more than {backup.size(MAX_PART_BYTES)} of keys and pillar.")
                members[name] = ArchivedFile(member.mode & 0o777, source.read())
            elif (inner := _decompressed(Stream(source), contents.label)).is_database:
                snapshots += 1
                _stage(inner, staged, contents)
        while stream.read(MIB):
            pass
        # tarfile mistakes a missing or damaged header for the end of the archive, so check how many bytes are left.
        if not 2 * SECTOR <= stream.count - archive.offset <= (tarfile.RECORDSIZE + 2 * SECTOR if members else stream.count):
            raise EOFError
    return members, snapshots


def _stage(stream: Stream, staged: str, contents: Contents) -> None:
    """
    Verify a database and write it to ``staged`` in gzip, adding the checksum that a copied ``db`` lacks.

    What has come in gzip is written as it came, because compressing takes longer than all else.
    """
    with open(staged or os.devnull, "wb", opener=files.private) as target:
        write_behind = files.flushing(target)

        def write(data: bytes) -> None:
            if staged:
                backups.require_room(os.path.dirname(staged), len(data), "the snapshot")
                write_behind(data)

        is_copied = not staged or isinstance(stream.source, Gunzipped) and stream.source.tap.keep(write)
        checksum = _verify(stream, lambda block: None if is_copied else write(compression.compress(block)))
        write(compression.compress(checksum) if checksum else b"")
    contents.size = stream.count


def _verify(stream: Stream, write: Write) -> bytes:
    """Pass a database to ``write``, and return its checksum if it lacks one. Raises EOFError if it is incomplete or damaged."""
    digest, block = hashlib.sha256(), stream.read(MIB)
    needed = _used_bytes(block)
    while len(following := stream.read(MIB)) > HASH_BYTES:
        digest.update(block)
        write(block)
        block = following
    block += following
    write(block)
    has_checksum = stream.count % SECTOR == HASH_BYTES
    digest.update(block[:-HASH_BYTES] if has_checksum else block)
    if stream.count < needed or (block[-HASH_BYTES:] != digest.digest() if has_checksum else stream.count % SECTOR):
        raise EOFError
    return b"" if has_checksum else digest.digest()


def _used_bytes(head: bytes) -> int:
    """Return the size that the newer of a database's two meta pages claims (go.etcd.io/bbolt, internal/common/meta.go)."""
    order = BOLT_MAGIC[head[16:20]]
    (page_size,) = struct.unpack_from(f"{order}I", head, 24)
    starts = [start for start in (0, page_size) if head[start + 16 : start + 20] in BOLT_MAGIC]
    metas = [struct.unpack_from(f"{order}QQ", head, start + 56) for start in starts]
    pages, _ = max(metas, key=lambda meta: meta[1])
    return int(pages * page_size)


def _read_part(
    members: dict[str, ArchivedFile], contents: Contents, identity: str, signers: Collection[str], is_own: bool
) -> None:
    """Fill ``contents`` with the archive's facts, keys and pillar. If it has a signed part, ignore unsigned keys and pillars."""
    contents.facts, signed_by = _facts(members, contents.label), list[str]()
    unsigned = contents.facts
    if not is_own:
        contents.taken = "its date is not signed"
    elif made := unsigned.get("made"):
        contents.taken = f"a backup of {str(made)[:40]}"
    if backup.KEYS in members:
        sealed = members[backup.KEYS].data
        signed_by = signing.signers(sealed, members.get(backup.SIGNATURE, ArchivedFile(0, b"")).data, contents.label)
        with tempfile.TemporaryFile() as file:
            file.write(sealed)
            file.flush()
            with age.decrypting(file, identity, f"The master's part of {contents.label}") as plain:
                members, _ = _read_archive(Stream(io.BytesIO(plain.read())), "", contents)
        signed = _facts(members, contents.label)
        contents.facts = {**{name: unsigned.get(name) for name in ("made", "cluster", "quorum")}, **signed}
        # The master signs the date of its own snapshots. A controller could give any date to old keys.
        if "made" in signed:
            contents.taken = f"a backup of {signed['made']}"
        else:
            contents.taken = f"a scheduled backup with keys signed at {signed.get('sealed')}"
    if contents.facts.get("quorum") is False:
        contents.taken += ", taken WITHOUT A QUORUM"
    contents.pki, contents.files = (
        {name.removeprefix(prefix): file for name, file in members.items() if name.startswith(prefix)} for prefix in DIRECTORIES
    )
    contents.pillar = members.get(backup.PILLAR, ArchivedFile(0, b"")).data
    if signed_by and {*signed_by}.isdisjoint(signers):
        raise FormulaError(_unknown_signer(contents, signed_by[0]))
    if not signed_by and not is_own and signing.UNSIGNED not in signers:
        contents.distrust = (
            f"The keys and the pillar in {contents.label} are not signed, so a controller could have forged them. If you made "
            f"this file yourself from a backup of the master, add signer={signing.UNSIGNED}."
        )


def _unknown_signer(contents: Contents, signer: str) -> str:
    texts = contents.texts
    certificate, key = (texts.get(f"authorities/kubernetes-ca.{suffix}", "") for suffix in ("crt", "key"))
    proof = ""
    if pem.is_pair(certificate, key):
        proof = (
            f" If you have no record of it: the file has the private key of the CA {pem.fingerprint(certificate)}, which the "
            'formula gives to no controller. Compare that with a kubeconfig from before (docs/restore.md, "Check the signer").'
        )
    return (
        f"The keys in {contents.label} are signed by {signer}, whom neither this master nor your identity file knows. A "
        f"controller could have forged them.{proof} If it was your master, add signer={signer}"
    )


def _facts(members: dict[str, ArchivedFile], label: str) -> dict[str, Any]:
    try:
        return dict(json.loads(members[backup.FACTS].data)) if backup.FACTS in members else {}
    except (TypeError, ValueError, RecursionError) as exc:
        raise FormulaError(f"{label}: its {backup.FACTS} is damaged.") from exc
