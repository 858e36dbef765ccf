"""Lengths and ``Range`` requests (RFC 9110, section 14) for every download whose size is known."""

import os
import re
from collections.abc import AsyncGenerator, Hashable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, replace
from http import HTTPStatus

from api.problems import Problem, ProblemType
from node.common.ports.errors import FetchFailed
from node.common.ports.stored import Stored
from node.service.read.checked_ranges import CheckedRanges, Source

BAD_RANGE = ProblemType(
    "bad-range", 416, "Range not satisfiable", "the range begins after the end of the file"
)

UNTRUSTED = ((b"x-content-type-options", b"nosniff"), (b"content-disposition", b"attachment"))
"""Headers that stop browsers from rendering a file, which may be malicious and shares the web UI's
origin."""

_RANGE = re.compile(rb"bytes=(?:([0-9]{1,18})-([0-9]{1,18})?|-([0-9]{1,18}))")

Pieces = AsyncGenerator[bytes | Stored]


@dataclass(frozen=True, slots=True)
class Part:
    """The bytes of a file in a response: from ``first`` up to, but not including, ``end``."""

    first: int
    end: int
    size_bytes: int
    """The size of the whole file."""
    status: HTTPStatus = HTTPStatus.PARTIAL_CONTENT

    @property
    def headers(self) -> list[tuple[bytes, bytes]]:
        headers = [
            (b"accept-ranges", b"bytes"),
            (b"content-length", b"%d" % (self.end - self.first)),
        ]
        if self.status is HTTPStatus.PARTIAL_CONTENT:
            headers.append(
                (b"content-range", b"bytes %d-%d/%d" % (self.first, self.end - 1, self.size_bytes))
            )
        return headers

    @property
    def is_whole(self) -> bool:
        return self.first == 0 and self.end == self.size_bytes

    def read(self, ranges: CheckedRanges, key: Hashable, source: Source) -> Pieces:
        """Yields this part of the file that ``key`` identifies. Raises ``NodeError``.

        The source verifies a whole file by itself, but only at its end. So block checksums are used
        for that too if they are known: a resumed download would not notice the earlier damage.
        """
        if self.is_whole and not ranges.knows(key):
            return self.cut(source(0), 0)
        return self.cut(ranges.read(key, source, self.first), self.first)

    async def cut(self, pieces: Pieces, at: int) -> Pieces:
        """Yields this part of ``pieces``, which begin at offset ``at``, and closes them. Raises
        ``NodeError``.

        A client takes the last byte for success, and sends its next request at once. So that byte
        is held back until the source is closed, and a source that is read to its end has had the
        chance to fail.
        """
        last = b""
        async with aclosing(pieces):
            async for piece in pieces:
                start = max(self.first - at, 0)
                stop = min(self.end - at, len(piece))
                at += len(piece)
                if start < stop and at >= self.end:
                    if isinstance(piece, Stored):
                        last = os.pread(piece.file.fileno(), 1, piece.at + stop - 1)
                        stop -= 1
                    else:
                        last = piece[start:stop]
                        stop = start
                if start < stop:
                    if isinstance(piece, Stored):
                        yield replace(piece, at=piece.at + start, size=stop - start)
                    else:
                        yield piece[start:stop]
                if self.end <= at and self.end < self.size_bytes:
                    break

        if at < self.end:
            raise FetchFailed(f"the file ended after {at:,} of {self.size_bytes:,} bytes")
        if last:
            yield last


def part_of(headers: Mapping[bytes, bytes], size_bytes: int, etag: str) -> Part:
    """Returns the requested part of the file that has this strong ``etag``. Raises ``Problem``.

    That is the whole file if ``If-Range`` names another version, or if ``Range`` is anything but
    one valid range of bytes.
    """
    whole = Part(0, size_bytes, size_bytes, HTTPStatus.OK)
    found = _RANGE.fullmatch(headers.get(b"range", b"").strip())
    if found is None or headers.get(b"if-range", etag.encode()).strip() != etag.encode():
        return whole

    first, last, suffix = (int(each) if each else None for each in found.groups())
    if first is None:
        first = max(size_bytes - (suffix or 0), 0)
    is_reversed = last is not None and last < first
    if is_reversed or (suffix and not size_bytes):
        return whole
    if first >= size_bytes:
        raise Problem(BAD_RANGE, headers={"Content-Range": f"bytes */{size_bytes}"})
    end = size_bytes if last is None else min(last + 1, size_bytes)
    return Part(first, end, size_bytes)
