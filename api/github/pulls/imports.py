"""Takes the pull requests that ``repo import`` has read from another host.
GitHub has no such routes. ``node/records/pulls/source_pulls.py`` describes them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import replace

import msgspec
from starlette.requests import ClientDisconnect
from starlette.responses import Response

from api.git.body import BodyRefused, ClientGone, RequestBody
from api.git.budget import Share
from api.github.pulls.calls import written
from api.github.request import BODY_COPIES, ApiRequest
from api.lfs.problems import problem_of
from api.problems import problem
from api.rest.bodies import too_large
from node.common.ports.errors import DiskFull
from node.common.ports.objects import EMPTY_PACK
from node.records.pulls.records import NUMBER_MAX
from node.records.pulls.source_pulls import BATCH_BYTES_MAX, Batch


async def index(req: ApiRequest) -> Response:
    after = req.number("after", 0, NUMBER_MAX)
    return req.answer(await req.service.pulls.imports.versions(req.register, after))


async def create(req: ApiRequest) -> Response:
    """Streams the pack to git. The write stays on this node, because the body is not kept."""
    body = RequestBody(req.request.receive, dict(req.request.headers.raw), req.config)
    bytes_max = BATCH_BYTES_MAX + 1 + req.config.pack_bytes_max
    store = req.service.pulls.imports.store
    try:
        with Share(req.backend.budget, BODY_COPIES * BATCH_BYTES_MAX, req.client) as share:
            async with aclosing(body.pieces(bytes_max, "the batch")) as pieces:
                batch, start = await _batch_in(pieces, share)
                pack = _pack(start, pieces)
                results = await written(
                    req, lambda caller: store(replace(caller, elsewhere=None), batch, pack)
                )
    except ClientGone as error:
        raise ClientDisconnect from error
    except (BodyRefused, DiskFull) as error:
        raise problem_of(error) from error
    return req.answer(results)


async def _batch_in(pieces: AsyncIterator[bytes], share: Share) -> tuple[Batch, bytes]:
    """Reads the first line, and returns it with what has arrived of the pack."""
    line = bytearray()
    start = b""
    async for piece in pieces:
        text, newline, start = piece.partition(b"\n")
        await share.charge(BODY_COPIES * len(text))
        line += text
        if len(line) > BATCH_BYTES_MAX:
            raise too_large(BATCH_BYTES_MAX)
        if newline:
            break
    share.complete()
    try:
        return await asyncio.to_thread(msgspec.json.decode, line, type=Batch), start
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise problem("invalid-request", f"Invalid batch: {error}.") from error


async def _pack(start: bytes, rest: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield start or await anext(rest, EMPTY_PACK)
    async for piece in rest:
        yield piece
