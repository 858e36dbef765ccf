"""Receivers can tell a new event from a repeat, even if its version was used before."""

import asyncio
from dataclasses import replace

from node.records.catalog.repositories import Lists
from node.records.catalog.restoration import RESTORED
from node.service.delivery.events import event_id_of
from tests.support.in_process.runtime import simulated
from tests.unit.service.delivery.hook_cluster import HookCluster


async def first_event(*, idle_s):
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/web")
        await asyncio.sleep(idle_s)
        await world.move("bob/web")
        await world.settle(10)
        (posted,) = world.receiver.taken
        return posted


@simulated
async def test_a_version_that_is_used_again_has_a_later_time():
    first = await first_event(idle_s=1)
    second = await first_event(idle_s=5)
    assert second.data["id"] == first.data["id"]
    assert second.data["to"] == first.data["to"]
    assert second.data["changed_at"] > first.data["changed_at"]


@simulated
async def test_a_repeat_has_the_same_time_and_the_same_delivery_id():
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/web")
        world.receiver.status = lambda _: 500 if len(world.receiver.tried) == 1 else 200
        await world.move("bob/web")
        await world.settle(30)
        first, repeat = world.receiver.tried
        assert repeat.data["changed_at"] == first.data["changed_at"]
        assert repeat.headers["webhook-id"] == first.headers["webhook-id"]


def test_only_a_restored_cluster_has_ids_of_its_own():
    restored = replace(Lists(), cluster={RESTORED: b"{}"})
    assert event_id_of("acme/web", Lists(), "5f1c") == "acme/web"
    assert event_id_of("acme/web", restored, "5f1c") == "acme/web@5f1c"
