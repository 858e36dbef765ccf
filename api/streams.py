"""A streaming response."""

from collections.abc import AsyncIterator

from fastapi import Response
from starlette.types import Receive, Scope, Send


class ByteStream(Response):
    """Streams an iterator and always closes it. Starlette's own class also watches for the client's
    disconnect, in a second task per response. That is not needed here, because the socket reports a
    disconnect."""

    def __init__(self, chunks: AsyncIterator[bytes], status: int, content_type: str) -> None:
        super().__init__(status_code=status, media_type=content_type)
        del self.headers["content-length"]
        self._chunks = chunks

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        try:
            await send(
                {
                    "type": "http.response.start",
                    "status": self.status_code,
                    "headers": self.raw_headers,
                }
            )
            async for chunk in self._chunks:
                await send({"type": "http.response.body", "body": chunk, "more_body": True})
            await send({"type": "http.response.body", "body": b"", "more_body": False})
        finally:
            close = getattr(self._chunks, "aclose", None)
            if close is not None:
                await close()
