"""Tests when the upkeep of webhooks runs."""

import asyncio
from unittest.mock import AsyncMock, Mock

from node.common.ports.errors import ReadUnavailable
from node.common.tasks import cancel_all
from node.service.hooks.upkeep import EXPIRY_ROUNDS, ROUND_S, HookUpkeep
from tests.support.in_process.runtime import A, simulated


@simulated
async def test_a_failed_expiry_is_repeated_in_the_next_round():
    access = Mock(**{"state.names.return_value": ()})
    upkeep = HookUpkeep(A, Mock(), Mock(others=(), suspected=set()), access, Mock(), Mock())
    upkeep.expire = AsyncMock(side_effect=[ReadUnavailable("the write was aborted"), None])
    running = asyncio.create_task(upkeep.run())
    await asyncio.sleep((EXPIRY_ROUNDS + 10) * ROUND_S)
    await cancel_all([running])
    assert upkeep.expire.await_count == 2
