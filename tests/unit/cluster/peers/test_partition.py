"""A partition started for a drill blocks traffic in both directions and ends automatically.
Drills must be enabled."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from api.app import create_app
from node.cluster.peers.partition import (
    ISOLATION_S_MAX,
    GatedEndpoint,
    GatedPeers,
    GatedTransport,
    Isolation,
)
from node.common.ports.errors import NoAnswer
from node.common.ports.transport import DirectAnswer
from node.protocol.messages import Claim, Download, Ping, Pong, Query
from node.protocol.model.ids import Ballot, NodeId
from node.protocol.wire import DirectReply, DirectRequest
from tests.support.asgi import ask
from tests.support.fakes.fakes import FakePeers, Network, pack_of
from tests.support.fakes.service import FakeService, make_config
from tests.support.in_process.insides import peers
from tests.support.in_process.runtime import NAME, A, B, InProcessCluster, simulated


@simulated
async def test_a_partition_ends_automatically_within_a_minute() -> None:
    gate = Isolation()
    assert gate.left_s == 0
    for seconds, ends in ((5.0, 5.0), (1e6, ISOLATION_S_MAX)):
        gate.begin(seconds)
        assert gate.left_s == pytest.approx(ends)
        began = asyncio.get_running_loop().time()
        await gate.passed()
        assert asyncio.get_running_loop().time() - began == pytest.approx(ends)
        assert gate.left_s == 0
    gate.end()
    await gate.passed()


@simulated
async def test_a_partition_can_be_extended_or_ended_early() -> None:
    gate = Isolation()
    gate.begin(5)
    await asyncio.sleep(4)
    gate.begin(5)
    await asyncio.sleep(4)
    assert gate.left_s == pytest.approx(1)
    gate.end()
    gate.begin(10)
    await asyncio.sleep(2)
    assert gate.left_s == pytest.approx(8), "the first closing's timer is gone"


def gated(gate: Isolation) -> tuple[GatedPeers, Network]:
    """Returns (A's gated connection to B, the network). B answers immediately."""

    async def answer(sender: NodeId, message: DirectRequest) -> DirectReply:
        return Pong("j", 1, 1, True)

    async def download(sender: NodeId, message: Download) -> AsyncIterator[bytes]:
        return pieces()

    async def pieces() -> AsyncIterator[bytes]:
        yield b"a"
        yield b"b"

    network = Network()
    for node in (A, B):
        network.attach(node, answer, download)
    return GatedPeers(FakePeers(network, A), gate), network


@simulated
async def test_outgoing_requests_time_out_during_a_partition() -> None:
    gate = Isolation()
    peers, network = gated(gate)
    assert isinstance(await peers.request(B, Ping(), timeout_s=1), Pong)
    gate.begin(10)
    with pytest.raises(NoAnswer):
        await peers.request(B, Query(NAME.key), timeout_s=1)
    assert network.sent == {(A, "Ping"): 1, (B, "Pong"): 1}, "the question never left"
    late = asyncio.create_task(peers.request(B, Ping(), timeout_s=30))
    await asyncio.sleep(1)
    gate.end()
    assert isinstance(await late, Pong)


@simulated
async def test_a_running_transfer_stalls_when_a_partition_begins() -> None:
    gate = Isolation()
    peers, _ = gated(gate)
    got = []
    with pytest.raises(NoAnswer):  # noqa: PT012
        async for piece in peers.download(
            B, Download(NAME.key, pack_of(b"x")[0], False), stall_s=1
        ):
            got.append(piece)
            gate.begin(10)
    assert got == [b"a"]


@simulated
async def test_incoming_requests_are_neither_handled_nor_answered_during_a_partition() -> None:
    gate = Isolation()
    handled = []

    class Endpoint:
        async def serve(self, kind: str, body: bytes) -> DirectAnswer:
            handled.append(kind)
            await asyncio.sleep(1)
            return DirectAnswer(200, b"")

    endpoint = GatedEndpoint(Endpoint(), gate)
    before = asyncio.create_task(endpoint.serve("before", b""))
    await asyncio.sleep(0.5)
    gate.begin(20)
    during = asyncio.create_task(endpoint.serve("during", b""))
    await asyncio.sleep(5)
    assert handled == ["before"]
    assert not before.done(), "its answer is cut off too"
    gate.end()
    await asyncio.gather(before, during)
    assert handled == ["before", "during"]


@simulated
async def test_a_partition_drops_votes_in_both_directions() -> None:
    """Isolates a running node with ``GatedTransport``.
    The other nodes continue without that node."""
    async with InProcessCluster() as cluster:
        gate = Isolation()
        await cluster.create(A)
        runtime = cluster[B].runtime
        replica = await cluster[B].replica()
        theirs = peers(runtime)
        theirs.router.transport = theirs.transport = GatedTransport(theirs.transport, gate)
        await theirs.outbox.start(runtime.messages)
        gate.begin(30)
        claim = Claim(NAME.key, replica.register.voters.digest, Ballot(9, B, 0), 1.0)
        theirs.outbox.send(A, claim, 1.0)
        await asyncio.sleep(1)
        assert not [
            message
            for sender, _, message in cluster.network.log
            if sender == B and message is claim
        ]
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.confirmed == 2
        assert outcome.voters == 3
        gate.end()
        await cluster.settle(5)
        assert not [
            message
            for sender, _, message in cluster.network.log
            if sender == B and message is claim
        ]
        assert len(await cluster.positions()) == 1


def app(tmp_path: Path) -> tuple[object, Isolation]:
    gate = Isolation()
    return create_app(FakeService(), make_config(tmp_path), isolation=gate), gate


async def test_a_client_can_start_and_end_a_partition(tmp_path: Path) -> None:
    served, gate = app(tmp_path)
    answer = await ask(served, "PUT", "/drill/isolation", json_body={"seconds": 5})
    assert answer.status == 200
    assert 4 < answer.json["isolated_for_s"] <= 5
    assert gate.left_s > 4
    assert (await ask(served, "GET", "/drill/isolation")).json["isolated_for_s"] > 4
    assert (await ask(served, "DELETE", "/drill/isolation")).json == {"isolated_for_s": 0}
    assert gate.left_s == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "body", [{"seconds": 0}, {"seconds": 61}, {"seconds": "5"}, {}, {"seconds": 5, "more": 1}]
)
async def test_a_partition_without_a_valid_duration_is_refused(
    tmp_path: Path, body: dict[str, object]
) -> None:
    served, gate = app(tmp_path)
    answer = await ask(served, "PUT", "/drill/isolation", json_body=body)
    assert answer.status == 422
    assert gate.left_s == 0


async def test_the_endpoint_does_not_exist_unless_it_is_enabled(tmp_path: Path) -> None:
    served = create_app(FakeService(), make_config(tmp_path))  # type: ignore[arg-type]
    answer = await ask(served, "PUT", "/drill/isolation", json_body={"seconds": 5})
    assert answer.status == 404
