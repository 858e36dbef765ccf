"""``PUT`` and ``GET objects/SHA256``: the bytes of one file.

Reference: https://github.com/git-lfs/git-lfs/blob/main/docs/api/basic-transfers.md
"""

import re
from contextlib import aclosing
from http import HTTPStatus

from api.git.exchange import NO_CACHE
from api.lfs.call import Call
from api.lfs.problems import lfs_problem
from node.access.rules import Right
from node.protocol.ids import Digest
from node.protocol.lfs import LargeFile

_RANGE = re.compile(rb"bytes=([0-9]{1,18})-([0-9]{1,18})?")
_NEVER_SHOWN = ((b"x-content-type-options", b"nosniff"), (b"content-disposition", b"attachment"))
"""A file is anybody's bytes, at the address of the page."""


async def upload(call: Call, sha256: str) -> None:
    """200 means what ``ok`` means to git."""
    await call.admit(Right.WRITE)
    exchange = call.exchange
    length = exchange.headers.get(b"content-length", b"")
    if not (length.isdigit() and len(length) < 19) or b"content-encoding" in exchange.headers:
        raise lfs_problem("length-required")
    file = LargeFile(Digest(sha256), int(length))
    async with aclosing(exchange.body.pieces(file.size_bytes, "the file")) as pieces:
        call.committed(await call.service.files.upload(await call.register(), file, pieces, by=call.by))
    await call.answer({})


async def download(call: Call, sha256: str) -> None:
    await call.admit(Right.FETCH)
    exchange, listed = call.exchange, (await call.register()).files.get(Digest(sha256))
    if listed is None:  # L3
        raise lfs_problem("file-absent")
    size = listed.file.size_bytes
    part = _part(exchange.headers.get(b"range", b""), size)
    first, end = part or (0, size)
    headers = [*NO_CACHE, *_NEVER_SHOWN, (b"accept-ranges", b"bytes"), (b"content-length", b"%d" % (end - first))]
    headers += [(b"content-range", b"bytes %d-%d/%d" % (first, end - 1, size))] if part else []
    left = 0 if exchange.method == "HEAD" else end - first
    async with aclosing(call.service.files.download(listed.file, first)) as pieces:
        piece = await anext(pieces, b"") if left else b""  # a refusal is still possible
        await exchange.start(HTTPStatus.PARTIAL_CONTENT if part else HTTPStatus.OK, b"application/octet-stream", headers)
        while piece:
            await exchange.write(piece[:left])
            left -= len(piece)
            piece = await anext(pieces, b"") if left > 0 else b""
    await exchange.end()


def _part(header: bytes, size: int) -> tuple[int, int] | None:
    """(first, end) of one range with a beginning. RFC 9110 allows to ignore all others."""
    found = _RANGE.fullmatch(header.strip())
    if found is None or (found[2] and int(found[2]) < int(found[1])):
        return None
    if int(found[1]) >= size:
        raise lfs_problem("bad-range", headers={"Content-Range": f"bytes */{size}"})
    return int(found[1]), min(int(found[2] or size) + 1, size)
