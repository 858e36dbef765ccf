"""Renaming an account or a group changes no decision at any step, and finishes on any node (N8)."""

import asyncio
from contextlib import asynccontextmanager
from itertools import cycle, product

import pytest

from node.protocol.model.change import RefUpdate
from node.records.access import parts
from node.records.access.protection.protect import refused
from node.records.access.reach import Reach
from node.records.access.records import RecordRefused, Removed
from node.records.access.rules import Credential, Right, decide, identify, right_of
from node.records.catalog import owner_edits
from node.records.catalog.repository_edits import NameTaken
from node.service.repositories import owner_renames
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import OPERATOR, A, oid, simulated
from tests.support.values.access import NOW, group, shows, tokens, user
from tests.unit.service.delivery.hook_cluster import BOB, HookCluster

REPOSITORIES = ("acme/api", "acme/web", "bob/notes", "eve/shared", "acme/gone")
SECRETS = ("bob-all", "eve-all", "kim-all", "lea-all", "acme/web-write")
BRANCHES = ("refs/heads/bobs", "refs/heads/staff", "refs/heads/owners")
RULES = {BRANCHES[0]: {"push": ["bob"]}, BRANCHES[1]: {"push": ["acme", "eve"]}}
RECORDS = {
    "kim": user("kim"),
    "lea": user("lea"),
    "acme": group(bob="admin", kim="write")
    | {"quota_bytes": 10**9, "protect": {BRANCHES[2]: {"push": ["bob"]}}},
    "qa": group(bob="read", lea="read") | {"team": {"organization": "acme", "name": "QA"}},
}
SETTINGS = {
    "acme/web": {
        "grants": {"eve": "write", "qa": "read"},
        "protect": RULES,
        "tokens": tokens("acme/web", "write"),
    },
    "acme/gone": {"grants": {"bob": "admin", "eve": "read"}},
    "bob/notes": {"grants": {"acme": "read"}},
    "eve/shared": {"grants": {"acme": "write", "bob": "admin", "lea": "write"}, "protect": RULES},
}


@asynccontextmanager
async def company():
    async with HookCluster() as world:
        await world.edit(RECORDS)
        await world.make(*REPOSITORIES)
        await world.edit(SETTINGS)
        committed(await Client(world).delete("acme/gone"))
        yield world


@pytest.fixture(autouse=True)
def _one_write_per_request(monkeypatch):
    monkeypatch.setattr(owner_renames, "WORK_S", 0.0)
    monkeypatch.setattr(owner_renames, "AT_ONCE", 1)
    monkeypatch.setattr(owner_edits, "CHANGED_MAX", 1)


def decisions(service):
    """Returns what each credential may do, which branches it may not push, and what it finds in
    listings."""
    access = service.access.state
    found = {}
    updates = [RefUpdate(ref, oid(0), oid(1)) for ref in BRANCHES]
    for secret, repository in product(SECRETS, REPOSITORIES):
        who = identify(access, shows(secret), NOW)
        name = access.lists.name_of(repository)
        barred = sorted(refused(access, who, repository, "refs/heads/main", updates).anyway)
        is_listed = any(
            name.startswith(text) for text, _ in Reach.of(access, who.holder).parts("", "")
        )
        found[secret, repository] = right_of(access, who, repository), barred, is_listed
    return found, {
        repository: list(service.quotas.limits(repository).values()) for repository in REPOSITORIES
    }


async def finish(world, old, new):
    for _ in range(30):
        if (await world.service.owners.rename(old, new, by=OPERATOR)).finished:
            return
    raise AssertionError("the rename makes no progress")


@pytest.mark.slow
@pytest.mark.parametrize("inline", [100, 1])
@simulated
async def test_no_step_of_a_rename_changes_a_decision(monkeypatch, inline):
    monkeypatch.setattr(parts, "INLINE_MAX", inline)
    async with company() as world:
        await world.service.access.refresh()
        before = decisions(world.service)
        nodes = cycle(world.nodes)
        steps = 0
        # The first rename is left unfinished while the others run, and the last one returns to a
        # former name.
        for old, new, most in (
            ("bob", "rob", 2),
            ("acme", "corp", 30),
            ("rob", "bo", 30),
            ("corp", "acme", 30),
        ):
            for _ in range(most):
                service = world[next(nodes)].service
                done = await service.owners.rename(old, new, by=OPERATOR)
                steps = steps + 1
                assert decisions(service) == before, (old, new, steps)
                assert (
                    (old, new) in (await service.owners.unfinished("", 10))[0]
                ) is not done.finished
                if done.finished:
                    break
        assert steps > 20
        access = service.access.state
        assert await service.owners.unfinished("", 10) == ([], None)
        assert [access.lists.name_of(each) for each in REPOSITORIES] == [
            each.replace("bob", "bo") for each in REPOSITORIES
        ]
        assert dict(access.named("eve/shared").grants) == {
            "acme": "write",
            "bo": "admin",
            "lea": "write",
        }
        assert (
            access.named("acme/web").protect[BRANCHES[0]].push
            == access.record("acme").protect[BRANCHES[2]].push
            == ("bo",)
        )
        assert access.record("qa").team.organization == "acme"
        assert access.record("bob") == access.record("rob") == Removed(renamed_to="bo")
        for name in ("bob/notes", "bo/notes"):
            assert (await Client(world, by=BOB).resolve(name)).key == "bob/notes"
        committed(await Client(world, by=BOB).undelete("acme/gone"))
        assert (
            right_of(
                world[A].service.access.state, identify(access, shows("eve-all"), NOW), "acme/gone"
            )
            is Right.READ
        )


@simulated
async def test_a_role_is_withdrawn_by_either_name_while_the_rename_is_unfinished():
    async with company() as world:
        assert not (await world.service.owners.rename("bob", "rob", by=OPERATOR)).finished
        await world.edit(
            {"eve/shared": {"grants": {"rob": "read"}}, "acme": {"members": {"rob": None}}}
        )
        await world.edit(
            {"qa": {"members": {"bob": None}}, "acme/api": {"grants": {"bob": "write"}}}
        )
        for _ in range(2):
            await world.service.access.refresh()
            access = world.service.access.state
            rights = {
                each: right_of(access, identify(access, BOB, NOW), each)
                for each in REPOSITORIES[:4]
            }
            assert list(rights.values()) == [Right.WRITE, Right.NONE, Right.ADMIN, Right.READ]
            await finish(world, "bob", "rob")
        await world.edit({"rob": {"disabled": True}})
        await world.service.access.refresh()
        for credential in (BOB, Credential(maker="bob"), Credential(actor="bob/all")):
            assert (
                "rob is disabled"
                in decide(
                    world.service.access.state, credential, NOW, Right.READ, "bob/notes"
                ).reason
            )


@simulated
async def test_no_name_changes_hands_through_a_rename():
    async with company() as world:
        await world.make("orphans/left", "trashed/left")
        await world.edit({"lea": None})
        await world.hook("watched/*", by=OPERATOR)
        client = Client(world)
        rename = world.service.owners.rename
        committed(await client.delete("trashed/left"))
        for old, new, words in (
            ("acme", "eve", "is in use"),
            ("acme", "lea", "was used before"),
            ("acme", "orphans", "already owns"),
            ("acme", "trashed", "already owns"),
            ("acme", "watched", "the webhook ci covers"),
            ("acme", "admin", "reserved"),
            ("lea", "leah", "was removed"),
            ("orphans", "found", "no account or group"),
        ):
            with pytest.raises(RecordRefused, match=words):
                await rename(old, new, by=OPERATOR)
        assert not (await rename("acme", "corp", by=OPERATOR)).finished
        with pytest.raises(NameTaken):
            await client.create("corp/WEB")
        for attempt in (
            lambda: rename("eve", "acme", by=OPERATOR),
            lambda: rename("acme", "other", by=OPERATOR),
            lambda: world.edit({"acme": {"kind": "group"}}),
            lambda: world.edit({"acme": None}),
            lambda: client.create("acme/new"),
            lambda: client.rename("eve/shared", "acme/shared"),
            lambda: client.undelete("trashed/left", "acme/left"),
        ):
            with pytest.raises(RecordRefused, match=r"renamed to corp|used before"):
                await attempt()


@simulated
async def test_a_repository_that_cannot_move_is_named_and_holds_up_nothing_else(monkeypatch):
    monkeypatch.setattr(owner_renames, "WORK_S", 5.0)
    async with company() as world:
        rename = world.service.owners.rename
        client = Client(world)
        # A creation under the new name wins a race with the rename.
        with pytest.MonkeyPatch.context() as patched:
            await world.make("corp/api")
            patched.setattr(owner_renames.OwnerRenames, "_live", lambda *_: [])
            await rename("acme", "corp", by=OPERATOR, reuse_name=True)
        assert not (await rename("acme", "corp", by=OPERATOR)).finished
        assert client.lists.name_of("acme/web") == "corp/web"
        with pytest.raises(RecordRefused, match=r"acme/api.*corp/api exists"):
            await rename("acme", "corp", by=OPERATOR)
        committed(await client.rename("acme/api", "corp/api-2"))
        assert (await rename("acme", "corp", by=OPERATOR)).finished


@simulated
async def test_webhooks_report_the_pushes_before_during_and_after_a_rename():
    async with company() as world:
        await world.hook("acme/*", name="all")
        await world.hook("acme/web", name="one")
        await asyncio.sleep(1)
        client = Client(world, by=BOB)
        tip = 0

        async def push():
            nonlocal tip
            tip = tip + 1
            committed(await client.push("acme/web", tip, tip - 1))

        await push()
        for old, new in (("bob", "rob"), ("acme", "corp")):
            await world.service.owners.rename(old, new, by=OPERATOR)
            await push()
            await world.settle(5)
            await push()
            await finish(world, old, new)
        await push()
        await world.settle(30)
        assert (
            sum(
                event["pushes"]
                for event in world.receiver.events
                if event["repository"].endswith("/web")
            )
            == 2 * tip
        )
