"""Tests responses that combine in-memory bytes with file ranges.
They must arrive complete, in order, at the client's pace."""

import asyncio
import ctypes
import errno
import os
import socket
import tempfile
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import IO, Any

import pytest

from api.streams import ByteStream
from node.common.net.bulk import file_range
from node.common.net.bulk import threads as transfer_threads
from node.common.ports import stored
from node.common.ports.stored import Stored, as_bytes
from node.storage.git.read.spool import DiskSpool
from node.storage.threads import Threads
from tests.support.crawling_link import Link
from tests.support.in_process.front_end import QUICK, Client, Server, lifespan, serving

CONTENT = os.urandom(3 * 1024**2 + 1)
ASK = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
BROKEN_OFF = (asyncio.IncompleteReadError, ConnectionResetError)


@pytest.fixture
def file(tmp_path: Path) -> Iterator[IO[bytes]]:
    with tempfile.TemporaryFile(dir=tmp_path, buffering=0) as opened:
        opened.write(CONTENT)
        yield opened


class Sender:
    """A test application.
    Its response has three parts: some bytes, the first ``size`` bytes of a file, and more bytes."""

    def __init__(
        self, file: IO[bytes], size: int = len(CONTENT), piece_bytes: int = 256 * 1024
    ) -> None:
        self.file = file
        self.size = size
        self.piece_bytes = piece_bytes
        self.ended = asyncio.Event()

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b"first", "more_body": True})
        for at in range(0, self.size, self.piece_bytes):
            part = {"file": self.file, "offset": at, "count": min(self.piece_bytes, self.size - at)}
            await send({"type": "http.response.zerocopysend", **part, "more_body": True})
            if self.file.closed:
                return
        await send({"type": "http.response.body", "body": b"last", "more_body": False})
        self.ended.set()


async def slow(server: Server) -> Client:
    """Returns a client with a small receive buffer."""
    connected = socket.socket()
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 * 1024)
    connected.connect(("127.0.0.1", server.port))
    named = "localhost" if server.tls else None
    return Client(
        *await asyncio.open_connection(
            sock=connected, limit=16 * 1024, ssl=server.tls, server_hostname=named
        )
    )


async def body(client: Client) -> bytes:
    """Reads a chunked response body and checks its framing. Raises if the body is truncated."""
    await client.reader.readuntil(b"\r\n\r\n")
    came = []
    while size := int(await client.reader.readuntil(b"\r\n"), 16):
        came.append(await client.reader.readexactly(size))
        assert await client.reader.readexactly(2) == b"\r\n"
    assert await client.reader.readexactly(2) == b"\r\n"
    return b"".join(came)


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize(
    ("size", "piece_bytes"),
    [(100, 1), (100_000, 16 * 1024), (len(CONTENT), 256 * 1024), (len(CONTENT),) * 2],
)
async def test_fast_and_slow_clients_get_the_whole_body_and_can_reuse_the_connection(
    tmp_path: Path, file: IO[bytes], size: int, piece_bytes: int, tls: bool
) -> None:
    async with (
        asyncio.timeout(30),
        serving(tmp_path, app=Sender(file, size, piece_bytes), tls=tls) as server,
    ):
        for connect in (Server.connect, slow):
            client = await connect(server)  # only now, or it could time out while it waits
            for _ in range(2):
                await client.send(ASK)
                assert await body(client) == b"first" + CONTENT[:size] + b"last"
            client.writer.close()


@pytest.mark.parametrize("tls", [False, True])
async def test_a_client_that_stops_reading_is_cut_off_without_affecting_others(
    tmp_path: Path, file: IO[bytes], tls: bool
) -> None:
    sender = Sender(file)
    answers_ended = asyncio.Semaphore(0)

    async def app(scope, receive, send):
        try:
            await sender(scope, receive, send)
        finally:
            answers_ended.release()

    async with asyncio.timeout(30), serving(tmp_path, app=app, tls=tls) as server:
        stuck = await slow(server)
        other = await server.connect()
        await stuck.send(ASK)
        await asyncio.sleep(0.2)
        await other.send(ASK)
        assert await body(other) == b"first" + CONTENT + b"last"
        other.writer.close()
        # Filling the kernel's buffers counts as progress, so this may take several timeouts.
        for _ in (other, stuck):
            await answers_ended.acquire()
        with pytest.raises(BROKEN_OFF):
            await body(stuck)
        stuck.writer.close()


async def test_closing_the_file_during_a_response_aborts_the_response(
    tmp_path: Path, file: IO[bytes]
) -> None:
    """If another file reuses the descriptor number, that file must not be sent."""
    async with (
        asyncio.timeout(30),
        serving(tmp_path, app=Sender(file, piece_bytes=len(CONTENT))) as server,
    ):
        client = await slow(server)
        await client.send(ASK)
        await asyncio.sleep(0.2)
        number = file.fileno()
        file.close()
        with tempfile.TemporaryFile(dir=tmp_path, buffering=0) as other:
            assert other.fileno() == number
            other.write(bytes(len(CONTENT)))
            with pytest.raises(BROKEN_OFF):
                await body(client)
        client.writer.close()


async def test_a_client_disconnect_ends_the_response(tmp_path: Path, file: IO[bytes]) -> None:
    app = Sender(file)
    async with asyncio.timeout(30), serving(tmp_path, app=app) as server:
        client = await slow(server)
        await client.send(ASK)
        await asyncio.sleep(0.2)
        assert not app.ended.is_set()
        client.writer.transport.abort()
        await app.ended.wait()


async def test_data_that_is_not_in_the_page_cache_is_read_on_a_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def on_disk(*_: object) -> int:
        ctypes.set_errno(errno.EAGAIN)
        return -1

    threads = Threads(1)
    spool = DiskSpool(tmp_path, threads)
    await spool.append(b"one two ")
    await spool.append(b"three")
    monkeypatch.setattr(stored, "_preadv2", None)
    assert await spool.read(4, 6) == b"two th"
    monkeypatch.setattr(stored, "_preadv2", lambda *_: 1)
    part = await spool.read(4, 6)
    assert isinstance(part, Stored)
    assert os.pread(part.file.fileno(), len(part), part.at) == b"two th"
    assert part.at == 4
    monkeypatch.setattr(stored, "_preadv2", on_disk)
    assert await spool.read(4, 6) == b"two th"
    spool.close()
    assert part.file.closed
    threads.close()


def test_a_read_from_the_page_cache_returns_what_the_file_has() -> None:
    """It reads this source, because a file system in memory cannot tell what it has cached."""
    with Path(__file__).open("rb") as source:
        content = source.read()
        assert stored.read_cached(source.fileno(), 5, 3) == content[3:8]
        assert stored.read_cached(source.fileno(), 5, len(content) - 2) == content[-2:]
        assert stored.read_cached(source.fileno(), 5, len(content)) is None


@pytest.fixture
def slow_disk(monkeypatch: pytest.MonkeyPatch, file: IO[bytes]) -> Iterator[Any]:
    """Takes the file out of the page cache. Yields two events: a read waits, and it may go on."""
    waits = threading.Event()
    go_on = threading.Event()
    inode = os.fstat(file.fileno()).st_ino
    pread = os.pread
    preadv2 = stored._preadv2

    def cached(descriptor, buffer, count, at, _flags):
        if os.fstat(descriptor).st_ino == inode:
            ctypes.set_errno(errno.EAGAIN)
            return -1
        return preadv2(descriptor, buffer, count, at, 0)

    def from_disk(descriptor: int, size: int, at: int) -> bytes:
        if os.fstat(descriptor).st_ino == inode:
            waits.set()
            assert go_on.wait(30)
        return pread(descriptor, size, at)

    monkeypatch.setattr(stored, "_preadv2", cached)
    monkeypatch.setattr(os, "pread", from_disk)
    monkeypatch.setattr(file_range, "FRESH_S", 0)
    yield waits, go_on
    go_on.set()


@pytest.mark.parametrize("tls", [False, True])
async def test_a_slow_disk_neither_stalls_other_downloads_nor_counts_against_the_client(
    tmp_path: Path, file: IO[bytes], slow_disk: Any, monkeypatch: pytest.MonkeyPatch, tls: bool
) -> None:
    monkeypatch.setattr(transfer_threads, "_threads_max", 1)
    waits, go_on = slow_disk
    app = Sender(file)
    with tempfile.TemporaryFile(dir=tmp_path, buffering=0) as cached:
        cached.write(CONTENT)
        async with asyncio.timeout(30), serving(tmp_path, app=app, tls=tls) as server:
            cold = await server.connect()
            await cold.send(ASK)
            assert await asyncio.to_thread(waits.wait, 30)
            app.file = cached
            hot = await server.connect()
            await hot.send(ASK)
            assert await body(hot) == b"first" + CONTENT + b"last"
            await asyncio.sleep(1.5 * QUICK.write_stall_s)
            go_on.set()
            assert await body(cold) == b"first" + CONTENT + b"last"
            for client in (hot, cold):
                client.writer.close()


async def test_a_copy_of_a_range_does_not_wait_for_the_disk_on_the_event_loop(
    file: IO[bytes], slow_disk: Any
) -> None:
    async def pieces() -> Any:
        yield Stored(file, 1, 600_000)

    async def copy() -> bytes:
        return b"".join([piece async for piece in as_bytes(pieces())])

    waits, go_on = slow_disk
    copying = asyncio.create_task(copy())
    assert await asyncio.to_thread(waits.wait, 30)
    go_on.set()
    assert await copying == CONTENT[1:600_001]


async def test_a_spool_that_is_closed_during_a_read_yields_no_bytes_of_another_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    threads = Threads(1)
    spool = DiskSpool(tmp_path, threads)
    await spool.append(b"ours")
    monkeypatch.setattr(stored, "_preadv2", None)
    go_on = threading.Event()
    threads.submit(go_on.wait, 30)
    reading = asyncio.create_task(spool.read(0, 4))
    await asyncio.sleep(0)
    number = spool._file.fileno()
    spool.close()
    with tempfile.TemporaryFile(dir=tmp_path, buffering=0) as other:
        assert other.fileno() == number
        other.write(b"them")
        go_on.set()
        assert await reading == b"ours"
    threads.close()


async def test_a_stream_is_not_read_on_after_its_client_has_left(
    tmp_path: Path, file: IO[bytes]
) -> None:
    closed = asyncio.Event()

    async def endless() -> Any:
        try:
            while True:
                yield Stored(file, 0, len(CONTENT))
        finally:
            closed.set()

    async def app(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        await ByteStream(endless(), 200, "text/plain")(scope, receive, send)

    async with asyncio.timeout(30), serving(tmp_path, app=app) as server:
        client = await slow(server)
        await client.send(ASK)
        await client.reader.readexactly(1000)
        client.writer.transport.abort()
        await closed.wait()


@pytest.mark.long
async def test_a_closing_connection_serves_a_slow_client_to_the_end(tmp_path: Path) -> None:
    content = CONTENT[:400_000]

    async def app(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        headers = [(b"connection", b"close"), (b"content-length", b"%d" % len(content))]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": content})

    async with asyncio.timeout(30), serving(tmp_path, app=app) as server:
        link = Link(1000, lambda link: link.crawl(60_000, 2.5 * QUICK.write_stall_s))
        async with link.to(server.port):
            _, answer = await replace(server, port=link.port).say(ASK)
    assert answer.endswith(content)
