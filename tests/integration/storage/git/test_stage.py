"""The stage stores the packs of unapplied changes.
These tests cover pack verification, size limits and cleanup."""

import asyncio
import os
import threading
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from node.cluster.replica.rewrite import write_register
from node.common.ports.errors import Busy, DiskRefused, NoAnswer, PackRefused
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, NodeId
from node.protocol.model.names import RepositoryName
from node.storage.git.packs import stage as stage_module
from node.storage.git.packs.packfile import describe_small
from node.storage.git.packs.stage import SmallPacks
from node.storage.git.process import GitLimits
from node.storage.git.repair.leftovers import staged
from node.storage.git.store import DiskObjects
from tests.support.fakes.journal import MemoryJournal
from tests.support.values.git import (
    LARGE_BYTES,
    MAIN,
    NAME,
    chunked,
    created,
    history,
    moved,
    pack_of,
    receive,
)
from tests.support.waiting import until


@pytest.fixture
async def source(tmp_path: Path) -> AsyncIterator[DiskObjects]:
    store = DiskObjects(tmp_path / "source", GitLimits(warm_max=0, free_bytes_min=0))
    yield store
    await store.close()


async def small(source: DiskObjects) -> tuple[PackRef, InlinePack]:
    async with await receive(source, pack_of(*history())) as received:
        return received.packs[0], received.inline[0]


class Holder:
    """A peer that has one large pack, and records the requests for it."""

    def __init__(self, pack: bytes, index: bytes) -> None:
        self.content = (pack, index)
        self.asked: list[tuple[bool, int]] = []
        self.fail_after = 1 << 62
        self.extra = b""
        self.gate = asyncio.Event()
        self.gate.set()

    async def read(self, index: bool, offset: int) -> AsyncIterator[bytes]:
        self.asked.append((index, offset))
        sent = 0
        async for chunk in chunked(self.content[index][offset:] + self.extra):
            await self.gate.wait()
            if sent >= self.fail_after:
                raise NoAnswer("peer went away")
            yield chunk
            sent += len(chunk)


async def large(source: DiskObjects) -> tuple[PackRef, Holder]:
    async with await receive(source, pack_of(*history(1, os.urandom(LARGE_BYTES)))) as received:
        await received.promote()
        (pack,) = received.packs
        content = [
            b"".join([chunk async for chunk in await opened(source, pack, index)])
            for index in (False, True)
        ]
        return pack, Holder(*content)


async def opened(
    store: DiskObjects, pack: PackRef, index: bool, offset: int = 0
) -> AsyncIterator[bytes]:
    chunks = await store.reader.open_pack(str(NAME), pack, index, offset)
    assert chunks is not None
    return chunks


async def test_a_small_pack_is_held_in_memory_and_served_from_there(
    objects: DiskObjects, source: DiskObjects
) -> None:
    pack, inline = await small(source)
    assert objects.inline([pack]) == ()
    await objects.stage_inline([(pack, inline)])
    assert objects.inline([pack]) == (inline,)
    assert (
        b"".join([chunk async for chunk in await opened(objects, pack, False, 10)])
        == inline.pack[10:]
    )
    assert b"".join([chunk async for chunk in await opened(objects, pack, True)]) == inline.index


@pytest.mark.parametrize(
    "spoil",
    [
        lambda p: replace(p, pack=p.pack[:-1] + b"x"),
        lambda p: replace(p, pack=p.pack[:-1]),
        lambda p: replace(p, index=p.index[:-1] + b"x"),
        lambda p: replace(p, index=b""),
        lambda p: replace(p, sha256=Digest("0" * 64)),
    ],
)
async def test_a_small_pack_with_a_wrong_checksum_is_refused(
    objects: DiskObjects, source: DiskObjects, spoil
) -> None:  # type: ignore[no-untyped-def]
    pack, inline = await small(source)
    with pytest.raises(PackRefused):
        await objects.stage_inline([(pack, spoil(inline))])
    assert objects.inline([pack]) == ()


async def test_matching_checksums_do_not_hide_an_invalid_pack(
    objects: DiskObjects, source: DiskObjects
) -> None:
    """A faulty sender can sign an invalid pack, so the trailers of the pack and its index are
    checked too."""
    pack, inline = await small(source)
    other, another = await small_of(source, b"other")
    for packed, index in (
        (inline.pack[:-1] + bytes([inline.pack[-1] ^ 1]), inline.index),
        (inline.pack, another.index),
        (another.pack, another.index),
        (inline.pack, b"\xfftOc\x00\x00\x00\x03" + inline.index[8:]),
        (inline.pack, inline.index[:-1] + bytes([inline.index[-1] ^ 1])),
    ):
        ref = describe_small(pack.name, packed, index)
        with pytest.raises(PackRefused):
            await objects.stage_inline([(ref, InlinePack(ref.sha256, packed, index))])
    assert other != pack


async def small_of(source: DiskObjects, content: bytes) -> tuple[PackRef, InlinePack]:
    async with await receive(source, pack_of(*history(1, content)), "other") as received:
        return received.packs[0], received.inline[0]


async def medium(source: DiskObjects) -> tuple[PackRef, InlinePack]:
    pack, holder = await large(source)
    return pack, InlinePack(pack.sha256, *holder.content)


async def test_a_medium_pack_is_staged_on_disk_if_the_buffer_is_half_full(
    objects: DiskObjects, source: DiskObjects
) -> None:
    first = await medium(source)
    second = await medium(source)
    tiny = await small(source)
    objects._stage.small = SmallPacks(3 * first[0].size_bytes)
    await objects.stage_inline([first, second, tiny, first])
    packs = (first[0], second[0], tiny[0])
    assert objects.inline(packs) == (first[1], tiny[1])
    assert [objects._stage.has(pack) for pack in packs] == [False, True, False]


async def test_a_medium_pack_staged_on_disk_is_not_also_kept_in_memory(
    objects: DiskObjects, source: DiskObjects
) -> None:
    """The journal stores no copy of a pack that is already on disk, so the node must use the synced
    files."""
    pack, inline = await medium(source)
    await objects.stage_downloaded(pack, Holder(inline.pack, inline.index).read)
    await objects.stage_inline([(pack, inline)])
    assert objects.inline([pack]) == ()
    assert objects._stage.has(pack)


async def test_a_medium_pack_is_not_verified_on_the_event_loop(
    objects: DiskObjects, source: DiskObjects
) -> None:
    pack, inline = await medium(source)
    spoiled = replace(inline, pack=inline.pack[:-1])
    assert objects.at_hand(moved(await created(objects), {}, packs=(pack,)), [spoiled]) is None
    with pytest.raises(PackRefused):
        await objects.stage_inline([(pack, spoiled)])


def test_memory_is_bounded_and_pending_packs_are_never_dropped() -> None:
    now = [0.0]
    packs = SmallPacks(300, now=lambda: now[0])
    a, b, c = (InlinePack(Digest(letter * 64), bytes(50), bytes(50)) for letter in "abc")
    packs.add([a, b, c])
    packs.add([c])
    more = InlinePack(Digest("d" * 64), bytes(60), b"")
    with pytest.raises(Busy):
        packs.add([more])
    assert packs.get(a.sha256)
    assert packs.get(b.sha256)
    packs.release(b.sha256)
    assert packs.get(b.sha256)
    packs.add([more])
    assert packs.get(b.sha256) is None
    now[0] += stage_module.PENDING_S + 1
    packs.add([b])
    assert packs.get(a.sha256) is None


def test_the_pack_of_an_aborted_change_stays_in_memory_for_the_retry() -> None:
    packs = SmallPacks(200)
    old, retried, third, fourth = (
        InlinePack(Digest(letter * 64), bytes(50), bytes(50)) for letter in "abcd"
    )
    packs.add([old, retried])
    packs.release(old.sha256)
    packs.release(retried.sha256)
    packs.add([third])
    assert packs.get(old.sha256) is None
    assert packs.get(retried.sha256) == retried
    packs.retain(retried.sha256)
    with pytest.raises(Busy):
        packs.add([fourth])


async def test_a_large_pack_is_downloaded_and_verified_only_once(
    objects: DiskObjects, source: DiskObjects, tmp_path: Path
) -> None:
    pack, holder = await large(source)
    await objects.stage_downloaded(pack, holder.read)
    await objects.stage_downloaded(pack, holder.read)
    assert holder.asked == [(False, 0), (True, 0)]
    names = sorted(path.name for path in (tmp_path / "data" / ".stage").iterdir())
    assert names == [f"{pack.sha256}.idx", f"{pack.sha256}.pack"]
    tail = b"".join([chunk async for chunk in await opened(objects, pack, False, 1000)])
    assert tail == holder.content[0][1000:]


async def test_an_interrupted_download_resumes_where_it_stopped(
    objects: DiskObjects, source: DiskObjects
) -> None:
    pack, holder = await large(source)
    holder.fail_after = 100_000
    with pytest.raises(NoAnswer):
        await objects.stage_downloaded(pack, holder.read)
    holder.fail_after = 1 << 62
    await objects.stage_downloaded(pack, holder.read)
    (_, first), (_, resumed), (index, _) = holder.asked
    assert first == 0
    assert index is True
    assert resumed >= 100_000


@pytest.mark.parametrize("looked_for", [False, True])
async def test_an_abandoned_partial_download_is_deleted(
    objects: DiskObjects,
    source: DiskObjects,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    looked_for: bool,
) -> None:
    """The partial file may contain a secret that garbage collection is meant to remove (K3)."""
    monkeypatch.setattr(stage_module, "UNPROPOSED_S", 0.2)
    monkeypatch.setattr(stage_module, "REAP_S", 0.0)
    value = await created(objects)
    pack, holder = await large(source)
    holder.fail_after = 100_000
    with pytest.raises(NoAnswer):
        await objects.stage_downloaded(pack, holder.read)
    assert os.listdir(tmp_path / "data" / ".stage")
    if looked_for:
        assert await objects.missing(moved(value, {}, [pack], "again")) == (pack,)
    await until(lambda: not os.listdir(tmp_path / "data" / ".stage"), every_s=0.01)


async def test_a_resumed_download_keeps_its_partial_file(
    objects: DiskObjects, source: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stage_module, "UNPROPOSED_S", 0.2)
    monkeypatch.setattr(stage_module, "REAP_S", 0.01)
    pack, holder = await large(source)
    holder.fail_after = 100_000
    with pytest.raises(NoAnswer):
        await objects.stage_downloaded(pack, holder.read)
    holder.fail_after = 1 << 62
    holder.gate.clear()
    asyncio.get_running_loop().call_later(0.4, holder.gate.set)
    await objects.stage_downloaded(pack, holder.read)


async def test_concurrent_requests_for_the_same_pack_share_one_download(
    objects: DiskObjects, source: DiskObjects
) -> None:
    pack, holder = await large(source)
    holder.gate.clear()
    first, second, third = (
        asyncio.create_task(objects.stage_downloaded(pack, holder.read)) for _ in range(3)
    )
    downloads = objects._stage._downloads
    await until(lambda: [len(waiters) for _, waiters in downloads.values()] == [3])
    first.cancel()
    await asyncio.sleep(0)
    holder.gate.set()
    await second
    await third
    assert holder.asked == [(False, 0), (True, 0)]
    assert first.cancelled()


async def test_a_download_is_cancelled_when_no_caller_is_waiting(
    objects: DiskObjects, source: DiskObjects
) -> None:
    pack, holder = await large(source)
    holder.gate.clear()
    task = asyncio.create_task(objects.stage_downloaded(pack, holder.read))
    await asyncio.sleep(0.05)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert not [task for task in asyncio.all_tasks() if task.get_name().startswith("stage ")]


async def test_a_download_longer_than_announced_is_refused(
    objects: DiskObjects, source: DiskObjects
) -> None:
    pack, holder = await large(source)
    holder.extra = b"x"
    with pytest.raises(PackRefused, match="more than"):
        await objects.stage_downloaded(pack, holder.read)


async def test_a_download_shorter_than_announced_is_refused(
    objects: DiskObjects, source: DiskObjects
) -> None:
    pack, holder = await large(source)
    holder.content = (holder.content[0][:-1], holder.content[1])
    with pytest.raises(PackRefused, match="only"):
        await objects.stage_downloaded(pack, holder.read)


async def test_a_corrupt_download_is_discarded_and_restarted(
    objects: DiskObjects, source: DiskObjects, tmp_path: Path
) -> None:
    pack, holder = await large(source)
    right = holder.content
    holder.content = (right[0][:5000] + bytes([right[0][5000] ^ 1]) + right[0][5001:], right[1])
    with pytest.raises(PackRefused, match="checksum"):
        await objects.stage_downloaded(pack, holder.read)
    assert list((tmp_path / "data" / ".stage").iterdir()) == []
    holder.content = right
    await objects.stage_downloaded(pack, holder.read)


async def test_a_download_is_refused_when_the_disk_is_full(
    source: DiskObjects, tmp_path: Path
) -> None:
    pack, holder = await large(source)
    store = DiskObjects(tmp_path / "full", GitLimits(warm_max=0, free_bytes_min=1 << 62))
    with pytest.raises(DiskRefused):
        await store.stage_downloaded(pack, holder.read)
    await store.close()


async def test_a_pack_staged_in_memory_or_on_disk_is_not_reported_as_missing(
    objects: DiskObjects, source: DiskObjects
) -> None:
    value = await created(objects)
    little, inline = await small(source)
    big, holder = await large(source)
    change = moved(value, {}, [little, big])
    assert await objects.missing(change) == (little, big)
    await objects.stage_inline([(little, inline)])
    assert await objects.missing(change) == (big,)
    await objects.stage_downloaded(big, holder.read)
    assert await objects.missing(change) == ()
    await objects.apply((change,), value.applied(change), ())
    folder = objects.path(str(NAME)) / "objects" / "pack"
    assert {path.name for path in folder.iterdir()} == {
        f"{p.name}{s}" for p in (little, big) for s in (".pack", ".idx")
    }


async def test_the_search_for_missing_packs_handles_uppercase_names(
    objects: DiskObjects, source: DiskObjects
) -> None:
    name = RepositoryName("Alice", "Project")
    value = await created(objects, name)
    pack, inline = await small(source)
    change = moved(value, {}, [pack])
    await objects.apply((change,), value.applied(change), [inline])
    objects._repositories.locations.spelling.clear()
    assert await objects.missing(change) == ()


async def test_discarding_a_change_keeps_packs_needed_by_another_change(
    objects: DiskObjects, source: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A retried push is a new change with the same packs (C6)."""
    monkeypatch.setattr(stage_module, "CONDEMNED_S", -1.0)
    monkeypatch.setattr(stage_module, "REAP_S", 0.0)
    value = await created(objects)
    pack, holder = await large(source)
    await objects.stage_downloaded(pack, holder.read)
    first = moved(value, {}, [pack], "first")
    again = moved(value, {}, [pack], "again")
    assert await objects.missing(first) == ()
    assert await objects.missing(again) == ()
    await objects.discard(first)
    await asyncio.sleep(0.01)
    assert await objects.missing(again) == ()
    await objects.discard(again)
    await asyncio.sleep(0.01)
    assert await objects.missing(again) == (pack,)


async def test_a_small_pack_is_eventually_evicted_from_memory(
    objects: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise small packs would stay in memory until they reached 64 MiB."""
    monkeypatch.setattr(stage_module, "CONDEMNED_S", -1.0)
    monkeypatch.setattr(stage_module, "REAP_S", 0.0)
    value = await created(objects)
    async with await receive(objects, pack_of(*history())) as received:
        await objects.stage_inline(zip(received.packs, received.inline, strict=True))
    await objects.discard(moved(value, {}, received.packs))
    assert objects.inline(received.packs)
    await asyncio.sleep(0.01)
    assert not objects.inline(received.packs)


async def test_applying_a_snapshot_releases_the_staged_packs_of_older_changes(
    objects: DiskObjects, source: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a rejoin or a snapshot would leave even replaced or deleted packs staged until the
    node restarts."""
    monkeypatch.setattr(stage_module, "CONDEMNED_S", -1.0)
    monkeypatch.setattr(stage_module, "REAP_S", 0.0)
    values = [await created(objects)]
    packs = []
    for _ in range(3):
        pack, holder = await large(source)
        await objects.stage_downloaded(pack, holder.read)
        change = moved(values[-1], {}, [pack])
        assert await objects.missing(change) == ()
        values.append(values[-1].applied(change))
        packs.append(pack)
    await write_register(MemoryJournal(NodeId("node-1")), objects, values[2], 0)
    await until(lambda: staged(objects.path(str(NAME)).parents[1]) == {packs[2].sha256}, 5.0, 0.01)


async def test_a_discarded_pack_can_be_reused_for_a_short_time(
    objects: DiskObjects, source: DiskObjects
) -> None:
    value = await created(objects)
    pack, holder = await large(source)
    await objects.stage_downloaded(pack, holder.read)
    await objects.discard(moved(value, {}, [pack], "first"))
    assert await objects.missing(moved(value, {}, [pack], "again")) == ()


async def test_no_pack_can_be_opened_before_the_repository_is_created(objects: DiskObjects) -> None:
    pack = PackRef(f"pack-{'0' * 40}", Digest("0" * 64), 32, Digest("0" * 64), 32)
    assert await objects.reader.open_pack("", pack, False, 0) is None


async def test_open_pack_returns_none_for_an_absent_pack(
    objects: DiskObjects, source: DiskObjects
) -> None:
    pack, _ = await large(source)
    assert await objects.reader.open_pack(str(NAME), pack, False, 0) is None


async def test_a_pack_can_be_read_from_the_repository_and_closed_early(
    objects: DiskObjects,
) -> None:
    value = await created(objects)
    async with await receive(objects, pack_of(*history(1, os.urandom(900_000)))) as received:
        await received.promote()
    change = moved(value, {MAIN: history(1)[-1].oid}, received.packs)
    await objects.apply((change,), value.applied(change), ())
    (pack,) = received.packs
    for path in objects.path(str(NAME)).parent.parent.joinpath(".stage").iterdir():
        path.unlink()
    chunks = await opened(objects, pack, False)
    assert len(await anext(chunks)) > 100_000
    await chunks.aclose()  # type: ignore[attr-defined]
    with pytest.raises(StopAsyncIteration):
        await anext(chunks)


async def test_a_peer_disconnect_while_opening_a_pack_leaks_no_file_handle(
    source: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    pack, _ = await large(source)
    files = []
    real = source.reader._open
    loop = asyncio.get_running_loop()

    def overtaken(*arguments: Any) -> Any:
        files.append(real(*arguments))
        loop.call_soon_threadsafe(opening.cancel)
        return files[-1]

    monkeypatch.setattr(source.reader, "_open", overtaken)
    opening = asyncio.create_task(source.reader.open_pack(str(NAME), pack, False, 0))
    with pytest.raises(asyncio.CancelledError):
        await opening
    assert files[0].closed


async def test_two_pushes_of_one_transaction_do_not_share_a_folder(objects: DiskObjects) -> None:
    received = await receive(objects, pack_of(*history()), "same")
    with pytest.raises(DiskRefused):
        await receive(objects, pack_of(*history()), "same")
    assert received.inline
    await received.discard()


async def test_a_cancelled_lookup_does_not_discard_a_needed_pack(
    objects: DiskObjects, source: DiskObjects, monkeypatch: pytest.MonkeyPatch
) -> None:
    value = await created(objects)
    pack, holder = await large(source)
    await objects.stage_downloaded(pack, holder.read)
    change = moved(value, {}, [pack], "accepted")
    assert await objects.missing(change) == ()
    # A thread that is quick enough would end the lookup before it can be cancelled.
    cancelled = threading.Event()
    monkeypatch.setattr(objects, "_absent", lambda *_: cancelled.wait() and ())
    looking = asyncio.create_task(objects.missing(change))
    await asyncio.sleep(0)
    looking.cancel()
    cancelled.set()
    await asyncio.wait([looking])
    assert looking.cancelled()
    assert pack.sha256 not in objects._stage._condemned
