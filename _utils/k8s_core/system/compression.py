"""Write gzip in blocks, on several threads, and without compressing what would not shrink."""

import collections
import concurrent.futures
import os
import zlib
from collections.abc import Iterable, Iterator

MAGIC = b"\x1f\x8b"
GZIP = 31  # zlib's wbits for that format
SAMPLE, SAMPLES = 2048, 8
# One thread compresses more slowly than etcd sends. A larger machine keeps half of its cores for the cluster.
THREADS = max(2, min(4, len(os.sched_getaffinity(0)) // 2))


def compress(block: bytes) -> bytes:
    """
    Compress a block into a gzip stream that can be appended to others. The same block always gives the same bytes.

    Encrypted Secrets do not shrink, and compressing them takes longer than all the rest of a backup. So a block is stored without
    compression unless a sample of it shrinks.
    """
    step = max(SAMPLE, len(block) // SAMPLES)
    sample = b"".join(block[start : start + SAMPLE] for start in range(0, len(block), step))
    shrinks = len(zlib.compress(sample, 1)) < 0.8 * len(sample)
    compressor = zlib.compressobj(level=1 if shrinks else 0, wbits=GZIP)
    return compressor.compress(block) + compressor.flush()


def compressed(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield what ``compress`` makes of each block, in their order. Threads work on the next few meanwhile."""
    ahead = collections.deque[concurrent.futures.Future[bytes]]()
    with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
        for block in blocks:
            ahead.append(pool.submit(compress, block))
            if len(ahead) > 2 * THREADS:
                yield ahead.popleft().result()
        while ahead:
            yield ahead.popleft().result()
