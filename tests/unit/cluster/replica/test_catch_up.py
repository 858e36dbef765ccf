"""Catching up after a long outage: pages of history include their small packs and are applied in
batches (R2)."""

import asyncio
from collections.abc import Sequence
from unittest.mock import AsyncMock

import pytest
from structlog.testing import capture_logs

from node.cluster.replica import applier as applying
from node.cluster.replica.catch_up import HISTORY_PAGE
from node.cluster.replica.transfer.packs import Packs
from node.common.ports.errors import DiskRefused
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import (
    INLINE_TOTAL_BYTES_MAX,
    History,
    HistoryPage,
    InlinePack,
    Message,
    Summaries,
)
from node.protocol.model.change import Change, PackRef
from node.protocol.model.ids import NodeId
from node.protocol.model.register import Register
from tests.support.fakes.fakes import pack_of
from tests.support.in_process.runtime import NAME, A, B, C, InProcessCluster, simulated

BEHIND = 150


async def leave_behind(cluster: InProcessCluster, pushes: int = BEHIND, size: int = 0) -> None:
    """Stops C, then pushes to A ``pushes`` times."""
    await cluster.create(A)
    await cluster.settle(2)
    await cluster[C].crash()
    await cluster.settle(3)
    for number in range(pushes):
        outcome = await cluster.push(A, number + 1, number, content=b"%d " % number + b"x" * size)
        assert outcome.kind is OutcomeKind.COMMITTED
    cluster.network.sent.clear()
    cluster.network.log.clear()


@simulated
async def test_small_packs_are_included_in_history_pages() -> None:
    async with InProcessCluster() as cluster:
        await leave_behind(cluster)
        await cluster[C].start()
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1
        assert len(cluster[C].store.repositories[str(NAME)].packs) == BEHIND
        assert cluster.network.sent[C, "Download"] == 0
        pages = [
            m
            for _, to, m in cluster.network.log
            if to == C and isinstance(m, HistoryPage) and m.entries
        ]
        assert len(pages) <= -(-BEHIND // HISTORY_PAGE) + 2
        assert all(
            sum(len(pack.pack) + len(pack.index) for pack in page.packs) <= INLINE_TOTAL_BYTES_MAX
            for page in pages
        )


@simulated
async def test_learned_changes_survive_a_crash_before_they_are_applied() -> None:
    """The packs are journaled with the commits, so the node need not fetch them again."""
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 20)
        await cluster[C].start()
        cluster[C].store.failures["apply"] = DiskRefused("disk failure")
        await cluster.settle(2)
        assert (await cluster[C].replica()).register.position.version == 21
        assert not cluster[C].store.repositories[str(NAME)].packs
        await cluster[C].crash()
        del cluster[C].store.failures["apply"]
        await cluster[A].crash()
        await cluster[B].crash()
        await cluster[C].start()
        assert len(cluster[C].store.repositories[str(NAME)].packs) == 20
        await cluster[A].start()
        await cluster[B].start()
        await cluster.settle(3)
        assert len(await cluster.positions()) == 1


@simulated
async def test_packs_missing_from_a_page_are_downloaded() -> None:
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 20)
        for node in (A, B):
            cluster[node].store.failures["read_small"] = DiskRefused("disk failure")
        await cluster[C].start()
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1
        assert cluster.network.sent[C, "Download"] >= 20


@simulated
async def test_packs_beyond_the_inline_limit_of_a_page_are_downloaded() -> None:
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 30, size=60_000)
        await cluster[C].start()
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1
        rode = INLINE_TOTAL_BYTES_MAX // 60_000
        assert 0 < cluster.network.sent[C, "Download"] <= 2 * (30 - rode + 2)


@simulated
async def test_catch_up_asks_another_peer_if_the_first_sends_a_corrupt_pack() -> None:
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 5)

        async def rotten(name: str, packs: Sequence[PackRef]) -> tuple[InlinePack, ...]:
            return tuple(InlinePack(pack.sha256, b"rotten", b"rotten") for pack in packs)

        cluster[A].store.reader.read_small = rotten  # type: ignore[method-assign]
        await cluster[C].start()
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1
        assert all(
            pack.pack != b"rotten"
            for pack in cluster[C].store.repositories[str(NAME)].packs.values()
        )


@simulated
async def test_catch_up_stops_at_the_first_change_with_unavailable_packs() -> None:
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 3)
        lost = b"L" * 600_000
        await cluster.push(A, 4, 3, content=lost)
        await cluster.push(A, 5, 4, content=b"after it")
        await cluster.settle(2)
        reference, _ = pack_of(lost)
        held = {
            node: cluster[node].store.repositories[str(NAME)].packs.pop(reference.sha256)
            for node in (A, B)
        }
        await cluster[C].start()
        await cluster.settle(5)
        assert (await cluster[C].replica()).register.position.version == 4
        cluster[B].store.repositories[str(NAME)].packs[reference.sha256] = held[B]
        await cluster.settle(10)
        assert (await cluster[C].replica()).applied == 6


@pytest.mark.long
@pytest.mark.slow
@simulated
async def test_a_node_far_behind_catches_up_while_pushes_continue() -> None:
    async with InProcessCluster() as cluster:
        await leave_behind(cluster)
        stop = asyncio.Event()
        tip = BEHIND

        async def push_on() -> None:
            nonlocal tip
            while not stop.is_set():
                outcome = await cluster.push((A, B)[tip % 2], tip + 1, tip, content=b"%d" % tip)
                assert outcome.kind is OutcomeKind.COMMITTED
                tip += 1

        pushing = asyncio.create_task(push_on())
        await cluster[C].start()
        await cluster.settle(5)
        behind = tip + 1 - (await cluster[C].replica()).applied
        assert behind <= 2, "it follows pushes that go on"
        stop.set()
        await pushing
        await cluster.settle(3)
        assert len(await cluster.positions()) == 1
        assert tip > BEHIND + 20


@simulated
async def test_deletions_and_creations_in_the_missed_history_are_applied_in_order() -> None:
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 3)
        for _ in range(2):
            assert (await cluster.delete(A)).kind is OutcomeKind.COMMITTED
            assert (await cluster.create(A)).kind is OutcomeKind.COMMITTED
            for number in range(3):
                await cluster.push(A, number + 1, number, content=b"again %d" % number)
        await cluster[C].start()
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1
        assert len(cluster[C].store.repositories[str(NAME)].packs) == 3


@simulated
async def test_a_batch_is_applied_one_change_at_a_time_after_a_disk_error() -> None:
    """Changes are applied up to the first one that fails."""
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 10)
        await cluster[C].start()
        store = cluster[C].store
        apply = store.apply
        sizes: list[int] = []

        async def picky(
            changes: Sequence[Change], after: Register, packs: Sequence[InlinePack]
        ) -> None:
            sizes.append(len(changes))
            if len(changes) > 1 or (after.position.version == 8 and sizes.count(1) < 9):
                raise DiskRefused("not now")
            await apply(changes, after, packs)

        store.apply = picky  # type: ignore[method-assign]
        await cluster.settle(10)
        assert max(sizes) > 1
        assert (await cluster[C].replica()).applied == 11
        assert len(await cluster.positions()) == 1
        assert not cluster[C].service.status.state().problem


@simulated
async def test_catch_up_switches_to_another_peer_if_the_first_does_not_respond() -> None:
    """A freezes just as C asks it for history.
    If C kept waiting for A, pushes would wait two deadlines for C's vote."""
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 3)
        frozen: set[NodeId] = set()
        cut = True

        def rule(sender: NodeId, to: NodeId, message: Message) -> float | None:
            return (
                None
                if frozen & {sender, to} or (cut and isinstance(message, History | Summaries))
                else 0.001
            )

        cluster.network.rule = rule
        await cluster[C].start()
        await cluster.settle(1)
        frozen = {A}
        cut = False
        replica = await cluster[C].replica()
        assert replica.applied == 1
        replica.catch_up(4, (A,))
        assert await replica.wait_applied(4, 1.0)


@simulated
async def test_applied_changes_are_synced_during_a_long_catch_up() -> None:
    """A long catch-up must sync regularly, because a large pack's staged copy expires a minute
    after the pack is written."""
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 20)
        await cluster[C].start()
        store = cluster[C].store
        apply = store.apply
        sync = store.sync
        synced: list[int] = []

        async def slow(
            changes: Sequence[Change], after: Register, packs: Sequence[InlinePack]
        ) -> None:
            await asyncio.sleep(3)
            await apply(changes[:1], after, packs)

        async def count(name: str) -> None:
            synced.append((await cluster[C].replica()).disk_register.position.version)
            await sync(name)

        store.apply = slow  # type: ignore[method-assign]
        store.sync = count  # type: ignore[method-assign]
        monkey = applying.RUN_MAX
        applying.RUN_MAX = 1
        try:
            await cluster.settle(30)
        finally:
            applying.RUN_MAX = monkey
        assert len(synced) > 5
        assert synced[0] < 21


@simulated
async def test_a_disk_error_while_staging_objects_is_an_ordinary_failure(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with InProcessCluster() as cluster:
        await leave_behind(cluster, 3)
        with monkeypatch.context() as patch, capture_logs() as logs:
            patch.setattr(Packs, "stage_change", AsyncMock(side_effect=DiskRefused("no room")))
            await cluster[C].start()
            await cluster.settle(3)
        assert any(
            line["event"] == "catch-up moves to another peer" and "no room" in line["error"]
            for line in logs
        )
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1
