"""The real front end on loopback with a fake node behind it, and clients that write raw bytes.
Timeouts are shortened to tenths of a second, and every wait is bounded."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from api.app import create_app
from api.server.connection import Connections
from api.server.limits import Limits
from api.server.server import listen, serve
from node.config.keys import server_certificate
from tests.support.fakes.service import FakeService, make_config
from tests.support.in_process.stalls import ignore_stalls
from tests.support.values.certificates import certify

QUICK = Limits(
    header_timeout_s=0.6,
    keep_alive_s=1.0,
    body_stall_s=0.6,
    write_stall_s=0.8,
    linger_s=0.5,
    crowded_patience_s=0.4,
    drain_s=3,
)


@dataclass
class Server:
    port: int
    service: FakeService
    tls: ssl.SSLContext | None = None
    """The client's TLS context."""

    async def connect(self) -> Client:
        named = "localhost" if self.tls else None
        return Client(
            *await asyncio.open_connection(
                "127.0.0.1", self.port, ssl=self.tls, server_hostname=named
            )
        )

    async def say(self, data: bytes) -> tuple[int, bytes]:
        """Sends ``data`` and reads until the server closes.
        Returns the first HTTP status (or 0) and all received bytes."""
        async with asyncio.timeout(8):
            client = await self.connect()
            await client.send(data)
            return await client.until_closed()


class Client:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    async def send(self, data: bytes) -> None:
        self.writer.write(data)
        await self.writer.drain()

    async def answer(self) -> tuple[int, bytes]:
        """Reads one response with a Content-Length, and leaves the connection open."""
        async with asyncio.timeout(8):
            head = await self.reader.readuntil(b"\r\n\r\n")
            length = next(
                int(line.split(b":")[1])
                for line in head.lower().split(b"\r\n")
                if line.startswith(b"content-length")
            )
            return int(head.split()[1]), head + await self.reader.readexactly(length)

    async def until_closed(self) -> tuple[int, bytes]:
        received = b""
        try:
            async with asyncio.timeout(8):
                while chunk := await self.reader.read(65_536):
                    received += chunk
        except ConnectionResetError:
            pass
        finally:
            self.writer.close()
        return (int(received.split()[1]) if received.startswith(b"HTTP/1.1 ") else 0), received


@asynccontextmanager
async def serving(
    tmp_path: Path, limits: Limits = QUICK, app: Any = None, *, tls: bool = False, **settings: Any
) -> AsyncIterator[Server]:
    ignore_stalls()
    service = FakeService()
    if tls:
        settings["tls_certificate"], settings["tls_key"] = certify(tmp_path)
    config = make_config(tmp_path, **settings)
    listener = listen("127.0.0.1", 0)
    stop = asyncio.Event()
    started = asyncio.Event()
    port = listener.getsockname()[1]
    app = app or create_app(service, config)
    certificate = server_certificate(config)
    serving = serve(
        app,
        config,
        connections=limits and Connections(limits),
        certificate=certificate,
        sockets=[listener],
        on_started=started.set,
        stop=stop,
    )
    task = asyncio.create_task(serving)
    try:
        async with asyncio.timeout(10):
            await started.wait()
        yield Server(
            port,
            service,
            ssl.create_default_context(cafile=config.tls_certificate) if tls else None,
        )
    finally:
        stop.set()
        async with asyncio.timeout(15):
            await task


async def lifespan(receive: Any, send: Any) -> None:
    await receive()
    await send({"type": "lifespan.startup.complete"})
    await receive()
    await send({"type": "lifespan.shutdown.complete"})
