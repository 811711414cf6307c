"""What the formula writes as gzip or tar is what the standard library reads, and the other way round."""

import gzip
import io
import random
import tarfile

import pytest

from k8s_core.model.backups.backup import ArchivedFile
from k8s_core.model.util.units import MIB
from k8s_core.system import archives, compression

BLOCKS = {"random": random.Random(1).randbytes(MIB), "zeros": bytes(3 * MIB), "short": b"text", "empty": b""}


def test_blocks_are_consecutive_streams():
    assert gzip.decompress(b"".join(compression.compressed(BLOCKS.values()))) == b"".join(BLOCKS.values())


@pytest.mark.parametrize("size", [0, 1, 512, 7680, 10_240])
def test_archive_ends_with_the_file_that_was_streamed(size):
    members, written = {f"pki/{'long' * 40}/ca.key": ArchivedFile(0o640, b"key"), "facts": archives.text("")}, io.BytesIO()
    with archives.ending_with(written.write, members, "last", size):
        written.write(b"x" * size)
    with tarfile.open(fileobj=io.BytesIO(written.getvalue())) as archive:
        read = {entry.name: (entry.mode, archive.extractfile(entry).read()) for entry in archive if entry.isreg()}
        directories = {entry.name: entry.mode for entry in archive if entry.isdir()}
    assert read == {**members, "last": (0o600, b"x" * size)}
    assert directories == {"pki": 0o700, f"pki/{'long' * 40}": 0o700}
    assert written.tell() % tarfile.RECORDSIZE == 0
