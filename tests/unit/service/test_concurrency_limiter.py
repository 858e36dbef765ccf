"""The concurrency limiter and the retry budget: which requests run, which wait, and which are
refused."""

import asyncio

import pytest

from node.cluster.peers.retry_budget import FLOOR_PER_S, RATIO, TOKENS_MAX, RetryBudget
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import Busy
from node.protocol.model.ids import RepoId
from tests.support.fakes.fakes import LoopClock
from tests.support.in_process.runtime import simulated

ONE = RepoId("alice/one")
TWO = RepoId("alice/two")


def limiter(
    at_once: int = 4, each: int = 2, waiting: int = 6, wait_s: float = 5.0
) -> ConcurrencyLimiter:
    return ConcurrencyLimiter(
        "pushes", at_once=at_once, at_once_each=each, waiting=waiting, wait_s=wait_s
    )


async def work(
    through: ConcurrencyLimiter, key: RepoId, takes_s: float, done: list[str], name: str = ""
) -> None:
    async with through.turn(key):
        await asyncio.sleep(takes_s)
        done.append(name or str(key))


@simulated
async def test_requests_beyond_the_slot_and_queue_limits_are_refused_immediately() -> None:
    through = limiter()
    done = list[str]()
    tasks = [asyncio.create_task(work(through, ONE, 1.0, done)) for _ in range(10)]
    await asyncio.sleep(0.01)
    refused = [task.exception() for task in tasks if task.done()]
    assert len(refused) == 5, "two work, three wait: half of six"
    assert all(isinstance(error, Busy) and "of this repository" in str(error) for error in refused)
    assert repr(through) == "<Limiter pushes: 2/4 run, 3 wait, 5 refused>"
    await asyncio.gather(*tasks, return_exceptions=True)
    assert len(done) == 5
    assert repr(through) == "<Limiter pushes: 0/4 run, 0 wait, 5 refused>"


@simulated
async def test_a_burst_of_requests_for_one_repository_leaves_slots_for_other_repositories() -> None:
    through = limiter()
    done = list[str]()
    storm = [asyncio.create_task(work(through, ONE, 1.0, done, "storm")) for _ in range(50)]
    await asyncio.sleep(0.01)
    began_at = LoopClock().now()
    await work(through, TWO, 0.1, done, "calm")
    assert LoopClock().now() - began_at < 0.11
    assert done == ["calm"]
    await asyncio.gather(*storm, return_exceptions=True)


@simulated
async def test_slots_are_granted_in_order_but_skip_repositories_at_their_limit() -> None:
    through = limiter(at_once=2, each=1)
    done = list[str]()
    works = [(ONE, "1a"), (ONE, "1b"), (TWO, "2a"), (ONE, "1c"), (TWO, "2b")]
    tasks = []
    for key, name in works:
        tasks.append(asyncio.create_task(work(through, key, 1.0, done, name)))
        await asyncio.sleep(0.01)
    await asyncio.gather(*tasks)
    assert done == ["1a", "2a", "1b", "2b", "1c"]


@simulated
async def test_requests_that_time_out_or_are_cancelled_take_no_slot() -> None:
    through = limiter(at_once=1, each=1, wait_s=2.0)
    done = list[str]()
    first = asyncio.create_task(work(through, ONE, 3.0, done))
    await asyncio.sleep(0.01)
    patient, gone = (asyncio.create_task(work(through, ONE, 1.0, done)) for _ in range(2))
    await asyncio.sleep(1.0)
    gone.cancel()
    began_at = LoopClock().now()
    with pytest.raises(Busy, match="waited 2 s"):
        await patient
    assert LoopClock().now() - began_at < 1.1
    await first
    assert repr(through) == "<Limiter pushes: 0/1 run, 0 wait, 1 refused>"
    await work(through, ONE, 0.1, done)


@simulated
async def test_a_slot_granted_at_the_moment_of_a_timeout_is_not_lost() -> None:
    for offset in (-0.001, 0.0, 0.001):
        through = limiter(at_once=1, each=1, wait_s=1.0)
        done = list[str]()
        first = asyncio.create_task(work(through, ONE, 1.0 + offset, done))
        await asyncio.sleep(0)
        await asyncio.gather(
            *(work(through, ONE, 0.01, done) for _ in range(3)), return_exceptions=True
        )
        await first
        assert repr(through).startswith("<Limiter pushes: 0/1 run, 0 wait")


@simulated
async def test_retries_are_limited_to_a_tenth_of_requests_plus_a_few_per_second() -> None:
    budget = RetryBudget(LoopClock())
    assert sum(budget.try_spend() for _ in range(1000)) == TOKENS_MAX
    for _ in range(500):
        budget.earn()
    assert sum(budget.try_spend() for _ in range(1000)) == pytest.approx(500 * RATIO, abs=1)
    await asyncio.sleep(3)
    assert sum(budget.try_spend() for _ in range(1000)) == pytest.approx(3 * FLOOR_PER_S, abs=1)
    assert budget.spent + budget.refused == 3000
    await asyncio.sleep(3600)
    assert sum(budget.try_spend() for _ in range(1000)) == TOKENS_MAX


# ---------------------------------------------------------------- fairness


async def queue(
    through: ConcurrencyLimiter, clients: str, key: RepoId = ONE, takes_s: float = 1.0
) -> list[str]:
    """Queues one request per client. Each character of ``clients`` is a name.
    Returns the names in completion order."""
    done: list[str] = []

    async def one(client: str) -> None:
        async with through.turn(key, client):
            await asyncio.sleep(takes_s)
            done.append(client)

    tasks = []
    for client in clients:
        tasks.append(asyncio.create_task(one(client)))
        await asyncio.sleep(0.001)
    await asyncio.gather(*tasks)
    return done


@simulated
async def test_the_next_slot_goes_to_the_client_that_holds_the_fewest_slots() -> None:
    through = limiter(at_once=2, each=2, waiting=40)
    assert "".join(await queue(through, "ffffffffa")) == "ffaffffff"
    assert "".join(await queue(through, "ffffffaba")) == "ffabfafff"
    assert "".join(await queue(limiter(at_once=1, each=1, waiting=40), "ffffaa")) == "fafaff"
    assert repr(through) == "<Limiter pushes: 0/2 run, 0 wait, 0 refused>"


@simulated
async def test_a_single_client_gets_every_slot() -> None:
    began_at = LoopClock().now()
    assert await queue(limiter(at_once=4, each=4, waiting=40), "f" * 12) == ["f"] * 12
    assert LoopClock().now() - began_at < 3.1


@simulated
async def test_one_client_can_fill_only_half_of_the_queue() -> None:
    through = limiter(at_once=1, each=1, waiting=16)
    done = list[str]()

    async def ask(key: RepoId, client: str) -> None:
        async with through.turn(key, client):
            await asyncio.sleep(0.1)
            done.append(client)

    keys = [ONE, TWO, RepoId("alice/three")]
    farm = [asyncio.create_task(ask(key, "farm")) for key in keys for _ in range(6)]
    await asyncio.sleep(0.001)
    refused = [task.exception() for task in farm if task.done()]
    assert len(refused) == 18 - 1 - 8
    assert all(isinstance(error, Busy) and "of farm" in str(error) for error in refused)
    others = [asyncio.create_task(ask(ONE, f"client {number}")) for number in range(4)]
    await asyncio.gather(*others, *farm, return_exceptions=True)
    assert len(done) == 13, "everybody else got a place and a turn"


# ---------------------------------------------------------------- slow work


@simulated
async def test_a_request_waits_while_the_queue_advances_but_not_beyond_the_limit() -> None:
    through = limiter(at_once=1, each=1, waiting=100)
    done = list[str]()
    began_at = LoopClock().now()
    results = await asyncio.gather(
        *(work(through, ONE, 4.5, done) for _ in range(20)), return_exceptions=True
    )
    assert len(done) == 14, "these get their turn within 60 s"
    assert all("waited 60 s" in str(error) for error in results[14:])
    assert LoopClock().now() - began_at == pytest.approx(14 * 4.5)


@simulated
async def test_the_progress_of_another_repository_does_not_keep_a_request_waiting() -> None:
    through = limiter(at_once=2, each=1, waiting=100)
    done = list[str]()
    others = [
        asyncio.create_task(work(through, key, takes_s, done))
        for key, takes_s in [(ONE, 30), *[(TWO, 1)] * 20]
    ]
    await asyncio.sleep(0)
    with pytest.raises(Busy, match="waited 5 s"):
        await work(through, ONE, 1, done)
    await asyncio.gather(*others)


@simulated
async def test_a_request_waits_behind_slow_work_for_as_long_as_that_work_is_known_to_advance() -> (
    None
):
    until_at = LoopClock().now() + 12
    done = list[str]()
    through = ConcurrencyLimiter(
        "pushes",
        at_once=1,
        at_once_each=1,
        waiting=8,
        wait_s=5,
        advances=lambda _: LoopClock().now() < until_at,
    )
    first, second, third = await asyncio.gather(
        *(work(through, ONE, s, done) for s in (9, 30, 1)), return_exceptions=True
    )
    assert first is None
    assert second is None
    assert isinstance(third, Busy)
    assert "waited 15 s" in str(third)
