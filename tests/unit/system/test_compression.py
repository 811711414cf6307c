"""What the formula writes as gzip or tar is what the standard library reads, and the other way round."""

import gzip
import io
import random
import tarfile
import zlib

import pytest
from hypothesis import given, settings, strategies

from k8s_core.model.backups.backup import ArchivedFile
from k8s_core.model.util.units import MIB
from k8s_core.system import archives, compression

BLOCKS = {"random": random.Random(1).randbytes(MIB), "zeros": bytes(3 * MIB), "short": b"text", "empty": b""}


class Trickle(io.BytesIO):
    """Returns at most ``most`` bytes at a time, as a pipe may."""

    def __init__(self, data, most):
        super().__init__(data)
        self.most = most

    def read(self, size):
        return super().read(min(size, self.most))


@settings(derandomize=True, max_examples=40, deadline=None)
@given(strategies.lists(strategies.sampled_from(sorted(BLOCKS)), max_size=4), strategies.sampled_from([1000, 70_001, MIB]))
def test_streams_are_read_in_bounded_blocks_and_copied_without_their_padding(names, most):
    streams, copied = [compression.compress(BLOCKS[name]) for name in names], []
    blocks = list(compression.decompressed(Trickle(bytes(3).join(streams) + bytes(2000), most), copied.append))
    assert b"".join(blocks) == b"".join(BLOCKS[name] for name in names) == gzip.decompress(b"".join(streams))
    assert max(map(len, blocks), default=0) <= MIB
    assert b"".join(copied) == b"".join(streams)


def test_every_truncation_and_a_trailing_text_are_noticed():
    data = gzip.compress(b"text" * 1000)
    for damaged in [*(data[:length] for length in range(1, len(data))), data + b"garbage"]:
        with pytest.raises((EOFError, zlib.error)):
            list(compression.decompressed(io.BytesIO(damaged)))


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
