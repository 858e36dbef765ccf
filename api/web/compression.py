"""gzip for pages (RFC 1951, 1952). A large page body is compressed and hashed once, then wrapped in each viewer's layout."""

import gzip
import struct
import zlib
from functools import lru_cache
from hashlib import blake2b

LEVEL = 3
KEPT_BYTES = range(64 * 1024, 1024**2)
"""Page bodies in this size range are cached. The cache keeps the ``KEPT_MAX`` most recently used bodies."""
KEPT_MAX = 16

_HEADER = gzip.compress(b"", mtime=0)[:10]


def gzipped(before: bytes, middle: bytes, after: bytes) -> bytes:
    if len(middle) not in KEPT_BYTES:
        return gzip.compress(before + middle + after, LEVEL, mtime=0)
    checksum = zlib.crc32(after, zlib.crc32(middle, zlib.crc32(before)))
    trailer = struct.pack("<II", checksum, len(before) + len(middle) + len(after))
    return b"".join((_HEADER, _blocks(before), _kept_blocks(middle), _blocks(after, zlib.Z_FINISH), trailer))


def digest(middle: bytes) -> bytes:
    return (_kept_digest if len(middle) in KEPT_BYTES else _digest)(middle)


def _digest(data: bytes) -> bytes:
    return blake2b(data).digest()


def _blocks(data: bytes, end: int = zlib.Z_SYNC_FLUSH) -> bytes:
    """Returns deflate blocks that end on a byte boundary and refer to no earlier data, so that they can be concatenated."""
    deflater = zlib.compressobj(LEVEL, wbits=-zlib.MAX_WBITS)
    return deflater.compress(data) + deflater.flush(end)


_kept_blocks = lru_cache(KEPT_MAX)(_blocks)
_kept_digest = lru_cache(KEPT_MAX)(_digest)
