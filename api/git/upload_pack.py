"""Serves a fetch: validates the request, answers ``ls-refs`` in process, and streams everything
else from ``git upload-pack``.

The whole request is read first, within limits, and a process is spawned only if it is well-formed.
The response is sent as fast as the client reads. The process ends when the response is complete, or
when the client disconnects.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from functools import partial
from http import HTTPStatus

from api.git.advertise import ls_refs, prepared
from api.git.budget import Budget, Share
from api.git.exchange import GitExchange
from api.git.fetch_answer import RESULT, FetchAnswer
from api.git.fetch_request import (
    BadFetchRequest,
    BundleUri,
    FetchRequest,
    LsRefs,
    Nothing,
    Objects,
    read_request,
)
from api.git.guest_fetch import restricted
from api.git.pkt import FLUSH_PKT
from api.request_log import RequestLogEntry, RequestResult
from node.common.ports.errors import FetchFailed, FetchRefused, NodeError, RepositoryAbsent, TooSlow
from node.common.ports.stored import Stored
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.service.facade import Service
from node.service.read.shared_answer import Waiting
from node.service.read.upload_pack import UploadPackRequest

BundleList = Callable[[Register], Awaitable[bytes]]
"""Builds the response to ``bundle-uri``."""

FETCH_LESS = (
    "fetch fewer refs or files at a time, clone without --filter, "
    "or ask an operator to raise fetch_request_bytes_max"
)

THREAD_ABOVE_BYTES = 256 * 1024
"""A request above this size is parsed in a thread, because parsing 16 MiB of haves takes up to a
second."""


async def upload_pack(
    exchange: GitExchange,
    service: Service,
    budget: Budget,
    version: int,
    by: Credential,
    read: Callable[[], Awaitable[Register]],
    bundle_list: BundleList,
) -> None:
    """Serves ``POST …/git-upload-pack``.
    ``read`` reads the repository at the requested consistency."""
    bytes_max = exchange.config.fetch_request_bytes_max
    with Share(budget, bytes_max, exchange.client) as share:
        body = await exchange.body.read_all(bytes_max, "the fetch request", share, FETCH_LESS)
        answering = answer_fetch(
            exchange, service, share, version, body=body, by=by, read=read, bundle_list=bundle_list
        )
        del body  # drop this reference, so that identical requests can share one copy
        await answering


async def answer_fetch(
    exchange: GitExchange,
    service: Service,
    share: Share,
    version: int,
    body: bytes,
    by: Credential,
    read: Callable[[], Awaitable[Register]],
    bundle_list: BundleList | None = None,
) -> None:
    """Answers a fully received request.
    The caller has already counted the size of ``body`` against ``share``."""
    asked = await parse_request(body, version)
    if isinstance(asked, Objects):
        exchange.log_entry.classify(asked.kind, limited=asked.limited)
    else:
        exchange.log_entry.classify("refs" if isinstance(asked, LsRefs) else "negotiation")
        exchange.log_entry.route = "refs"

    register = await read()
    if isinstance(asked, LsRefs | Objects):
        _check_object_format(asked, register)
    is_guest = service.access.is_guest(by, register.repository)

    if isinstance(asked, Nothing):
        await exchange.answer(HTTPStatus.OK, RESULT, b"")
    elif isinstance(asked, BundleUri):
        listed = await bundle_list(register) if bundle_list else FLUSH_PKT
        await exchange.answer(HTTPStatus.OK, RESULT, listed)
    elif isinstance(asked, LsRefs):
        service.fetches.expect_fetch(register)
        if is_guest:
            await service.published.advertised(register)
        heads = {}
        if asked.pull_prefixes:
            heads = await service.pulls.reader.head_refs(register, asked.pull_prefixes, by)
            withheld = await service.published.withheld(register, by, set(heads.values()))
            heads = {ref: oid for ref, oid in heads.items() if oid not in withheld}
        advertise = partial(ls_refs, asked=asked, computed=heads)
        pieces = await prepared(advertise, service, register, by, asked.prefixes)
        await send_pieces(exchange, RESULT, pieces)
    else:
        objects = asked
        if is_guest:
            try:
                body, objects = await restricted(
                    service.published, register, by, body, objects, version
                )
            except FetchRefused as refused:
                exchange.log_entry.record("refused", str(refused))
                await exchange.answer(HTTPStatus.OK, RESULT, refused.answer)
                return
        body = share.one_copy((register.repository, version, objects.same), body)
        wanted = UploadPackRequest(body, "version=2" if version == 2 else "", objects.same)
        answer = service.fetches.upload_pack(register, wanted, client=exchange.client)
        await _stream(exchange, objects, answer)


def _check_object_format(asked: LsRefs | Objects, register: Register) -> None:
    if asked.object_format and asked.object_format is not register.object_format:
        raise BadFetchRequest(
            f"mismatched object format: server {register.object_format.value}; "
            f"client {asked.object_format.value}"
        )


async def send_pieces(exchange: GitExchange, content_type: bytes, pieces: Iterator[bytes]) -> None:
    """Sends a response that was built in process.
    A short response is sent at once, and a long one at the client's pace."""
    piece = next(pieces)
    following = next(pieces, None)
    if following is None:
        await exchange.answer(HTTPStatus.OK, content_type, piece)
        return
    await exchange.start(HTTPStatus.OK, content_type)
    await exchange.write(piece)
    while following is not None:
        await exchange.write(following)
        await asyncio.sleep(0)  # yield to other tasks, because writes to a fast client never block
        following = next(pieces, None)
    await exchange.end()


async def parse_request(body: bytes, version: int) -> FetchRequest:
    """Calls ``read_request``, in a thread if the body is large, and raises the same errors."""
    if len(body) > THREAD_ABOVE_BYTES:
        return await asyncio.to_thread(read_request, body, version)
    return read_request(body, version)


async def _stream(
    exchange: GitExchange, asked: Objects, answer: AsyncIterator[bytes | Stored | Waiting]
) -> None:
    """Streams the response until it ends or the client disconnects. A disconnect is noticed even
    while the client is queued. The source of the response is always closed."""
    try:
        client = FetchAnswer(exchange, asked)
        await exchange.until_gone(_send_all(client, exchange.log_entry, answer))
    finally:
        close = getattr(answer, "aclose", None)
        if close is not None:
            await close()


async def _send_all(
    client: FetchAnswer, log_entry: RequestLogEntry, answer: AsyncIterator[bytes | Stored | Waiting]
) -> None:
    try:
        async for piece in answer:
            if isinstance(piece, Waiting):
                await client.wait(piece)
            else:
                await client.write(piece)
    except NodeError as error:
        reason = f"the answer was cut short: {error}" if client.begun else str(error)
        log_entry.record(_result_of(error), reason)
        if client.begun:
            # Leave the response truncated; if it ended normally, it would look complete.
            return
        if isinstance(error, FetchFailed) and error.answer:
            await client.write(error.answer)
        elif client.waited:
            await client.refuse(str(error))
        else:
            raise
    await client.end()


def _result_of(error: NodeError) -> RequestResult:
    if isinstance(error, TooSlow):
        return "left"
    return "refused" if isinstance(error, FetchRefused | RepositoryAbsent) else "failed"
