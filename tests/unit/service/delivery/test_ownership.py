"""A hook belongs to its repository or its owner, whatever the repository is called.
It stops when its creator loses access, unless another admin adopts it."""

import pytest

from node.records.access.edit import HookAbsent
from node.records.access.hooks import hook_listing
from node.records.access.records import RecordRefused
from node.records.access.rules import AccessRefused
from node.service.hooks import upkeep as hook_upkeep
from tests.support.in_process.hook_owners import listed, pushed, undelete
from tests.support.in_process.runtime import OPERATOR, A, B, C, simulated
from tests.unit.service.delivery.hook_cluster import ADA, BOB, EVE, URL, HookCluster

BOB_IS_ADMIN = {"eve/web": {"grants": {"bob": "admin"}}}


@pytest.mark.parametrize(
    "patch", [{"eve/web": {"grants": {"bob": None}}}, {"bob": {"disabled": True}}, {"bob": None}]
)
@simulated
async def test_an_adopted_hook_survives_its_creator_and_a_rename(patch):
    async with HookCluster() as world:
        await world.make("eve/web")
        await world.edit(BOB_IS_ADMIN)
        await world.hook("eve/web")
        await world.service.hooks.adopt(EVE, "ci")
        await world.edit(patch)
        await world.move("eve/web", ["one"])
        await world.settle(3)
        await world.rename("eve/web", "eve/site")
        await world.make("eve/web")
        await world.settle(3)
        await world.move("eve/site", ["two"])
        await world.move("eve/web", ["other"])
        await world.settle(3)
        assert pushed(world) == ["one", "two"]
        assert await listed(world, EVE) == {"ci": ("eve/site",)}
        assert (await world.service.hooks.test(EVE, "ci")).ok
        with pytest.raises((HookAbsent, AccessRefused)):
            await world.service.hooks.remove(BOB, "ci")


@simulated
async def test_an_adopted_hook_survives_its_creator_but_that_of_an_account_stops_with_it():
    async with HookCluster() as world:
        await world.edit({"acme": {"kind": "group", "members": {"bob": "admin", "eve": "admin"}}})
        await world.make("acme/web", "bob/web")
        await world.hook("acme/*")
        await world.hook("bob/*", name="own")
        await world.service.hooks.adopt(EVE, "ci")
        await world.edit({"bob": {"disabled": True}})
        await world.move("acme/web", ["shared"])
        await world.move("bob/web", ["private"])
        await world.settle()
        assert pushed(world) == ["shared"]
        assert await listed(world, EVE) == {"ci": ("acme/*",)}


@pytest.mark.parametrize("settings", [{}, {"replicas": 3}, {"trash_days": 0}], ids=str)
@simulated
async def test_a_hook_reports_the_deletion_and_does_not_pass_to_a_new_repository_of_that_name(
    settings,
):
    async with HookCluster(**settings) as world:
        await world.make("eve/web")
        await world.edit(BOB_IS_ADMIN)
        await world.hook("eve/web")
        await world.drop("eve/web")
        await world.settle(3)
        await world.make("eve/web")
        await world.move("eve/web")
        await world.settle(3)
        assert await listed(world, ADA, repository="eve/web") == {}
        await world.drop("eve/web")
        await world.settle(3)
        assert [event["exists"] for event in world.receiver.events] == [False]


@simulated
async def test_only_the_owner_can_add_a_hook_for_the_next_repository_of_a_name():
    async with HookCluster(trash_days=0) as world:
        await world.make("eve/web")
        await world.hook("eve/web", by=EVE)
        await world.drop("eve/web")
        await world.hook("eve/web", by=EVE)  # the first hook has ended, so its name is free
        await world.make("eve/web")
        await world.move("eve/web")
        await world.settle()
        assert pushed(world) == ["main"]
        await world.rename("eve/web", "bob/web")
        await world.drop("bob/web")
        with pytest.raises(AccessRefused):
            # This name still leads to bob's deleted repository.
            await world.hook("eve/web", name="next")


@pytest.mark.parametrize(("to", "told"), [("eve/site", ["before", "after"]), ("bob/web", [])])
@simulated
async def test_a_hook_pauses_in_the_trash_and_resumes_under_the_same_owner(to, told):
    async with HookCluster() as world:
        await world.make("eve/web")
        await world.service.hooks.add(EVE, "ci", URL, ["eve/web"], "github")
        world.receiver.status = lambda posted: 503
        await world.move("eve/web", ["before"])
        await world.drop("eve/web")
        await world.settle()
        world.receiver.status = lambda posted: 200
        await world.settle()
        (state,) = await world.service.hooks.states(EVE)
        assert state.hook.trashed == ("eve/web",)
        assert state.waiting == 0
        assert pushed(world) == []
        await undelete(world, to)
        await world.settle()
        await world.move(to, ["after"])
        await world.settle()
        assert pushed(world) == told


@simulated
async def test_the_record_of_an_ended_hook_is_removed_once_its_last_event_has_had_time(monkeypatch):
    async with HookCluster() as world:
        await world.make("eve/web", "eve/api")
        await world.hook("eve/web", by=EVE)
        await world.hook("eve/web", "eve/api", name="both", by=EVE)
        await world.drop("eve/web")
        await world.service.names.purge("eve/web", by=EVE)
        await world[A].runtime.admin.hook_upkeep.expire()
        assert await listed(world, EVE) == {"both": ("eve/api",)}
        assert len(world.service.access.state.hooks) == 2
        monkeypatch.setattr(hook_upkeep, "ENDED_MS", 1000)
        await world.settle(30)
        for node in (A, B, C):
            await world[node].runtime.jobs["hook_expiry"].run_until_idle()
        await world.settle()
        assert {name: hook.deleted for name, hook in world.service.access.state.hooks.items()} == {
            "hook:both": ()
        }


@pytest.mark.parametrize(
    ("by", "keep_access", "kept"), [(EVE, False, False), (EVE, True, True), (ADA, False, False)]
)
@simulated
async def test_a_transfer_drops_a_hook_unless_access_is_kept(by, keep_access, kept):
    async with HookCluster() as world:
        await world.make("eve/web")
        await world.edit({"eve/web": {"public": True}})
        await world.hook("eve/web", by=by)
        await world.rename("eve/web", "bob/web", keep_access=keep_access)
        await world.make("eve/web")
        await world.settle(3)
        await world.move("bob/web", ["moved"])
        await world.move("eve/web", ["new"])
        await world.settle(3)
        assert (pushed(world), await listed(world, ADA)) == (
            (["moved"], {"ci": ("bob/web",)}) if kept else ([], {})
        )


@simulated
async def test_the_admin_of_one_repository_sees_and_removes_only_that_part_of_a_hook():
    async with HookCluster() as world:
        await world.make("eve/web", "eve/secret")
        await world.edit(BOB_IS_ADMIN | {"eve/secret": {"grants": {"bob": "write"}}})
        await world.hook("eve/web", "eve/secret", by=EVE)
        await world.hook("eve/*", name="all", by=EVE)
        hooks = world.service.hooks
        assert (
            await listed(world, BOB)
            == await listed(world, BOB, repository="eve/web")
            == {"ci": ("eve/web",)}
        )
        assert await listed(world, BOB, repository="eve/secret") == {}
        for refused in (
            hooks.test(BOB, "ci"),
            hooks.adopt(BOB, "ci"),
            hooks.update(BOB, "ci", url=f"{URL}/mine"),
        ):
            with pytest.raises(RecordRefused, match="repositories that you do not administer"):
                await refused
        await hooks.remove(BOB, "ci")
        assert await listed(world, EVE) == {"ci": ("eve/secret",), "all": ("eve/*",)}


@pytest.mark.parametrize("limit", [1, 2, 100])
@simulated
async def test_the_pages_of_a_listing_have_each_hook_once(monkeypatch, limit):
    monkeypatch.setattr(hook_listing, "GRANTS_MAX", 2)
    async with HookCluster() as world:
        names = [f"eve/r{number}" for number in range(5)]
        await world.make("bob/web", *names)
        await world.edit({name: {"grants": {"bob": "admin"}} for name in names})
        wanted = {
            "a": [names[4]],
            "b": names[1:4],
            "c": ["bob/web", names[0]],
            "d": ["bob/*"],
            "e": [names[2]],
        }
        for name, repos in wanted.items():
            await world.hook(*repos, name=name, by=BOB if name == "e" else ADA)
        for by in (BOB, ADA):
            found = []
            after = ""
            while after is not None:
                page = await world.service.hooks.states(by, after=after, limit=limit)
                found = found + [each.name for each in page]
                after = page.next
            assert sorted(found) == list(wanted)


@simulated
async def test_a_hook_that_is_limited_to_refs_reports_no_other_push():
    async with HookCluster() as world:
        await world.make("bob/web")
        with pytest.raises(RecordRefused, match="invalid ref pattern"):
            await world.service.hooks.add(BOB, "ci", URL, ["bob/web"], refs=("main",))
        await world.service.hooks.add(
            BOB, "ci", URL, ["bob/web"], refs=("refs/heads/main", "refs/heads/env/*/live")
        )
        for branches in (["topic"], ["main", "topic"], ["env/a/test"], ["env/a/live"]):
            await world.move("bob/web", branches)
            await world.settle()
        assert pushed(world) == ["main", "env/a/live"]
        assert [event["pushes"] for event in world.receiver.events] == [1, 1]


@pytest.mark.long
@simulated
async def test_the_migration_keeps_secrets_and_cursors_and_gives_no_hook_more_rights(monkeypatch):
    monkeypatch.setattr(hook_upkeep, "PAGE", 0)  # holds the migration back
    async with HookCluster() as world:
        await world.make("eve/web", "eve/lost", "eve/read", "eve/gone")
        for name in ("web", "lost", "read", "gone"):
            await world.edit({f"eve/{name}": {"grants": {"bob": "admin"}}})
            await world.hook(f"eve/{name}", name=name)
            await world.edit({f"hook:{name}": {"owned": None}})
        await world.edit(
            {"eve/lost": {"grants": {"bob": None}}, "eve/read": {"grants": {"bob": "read"}}}
        )
        await world.drop("eve/gone")
        await world.move("eve/web", ["one"])
        await world.settle(10)
        before = dict(world.service.access.state.hooks)
        delivery = world[A].runtime.hooks.delivery
        assert {hook.owned for hook in before.values()} == {None}

        monkeypatch.undo()
        await world.settle(10)
        after = dict(world.service.access.state.hooks)
        assert [name for name, hook in after.items() if hook.owned] == ["hook:web"]
        assert [delivery.secret(*each) for each in after.items()] == [
            delivery.secret(*each) for each in before.items()
        ]
        await world.make("eve/gone")
        for name in ("web", "lost", "read", "gone"):
            await world.move(f"eve/{name}", [name], by=OPERATOR)
            await world.settle()
        assert pushed(world) == ["one", "web", "read"]

        (state,) = await world.service.hooks.states(EVE, "eve/lost")
        assert (
            state.problem
            == "bob may no longer read eve/lost: to resume, run gitquorum hook adopt lost"
        )
        with pytest.raises(RecordRefused, match="hook adopt lost"):
            await world.service.hooks.test(EVE, "lost")
        with pytest.raises(AccessRefused):
            await world.service.hooks.adopt(BOB, "lost")
        await world.service.hooks.adopt(EVE, "lost")
        await world.move("eve/lost", ["next"])
        await world.settle()
        assert pushed(world)[3:] == ["lost", "next"]
