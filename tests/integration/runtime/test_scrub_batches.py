"""The scrub checks small repositories together, on a real journal and real files."""

import shutil
import sqlite3
from contextlib import asynccontextmanager, closing
from unittest.mock import AsyncMock, patch

from node.cluster.housekeeping.indexes import Indexes
from node.cluster.repair.replica_check import ReplicaChecker
from node.migrations.lists import ListBuilder
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.git.process import Git
from node.storage.journal.integrity.uncached_reads import FreshReads
from tests.longruns.crash.subject import Subject
from tests.longruns.crash.values import A, config
from tests.support.cluster.idle_repositories import Idlers, name_of
from tests.support.waiting import until

COUNT = 70


@asynccontextmanager
async def running(data_dir):
    node = Subject(data_dir, (A,), lambda kind, **facts: None, None, [], "idle")
    await node.start()
    try:
        await until(lambda: node.runtime.readiness.lists.is_open, every_s=0.01)
        yield node
    finally:
        await node.stop()


async def scrubbed(node):
    scrub = node.runtime.integrity
    run = scrub.begin(None)
    await until(lambda: scrub.state().run >= run and not scrub.state().running, every_s=0.01)
    return scrub.state()


def counting(owner, name):
    return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


async def test_only_a_damaged_repository_gets_a_check_of_its_own(tmp_path, monkeypatch):
    # This node would build a bitmap for even the smallest repository, which then needs git.
    monkeypatch.setattr(Indexes, "due", AsyncMock(return_value=[]))
    with patch.object(ListBuilder, "_build", return_value=""):
        async with running(tmp_path):
            settings = config(tmp_path, (A,))
    await Idlers(settings.voters).add(tmp_path, A, settings.cluster, range(COUNT))

    async with running(tmp_path) as node:
        await until(lambda: node.runtime.cluster.catalog.complete, every_s=0.01)
        with counting(Git, "spawn") as spawns, counting(FreshReads, "query") as queries:
            state = await scrubbed(node)
        assert (state.repositories, state.found, state.skipped) == (COUNT + 1, 0, 0)
        assert [call.args[1][0] for call in spawns.call_args_list].count("fsck") == 1
        assert queries.call_count < COUNT / 3

        (tmp_path / f"{name_of(3)}.git/HEAD").write_text("ref: refs/heads/other\n")
        shutil.rmtree(tmp_path / f"{name_of(4)}.git/refs")
        with closing(sqlite3.connect(tmp_path / ".journal/journal.sqlite")) as db, db:
            db.execute("DELETE FROM history_txns WHERE repository = ?", (name_of(5),))
        with counting(ReplicaChecker, "damages") as checks:
            state = await scrubbed(node)
        damaged = {name_of(3), name_of(4), name_of(5)}
        assert {report.repository for report in state.reports} == damaged
        assert {call.args[1] for call in checks.call_args_list} == {*damaged, ACCESS_REPOSITORY.key}
