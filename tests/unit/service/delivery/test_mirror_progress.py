"""A mirror's progress is stored and sent with its cursor."""

from msgspec import json

from node.protocol.messages import HookCursor, MirrorProgress
from node.storage.hook_cursors import SqliteCursors

STUCK = "refs/heads/stuck"


async def test_the_file_keeps_the_progress_until_the_cursor_moves(tmp_path):
    file = SqliteCursors(tmp_path)
    progress = MirrorProgress(7, 1, {STUCK: 0}, frozenset({STUCK}), {"a" * 64: "logo.psd"})
    for cursor in (HookCursor("copy", "a/b", 3, 3, progress), HookCursor("copy", "a/b", 8, 8)):
        assert json.decode(json.encode(cursor), type=HookCursor) == cursor
        await file.save([cursor])
        assert await file.read([("copy", "a/b")]) == [cursor]
