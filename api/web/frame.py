"""Wraps a page's body in the common layout, and builds the response with its headers, ``ETag`` and compression.

Browsers may cache a page, but must revalidate it. So the Back button is fast, and a revoked permission takes effect at once.
"""

import asyncio
import gzip
import struct
import time
import zlib
from functools import lru_cache
from hashlib import blake2b

from starlette.requests import Request
from starlette.responses import Response

from api.etags import REVALIDATE, etag_of, is_cached
from api.web import static
from api.web.labels import labels_of
from api.web.page_request import Page, PageRequest
from node.access.rules import Right
from node.workers.html.formatting import with_times

THREAD_ABOVE_BYTES = 48 * 1024
"""A body above this size is hashed and compressed in a thread. At this size, the work takes a millisecond."""

POLICY = (
    "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)

GUARDS = {
    "x-content-type-options": "nosniff",
    "referrer-policy": "same-origin",  # with no-referrer, browsers would send "Origin: null", and every form would fail
    "cross-origin-resource-policy": "same-origin",
    "cache-control": REVALIDATE,
}

GZIP_EFFORT = 3
KEPT_BYTES = range(64 * 1024, 1024**2)
"""Page bodies in this size range are cached. The cache keeps the ``KEPT_MAX`` most recently used bodies."""
KEPT_MAX = 16

_HEADER = gzip.compress(b"", mtime=0)[:10]


async def framed(req: PageRequest, page: Page) -> Response:
    labels = (await labels_of(req, [req.name]))[0] if req.found else []
    frame = req.render("frame.html", page=page, labels=labels, address=static.address, Right=Right)
    before, _, after = frame.rpartition(b"<!-- middle -->")
    parts = before, page.html, after
    if len(page.html) > THREAD_ABOVE_BYTES:
        return await asyncio.to_thread(_answer, req.request, page, parts)
    return _answer(req.request, page, parts)


def _answer(request: Request, page: Page, parts: tuple[bytes, ...]) -> Response:
    now_s = time.time()
    before, middle, after = (with_times(part, now_s) for part in parts)
    headers = {**GUARDS, "content-security-policy": POLICY, "vary": "Accept, Accept-Encoding, Cookie", **page.headers}
    if page.secret:
        return Response(before + middle + after, page.status, {**headers, "cache-control": "no-store"}, "text/html")
    if page.status == 200 and request.method != "POST":
        headers["etag"] = etag_of(before + digest(middle) + after)
        if is_cached(request, headers["etag"]):
            return Response(None, 304, headers)
    if "gzip" in request.headers.get("accept-encoding", ""):
        return Response(gzipped(before, middle, after), page.status, {**headers, "content-encoding": "gzip"}, "text/html")
    return Response(before + middle + after, page.status, headers, "text/html")


def gzipped(before: bytes, middle: bytes, after: bytes) -> bytes:
    """Returns one gzip stream (RFC 1951, 1952). A large body is compressed once, and reused in each viewer's layout."""
    if len(middle) not in KEPT_BYTES:
        return gzip.compress(before + middle + after, GZIP_EFFORT, mtime=0)
    checksum = zlib.crc32(after, zlib.crc32(middle, zlib.crc32(before)))
    trailer = struct.pack("<II", checksum, len(before) + len(middle) + len(after))
    return b"".join((_HEADER, _blocks(before), _kept_blocks(middle), _blocks(after, zlib.Z_FINISH), trailer))


def digest(middle: bytes) -> bytes:
    return (_kept_digest if len(middle) in KEPT_BYTES else _digest)(middle)


def _digest(data: bytes) -> bytes:
    return blake2b(data).digest()


def _blocks(data: bytes, end: int = zlib.Z_SYNC_FLUSH) -> bytes:
    """Returns deflate blocks that end on a byte boundary and refer to no earlier data, so that they can be concatenated."""
    deflater = zlib.compressobj(GZIP_EFFORT, wbits=-zlib.MAX_WBITS)
    return deflater.compress(data) + deflater.flush(end)


_kept_blocks = lru_cache(KEPT_MAX)(_blocks)
_kept_digest = lru_cache(KEPT_MAX)(_digest)
