"""A node tries all brokers in its URL in quick succession.
If they all fail, it retries with an increasing delay."""

import asyncio
import errno
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from unittest.mock import AsyncMock

import pika
import pytest
from pika.exceptions import ChannelWrongStateError

from broker import connection
from broker.connection import RETRY, Link, Session
from tests.support.in_process.stalls import ignore_stalls


async def never(session: Session) -> None:
    raise AssertionError("nobody listens")


async def test_the_retry_delay_grows_only_after_all_brokers_have_failed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    pauses: list[float] = []
    tried: list[str] = []

    async def refused(self: Link) -> float:
        tried.append(self._brokers[self._turn][0])
        if len(pauses) == 9:
            await asyncio.sleep(3600)
        return 0.0

    async def sleep(pause_s: float) -> None:
        pauses.append(pause_s)

    link = Link(
        "amqp://a:b@one/v, amqp://a:b@two:5673/v,amqps://a:b@three/v",
        "a link",
        never,
        asyncio.Event(),
        AsyncMock(),
    )
    monkeypatch.setattr(Link, "_live_once", refused)
    monkeypatch.setattr(connection.random, "uniform", lambda low, high: high)
    real = asyncio.sleep
    monkeypatch.setattr(connection.asyncio, "sleep", lambda s: real(s) if s > 60 else sleep(s))
    with suppress(TimeoutError):
        async with asyncio.timeout(0.2):
            await link._run()
    assert tried == ["one:5672/v", "two:5673/v", "three:5671/v"] * 3 + ["one:5672/v"]
    first = RETRY.first_s
    assert pauses == [first, first, 2 * first, first, first, 4 * first, first, first, 8 * first]
    assert max(pauses) <= RETRY.longest_s


class Opened:
    """A fake session that stays open until ``close`` is called."""

    callback_errors = 0

    def __init__(self, *_: object) -> None:
        self.lost: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    async def opened(self) -> None:
        """Returns immediately."""

    async def close(self) -> None:
        """Does nothing."""


async def test_a_connection_that_breaks_during_a_call_is_reopened(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """pika raises its own error type if the broker is lost during queue declaration.
    The link's task must keep running."""
    tries = 0

    async def breaks_once(session: Session) -> None:
        nonlocal tries
        tries += 1
        if tries == 1:
            raise ChannelWrongStateError("Channel is closed.")

    monkeypatch.setattr(connection, "Session", Opened)
    turned = asyncio.Event()
    link = Link("amqp://a:b@one/v", "a link", breaks_once, turned, AsyncMock())
    link.start()
    async with asyncio.timeout(20):
        while not link.up:
            await turned.wait()
            turned.clear()
        await link.stop()
    assert tries == 2
    assert link.reconnects == 1


async def test_a_connection_error_is_attributed_to_the_right_broker() -> None:
    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()
        await writer.wait_closed()

    ignore_stalls()
    server = await asyncio.start_server(hang_up, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    link = Link(
        f"amqp://a:geheim@127.0.0.1:1/v,amqp://a:geheim@127.0.0.1:{port}/v",
        "a link",
        never,
        asyncio.Event(),
        AsyncMock(),
    )
    link.start()
    seen: dict[str, set[str]] = {}
    async with server, asyncio.timeout(20):
        while link.reconnects < 6:
            seen.setdefault(link.address, set()).add(link.problem)
            await asyncio.sleep(0.001)
        await link.stop()
    refusing = seen["127.0.0.1:1/v"]
    closing = seen[f"127.0.0.1:{port}/v"]
    assert any("refused" in problem for problem in refusing)
    assert not any("refused" in problem for problem in closing)
    assert len(closing - {"connecting", "disconnected"}) == 1, closing
    assert not refusing & (closing - {"connecting", "disconnected"})
    assert "geheim" not in str(seen) + repr(link)
    assert link.user == "a"


async def test_an_unanswered_handshake_times_out_on_every_attempt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A paused broker accepts connections but sends nothing.
    If our timeout raced with pika's, pika would fail an assertion."""
    monkeypatch.setattr(connection, "CONNECT_TIMEOUT_S", 1.0)
    monkeypatch.setattr(connection, "HANDSHAKE_TIMEOUT_S", 0.3)
    problems: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: problems.append(context))
    async with silent() as (url, ended):
        link = Link(url, "a link", never, asyncio.Event(), AsyncMock())
        link.start()
        said = set()
        async with asyncio.timeout(20):
            while link.reconnects < 3:
                said.add(link.problem)
                await asyncio.sleep(0.001)
            for _ in range(3):
                await ended.acquire()
        assert any("handshake" in problem and "0.3 s" in problem for problem in said), said
        await link.stop()
    assert not problems


async def test_stopping_a_link_during_a_handshake_closes_its_socket() -> None:
    problems: list[object] = []
    asyncio.get_running_loop().set_exception_handler(
        lambda _, context: problems.append(context.get("exception"))
    )
    async with silent() as (url, ended):
        link = Link(url, "a link", never, asyncio.Event(), AsyncMock())
        link.start()
        await asyncio.sleep(0.3)
        async with asyncio.timeout(1.5):
            await link.stop()
            await ended.acquire()
    assert not problems


async def test_an_immediate_tcp_reset_counts_as_a_failed_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The reset arrives between ``connect`` and pika's first use of the socket."""

    def reset(_: socket.socket) -> None:
        raise OSError(errno.ENOTCONN, "Transport endpoint is not connected")

    problems: list[object] = []
    asyncio.get_running_loop().set_exception_handler(
        lambda _, context: problems.append(context.get("exception"))
    )
    async with silent() as (url, _):
        monkeypatch.setattr(socket.socket, "getpeername", reset)
        session = Session(pika.URLParameters(url), lambda _: None)
        async with asyncio.timeout(1.5):
            assert "not connected" in await session.lost
        await session.close()
    assert not problems


@pytest.mark.parametrize("turns", range(8))
async def test_a_session_does_not_connect_if_closed_right_after_its_dns_lookup(
    turns, monkeypatch
) -> None:
    loop = asyncio.get_running_loop()
    problems: list[object] = []
    loop.set_exception_handler(lambda _, context: problems.append(context.get("exception")))
    asked = asyncio.Event()
    answer = loop.create_future()

    async def look_up(*_, **__):
        asked.set()
        return await answer

    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        monkeypatch.setattr("broker.connection._address_records", look_up)
        session = Session(pika.URLParameters("amqp://a:b@broker/v"), lambda _: None)
        await asked.wait()
        answer.set_result(
            [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", refusing.getsockname())]
        )
        for _ in range(turns):
            await asyncio.sleep(0)
        await session.close()
        await asyncio.sleep(0.05)
    assert not problems
    assert session._gone.done()


@asynccontextmanager
async def silent() -> AsyncIterator[tuple[str, asyncio.Semaphore]]:
    """Listens on a port but never replies.
    The semaphore counts the connections closed by the client."""
    ignore_stalls()
    ended = asyncio.Semaphore(0)

    async def listen(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            await reader.read()  # reads the protocol header, and then waits for EOF
        ended.release()
        writer.close()

    async with await asyncio.start_server(listen, "127.0.0.1", 0) as server:
        yield f"amqp://a:b@127.0.0.1:{server.sockets[0].getsockname()[1]}/v", ended
