"""Lagging nodes catch up from snapshots (K9), and then download the skipped history (K10)."""

import asyncio
from typing import Any

import pytest
from msgspec import structs

from node.cluster.repair import backfill
from node.cluster.repair.sources import Unrepaired
from node.cluster.replica import catch_up
from node.common.ports.errors import HistorySkipped
from node.protocol.consensus.acceptor import Op, SnapshotOp
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.events import Submitted
from node.protocol.messages import Download, History, SnapshotPage, SnapshotWanted
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import NodeId, RefName
from node.protocol.model.names import RepositoryName
from node.protocol.recovery import snapshot
from node.service.cluster.peer_history import PeerHistory
from node.service.cluster.peer_requests import PeerService
from tests.support.in_process.runtime import NAME, A, B, C, InProcessCluster, simulated
from tests.support.metrics import Figures
from tests.support.waiting import until

FAR = 8


@pytest.fixture(autouse=True)
def small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in (("FAR", FAR), ("REFS_PER_PAGE", 4000), ("PACKS_PER_PAGE", 5)):
        monkeypatch.setattr(snapshot, name, value)
    monkeypatch.setattr(backfill, "HISTORY_PAGE", 4)


@pytest.fixture
def asked(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """Records the history, snapshot and download requests that node-3 sends."""
    questions: list[Any] = []

    def noting(plain: Any) -> Any:
        async def handler(self: PeerService, sender: NodeId, message: Any) -> Any:
            is_wanted = sender == C and isinstance(message, History | SnapshotWanted | Download)
            if is_wanted and message.repository != "gitquorum/access":
                questions.append(message)
            return await plain(self, sender, message)

        return handler

    for name in ("on_question", "on_download"):
        monkeypatch.setattr(PeerService, name, noting(getattr(PeerService, name)))
    return questions


@pytest.fixture
def no_backfill(monkeypatch: pytest.MonkeyPatch) -> None:
    async def fill(*_: object) -> None:
        raise Unrepaired("not now")

    monkeypatch.setattr(backfill, "fill", fill)


async def pushes(
    cluster: InProcessCluster, first: int, last: int, name: RepositoryName = NAME
) -> None:
    for number in range(first, last + 1):
        outcome = await cluster.push(A, number, number - 1, content=b"pack %d" % number, name=name)
        assert outcome.kind is OutcomeKind.COMMITTED, outcome


async def away(cluster: InProcessCluster, missed: int) -> None:
    """Makes node-3 fall behind: pushes twice, crashes node-3, and then pushes ``missed`` more
    times."""
    await cluster.create()
    await pushes(cluster, 1, 2)
    await cluster.settle()
    await cluster[C].crash()
    await pushes(cluster, 3, 2 + missed)


async def replace_packs(cluster: InProcessCluster) -> None:
    """Replaces all packs with a single pack, and deletes the old packs from the running nodes."""
    old = (await cluster[A].replica()).register.needs(0).packs
    joined = await cluster[A].store.receive(NAME, "t", b"joined")
    await cluster[A].store.stage_inline(zip(joined.packs, joined.inline, strict=True))
    request = Request(
        "join", "gitquorum", A, 0, packs=joined.packs, replaces=tuple(pack.name for pack in old)
    )
    outcome = await (await cluster[A].replica()).submit(
        Submitted(ChangeKind.PACK, request, cluster[A].clock.now() + 2)
    )
    assert outcome.kind is OutcomeKind.COMMITTED, outcome
    await cluster.settle()
    for box in (box for box in cluster.boxes.values() if box.up):
        await box.journal.flush()
        for pack in old:
            for place in (
                box.store.repositories[str(NAME)].packs,
                box.store.small,
                box.store.staged,
            ):
                place.pop(pack.sha256, None)


async def level(cluster: InProcessCluster, name: RepositoryName = NAME) -> None:
    """Asserts that node-3 has caught up with node-1: it has the same repository state, all packs,
    and the full history."""
    await cluster.settle(30)
    here, there = [(await cluster[node].replica(name)).register for node in (C, A)]
    assert here == there
    assert len(await cluster.positions(name)) == 1
    needed = {pack.sha256 for pack in here.needs(0).packs}
    assert needed <= cluster[C].store.repositories[str(name)].packs.keys()
    histories = [
        [entry.change for entry in await cluster[node].journal.history(name.key, 0, 1000)]
        for node in (C, A)
    ]
    assert histories[0] == histories[1]
    assert not await cluster[C].journal.skipped(name.key)
    await cluster[C].journal.flush()
    assert not await cluster[C].journal.unsynced()


@pytest.mark.parametrize("lost_disk", [False, True])
@simulated
async def test_a_node_that_is_far_behind_downloads_a_snapshot(
    asked: list[Any], lost_disk: bool
) -> None:
    async with InProcessCluster() as cluster:
        await away(cluster, 3 * FAR)
        if lost_disk:
            cluster[C].wipe()
        await cluster[C].start()
        await level(cluster)
        assert [question.page for question in asked if isinstance(question, SnapshotWanted)] == [
            0,
            1,
            2,
            3,
            4,
            5,
        ]
        assert sum(isinstance(question, History) and question.with_packs for question in asked) == 1
        assert not any(isinstance(question, Download) for question in asked), (
            "small packs ride along"
        )
        await cluster[B].crash()
        await pushes(cluster, 3 * FAR + 3, 3 * FAR + 4)


@simulated
async def test_a_node_that_is_slightly_behind_catches_up_from_history(asked: list[Any]) -> None:
    async with InProcessCluster() as cluster:
        await away(cluster, FAR - 1)
        await cluster[C].start()
        await level(cluster)
        assert not any(isinstance(question, SnapshotWanted) for question in asked)


@pytest.mark.parametrize("lost_disk", [False, True])
@simulated
async def test_a_snapshot_is_used_when_needed_packs_are_gone(
    asked: list[Any], lost_disk: bool
) -> None:
    async with InProcessCluster() as cluster:
        await away(cluster, 2)
        await replace_packs(cluster)
        if lost_disk:
            cluster[C].wipe()
        await cluster[C].start()
        await level(cluster)
        assert any(isinstance(question, SnapshotWanted) for question in asked)


@simulated
async def test_a_node_catches_up_if_a_repack_has_replaced_its_lost_pack() -> None:
    async with InProcessCluster() as cluster:
        await cluster.create()
        await pushes(cluster, 1, 2)
        await cluster[C].journal.flush()
        await cluster[C].crash()
        cluster[C].store.repositories.clear()
        cluster[C].journal._packs.clear()
        assert await cluster[C].journal.unsynced()
        await replace_packs(cluster)
        await cluster[C].start()
        await level(cluster)


@simulated
async def test_a_damaged_replica_is_readmitted_once_a_repack_replaces_its_lost_pack() -> None:
    async with InProcessCluster() as cluster:
        await away(cluster, 0)
        await cluster[C].journal.set_aside(NAME.key, SetAside(Cause.DAMAGED, "a pack is gone"))
        cluster[C].store.repositories[str(NAME)].packs.clear()
        await replace_packs(cluster)
        await cluster[C].start()
        await level(cluster)


@pytest.mark.parametrize("name", [NAME, RepositoryName("alice", "Project")])
@simulated
async def test_a_snapshot_of_a_recreated_repository_removes_the_data_of_its_predecessor(
    name: RepositoryName,
) -> None:
    """The old repository has two packs. The new repository contains only the first one."""
    async with InProcessCluster() as cluster:
        await away(cluster, FAR)
        await cluster.delete()
        await cluster.create(name=name)
        await pushes(cluster, 1, 1, name)
        await cluster[C].start()
        await level(cluster, name)
        stored = cluster[C].store.repositories
        assert stored.keys() == {str(name), "gitquorum/access"}
        assert len(stored[str(name)].packs) == 1


@simulated
async def test_a_paginated_rejoin_removes_all_data_of_a_deleted_repository(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The deleted repository shares a pack with its successor.
    Reusing the old folder would expose objects that peers lack."""
    monkeypatch.setattr(catch_up, "HISTORY_PAGE", 3)
    async with InProcessCluster() as cluster:
        await away(cluster, 0)
        old = cluster[C].copy_disk()
        await cluster[C].start()
        await cluster.settle()
        await cluster.delete()
        await cluster.create()
        await pushes(cluster, 1, 1)
        assert (await cluster.push(A, 9, 1, content=b"pack 9")).kind is OutcomeKind.COMMITTED
        await cluster.settle()
        await cluster[C].crash()
        cluster[C].journal, cluster[C].store = old
        await cluster[C].start()
        await level(cluster)
        assert cluster[C].journal.identity.incarnation == 2
        assert {each.pack for each in cluster[C].store.repositories[str(NAME)].packs.values()} == {
            b"pack 1",
            b"pack 9",
        }


@simulated
async def test_a_snapshot_of_a_deleted_repository_removes_it() -> None:
    async with InProcessCluster() as cluster:
        await away(cluster, FAR)
        await cluster.delete()
        await cluster[C].start()
        await cluster.settle()
        assert list(cluster[C].store.repositories) == ["gitquorum/access"]


@pytest.mark.usefixtures("no_backfill")
@simulated
async def test_only_requests_for_skipped_history_are_refused() -> None:
    async with InProcessCluster() as cluster:
        await away(cluster, 2 * FAR)
        await cluster[C].start()
        assert await cluster.main(C) == 2 * FAR + 2
        journal = cluster[C].journal
        assert await journal.skipped(NAME.key) == range(4, 2 * FAR + 3)
        assert len(await journal.history(NAME.key, 0, 100)) == 3
        with pytest.raises(HistorySkipped, match="version 4 of alice/project"):
            await journal.history(NAME.key, 3, 100)
        await cluster[B].crash()
        await cluster.settle()
        assert (await cluster.push(C, 99, 2 * FAR + 2)).kind is OutcomeKind.COMMITTED


@simulated
async def test_a_ready_node_reports_whether_its_history_is_complete(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An operator checks that the history is complete before replacing the next disk."""

    async def nobody_has_it(*_: object) -> None:
        raise Unrepaired("no reachable peer")

    async with InProcessCluster() as cluster:
        await away(cluster, 2 * FAR)
        with monkeypatch.context() as patch:
            patch.setattr(backfill, "_download", nobody_has_it)
            for _ in ("after the snapshot", "after a restart"):
                await cluster[C].start()
                await cluster.settle()
                assert cluster[C].service.status.state().write_ready
                assert [
                    cluster[node].service.status.state().history_whole for node in (A, B, C)
                ] == [True, True, False]
                assert [
                    Figures.of(cluster[node].runtime)("history_whole") for node in (A, B, C)
                ] == [1, 1, 0]
                await cluster[C].crash()
        await cluster[C].start()
        await until(lambda: cluster[C].service.status.state().history_whole)
        assert not await cluster[C].journal.skipped(NAME.key)


@simulated
async def test_the_download_of_history_continues_after_an_internal_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    errors = [RuntimeError("planted")]

    async def fill(*arguments: Any, real: Any = backfill.fill) -> None:
        if errors:
            raise errors.pop()
        await real(*arguments)

    async with InProcessCluster() as cluster:
        await away(cluster, 2 * FAR)
        monkeypatch.setattr(backfill, "fill", fill)
        await cluster[C].start()
        await until(lambda: not errors)
        await until(lambda: cluster[C].service.status.state().history_whole, every_s=0.1)
        assert not await cluster[C].journal.skipped(NAME.key)


@simulated
async def test_skipped_history_is_backfilled_even_after_a_second_snapshot(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with InProcessCluster() as cluster:
        with monkeypatch.context() as patch:
            patch.setattr(backfill.Backfill, "_fill_all", lambda _: asyncio.Event().wait())
            await away(cluster, 2 * FAR)
            for last in (4 * FAR, 4 * FAR + 1):
                await cluster[C].start()
                await cluster.settle()
                await cluster[C].crash()
                await pushes(cluster, await cluster.main(A) + 1, last)
            assert await cluster[C].journal.skipped(NAME.key) == range(4, 4 * FAR + 1)
        await cluster[C].start()
        await level(cluster)


@simulated
async def test_a_snapshot_with_a_wrong_ref_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    plain = PeerHistory.snapshot
    lies = []

    async def lying(self: PeerHistory, sender: NodeId, question: SnapshotWanted) -> SnapshotPage:
        page = await plain(self, sender, question)
        lies.append(page)
        return structs.replace(
            page, refs=tuple((RefName(f"{name}-2"), *rest) for name, *rest in page.refs)
        )

    async with InProcessCluster() as cluster:
        await away(cluster, 2 * FAR)
        with monkeypatch.context() as patch:
            patch.setattr(PeerHistory, "snapshot", lying)
            await cluster[C].start()
            await until(lambda: len(lies) > 20, every_s=0.1)
            assert (await cluster[C].replica()).register.position.version == 3
        await level(cluster)


@simulated
async def test_a_snapshot_keeps_its_packs_when_the_fsync_fails(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The snapshot may have reached the journal despite the error, so its packs may be needed after
    a restart."""
    async with InProcessCluster() as cluster:
        await away(cluster, 3 * FAR)
        journal = cluster[C].journal
        discarded = list[object]()
        plain = journal.write

        def write(op: Op, **others: Any) -> Any:
            if isinstance(op, SnapshotOp):
                journal.fail("EIO")
            return plain(op, **others)

        async def discard(needs: object) -> None:
            discarded.append(needs)

        monkeypatch.setattr(journal, "write", write)
        monkeypatch.setattr(cluster[C].store, "discard", discard)
        await cluster[C].start()
        await until(lambda: bool(journal.failed), every_s=0.05)
        await cluster.settle(0.5)
        await cluster[C].crash()
        assert not discarded
