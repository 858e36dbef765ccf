"""What a node does when its disk fails or is full. See docs/internals/design.md."""

import asyncio
import errno
import os
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.cluster.peers.epochs import SeenEpochs
from node.cluster.peers.heartbeats import Heartbeats
from node.cluster.peers.nodes import Nodes
from node.cluster.replica.syncer import DEFERRED_DELAYS, SYNC_DELAY_S
from node.common.jobs import Supervisor
from node.common.platform.system import SystemClock
from node.common.ports.errors import DiskFailed, DiskFull
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import InlinePack
from node.protocol.model.change import Needs
from node.protocol.model.ids import RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.storage import files
from node.storage.errors import refusal
from node.storage.files import rewrite_all, write_all
from node.storage.git import store as store_module
from node.storage.git.packs import stage as stage_module
from node.storage.git.packs.packfile import describe
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from tests.support.fakes.fakes import FakePeers, Network
from tests.support.fakes.journal import MemoryJournal
from tests.support.in_process.runtime import (
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    simulated,
)
from tests.support.values.git import (
    LARGE_BYTES,
    MAIN,
    NAME,
    change_of,
    created,
    git,
    history,
    moved,
    pack_of,
    pushed,
    receive,
)

SYNCED_S = (DEFERRED_DELAYS + 2) * SYNC_DELAY_S

COMMITTED = OutcomeKind.COMMITTED
ABORTED = OutcomeKind.ABORTED


# ---------------------------------------------------------------- the node


@simulated
async def test_a_node_stops_voting_and_reports_the_error_after_a_failed_fsync() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        cluster[B].store.failures["sync"] = DiskFailed("disk failure: Input/output error")
        assert (await cluster.push(A, 1, content=b"x")).kind is COMMITTED
        await cluster.settle(SYNCED_S)
        cluster[B].store.failures.clear()
        state = cluster[B].service.status.state()
        assert state.ready is False
        assert state.write_ready is False
        assert state.failed is True
        assert state.problem.startswith("disk failed: ")
        assert "Input/output error" in state.problem
        outcome = await cluster.push(A, 2, 1, content=b"y")
        assert outcome.kind is COMMITTED
        refusal = next(str(vote) for vote in outcome.votes if "node-2" in str(vote))
        assert "disk failed" in refusal or "no answer" in refusal
        assert await cluster[B].journal.unsynced(), "the journal keeps what the disk may have lost"
        with pytest.raises(DiskFailed, match="disk failed"):
            await cluster.push(B, 3, 2, content=b"z")
        await cluster[B].crash()


@simulated
async def test_a_node_with_a_disk_failure_votes_again_after_a_restart() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        cluster[B].store.failures["sync"] = DiskFailed("disk failure: Input/output error")
        await cluster.push(A, 1, content=b"x")
        await cluster.settle(SYNCED_S)
        assert cluster[B].journal.failed
        cluster[B].store.failures.clear()
        await cluster[B].crash()
        await cluster[B].start()
        await cluster.settle(5)
        assert cluster[B].service.status.state().write_ready
        await cluster[B].journal.flush()
        assert not await cluster[B].journal.unsynced()
        assert (await cluster.push(B, 2, 1, content=b"y")).kind is COMMITTED


@simulated
async def test_files_are_rewritten_if_a_sync_fails_on_a_full_disk() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        store = cluster[A].store
        store.failures["sync"] = DiskFull("disk full")
        await cluster.push(A, 1, content=b"x")
        await cluster.settle(SYNCED_S)
        placed: list[str] = []
        lay = store.write_objects
        write_refs = store.write_refs

        async def noted_lay(register: Register, needs: Needs, packs: Sequence[InlinePack]) -> None:
            placed.extend(f"pack {pack.pack.decode()}" for pack in packs)
            await lay(register, needs, packs)

        async def noted_materialise(register: Register) -> None:
            placed.append("refs")
            await write_refs(register)

        store.write_objects = noted_lay
        store.write_refs = noted_materialise
        store.failures.clear()
        await cluster.settle(30)
        assert placed == ["pack x", "refs"]
        await cluster[A].journal.flush()
        assert not await cluster[A].journal.unsynced()
        assert not cluster[A].service.status.state().failed


@simulated
async def test_a_bug_in_one_sync_does_not_stop_later_syncs() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        cluster[A].store.failures["sync"] = KeyError("a fault of ours")
        await cluster.push(A, 1, content=b"x")
        await cluster.settle(SYNCED_S)
        cluster[A].store.failures.clear()
        await cluster.push(A, 2, 1, content=b"y")
        await cluster.settle(SYNCED_S)
        await cluster[A].journal.flush()
        assert not await cluster[A].journal.unsynced()


@simulated
async def test_a_full_disk_never_causes_a_replica_to_be_set_aside() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        cluster[C].store.failures["apply"] = DiskFull("disk full")
        await cluster.push(A, 1, content=b"x")
        await cluster.settle(120)
        replica = await cluster[C].replica()
        assert replica.aside is None
        assert replica.applied == 1
        cluster[C].store.failures.clear()
        await cluster.settle(10)
        assert replica.applied == 2
        assert len(await cluster.positions()) == 1


@simulated
async def test_repositories_can_be_deleted_but_not_created_when_disk_space_is_low() -> None:
    async with cluster_with_repository() as cluster:
        for box in cluster.boxes.values():
            box.store.free = 1024
        with pytest.raises(DiskFull):
            await cluster.push(A, 1, content=b"x")
        outcome = await cluster.create(A, RepositoryName("alice", "other"))
        assert outcome.kind == ABORTED
        assert outcome.sent is False
        assert outcome.code == Reason.DISK_FULL
        assert all(words in outcome.reason for words in (" 0 MiB", "256 MiB", "free_bytes_min"))
        assert not cluster[A].service.status.state().write_ready
        assert cluster[A].service.status.state().ready
        await cluster.delete(A)


async def test_the_failure_detector_can_be_cancelled_while_a_probe_is_pending() -> None:
    """A lost cancellation would keep the node from stopping."""
    config = InProcessCluster((A, B), heartbeat_s=30.0, suspect_after_s=60.0).config(A)
    journal = MemoryJournal(A)
    clock = SystemClock()
    seen = SeenEpochs(journal.epochs)
    peers = FakePeers(Network(), A)
    heartbeats = Heartbeats(
        config, Nodes(config), peers, clock, journal, seen, Supervisor(), Mock(), Mock()
    )
    running = asyncio.create_task(heartbeats.run())
    await asyncio.sleep(0.01)
    heartbeats.doubt(B)
    await asyncio.sleep(0)  # the event is set, but its waiter has not run yet
    running.cancel()
    done, _ = await asyncio.wait([running], timeout=5)
    assert done == {running}


# ---------------------------------------------------------------- the store


@pytest.fixture
async def objects(tmp_path: Path) -> AsyncIterator[DiskObjects]:
    store = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0))
    yield store
    await store.close()


class FailingSync:
    """Makes one fsync call fail. Later calls succeed, and do not report the earlier failure."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, at: int) -> None:
        self.at = at
        self.count = 0
        real = files.fsync

        def fsync(path: Path) -> None:
            self.count += 1
            if self.count == self.at:
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            real(path)

        monkeypatch.setattr(stage_module, "fsync", fsync)


@pytest.mark.parametrize("at", [1, 2, 3])
async def test_a_large_push_whose_fsync_fails_is_refused_and_leaves_no_files(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, at: int
) -> None:
    register = await created(objects)
    things = history(1, os.urandom(LARGE_BYTES))
    failing = FailingSync(monkeypatch, at)
    async with await receive(objects, pack_of(*things)) as received:
        with pytest.raises(DiskFailed):
            await received.promote()
        assert failing.count == at
        change = change_of(register, packs=received.packs)
        assert await objects.missing(change) == received.packs
    assert not list((tmp_path / "data" / ".stage").iterdir())


@pytest.mark.parametrize("at", [1, 2, 3])
async def test_a_pack_is_fetched_again_if_its_fsync_fails(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, at: int
) -> None:
    path = tmp_path / "source.pack"
    path.write_bytes(pack_of(*history(1, os.urandom(100_000))))
    name = git("index-pack", path).strip().split()[-1]
    pack = describe(f"pack-{name}", path, path.with_suffix(".idx"))
    contents = {False: path.read_bytes(), True: path.with_suffix(".idx").read_bytes()}
    asked: list[tuple[bool, int]] = []

    async def read(index: bool, offset: int) -> AsyncIterator[bytes]:
        asked.append((index, offset))
        yield contents[index][offset:]

    FailingSync(monkeypatch, at)
    with pytest.raises(DiskFailed):
        await objects.stage_downloaded(pack, read)
    assert not list((tmp_path / "data" / ".stage").iterdir())
    await objects.stage_downloaded(pack, read)
    assert asked == [(False, 0), (True, 0)] * 2, "all of it came again"


async def test_replay_rewrites_files_even_if_they_are_readable(objects: DiskObjects) -> None:
    """After a failed fsync, the page cache still returns data that never reached the disk."""
    before = await created(objects)
    things = history(1)
    after = await pushed(objects, before, pack_of(*things), {MAIN: things[-1].oid}, "one")
    folder = objects.path(after.name)
    watched = [folder / "HEAD", folder / "config", *(folder / "objects" / "pack").iterdir()]
    inodes = {path: path.stat().st_ino for path in watched}
    held = [path.open("rb") for path in watched]  # keeps the inode numbers from being reused
    async with await receive(objects, pack_of(*things), "again") as received:
        change = moved(before, {MAIN: things[-1].oid}, packs=received.packs, txn="one")
        await objects.apply((change,), after, received.inline)
        await objects.write_refs(after)
    for file in held:
        file.close()
    assert [path.name for path, inode in inodes.items() if path.stat().st_ino == inode] == []


def test_a_short_write_is_resumed_and_a_failed_write_leaves_no_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = os.write
    monkeypatch.setattr(os, "write", lambda descriptor, content: real(descriptor, content[:3]))
    rewrite_all(tmp_path / "whole", tmp_path / "whole.lock", b"0123456789")
    assert (tmp_path / "whole").read_bytes() == b"0123456789"
    taken = [4]

    def full(descriptor: int, content: memoryview) -> int:
        if not taken:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return real(descriptor, content[: taken.pop()])

    monkeypatch.setattr(os, "write", full)
    with pytest.raises(OSError, match="No space"):
        rewrite_all(tmp_path / "whole", tmp_path / "whole.lock", b"abcdefghij")
    assert [path.name for path in tmp_path.iterdir()] == ["whole"]
    assert (tmp_path / "whole").read_bytes() == b"0123456789"
    with (tmp_path / "rest").open("wb") as file, pytest.raises(OSError, match="No space"):
        write_all(file.fileno(), b"x")


async def test_linking_a_file_onto_itself_leaves_no_temporary_file(objects: DiskObjects) -> None:
    """rename(2) does nothing if both paths are hard links to the same file."""
    register = await created(objects)
    things = history(1, os.urandom(LARGE_BYTES))
    async with await receive(objects, pack_of(*things)) as received:
        await received.promote()
        change = moved(register, {RefName(MAIN): things[-1].oid}, packs=received.packs)
        after = register.applied(change)
        await objects.apply((change,), after, ())
        packs = objects.path(after.name) / "objects" / "pack"
        (index,) = packs.glob("*.idx")
        # Simulates a crash after the pack was linked but before its index was linked.
        index.unlink()
        await objects.apply((change,), after, ())
        assert sorted(path.suffix for path in packs.iterdir()) == [".idx", ".pack"]


# ---------------------------------------------------------------- errors that are not disk failures


async def test_a_sync_succeeds_even_if_the_multi_pack_index_cannot_be_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    def unstarted(*_: object) -> str:
        asked.append(True)
        raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    monkeypatch.setattr("node.storage.git.packs.pack_indexes.write_index", unstarted)
    monkeypatch.setattr(store_module, "NEW_PACKS", 0)
    store = DiskObjects(tmp_path / "data", GitLimits(warm_max=0, free_bytes_min=0))
    try:
        await created(store)
        await store.sync(str(NAME))
        assert asked
    finally:
        await store.close()


@pytest.mark.parametrize("number", [errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN])
def test_running_out_of_memory_or_file_descriptors_is_not_a_disk_failure(number: int) -> None:
    assert not isinstance(refusal(OSError(number, os.strerror(number))), DiskFailed | DiskFull)
    assert isinstance(refusal(OSError(errno.EIO, os.strerror(errno.EIO))), DiskFailed)
