"""Direct requests over connections that lose their packets, or move them slowly."""

import asyncio
import sys

import pytest
from aiohttp import web

from broker import direct, http_peer
from broker.direct import HttpPeers
from node.common.net import connection_watch
from node.common.net.dialer import Dialer
from node.common.ports.errors import NoAnswer, PeerUnreachable
from node.protocol.messages import Download
from tests.support.firewall import forget, restore
from tests.support.in_process.stalls import ignore_stalls
from tests.support.values.broker import codec, keyrings, prepare, tag_all
from tests.support.values.journal import REPO, pack

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports on TCP")

ONE, TWO = "node-1", "node-2"
RINGS = keyrings(ONE, TWO)
MEGABYTE = 1024**2


class Peer:
    """A server, and the client that talks to it."""

    def __init__(self):
        self.transports = []
        """The connection of each request."""
        self.answer = self.at_once

    async def at_once(self, request):
        await request.read()
        return web.Response(body=b"yes")

    async def serve(self, request):
        self.transports.append(request.transport)
        return await self.answer(request)

    def ask(self, word="ping", *, request_bytes=0, timeout_s=30):
        sealed = self.client.codec.seal(TWO, *tag_all(prepare(pack_bytes=request_bytes)))
        return self.client.exchange(sealed, word, MEGABYTE, timeout_s)


@pytest.fixture
async def peer():
    ignore_stalls()
    peer = Peer()
    app = web.Application(client_max_size=16 * MEGABYTE)
    app.router.add_post("/replicate/{word}", peer.serve)
    runner = web.AppRunner(app, shutdown_timeout=0.01)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    url = f"http://127.0.0.1:{runner.addresses[0][1]}"
    peer.client = HttpPeers(codec(ONE, RINGS), {TWO: url}, dialer=Dialer(first_s=0.15))
    try:
        yield peer
    finally:
        await peer.client.stop()
        await runner.cleanup()


def shorten_later_s(monkeypatch, later_s):
    def watch(first_s, **more):
        return connection_watch.ConnectionWatch(first_s, later_s, **more)

    monkeypatch.setattr(http_peer, "ConnectionWatch", watch)


async def test_a_request_on_a_forgotten_connection_is_repeated_on_a_new_one(peer):
    await peer.ask()
    forget(peer.transports[0])
    assert await peer.ask() == b"yes"
    assert peer.transports[1] is not peer.transports[0]


async def test_a_lost_connection_retires_the_idle_connections_of_other_pools(peer):
    await peer.ask("ping")
    await peer.ask("stage")
    quick, bulk = peer.transports
    forget(quick)
    await peer.ask("ping")
    await peer.ask("stage")
    assert peer.transports[-1] is not bulk


async def test_a_download_on_a_forgotten_connection_is_repeated(peer):
    ref, inline = pack(1)

    async def send_pack(request):
        return web.Response(body=inline.pack)

    async def download():
        chunks = peer.client.download(TWO, Download(REPO, ref, False), stall_s=30)
        return b"".join([chunk async for chunk in chunks])

    peer.answer = send_pack
    await download()
    forget(peer.transports[0])
    assert await download() == inline.pack


@pytest.mark.long
async def test_a_request_that_only_waits_notices_a_forgotten_connection(peer, monkeypatch):
    shorten_later_s(monkeypatch, 0.2)

    async def never(request):
        peer.answer = peer.at_once
        await asyncio.sleep(0.1)  # the kernel acknowledges the request
        forget(request.transport)
        await asyncio.Future()

    peer.answer = never
    assert await peer.ask("stage") == b"yes"


async def test_a_peer_that_pauses_reading_keeps_its_connection(peer, monkeypatch):
    shorten_later_s(monkeypatch, 0.2)

    async def late(request):
        await asyncio.sleep(1.2)
        return await peer.at_once(request)

    peer.answer = late
    await peer.ask(request_bytes=8 * MEGABYTE)
    assert len(peer.transports) == 1


@pytest.mark.long
async def test_a_transfer_resumes_after_a_short_outage(peer):
    async def interrupted(request):
        await asyncio.sleep(0.1)
        await request.content.readexactly(MEGABYTE)
        forget(request.transport)
        asyncio.get_running_loop().call_later(0.7, restore, request.transport)
        return await peer.at_once(request)

    peer.answer = interrupted
    await peer.ask(request_bytes=8 * MEGABYTE)
    assert len(peer.transports) == 1


async def test_a_timeout_retires_only_the_connections_that_were_idle_throughout(peer):
    async def not_to_pings(request):
        if request.match_info["word"] == "ping":
            await asyncio.Future()
        return await peer.at_once(request)

    peer.answer = not_to_pings
    await peer.ask("stage")
    await peer.ask("delegate")
    idle, used = peer.transports
    unanswered = asyncio.create_task(peer.ask("ping", timeout_s=0.5))
    await peer.ask("delegate")
    with pytest.raises(NoAnswer):
        await unanswered
    await peer.ask("stage")
    assert peer.transports[-1] is not idle
    await peer.ask("delegate")
    assert peer.transports[-1] is used


def in_pieces(piece, count):
    async def answer(request):
        response = web.StreamResponse()
        await response.prepare(request)
        for _ in range(count):
            await response.write(piece)
            await asyncio.sleep(0.05)
        return response

    return answer


async def test_an_answer_that_keeps_arriving_outlasts_the_timeout(peer):
    peer.answer = in_pieces(bytes(8192), 25)
    assert len(await peer.ask(timeout_s=0.6)) == 25 * 8192


async def test_a_request_that_keeps_leaving_outlasts_the_timeout(peer):
    async def slowly(request):
        for _ in range(25):
            await request.content.readexactly(MEGABYTE // 4)
            await asyncio.sleep(0.05)
        return await peer.at_once(request)

    peer.answer = slowly
    assert await peer.ask(request_bytes=8 * MEGABYTE, timeout_s=0.6) == b"yes"


@pytest.mark.parametrize(("piece_bytes", "transfer_s_max"), [(1, 600), (8192, 0.1)])
async def test_a_trickle_or_an_endless_answer_times_out(
    peer, monkeypatch, piece_bytes, transfer_s_max
):
    monkeypatch.setattr(direct, "TRANSFER_S_MAX", transfer_s_max)
    peer.answer = in_pieces(bytes(piece_bytes), 100)
    with pytest.raises(NoAnswer, match="no answer from node-2 within"):
        await peer.ask(timeout_s=0.3)


async def test_a_small_request_does_not_wait_for_the_connection_of_a_large_one(peer, monkeypatch):
    monkeypatch.setitem(http_peer.CONNECTIONS, "quick", 1)
    arrived = asyncio.Event()
    released = asyncio.Event()

    async def held(request):
        peer.answer = peer.at_once
        arrived.set()
        await released.wait()
        return await peer.at_once(request)

    peer.answer = held
    large = asyncio.create_task(peer.ask("mail", request_bytes=100_000))
    await arrived.wait()
    assert await peer.ask("mail", timeout_s=5) == b"yes"
    released.set()
    await large


@pytest.mark.parametrize(
    ("word", "content_type", "expected"),
    [
        ("delegate", "application/problem+json", PeerUnreachable),
        ("delegate", "text/plain", NoAnswer),
        ("ping", "text/plain", PeerUnreachable),
    ],
)
async def test_a_proxys_503_leaves_the_outcome_unknown_but_fails_a_ping_for_certain(
    peer, word, content_type, expected
):
    async def unavailable(request):
        return web.Response(status=503, content_type=content_type)

    peer.answer = unavailable
    with pytest.raises(expected):
        await peer.ask(word)
