"""The metrics port, which serves ``/metrics``, ``/livez`` and ``/readyz`` without authentication.

It is independent of the client port, so it answers even if that port is overloaded or not open yet
(W2). It serves no secrets (W3), and no token is required, because a node without a majority cannot
validate tokens.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from http import HTTPStatus

from node.common.net.listeners import ALL
from node.common.text.hosts import url_host
from node.runtime.telemetry.text import CONTENT_TYPE

CONNECTIONS_MAX = 8
"""Above this limit, each new connection closes the oldest connection, so that idle clients cannot
lock Prometheus out."""
CONNECTION_S = 5.0
REQUEST_BYTES_MAX = 16 * 1024

Answer = tuple[HTTPStatus, bytes]


class MetricsPort:
    """Serves one request per connection.
    The ``ready`` callback receives the role to check: ``read`` or ``write``."""

    def __init__(self, text: Callable[[], Awaitable[bytes]], ready: Callable[[str], bool]) -> None:
        self._text = text
        self._ready = ready
        self._served: dict[asyncio.Task[None], asyncio.StreamWriter] = {}
        """The open connections, oldest first."""

    @asynccontextmanager
    async def open(self, host: str, port: int) -> AsyncIterator[None]:
        """Raises ``OSError`` if the node cannot listen on the address."""
        try:
            # Given no host, asyncio listens in each family that the machine has.
            server = await asyncio.start_server(
                self._accept, None if host == ALL else host, port, limit=REQUEST_BYTES_MAX
            )
        except OSError as error:
            address = url_host(host, port)
            raise OSError(
                f"metrics cannot be served on {address} ({error.strerror}); "
                "set another metrics_port"
            ) from error
        try:
            yield
        finally:
            server.close()
            tasks = list(self._served)
            for task in tasks:
                self._end(task)
            await asyncio.gather(*tasks, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._served) >= CONNECTIONS_MAX:
            self._end(next(iter(self._served)))
        task = asyncio.create_task(self._serve(reader, writer))
        self._served[task] = writer
        task.add_done_callback(self._end)

    def _end(self, task: asyncio.Task[None]) -> None:
        writer = self._served.pop(task, None)
        if writer is not None:
            writer.transport.abort()
        if not task.done():
            task.cancel()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(
            TimeoutError, ConnectionError, asyncio.IncompleteReadError, asyncio.LimitOverrunError
        ):
            async with asyncio.timeout(CONNECTION_S):
                method, _, rest = (await reader.readuntil(b"\r\n\r\n")).partition(b" ")
                status, body = await self._answer(method, rest.partition(b" ")[0])
                writer.write(_head(status, len(body)) + (b"" if method == b"HEAD" else body))
                writer.close()
                await writer.wait_closed()

    async def _answer(self, method: bytes, target: bytes) -> Answer:
        if method not in (b"GET", b"HEAD"):
            return HTTPStatus.METHOD_NOT_ALLOWED, b"use GET\n"
        match target.partition(b"?")[::2]:
            case b"/metrics", _:
                return HTTPStatus.OK, await self._text()
            case b"/livez", _:
                return HTTPStatus.OK, b"alive\n"
            case b"/readyz", b"" | b"role=read" | b"role=write" as query:
                ready = self._ready("write" if query == b"role=write" else "read")
                if ready:
                    return HTTPStatus.OK, b"ready\n"
                return HTTPStatus.SERVICE_UNAVAILABLE, b"not ready\n"
        return (
            HTTPStatus.NOT_FOUND,
            b"this port serves /metrics, /livez, /readyz and /readyz?role=write\n",
        )


def _head(status: HTTPStatus, length: int) -> bytes:
    lines = [
        f"HTTP/1.1 {status.value} {status.phrase}",
        f"content-type: {CONTENT_TYPE}",
        f"content-length: {length}",
    ]
    return "\r\n".join((*lines, "allow: GET, HEAD", "connection: close", "", "")).encode()
