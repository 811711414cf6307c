"""Encrypt and decrypt with the program age, which also knows SSH keys and plugins."""

import contextlib
import fcntl
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from typing import IO

from k8s_core.errors import FormulaError, suppress
from k8s_core.model.util import encoding
from k8s_core.system import files

MAGIC = (b"age-encryption.org/", b"-----BEGIN AGE ENCRYPTED FILE")
MAX_IDENTITY_BYTES = 1 << 24  # age reads no more
PIPE_BYTES = 1 << 20  # the most that Linux allows a user by default
MEMORY = "/dev/shm"  # noqa: S108 (the file there has no name)
MISSING = "age is not installed on this machine. Install the package age, for instance with `apt-get install age`."


def is_installed() -> bool:
    return bool(shutil.which("age"))


@contextlib.contextmanager
def encrypting(recipients: Sequence[str], target: IO[bytes]) -> Iterator[IO[bytes]]:
    """Yield a stream. What is written to it ends up encrypted in the file ``target``."""
    command = ["--encrypt", *(f"--recipient={recipient}" for recipient in recipients)]
    with _running(command, "age cannot encrypt the backup", stdin=subprocess.PIPE, stdout=target) as process:
        assert process.stdin
        with suppress(OSError):  # with the usual 64 KiB, the writer and age mostly wait for each other
            fcntl.fcntl(process.stdin, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        with process.stdin:
            yield process.stdin


@contextlib.contextmanager
def decrypting(source: IO[bytes], identity: str, label: str) -> Iterator[IO[bytes]]:
    """
    Yield the plain content of the file ``source``. What was read is known to be complete only when the block ends without error.

    ``identity`` is the path of the private key, and ``label`` names the file in messages.
    """
    if not identity:
        raise FormulaError(f"{label} is encrypted. Name the file with its private key: identity=FILE")
    if not os.path.isfile(identity) or not os.access(identity, os.R_OK, effective_ids=True):
        raise FormulaError(f"identity: {identity} is not a file that the salt-master's user {files.account()} can read.")
    os.lseek(source.fileno(), 0, os.SEEK_SET)
    failure = f"{label} cannot be decrypted with {identity}"
    with (
        _readable(identity) as (path, handles),
        _running(["--decrypt", f"--identity={path}"], failure, source, subprocess.PIPE, handles) as process,
    ):
        assert process.stdout
        with process.stdout:
            yield process.stdout
            while process.stdout.read(1 << 20):
                pass


@contextlib.contextmanager
def _readable(identity: str) -> Iterator[tuple[str, list[int]]]:
    """Yield the path of an identity in a form that age reads, and the descriptors that it needs. No copy reaches a disk."""
    with open(identity, "rb") as file:
        data = file.read(MAX_IDENTITY_BYTES)
    clean = "\n".join(map(str.strip, encoding.plain(encoding.migrated(data)).split("\n"))).encode()
    if clean == data or data.startswith(MAGIC):
        yield identity, []
        return
    # A Python that was built to run with old C libraries, too, has no os.memfd_create.
    with tempfile.TemporaryFile(dir=MEMORY, buffering=0) as copy:
        copy.write(clean)
        yield f"/proc/self/fd/{copy.fileno()}", [copy.fileno()]


@contextlib.contextmanager
def _running(
    arguments: list[str], failure: str, stdin: IO[bytes] | int, stdout: IO[bytes] | int, handles: Sequence[int] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    """Run age during the block. If age fails, that is the cause of whatever the block raises."""
    if not is_installed():
        raise FormulaError(f"{failure}: {MISSING}")
    with tempfile.TemporaryFile() as errors:
        process = subprocess.Popen(
            ["age", *arguments], stdin=stdin, stdout=stdout, stderr=errors, pass_fds=handles, start_new_session=True
        )
        try:
            yield process
            process.wait()
        finally:
            with suppress(subprocess.TimeoutExpired):
                process.wait(5)
            process.kill()
            if process.wait() > 0:
                errors.seek(0)
                raise FormulaError(f"{failure}: {_reason(errors.read(2000).decode(errors='replace'))}.") from None
    if process.returncode:
        raise FormulaError(f"{failure}: age was killed.")


def _reason(output: str) -> str:
    """Return age's error without secrets. What it says of an identity file may quote that file."""
    reasons = {
        "no identity matched": "it was encrypted for another key",
        "passphrase": "a passphrase cannot be entered here; decrypt the file or the identity first",
        'reading "': "that file has no private key of age or SSH",
        "failed to read header": "it is incomplete or damaged",
        "failed to decrypt and authenticate": "it is incomplete or damaged",
        "EOF": "it is incomplete or damaged",
    }
    first = output.partition("\n")[0].removeprefix("age: error: ")
    return next((reason for text, reason in reasons.items() if text in output), first[:200].rstrip("."))
