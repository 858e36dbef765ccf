"""The timing, retries and limits of periodic jobs and of queues, in simulated time."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from structlog.testing import capture_logs

from node.common.backoff import Backoff
from node.common.jobs import PAUSE_S, Job, Periodic, WorkQueue, ignore
from node.common.ports.errors import Busy
from node.common.tasks import cancel_all
from tests.support.in_process.runtime import simulated

RETRY = Backoff(1.0, 4.0)


@asynccontextmanager
async def running(job: Job) -> AsyncIterator[None]:
    task = asyncio.create_task(job.run())
    try:
        yield
    finally:
        await cancel_all([task])


class Work:
    """Records when it is called. Each call consumes one result, which it returns or raises."""

    def __init__(self, *results: float | Exception | None, takes_s: float = 0.0) -> None:
        self.times: list[float] = []
        self.keys: list[str] = []
        self._results = list(results)
        self._takes_s = takes_s
        self._began_at = asyncio.get_running_loop().time()

    async def __call__(self, key: str = "") -> float | None:
        self.times.append(round(asyncio.get_running_loop().time() - self._began_at, 3))
        self.keys.append(key)
        result = self._results.pop(0) if self._results else None
        await asyncio.sleep(self._takes_s)
        if isinstance(result, Exception):
            raise result
        return result


@simulated
async def test_a_round_follows_each_pause_and_may_choose_the_next_one():
    work = Work(None, 2.0)
    async with running(Periodic("test", work, first_s=1, every_s=10)):
        await asyncio.sleep(25)
    assert work.times == [1, 11, 13, 23]


@simulated
async def test_a_job_without_an_interval_runs_once_for_the_wake_ups_that_it_gathers():
    work = Work()
    job = Periodic("test", work, gather_s=3)
    async with running(job):
        for pause_s in (100, 1, 1):
            await asyncio.sleep(pause_s)
            job.wake()
        await asyncio.sleep(1000)
    assert work.times == [103]


@simulated
async def test_a_wake_up_during_a_round_causes_another_after_the_rest():
    work = Work(takes_s=2)
    job = Periodic("test", work, first_s=0, rest_share=3)
    async with running(job):
        await asyncio.sleep(1)
        job.wake()
        await asyncio.sleep(100)
    assert work.times == [0, 8]


@simulated
async def test_a_skipped_round_is_not_counted():
    work = Work()
    job = Periodic("test", work, every_s=1, only_if=iter([False, True, False]).__next__)
    async with running(job):
        await asyncio.sleep(3.5)
    assert work.times == [2]
    assert (job.successes, job.failures) == (1, 0)


@simulated
async def test_no_wake_up_shortens_the_pause_after_an_expected_error():
    errors: list[Exception] = []
    work = Work(Busy("later"))
    job = Periodic("test", work, first_s=0, on_error=errors.append, retry_s=5)
    async with running(job):
        await asyncio.sleep(1)
        job.wake()
        await asyncio.sleep(100)
    assert work.times == [0, 5]
    assert list(map(type, errors)) == [Busy]
    assert (job.successes, job.failures, job.bugs) == (1, 1, 0)


@pytest.mark.parametrize(("error", "on_error"), [(KeyError(), ignore), (Busy("later"), None)])
@simulated
async def test_a_job_begins_again_after_an_error_that_it_does_not_expect(error, on_error):
    prepare = Work()
    work = Work(error)
    job = Periodic("test", work, prepare=prepare, first_s=0, on_error=on_error)
    with capture_logs() as logs:
        async with running(job):
            await asyncio.sleep(100)
    assert prepare.times == work.times == [0, PAUSE_S]
    assert [line["event"] for line in logs] == ["task failed"]
    assert (job.successes, job.failures, job.bugs) == (1, 1, 1)


@simulated
async def test_a_bug_does_not_lose_the_wake_up_of_a_job_without_an_interval():
    work = Work(KeyError())
    job = Periodic("test", work)
    async with running(job):
        job.wake()
        await asyncio.sleep(100)
    assert work.times == [0, PAUSE_S]


@simulated
async def test_a_key_waits_once_at_its_earliest_time():
    work = Work()
    queue = WorkQueue("test", work, keys_max=10, retry=RETRY)
    async with running(queue):
        for key, after_s in (("a", 5), ("a", 3), ("a", 9), ("b", 0), ("b", 1)):
            queue.add(key, after_s)
        await asyncio.sleep(100)
    assert work.keys == ["b", "a"]
    assert work.times == [0, 3]


@simulated
async def test_a_full_queue_refuses_only_new_keys():
    queue = WorkQueue("test", Work(takes_s=10), keys_max=2, retry=RETRY)
    async with running(queue):
        queue.add("running")
        queue.add("later", 100)
        await asyncio.sleep(1)
        assert [queue.add(key) for key in ("new", "running", "later")] == [False, True, True]


@simulated
async def test_keys_run_side_by_side_but_never_beside_themselves():
    work = Work(takes_s=10)
    queue = WorkQueue("test", work, keys_max=10, retry=RETRY, at_once=2)
    async with running(queue):
        for key in "aabc":
            queue.add(key)
            await asyncio.sleep(1)
        await asyncio.sleep(100)
    assert work.keys == ["a", "b", "a", "c"]
    assert work.times == [0, 2, 10, 12]


@pytest.mark.parametrize("error", [Busy("later"), KeyError("a bug")])
@simulated
async def test_a_failing_key_pauses_alone_and_is_dropped_after_its_attempts(error):
    work = Work(error, None, *[error] * 10)
    queue = WorkQueue("test", work, keys_max=10, retry=RETRY, attempts_max=5)
    with capture_logs():
        async with running(queue):
            queue.add("bad")
            await asyncio.sleep(0.5)
            queue.add("bad")
            queue.add("good")
            await asyncio.sleep(100)
    assert work.keys == ["bad", "good", "bad", "bad", "bad", "bad"]
    assert work.times == [0, 0.5, 1, 3, 7, 11]
    assert "bad" not in queue
    assert (queue.successes, queue.failures) == (1, 5)
    assert queue.bugs == (0 if isinstance(error, Busy) else 5)


@pytest.mark.parametrize("result", [5.0, Busy("later")])
@simulated
async def test_a_key_runs_again_unless_it_is_discarded_during_its_run(result):
    work = Work(result, result, takes_s=2)
    queue = WorkQueue("test", work, keys_max=10, retry=RETRY, at_once=2)
    async with running(queue):
        queue.add("kept")
        queue.add("discarded")
        await asyncio.sleep(1)
        queue.discard("discarded")
        await asyncio.sleep(100)
    assert work.keys == ["kept", "discarded", "kept"]


@simulated
async def test_running_until_idle_skips_the_pauses():
    work = Work()
    await Periodic("test", work, every_s=3600).run_until_idle()
    queue = WorkQueue("test", work, keys_max=10, retry=RETRY)
    queue.add("a", 3600)
    await queue.run_until_idle()
    assert work.keys == ["", "a"]
    assert work.times == [0, 0]
