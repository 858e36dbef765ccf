"""Wraps a page's body in the common layout, and builds the response with its headers, ``ETag`` and
compression. Also finds the labels that pages show beside a repository's name.

A browser's Back button shows a stored page without revalidating it. So only what a visitor without
a session gets may be stored. Some browsers keep any page in memory, and ``page.js`` checks those.
"""

import asyncio
import gzip
import struct
import time
import zlib
from collections.abc import Sequence
from functools import lru_cache
from hashlib import blake2b
from typing import NamedTuple

from starlette.requests import Request
from starlette.responses import Response

from api.etags import etag_of, is_cached
from api.shared.forks import forks_among
from api.shared.headers import GUARDS, caching
from api.web import static
from api.web.page_request import Page, PageRequest
from node.protocol.model.names import RepositoryName
from node.protocol.queries import PULLS_MAX
from node.records.access.credentials import expiry
from node.records.access.rules import Right
from node.records.pulls.people import is_account
from node.service.workers.html.formatting import with_times

THREAD_ABOVE_BYTES = 48 * 1024
"""A body above this size is hashed and compressed in a thread.
At this size, the work takes a millisecond."""

POLICY = (
    "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)


PAGE_HEADERS = {
    **GUARDS,
    "content-security-policy": POLICY,
    "vary": "Accept, Accept-Encoding, Cookie",
}

GZIP_EFFORT = 3
KEPT_BYTES = range(64 * 1024, 1024**2)
"""Page bodies in this size range are cached.
The cache keeps the ``KEPT_MAX`` most recently used bodies."""
KEPT_MAX = 16

_HEADER = gzip.compress(b"", mtime=0)[:10]


async def framed(req: PageRequest, page: Page) -> Response:
    return await _between(req, page, *await frame_of(req, page))


async def unframed(req: PageRequest, page: Page) -> Response:
    """For a part of a page, which a script inserts."""
    return await _between(req, page, b"", b"")


async def _between(req: PageRequest, page: Page, before: bytes, after: bytes) -> Response:
    parts = before, page.html, after
    if len(page.html) > THREAD_ABOVE_BYTES:
        return await asyncio.to_thread(_answer, req, page, parts)
    return _answer(req, page, parts)


async def frame_of(req: PageRequest, page: Page) -> tuple[bytes, bytes]:
    """Returns the layout before and after the page's body."""
    labels: list[str] = []
    if req.found:
        [labels] = await labels_of(req, [req.name])
    frame = req.render(
        "frame.html",
        page=page,
        labels=labels,
        address=static.address,
        expiring=_expiring_token(req),
        alone_s=req.service.contents.alone_s if req.old else 0,
        count=_count(req),
        has_pushes=req.found is not None and req.has_role(req.found.repository),
        has_settings=req.found is not None and req.may(Right.ADMIN, req.found.repository),
    )
    before, _, after = frame.rpartition(b"<!-- middle -->")
    return before, after


class Count(NamedTuple):
    """How many pull requests wait for the viewer. No page waits for it: ``page.js`` fetches it."""

    words: str
    """The last known number. It is empty for 0."""
    address: str


def _count(req: PageRequest) -> Count | None:
    if not (req.has_session and is_account(req.service.access.state, req.who)):
        return None
    number = req.service.pulls.inbox.known_count(req.who) or 0
    words = f"{PULLS_MAX}+" if number > PULLS_MAX else str(number or "")
    # Forms lead to a pull request's page, where the count must show their effect.
    query = "?now=1" if req.found and req.is_about_pull else ""
    return Count(words, f"{req.root}/-/pulls/count{query}")


class ExpiringToken(NamedTuple):
    renews_itself: bool
    advice: str


def _expiring_token(req: PageRequest) -> ExpiringToken | None:
    if not expiry.expires_soon(req.who, req.now):
        return None
    return ExpiringToken(expiry.renews_itself(req.who), expiry.advice(req.who))


def accepts_gzip(request: Request) -> bool:
    return "gzip" in request.headers.get("accept-encoding", "")


def _answer(req: PageRequest, page: Page, parts: tuple[bytes, ...]) -> Response:
    request = req.request
    now_s = time.time()
    before, middle, after = (with_times(part, now_s) for part in parts)
    headers = PAGE_HEADERS | caching(req) | page.headers
    if page.secret:
        headers["cache-control"] = "no-store"
        return Response(before + middle + after, page.status, headers, "text/html")
    if page.status == 200 and request.method != "POST":
        headers["etag"] = etag_of(before + digest(middle) + after)
        if is_cached(request, headers["etag"]):
            return Response(None, 304, headers)
    if accepts_gzip(request):
        headers["content-encoding"] = "gzip"
        return Response(gzipped(before, middle, after), page.status, headers, "text/html")
    return Response(before + middle + after, page.status, headers, "text/html")


def gzipped(before: bytes, middle: bytes, after: bytes) -> bytes:
    """Returns one gzip stream (RFC 1951, 1952).
    A large body is compressed once, and reused in each viewer's layout."""
    if len(middle) not in KEPT_BYTES:
        return gzip.compress(before + middle + after, GZIP_EFFORT, mtime=0)
    checksum = zlib.crc32(after, zlib.crc32(middle, zlib.crc32(before)))
    trailer = struct.pack("<II", checksum, len(before) + len(middle) + len(after))
    return b"".join(
        (_HEADER, _blocks(before), _kept_blocks(middle), _blocks(after, zlib.Z_FINISH), trailer)
    )


def digest(middle: bytes) -> bytes:
    return _kept_digest(middle) if len(middle) in KEPT_BYTES else _digest(middle)


def _digest(data: bytes) -> bytes:
    return blake2b(data).digest()


def _blocks(data: bytes, end: int = zlib.Z_SYNC_FLUSH) -> bytes:
    """Returns deflate blocks that end on a byte boundary and refer to no earlier data, so that they
    can be concatenated."""
    deflater = zlib.compressobj(GZIP_EFFORT, wbits=-zlib.MAX_WBITS)
    return deflater.compress(data) + deflater.flush(end)


_kept_blocks = lru_cache(KEPT_MAX)(_blocks)
_kept_digest = lru_cache(KEPT_MAX)(_digest)


async def labels_of(req: PageRequest, names: Sequence[RepositoryName]) -> list[list[str]]:
    """Returns every label of each repository.
    A fork's parent may be hidden from the viewer, so it is not named."""
    access = req.service.access
    forks = await forks_among(req, names)
    labels = []
    for name in names:
        record = access.state.repository(name.key)
        applies = {
            record.visibility: not access.open,
            "archived": record.archived,
            "fork": name.key in forks,
        }
        labels.append([label for label, is_true in applies.items() if is_true])
    return labels
