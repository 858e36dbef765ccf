"""Streams and decompresses a request body, with limits on time, size and compression ratio.

A client may be silent for at most ``Config.body_timeout_s``, and must sustain a minimum average
rate: otherwise one byte every 29 seconds could keep a push open for years. Delays caused by this
node (back-pressure) are not counted. This module reads ASGI events; the HTTP server handles framing
(chunked, content-length, and conflicts between the two).

    BodyRefused
    ├── ClientGone          the client disconnected, so no response can be sent
    ├── BodyTimeout         the client is silent, or far too slow
    ├── BodyTooLarge
    └── BodyMalformed       corrupt gzip, or an unknown encoding
"""

import asyncio
import zlib
from collections.abc import AsyncGenerator, Iterator, Mapping

from starlette.types import Receive

from api.disconnects import until_disconnected
from api.git.budget import Share
from node.config import Config

PIECE_BYTES_MAX = 256 * 1024
"""Compressed bodies are inflated in pieces of at most this size."""

RATIO_FREE_BYTES = 1024**2
"""The decompressed size up to which the compression ratio is not checked."""

PACE_BYTES_S = 256
"""The minimum average rate after the first ``body_timeout_s``: a tenth of the speed of a 2G
connection."""


class BodyRefused(Exception):
    """The body was rejected, and none of it was used.
    Retrying with the same body helps only if the cause was a timeout."""


class ClientGone(BodyRefused):
    """The connection is closed."""


class BodyTimeout(BodyRefused):
    """The client was silent for too long, or its average rate was too low."""


class BodyTooLarge(BodyRefused):
    """The body exceeds a size limit."""


class BodyMalformed(BodyRefused):
    """The body is not in the encoding that its headers declare."""


class RequestBody:
    """A request body that can be read once, in the chunks in which it arrived."""

    def __init__(self, receive: Receive, headers: Mapping[bytes, bytes], config: Config) -> None:
        self._receive = receive
        self._config = config
        self._encoding = headers.get(b"content-encoding", b"").strip().lower()
        self._declared = headers.get(b"content-length", b"")
        self._waited_s = 0.0
        self._received = 0
        self.ended = not self._declared.strip(b"0") and b"transfer-encoding" not in headers

    async def pieces(self, bytes_max: int, what: str, advice: str = "") -> AsyncGenerator[bytes]:
        """Yields the decoded body, which may be at most ``bytes_max`` long. ``what`` names the body
        in error messages, and ``advice`` is added to the message for a body that is too long.

        Raises:
            BodyRefused: always raised as one of its subclasses.
        """
        too_large = f"{what} is larger than {bytes_max} bytes" + (f"; {advice}" if advice else "")
        if not self._encoding and self._declared.isdigit() and int(self._declared) > bytes_max:
            raise BodyTooLarge(too_large)

        inflate = self._inflater()
        total = 0
        while not self.ended:
            piece = await self._next()
            parts = inflate.feed(piece) if inflate else (piece,)
            for part in parts:
                total += len(part)
                if total > bytes_max:
                    raise BodyTooLarge(too_large)
                if part:
                    yield part
        if inflate:
            inflate.finish()

    async def read_all(self, bytes_max: int, what: str, share: Share, advice: str = "") -> bytes:
        """Returns the whole decoded body, and charges its memory to ``share``."""
        body = bytearray()
        async for piece in self.pieces(bytes_max, what, advice):
            await share.charge(len(piece))
            body += piece
        share.complete()
        return bytes(body)

    async def skip(self, bytes_max: int, time_s: float) -> None:
        """Discards the body until it ends, a limit is reached, or the client disconnects."""
        if self.ended:
            return
        skipped = 0
        try:
            async with asyncio.timeout(time_s):
                while not self.ended and skipped < bytes_max:
                    skipped += len(await self._next())
        except TimeoutError, BodyRefused:
            return  # the connection is closed after this response anyway

    async def gone(self) -> None:
        """Waits until the client disconnects. Call it only after the body has ended."""
        await until_disconnected(self._receive)

    async def _next(self) -> bytes:
        loop = asyncio.get_running_loop()
        patience_s = self._config.body_timeout_s
        began = loop.time()
        try:
            async with asyncio.timeout(patience_s):
                message = await self._receive()
        except TimeoutError:
            raise BodyTimeout(f"the client sent no data for {patience_s:g} s") from None
        if message["type"] != "http.request":
            self.ended = True
            raise ClientGone("the client hung up")

        self._waited_s += loop.time() - began
        body: bytes = message.get("body", b"")
        self._received += len(body)
        self.ended = not message.get("more_body", False)
        allowed_s = patience_s + self._received / PACE_BYTES_S
        if self._waited_s > allowed_s and not self.ended:
            raise BodyTimeout(
                f"the request body is arriving at less than {PACE_BYTES_S} bytes a second"
            )
        return body

    def _inflater(self) -> _Inflater | None:
        if self._encoding in (b"", b"identity"):
            return None
        if self._encoding in (b"gzip", b"x-gzip"):
            return _Inflater(16 + zlib.MAX_WBITS, self._config.gzip_ratio_max)
        if self._encoding == b"deflate":
            return _Inflater(zlib.MAX_WBITS, self._config.gzip_ratio_max)
        raise BodyMalformed("unsupported Content-Encoding: must be gzip or deflate")


class _Inflater:
    """Decompresses one gzip or zlib stream in chunks of bounded size."""

    def __init__(self, window_bits: int, ratio_max: int) -> None:
        self._stream = zlib.decompressobj(window_bits)
        self._ratio_max = ratio_max
        self._input_bytes = 0
        self._output_bytes = 0

    def feed(self, data: bytes) -> Iterator[bytes]:
        self._input_bytes += len(data)
        while data:
            try:
                part = self._stream.decompress(data, PIECE_BYTES_MAX)
            except zlib.error as error:
                raise BodyMalformed(f"the compressed request body is damaged ({error})") from None
            self._output_bytes += len(part)
            allowed_bytes = max(RATIO_FREE_BYTES, self._ratio_max * self._input_bytes)
            if self._output_bytes > allowed_bytes:
                raise BodyTooLarge(
                    f"the request body decompresses to more than {self._ratio_max} times its size"
                )
            if self._stream.unused_data:
                raise BodyMalformed("there is extra data after the compressed request body")
            yield part
            data = self._stream.unconsumed_tail

    def finish(self) -> None:
        if not self._stream.eof:
            raise BodyMalformed("the compressed request body is cut short")
