"""Tests how large files are stored on a real disk."""

import os
from collections.abc import Collection, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from node.ports.errors import DiskFailed, FileRefused
from node.storage.lfs import incoming
from node.storage.lfs.disk import DiskFiles
from tests.support.in_process.runtime import chunks_of
from tests.support.values.lfs import file_of

LOGO = os.urandom(600_000)
FILE = file_of(LOGO)


@pytest.fixture
def files(tmp_path: Path) -> Iterator[DiskFiles]:
    with closing(DiskFiles(tmp_path, tmp_path / ".rescued" / "files", lambda: 10**9)) as made:
        yield made


async def put(files: DiskFiles, content: bytes = LOGO) -> None:
    with closing(await files.begin(FILE)) as coming:
        for at in range(0, len(content), 100_000):
            await coming.append(content[at : at + 100_000])
        await coming.finish()


async def nothing() -> Collection[str]:
    return ()


async def test_a_file_is_synced_during_its_upload_and_before_it_is_renamed(
    files: DiskFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Syncing at intervals keeps the final sync within git-lfs's timeout (L2)."""
    synced = []
    monkeypatch.setattr(incoming, "SYNC_BYTES", 250_000)
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(Path(os.readlink(f"/proc/self/fd/{descriptor}"))))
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
    (path := next(tmp_path.glob(".lfs/??/*"))).chmod(0o644)
    path.write_bytes(LOGO[::-1])
    with pytest.raises(FileRefused):
        await chunks_of(files.read(FILE, 0))
    assert await files.lacking([FILE]) == [FILE]

    async def named() -> Collection[str]:
        return [FILE.sha256]

    assert await files.remove_others(FILE.sha256[:2], named, 0, rescue=False) == (0, 0)
    await put(files)
    assert await files.remove_others(FILE.sha256[:2], named, 0, rescue=False) == (1, 0)
    assert await chunks_of(files.read(FILE, 5)) == LOGO[5:]


async def test_a_file_is_not_deleted_if_a_concurrent_vote_uses_it(files: DiskFiles) -> None:
    """The cleanup deletes a file only if no vote has used that file since the cleanup checked the journal (L1)."""
    await put(files)

    async def overtaken() -> Collection[str]:
        with files.kept([FILE]):
            assert not await files.lacking([FILE], durably=True)
        return ()

    assert await files.remove_others(FILE.sha256[:2], overtaken, 0, rescue=False) == (0, 1)
    assert await files.remove_others(FILE.sha256[:2], nothing, 60, rescue=False) == (0, 1)
    assert await files.remove_others(FILE.sha256[:2], nothing, 0, rescue=False) == (1, 0)
