"""Webhooks keep their events, and gain no readers, when the people and the names around them
change."""

import pytest

from node.service.offboarding.offboarding import OffboardingRequest
from node.service.repositories import owner_renames
from tests.support.in_process.hook_owners import listed, pushed, undelete
from tests.support.in_process.names import committed
from tests.support.in_process.runtime import OPERATOR, simulated
from tests.support.values.access import group
from tests.unit.service.delivery.hook_cluster import ADA, BOB, EVE, URL, HookCluster

ACME = {"acme": group(bob="admin", eve="admin")}
HOOK = {"url": URL, "by": "bob", "since": 1}


async def rename(world, old, new):
    while not (await world.service.owners.rename(old, new, by=OPERATOR)).finished:
        continue


async def effects(world, name):
    page = await world.service.offboarding.page(OPERATOR, OffboardingRequest(name, True), "", 100)
    return {each.text: each.fate for each in page.effects}


@simulated
async def test_a_hook_that_is_given_a_former_name_of_its_owner_reports_events():
    async with HookCluster() as world:
        await world.edit(ACME)
        await world.make("acme/web")
        await rename(world, "acme", "corp")
        await world.hook("acme/*")
        late = {"repos": ["acme/*"], "owned": True, "since": world.service.access.time.best_ms}
        await world.edit({"hook:late": HOOK | late})  # as if it had raced with the rename
        await world.move("corp/web", ["one"])
        await world.settle()
        assert pushed(world) == ["one", "one"]
        assert await listed(world, EVE) == {"ci": ("corp/*",), "late": ("acme/*",)}
        assert await world.service.owners.unfinished("", 10) == ([("acme", "corp")], None)
        assert any("the webhook late" in text for text in await effects(world, "corp"))
        await rename(world, "acme", "corp")
        assert await listed(world, EVE, repository="corp/web") == {
            "ci": ("corp/*",),
            "late": ("corp/*",),
        }


@simulated
async def test_a_hook_for_a_future_repository_follows_the_rename_of_its_owner():
    async with HookCluster() as world:
        await world.edit(ACME)
        await world.hook("acme/next")
        await rename(world, "acme", "corp")
        await world.hook("acme/next", name="late")
        await world.make("corp/next")
        await world.move("corp/next", ["one"])
        await world.settle()
        assert pushed(world) == ["one", "one"]


@simulated
async def test_a_hook_outlives_its_creator_in_the_trash_while_its_owner_is_renamed(monkeypatch):
    monkeypatch.setattr(owner_renames, "WORK_S", 0.0)
    async with HookCluster() as world:
        await world.edit(ACME)
        await world.make("acme/web")
        await world.hook("acme/web")
        await world.drop("acme/web")
        await world.edit({"bob": None})
        assert not (await world.service.owners.rename("acme", "corp", by=OPERATOR)).finished
        assert await listed(world, EVE) == {"ci": ()}
        await undelete(world, "corp/web")
        assert await listed(world, EVE) == {"ci": ("corp/web",)}


@simulated
async def test_whoever_redirects_a_hook_takes_the_place_of_its_creator():
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/web", by=ADA)
        hooks = world.service.hooks
        assert await hooks.update(BOB, "ci", url=URL) is None
        committed(await hooks.update(BOB, "ci", url=f"{URL}/bobs"))
        assert any("the webhook ci" in text for text in await effects(world, "bob"))
        await world.rename("bob/web", "eve/web")
        await world.move("eve/web", ["private"])
        await world.settle()
        assert pushed(world) == []


@pytest.mark.parametrize("patch", [{"disabled": True}, None])
@simulated
async def test_a_handover_does_not_resume_a_hook_whose_creator_had_lost_the_right(patch):
    async with HookCluster() as world:
        await world.make("eve/web")
        await world.edit({"hook:old": HOOK | {"repos": ["eve/web"], "owned": False}})
        await world.edit({"bob": patch})
        await world.service.offboarding.settle(
            OPERATOR, OffboardingRequest("bob", patch is None, True, "ada"), ""
        )
        await world.move("eve/web", ["private"])
        await world.settle()
        assert pushed(world) == []


@simulated
async def test_a_departure_names_the_part_of_a_hook_that_survives():
    async with HookCluster() as world:
        await world.edit(ACME)
        await world.make("acme/web")
        await world.hook("bob/*", "acme/web", "acme/*", by=OPERATOR)
        text = (
            "the webhook ci to https://ci.example.org, for bob/*; it survives for acme/web, acme/*"
        )
        assert (await effects(world, "bob"))[text] == "stops"
