"""Tests the rules by which large bodies move beside the event loop."""

import asyncio
import os
import random
import socket
import ssl
import threading
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

import aiohttp
import pytest

from api.ranges import part_of
from api.ssh.channel import Channel
from api.streams import ByteStream, body_message
from node.common.net.bulk import piece_size, threads
from node.common.net.bulk.pipes import BulkPipe
from node.common.net.bulk.tls import TlsState
from node.common.net.dialer import Dialer
from node.common.ports.large_files import truncated_on_error
from node.common.ports.stored import Stored
from node.protocol.model.lfs import LargeFile
from node.storage.lfs.disk import DiskFiles
from tests.support.fakes.service import make_config
from tests.support.in_process.front_end import QUICK, Server, lifespan, serving

MIB = 1024**2
CONTENT = random.Random(0).randbytes(12 * MIB + 1)
ASK = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
PATIENT = replace(QUICK, header_timeout_s=60, keep_alive_s=60, body_stall_s=60, write_stall_s=60)


async def app(scope: Any, receive: Any, send: Any) -> None:
    """A GET streams ``CONTENT``. A PUT is echoed as it arrives, and a POST after its end."""
    if scope["type"] == "lifespan":
        return await lifespan(receive, send)
    start = {"type": "http.response.start", "status": 200, "headers": []}
    last = b""
    if scope["method"] == "GET":
        await send({**start, "headers": [(b"content-length", b"%d" % len(CONTENT))]})
        await send(body_message(CONTENT))
    elif scope["method"] == "PUT":
        await send(start)
        async for piece in pieces_of(receive):
            await send(body_message(piece))
    else:
        last = b"".join([piece async for piece in pieces_of(receive)])
        await send(start)
    await send({"type": "http.response.body", "body": last})


async def pieces_of(receive: Any) -> AsyncIterator[bytes]:
    message = {"more_body": True}
    while message.get("more_body"):
        message = await receive()
        yield message.get("body", b"")


async def uneven_content() -> AsyncIterator[bytes]:
    sizes = random.Random(1)
    at = 0
    while at < len(CONTENT):
        size = sizes.choice((1, 5000, 100_000, MIB))
        yield CONTENT[at : at + size]
        at += size


def session_with(server: Server, *, bulk: bool = True) -> aiohttp.ClientSession:
    scheme = "https" if server.tls else "http"
    pool = Dialer().pool(limit=1, idle_s=60, bulk=bulk)
    return aiohttp.ClientSession(f"{scheme}://localhost:{server.port}", connector=pool)


def blocking_client(server: Server) -> ssl.SSLSocket:
    connected = socket.socket()
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 * 1024)
    connected.settimeout(30)
    connected.connect(("127.0.0.1", server.port))
    return server.tls.wrap_socket(connected, server_hostname="localhost")


def transfer_threads() -> list[threading.Thread]:
    return [thread for thread in threading.enumerate() if thread.name == "transfer"]


async def threads_have_ended() -> None:
    for thread in transfer_threads():
        await asyncio.to_thread(thread.join, 30)
    assert not transfer_threads()


@pytest.fixture(autouse=True)
async def tls_bytes(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Counter[str]]:
    """Counts the bytes that each thread encrypts and decrypts. Fails the test if two threads use
    one TLS state at once, or if a thread or a descriptor is left."""
    counts = Counter[str]()
    locks = dict[TlsState, threading.Lock]()
    overlaps = []

    def watched(method):
        def call(state, *data):
            lock = locks.setdefault(state, threading.Lock())
            if lock.locked():
                overlaps.append(state)
            with lock:
                result = method(state, *data)
            size = sum(map(len, data or result[0]))
            counts[threading.current_thread().name] += size
            return result

        return call

    monkeypatch.setattr(TlsState, "encrypt", watched(TlsState.encrypt))
    monkeypatch.setattr(TlsState, "decrypt", watched(TlsState.decrypt))
    descriptors = len(os.listdir("/proc/self/fd"))
    yield counts
    await asyncio.sleep(0.01)
    await threads_have_ended()
    assert not overlaps
    assert len(os.listdir("/proc/self/fd")) <= descriptors


@pytest.mark.parametrize("tls", [False, True])
async def test_large_bodies_move_in_threads_in_both_directions_on_one_connection(
    tmp_path: Path, tls: bool, tls_bytes: Counter[str]
) -> None:
    async with serving(tmp_path, PATIENT, app, tls=tls) as server, session_with(server) as session:
        transports = set()
        for method in ("GET", "POST", "GET", "PUT"):
            data = None if method == "GET" else uneven_content()
            async with session.request(method, "/", data=data, ssl=server.tls or True) as response:
                transports.add(response.connection.transport)
                received = await response.read()
            assert received == CONTENT
    assert len(transports) == 1
    if tls:
        assert tls_bytes["transfer"] > 10 * tls_bytes["MainThread"]


@pytest.mark.parametrize(("path", "size"), [("/", 100_000), ("/replicate/mail", MIB)])
async def test_small_requests_and_messages_between_nodes_stay_on_the_loop(
    tmp_path: Path, tls_bytes: Counter[str], path: str, size: int
) -> None:
    async with (
        serving(tmp_path, PATIENT, app, tls=True) as server,
        session_with(server, bulk=False) as session,
    ):
        async with session.get("/", ssl=server.tls) as response:
            await response.read()
        await threads_have_ended()
        tls_bytes.clear()
        async with session.post(path, data=CONTENT[:size], ssl=server.tls) as response:
            assert await response.read() == CONTENT[:size]
    assert set(tls_bytes) == {"MainThread"}


async def test_stalled_clients_do_not_occupy_the_only_thread(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(threads, "_threads_max", 1)
    async with serving(tmp_path, PATIENT, app, tls=True) as server:
        *stalled, quick = [await server.connect() for _ in range(6)]
        for client in stalled:
            await client.send(ASK)
            await client.reader.readexactly(1000)
        await quick.send(ASK)
        _, answer = await quick.answer()
        assert answer.endswith(CONTENT)
        assert len(transfer_threads()) == 1
        for client in (*stalled, quick):
            client.writer.transport.abort()
        await threads_have_ended()


@pytest.mark.long
async def test_a_client_is_kept_while_it_crawls_through_a_piece_and_dropped_when_it_stalls(
    tmp_path: Path,
) -> None:
    async with serving(
        tmp_path, replace(PATIENT, header_timeout_s=2, write_stall_s=0.8), app, tls=True
    ) as server:
        client = await asyncio.to_thread(blocking_client, server)
        with client, client.makefile("rb") as answer:
            client.sendall(ASK)
            for _ in range(32):
                piece = await asyncio.to_thread(answer.read, 100_000)
                assert len(piece) == 100_000
                await asyncio.sleep(0.05)
            assert transfer_threads()
            await threads_have_ended()


async def test_a_stop_lets_a_transfer_finish(tmp_path: Path) -> None:
    async def read_late() -> bytes:
        await asyncio.sleep(0.2)
        return await client.reader.read()

    async with serving(tmp_path, replace(PATIENT, drain_s=10), app, tls=True) as server:
        client = await server.connect()
        await client.send(ASK)
        await client.reader.readuntil(b"\r\n\r\n")
        reading = asyncio.create_task(read_late())
    assert await reading == CONTENT
    client.writer.close()


@pytest.mark.parametrize("size", [200_000, 450_000, 650_000])
async def test_a_paused_reader_gets_a_response_that_arrives_together_with_the_end_of_tls(
    tmp_path: Path, size: int
) -> None:
    async def closing_app(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        headers = [(b"connection", b"close")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        for at in range(0, size, 10_000):
            await send(body_message(CONTENT[at : at + 10_000]))
        await send({"type": "http.response.body", "body": b""})

    received = b""
    async with (
        serving(tmp_path, PATIENT, closing_app, tls=True) as server,
        session_with(server) as session,
        session.get("/", ssl=server.tls, read_bufsize=4096) as response,
    ):
        async for piece in response.content.iter_any():
            received += piece
            await asyncio.sleep(0.002)
    assert received == CONTENT[:size]


async def test_a_damaged_tls_record_ends_an_upload_without_a_response(
    tmp_path: Path, tls_bytes: Counter[str]
) -> None:
    def upload() -> bytes:
        with blocking_client(server) as client:
            client.sendall(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 99999999\r\n\r\n")
            client.sendall(CONTENT)
            socket.socket.sendall(client, b"\x17\x03\x03\x00\x20" + bytes(32))
            with suppress(ConnectionError, ssl.SSLError):
                return client.recv(100)
        return b""

    async with serving(tmp_path, PATIENT, app, tls=True) as server:
        assert await asyncio.to_thread(upload) == b""
    assert tls_bytes["transfer"]


@pytest.mark.parametrize("tls", [False, True])
async def test_a_file_that_is_damaged_after_its_check_is_not_sent_in_full(
    tmp_path: Path, tls: bool
) -> None:
    content = CONTENT[: 3 * MIB]
    file = LargeFile(sha256(content).hexdigest(), len(content))
    damaged = []

    async def pieces(damage: bool):
        async for piece in part_of({}, len(content), "").cut(files.read(file, 0), 0):
            if damage and not damaged:
                path = tmp_path / ".lfs" / file.sha256[:2] / file.sha256
                path.chmod(0o644)
                with path.open("r+b") as opened:
                    damaged.append(opened.write(bytes([content[0] ^ 1])))
            yield piece

    async def download(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        body = truncated_on_error(pieces(scope["path"] == "/damage"))
        await ByteStream(body, 200, "text/plain")(scope, receive, send)

    with closing(DiskFiles(tmp_path, tmp_path / "rescued", lambda: 10**9)) as files:
        with closing(await files.begin(file)) as arriving:
            await arriving.append(content)
            await arriving.finish()
        async with (
            serving(tmp_path, PATIENT, download, tls=tls) as server,
            session_with(server) as session,
        ):
            async with session.get("/", ssl=server.tls or True) as response:
                assert await response.read() == content
            async with session.get("/damage", ssl=server.tls or True) as response:
                received = await response.read()
        assert received[0] != content[0]
        assert len(received) < len(content)
        assert await files.lacking([file]) == [file]


async def test_a_large_body_ends_exactly_at_its_length(tmp_path: Path) -> None:
    """The connection can be reused, and a pipelined request is dropped as it always is."""
    content = CONTENT[: 3 * MIB]
    head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %05000d \r\n\r\n" % len(content)
    echo = b"%x\r\n%b\r\n0\r\n\r\n" % (len(content), content)
    async with serving(tmp_path, PATIENT, app) as server:
        client = await server.connect()
        for following in (b"", ASK):
            await client.send(head + content + following)
            await client.reader.readuntil(b"\r\n\r\n")
            assert await client.reader.readexactly(len(echo)) == echo
        assert await client.until_closed() == (0, b"")


async def test_the_client_verifies_the_issuer_and_the_name_of_a_certificate(tmp_path: Path) -> None:
    async with serving(tmp_path, PATIENT, app, tls=True) as server, session_with(server) as session:
        with pytest.raises(aiohttp.ClientConnectorCertificateError):
            await session.get("/")
        with pytest.raises(aiohttp.ClientConnectorCertificateError):
            await session.get("/", ssl=server.tls, server_hostname="other.invalid")


async def test_an_unanswered_handshake_counts_as_a_connection_timeout() -> None:
    pool = Dialer().pool(limit=1, idle_s=None, bulk=True)
    timeout = aiohttp.ClientTimeout(sock_connect=0.05)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with aiohttp.ClientSession(connector=pool, timeout=timeout) as session:
            with pytest.raises(aiohttp.ConnectionTimeoutError):
                await session.get(f"https://127.0.0.1:{silent.getsockname()[1]}/")


async def test_a_pipe_is_read_only_a_little_ahead() -> None:
    ends = os.pipe2(os.O_NONBLOCK)
    with closing(BulkPipe(ends[0])) as reader, closing(BulkPipe(ends[1])) as writer:
        for end in ends:
            os.close(end)
        await writer.write(b"first")
        assert await reader.read() == b"first"
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(writer.write(CONTENT), 0.1)
        writer.close()
        received = b""
        while piece := await reader.read():
            received += piece
    assert CONTENT.startswith(received)
    assert len(received) < 2 * MIB


def test_pieces_grow_for_a_fast_reader_and_shrink_when_it_slows_down() -> None:
    now = 0.0
    size = piece_size.PieceSize(lambda: now)
    sizes = []
    for took_s in [0.001] * 12 + [10, 10]:
        sizes.append(size.next_bytes())
        size.given(sizes[-1])
        now += took_s
    assert sizes[:3] == [piece_size.BYTES_MIN] * 3
    assert sizes[-2:] == [piece_size.BYTES_MAX, piece_size.BYTES_MIN]


async def test_the_output_to_an_ssh_process_keeps_its_order_and_ends(tmp_path: Path) -> None:
    data, their_data = socket.socketpair()
    exits, their_exits = socket.socketpair()
    with their_data, their_exits, their_data.makefile("rb") as output, TemporaryFile() as file:
        their_data.settimeout(30)
        os.write(file.fileno(), CONTENT)
        reading = asyncio.create_task(asyncio.to_thread(output.read))
        with closing(Channel(data, exits, "127.0.0.1", make_config(tmp_path))) as channel:
            await channel.write([b"a", Stored(file, 0, len(CONTENT)), b"b", CONTENT, b"c"])
            assert transfer_threads()
        assert await reading == b"a" + CONTENT + b"b" + CONTENT + b"c"
