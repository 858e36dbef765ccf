"""Tests the memory budget shared by buffered requests."""

import asyncio

import pytest

from api.git.budget import BYTES_MAX, SMALL_BYTES, WAIT_S, Budget, Share
from node.common.ports.errors import Busy
from tests.support.in_process.runtime import simulated

LARGE = 2 * SMALL_BYTES
MOST = BYTES_MAX // 4


@simulated
async def test_an_exhausted_budget_blocks_only_large_requests() -> None:
    budget = Budget(MOST, 1)
    with Share(budget, BYTES_MAX, "") as first, Share(budget, MOST, "") as second:
        await first.charge(LARGE)
        await second.charge(SMALL_BYTES)
        began_at = asyncio.get_running_loop().time()
        with pytest.raises(Busy):
            await second.charge(1)
        assert asyncio.get_running_loop().time() - began_at == pytest.approx(WAIT_S)
    assert budget.held == 0


@simulated
async def test_concurrent_requests_that_arrive_in_pieces_do_not_block_each_other() -> None:
    budget = Budget(MOST, 100)
    most_held = 0

    async def request() -> None:
        nonlocal most_held
        with Share(budget, MOST, "") as share:
            for _ in range(4):
                await share.charge(SMALL_BYTES)
                most_held = max(most_held, budget.held)
                await asyncio.sleep(0.01)
            share.complete()

    await asyncio.gather(*(request() for _ in range(100)))
    assert most_held == BYTES_MAX
    assert budget.held == 0


@simulated
async def test_identical_requests_share_one_buffer() -> None:
    budget = Budget(MOST, 1)

    async def gathered(share: Share, size: int) -> bytes:
        await share.charge(size)
        share.complete()
        return share.one_copy("same", bytes(size))

    with Share(budget, MOST, "") as second:
        with Share(budget, MOST, "") as first:
            assert await gathered(first, LARGE) is await gathered(second, LARGE + 7)
        assert budget.held == LARGE
    assert budget.held == 0


@simulated
async def test_the_number_of_waiting_requests_is_limited() -> None:
    """Otherwise a client could connect and disconnect repeatedly, and leave a 300 KB request in the
    queue each time."""
    budget = Budget(MOST, 3)
    await budget.reserve(BYTES_MAX, "")
    waiting = [asyncio.create_task(budget.reserve(1, "")) for _ in range(5)]
    await asyncio.sleep(1)
    budget.release(BYTES_MAX, "")
    assert [
        isinstance(end, Busy) for end in await asyncio.gather(*waiting, return_exceptions=True)
    ] == [False] * 3 + [True] * 2
    await budget.reserve(1, "")


@simulated
async def test_a_body_that_is_shorter_than_its_request_frees_all_that_was_charged() -> None:
    budget = Budget(MOST, 1)
    with Share(budget, MOST, "ada") as share:
        await share.charge(LARGE)
        share.complete()
        share.one_copy("same", bytes(LARGE - 100))
    assert budget.held == 0
