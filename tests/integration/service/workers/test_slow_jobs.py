"""Slow jobs: who may wait for them, what limits them, and what they may delay."""

import asyncio
import os

import psutil
import pytest
from msgspec.structs import replace

from node.common.ports.errors import Busy
from node.config.capacity import GIB, Capacity
from node.service.workers import pool
from node.service.workers.budget import SLOW_NICE
from node.service.workers.html.job import PageJob
from node.service.workers.jobs import Limits, framed
from node.service.workers.objects.calls import Search
from tests.support.in_process.git_node import git
from tests.support.processes import is_alive
from tests.support.slow_git import SlowGit
from tests.support.waiting import until

_COMMIT = b"""commit refs/heads/main
committer A <a@b> 1700000000 +0000
data 5
first
M 644 inline a
data 5
text
"""


@pytest.fixture
def slow(tmp_path):
    return SlowGit(tmp_path / "bin")


@pytest.fixture
def blame(tmp_path):
    folder = tmp_path / "a.git"
    git("init", "--bare", str(folder))
    git("fast-import", cwd=folder, stdin=_COMMIT)
    tip = git("rev-parse", "main", cwd=folder).decode().strip()
    return PageJob(str(folder), (), "main", tip, "a", kind="blame", repository="a/b")


@pytest.fixture
async def workers(slow):
    made = pool.Workers({"PATH": slow.path}, nice=0, capacity=Capacity(1, 4 * GIB))
    yield made
    slow.release()
    await until(lambda: not made.lanes.load.running, every_s=0.05)
    await made.close()


def start(workers, job, count, client="ada"):
    return asyncio.gather(*(workers.run(replace(job, version=n), client) for n in range(count)))


async def test_a_signed_in_caller_outlasts_the_limit_of_anonymous_ones(
    workers, slow, blame, monkeypatch
):
    monkeypatch.setattr(pool, "GIT_S", 1.5)
    slow.hold("blame")
    patient = start(workers, blame, 1)
    await until(lambda: slow.held, every_s=0.05)
    cut = await workers.run(replace(blame, page=2), None)
    assert b"Blame timed out" in cut.html
    await asyncio.sleep(1.5)
    slow.release()
    assert b"first" in (await patient)[0].html
    again = await workers.run(replace(blame, page=2), "ada")
    assert b"first" in again.html, "a result that was cut short is not reused"


@pytest.mark.long
async def test_a_quick_job_passes_24_slow_ones_of_the_same_account(workers, slow, blame):
    slow.hold("blame")
    crowd = start(workers, blame, 24)
    await until(lambda: sum(workers.lanes.long.load[:2]) == 24, every_s=0.05)
    running = workers.lanes.long.load.running
    await until(lambda: len(slow.held) == running, every_s=0.05)
    assert (await workers.run(replace(blame, kind="files"), "ada")).status == 200
    assert (await workers.run(replace(blame, kind="log"), "ada")).status == 200
    held = [psutil.Process(pid) for pid in slow.held]
    nice = max(os.nice(0), SLOW_NICE)
    await until(lambda: all(each.nice() == nice for each in held), every_s=0.05)
    assert {each.rlimit(psutil.RLIMIT_DATA)[0] for each in held} == {GIB}
    slow.release()
    assert not any(each.hurried for each in await crowd)
    assert len(slow.held) == running, "no job was started twice"
    assert workers.lanes.waited_s["long"] > 0
    assert workers.lanes.load.running == 0


@pytest.mark.long
async def test_a_quick_job_passes_slow_ones_of_its_kind_from_another_account(workers, slow, blame):
    slow.hold("blame")
    crowd = start(workers, blame, 4)
    await until(lambda: workers.lanes.long.load.waiting, every_s=0.05)
    assert (await workers.run(replace(blame, path="absent"), "bob")).status == 404
    slow.release()
    await crowd


@pytest.mark.parametrize("greedy", [["bob"], ["bob", "eve"]], ids=" and ".join)
async def test_an_earlier_slow_job_does_not_put_an_account_behind_others(
    workers, slow, blame, greedy
):
    for client in ("ada", *greedy):
        workers.lanes.slow_kinds[f"account {client}", f"{blame.folder} {blame.walk}"] = True
    slow.hold("blame")
    crowd = asyncio.gather(*(start(workers, blame, 2, client) for client in greedy))
    await until(lambda: workers.lanes.long.load.running > len(greedy), every_s=0.05)
    cheap = await workers.run(replace(blame, path="absent"), "ada")
    assert cheap.status == 404
    assert not crowd.done()
    slow.release()
    await crowd


@pytest.mark.long
async def test_a_slow_job_starts_again_only_if_the_long_lane_overflows(workers, slow, blame):
    slow.hold("for-each-ref")
    crowd = start(workers, replace(blame, kind="refs"), 5)
    await until(lambda: workers.lanes.long.load.waiting == 1, every_s=0.05)
    assert workers.lanes.long.load.running == 4
    assert (await workers.run(replace(blame, kind="blob"), "ada")).size_bytes == 5
    slow.release()
    assert {each.status for each in await crowd} == {200}


async def test_a_full_queue_refuses_at_once(workers, slow, blame):
    slow.hold("blame")
    jobs = [asyncio.create_task(workers.run(replace(blame, version=n), "ada")) for n in range(140)]
    with pytest.raises(Busy):
        await jobs[-1]
    for job in jobs:
        job.cancel()
    await asyncio.gather(*jobs, return_exceptions=True)
    assert workers.lanes.load[:2] == (0, 0)


@pytest.mark.long
async def test_a_diff_gets_only_the_cpu_time_of_a_hostile_file(workers, slow, blame, monkeypatch):
    monkeypatch.setattr(pool, "GIT_S", 1.0)
    slow.spin("diff-tree")
    assert (await workers.run(replace(blame, kind="commit", path=""), "ada")).status == 422


async def test_a_worker_that_computes_beyond_its_limit_is_ended(workers, blame, monkeypatch):
    monkeypatch.setattr(pool, "GIT_S", 0.01)
    notes = replace(blame, kind="notes", text="*a* " * 100_000)
    result = await workers.run(notes, "ada")
    assert result.status == 422


@pytest.mark.long
async def test_a_search_gets_the_time_of_a_walk(workers, slow, blame, monkeypatch):
    monkeypatch.setattr(pool, "GIT_S", 1.0)
    slow.spin("ls-tree")
    target = blame.folder, (), "main", blame.oid
    job = Search(*target, query="te.t", regex=True, ignore_case=False, matches_max=9)
    search = asyncio.create_task(workers.run(job, "ada"))
    done, _ = await asyncio.wait([search], timeout=2 * pool.GIT_S)
    assert not done
    slow.release()
    assert b'"complete":true' in (await search).body


async def test_cancelling_a_job_ends_its_git_process(workers, slow, blame):
    slow.hold("blame")
    job = asyncio.create_task(workers.run(blame, "ada"))
    await until(lambda: slow.held, every_s=0.05)
    job.cancel()
    await until(lambda: not is_alive(slow.held[0]), every_s=0.05)
    assert workers.lanes.load.running == 0


async def test_a_worker_and_its_git_process_end_with_the_node(workers, slow, blame):
    process = await workers._acquire_process()
    slow.hold("blame")
    process.stdin.write(framed(Limits(wall_s=300, signed_in=True)) + framed(blame))
    await until(lambda: slow.held, every_s=0.05)
    process.stdin.close()
    await until(lambda: not is_alive(slow.held[0]), every_s=0.05)
    await process.communicate()
