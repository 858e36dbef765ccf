"""A lone write never waits; those of a crowd leave together."""

import asyncio

import pytest

from node.service.waves import WAIT_S, Waves
from tests.kit.runtime import simulated


async def write(waves: Waves, comes_s: float, takes_s: float) -> float:
    """When it was submitted."""
    loop = asyncio.get_running_loop()
    began = loop.time()
    await asyncio.sleep(comes_s)
    wave = await waves.join()
    left = loop.time() - began
    try:
        await asyncio.sleep(takes_s)
    finally:
        waves.ended(wave)
    return left


@simulated
async def test_writes_that_follow_each_other_never_wait() -> None:
    waves = Waves()
    assert [await write(waves, 0, 0.004) for _ in range(3)] == [0, 0, 0]


@simulated
async def test_writes_that_come_during_a_wave_leave_together_when_it_has_ended() -> None:
    waves = Waves()
    left = await asyncio.gather(*(write(waves, comes_s, 0.01) for comes_s in (0, 0.002, 0.005, 0.012, 0.019)))
    assert left == pytest.approx([0, 0.01, 0.01, 0.02, 0.02])


@simulated
async def test_a_write_that_is_stuck_delays_others_once_and_briefly() -> None:
    waves = Waves()
    left = await asyncio.gather(write(waves, 0, 60), write(waves, 0.001, 0.001), write(waves, 1, 0.001))
    assert left == pytest.approx([0, WAIT_S, 1])


@simulated
async def test_a_write_that_is_cancelled_while_it_waits_holds_nobody_up() -> None:
    waves = Waves()
    gone = asyncio.create_task(write(waves, 0.001, 1))
    asyncio.get_running_loop().call_later(0.002, gone.cancel)
    assert await asyncio.gather(write(waves, 0, 0.01), write(waves, 0.011, 0.01)) == pytest.approx([0, 0.011])
