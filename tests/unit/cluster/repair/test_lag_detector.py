"""A node reads a peer's journal from the last bookmark, or from the beginning if the journal was
replaced."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from msgspec import structs

from node.cluster.repair.lag_detector import LagDetector
from node.common.platform.system import SystemClock
from node.common.ports.anti_entropy import Bookmark
from node.common.ports.errors import DamagedPart, JournalDamaged, NotAMember
from node.common.ports.journal import Loaded
from node.common.tasks import Tasks
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Commit, Pong, Prepare, Summaries, SummaryPage
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.protocol.unset import UNSET
from tests.support.fakes.journal import MemoryJournal
from tests.support.in_process.insides import replicas
from tests.support.in_process.moves import Placed
from tests.support.in_process.runtime import NAME, A, B, InProcessCluster, simulated

NO_REPLICAS = SimpleNamespace(are_comparable=True)


class Peer:
    """A fake peer that records the queries it receives."""

    def __init__(self) -> None:
        self.sequence = 0
        self.asked: list[int] = []
        self.heartbeats = SimpleNamespace(watch=lambda node: None)

    async def request(self, to: Any, message: Any, *, timeout_s: float) -> SummaryPage:
        assert isinstance(message, Summaries)
        self.asked.append(message.since)
        await asyncio.sleep(1)
        return SummaryPage("journal", self.sequence, ())

    def pong(self, incarnation: int) -> Pong:
        return Pong("journal", incarnation, self.sequence, True)


@simulated
async def test_the_journal_of_a_rejoined_peer_is_read_from_the_beginning() -> None:
    """After a rejoin, the journal reuses the sequence numbers of dropped rows, so new rows may go
    unnoticed."""
    peer = Peer()
    lag_detector = LagDetector(
        peer, NO_REPLICAS, None, MemoryJournal(B).followed, SystemClock(), Tasks()
    )  # type: ignore[arg-type]
    peer.sequence = 5
    lag_detector.on_pong(A, peer.pong(1))
    await asyncio.sleep(10)
    assert peer.asked == [0]
    lag_detector.on_pong(A, peer.pong(1))
    await asyncio.sleep(10)
    assert peer.asked == [0], "it has not grown"
    lag_detector.on_pong(A, peer.pong(2))
    await asyncio.sleep(10)
    assert peer.asked == [0, 0]


@simulated
async def test_a_reply_from_an_old_incarnation_is_not_attributed_to_the_new_incarnation() -> None:
    peer = Peer()
    lag_detector = LagDetector(
        peer, NO_REPLICAS, None, MemoryJournal(B).followed, SystemClock(), Tasks()
    )  # type: ignore[arg-type]
    peer.sequence = 5
    lag_detector.on_pong(A, peer.pong(1))
    await asyncio.sleep(0.5)
    lag_detector.on_pong(A, peer.pong(2))  # arrives while the first query is still in flight
    await asyncio.sleep(10)
    assert peer.asked == [0, 0]


@simulated
async def test_a_busy_peer_is_asked_once_per_heartbeat() -> None:
    peer = Peer()
    lag_detector = LagDetector(
        peer, NO_REPLICAS, None, MemoryJournal(B).followed, SystemClock(), Tasks()
    )  # type: ignore[arg-type]
    for heartbeats in (1, 2, 3):
        peer.sequence += 1
        lag_detector.on_pong(A, peer.pong(1))
        for _ in range(50):
            peer.sequence += 1
            await asyncio.sleep(0.1)
        assert len(peer.asked) == heartbeats
        assert lag_detector._seen[A].ahead is None


@simulated
async def test_heartbeat_summaries_are_ignored_if_the_peer_has_a_new_incarnation() -> None:
    peer = Peer()
    lag_detector = LagDetector(
        peer, NO_REPLICAS, None, MemoryJournal(B).followed, SystemClock(), Tasks()
    )
    for peer.sequence, incarnation, asked in ((5, 1, [0]), (7, 1, [0]), (9, 2, [0, 0])):
        lag_detector.on_pong(
            A,
            structs.replace(
                peer.pong(incarnation), changes=SummaryPage("journal", peer.sequence, ())
            ),
        )
        assert lag_detector.since(A) is UNSET
        await asyncio.sleep(5)
        assert peer.asked == asked
        assert lag_detector.since(A) == peer.sequence


@pytest.mark.slow
@pytest.mark.parametrize("read_s", [0, 4])
@simulated
async def test_heartbeats_reveal_a_missed_push_even_if_the_disk_is_slow(read_s: float) -> None:
    async with Placed(6, anti_entropy_interval_s=3600.0) as cluster:
        await cluster.settle(2)
        asked = []

        def missed(sender, to, message):
            if isinstance(message, Summaries):
                asked.append(to)
            return to == cluster.leaver and isinstance(message, Prepare | Commit)

        async def slowly(since, limit, changed=cluster[cluster.first].journal.changed, **options):
            await asyncio.sleep(read_s)
            return await changed(since, limit, **options)

        cluster[cluster.first].journal.changed = slowly
        lost = cluster.lose(missed)
        late = await cluster[cluster.leaver].replica()
        assert (await cluster.push(cluster.first, 2, 1)).kind is OutcomeKind.COMMITTED
        assert late.applied == 2
        for _ in range(50):
            await asyncio.sleep(0.1)
            assert not cluster[cluster.spare].runtime.cluster.peers.suspected
        assert lost
        assert late.applied == 3
        assert set(asked) == ({cluster.first} if read_s else set())


@simulated
async def test_a_heartbeat_reply_omits_changes_if_the_replying_node_was_rolled_back() -> None:
    async with Placed() as cluster:
        await cluster.settle(2)
        peers = cluster[cluster.second].runtime.cluster.peers
        ping = structs.replace(peers.heartbeats.ping(cluster.first), since=0)
        assert (await peers.request(cluster.first, ping, timeout_s=1)).changes
        ahead = structs.replace(ping, seen=replace(ping.seen, writes=ping.seen.writes + 1000))
        assert not (await peers.request(cluster.first, ahead, timeout_s=1)).changes


@simulated
async def test_a_node_does_not_count_as_lagging_behind_a_removed_peer() -> None:
    async with Placed() as cluster:
        await cluster.settle(2)
        lost = cluster.lose(
            lambda sender, to, message: isinstance(message, Summaries) and to == cluster.leaver
        )
        cluster[cluster.spare].runtime.cluster.peers.heartbeats.subscribe(lambda peer: UNSET)
        await cluster.push(cluster.first, 2, 1)
        await cluster.wait_for(lambda: lost)
        await cluster.settle(2)
        assert cluster[cluster.spare].runtime.readiness.behind_s > 0
        await cluster[cluster.leaver].crash()
        await cluster.drain(cluster.leaver, cluster.first)
        await cluster.rebalanced(cluster.first)
        await cluster[cluster.first].service.nodes.remove("operator", cluster.leaver)
        await cluster.settle(10)
        assert cluster[cluster.spare].runtime.readiness.behind_s == 0


@simulated
async def test_a_failed_query_makes_a_node_count_as_lagging_only_until_the_next_heartbeat() -> None:
    peer = Peer()
    followed = MemoryJournal(B).followed
    lag_detector = LagDetector(peer, NO_REPLICAS, None, followed, SystemClock(), Tasks())
    peer.sequence = 5
    await followed.keep(A, Bookmark("journal", 1, 5))
    with patch.object(peer, "request", side_effect=NotAMember("it is starting")):
        lag_detector.on_pong(A, peer.pong(1))
        await asyncio.sleep(5)
    assert lag_detector._seen[A].ahead
    lag_detector.on_pong(A, peer.pong(1))
    await asyncio.sleep(5)
    assert lag_detector._seen[A].ahead is None


@pytest.mark.long
@pytest.mark.parametrize(
    "fault",
    [JournalDamaged(NAME.key, DamagedPart.REFS, "a test says so"), ValueError("a fault of ours")],
)
def test_an_unreadable_repository_does_not_block_lag_detection_for_other_repositories(
    fault: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise every heartbeat would request the same page, and repositories on that page or later
    would never catch up."""
    monkeypatch.setattr("node.service.cluster.peer_requests.SUMMARY_PAGE", 4)

    @simulated
    async def run() -> None:
        async with InProcessCluster(anti_entropy_interval_s=3600.0) as cluster:
            names = [NAME, *(RepositoryName("zoe", f"p{number}") for number in range(10))]
            for name in names:
                await cluster.create(A, name)
            await cluster.settle(5)
            box = cluster[B]
            await box.journal.flush()  # leaves nothing to replay at the next start
            await box.crash()
            before_pushes = cluster[A].journal.sequence
            for name in names:
                assert (await cluster.push(A, 1, name=name)).kind is OutcomeKind.COMMITTED
            load = box.journal.load

            async def loaded(repository: RepoId, members: VoterSet) -> Loaded:
                if repository == NAME.key:
                    raise fault
                return await load(repository, members)

            box.journal.load = loaded  # type: ignore[method-assign]
            await box.start()
            await cluster.settle(30)
            behind = [
                name
                for name in names[1:]
                if (await box.replica(name)).register.position.version < 2
            ]
            assert not behind
            assert box.journal.followed.bookmarks.get(A, Bookmark()).sequence <= before_pushes, (
                "no bookmark passes it"
            )
            box.journal.load = load  # type: ignore[method-assign]
            await cluster.settle(5)
            assert (await box.replica()).register.position.version == 2, (
                "tried again when it can be read"
            )

    run()


@simulated
async def test_a_restarted_node_loads_only_the_repositories_that_are_behind() -> None:
    async with InProcessCluster(anti_entropy_interval_s=3600.0) as cluster:
        names = [RepositoryName("zoe", f"p{number}") for number in range(10)]
        for name in names:
            await cluster.create(A, name)
        await cluster.settle(15)
        box = cluster[B]
        assert box.journal.followed.bookmarks[A].sequence == cluster[A].journal.sequence
        for pushes, forgotten in enumerate((False, True)):
            await box.journal.flush()
            await box.crash()
            assert (
                await cluster.push(A, pushes + 1, pushes, name=names[0])
            ).kind is OutcomeKind.COMMITTED
            if forgotten:
                box.journal.followed.bookmarks.clear()
            with patch.object(
                box.journal.followed, "lacking", wraps=box.journal.followed.lacking
            ) as lacking:
                await box.start()
                await cluster.settle(15)
            compared = {
                summary.repository for call in lacking.call_args_list for summary in call.args[0]
            }
            assert len(compared - {names[0].key, "gitquorum/access"}) == (9 if forgotten else 0)
            assert [name for name in names if replicas(box.runtime).peek(name.key)] == names[:1]
            assert len(await cluster.positions(names[0])) == 1
