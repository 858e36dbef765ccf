"""HTTP exchanges over persistent connections, against a server that sends scripted bytes."""

import asyncio
import gc
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from datetime import timedelta
from pathlib import Path

import pytest

from broker.http_peer import CONNECTIONS, REFUSAL_BYTES_MAX, Dropped, HttpPeer
from node.common.crypto.tls import ServerCertificate
from node.common.net.dialer import Dialer
from node.common.net.tls import peer_context
from node.common.ports.errors import NoAnswer, PeerUnreachable
from tests.support.in_process.stalls import ignore_stalls
from tests.support.values.certificates import certify
from tests.support.waiting import until

Serve = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nyes"


class Server:
    """Reads whole requests, responds to each according to ``answers``, and counts the
    connections."""

    def __init__(self, *answers: bytes, then_close: bool = False, wait_s: float = 0.0) -> None:
        self.answers = list(answers)
        self.then_close = then_close
        self.wait_s = wait_s
        self.connections = 0
        self.requests: list[bytes] = []
        self.ended = 0

    async def __call__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        try:
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                size = int(head.lower().split(b"content-length: ")[1].split(b"\r\n")[0])
                self.requests.append(head + await reader.readexactly(size))
                await asyncio.sleep(self.wait_s)
                writer.write(self.answers.pop(0) if len(self.answers) > 1 else self.answers[0])
                if self.then_close:
                    break
        except asyncio.IncompleteReadError, ConnectionError:
            self.ended += 1
        finally:
            writer.close()


@asynccontextmanager
async def peer_of(serve: Serve, path: str = "") -> AsyncIterator[HttpPeer]:
    ignore_stalls()
    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    peer = HttpPeer(
        "node-2", f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}{path}", peer_context
    )
    try:
        async with asyncio.timeout(10):
            yield peer
    finally:
        await peer.aclose()
        server.close()
        await server.wait_closed()


async def post(peer: HttpPeer, body: bytes = b"{}", *, retry: bool = False) -> bytes:
    return await peer.post("ping", body, 1000, retry=retry)


async def test_a_connection_is_reused() -> None:
    server = Server(OK)
    async with peer_of(server, path="/prefix") as peer:
        for _ in range(3):
            assert await post(peer) == b"yes"
    assert server.connections == 1
    assert all(
        request.startswith(b"POST /prefix/replicate/ping HTTP/1.1\r\nHost: 127.0.0.1:")
        for request in server.requests
    )


async def test_each_probe_has_a_connection_of_its_own() -> None:
    server = Server(OK)
    async with peer_of(server) as peer:
        await post(peer)
        for _ in range(2):
            await peer.post("link-probe", b"{}", 1000)
        await post(peer)
    assert server.connections == 3


async def test_concurrent_exchanges_use_separate_connections_up_to_the_limit(monkeypatch) -> None:
    monkeypatch.setitem(CONNECTIONS, "quick", 3)
    server = Server(OK, wait_s=0.05)
    async with peer_of(server) as peer:
        await asyncio.gather(*(post(peer) for _ in range(9)))
    assert server.connections == 3
    assert len(server.requests) == 9


async def test_open_requests_for_copies_do_not_hold_up_history(monkeypatch) -> None:
    monkeypatch.setitem(CONNECTIONS, "bulk", 1)
    monkeypatch.setitem(CONNECTIONS, "make-copy", 1)
    server = Server(OK, wait_s=0.05)
    async with peer_of(server) as peer:
        words = ("make-copy", "make-copy", "history")
        await asyncio.gather(*(peer.post(word, b"{}", 1000) for word in words))
    assert b"make-copy" in server.requests[-1]


async def test_unsolicited_data_on_an_idle_connection_is_not_used_as_a_response() -> None:
    writers: list[asyncio.StreamWriter] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        await reader.readuntil(b"{}")
        writer.write(OK)

    async with peer_of(serve) as peer:
        await post(peer)
        writers[0].write(OK.replace(b"yes", b"odd"))
        await asyncio.sleep(0.05)
        with pytest.raises(Dropped):
            await post(peer)
        assert await post(peer) == b"yes"
        for writer in writers:
            writer.close()
    assert len(writers) == 2


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (b"SSH-2.0-OpenSSH_9.2\r\n", "did not answer"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n" + b"x" * 1001, "more than 1000 bytes"),
        (b"HTTP/1.1 200 OK\r\nX: " + b"x" * 70_000, "did not answer"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\nContent-Length: 4\r\n\r\nyes", "did not answer"),
    ],
)
async def test_an_invalid_or_oversized_response_closes_the_connection(
    answer: bytes, said: str
) -> None:
    server = Server(answer, OK)
    async with peer_of(server) as peer:
        with pytest.raises(NoAnswer, match=said):
            await post(peer)
        assert await post(peer) == b"yes"
    assert server.connections == 2


async def test_only_the_beginning_of_an_error_response_is_read() -> None:
    server = Server(
        b"HTTP/1.1 502 Bad Gateway\r\nContent-Length: 9999999\r\n\r\n"
        + b"x" * (REFUSAL_BYTES_MAX + 1)
    )
    async with peer_of(server) as peer:
        with pytest.raises(NoAnswer, match=r"refused a ping: 502 x{300}$"):
            await post(peer)


@pytest.mark.parametrize(
    ("sent", "silent"), [(b"", True), (b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nye", False)]
)
async def test_a_dropped_connection_reports_whether_a_response_had_begun(
    sent: bytes, silent: bool
) -> None:
    async with peer_of(Server(sent, then_close=True)) as peer:
        with pytest.raises(NoAnswer) as dropped:
            await post(peer)
    assert isinstance(dropped.value, Dropped) == silent


async def test_a_retry_uses_a_new_connection() -> None:
    """After a peer loses power, a retry would otherwise pick the next dead connection."""
    server = Server(OK, OK, OK, b"", OK, wait_s=0.02)
    async with peer_of(server) as peer:
        await asyncio.gather(post(peer), post(peer), post(peer))
        server.then_close = True
        with pytest.raises(Dropped):
            await post(peer)
        assert await post(peer, retry=True) == b"yes"
    assert server.connections == 4


async def test_a_refused_connection_is_reported_as_unreachable() -> None:
    server = await asyncio.start_server(Server(OK), "127.0.0.1", 0)
    url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    server.close()
    await server.wait_closed()
    async with aclosing(HttpPeer("node-2", url, peer_context)) as peer:
        with pytest.raises(PeerUnreachable):
            await post(peer)


async def test_cancelling_an_exchange_closes_its_connection() -> None:
    """Otherwise the late response would be mistaken for the response to the next request."""
    server = Server(OK.replace(b"yes", b"old"), OK, wait_s=0.1)
    async with peer_of(server) as peer:
        posting = asyncio.create_task(post(peer))
        await until(lambda: bool(server.requests), every_s=0)
        posting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await posting
        assert await post(peer) == b"yes"
    assert server.connections == 2


@pytest.mark.long
async def test_cancelling_a_large_request_leaves_no_unhandled_exception() -> None:
    connected = asyncio.Event()
    over = asyncio.Event()
    said = []
    asyncio.get_running_loop().set_exception_handler(
        lambda _, context: said.append(context["message"])
    )

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connected.set()
        await over.wait()
        writer.close()

    async with peer_of(serve) as peer:
        posting = asyncio.create_task(post(peer, b"x" * 32 * 1024**2))
        # A cancelled connect leaves its socket to the garbage collector, which warns.
        await connected.wait()
        await asyncio.sleep(0.1)
        posting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await posting
        await asyncio.sleep(0.05)
        over.set()
    gc.collect()
    assert not said


async def test_a_large_request_is_sent_only_as_fast_as_the_server_reads_it() -> None:
    server = Server(OK)
    body = bytes(range(256)) * 40_000
    async with peer_of(server) as peer:
        assert await post(peer, body) == b"yes"
        assert await post(peer, body[::-1]) == b"yes"
    assert server.connections == 1
    assert [request.partition(b"\r\n\r\n")[2] for request in server.requests] == [body, body[::-1]]


async def test_sending_stops_if_the_server_refuses_a_large_request_early() -> None:
    """The server stops reading but does not close the connection."""
    read = 0
    over = asyncio.Event()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal read
        read = len(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n")
        await writer.drain()
        await over.wait()
        writer.close()

    async with peer_of(serve) as peer:
        with pytest.raises(PeerUnreachable, match="413"):
            await post(peer, b"x" * 64 * 1024**2)
        over.set()
    assert read < 1024


@pytest.mark.parametrize("days", [1, -1])
async def test_a_trusted_peer_certificate_is_accepted_even_if_it_has_expired(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, days: int
) -> None:
    ignore_stalls()
    certificate, key = certify(tmp_path, timedelta(days=days))
    answering = Server(OK)
    server = await asyncio.start_server(
        answering, "127.0.0.1", 0, ssl=ServerCertificate(certificate, key).context
    )
    port = server.sockets[0].getsockname()[1]
    distrusting = peer_context()
    stranger = HttpPeer("node-2", f"https://localhost:{port}", lambda: distrusting)
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    trusted, otherwise_named = (
        HttpPeer("node-2", f"https://{host}:{port}", peer_context)
        for host in ("localhost", "127.0.0.1")
    )
    try:
        async with asyncio.timeout(10):
            assert [await post(trusted), await post(trusted)] == [b"yes"] * 2
            for refused in (stranger, otherwise_named):
                with pytest.raises(PeerUnreachable, match="certificate verify failed"):
                    await post(refused)
        assert len(answering.requests) == 2
        assert ("localhost expired" in caplog.text) == (days < 0)
    finally:
        for peer in (stranger, trusted, otherwise_named):
            await peer.aclose()
        server.close()
        await server.wait_closed()


async def test_stopping_aborts_running_exchanges_and_refuses_new_ones() -> None:
    server = Server(OK, wait_s=5)
    async with peer_of(server) as peer:
        under_way = asyncio.create_task(post(peer))
        await until(lambda: bool(server.requests))
        await peer.aclose()
        with pytest.raises(Dropped):
            await under_way
        with pytest.raises(PeerUnreachable, match="stopping"):
            await post(peer)


async def test_a_hint_replaces_dns_but_not_the_check_of_the_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ignore_stalls()
    certificate, key = certify(tmp_path, timedelta(days=1))
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
    server = await asyncio.start_server(
        Server(OK), "127.0.0.2", 0, ssl=ServerCertificate(certificate, key).context
    )
    port = server.sockets[0].getsockname()[1]
    dialer = Dialer(dict.fromkeys(("localhost", "pod.invalid"), ("127.0.0.2",)))
    async with (
        server,
        aclosing(HttpPeer("node-2", f"https://localhost:{port}", peer_context, dialer)) as peer,
    ):
        assert await post(peer) == b"yes"
        async with aclosing(
            HttpPeer("node-2", f"https://pod.invalid:{port}", peer_context, dialer)
        ) as misnamed:
            with pytest.raises(PeerUnreachable, match="certificate verify failed"):
                await post(misnamed)


async def test_the_connections_are_closed_even_if_the_caller_is_cancelled_meanwhile() -> None:
    peer = HttpPeer("node-2", "http://127.0.0.1:1", peer_context)
    session = peer._session("quick")
    closing = asyncio.create_task(peer.aclose())
    await asyncio.sleep(0)
    closing.cancel()
    await asyncio.wait([closing])
    assert session.closed
