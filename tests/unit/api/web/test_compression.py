"""The server compresses a page body once and reuses it for other viewers.
Each response must still be one gzip stream."""

import gzip
import random
import zlib

import pytest

from api.web.frame import KEPT_BYTES, gzipped


@pytest.mark.parametrize("size", [0, 100, KEPT_BYTES.start, KEPT_BYTES.stop])
def test_each_viewer_gets_their_own_header_and_footer(size: int) -> None:
    middle = random.randbytes(size // 2).hex().encode()
    for before, after in (
        (b"<ada>" + middle[:50], b"</ada>"),
        (b"<bob>", middle[-50:]),
        (b"", b""),
    ):
        answer = gzipped(before, middle, after)
        first_member = zlib.decompressobj(wbits=31)
        assert gzip.decompress(answer) == first_member.decompress(answer) == before + middle + after
