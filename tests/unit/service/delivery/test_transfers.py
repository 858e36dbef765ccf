"""Tests the webhook events that are sent when a repository is transferred to another owner."""

import asyncio
import json

import pytest

from node.service.delivery import events
from tests.support.in_process.runtime import simulated
from tests.unit.service.delivery.hook_cluster import ADA, BOB, EVE, URL, HookCluster


def branches_told(world):
    told = b" ".join(posted.body for posted in world.receiver.taken).decode()
    return [
        branch
        for branch in ("before", "abroad", "after")
        if f'"refs/heads/{branch}"' in told or f"created {branch}" in told
    ]


@pytest.mark.parametrize(
    ("form", "pattern"),
    [("github", "eve/*"), ("github", "eve/web"), ("slack", "eve/*"), (None, "eve/*")],
)
@simulated
async def test_a_hook_of_the_new_owner_receives_only_pushes_made_after_the_transfer(
    monkeypatch, form, pattern
):
    monkeypatch.setattr(events, "CHANGES_MAX", 3)
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.service.hooks.add(EVE, "ci", URL, [pattern], form)
        await asyncio.sleep(1)
        for _ in range(5):
            await world.move("bob/web", ["before"], BOB)
        await world.rename("bob/web", "eve/web")
        await world.settle(5)
        await world.move("bob/web", ["after"])
        await world.settle(5)
        assert branches_told(world) == ["after"]
        if form is None:
            first = json.loads(world.receiver.taken[0].body)["data"]
            assert first["previous"] == "bob/web"
            assert first["pushes"] == 0
            assert first["by"] == ["ada"]
            assert first["changes_left_out"] == 0


@pytest.mark.parametrize(
    ("by", "pattern", "told"),
    [
        (BOB, "bob/*", ["after"]),
        (ADA, "*", ["abroad", "after"]),
        (ADA, "bob/web", []),
    ],
)
@simulated
async def test_a_hook_skips_pushes_made_while_the_repository_was_outside_its_scope(
    by, pattern, told
):
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.service.hooks.add(by, "ci", URL, [pattern], "github")
        world.receiver.status = lambda posted: 503
        await world.rename("bob/web", "eve/web")
        await world.move("bob/web", ["abroad"])
        await world.rename("eve/web", "bob/web")
        await world.move("bob/web", ["after"])
        world.receiver.status = lambda posted: 200
        await world.settle(10)
        assert branches_told(world) == told
