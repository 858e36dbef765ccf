"""Startup work does not grow with the number of idle repositories.
Their checks are left to the scrub."""

import asyncio
import os
import sqlite3
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from shutil import copytree
from typing import Any
from unittest.mock import patch

import pytest

from node.cluster.moves.rebalancer import Rebalancer
from node.common.platform.operator_files import RESCUED
from node.migrations.lists import ListBuilder
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.list_index import FOLDER, SqliteIndexFile, SqliteIndexFolder
from tests.longruns.crash import subject
from tests.longruns.crash.subject import Subject
from tests.longruns.crash.values import A, config
from tests.support.cluster.idle_repositories import Idlers, name_of
from tests.support.waiting import until


async def idle(data_dir: Path, count: int) -> None:
    """Founds a cluster with idle repositories. Its next start lists them."""
    with patch.object(ListBuilder, "_build", return_value=""):
        async with running(data_dir):
            settings = config(data_dir, (A,))
    await Idlers(settings.voters).add(data_dir, A, settings.cluster, range(count))


@asynccontextmanager
async def running(data_dir: Path) -> AsyncIterator[Subject]:
    """Starts a node and waits until it has computed the root hash for its heartbeats."""
    node = Subject(data_dir, (A,), lambda kind, **facts: None, None, [], "idle")
    with patch.object(subject, "MemoryIndexFolder", lambda: SqliteIndexFolder(data_dir)):
        await node.start()
    try:
        await until(lambda: node.runtime.readiness.lists.is_open, every_s=0.01)
        if node.journal.sequence:
            # The layout of the tree depends on the list of nodes, which this node does not save.
            await until(lambda: node.runtime.nodes.from_list, every_s=0.01)
            await until(node.runtime.repairs.anti_entropy.root, every_s=0.01)
        yield node
    finally:
        await node.stop()


async def index_saved(node: Subject) -> None:
    """Waits until the index of names is saved. Otherwise the next start replays its changes."""
    position = (await node.register(ACCESS_REPOSITORY.key)).position
    (path,) = (node.data_dir / FOLDER).glob("*.sqlite")

    def is_saved() -> bool:
        with closing(SqliteIndexFile(path)) as file:
            return file.position is not None and file.position.version >= position.version

    await until(is_saved, every_s=0.05)


async def work_of_a_start(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Counts the work done at startup: SQLite VM steps, and file system calls on repository or
    owner paths."""
    steps = list[None]()
    paths = list[object]()
    connect = sqlite3.connect

    def connected(*arguments: Any, **options: Any) -> sqlite3.Connection:
        db: sqlite3.Connection = connect(*arguments, **options)
        db.set_progress_handler(lambda: steps.append(None), 1)
        return db

    def counted(call: Callable[..., Any]) -> Callable[..., Any]:
        def counting(*arguments: Any, **options: Any) -> Any:
            paths.extend(path for path in arguments[:1] if "/team-" in str(path))
            return call(*arguments, **options)

        return counting

    with monkeypatch.context() as patched:
        patched.setattr(sqlite3, "connect", connected)
        # It counts the repositories in the background, after each start.
        patched.setattr(Rebalancer, "_find_work", lambda _: asyncio.Event().wait())
        for name in ("open", "stat", "lstat", "listdir", "scandir"):
            patched.setattr(os, name, counted(getattr(os, name)))
        async with running(data_dir):
            await asyncio.sleep(0.3)  # wait, so that background work is counted too
    return Counter(steps=len(steps), paths=len(paths))


@pytest.mark.long
async def test_startup_work_does_not_grow_with_the_number_of_idle_repositories(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    work = {}
    for count in (5, 300):
        await idle(tmp_path / str(count), count)
        async with running(tmp_path / str(count)) as node:
            # The first start builds the hash tree, and checks the forks of earlier releases.
            await until((tmp_path / str(count) / ".journal/forks-checked").exists, every_s=0.01)
            await index_saved(node)
        async with running(tmp_path / str(count)):
            pass  # the process computes the expected schema only once
        work[count] = await work_of_a_start(tmp_path / str(count), monkeypatch)
    assert work[300]["paths"] == work[5]["paths"] == 0
    assert abs(work[300]["steps"] - work[5]["steps"]) < 300 - 5, (
        "less than one for each; a timer may add a few"
    )
    os.utime(tmp_path / "300/.journal/journal.sqlite", ns=(1, 1))
    touched = await work_of_a_start(tmp_path / "300", monkeypatch)
    assert touched["steps"] - work[300]["steps"] > 100 * 300, (
        "a journal that something else has written is checked"
    )


async def test_the_scrub_removes_old_locks_and_moves_unknown_folders_aside(tmp_path: Path) -> None:
    data_dir = tmp_path / "data"
    await idle(data_dir, 2)
    first, second = (data_dir / f"{name_of(number)}.git" for number in range(2))
    old = first / "objects/pack/multi-pack-index.lock"
    young = second / "objects/pack/tmp_pack_x"
    old.touch()
    os.utime(old, (1, 1))
    strangers = [first.with_name("unknown.git"), first.with_name(first.name.capitalize())]
    for stranger in strangers:
        copytree(second, stranger)
    async with running(data_dir) as node:
        assert all(path.exists() for path in (old, *strangers)), "the start has not looked"
        young.touch()
        node.runtime.integrity.begin(None)
        await until(lambda: node.runtime.integrity.state().ended_at_ms > 0, every_s=0.01)
        assert node.runtime.integrity.state().found == 0
    assert [path.exists() for path in (old, *strangers, young, first, second)] == [False] * 3 + [
        True
    ] * 3
    assert len(list((data_dir / RESCUED).iterdir())) == 2
