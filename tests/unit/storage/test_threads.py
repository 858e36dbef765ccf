"""Tests the worker threads: the thread limit, shutdown, and the propagation of cancellations and
errors."""

import asyncio
import errno
import threading
from collections.abc import Iterator

import pytest

from node.common.ports.errors import DiskFull, DiskRefused
from node.storage.threads import Threads


@pytest.fixture
def threads() -> Iterator[Threads]:
    pool = Threads(2)
    yield pool
    pool.close()


async def test_many_jobs_share_few_threads(threads: Threads) -> None:
    names = await asyncio.gather(
        *(threads.run(lambda: threading.current_thread().name) for _ in range(200))
    )
    assert len(names) == 200
    assert 1 <= len(set(names)) <= 2


async def test_os_errors_are_translated_and_other_errors_propagate_unchanged(
    threads: Threads,
) -> None:
    def full() -> None:
        raise OSError(errno.ENOSPC, "no space", "/a/path")

    with pytest.raises(DiskFull, match=r"^disk full$"):
        await threads.finish(full)
    with pytest.raises(ZeroDivisionError):
        await threads.run(divmod, 1, 0)


async def test_cancellation_is_deferred_until_uninterruptible_work_has_ended(
    threads: Threads,
) -> None:
    go = threading.Event()

    async def call() -> None:
        await threads.finish(go.wait, 10)

    caller = asyncio.create_task(call())
    await asyncio.sleep(0)
    caller.cancel()
    await asyncio.sleep(0.05)
    assert not caller.done()
    go.set()
    with pytest.raises(asyncio.CancelledError):
        await caller


async def test_work_does_not_start_if_its_caller_was_cancelled(threads: Threads) -> None:
    go = threading.Event()
    done = list[int]()
    busy = [threads.finish(go.wait, 10) for _ in range(2)]
    caller = asyncio.create_task(threads.run(done.append, 1))
    await asyncio.sleep(0)
    caller.cancel()
    await asyncio.wait([caller])
    go.set()
    await asyncio.gather(*busy, caller, return_exceptions=True)
    threads.close()
    assert done == []


async def test_close_waits_for_all_work_and_accepts_no_new_work(threads: Threads) -> None:
    done = list[int]()
    for number in range(50):
        threads.submit(done.append, number)
    threads.close()
    assert sorted(done) == list(range(50))
    with pytest.raises(DiskRefused, match="stopping"):
        await threads.run(int)
