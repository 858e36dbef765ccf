"""Tests the file that stores webhook delivery cursors. A damaged file never blocks an event."""

import sqlite3
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

from structlog.testing import capture_logs

from node.common.ports.journal import FeedCursor
from node.protocol.messages import HookCursor
from node.protocol.model.ids import RepoId
from node.service.delivery.cursors import Cursors, key_of
from node.storage.hook_cursors import FILE, SqliteCursors

WEB = HookCursor("hook:ci@1", RepoId("acme/web"), 3, 4)
API = HookCursor("hook:ci@1", RepoId("acme/api"), 7, 7)
KEYS = [key_of(WEB), key_of(API)]


async def test_damaged_rows_are_ignored(tmp_path: Path) -> None:
    file = SqliteCursors(tmp_path)
    await file.save([WEB, API])
    await file.save_checkpoint(FeedCursor("a-timeline", 12, 9))
    assert await file.checkpoint() == ("a-timeline", 12, 9)
    with closing(sqlite3.connect(tmp_path / FILE)) as db, db:
        db.execute("UPDATE marks SET seen = 135 WHERE seen = 7")
        db.execute("UPDATE checkpoint SET sequence = 137")
    assert await file.read(KEYS) == [WEB]
    assert await file.checkpoint() is None


async def test_cursors_do_not_outlast_their_journal(tmp_path: Path) -> None:
    await SqliteCursors(tmp_path).save([WEB])
    used, new = SimpleNamespace(sequence=9), SimpleNamespace(sequence=0)
    assert await SqliteCursors.beside(tmp_path, used).read(KEYS) == [WEB]
    assert await SqliteCursors.beside(tmp_path, new).read(KEYS) == []


async def test_the_cursors_of_removed_hooks_are_pruned_page_by_page(
    tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr("node.service.delivery.cursors.PRUNED_MAX", 2)
    file = SqliteCursors(tmp_path)
    cursors = Cursors(file)
    await file.save(
        [WEB, API, *(HookCursor(f"hook:{name}@1", WEB.repository, 1, 1) for name in ("a", "x"))]
    )
    assert [await cursors.prune(WEB.hook.__eq__) for _ in range(2)] == [True, False]
    assert set(await file.read(KEYS)) == {WEB, API}


async def test_cursors_stay_in_memory_until_a_damaged_or_missing_file_is_replaced(
    tmp_path: Path,
) -> None:
    data = tmp_path / "data"
    cursors = Cursors(SqliteCursors(data))
    with capture_logs() as lines:
        await cursors.merge([WEB])
        await cursors.save()
        assert await cursors.of([key_of(WEB)]) == {key_of(WEB): WEB}
        data.mkdir()
        await cursors.save()
        assert await SqliteCursors(data).read(KEYS) == [WEB]
        (data / FILE).write_bytes(b"no database" * 500)
        await cursors.merge([API, HookCursor(API.hook, API.repository, 1, 1)])
        await cursors.save()
    assert [line["event"] for line in lines] == ["hook marks not stored"] * 2
    assert await SqliteCursors(data).read(KEYS) == [API]
