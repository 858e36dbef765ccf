"""An error that keeps one ref behind lets a mirror undo nothing that was done to the others."""

import asyncio

import pytest
from msgspec import json

from node.protocol.messages import HookCursor, MirrorProgress
from node.storage.hook_cursors import SqliteCursors
from tests.support.in_process.runtime import oid, simulated
from tests.unit.hooks.test_mirrors import MAIN, TOPIC, MirrorCluster

STUCK = "refs/heads/stuck"


@pytest.mark.parametrize("stopped", ["none", "sender", "all"])
@simulated
async def test_a_reset_and_a_deletion_at_the_target_stay(stopped):
    async with MirrorCluster() as cluster:
        await cluster.mirrored(main=1, stuck=1)
        cluster.other_host.protected.add(STUCK)
        for ref in (STUCK, MAIN, TOPIC):
            await cluster.put(ref, 2)
        await asyncio.sleep(5)
        assert cluster.theirs == {MAIN: oid(2), TOPIC: oid(2), STUCK: oid(1)}

        if stopped == "sender":
            await cluster[cluster.sender("bob/web")].crash()
        if stopped == "all":
            for node in cluster.nodes:
                await cluster[node].crash()
        cluster.theirs[MAIN] = oid(1)
        del cluster.theirs[TOPIC]
        cluster.other_host.protected.clear()
        if stopped == "all":
            for node in cluster.nodes:
                await cluster[node].start()

        await asyncio.sleep(90)
        assert cluster.theirs == {MAIN: oid(1), STUCK: oid(2)}
        problem = await cluster.fails_with("conflict")
        assert {each.ref for each in problem.conflicts} == {MAIN, TOPIC}


async def test_the_file_keeps_the_progress_until_the_cursor_moves(tmp_path):
    file = SqliteCursors(tmp_path)
    progress = MirrorProgress(7, 1, {STUCK: 0}, frozenset({STUCK}), {"a" * 64: "logo.psd"})
    for cursor in (HookCursor("copy", "a/b", 3, 3, progress), HookCursor("copy", "a/b", 8, 8)):
        assert json.decode(json.encode(cursor), type=HookCursor) == cursor
        await file.save([cursor])
        assert await file.read([("copy", "a/b")]) == [cursor]
