"""Files larger than git's memory limit can be pushed, served and checked.
A delta needs twice the file's size in memory."""

import os
from pathlib import Path

import pytest
from dulwich.protocol import pkt_line

from node.common.ports.errors import PackRefused
from node.protocol.model.ids import Oid
from node.storage.git.packs.multi_pack_index import write_index
from node.storage.git.process import GitLimits
from node.storage.git.receive.index_pack import IndexPack
from node.storage.git.store import DiskObjects
from tests.support.values.git import (
    MAIN,
    NAME,
    Thing,
    blob,
    commit,
    created,
    pack_of,
    pushed,
    receive,
    ref_delta,
    tree,
    varint,
)

MIB = 1024**2
FILE = b"100644"


def store(folder: Path, memory_mib: int, **others: int) -> DiskObjects:
    limits = GitLimits(warm_max=0, free_bytes_min=0, memory_bytes_max=memory_mib * MIB, **others)
    return DiskObjects(folder / "data", limits)


def committed(file: Thing, *parents: Thing) -> tuple[Thing, Thing]:
    root = tree((FILE, b"file", file))
    return root, commit(root, *parents)


def changed(old: Thing) -> tuple[Thing, bytes]:
    """Appends a word to the file. Returns the new blob, and the delta that stock git would send."""
    size = len(old.content)
    steps = range(0, size, MIB)  # each copy instruction has four bytes of offset and three of size
    copies = b"".join(
        b"\xff" + at.to_bytes(4, "little") + min(MIB, size - at).to_bytes(3, "little")
        for at in steps
    )
    return blob(old.content + b"more"), varint(size) + varint(size + 4) + copies + b"\x04more"


async def served(objects: DiskObjects, tip: Oid) -> int:
    """Returns the size of a clone in bytes."""
    request = (
        pkt_line(f"want {tip} side-band-64k ofs-delta\n".encode()) + b"0000" + pkt_line(b"done\n")
    )
    answer = objects.reader.upload_pack(str(NAME), protocol="", request=request)
    return sum([len(chunk) async for chunk in answer])


@pytest.mark.slow
async def test_a_file_larger_than_the_memory_limit_is_pushed_served_and_checked(
    tmp_path: Path,
) -> None:
    objects = store(tmp_path, 32)
    file = blob(os.urandom(48 * MIB))
    root, tip = committed(file)
    await pushed(
        objects, await created(objects), pack_of(tip, root, file, level=0), {MAIN: tip.oid}, "one"
    )
    assert await served(objects, tip.oid) > 48 * MIB
    assert write_index(objects._git, objects.path(str(NAME))) == ""
    assert await objects.checker.verify_objects(str(NAME)) is None
    await objects.close()


@pytest.mark.slow
async def test_a_delta_for_a_large_file_needs_twice_the_file_size_in_memory(tmp_path: Path) -> None:
    old = blob(bytes(20 * MIB))
    new, delta = changed(old)
    before = committed(old)
    after = committed(new, before[1])
    thin = pack_of(*after, extra=[ref_delta(old, delta)])
    for memory_mib, enough in ((56, True), (36, False)):
        objects = store(tmp_path / str(memory_mib), memory_mib)
        register = await created(objects)
        await pushed(
            objects, register, pack_of(*before[::-1], old, level=0), {MAIN: before[1].oid}, "one"
        )
        if enough:
            async with await receive(objects, thin) as received:
                assert received.packs[0].size_bytes > len(thin) + 10_000, (
                    "the pack was completed with the compressed base"
                )
        else:
            with pytest.raises(
                PackRefused, match=r"ut of memory.*git -c core\.bigFileThreshold=16m push"
            ):
                await receive(objects, thin)
            async with await receive(objects, pack_of(*after, new, level=0)) as received:
                assert received.packs
        await objects.close()


async def test_indexing_falls_back_to_one_thread_if_several_threads_run_out_of_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    olds = [blob(bytes([number]) * 20 * MIB) for number in range(4)]
    pack = pack_of(*olds, extra=[ref_delta(old, changed(old)[1]) for old in olds], level=1)
    started = []
    start = IndexPack.start
    monkeypatch.setattr(
        IndexPack, "start", lambda self, repository: started.append(self) or start(self, repository)
    )
    objects = store(tmp_path, 75, index_threads=4)
    await created(objects)
    async with await receive(objects, pack) as received:
        assert received.packs[0].name == f"pack-{pack[-20:].hex()}"
    await objects.close()
    assert len(started) == 2, "the first process was to run out of memory"
    assert not list((tmp_path / "data/.quarantine").iterdir())
