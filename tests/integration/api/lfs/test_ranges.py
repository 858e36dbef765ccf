"""A download in ranges gives the right bytes, or fails (L9)."""

import asyncio
import os
import random
from unittest.mock import Mock

import pytest

from node.common.ports.errors import Busy
from node.service.read import checked_ranges
from node.service.read.checked_ranges import BLOCK_BYTES, PASSES_MAX, STALL_S, CheckedRanges
from tests.support.github import WEB
from tests.support.in_process.runtime import A, simulated
from tests.support.stored_files import LARGE_BYTES, NODES, files_in
from tests.support.values.lfs import pointer

CONTENT = random.Random(1).randbytes(LARGE_BYTES + 77)


async def test_ranges_have_the_right_bytes_and_share_one_read_of_the_file(tmp_path, monkeypatch):
    passes = Mock(wraps=checked_ranges.BlockChecksums)
    monkeypatch.setattr(checked_ranges, "BlockChecksums", passes)
    edges = (0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, LARGE_BYTES, len(CONTENT) - 1)
    async with files_in("disks", tmp_path, monkeypatch) as files:
        await files.upload(CONTENT)

        async def check(first, last):
            answer = await files.transfer(A, "GET", CONTENT, range=f"bytes={first}-{last}")
            assert answer.status == 206
            assert answer.body == CONTENT[first : last + 1]

        ranges = [(first, last) for first in edges for last in edges if first <= last]
        await asyncio.gather(*(check(*each) for each in ranges))
        assert (await files.transfer(A, "GET", CONTENT)).body == CONTENT
        assert passes.call_count == 1


@pytest.mark.long
@pytest.mark.parametrize("was_read", [False, True], ids=["first range", "later range"])
@pytest.mark.parametrize(
    ("place", "nodes", "status"), [("disks", [A], 206), ("disks", NODES, 503), ("bucket", (), 503)]
)
async def test_a_damaged_range_comes_from_another_copy_or_fails(
    tmp_path, monkeypatch, was_read, place, nodes, status
):
    async with files_in(place, tmp_path, monkeypatch) as files:
        await files.upload(CONTENT)
        await files.web.commit(WEB, {"file": pointer(CONTENT)})
        if was_read:
            assert (await files.transfer(A, "GET", CONTENT, range="bytes=0-9")).status == 206
        files.spoil(CONTENT, "damaged", nodes)

        answer = await files.ask(A, "GET", f"/{WEB}/raw/main/file", range="bytes=0-9")
        assert answer.status == status
        assert status != 206 or answer.body == CONTENT[:10]


async def test_a_resumption_that_finds_earlier_damage_is_refused(tmp_path, monkeypatch):
    async with files_in("disks", tmp_path, monkeypatch) as files:
        await files.upload(CONTENT)
        files.spoil(CONTENT, "damaged", [A])
        rest = f"bytes={LARGE_BYTES}-"
        assert (await files.transfer(A, "GET", CONTENT, range=rest)).status == 409


def slow_source(pause_s, pieces):
    async def source(offset):
        for _ in range(pieces):
            await asyncio.sleep(pause_s)
            yield b"x"

    return source


@simulated
async def test_ranges_wait_for_slow_reads_and_for_their_turn():
    source = slow_source(STALL_S / 2, 10)
    ranges = CheckedRanges()
    waiting = (ranges.checksums(key, source) for key in range(PASSES_MAX + 1))
    assert {each.size_bytes for each in await asyncio.gather(*waiting)} == {10}


@simulated
async def test_a_range_fails_while_the_read_stalls_and_can_be_repeated():
    source = slow_source(STALL_S * 1.5, 1)
    ranges = CheckedRanges()
    with pytest.raises(Busy):
        await ranges.checksums("file", source)
    assert (await ranges.checksums("file", source)).size_bytes == 1


@pytest.mark.long
async def test_a_range_of_a_blob_that_git_streams_is_verified(tmp_path, monkeypatch):
    """git notices damage in such a blob only at its end."""
    content = random.Random(1).randbytes(17 * 1024**2)
    async with files_in("disks", tmp_path, monkeypatch) as files:
        await files.web.commit(WEB, {"film": content})
        path = f"/{WEB}/raw/main/film"
        assert (await files.ask(A, "GET", path, range="bytes=9-99")).body == content[9:100]

        packs = (tmp_path / "nodes" / A).glob("*/*.git/objects/pack/*.pack")
        pack = max(packs, key=os.path.getsize)
        before = pack.stat()
        pack.chmod(0o644)
        with pack.open("r+b") as file:
            file.seek(pack.read_bytes().index(content[100_000:100_020]))
            file.write(b"damaged!")
        os.utime(pack, ns=(before.st_atime_ns, before.st_mtime_ns))

        answer = await files.ask(A, "GET", path, range="bytes=100000-100019")
        assert answer.status >= 500 or answer.body == content[100_000:100_020]
