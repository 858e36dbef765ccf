"""The server half of direct HTTP. It answers ``POST /replicate/{kind}`` with a signed envelope,
pack bytes or an error. ``DirectTransport`` posts its messages to ``/replicate/mail``.

This module needs no web framework. The front end reads the body (up to
``kinds.REQUEST_BYTES_MAX``), calls ``serve``, and sends the result. Any client can connect, but a
non-member only gets a short ``application/problem+json`` error. The codec counts the refusal, and
the request has no other effect.
"""

import asyncio
import logging
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import NamedTuple, cast

import msgspec

from broker.codec import MESSAGES_BYTES_MAX, MESSAGES_MAX, OUTDATED, Codec, EnvelopeRefused, Opened
from broker.direct import DirectTransport
from broker.kinds import BY_MESSAGE, DIRECT_REQUESTS, HEADER_BYTES_MAX, REQUEST_BYTES_MAX, REQUESTS
from node.common.ports.errors import NodeError
from node.common.ports.transport import (
    VOUCHER,
    VOUCHER_BYTES_MAX,
    DirectAnswer,
    Respondent,
    TaggedMessage,
)
from node.protocol.messages import AnyDownload, CheckCopy, History, HistoryPage, MakeCopy, Query
from node.protocol.model.reasons import Reason, code_of
from node.protocol.wire import DirectReply, DirectRequest

SERVED_MAX = 1024
"""The limit on concurrent requests from peers. Further requests get 503."""
BATCH_WAIT_S = 0.05
"""How long a batch of a read's queries waits for its next answer."""
BATCH_WAITS_MAX = 4
"""A batch takes at most this many of its waits in all."""
PAGES_AT_ONCE = 8
"""How many pages of a batch are in memory before their size is known."""
RETRY_AFTER_S = 1
"""The ``Retry-After`` delay that is sent with every 503."""


class _Batching(NamedTuple):
    wait_s: float
    at_once: int = MESSAGES_MAX


_BATCHING = {
    BY_MESSAGE[Query].word: _Batching(BATCH_WAIT_S),
    BY_MESSAGE[History].word: _Batching(0.5, PAGES_AT_ONCE),
    BY_MESSAGE[CheckCopy].word: _Batching(0.5),
    BY_MESSAGE[MakeCopy].word: _Batching(1.0),
}
"""The kinds of which a request may have several. Each is safe to cancel and to repeat."""

_STATUS = {
    "oversize": HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    "bad signature": HTTPStatus.FORBIDDEN,
    "unknown sender": HTTPStatus.FORBIDDEN,
    "wrong cluster": HTTPStatus.FORBIDDEN,
    "wrong receiver": HTTPStatus.MISDIRECTED_REQUEST,
    OUTDATED: HTTPStatus.CONFLICT,
}
_log = logging.getLogger(__name__)


class DirectServer:
    """Implements ``ports.DirectEndpoint``: verifies a peer's request, and passes it to the
    respondent or the transport."""

    def __init__(
        self, codec: Codec, respondent: Respondent, *, transport: DirectTransport | None
    ) -> None:
        """Without a ``transport``, only direct requests are served."""
        self._codec = codec
        self._transport = transport
        self._respondent = respondent
        self._served = {kind.word: kind.bytes_max + HEADER_BYTES_MAX for kind in DIRECT_REQUESTS}
        if transport is not None:
            self._served[REQUESTS] = REQUEST_BYTES_MAX
        self._served[VOUCHER] = VOUCHER_BYTES_MAX
        self._busy = 0

    def __repr__(self) -> str:
        return f"<DirectServer {self._codec.me}: {self._busy} in work>"

    async def serve(self, kind: str, body: bytes) -> DirectAnswer:
        if kind not in self._served:
            return problem(
                HTTPStatus.NOT_FOUND, "this node does not accept this kind of message over HTTP"
            )
        if self._busy >= SERVED_MAX:
            return problem(
                HTTPStatus.SERVICE_UNAVAILABLE, "too many concurrent requests from peers"
            )
        self._busy += 1
        try:
            return await self._serve(kind, body)
        except EnvelopeRefused as refusal:
            detail = str(refusal)
            if refusal.reason == "wrong version":
                detail = Reason.WRONG_VERSION.worded(detail)
            return problem(_STATUS.get(refusal.reason, HTTPStatus.BAD_REQUEST), detail)
        except NodeError as error:
            return problem(HTTPStatus.SERVICE_UNAVAILABLE, error.sentence)
        except Exception:
            # Handlers should not raise. If one does, the peer gets a 500.
            _log.exception("handler of %s failed", kind)
            return problem(
                HTTPStatus.INTERNAL_SERVER_ERROR,
                "the handler failed; the message may have been processed",
            )
        finally:
            self._busy -= 1

    async def _serve(self, kind: str, body: bytes) -> DirectAnswer:
        if len(body) > self._served[kind]:
            self._codec.refused["oversize"] += 1
            raise EnvelopeRefused("oversize", f"{kind} request is too large: {len(body)} bytes")
        if kind == VOUCHER:
            return await self._voucher(body)
        opened = self._codec.open(body)
        if kind == REQUESTS and self._transport is not None:
            envelope = await self._transport.receive(opened)
            return DirectAnswer(HTTPStatus.OK, envelope)

        word, *more = (BY_MESSAGE[type(tagged.message)].word for tagged in opened.messages)
        if more and {word, *more} == {kind} and kind in _BATCHING:
            envelope = await self._answer_all(opened, _BATCHING[kind])
            return DirectAnswer(HTTPStatus.OK, envelope)
        if more or word != kind:
            self._codec.refused["wrong path"] += 1
            raise EnvelopeRefused(
                "wrong path", f"{word} message was sent to the endpoint for {kind}"
            )

        message = cast(DirectRequest, opened.messages[0].message)
        if isinstance(message, AnyDownload):
            return await self._download(opened, message)
        reply = await self._respondent.on_question(opened.sender, message)
        return self._seal(opened, reply)

    async def _voucher(self, body: bytes) -> DirectAnswer:
        answer = await self._respondent.on_voucher(body)
        if answer is None:
            self._codec.refused["bad signature"] += 1
            raise EnvelopeRefused("bad signature", "the voucher was not signed by this node")
        return DirectAnswer(HTTPStatus.OK, answer, "application/octet-stream")

    async def _answer_all(self, opened: Opened, batching: _Batching) -> bytes:
        """Answers a batch of queries in one envelope. An answer is left out if it fails, is slow or
        does not fit, and the peer then resends that query separately (M3)."""
        turns = asyncio.Semaphore(batching.at_once)
        replies: list[TaggedMessage] = []
        room_bytes = MESSAGES_BYTES_MAX

        async def answer(tagged: TaggedMessage) -> None:
            nonlocal room_bytes
            query = cast(DirectRequest, tagged.message)
            async with turns:
                reply = await self._respondent.on_question(opened.sender, query)
            message = TaggedMessage(tagged.id, reply)
            size_bytes = self._codec.size_of(message)
            if size_bytes <= room_bytes:
                room_bytes -= size_bytes
                replies.append(message)

        tasks = [asyncio.create_task(answer(tagged)) for tagged in opened.messages]
        try:
            await _while_answering(tasks, batching.wait_s)
        finally:
            for task in tasks:
                task.cancel()
            ends = await asyncio.gather(*tasks, return_exceptions=True)
        if all(isinstance(end, NodeError) and type(end) is not EnvelopeRefused for end in ends):
            # The peer's circuit breaker must not count this as a success.
            raise cast(NodeError, ends[0])
        first = next(self._codec.seal_all(opened.sender, replies), None)
        return first.data if first else b""

    async def _download(self, opened: Opened, download: AnyDownload) -> DirectAnswer:
        chunks = await self._respondent.on_download(opened.sender, download)
        if chunks is None:
            return problem(HTTPStatus.NOT_FOUND, f"{download.name} is not here")
        return DirectAnswer(HTTPStatus.OK, chunks, "application/octet-stream")

    def _seal(self, opened: Opened, reply: DirectReply) -> DirectAnswer:
        """Signs the reply.
        An oversized history page is halved until it fits, and the peer then requests the rest."""
        request = opened.messages[0]
        while True:
            try:
                sealed = self._codec.seal(opened.sender, TaggedMessage(request.id, reply))
            except EnvelopeRefused as refusal:
                oversize = refusal.reason == "oversize"
                if oversize and isinstance(reply, HistoryPage) and len(reply.entries) > 1:
                    half = len(reply.entries) // 2
                    reply = replace(reply, entries=reply.entries[:half], packs=())
                    continue
                _log.error("%s to %s not sent: %s", type(reply).__name__, opened.sender, refusal)
                return problem(
                    HTTPStatus.INTERNAL_SERVER_ERROR, f"the answer cannot be sent: {refusal}"
                )
            return DirectAnswer(HTTPStatus.OK, sealed.data)


async def _while_answering(tasks: Collection[asyncio.Task[None]], wait_s: float) -> None:
    """Waits until all tasks have ended, or none has for ``wait_s``."""
    with suppress(TimeoutError):
        async with asyncio.timeout(BATCH_WAITS_MAX * wait_s):
            while tasks:
                done, tasks = await asyncio.wait(
                    tasks, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED
                )
                if not done:
                    return


def problem(status: HTTPStatus, detail: str) -> DirectAnswer:
    """Builds an RFC 9457 error response, with a ``code`` if ``detail`` has one."""
    body = {
        "type": "about:blank",
        "title": status.phrase,
        "status": int(status),
        "detail": detail[:500],
    }
    if code := code_of(detail):
        body["code"] = code
    retry_after_s = RETRY_AFTER_S if status is HTTPStatus.SERVICE_UNAVAILABLE else None
    return DirectAnswer(
        int(status), msgspec.json.encode(body), "application/problem+json", retry_after_s
    )
