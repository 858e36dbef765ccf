"""A node's git processes share one memory limit.
If they exceed the limit, only the largest process is killed."""

import asyncio
import os
import sys
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from node.common.ports.errors import ShortOfMemory
from node.protocol.model.ids import TxnId
from node.storage.git import memory
from node.storage.git.process import Git, GitLimits, GitProcess, Spawned
from node.storage.git.store import DiskObjects
from node.storage.threads import Threads
from tests.support.values.git import NAME, blob, filled, pack_of
from tests.support.waiting import until

MIB = 1024**2


@pytest.fixture(autouse=True)
def _often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory, "POLL_S", 0.01)


def holder(git: Git, mib: int) -> Spawned:
    """Starts a small process with a large child, imitating ``upload-pack`` and its ``pack-objects``
    child."""
    program = f"import sys; held = b'x' * {mib * MIB}; print(flush=True); sys.stdin.read()"
    spawned = git.spawn(
        ["-c", '"$0" -c "$1"; true', sys.executable, program], {}, git.home, binary="/bin/sh"
    )
    assert spawned.process.stdout is not None
    assert spawned.process.stdout.read(1) == b"\n"
    git.memory.add(spawned)
    return spawned


def test_the_largest_process_is_killed_at_the_memory_limit(tmp_path: Path) -> None:
    threads = Threads(1)
    git = Git(tmp_path, GitLimits(memory_together_bytes_max=150 * MIB), threads)
    before = set(threading.enumerate())
    small = holder(git, 30)
    large = holder(git, 80)
    (watch,) = set(threading.enumerate()) - before
    watch.join(0.2)
    assert not large.killed, "there is room for both"
    last = holder(git, 50)
    try:
        assert large.process.wait(60) < 0
        watch.join(0.2)
        assert [one.killed for one in (small, large, last)] == [False, True, False]
    finally:
        for one in (small, large, last):
            one.end()
        threads.close()
    watch.join(60)
    assert not watch.is_alive()


async def test_a_push_or_fetch_killed_at_the_memory_limit_reports_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    roomy = DiskObjects(tmp_path, GitLimits(warm_max=0, free_bytes_min=0))
    value = await filled(roomy)
    await roomy.close()
    store = DiskObjects(
        tmp_path, GitLimits(warm_max=0, free_bytes_min=0, memory_together_bytes_max=1)
    )
    pack = pack_of(blob(os.urandom(MIB)))
    watched = list[Spawned]()
    add = store._git.memory.add

    def watch(process: Spawned) -> None:
        watched.append(process)
        add(process)

    monkeypatch.setattr(store._git.memory, "add", watch)

    async def rest() -> AsyncIterator[bytes]:
        yield pack[1000:-1000]
        await until(lambda: any(process.killed for process in watched), every_s=0.01)
        yield pack[-1000:]

    with pytest.raises(ShortOfMemory):
        await store.receive(NAME, TxnId("ended"), pack[:1000], rest())
    assert not list((tmp_path / ".quarantine").iterdir())
    with pytest.MonkeyPatch.context() as patch:
        # git waits for its request.
        patch.setattr(GitProcess, "feed_all", lambda *_: asyncio.sleep(60))
        with pytest.raises(ShortOfMemory):
            await anext(store.reader.upload_pack(value.name, protocol="", request=b"0000"))
    await store.close()
