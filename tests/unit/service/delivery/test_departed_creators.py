"""A webhook sends nothing after its creator has lost access."""

import pytest

from tests.support.in_process.hook_owners import pushed
from tests.support.in_process.runtime import simulated
from tests.unit.service.delivery.hook_cluster import EVE, HookCluster

LOSSES = [{"eve/web": {"grants": {"bob": None}}}, {"bob": {"disabled": True}}, {"bob": None}]


@pytest.mark.parametrize("patch", LOSSES)
@simulated
async def test_a_webhook_stops_until_it_is_adopted(patch):
    async with HookCluster() as world:
        await world.make("eve/web")
        await world.edit({"eve/web": {"grants": {"bob": "admin"}}})
        await world.hook("eve/web")
        await world.edit(patch)
        await world.move("eve/web", ["one"])
        await world.settle(3)
        assert pushed(world) == []
        (state,) = await world.service.hooks.states(EVE)
        assert state.problem.endswith("gitquorum hook adopt ci")
        await world.service.hooks.adopt(EVE, "ci")
        await world.move("eve/web", ["two"])
        await world.settle(3)
        assert "two" in pushed(world)
