"""Tests what is specific to the direct HTTP transport: messages in responses, queries, streamed
packs, refusals as problem+json, and misbehaving peers."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest
import pytest_asyncio
from aiohttp import web

from broker.direct import HELD_MAX, HttpPeers
from broker.direct_server import DirectServer
from broker.http_peer import CONNECTIONS
from broker.kinds import BY_MESSAGE
from node.common.ports.errors import Busy, NoAnswer, PeerUnreachable
from node.common.ports.transport import DirectAnswer, TaggedMessage
from node.protocol.messages import (
    Download,
    History,
    HistoryEntry,
    HistoryPage,
    Message,
    Ping,
    Pong,
    Query,
)
from node.protocol.model.ids import NodeId
from tests.support.cluster.brokers import GHOST, ONE, TWO
from tests.support.cluster.transports import (
    PATIENCE_S,
    DirectCluster,
    codec,
    direct_cluster,
    nothing,
    pong,
)
from tests.support.fakes.fakes import Answering
from tests.support.values.broker import CHANGE, PACK, REPO, claim, prepare, refused, tag_all
from tests.support.waiting import until

BYTES = bytes(range(256)) * 4
DOWNLOAD = Download(REPO, PACK, index=False)
assert PACK.size_bytes == 1000


@pytest_asyncio.fixture
async def cluster() -> AsyncIterator[DirectCluster]:
    async with direct_cluster() as started:
        yield started


def sealed(*messages: Message, by: NodeId = ONE, cluster: str = "test", to: NodeId = TWO) -> bytes:
    (envelope,) = codec(by, cluster).seal_all(to, tag_all(*messages))
    return envelope.data


def serving(chunks: list[bytes], pause_s: float = 0.0) -> Any:
    async def download(sender: NodeId, message: Download) -> AsyncIterator[bytes]:
        async def stream() -> AsyncIterator[bytes]:
            skip = message.offset
            for chunk in chunks:
                yield chunk[skip:]
                skip = max(0, skip - len(chunk))
                await asyncio.sleep(pause_s)

        return stream()

    return download


async def drained(
    peers: HttpPeers, message: Download = DOWNLOAD, stall_s: float = PATIENCE_S
) -> bytes:
    return b"".join([chunk async for chunk in peers.download(TWO, message, stall_s=stall_s)])


async def test_a_vote_reaches_a_peer_that_accepts_no_connections(cluster: DirectCluster) -> None:
    """The vote is sent in the HTTP response, so the voter does not need to open a connection."""
    one = await cluster.start(ONE, listens=False)
    two = await cluster.start(TWO)
    for number in range(1, 4):
        assert await one.ask(TWO, claim(round_=number)) == refused(number)
    assert not two.lost


async def test_an_http_response_can_carry_protocol_requests(cluster: DirectCluster) -> None:
    one = await cluster.start(ONE, listens=False)
    two = await cluster.start(TWO, lambda sender, message: None)
    one.post(TWO, claim())
    await until(lambda: two.requests, PATIENCE_S, 0.02)
    two.post(ONE, prepare("node.2", pack_bytes=1000), claim("node.2"))
    await until(lambda: one.deliveries, PATIENCE_S, 0.02)
    assert one.deliveries == [2]


async def test_a_late_vote_is_sent_in_its_own_request(cluster: DirectCluster) -> None:
    """The response was sent before the vote was ready."""
    one = await cluster.start(ONE)
    two = await cluster.start(TWO, lambda sender, message: None)
    with patch("broker.direct.HOLD_S", 0.1):
        (reply,) = one.post(TWO, claim())
        await until(lambda: not cluster.transports[0]._sending, PATIENCE_S, 0.02)
    two.transport.post(ONE, [TaggedMessage("node-1-1", refused(5))])
    async with asyncio.timeout(PATIENCE_S):
        assert await reply == refused(5)
    assert not one.lost + two.lost


async def test_unanswered_messages_do_not_block_heartbeats(
    cluster: DirectCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(CONNECTIONS, "quick", HELD_MAX + 1)
    one = await cluster.start(ONE)
    two = await cluster.start(TWO, lambda sender, message: None)
    for number in range(1, 51):
        one.post(TWO, claim(round_=number))
        await asyncio.sleep(0)
    # Finishes before any pending response times out.
    await until(lambda: len(two.requests) == 50, PATIENCE_S, 0.02)
    answer = await cluster.peers[ONE].request(TWO, Ping(), timeout_s=PATIENCE_S)
    assert answer == Pong("journal", 1, 0, True)


async def test_queries_are_answered_by_the_direct_handler(cluster: DirectCluster) -> None:
    await cluster.start(ONE)
    await cluster.start(TWO)
    answer = await cluster.peers[ONE].request(TWO, Ping(), timeout_s=PATIENCE_S)
    assert answer == Pong("journal", 1, 0, True)


async def test_an_answer_of_the_wrong_kind_is_rejected(cluster: DirectCluster) -> None:
    await cluster.start(ONE)
    await cluster.start(TWO)
    with pytest.raises(NoAnswer, match="a pong is not a valid answer to a query"):
        await cluster.peers[ONE].request(TWO, Query(REPO), timeout_s=PATIENCE_S)
    assert cluster.received(ONE).refused == {"wrong answer": 1}


async def test_an_answer_to_another_request_is_rejected(cluster: DirectCluster) -> None:
    await cluster.start(ONE)
    await cluster.start(TWO)
    stale = sealed(Pong("old", 1, 0, True), by=TWO, to=ONE)

    class Replaying:
        async def serve(self, kind: str, body: bytes) -> DirectAnswer:
            return DirectAnswer(200, stale)

    cluster.servers[TWO] = Replaying()  # type: ignore[assignment]
    with pytest.raises(NoAnswer, match="another request"):
        await cluster.peers[ONE].request(TWO, Ping(), timeout_s=PATIENCE_S)


async def test_a_pack_download_starts_at_the_requested_offset(cluster: DirectCluster) -> None:
    await cluster.start(ONE)
    await cluster.start(TWO, download=serving([BYTES[:400], BYTES[400:1000]]))
    assert await drained(cluster.peers[ONE]) == BYTES[:1000]
    assert await drained(cluster.peers[ONE], Download(REPO, PACK, False, 300)) == BYTES[300:1000]


async def test_a_timeout_on_an_idle_connection_does_not_break_the_next_download(
    cluster: DirectCluster,
) -> None:
    await cluster.start(ONE)
    await cluster.start(TWO, download=serving([BYTES[:1000]]))
    await drained(cluster.peers[ONE])
    connector: Any = cluster.peers[ONE]._connections[TWO]._sessions["download"].connector
    (((idle, _),),) = connector._conns.values()
    idle._on_read_timeout()
    assert await drained(cluster.peers[ONE]) == BYTES[:1000]


async def test_a_stream_that_stalls_or_has_the_wrong_length_raises_an_error(
    cluster: DirectCluster,
) -> None:
    await cluster.start(ONE)
    await cluster.start(
        TWO, download=serving([BYTES[:400], BYTES[400:1000]], pause_s=2 * PATIENCE_S)
    )
    with pytest.raises(NoAnswer):
        await asyncio.wait_for(drained(cluster.peers[ONE], stall_s=0.3), PATIENCE_S)
    for chunks, words in (
        ([BYTES[:400]], "600 bytes are missing"),
        ([BYTES[:1001]], "more bytes of"),
    ):
        cluster.servers[TWO]._respondent.on_download = serving(chunks)
        with pytest.raises(NoAnswer, match=words):
            await drained(cluster.peers[ONE])


async def test_a_missing_pack_or_an_unknown_peer_raises_peer_unreachable(
    cluster: DirectCluster,
) -> None:
    await cluster.start(ONE)
    await cluster.start(TWO)
    with pytest.raises(PeerUnreachable, match="404"):
        await drained(cluster.peers[ONE])
    with pytest.raises(PeerUnreachable):
        await anext(aiter(cluster.peers[ONE].download(GHOST, DOWNLOAD, stall_s=1)))


async def test_closing_a_stream_early_does_not_affect_the_next_download(
    cluster: DirectCluster,
) -> None:
    await cluster.start(ONE)
    await cluster.start(TWO, download=serving([BYTES[:400], BYTES[400:1000]]))
    stream = cluster.peers[ONE].download(TWO, DOWNLOAD, stall_s=PATIENCE_S)
    assert await anext(aiter(stream))
    await stream.aclose()  # type: ignore[attr-defined]
    assert await drained(cluster.peers[ONE]) == BYTES[:1000]


async def test_an_oversized_history_page_is_truncated_to_its_first_entries(
    cluster: DirectCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    entries = tuple(HistoryEntry(CHANGE, None, number) for number in range(100))

    async def history(sender: NodeId, message: object) -> HistoryPage:
        return HistoryPage(REPO, entries, CHANGE.position, 0)

    await cluster.start(ONE)
    await cluster.start(TWO, direct=history)
    small = replace(BY_MESSAGE[HistoryPage], bytes_max=20_000)
    monkeypatch.setitem(BY_MESSAGE, HistoryPage, small)
    page = await cluster.peers[ONE].request(TWO, History(REPO, 0), timeout_s=PATIENCE_S)
    assert isinstance(page, HistoryPage)
    assert 1 <= len(page.entries) < 100
    assert page.entries == entries[: len(page.entries)]


@pytest.mark.parametrize(
    ("kind", "status"),
    [("mail", 404), ("claim", 404), ("nonsense", 404), ("pong", 404), ("ping", 400)],
)
async def test_a_node_that_has_no_direct_transport_refuses_protocol_messages_over_http(
    kind: str, status: int
) -> None:
    server = DirectServer(codec(TWO), Answering(pong, nothing), transport=None)
    answer = await server.serve(kind, sealed(claim()))
    assert answer.status == status
    assert answer.content_type == "application/problem+json"
    assert isinstance(answer.body, bytes)
    assert json.loads(answer.body)["status"] == status


async def test_bad_envelopes_are_refused_and_counted(cluster: DirectCluster) -> None:
    two = await cluster.start(TWO)
    server = cluster.servers[TWO]
    receiver = cluster.received(TWO)
    good = sealed(claim())
    for kind, body, status in (
        ("ping", b"[" * 200_000, 413),
        ("mail", b"[" * 100_000, 400),
        ("mail", b"{}", 400),
        ("mail", good.replace(b'"round":1', b'"round":2'), 403),
        ("mail", sealed(claim(), cluster="other"), 403),
        ("mail", sealed(claim(), to=GHOST), 421),
        ("ping", good, 400),
        ("ping", sealed(Ping(), Ping()), 400),
    ):
        assert (await server.serve(kind, body)).status == status
    assert sum(receiver.refused.values()) == 8
    assert not two.deliveries
    assert (await server.serve("mail", good)).status == 200


async def test_stopping_a_node_completes_its_pending_responses(cluster: DirectCluster) -> None:
    two = await cluster.start(TWO, lambda sender, message: None)
    server = cluster.servers[TWO]
    waiting = asyncio.create_task(server.serve("mail", sealed(claim())))
    await asyncio.sleep(0)
    async with asyncio.timeout(PATIENCE_S):  # shorter than the timeout of a pending response
        await two.transport.stop()
        assert (await waiting).body == b""
        answer = await server.serve("mail", sealed(claim()))
    assert answer.status == 503
    assert answer.retry_after_s == 1


async def test_a_failing_handler_returns_500_and_a_busy_handler_returns_503() -> None:
    async def fails(sender: NodeId, message: object) -> Any:
        raise Busy("full") if isinstance(message, Ping) else RuntimeError("secret detail")

    server = DirectServer(codec(TWO), Answering(fails, nothing), transport=None)
    busy = await server.serve("ping", sealed(Ping()))
    assert busy.status == 503
    assert busy.retry_after_s == 1
    answer = await server.serve("query", sealed(Query(REPO)))
    assert answer.status == 500
    assert answer.retry_after_s is None
    assert b"secret" not in answer.body  # type: ignore[operator]


async def test_requests_above_the_limit_get_503(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("broker.direct_server.SERVED_MAX", 1)
    release = asyncio.Event()

    async def slow(sender: NodeId, message: object) -> Pong:
        await release.wait()
        return Pong("j", 1, 0, True)

    server = DirectServer(codec(TWO), Answering(slow, nothing), transport=None)
    body = sealed(Ping())
    first = asyncio.create_task(server.serve("ping", body))
    await asyncio.sleep(0)
    refused_ = await server.serve("ping", body)
    assert refused_.status == 503
    assert refused_.retry_after_s == 1
    release.set()
    assert (await first).status == 200


async def raw_server(cluster: DirectCluster, respond: Any) -> asyncio.Server:
    port = int(cluster.urls[TWO].rsplit(":", 1)[1])
    return await asyncio.start_server(respond, "127.0.0.1", port)


async def test_a_peer_that_hangs_up_twice_is_reported_as_lost(cluster: DirectCluster) -> None:
    calls = 0

    async def hang_up(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal calls
        calls += 1
        await reader.read(100)
        writer.close()

    one = await cluster.start(ONE)
    async with await raw_server(cluster, hang_up):
        one.post(TWO, claim())
        await until(lambda: one.lost, PATIENCE_S, 0.02)
    assert calls == 2


async def test_an_endless_response_from_a_peer_is_cut_off(cluster: DirectCluster) -> None:
    async def endless(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        with suppress(ConnectionError):
            while True:
                await response.write(b"x" * 65536)
        return response

    one = await cluster.start(ONE)
    app = web.Application()
    app.router.add_post("/replicate/{kind}", endless)
    runner = web.AppRunner(app, shutdown_timeout=0.2)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", int(cluster.urls[TWO].rsplit(":", 1)[1])).start()
    cluster.runners[TWO] = runner
    one.post(TWO, claim())
    await until(lambda: one.lost, PATIENCE_S, 0.02)
    assert "more than" in one.lost[0][1]


async def test_slow_bulk_queries_do_not_delay_protocol_messages(
    cluster: DirectCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(CONNECTIONS, "bulk", 2)
    release = asyncio.Event()

    async def slow(sender: NodeId, message: object) -> HistoryPage:
        await release.wait()
        return HistoryPage(REPO, (), CHANGE.position, 0)

    one = await cluster.start(ONE)
    await cluster.start(TWO, direct=slow)
    question = History(REPO, 0)
    asking = [
        asyncio.create_task(cluster.peers[ONE].request(TWO, question, timeout_s=2 * PATIENCE_S))
        for _ in range(10)
    ]
    await asyncio.sleep(0.1)
    assert await one.ask(TWO, claim(round_=3)) == refused(3)
    release.set()
    await asyncio.gather(*asking)
