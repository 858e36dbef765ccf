"""Tests the file that stores webhook delivery cursors. A damaged file never blocks an event."""

import sqlite3
from contextlib import closing
from pathlib import Path

from structlog.testing import capture_logs

from node.hooks.cursors import Cursors
from node.protocol.messages import HookCursor
from node.protocol.model.ids import RepoId
from node.storage.hook_cursors import FILE, SqliteCursors

WEB, API = HookCursor("hook:ci@1", RepoId("acme/web"), 3, 4), HookCursor("hook:ci@1", RepoId("acme/api"), 7, 7)


async def test_loading_skips_delivery_cursors_that_are_damaged_or_obsolete(tmp_path: Path) -> None:
    file = SqliteCursors(tmp_path)
    await file.save([WEB, API, HookCursor("hook:old@1", WEB.repository, 1, 1)])
    with closing(sqlite3.connect(tmp_path / FILE)) as db, db:
        db.execute("UPDATE marks SET seen = 135 WHERE seen = 7")
    assert await file.load([WEB.hook]) == [WEB]
    assert await file.load([WEB.hook, "hook:old@1"]) == [WEB]


async def test_a_damaged_or_missing_file_is_rewritten_from_memory(tmp_path: Path) -> None:
    data = tmp_path / "data"
    cursors = Cursors(SqliteCursors(data))
    with capture_logs() as lines:
        await cursors.keep({WEB.hook})
        cursors.merge([WEB])
        await cursors.save()
        data.mkdir()
        await cursors.save()
        (data / FILE).write_bytes(b"no database" * 500)
        cursors.merge([API])
        await cursors.save()
        await cursors.save()
    assert [line["event"] for line in lines] == ["hook marks not stored"] * 2
    assert set(await SqliteCursors(data).load([WEB.hook])) == {WEB, API}
