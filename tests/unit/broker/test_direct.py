"""The client side of direct HTTP, tested against a scripted server and in simulated time."""

import asyncio
from collections.abc import Sequence

import pytest
from aiohttp import web

from broker import http_peer
from broker.codec import Opened, Sealed
from broker.direct import HELD_MAX, HOLD_S, STOP_S, DirectTransport, HttpPeers
from node.common.ports.errors import PeerUnreachable
from node.common.ports.transport import TaggedMessage
from node.protocol.messages import Download
from node.protocol.model.ids import NodeId
from tests.support.in_process.runtime import simulated
from tests.support.values.broker import claim, codec, keyrings, prepare, refused, tag_all
from tests.support.values.journal import REPO, pack

ONE = NodeId("node-1")
TWO = NodeId("node-2")
RINGS = keyrings(ONE, TWO)


async def test_a_fetch_does_not_wait_for_ever_for_a_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Every connection to the peer is busy with a slow pack download."""
    monkeypatch.setitem(http_peer.CONNECTIONS, "download", 1)
    monkeypatch.setattr(http_peer, "TURN_S", 0.2)
    ref, inline = pack(1)
    go_on = asyncio.Event()

    async def serve(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(inline.pack[:1])
        await go_on.wait()
        await response.write(inline.pack[1:])
        return response

    app = web.Application()
    app.router.add_post("/replicate/download", serve)
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    host, port = runner.addresses[0][:2]
    peers = HttpPeers(codec(ONE, RINGS), {TWO: f"http://{host}:{port}"})
    try:
        first = peers.download(TWO, Download(REPO, ref, False), stall_s=30.0)
        got = await anext(first)  # this download occupies the only connection
        async with asyncio.timeout(10):
            with pytest.raises(PeerUnreachable, match="node-2 cannot be reached"):
                await anext(peers.download(TWO, Download(REPO, ref, False), stall_s=30.0))
        go_on.set()
        assert got + b"".join([chunk async for chunk in first]) == inline.pack
    finally:
        go_on.set()
        await peers.stop()
        await runner.cleanup()


# ---------------------------------------------------------------- messages


class Line:
    """A fake ``HttpPeers`` with one peer.
    The peer returns an empty response after ``takes_s`` seconds."""

    peers = (TWO,)

    def __init__(self, takes_s: float = 0.0) -> None:
        self.sent: list[Sealed] = []
        self.answered = 0
        self._takes_s = takes_s

    async def exchange(
        self, sealed: Sealed, word: str, answer_bytes_max: int, timeout_s: float
    ) -> bytes:
        self.sent.append(sealed)
        await asyncio.sleep(self._takes_s)
        self.answered += 1
        return b""


class Box:
    """Implements ``ports.MessageSink`` and ignores every call."""

    def deliver(self, sender: NodeId, messages: Sequence[TaggedMessage]) -> None:
        """Discards the messages."""

    def undeliverable(self, to: NodeId, reason: str, after_s: float = 0.0) -> None:
        """Ignores the failure."""


async def transport_over(line: Line) -> DirectTransport:
    transport = DirectTransport(codec(ONE, RINGS), line)  # type: ignore[arg-type]
    await transport.start(Box())
    return transport


REQUEST = Opened(TWO, tuple(tag_all(claim("node-2"))))


@simulated
async def test_a_response_is_delayed_up_to_a_second_to_collect_outgoing_messages() -> None:
    line = Line()
    transport = await transport_over(line)
    loop = asyncio.get_running_loop()
    began = loop.time()
    assert await transport.receive(REQUEST) == b""
    assert loop.time() - began == pytest.approx(HOLD_S)
    assert await transport.receive(Opened(TWO, tuple(tag_all(refused())))) == b"", (
        "a reply is not replied to"
    )
    assert loop.time() - began == pytest.approx(HOLD_S)


@simulated
async def test_a_message_is_not_lost_if_it_races_with_the_response_timeout() -> None:
    """The message is posted just before the timeout in one run, and just after the timeout in the
    other."""
    line = Line()
    transport = await transport_over(line)
    loop = asyncio.get_running_loop()
    for earlier in (True, False):
        if earlier:
            loop.call_later(HOLD_S, transport.post, TWO, tag_all(refused()))
        waiting = asyncio.create_task(transport.receive(REQUEST))
        await asyncio.sleep(0)
        if not earlier:
            loop.call_later(HOLD_S, transport.post, TWO, tag_all(refused()))
        body = await waiting
        await asyncio.sleep(0.1)
        assert bool(body) + len(line.sent) == 1
        line.sent.clear()


@simulated
async def test_a_message_is_sent_separately_if_the_pending_response_was_cancelled() -> None:
    line = Line()
    transport = await transport_over(line)
    waiting = asyncio.create_task(transport.receive(REQUEST))
    await asyncio.sleep(0.5)
    waiting.cancel()
    await asyncio.wait({waiting})
    transport.post(TWO, tag_all(refused()))
    await asyncio.sleep(0)
    assert len(line.sent) == 1


@simulated
async def test_the_oldest_response_is_sent_early_if_too_many_responses_are_waiting() -> None:
    transport = await transport_over(Line())
    waiting = [asyncio.create_task(transport.receive(REQUEST)) for _ in range(HELD_MAX + 2)]
    await asyncio.sleep(0.1)
    assert [task.done() for task in waiting] == [True] * 2 + [False] * HELD_MAX
    transport.post(TWO, tag_all(refused()))
    assert await waiting[2], "the next oldest takes the mail"
    await asyncio.gather(*waiting)


@simulated
@pytest.mark.parametrize(("takes_s", "answered"), [(STOP_S / 2, 1), (60.0, 0)])
async def test_stopping_waits_a_limited_time_for_unsent_messages(
    takes_s: float, answered: int
) -> None:
    line = Line(takes_s)
    transport = await transport_over(line)
    loop = asyncio.get_running_loop()
    waiting = asyncio.create_task(transport.receive(REQUEST))
    await asyncio.sleep(0)
    transport.post(TWO, tag_all(refused()))
    transport.post(TWO, tag_all(refused()))
    began = loop.time()
    await transport.stop()
    assert loop.time() - began == pytest.approx(min(takes_s, STOP_S))
    assert await waiting
    assert len(line.sent) == 1
    assert line.answered == answered


@simulated
@pytest.mark.parametrize(("pack_bytes", "copies"), [(100, 2), (100_000, 1)])
async def test_a_large_prepare_is_not_sent_again_while_it_is_in_transit(pack_bytes, copies) -> None:
    line = Line(takes_s=2.0)
    transport = await transport_over(line)
    for _ in range(2):
        transport.post(TWO, tag_all(prepare(pack_bytes=pack_bytes)))
        await asyncio.sleep(0.5)
    assert len(line.sent) == copies
    await asyncio.sleep(2.0)
    transport.post(TWO, tag_all(prepare(pack_bytes=pack_bytes)))
    await transport.stop()
    assert len(line.sent) == copies + 1
