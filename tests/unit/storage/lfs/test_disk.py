"""Tests how large files are stored on a real disk."""

import errno
import os
from collections.abc import Collection, Iterator
from contextlib import aclosing, closing
from hashlib import sha256
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from node.common.ports.errors import DiskFailed, DiskFull, DiskRefused, FileRefused
from node.common.ports.stored import as_bytes
from node.storage import page_cache
from node.storage.lfs import checksums, incoming, outgoing
from node.storage.lfs.disk import DiskFiles
from tests.support.in_process.runtime import chunks_of
from tests.support.values.lfs import file_of

LOGO = os.urandom(600_000)
FILE = file_of(LOGO)


@pytest.fixture
def files(tmp_path: Path) -> Iterator[DiskFiles]:
    with closing(DiskFiles(tmp_path, tmp_path / ".rescued" / "files", lambda: 10**9)) as made:
        yield made


@pytest.fixture(params=["cached", "evicted"])
def small_steps(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """The file is read in several pieces, which are in the page cache or are not."""
    for name, size in (("STEP_BYTES", 100_000), ("PIECE_BYTES", 30_000)):
        monkeypatch.setattr(outgoing, name, size)
    monkeypatch.setattr("node.common.net.bulk.piece_size.BYTES_MIN", 70_000)
    for module in (incoming, outgoing):
        monkeypatch.setattr(module, "is_cached", lambda *_: request.param == "cached")


@pytest.fixture
def fully_checked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The sizes of the pieces whose SHA-256 has been computed."""
    try:
        os.setxattr(tmp_path, checksums.ATTRIBUTE, b"")
    except OSError:
        pytest.skip("this file system has no extended attributes")
    sizes = []

    class Counted:
        def __init__(self) -> None:
            self._hash = sha256()
            self.hexdigest = self._hash.hexdigest

        def update(self, piece: bytes) -> None:
            sizes.append(len(piece))
            self._hash.update(piece)

    monkeypatch.setattr(checksums, "sha256", Counted)
    return sizes


async def put(files: DiskFiles, content: bytes = LOGO) -> None:
    with closing(await files.begin(FILE)) as coming:
        for at in range(0, len(content), 100_000):
            await coming.append(content[at : at + 100_000])
        await coming.finish()


async def relayed(coming: incoming.DiskIncomingFile, at: int) -> bytes:
    async with coming.piece(at, len(LOGO)) as piece:
        if isinstance(piece, bytes):
            return piece
        return os.pread(piece.file.fileno(), piece.size, piece.at)


async def read(files: DiskFiles, offset: int = 0) -> bytes:
    return await chunks_of(as_bytes(files.read(FILE, offset)))


def damage(folder: Path, content: bytes) -> None:
    path = next(folder.glob(".lfs/??/*"))
    path.chmod(0o644)
    path.write_bytes(content)


def open_files(folder: Path) -> list[Path]:
    return [
        link for link in Path("/proc/self/fd").iterdir() if link.resolve().is_relative_to(folder)
    ]


async def nothing() -> Collection[str]:
    return ()


async def test_a_file_is_synced_during_its_upload_and_before_it_is_renamed(
    files: DiskFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Syncing at intervals keeps the final sync within git-lfs's timeout (L2)."""
    synced = []
    monkeypatch.setattr(incoming, "SYNC_BYTES", 250_000)
    monkeypatch.setattr(
        os,
        "fsync",
        lambda descriptor: synced.append(Path(os.readlink(f"/proc/self/fd/{descriptor}"))),
    )
    await put(files)
    assert [path.parent.name for path in synced[:3]] == ["arriving"] * 3
    assert [path.name for path in synced[3:5]] == [FILE.sha256[:2], ".lfs"]


async def test_wrong_content_or_a_failed_sync_leaves_no_file_behind(
    files: DiskFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(path: Path) -> None:
        raise OSError(5, "Input/output error")

    with pytest.raises(FileRefused):
        await put(files, LOGO[::-1])
    monkeypatch.setattr(incoming, "fsync", fail)
    with pytest.raises(DiskFailed):
        await put(files)
    files.close()
    assert not [path for path in tmp_path.rglob("*") if path.is_file()]


async def test_a_damaged_file_is_never_served_in_full(files: DiskFiles, tmp_path: Path) -> None:
    await put(files)
    damage(tmp_path, LOGO[::-1])
    with pytest.raises(FileRefused):
        await read(files)
    assert await files.lacking([FILE]) == [FILE]

    async def named() -> Collection[str]:
        return [FILE.sha256]

    assert await files.remove_others(FILE.sha256[:2], named, 0, rescue=False) == (0, 0)
    await put(files)
    assert await files.remove_others(FILE.sha256[:2], named, 0, rescue=False) == (1, 0)
    assert await read(files, 5) == LOGO[5:]


async def test_a_full_check_does_not_trust_the_note(
    files: DiskFiles, fully_checked: list[int]
) -> None:
    await put(files)
    fully_checked.clear()
    assert await chunks_of(as_bytes(files.read(FILE, 0, fully=True))) == LOGO
    assert sum(fully_checked) == len(LOGO)


async def test_the_sha256_of_an_upload_is_not_computed_again(
    files: DiskFiles, fully_checked: list[int]
) -> None:
    await put(files)
    assert await read(files) == LOGO
    assert sum(fully_checked) == len(LOGO)


@pytest.mark.usefixtures("small_steps")
@pytest.mark.parametrize("note", [None, b"", b"short", bytes(16)])
async def test_a_missing_or_wrong_note_costs_one_full_check(
    files: DiskFiles, tmp_path: Path, fully_checked: list[int], note: bytes | None
) -> None:
    await put(files)
    [path] = tmp_path.glob(".lfs/??/*")
    path.unlink()
    path.write_bytes(LOGO)
    if note is not None:
        os.setxattr(path, checksums.ATTRIBUTE, note)
    path.chmod(0o444)
    fully_checked.clear()

    assert await read(files) == LOGO
    assert await read(files) == LOGO
    assert sum(fully_checked) == len(LOGO)
    assert path.stat().st_mode & 0o777 == 0o444


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.ENOTSUP, errno.EROFS])
async def test_files_are_stored_and_verified_where_no_note_can_be_written(
    files: DiskFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    refuse = Mock(side_effect=OSError(code, os.strerror(code)))
    monkeypatch.setattr(os, "setxattr", refuse)
    await put(files)
    assert await read(files) == LOGO
    assert refuse.call_count == 2
    damage(tmp_path, LOGO[::-1])
    with pytest.raises(FileRefused):
        await read(files)


async def test_a_note_does_not_verify_its_file_under_another_name(
    files: DiskFiles, tmp_path: Path
) -> None:
    await put(files)
    other = file_of(LOGO[::-1])
    [path] = tmp_path.glob(".lfs/??/*")
    os.renames(path, tmp_path / ".lfs" / other.sha256[:2] / other.sha256)
    with pytest.raises(FileRefused):
        await chunks_of(as_bytes(files.read(other, 0)))


@pytest.mark.usefixtures("small_steps", "fully_checked")
async def test_a_read_that_saw_wrong_bytes_fails_even_if_the_file_is_intact_afterwards(
    files: DiskFiles, tmp_path: Path
) -> None:
    await put(files)
    damage(tmp_path, bytes(8) + LOGO[8:])
    pieces = as_bytes(files.read(FILE, 0))
    await anext(pieces)
    with next(tmp_path.glob(".lfs/??/*")).open("r+b") as stored:
        stored.write(LOGO[:8])
    with pytest.raises(DiskRefused):
        await chunks_of(pieces)
    assert await read(files) == LOGO


async def test_a_file_is_not_deleted_if_a_concurrent_vote_uses_it(files: DiskFiles) -> None:
    """The cleanup deletes a file only if no vote has used that file since the cleanup checked the
    journal (L1)."""
    await put(files)

    async def overtaken() -> Collection[str]:
        with files.kept([FILE]):
            assert not await files.lacking([FILE], durably=True)
        return ()

    assert await files.remove_others(FILE.sha256[:2], overtaken, 0, rescue=False) == (0, 1)
    assert await files.remove_others(FILE.sha256[:2], nothing, 60, rescue=False) == (0, 1)
    assert await files.remove_others(FILE.sha256[:2], nothing, 0, rescue=False) == (1, 0)


@pytest.mark.usefixtures("small_steps")
async def test_a_file_can_be_read_from_any_offset(files: DiskFiles) -> None:
    await put(files)
    for offset in (0, 1, 99_999, 100_000, 350_000, len(LOGO) - 1, len(LOGO)):
        assert await read(files, offset) == LOGO[offset:]


@pytest.mark.usefixtures("small_steps")
@pytest.mark.parametrize(
    "content", [bytes(8) + LOGO[8:], LOGO[:-8] + bytes(8), LOGO[:-1]], ids=["start", "end", "short"]
)
@pytest.mark.parametrize("fully", [False, True])
@pytest.mark.parametrize("take", [as_bytes, aiter], ids=["sent", "skipped"])
async def test_the_last_piece_of_a_damaged_file_is_withheld(
    files: DiskFiles, tmp_path: Path, content: bytes, fully: bool, take
) -> None:
    await put(files)
    damage(tmp_path, content)
    sizes = []
    with pytest.raises(FileRefused):  # noqa: PT012
        async for piece in take(files.read(FILE, 0, fully=fully)):
            sizes.append(len(piece))
    assert 0 < sum(sizes) < len(LOGO)
    assert [path.name for path in tmp_path.glob(".lfs/??/*")] == [f"{FILE.sha256}.damaged"]


@pytest.mark.usefixtures("small_steps", "fully_checked")
@pytest.mark.parametrize("fully", [False, True])
async def test_each_byte_is_hashed_once(
    files: DiskFiles, monkeypatch: pytest.MonkeyPatch, fully: bool
) -> None:
    await put(files)
    hashed = bytearray()
    update = checksums.ChecksumPass.update
    monkeypatch.setattr(
        checksums.ChecksumPass,
        "update",
        lambda check, piece: hashed.extend(piece) or update(check, piece),
    )
    assert await chunks_of(as_bytes(files.read(FILE, 0, fully=fully))) == LOGO
    assert hashed == LOGO


@pytest.mark.usefixtures("small_steps")
async def test_a_reader_that_stalls_and_leaves_costs_two_pieces_and_keeps_no_file_open(
    files: DiskFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await put(files)
    ends = [0]
    pread = os.pread
    monkeypatch.setattr(
        os,
        "pread",
        lambda descriptor, size, at: ends.append(at + size) or pread(descriptor, size, at),
    )
    async with aclosing(files.read(FILE, 0)) as pieces:
        piece = await anext(pieces)
    files.close()
    assert max(ends) <= 2 * len(piece) < len(LOGO)
    assert open_files(tmp_path) == []


@pytest.mark.usefixtures("small_steps")
async def test_an_arriving_file_can_be_read_before_and_after_it_is_closed(files: DiskFiles) -> None:
    with closing(await files.begin(FILE)) as coming:
        await coming.append(LOGO[:1000])
        assert await relayed(coming, 10) == LOGO[10:1000]
        await coming.append(LOGO[1000:])
        await coming.finish()
        assert await relayed(coming, 500_000) == LOGO[500_000:]
    assert await relayed(coming, 500_000) == LOGO[500_000:]


async def test_write_back_starts_once_for_each_range_while_a_file_arrives(
    files: DiskFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = []
    real = page_cache._sync_file_range

    def start(descriptor: int, at: Any, size: Any, flags: int) -> None:
        started.append((at.value, size.value, real(descriptor, at, size, flags)))

    monkeypatch.setattr(page_cache, "WRITE_BACK_BYTES", 250_000)
    monkeypatch.setattr(page_cache, "_sync_file_range", start)
    await put(files)
    assert started == [(0, 250_000, 0), (250_000, 250_000, 0)]


async def test_a_disk_that_fills_up_during_an_upload_keeps_no_part_of_it(
    files: DiskFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(descriptor: int, content: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    with closing(await files.begin(FILE)) as coming:
        await coming.append(LOGO[:1000])
        monkeypatch.setattr(incoming, "write_all", full)
        with pytest.raises(DiskFull):
            await coming.append(LOGO[1000:])
    files.close()
    assert not [path for path in tmp_path.rglob("*") if path.is_file()]
