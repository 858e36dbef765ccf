"""A single write never waits, and concurrent writes are submitted together."""

import asyncio

import pytest

from node.common.batcher import WAIT_S, Batcher
from tests.support.in_process.runtime import simulated


async def write(batcher: Batcher, comes_s: float, takes_s: float) -> float:
    """Simulates a write that arrives after ``comes_s`` seconds and runs for ``takes_s``.
    Returns the time of submission."""
    loop = asyncio.get_running_loop()
    began = loop.time()
    await asyncio.sleep(comes_s)
    batch = await batcher.join()
    left = loop.time() - began
    try:
        await asyncio.sleep(takes_s)
    finally:
        batcher.ended(batch)
    return left


@simulated
async def test_sequential_writes_never_wait() -> None:
    batcher = Batcher()
    assert [await write(batcher, 0, 0.004) for _ in range(3)] == [0, 0, 0]


@simulated
async def test_writes_that_arrive_during_a_batch_are_submitted_together_after_it() -> None:
    batcher = Batcher()
    left = await asyncio.gather(
        *(write(batcher, comes_s, 0.01) for comes_s in (0, 0.002, 0.005, 0.012, 0.019))
    )
    assert left == pytest.approx([0, 0.01, 0.01, 0.02, 0.02])


@simulated
async def test_writes_that_arrive_together_do_not_wait_for_the_first() -> None:
    batcher = Batcher()
    left = await asyncio.gather(*(write(batcher, 0, 0.01) for _ in range(3)))
    assert left == [0, 0, 0]


@simulated
async def test_a_stuck_write_briefly_delays_only_the_next_batch() -> None:
    batcher = Batcher()
    left = await asyncio.gather(
        write(batcher, 0, 60), write(batcher, 0.001, 0.001), write(batcher, 1, 0.001)
    )
    assert left == pytest.approx([0, WAIT_S, 1])


@simulated
async def test_a_write_cancelled_while_waiting_delays_no_other_write() -> None:
    batcher = Batcher()
    gone = asyncio.create_task(write(batcher, 0.001, 1))
    asyncio.get_running_loop().call_later(0.002, gone.cancel)
    waits = await asyncio.gather(write(batcher, 0, 0.01), write(batcher, 0.011, 0.01))
    assert waits == pytest.approx([0, 0.011])
