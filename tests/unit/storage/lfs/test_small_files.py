"""Tests how several small files are written to a real disk at once."""

import errno
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from node.common.ports.errors import DiskFailed, FileRefused
from node.common.ports.stored import as_bytes
from node.storage.lfs.disk import DiskFiles
from tests.support.in_process.runtime import chunks_of
from tests.support.values.lfs import file_of

FILES = {file_of(content): content for content in (b"", b"logo", b"icon" * 9000)}


@pytest.fixture
def files(tmp_path: Path) -> Iterator[DiskFiles]:
    with closing(DiskFiles(tmp_path, tmp_path / "rescued", lambda: 10**9)) as made:
        yield made


def stored(tmp_path: Path) -> list[Path]:
    return [path for path in tmp_path.rglob("*") if path.is_file()]


async def test_every_file_and_folder_is_synced_once_before_the_vote(
    files: DiskFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino))
    await files.put(FILES)
    paths = {each for path in stored(tmp_path) for each in (path, *path.parents[:3])}
    assert sorted(synced) == sorted(path.stat().st_ino for path in paths)
    assert not await files.lacking(FILES, durably=True)
    assert len(synced) == len(paths)
    for file, content in FILES.items():
        assert await chunks_of(as_bytes(files.read(file, 0))) == content


async def test_a_file_that_was_removed_after_its_write_is_lacking(
    files: DiskFiles, tmp_path: Path
) -> None:
    await files.put(FILES)
    for path in stored(tmp_path):
        path.unlink()
    assert await files.lacking(FILES, durably=True) == list(FILES)


async def test_wrong_content_leaves_nothing_behind(files: DiskFiles, tmp_path: Path) -> None:
    with pytest.raises(FileRefused):
        await files.put({**FILES, file_of(b"right"): b"wrong"})
    assert not stored(tmp_path)


@pytest.mark.parametrize("successes", [0, len(FILES)])
async def test_a_failed_sync_leaves_nothing_behind(
    files: DiskFiles, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, successes: int
) -> None:
    """The sync of a file fails, or that of a folder."""
    left = [None] * successes

    def fsync(descriptor: int) -> None:
        if not left:
            raise OSError(errno.EIO, "Input/output error")
        left.pop()

    monkeypatch.setattr(os, "fsync", fsync)
    with pytest.raises(DiskFailed):
        await files.put(FILES)
    assert not stored(tmp_path)
