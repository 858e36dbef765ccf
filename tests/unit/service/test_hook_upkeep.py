"""Tests when the upkeep of webhooks runs."""

import asyncio
from unittest.mock import AsyncMock, Mock

from node.common.ports.errors import ReadUnavailable
from node.common.tasks import cancel_all
from node.service.hooks.upkeep import EXPIRY_S, ROUND_S, HookUpkeep
from tests.support.in_process.runtime import A, simulated


@simulated
async def test_a_failed_expiry_is_repeated_in_the_next_round(monkeypatch):
    peers = Mock(others=set(), suspected=set(), **{"nodes.me": A})
    expire = AsyncMock(side_effect=[ReadUnavailable("the write was aborted"), None])
    monkeypatch.setattr(HookUpkeep, "expire", expire)
    upkeep = HookUpkeep(Mock(), peers, Mock(), Mock(), Mock())
    running = asyncio.create_task(upkeep.expiry.run())
    await asyncio.sleep(EXPIRY_S + 10 * ROUND_S)
    await cancel_all([running])
    assert expire.await_count == 2
