"""Tests a real uvicorn on loopback with raw sockets: framing, sizes, slow and vanishing clients,
overload, and draining."""

import asyncio
import contextlib
import json
import select
import signal
import socket
import struct
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from api.app import create_app
from api.forwarding import upstream
from api.server.client_transport import ClientTransport
from api.server.limits import Limits
from api.server.server import listen, serve
from broker import http_peer
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.service.read.reads import Consistency
from tests import ROOT
from tests.support.fakes.service import FakeService, make_config
from tests.support.in_process.front_end import QUICK, Client, Server, lifespan, serving
from tests.support.in_process.stalls import ignore_stalls


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Server]:
    async with serving(tmp_path) as running:
        yield running


def now() -> float:
    """Returns the event loop's time, which excludes stalls of the process."""
    return asyncio.get_running_loop().time()


def post(body: bytes, *headers: bytes) -> bytes:
    lines = [
        b"POST /repos HTTP/1.1",
        b"Host: a",
        b"Content-Type: application/json",
        *headers,
        b"",
        body,
    ]
    return b"\r\n".join(lines)


BODY = b'{"repo_id": "a/b"}'
CHUNKED = b"Transfer-Encoding: chunked"
LENGTH = b"Content-Length: %d" % len(BODY)

FRAMINGS = {
    "length and chunked": post(b"0\r\n\r\n", b"Content-Length: 5", CHUNKED),
    "chunked and length": post(b"0\r\n\r\n", CHUNKED, b"Content-Length: 5"),
    "two lengths": post(BODY, LENGTH, b"Content-Length: 3"),
    "the same length twice": post(BODY, LENGTH, LENGTH),
    "a list of lengths": post(BODY, b"Content-Length: 18, 18"),
    "signed length": post(BODY, b"Content-Length: +18"),
    "negative length": post(BODY, b"Content-Length: -1"),
    "empty length": post(BODY, b"Content-Length:"),
    "length in hex": post(BODY, b"Content-Length: 0x12"),
    "length overflow": post(BODY, b"Content-Length: 99999999999999999999999"),
    "space before colon": post(BODY, b"Content-Length : 18"),
    "unknown coding": post(b"0\r\n\r\n", b"Transfer-Encoding: xchunked"),
    "coding before chunked": post(b"0\r\n\r\n", b"Transfer-Encoding: gzip, chunked"),
    "identity then chunked": post(b"0\r\n\r\n", b"Transfer-Encoding: identity", CHUNKED),
    "chunked then identity": post(b"0\r\n\r\n", CHUNKED, b"Transfer-Encoding: identity"),
    "chunked twice": post(b"0\r\n\r\n", b"Transfer-Encoding: chunked, chunked"),
    "chunked quoted": post(b"0\r\n\r\n", b'Transfer-Encoding: "chunked"'),
    "chunked behind a tab control": post(b"0\r\n\r\n", b"Transfer-Encoding: \x0bchunked"),
    "chunked in HTTP/1.0": post(b"0\r\n\r\n", CHUNKED).replace(b"HTTP/1.1", b"HTTP/1.0"),
    "bad chunk size": post(b"zz\r\n", CHUNKED),
    "chunk size with 0x": post(b"0x12\r\n" + BODY + b"\r\n0\r\n\r\n", CHUNKED),
    "negative chunk size": post(b"-1\r\n", CHUNKED),
    "chunk size overflow": post(b"fffffffffffffffff\r\n", CHUNKED),
    "space after chunk size": post(b"12 \r\n" + BODY + b"\r\n0\r\n\r\n", CHUNKED),
    "bare LF in chunks": post(b"12\n" + BODY + b"\n0\n\n", CHUNKED),
    "chunk longer than its size": post(b"12\r\n" + BODY + b"XX0\r\n\r\n", CHUNKED),
    "LF in a chunk extension": post(b"12;a\nb\r\n" + BODY + b"\r\n0\r\n\r\n", CHUNKED),
    "length in a trailer": post(b"12\r\n" + BODY + b"\r\n0\r\nContent-Length: 5\r\n\r\n", CHUNKED),
    "obs-fold": post(BODY, LENGTH, b"X-A: a", b" b"),
    "obs-fold first": b"GET /livez HTTP/1.1\r\n X: a\r\nHost: a\r\n\r\n",
    "bare LF": b"GET /livez HTTP/1.1\nHost: a\n\n",
    "bare LF after a header": b"GET /livez HTTP/1.1\r\nHost: a\nX: y\r\n\r\n",
    "bare CR in a header": b"GET /livez HTTP/1.1\r\nHost: a\rX: y\r\n\r\n",
    "NUL in a header": b"GET /livez HTTP/1.1\r\nHost: a\r\nX: y\0z\r\n\r\n",
    "no header name": b"GET /livez HTTP/1.1\r\nHost: a\r\n: x\r\n\r\n",
    "no colon": b"GET /livez HTTP/1.1\r\nHost: a\r\nfoo\r\n\r\n",
    "no Host": b"GET /livez HTTP/1.1\r\n\r\n",
    "two Hosts": b"GET /livez HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n",
    "HTTP/0.9": b"GET /livez\r\n\r\n",
    "HTTP/2.0": b"GET /livez HTTP/2.0\r\nHost: a\r\n\r\n",
    "HTTP/1.2": b"GET /livez HTTP/1.2\r\nHost: a\r\n\r\n",
    "HTTP/2 preface": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    "unknown method": b"FOO /livez HTTP/1.1\r\nHost: a\r\n\r\n",
    "method in lower case": b"get /livez HTTP/1.1\r\nHost: a\r\n\r\n",
    "CONNECT": b"CONNECT a:1 HTTP/1.1\r\nHost: a\r\n\r\n",
    "NUL in the target": b"GET /\0 HTTP/1.1\r\nHost: a\r\n\r\n",
    "raw UTF-8 in the target": b"GET /\xc3\xa4 HTTP/1.1\r\nHost: a\r\n\r\n",
    "relative target": b"GET livez HTTP/1.1\r\nHost: a\r\n\r\n",
    "tabs in the request line": b"GET\t/livez\tHTTP/1.1\r\nHost: a\r\n\r\n",
    "TLS": b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(64),
    "noise": bytes(range(256)) * 8,
}


async def test_contradictory_framing_returns_400_and_closes_the_connection(server: Server) -> None:
    smuggled = b"DELETE /repos/a/b HTTP/1.1\r\nHost: a\r\n\r\n"
    for case, data in FRAMINGS.items():
        status, received = await server.say(data + smuggled)
        assert status == 400, (case, received)
        assert received.count(b"HTTP/1.1 ") == 1, (case, received)
        assert server.service.calls == [], (case, received)
        head, _, body = received.partition(b"\r\n\r\n")
        assert b"application/problem+json" in head, case
        assert b"connection: close" in head, case
        assert f"x-request-id: {json.loads(body)['request_id']}".encode() in head, case


async def test_well_framed_requests_share_a_connection(server: Server) -> None:
    client = await server.connect()
    await client.send(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
    assert (await client.answer())[0] == 200
    await client.send(post(BODY, LENGTH))
    assert (await client.answer())[0] == 201
    await client.send(
        post(
            b"6;ext=1\r\n%b\r\nc\r\n%b\r\n0\r\nX-Trailer: 1\r\n\r\n" % (BODY[:6], BODY[6:]), CHUNKED
        )
    )
    assert (await client.answer())[0] == 409
    client.writer.close()


async def test_headers_and_body_of_a_response_are_sent_in_one_write(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A single write takes one system call and one packet, and wakes the client only once."""
    client = await server.connect()
    # The server uses this class too, so the patch below affects it.
    transport = type(client.writer.transport)
    plain = transport.write
    alone = []

    def write(self: Any, data: Any) -> None:
        alone.extend(
            [data]
            if bytes(data).startswith(b"HTTP/1.1 ") and bytes(data).endswith(b"\r\n\r\n")
            else []
        )
        plain(self, data)

    monkeypatch.setattr(transport, "write", write)
    for _ in range(3):
        await client.send(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
        assert (await client.answer())[0] == 200
    client.writer.close()
    assert not alone


async def test_a_late_response_does_not_register_a_closed_socket_with_the_event_loop() -> None:
    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()
    inner, _ = await loop.create_connection(asyncio.Protocol, sock=ours)
    number = ours.fileno()
    transport = ClientTransport(inner, loop, Limits())
    inner.abort()
    transport.cork()
    transport.write(b"head")
    transport.write(b"body")
    await asyncio.sleep(0.01)
    theirs.close()
    assert not loop.remove_writer(number)


async def test_closing_after_a_reset_is_not_an_error() -> None:
    """An error would be logged with a traceback, so any client could trigger the Fault alert."""
    loop = asyncio.get_running_loop()
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as theirs,
    ):
        inner, _ = await loop.connect_accepted_socket(asyncio.Protocol, listener.accept()[0])
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    assert select.select([inner.get_extra_info("socket")], [], [], 10)[0], (
        "the reset has come, and the loop has not seen it"
    )
    transport = ClientTransport(inner, loop, Limits())
    transport.expects_input = True
    transport.close()
    assert inner.is_closing()
    await asyncio.sleep(0)


async def test_the_headers_of_a_response_without_a_body_are_not_delayed(server: Server) -> None:
    client = await server.connect()
    for _ in range(2):
        await client.send(b"HEAD /livez HTTP/1.1\r\nHost: a\r\n\r\n")
        async with asyncio.timeout(8):
            assert (await client.reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 405 ")
    client.writer.close()


async def test_headers_are_not_delayed_while_the_application_waits_for_the_client(
    tmp_path: Path,
) -> None:
    async def early(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        await send(
            {"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"2")]}
        )
        await receive()
        await send({"type": "http.response.body", "body": b"ok"})

    async with serving(tmp_path, app=early) as server:
        client = await server.connect()
        await client.send(b"POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n")
        async with asyncio.timeout(2):
            assert (await client.reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 ")
        client.writer.close()


async def test_an_application_error_after_the_headers_truncates_the_response(
    tmp_path: Path,
) -> None:
    async def failing(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        await send(
            {"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"6")]}
        )
        raise ValueError("half way")

    async with serving(tmp_path, app=failing) as server:
        status, received = await server.say(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n")
        assert status == 200
        assert received[-4:] == b"\r\n\r\n"


@pytest.mark.alone
async def test_streamed_responses_do_not_wait_for_delayed_acknowledgements(tmp_path: Path) -> None:
    async def pieces(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        await send(
            {"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"6")]}
        )
        await send({"type": "http.response.body", "body": b"one", "more_body": True})
        await send({"type": "http.response.body", "body": b"two"})

    async with serving(tmp_path, app=pieces) as server:
        client = await server.connect()
        began = now()
        for _ in range(50):
            await client.send(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n")
            assert (await client.answer())[1].endswith(b"onetwo")
        assert now() - began < 1.5  # 2.2 s when TCP_NODELAY is not set
        client.writer.close()


async def test_a_request_sent_byte_by_byte_is_parsed(server: Server) -> None:
    client = await server.connect()
    for byte in post(BODY, LENGTH):
        await client.send(bytes([byte]))
    assert (await client.answer())[0] == 201
    client.writer.close()


async def test_chunks_that_arrive_together_form_one_body(server: Server) -> None:
    client = await server.connect()
    await client.send(
        post(b"".join(b"1\r\n%c\r\n" % byte for byte in BODY) + b"0\r\n\r\n", CHUNKED)
    )
    assert (await client.answer())[0] == 201
    client.writer.close()


async def test_only_the_first_pipelined_request_is_answered(server: Server) -> None:
    one = b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n"
    status, received = await server.say(one * 10_000)
    assert status == 200
    assert received.count(b"HTTP/1.1 ") == 1


async def test_data_after_connection_close_is_dropped(server: Server) -> None:
    one = b"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
    status, received = await server.say(one + b"DELETE /repos/a/b HTTP/1.1\r\nHost: a\r\n\r\n")
    assert status == 200
    assert received.count(b"HTTP/1.1 ") == 1
    assert server.service.calls == []


async def test_a_protocol_upgrade_request_is_ignored(server: Server) -> None:
    request = b"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
    status, received = await server.say(request + b"\x00" * 100)
    assert status == 200
    assert received.count(b"HTTP/1.1 ") == 1


async def test_a_client_that_half_closes_is_still_answered(server: Server) -> None:
    client = await server.connect()
    await client.send(post(BODY, LENGTH))
    client.writer.write_eof()
    assert (await client.until_closed())[0] == 201


async def test_a_browser_that_half_closes_counts_as_disconnected(tmp_path: Path) -> None:
    gone = asyncio.Event()

    async def app(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        while (await receive())["type"] != "http.disconnect":
            pass
        gone.set()

    async with serving(tmp_path, app=app) as server:
        client = await server.connect()
        await client.send(b"GET / HTTP/1.1\r\nHost: a\r\nAccept: text/html\r\n\r\n")
        client.writer.write_eof()
        assert await client.until_closed() == (0, b"")
        await gone.wait()


# ---------------------------------------------------------------- sizes


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"GET /livez HTTP/1.1\r\nHost: a\r\n" + b"X: y\r\n" * 101 + b"\r\n", 431),
        (b"GET /livez HTTP/1.1\r\nHost: a\r\nX: " + b"y" * 40_000 + b"\r\n\r\n", 431),
        (b"GET /livez HTTP/1.1\r\nHost: a\r\nX: " + b"y" * 400_000, 431),
        (b"GET /livez HTTP/1.1\r\nHost: a\r\n" + b"y" * 400_000, 431),
        (b"GET /" + b"x" * 9_000 + b" HTTP/1.1\r\nHost: a\r\n\r\n", 414),
        (b"GET /" + b"x" * 400_000, 414),
        (post(b"x" * 70_000, b"Content-Length: 70000"), 413),
        (post(b"", b"Content-Length: 9000000000000000000"), 413),
        (
            post(
                b"10000\r\n" + b" " * 65_536 + b"\r\n10000\r\n" + b" " * 65_536 + b"\r\n", CHUNKED
            ),
            413,
        ),
        (post(b"1;" + b"x" * 400_000, CHUNKED), 400),
        (post(b"0\r\nX: " + b"x" * 400_000, CHUNKED), 400),
        (post(b"0\r\n" + b"X: y\r\n" * 60_000, CHUNKED), 400),
        (post(b"1\r\n \r\n" * 20 + b"1;" + b"x" * 400_000, CHUNKED), 400),
    ],
    ids=[
        "headers",
        "long header",
        "endless header",
        "endless name",
        "target",
        "endless target",
        "body",
        "absurd body",
        "chunked body",
        "endless chunk extension",
        "endless trailer",
        "endless trailers",
        "extension after chunks",
    ],
)
async def test_oversized_requests_are_refused_with_a_readable_error(
    server: Server, data: bytes, status: int
) -> None:
    answered, received = await server.say(data)
    assert answered == status, received[:400]
    assert server.service.calls == []


async def test_a_client_receives_the_error_even_while_it_is_still_sending(tmp_path: Path) -> None:
    # The server must linger for as long as the client takes to send.
    async with serving(tmp_path, replace(QUICK, linger_s=60)) as server:
        client = await server.connect()
        await client.send(post(b"", b"Content-Length: 2000000"))
        client.writer.transport.pause_reading()  # type: ignore[attr-defined]
        for _ in range(20):
            await client.send(b"x" * 50_000)
            await asyncio.sleep(0.01)
        client.writer.transport.resume_reading()  # type: ignore[attr-defined]
        # A TCP reset would have discarded the unread response.
        assert (await client.until_closed())[0] == 413


async def test_an_oversized_body_is_refused_without_100_continue(server: Server) -> None:
    status, received = await server.say(
        post(b"", b"Content-Length: 2000000", b"Expect: 100-continue")
    )
    assert status == 413
    assert received.count(b"HTTP/1.1 ") == 1


async def test_a_body_is_accepted_after_100_continue(server: Server) -> None:
    client = await server.connect()
    await client.send(post(b"", LENGTH, b"Expect: 100-continue"))
    async with asyncio.timeout(5):
        assert await client.reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
    await client.send(BODY)
    assert (await client.answer())[0] == 201
    client.writer.close()


# ---------------------------------------------------------------- time


async def timed(client: Client) -> tuple[int, float]:
    began = now()
    status, _ = await client.until_closed()
    return status, now() - began


async def test_a_client_that_trickles_its_headers_gets_408(server: Server) -> None:
    client = await server.connect()

    async def trickle() -> None:
        for byte in b"GET /livez HTTP/1.1\r\nHost: a\r\nX-Slow: " + b"y" * 1000:
            await client.send(bytes([byte]))
            await asyncio.sleep(0.05)

    task = asyncio.create_task(trickle())
    status, seconds = await timed(client)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert status == 408
    assert seconds < 2.5


async def test_a_silent_connection_is_closed(server: Server) -> None:
    status, seconds = await timed(await server.connect())
    assert status == 0
    assert seconds < 2.5


async def test_an_idle_connection_is_closed(server: Server) -> None:
    client = await server.connect()
    await client.send(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
    await client.answer()
    status, seconds = await timed(client)
    assert status == 0
    assert 0.7 < seconds < 3


@pytest.mark.parametrize("every_s", [60.0, 0.1], ids=["stalled", "trickling"])
async def test_a_stalled_request_body_returns_408(server: Server, every_s: float) -> None:
    client = await server.connect()
    await client.send(post(b"", b"Content-Length: 60000"))

    async def trickle() -> None:
        while True:
            await asyncio.sleep(every_s)
            await client.send(b" ")

    task = asyncio.create_task(trickle())
    status, seconds = await timed(client)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert status == 408
    assert seconds < 4
    assert server.service.calls == []


@pytest.mark.long
async def test_the_body_timeout_starts_only_when_the_application_reads(tmp_path: Path) -> None:
    async def late(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        # Simulates a wait in a queue that is much longer than body_stall_s.
        await asyncio.sleep(1.5)
        size = 0
        more = True
        while more:
            message = await receive()
            size = size + len(message["body"])
            more = message["more_body"]
        await send(
            {"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"6")]}
        )
        await send({"type": "http.response.body", "body": b"%06d" % size})

    async with serving(tmp_path, app=late) as server:
        client = await server.connect()
        await client.send(post(b"x" * 10, b"Content-Length: 500000"))
        await asyncio.sleep(1.6)
        await client.send(b"x" * 499_990)
        status, received = await client.answer()
        assert status == 200
        assert received[-6:] == b"500000"
        client.writer.close()


@pytest.mark.long
async def test_the_server_limits_buffering_for_a_client_that_does_not_read(tmp_path: Path) -> None:
    written = 0
    ended = asyncio.Event()

    async def fountain(scope: Any, receive: Any, send: Any) -> None:
        nonlocal written
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        await send({"type": "http.response.start", "status": 200, "headers": []})
        while not gone.is_set():
            await asyncio.sleep(0)  # once the connection is closed, send returns immediately
            await send({"type": "http.response.body", "body": b"x" * 65_536, "more_body": True})
            written += 65_536
        ended.set()

    gone = asyncio.Event()

    async with serving(tmp_path, app=fountain) as server:
        client = await server.connect()
        client.writer.transport.pause_reading()  # type: ignore[attr-defined]
        await client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        await asyncio.sleep(0.5)
        before = written
        await asyncio.sleep(0.2)
        assert written == before  # back-pressure blocks the application
        assert written < 16 * 1024**2  # only the kernel and server buffers can fill up
        await asyncio.sleep(2.0)
        gone.set()
        async with asyncio.timeout(5):
            # Only the server can end this wait, since the client never closes the connection.
            await ended.wait()
        client.writer.transport.abort()


# ---------------------------------------------------------------- crowds


async def test_clients_beyond_the_connection_limit_get_an_immediate_503(tmp_path: Path) -> None:
    limits = replace(
        QUICK, connections_max=20, header_timeout_s=5, crowded_patience_s=5, keep_alive_s=5
    )
    async with serving(tmp_path, limits) as server:
        served = [await server.connect() for _ in range(20)]
        for client in served:
            await client.send(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
            assert (await client.answer())[0] == 200
        began = now()
        status, received = await server.say(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
        assert status == 503
        assert b"/problems/busy" in received
        assert b"retry-after: " in received
        assert now() - began < 1.5
        await served[7].send(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
        assert (await served[7].answer())[0] == 200
        served[0].writer.close()
        await asyncio.sleep(0.1)
        again = await server.connect()
        await again.send(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
        assert (await again.answer())[0] == 200
        for client in (*served, again):
            client.writer.close()


async def test_a_crowded_server_closes_only_its_longest_idle_connections(tmp_path: Path) -> None:
    request = b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n"
    async with serving(
        tmp_path, replace(QUICK, connections_max=8, header_timeout_s=2, keep_alive_s=60)
    ) as server:
        clients = []
        for _ in range(6):
            client = await server.connect()
            clients.append(client)
            await client.send(request)
            assert (await client.answer())[0] == 200
        for client in clients[:2]:
            assert await asyncio.wait_for(client.reader.read(), 10) == b""
        await asyncio.sleep(2 * QUICK.crowded_patience_s)
        for client in clients[2:]:
            await client.send(request)
            assert (await client.answer())[0] == 200
        for client in clients:
            client.writer.close()


def test_idle_connections_outlast_the_pools_of_load_balancers_and_peers(tmp_path: Path) -> None:
    # Google's load balancer, which cannot be set lower.
    assert Limits.of(make_config(tmp_path)).keep_alive_s > 600
    assert Limits.of(make_config(tmp_path, idle_timeout_s=3700)).keep_alive_s == 3700
    with pytest.raises(ValueError, match="idle_timeout_s"):
        make_config(tmp_path, idle_timeout_s=max(http_peer.IDLE_S, upstream.IDLE_S))


@pytest.mark.long
async def test_hundreds_of_slow_clients_do_not_block_a_normal_one(tmp_path: Path) -> None:
    limits = replace(QUICK, connections_max=100, header_timeout_s=30, keep_alive_s=30)
    async with serving(tmp_path, limits) as server:
        slow = [await server.connect() for _ in range(300)]
        for client in slow:
            client.writer.write(b"GET /livez HTTP/1.1\r\nX: ")
        await asyncio.sleep(1.0)  # longer than crowded_patience_s (0.4 s)
        client = await server.connect()
        await client.send(b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n")
        assert (await client.answer())[0] == 200
        for one in (*slow, client):
            one.writer.transport.abort()


async def test_clients_that_disconnect_in_mid_request_have_no_effect(tmp_path: Path) -> None:
    async with serving(tmp_path, replace(QUICK, connections_max=64)) as server:
        for round_ in range(200):
            client = await server.connect()
            await client.send(post(BODY[: round_ % len(BODY)], LENGTH))
            client.writer.transport.abort()
        await asyncio.sleep(0.3)
        assert server.service.calls == []
        result = await server.say(b"GET /livez HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        assert result[0] == 200


# ---------------------------------------------------------------- draining


class SlowService(FakeService):
    """A fake service with slow reads."""

    async def read(
        self, name: RepositoryName, consistency: Consistency, at_least: int = 0, *, client: str = ""
    ) -> Register:
        await asyncio.sleep(0.5)
        return await super().read(name, consistency)


async def test_draining_finishes_running_requests_and_closes_idle_connections(
    tmp_path: Path,
) -> None:
    service = SlowService()
    app = create_app(service, make_config(tmp_path))
    async with serving(
        tmp_path, replace(QUICK, keep_alive_s=30, header_timeout_s=30), app=app
    ) as server:
        busy = await server.connect()
        idle = await server.connect()
        await busy.send(b"GET /repos/a/b HTTP/1.1\r\nHost: a\r\n\r\n")
        await asyncio.sleep(0.1)
        began = now()
    status, _ = await busy.until_closed()
    assert status == 404
    assert (await idle.until_closed())[0] == 0
    assert now() - began < 2.5


async def test_a_draining_server_accepts_peers_until_its_last_client_finishes(
    tmp_path: Path,
) -> None:
    """Like a large push, the client's request can finish only after a peer has connected."""
    begun = asyncio.Event()
    fetched = asyncio.Event()

    async def app(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        if scope["path"] == "/push":
            begun.set()
            await fetched.wait()
        await send(
            {"type": "http.response.start", "status": 200, "headers": [(b"content-length", b"0")]}
        )
        await send({"type": "http.response.body"})

    async def meanwhile(server: Server) -> None:
        await asyncio.sleep(0.3)
        assert (await server.say(b"GET /new HTTP/1.1\r\nHost: a\r\n\r\n"))[0] == 200, (
            "served, and not kept alive"
        )
        peer = await server.connect()
        late = await server.connect()
        for _ in range(2):
            await peer.send(b"POST /replicate/download HTTP/1.1\r\nHost: a\r\n\r\n")
            assert (await peer.answer())[0] == 200
        fetched.set()
        await asyncio.sleep(0.3)
        await late.send(b"GET /late HTTP/1.1\r\nHost: a\r\n\r\n")
        assert (await late.until_closed())[0] == 200, (
            "a connection that was made gets its first request answered"
        )
        await peer.until_closed()

    limits = replace(QUICK, keep_alive_s=30, header_timeout_s=30, drain_s=10, first_request_s=10)
    async with serving(tmp_path, limits, app=app) as server:
        pushing = await server.connect()
        await pushing.send(b"GET /push HTTP/1.1\r\nHost: a\r\n\r\n")
        await begun.wait()
        others = asyncio.create_task(meanwhile(server))
    await others
    assert (await pushing.until_closed())[0] == 200


async def test_a_response_that_outlasts_draining_is_aborted_without_a_traceback(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    begun = asyncio.Event()
    ended = asyncio.Event()

    async def endless(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            return await lifespan(receive, send)
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b"half", "more_body": True})
        begun.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    async with asyncio.timeout(10):
        async with serving(tmp_path, replace(QUICK, drain_s=1), app=endless) as server:
            client = await server.connect()
            await client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            await begun.wait()
        await ended.wait()
    assert not (await client.until_closed())[1].endswith(b"0\r\n\r\n"), (
        "half an answer must not look whole"
    )
    assert [
        record.getMessage()
        for record in caplog.records
        if record.exc_info or "ASGI" in record.getMessage()
    ] == []


PROGRAM = """
import asyncio, sys
from pathlib import Path
from api.app import create_app
from api.forwarding import upstream
from api.server.server import listen, serve
from broker import http_peer
from tests.support.fakes.service import FakeService, make_config

async def main():
    config = make_config(Path(sys.argv[1]))
    listener = listen("127.0.0.1", 0)
    started = lambda: print(listener.getsockname()[1], flush=True)
    await serve(create_app(FakeService(), config), config, sockets=[listener], on_started=started)
    print("closed in order", flush=True)

asyncio.run(main())
"""


@pytest.mark.long
async def test_sigterm_shuts_the_process_down_cleanly(tmp_path: Path) -> None:
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROGRAM, str(tmp_path), stdout=asyncio.subprocess.PIPE, cwd=ROOT
    )
    try:
        assert process.stdout is not None
        async with asyncio.timeout(120):
            assert int(await process.stdout.readline()) > 0
            process.send_signal(signal.SIGTERM)
            # Earlier lines are logs.
            assert (await process.stdout.read()).splitlines()[-1] == b"closed in order"
            assert await process.wait() == 0
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


async def test_an_address_in_use_raises_an_os_error(tmp_path: Path) -> None:
    with listen("127.0.0.1", 0) as taken:
        config = make_config(tmp_path, port=taken.getsockname()[1])
        with pytest.raises(OSError, match="in use"):
            await serve(create_app(FakeService(), config), config)


async def test_the_server_can_be_stopped_immediately_without_draining(tmp_path: Path) -> None:
    """``serve`` must return False here.
    True would mean that a signal arrived, and that the caller must not restart."""

    async def never(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] == "lifespan":
            while (await receive())["type"] != "lifespan.shutdown":
                await send({"type": "lifespan.startup.complete"})
            await send({"type": "lifespan.shutdown.complete"})
            return
        asked.set()
        await asyncio.Event().wait()

    ignore_stalls()
    config = make_config(tmp_path)
    listener = listen("127.0.0.1", 0)
    started = asyncio.Event()
    cut = asyncio.Event()
    asked = asyncio.Event()
    port = listener.getsockname()[1]
    task = asyncio.create_task(
        serve(never, config, sockets=[listener], on_started=started.set, cut=cut)
    )
    async with asyncio.timeout(10):
        await started.wait()
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        await asked.wait()
    cut.set()
    async with asyncio.timeout(5):  # draining would take ten seconds
        assert await task is False
        with contextlib.suppress(ConnectionResetError):
            assert await reader.read() == b""
    writer.close()
