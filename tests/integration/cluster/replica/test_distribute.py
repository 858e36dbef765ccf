"""Tests how long a node waits while a peer checks a replacement pack (K2)."""

import asyncio
from types import SimpleNamespace

from node.cluster.peers.outages import Outages
from node.cluster.peers.peers import Peers
from node.cluster.replica.transfer.distribute import Distributor
from node.protocol.messages import Stage, Staged
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, NodeId
from node.protocol.model.register import Register
from tests.support.fakes.fakes import LoopClock
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated
from tests.support.values.git import NAME

LARGE = PackRef("pack-" + "a" * 40, Digest("b" * 64), 324_000_000, Digest("c" * 64), 12_000_000)


class FakePeers(SimpleNamespace):
    take_recovered = Peers.take_recovered
    missing_quorum = Peers.missing_quorum

    def __init__(self, ask, *, suspected=frozenset(), silent=frozenset()) -> None:
        super().__init__(
            network_is_faulty=False,
            outages=Outages(InProcessCluster().config(A), LoopClock(), (B, C)),
            request=ask,
            suspected=suspected,
            silent=silent,
            conditions={},
            explain=str,
            describe_unreachable=str,
            declined=lambda _: None,
        )


async def distributed(peers: FakePeers) -> str:
    env = SimpleNamespace(
        config=InProcessCluster().config(A),
        clock=SimpleNamespace(now=asyncio.get_running_loop().time),
    )
    return await Distributor(
        env, SimpleNamespace(peers=peers, nodes=SimpleNamespace(quorum=lambda *_: 2))
    ).on_peers(
        Register(NAME.key, env.config.voters),
        (LARGE,),
        lambda _: None,
        replaces=("pack-" + "d" * 40,),
    )


async def checked(takes_s: float, silent: frozenset[NodeId] = frozenset()) -> tuple[str, float]:
    """Distributes a large pack to peers whose check lasts ``takes_s``.
    Returns the error, if any, and the elapsed seconds."""

    async def ask(to: NodeId, message: Stage, *, timeout_s: float) -> Staged:
        await asyncio.sleep(takes_s)
        return Staged(message.repository, True)

    now = asyncio.get_running_loop().time
    began_at = now()
    return await distributed(FakePeers(ask, silent=silent)), now() - began_at


@simulated
async def test_a_pack_goes_to_a_peer_that_has_recovered_if_the_chosen_one_fails() -> None:
    async def ask(to: NodeId, message: Stage, *, timeout_s: float) -> Staged:
        asked.append(to)
        peers.suspected = frozenset()
        return Staged(message.repository, to == C)

    asked = []
    peers = FakePeers(ask, suspected=frozenset({C}))
    assert await distributed(peers) == ""
    assert asked == [B, C]


@simulated
async def test_a_busy_peer_may_take_half_an_hour_to_check_a_large_pack() -> None:
    """Busy peers have needed over 378 s to check the git/git repository.
    A timeout would restart the sweep."""
    assert (await checked(1800.0))[0] == ""


@simulated
async def test_a_pack_check_that_never_finishes_times_out() -> None:
    problem, after_s = await checked(1e6)
    assert "staged nothing" in problem
    assert after_s < 3600


@simulated
async def test_the_wait_for_a_silent_peer_times_out_quickly() -> None:
    problem, after_s = await checked(1800.0, frozenset({B, C}))
    assert "staged nothing" in problem
    assert after_s < 60
