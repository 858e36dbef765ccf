"""The worker processes that render pages: their number, their lifetime and the page cache."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
from msgspec.structs import replace

from node.common.lru_cache import LruCache
from node.common.ports.errors import Busy
from node.service.workers import pool as module
from node.service.workers.html.job import PageJob
from node.service.workers.lanes import Spent
from node.service.workers.pool import Workers
from tests.support.processes import children_running, is_alive
from tests.support.waiting import until


@pytest.fixture
def job(tmp_path: Path) -> PageJob:
    return PageJob(str(tmp_path), (0, 0), "main", "", kind="refs", repository="a/b")


@pytest.fixture
async def workers(tmp_path: Path) -> AsyncIterator[Workers]:
    """Yields workers with a fake git that records each call, prints nothing, and blocks while the
    file ``hold`` exists."""
    (tmp_path / "git").write_text(
        f"#!/bin/sh\necho $$ >>{tmp_path}/calls\nwhile [ -e {tmp_path}/hold ]; do sleep 0.05; "
        "done\n"
    )
    (tmp_path / "git").chmod(0o755)
    made = Workers({"PATH": f"{tmp_path}:/usr/bin:/bin"}, nice=1)
    yield made
    await made.close()
    assert not running()


def running() -> list[psutil.Process]:
    return children_running("node.service.workers.worker")


def calls(folder: Path) -> list[int]:
    return (
        list(map(int, (folder / "calls").read_text().split()))
        if (folder / "calls").exists()
        else []
    )


@pytest.mark.long
async def test_a_process_starts_when_needed_and_ends_when_idle(
    workers: Workers, job: PageJob, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "IDLE_S", 0.5)
    assert not running()
    assert (await workers.run(job, None)).status == 200
    (process,) = running()
    assert process.nice() == min(19, os.nice(0) + 1)
    assert process.rlimit(psutil.RLIMIT_DATA)[0] == 512 * 1024**2
    await until(lambda: not running(), every_s=0.05)


async def test_the_page_cache_is_bounded(
    workers: Workers, job: PageJob, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(workers, "_cache", LruCache(3 * module.ENTRY_BYTES))
    await asyncio.gather(*(workers.run(job, None) for _ in range(5)))
    assert len(calls(tmp_path)) == 2
    for version in (1, 0, 2, 0, 1):
        await workers.run(replace(job, version=version), None)
    assert len(calls(tmp_path)) == 2 * 4, "1 made room for 2, and 0 was used in between"


async def test_anonymous_users_leave_workers_to_signed_in_users(
    workers: Workers, job: PageJob, tmp_path: Path
) -> None:
    (tmp_path / "hold").touch()
    crowd = asyncio.gather(
        *(workers.run(replace(job, version=number), None) for number in range(28)),
        return_exceptions=True,
    )
    await until(lambda: len(calls(tmp_path)) == 1, every_s=0.05)
    signed_in = asyncio.ensure_future(workers.run(replace(job, page=2), "ada"))
    await until(lambda: len(calls(tmp_path)) == 2, every_s=0.05)
    assert len(running()) == 2
    (tmp_path / "hold").unlink()
    assert (await signed_in).status == 200
    assert sum(isinstance(each, Busy) for each in await crowd) >= 11


@pytest.mark.long
async def test_twenty_one_concurrent_readers_are_all_served(
    workers: Workers, job: PageJob, tmp_path: Path
) -> None:
    (tmp_path / "hold").touch()
    crowd = asyncio.gather(
        *(workers.run(replace(job, version=number), f"reader-{number}") for number in range(21))
    )
    # Two readers get the slots, and one the reserve.
    await until(lambda: workers.lanes.load.waiting == 18 or crowd.done(), every_s=0.01)
    (tmp_path / "hold").unlink()
    assert {made.status for made in await crowd} == {200}


@pytest.mark.long
async def test_a_hanging_process_is_killed_together_with_its_git_child(
    workers: Workers, job: PageJob, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await workers.run(job, None)
    (tmp_path / "hold").touch()
    with monkeypatch.context() as patched:
        patched.setattr(module, "GRACE_S", 1.0 - module.GIT_S)
        with pytest.raises(Busy):
            await workers.run(replace(job, page=2), None)
    pid = calls(tmp_path)[-1]
    await until(lambda: not running() and not is_alive(pid), every_s=0.05)
    (tmp_path / "hold").unlink()
    assert (await workers.run(replace(job, page=3), None)).status == 200


async def test_the_jobs_of_one_request_share_one_limit(
    workers: Workers, job: PageJob, tmp_path: Path
) -> None:
    spent = Spent()
    assert (await workers.run(job, None, spent=spent)).status == 200
    assert spent.running_s > 0
    (tmp_path / "hold").touch()
    spent.running_s = module.GIT_S - 0.2
    with pytest.raises(Busy):
        await workers.run(replace(job, page=2), None, spent=spent)
    (tmp_path / "hold").unlink()
    spent.worked_s = module.GIT_S
    assert [
        (await workers.run(replace(job, page=page), None, spent=spent)).status for page in (1, 3)
    ] == [200, 422]
    assert (await workers.run(replace(job, page=2), None)).status == 200, (
        "another request does not inherit the failure"
    )
    async with workers.lanes.anonymous.turn("anonymous"):
        queued = asyncio.create_task(
            workers.run(replace(job, page=4), None, spent=Spent(waiting_s=1e6))
        )
        for _ in range(10):
            await asyncio.sleep(0)
        assert isinstance(queued.exception(), Busy)


async def test_a_process_that_was_killed_is_replaced(workers: Workers, job: PageJob) -> None:
    await workers.run(job, None)
    running()[0].send_signal(signal.SIGKILL)
    with suppress(Busy):  # Busy is raised if the node has not yet noticed that the worker died
        await workers.run(replace(job, page=2), None)
    assert (await workers.run(replace(job, page=2), None)).status == 200


async def test_an_exception_in_a_worker_propagates_to_the_node(
    workers: Workers, job: PageJob
) -> None:
    with pytest.raises(RuntimeError, match="KeyError: 'nothing'"):
        await workers.run(replace(job, kind="nothing"), None)
