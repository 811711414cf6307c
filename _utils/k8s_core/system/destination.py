"""The place off the machines to which the master and the timers copy backups: a directory, or whatever rclone reaches."""

import contextlib
import hashlib
import json
import math
import os
import secrets
import tempfile
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from k8s_core.errors import FormulaError, log_ignored, suppress
from k8s_core.model.backups import backup
from k8s_core.model.backups.backup import Copy, Listing
from k8s_core.system import backups, checksums, files, mounts, waiting
from k8s_core.system.rclone import NOT_FOUND, Rclone

KEY = "kubernetes_controller:backups:destination"
LOCATION = "destination"
TRANSFER_S = 6 * 3600
READS, PAUSE_S = 3, 2  # of a copy that is not there yet, or cannot be read
ATTEMPTS = 10  # to find a free name
CLAIM = ".claim"
EMPTY = hashlib.sha256().hexdigest()  # what rclone prints for an object that a bucket does not have


class Upload(NamedTuple):
    path: str
    pruned: list[str]  # sentences
    warnings: list[str]


class Destination:
    """The arguments are those of ``Rclone``. Each method raises FormulaError, with the pillar key."""

    def __init__(self, path: str, config: str, timeout_s: float = math.inf, environment: Mapping[str, str] | None = None) -> None:
        self.path, self._rclone = path, Rclone(path, config, timeout_s, environment)

    def copies(self) -> list[Copy]:
        with self._reaching():
            return backup.copies(LOCATION, self.path, **self._listing())

    def holds(self, path: str) -> bool:
        """Tell whether a file of this machine lies at the destination."""
        local = self._rclone.local_path
        with suppress(FormulaError):  # a file that can be read is not on a server that is gone
            return bool(local) and mounts.resolve(local, KEY) == os.path.dirname(os.path.realpath(path))
        return False

    def download(self, copy: Copy, target: str) -> None:
        backups.require_room(os.path.dirname(target), copy["size"], copy["name"])
        with self._reaching():
            self._rclone.call("copyto", copy["path"], target, timeout_s=TRANSFER_S)

    def write(self, name: str, text: str) -> None:
        """Write a small file, such as a proof."""
        with self._reaching():
            if not self._write(name, text):
                raise FormulaError(f"{name} differs from what was written.")

    def upload(self, path: str, keep: int | None) -> Upload:
        """Copy a backup and its note, and read both back. Only then prune to ``keep``; with None, prune nothing."""
        with self._reaching():
            if self.holds(path):
                raise FormulaError("the backup is already stored in this directory, so it would hold no second copy.")
            self._open_to_the_master()
            target = self._upload(path)
        name, pruned, warnings = target.partition(".")[0], list[str](), list[str]()
        try:
            listing = self._listing()
            warnings += backup.describe_foreign(self.path, listing, name)
            for file in backup.expired(listing, keep, name) if keep else ():
                self._delete(file)
                pruned.append(file)
        except FormulaError as exc:  # a bucket may forbid it on purpose
            warnings.append(f"Old backups at {self.path} were not pruned: {exc}")
        return Upload(backup.join(self.path, target), backup.describe_pruned(self.path, pruned), warnings)

    @contextlib.contextmanager
    def _reaching(self) -> Iterator[None]:
        if local := self._rclone.local_path:
            mounts.require(local, KEY)
        if self.path.startswith("/") and not os.path.isdir(self.path):
            raise FormulaError(f"{KEY}: there is no directory {self.path} on this machine. Create or mount it.")
        try:
            self._rclone.check()
            yield
        except FormulaError as exc:
            raise FormulaError(f"{KEY}: {self.path}: {exc}") from exc

    def _upload(self, path: str) -> str:
        """Return the name of the verified copy. The note goes first: it has the size, which tells an interrupted copy."""
        name, _, suffix = os.path.basename(path).partition(".")
        note, digest = files.text(os.path.join(os.path.dirname(path), name + backup.INDEX)), checksums.digests(path)["sha256"]
        with self._claim(name, digest[:16]) as name:
            file, index = f"{name}.{suffix}", name + backup.INDEX
            if not self._write(index, note):
                self._delete(index)
                raise FormulaError(f"{index} differed from what was written, and was deleted.")
            try:
                self._copy(path, file)
            except FormulaError:
                with suppress(FormulaError):
                    if self._sizes().get(file) != os.path.getsize(path):
                        self._delete(file, index)
                raise
            if not self._matches(file, digest):
                self._delete(file, index)
                raise FormulaError(f"{file} differed from what was written, and was deleted.")
        return file

    @contextlib.contextmanager
    def _claim(self, name: str, token: str) -> Iterator[str]:
        """
        Yield this name, or one a few seconds later, that nobody else has or takes. Clusters with one schedule want the same.

        Each writer creates a file of its own before it lists the others, so at least one of two sees its rival.
        """
        for _ in range(ATTEMPTS):
            claim = f"{name}.{token}{CLAIM}"
            self._put(claim, token)
            try:
                if not any(file.startswith(f"{name}.") and file != claim for file in self._sizes()):
                    yield name
                    return
            finally:
                with suppress(FormulaError):
                    self._delete(claim)
            name = backup.later(name, 1 + secrets.randbelow(3))
        raise FormulaError(f"other backups have taken all names up to {name}.")

    def _write(self, name: str, text: str) -> bool:
        """Return whether it was read back the same."""
        self._put(name, text)
        return self._matches(name, hashlib.sha256(text.encode()).hexdigest(), timeout_s=60)

    def _put(self, name: str, text: str) -> None:
        with tempfile.TemporaryDirectory() as directory:
            files.write(path := os.path.join(directory, name), text)
            self._copy(path, name, timeout_s=60)

    def _copy(self, path: str, name: str, timeout_s: float = TRANSFER_S) -> None:
        self._rclone.call("copyto", "--ignore-times", path, backup.join(self.path, name), timeout_s=timeout_s)
        if os.path.isfile(local := f"{self._rclone.local_path}/{name}") and self._rclone.local_path:
            files.sync(local)  # rclone does not, and older backups are about to be deleted
            with suppress(OSError):  # not every network file system can
                files.sync(self._rclone.local_path)

    def _matches(self, name: str, digest: str, timeout_s: float = TRANSFER_S) -> bool:
        """
        Read a file by its name, since a listing may lag. False means that two reads gave the same other bytes.

        Raises FormulaError if that cannot be told.
        """
        digests, reason = [], "it is not there yet, or each read returns different content."
        for _ in waiting.tries(READS, lambda reads: reads * PAUSE_S):
            try:
                read = self._rclone.call("cat", "--no-traverse", backup.join(self.path, name), timeout_s=timeout_s, digest=True)
            except FormulaError as exc:
                log_ignored(exc)
                reason = str(exc)
                continue
            if read == digest or read in digests:
                return read == digest
            if read != EMPTY:
                digests.append(read)
        raise FormulaError(f"{name} was copied, but cannot be verified, so it was kept and nothing was pruned: {reason}")

    def _delete(self, *names: str) -> None:
        for name in names:
            try:
                self._rclone.call("deletefile", backup.join(self.path, name))
            except FormulaError:
                if name in self._sizes():  # rclone has no exit status for a file that is gone already
                    raise

    def _listing(self) -> Listing:
        sizes = self._sizes()
        with tempfile.TemporaryDirectory() as directory:
            if sizes:
                notes = [f"--include=*Z{suffix}" for suffix in (backup.INDEX, backup.PROOF)]
                try:
                    self._rclone.call("copy", "--max-depth=1", "--max-size=4k", *notes, self.path, directory)
                except FormulaError as exc:
                    if "permission denied" not in str(exc):  # then only that backup is marked, and the others are listed
                        raise
            return {"sizes": sizes, "notes": backups.scan(directory)["notes"]}

    def _sizes(self) -> dict[str, int]:
        listing = self._rclone.call("lsjson", "--files-only", "--no-modtime", "--no-mimetype", self.path, tolerated=NOT_FOUND)
        return {entry["Name"]: entry["Size"] for entry in json.loads(listing or "[]") if backup.NAME.match(entry["Name"])}

    def _open_to_the_master(self) -> None:
        """Let the master read the copies. The timer of release 1.0.0 wrote them for root alone."""
        directory = self._rclone.local_path
        for name in filter(backup.is_ours, os.listdir(directory) if os.path.isdir(directory) else ()):
            path = os.path.join(directory, name)
            if backup.is_encrypted(name) or name.endswith((backup.INDEX, backup.PROOF)):
                with suppress(OSError), open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
                    if os.fstat(file.fileno()).st_mode & 0o777 == 0o600:
                        os.fchmod(file.fileno(), 0o644)
