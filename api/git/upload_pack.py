"""A fetch: look at the request, answer ``ls-refs`` in process, stream everything else from ``git upload-pack``.

The request is read to its end first, within bounds, and only a well-formed one is worth a process. The answer flows as fast
as the client reads; the process ends with the answer, or when the client hangs up.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from http import HTTPStatus

from api.git.advertise import ls_refs
from api.git.budget import Budget, Share
from api.git.exchange import GitExchange
from api.git.fetch_answer import RESULT, FetchAnswer
from api.git.fetch_request import BundleUri, FetchRequest, LsRefs, Nothing, Objects, read_request
from api.git.pkt import FLUSH_PKT
from api.request_log import RequestLogEntry, Told
from node.config import Config
from node.ports.errors import FetchBroke, FetchRefused, NodeError, RepositoryAbsent, TooSlow
from node.ports.objects import Stored
from node.ports.service import Service, Waiting, Wanted
from node.protocol.register import Register

BundleList = Callable[[Register], Awaitable[bytes]]
"""Makes the answer to ``bundle-uri``."""

THREAD_ABOVE_BYTES = 256 * 1024
"""A longer request is checked on a thread: 16 MiB of haves take a quarter of a second."""


async def upload_pack(
    exchange: GitExchange,
    service: Service,
    config: Config,
    budget: Budget,
    version: int,
    read: Callable[[], Awaitable[Register]],
    bundle_list: BundleList,
) -> None:
    """Answer ``POST …/git-upload-pack``; ``read`` brings the repository, at the consistency asked for."""
    with Share(budget, config.fetch_request_bytes_max) as share:
        body = await exchange.body.whole(config.fetch_request_bytes_max, "the fetch request", share)
        answering = answer_fetch(exchange, service, share, version, body, read, bundle_list)
        del body  # a crowd keeps one copy
        await answering


async def answer_fetch(
    exchange: GitExchange,
    service: Service,
    share: Share,
    version: int,
    body: bytes,
    read: Callable[[], Awaitable[Register]],
    bundle_list: BundleList | None = None,
) -> None:
    """``share`` has paid for ``body``."""
    asked = await look_at(body, version)
    if not isinstance(asked, Objects):
        exchange.log_entry.route = "refs"
    register = await read()
    if isinstance(asked, Nothing):
        await exchange.answer(HTTPStatus.OK, RESULT, b"")
    elif isinstance(asked, BundleUri):
        await exchange.answer(HTTPStatus.OK, RESULT, await bundle_list(register) if bundle_list else FLUSH_PKT)
    elif isinstance(asked, LsRefs):
        service.expect_fetch(register)
        await send_pieces(exchange, RESULT, ls_refs(register, asked))
    else:
        body = share.one_copy((register.repository, version, asked.same), body)
        wanted = Wanted(body, "version=2" if version == 2 else "", asked.same)
        await _stream(exchange, asked, service.upload_pack(register, wanted, client=exchange.client))


async def send_pieces(exchange: GitExchange, content_type: bytes, pieces: Iterator[bytes]) -> None:
    """An answer made here: a short one in one piece, a long one as the client takes it."""
    piece = next(pieces)
    following = next(pieces, None)
    if following is None:
        await exchange.answer(HTTPStatus.OK, content_type, piece)
        return
    await exchange.start(HTTPStatus.OK, content_type)
    await exchange.write(piece)
    while following is not None:
        await exchange.write(following)
        await asyncio.sleep(0)  # a write to a fast client never waits
        following = next(pieces, None)
    await exchange.end()


async def look_at(body: bytes, version: int) -> FetchRequest:
    """Raises as ``read_request``."""
    if len(body) > THREAD_ABOVE_BYTES:
        return await asyncio.to_thread(read_request, body, version)
    return read_request(body, version)


async def _stream(exchange: GitExchange, asked: Objects, answer: AsyncIterator[bytes | Stored | Waiting]) -> None:
    """Send until the answer ends or the client hangs up, whichever is first, be it while it waits for its turn; what is behind
    the answer ends with it."""
    try:
        await exchange.until_gone(_send_all(FetchAnswer(exchange, asked), exchange.log_entry, answer))
    finally:
        if (close := getattr(answer, "aclose", None)) is not None:
            await close()


async def _send_all(client: FetchAnswer, log_entry: RequestLogEntry, answer: AsyncIterator[bytes | Stored | Waiting]) -> None:
    try:
        async for piece in answer:
            await (client.wait(piece) if isinstance(piece, Waiting) else client.write(piece))
    except NodeError as error:
        log_entry.tell(_told(error), f"the answer was cut short: {error}" if client.begun else str(error))
        log_entry.alias = "fetch cut short" if client.begun else ""
        if client.begun:
            return  # so that the client knows: an answer that ended properly would look whole
        if isinstance(error, FetchBroke) and error.answer:
            await client.write(error.answer)
        elif client.waited:
            await client.refuse(str(error))
        else:
            raise
    await client.end()


def _told(error: NodeError) -> Told:
    if isinstance(error, TooSlow):
        return "left"
    return "refused" if isinstance(error, FetchRefused | RepositoryAbsent) else "failed"
