"""A streaming response."""

import asyncio
from collections.abc import AsyncIterator
from typing import override

from fastapi import Response
from starlette.types import Message, Receive, Scope, Send

from api.disconnects import until_disconnected
from api.request_log import log_entry_of
from node.common.ports.stored import Stored
from node.common.tasks import cancel_all

PASSED_ON = "passed_on"
"""Set in a request's ``state`` once it is known to come from a peer that may pass the response on
to a client. That peer reads at its client's speed, but with long pauses."""

ZERO_COPY = "http.response.zerocopysend"
"""ASGI's extension for sending part of a file. This server adds ``Stored.on_read`` to it."""


def body_message(piece: bytes | Stored) -> Message:
    """Returns the ASGI message for a piece that does not end its response."""
    if isinstance(piece, Stored):
        file = {"file": piece.file, "offset": piece.at, "count": piece.size}
        return {"type": ZERO_COPY, **file, "on_read": piece.on_read, "more_body": True}
    return {"type": "http.response.body", "body": piece, "more_body": True}


def piece_in(message: Message) -> bytes | Stored:
    """The inverse of ``body_message``."""
    if message["type"] == ZERO_COPY:
        return Stored(message["file"], message["offset"], message["count"], message.get("on_read"))
    body: bytes = message.get("body", b"")
    return body


class ByteStream(Response):
    """Streams an iterator until it ends or the client disconnects, and always closes it.
    Unlike Starlette's class, it sends ``Stored`` pieces, and never cancels the iterator."""

    def __init__(
        self, chunks: AsyncIterator[bytes | Stored], status: int, content_type: str
    ) -> None:
        super().__init__(status_code=status, media_type=content_type)
        del self.headers["content-length"]
        self._chunks = chunks

    @override
    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        # A send to a client that has left succeeds, so only ``receive`` tells.
        gone = asyncio.create_task(until_disconnected(receive))
        try:
            await send(
                {
                    "type": "http.response.start",
                    "status": self.status_code,
                    "headers": self.raw_headers,
                }
            )
            async for chunk in self._chunks:
                await send(body_message(chunk))
                if gone.done():
                    log_entry_of(scope).record("left", "the client hung up")
                    return
            await send({"type": "http.response.body", "body": b"", "more_body": False})
        finally:
            gone.cancel()  # also if closing fails
            close = getattr(self._chunks, "aclose", None)
            if close is not None:
                await close()
            await cancel_all([gone])
