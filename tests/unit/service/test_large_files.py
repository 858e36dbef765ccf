"""Tests uploads of large files. Three nodes run in one process with a simulated clock."""

import asyncio
import re
from collections.abc import AsyncIterator

import pytest

from node.cluster.replica.transfer import relay
from node.common.ports.errors import DiskFull, FileRefused, FileTooLarge, ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Commit, DownloadFile, Prepare, StageFile, Vote
from node.protocol.model.change import ChangeKind
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.records.access.rules import Credential
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    one_repository,
    simulated,
    stream,
)
from tests.support.values.lfs import download, file_of, upload

LOGO = b"logo" * 40_000
"""It is too large to travel inside a message."""
OTHER = RepositoryName("alice", "other")
MIB = 1024**2


def holders(cluster: InProcessCluster, content: bytes = LOGO) -> set[str]:
    return {
        node
        for node, box in cluster.boxes.items()
        if file_of(content).sha256 in box.store.files.whole
    }


@simulated
async def test_an_upload_reaches_all_nodes_and_is_sent_to_each_only_once() -> None:
    async with one_repository() as cluster:
        assert (await upload(cluster, A, LOGO)).confirmed == 3
        await cluster.settle(100)
        assert [box.store.files.written_bytes for box in cluster.boxes.values()] == [len(LOGO)] * 3
        assert await download(cluster, C, LOGO, offset=7) == LOGO[7:]


@simulated
async def test_uploads_that_finish_together_are_batched() -> None:
    async with one_repository() as cluster:
        await asyncio.gather(
            *(upload(cluster, A, b"%d" % n) for n in range(10)), cluster.push(A, 1)
        )
        register = await cluster.read(B)
        assert len(register.files) == 10
        assert register.files.size_bytes == 10
        assert len(register.refs) == 1
        assert register.position.version < 9


@simulated
async def test_a_voter_votes_no_if_it_has_lost_a_staged_file() -> None:
    """A voter accepts a change only if it has the change's files on its own disk (L1)."""
    async with one_repository() as cluster:

        def rule(sender: str, to: str, message: object) -> float | None:
            if isinstance(message, Prepare):
                cluster[to].store.files.whole.clear()
            return None if isinstance(message, DownloadFile) and not message.upload else 0.001

        cluster.network.rule = rule
        outcome = await upload(cluster, A, LOGO)
        assert outcome.kind is OutcomeKind.ABORTED
        assert "has not arrived" in outcome.reason


@simulated
async def test_a_node_applies_a_change_even_if_a_large_file_is_missing() -> None:
    """The node fetches the file afterwards (L1), and counts it as missing until the download
    completes (L6)."""
    async with one_repository() as cluster:
        cluster[C].store.files.failure = DiskFull("disk full")
        assert (await upload(cluster, A, LOGO)).confirmed == 2
        assert (await cluster.push(C, 1)).confirmed == 3
        assert await download(cluster, C, LOGO) == LOGO
        await cluster.settle()
        assert [box.service.status.state().lfs_missing for box in cluster.boxes.values()] == [
            0,
            0,
            1,
        ]
        cluster[C].store.files.failure = None
        await cluster.settle(40)
        assert holders(cluster) == {A, B, C}
        assert cluster[C].service.status.state().lfs_missing == 0


@simulated
async def test_a_file_counts_as_missing_while_it_is_being_fetched() -> None:
    """After a disk loss, the node reports each file as missing until it is fully downloaded
    (L6)."""
    async with one_repository() as cluster:
        await upload(cluster, A, LOGO)
        await cluster[C].crash()
        cluster[C].wipe()
        cluster[C].store.files.write_s = 60.0
        await cluster[C].start()
        assert cluster[C].service.status.state().lfs_missing is None
        await cluster.settle(30)
        assert cluster[C].service.status.state().member_state == "member"
        assert cluster[C].service.status.state().lfs_missing == 1
        await cluster.settle(60)
        assert holders(cluster) == {A, B, C}
        assert cluster[C].service.status.state().lfs_missing == 0


@pytest.mark.long
@simulated
async def test_an_upload_is_throttled_to_the_speed_of_its_replication(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise the final sync could exceed git-lfs's timeout (L2)."""
    monkeypatch.setattr(relay, "SYNC_BYTES", 4 * MIB)
    content = bytes(30 * MIB)
    leads = []
    async with one_repository() as cluster:
        await upload(cluster, A, b"")  # starts the background checks for missing files
        cluster[B].store.files.write_s = 1.0
        cluster[C].store.files.write_s = 5.0

        async def pieces() -> AsyncIterator[bytes]:
            for at in range(0, len(content), MIB):
                leads.append(at - cluster[B].store.files.written_bytes)
                yield content[at : at + MIB]

        assert (await upload(cluster, A, content, pieces=pieces())).kind is OutcomeKind.COMMITTED
        assert 3 * MIB <= max(leads) <= 5 * MIB
        await cluster.settle(5)
        assert cluster[C].service.status.state().lfs_missing == 1
        await cluster[A].crash()
        await cluster.settle(200)
        assert cluster[C].store.files.written_bytes == len(content), (
            "the slow one has not begun again"
        )


@simulated
async def test_an_upload_fails_if_no_peer_can_store_the_file() -> None:
    async with one_repository() as cluster:
        cluster[B].store.files.failure = DiskFull("disk full")
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, StageFile) and to == C else 0.001
        )
        outcome = await upload(cluster, A, LOGO)
        assert outcome.kind is OutcomeKind.ABORTED
        assert outcome.code is Reason.NO_QUORUM
        assert re.search(r"\(1/2\): node-2 .*disk full, node-3 .*15 s", outcome.reason)
        await cluster.settle(100)
        assert not (await cluster.read(A)).files


@simulated
async def test_an_upload_turns_to_a_peer_that_has_recovered_if_the_other_one_fails() -> None:
    async with one_repository() as cluster:
        await cluster[C].crash()
        await cluster.settle(10)
        assert C in cluster[A].runtime.cluster.peers.suspected
        cluster[B].store.files.failure = DiskFull("disk full")
        cluster.network.rule = lambda sender, to, message: (
            5.0 if isinstance(message, StageFile) and to == B else 0.001
        )
        uploading = asyncio.create_task(upload(cluster, A, LOGO))
        await asyncio.sleep(0.5)
        await cluster[C].start()
        assert (await uploading).kind is OutcomeKind.COMMITTED


@simulated
async def test_other_nodes_finish_an_upload_if_its_coordinator_dies() -> None:
    async with one_repository() as cluster:
        cluster[C].store.files.failure = DiskFull("disk full")
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Vote | Commit) else 0.001
        )
        uploading = asyncio.create_task(upload(cluster, A, LOGO))
        await cluster.settle(1)
        await cluster[A].crash()
        cluster[C].store.files.failure = None
        cluster.network.rule = lambda *_: 0.001
        assert (await uploading).kind is OutcomeKind.UNKNOWN
        await cluster.settle()
        assert await download(cluster, C, LOGO) == LOGO
        assert holders(cluster) == {A, B, C}


@simulated
async def test_a_file_cannot_be_added_to_a_repository_by_its_hash_alone() -> None:
    """Knowing the hash of another repository's file must not be enough to download it (L3)."""
    async with InProcessCluster() as cluster:
        await asyncio.gather(cluster.create(), cluster.create(name=OTHER))
        await upload(cluster, A, LOGO)
        files = cluster[B].service.files
        assert await files.offer(await cluster.read(B), [file_of(LOGO)], by=Credential()) == {}
        assert await files.offer(
            await cluster.read(B, OTHER), [file_of(LOGO)], by=Credential()
        ) == {file_of(LOGO): None}
        with pytest.raises(FileRefused):
            await upload(cluster, B, LOGO, OTHER, stream(bytes(len(LOGO))))
        assert not (await cluster.read(B, OTHER)).files
        assert await download(cluster, B, LOGO) == LOGO


@simulated
async def test_an_exceeded_limit_is_reported_before_the_upload_begins() -> None:
    async with one_repository(lfs_file_bytes_max=5000, lfs_repository_bytes_max=9000) as cluster:
        files = [
            file_of(letter * size)
            for letter, size in ((b"a", 5001), (b"b", 5000), (b"c", 4001), (b"d", 4000))
        ]
        refusals = await cluster[A].service.files.offer(
            await cluster.read(A), files, by=Credential()
        )
        assert [isinstance(each, FileTooLarge) for each in refusals.values()] == [
            True,
            False,
            True,
            False,
        ]
        cluster[A].store.free = cluster.config(A).free_bytes_min + 100
        with pytest.raises(DiskFull):
            await upload(cluster, A, bytes(4000))


@simulated
async def test_a_file_is_deleted_together_with_the_last_repository_that_contains_it() -> None:
    async with InProcessCluster() as cluster:
        await asyncio.gather(cluster.create(), cluster.create(name=OTHER))
        await asyncio.gather(upload(cluster, A, LOGO), upload(cluster, B, LOGO, OTHER))
        await cluster.delete()
        await cluster.settle(100)
        assert holders(cluster) == {A, B, C}
        await cluster.delete(name=OTHER)
        await cluster.settle(1)
        assert not holders(cluster)


@pytest.mark.long
@simulated
async def test_an_uploaded_file_is_deleted_if_its_change_was_never_voted_on() -> None:
    async with one_repository() as cluster:
        register = await cluster.read(A)
        await cluster.delete()
        assert (
            await cluster[A].service.files.upload(
                register, file_of(LOGO), stream(LOGO), by=Credential()
            )
        ).sent is False
        await cluster.settle(700)
        assert not holders(cluster)


@simulated
async def test_files_unknown_to_the_journal_are_rescued() -> None:
    async with InProcessCluster() as cluster:
        await cluster[A].crash()
        cluster[A].store.files.whole[file_of(LOGO).sha256] = LOGO
        await cluster[A].start()
        await cluster.settle()
        assert list(cluster[A].store.files.rescued.values()) == [LOGO]


@simulated
async def test_a_file_lost_on_all_nodes_can_be_uploaded_again() -> None:
    async with one_repository() as cluster:
        await upload(cluster, A, LOGO)
        for box in cluster.boxes.values():
            box.store.files.whole[file_of(LOGO).sha256] = bytes(len(LOGO))
        with pytest.raises(ReadUnavailable):
            await download(cluster, A, LOGO)
        await cluster.settle()
        assert file_of(LOGO) in await cluster[A].service.files.offer(
            await cluster.read(A), [file_of(LOGO)], by=Credential()
        )
        await upload(cluster, A, LOGO)
        await cluster.settle(40)
        assert [box.service.status.state().lfs_missing for box in cluster.boxes.values()] == [
            0,
            0,
            0,
        ]


@pytest.mark.slow
@simulated
async def test_a_snapshot_includes_files_and_locks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.protocol.recovery.snapshot.FAR", 8)
    async with one_repository() as cluster:
        await cluster[C].crash()
        await cluster.settle(3)
        await upload(cluster, A, LOGO)
        locked, lock = await cluster[A].service.locks.lock(NAME, "logo.psd", by=Credential())
        assert locked.change.kind is ChangeKind.LOCK
        for number in range(1, 20):
            await cluster.push(A, number, number - 1)
        await cluster[C].start()
        await cluster.settle()
        assert any(kind == "SnapshotWanted" for _, kind in cluster.network.sent)
        assert dict((await cluster.read(C)).locks) == {"logo.psd": lock}
        assert holders(cluster) == {A, B, C}
