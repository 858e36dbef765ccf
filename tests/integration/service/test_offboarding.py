"""Disabling and removing accounts and groups: what is shown, what is revoked or handed over, and
what is cleaned up."""

import asyncio
import json
from collections import namedtuple

import pytest

from node.cli.client.rest import acting_with
from node.cli.diagnose.doctor.leftovers import left_behind
from node.common.ports.errors import Busy
from node.protocol.model.names import RepositoryName
from node.records.access.records import Removed
from node.records.access.rules import Credential
from node.service.offboarding import offboarding
from node.service.read.reads import Consistency
from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, tokens
from tests.support.values.ssh import public_line
from tests.support.waiting import until

WEB = RepositoryName.parse("acme/web")
HOOK = {"url": "https://ci.example.org/secret", "by": "bob", "since": 1}
BOBS = {
    "unusable": {
        "the group solo has no admin left",
        "the repository solo/tool has no admin left",
        "the repository bob/notes has no admin left",
        "nobody can push to refs/heads/release in acme/web",
    },
    "survives": {
        "the repository bob/notes, which stays public, with its grants",
        "the lock on -a b.psd in acme/web",
    },
    "stops": {
        "the token browser",
        "the token read of acme/web, which bob created",
        "the SSH key deploy of acme/web, which bob created",
        "the webhook owned to https://ci.example.org, for acme/web, which bob created",
        "the webhook mine to https://ci.example.org, for bob/*, which bob created",
        "the role write in the group acme",
        "the role admin in the group solo",
        "the role admin in the repository acme/web",
        "the right to push in the rule for refs/heads/release of acme/web",
        "the right to push in the rule for refs/heads/shared of acme/web",
    },
}


@pytest.fixture
async def world(tmp_path):
    async with site(tmp_path) as web:
        await web.account("ada")
        bob = await web.account("bob")
        await web.edit({"acme": group(ada="admin", bob="write"), "solo": group(bob="admin")})
        await web.create(
            "acme/web",
            grants={"bob": "admin"},
            protect={
                "refs/heads/release": {"push": ["bob"]},
                "refs/heads/shared": {"push": ["bob", "ada"]},
            },
            tokens={"read": tokens("acme/web", "read")["read"] | {"by": "bob/browser"}}
            | tokens("acme/web", "write"),
            keys={"deploy": {"key": public_line(), "by": "bob/browser"}},
        )
        await web.create("solo/tool")
        await web.create("bob/notes", public=True)
        await web.edit({"hook:owned": HOOK | {"repos": ["acme/web"], "owned": True}})
        await web.edit({"hook:mine": HOOK | {"repos": ["bob/*"], "owned": True}})
        await web.service.locks.lock(WEB, "-a b.psd", by=Credential.of(bob.token))
        yield web


def by_fate(effects):
    return {
        fate: {each["text"] for each in effects if each["fate"] == fate}
        for fate in {each["fate"] for each in effects}
    }


async def ran(shell, line):
    return json.loads((await shell.run(f"{line} --json")).out)


async def doctor(shell):
    node = namedtuple("Node", "url")(shell.url)
    secrets = type("Secrets", (), {"secret": lambda *_: shell.token})
    with acting_with(secrets()):
        return await asyncio.to_thread(left_behind, {node: {"ready": True}}, every=False)


@pytest.mark.long
async def test_the_command_rest_and_the_page_show_the_same_and_change_nothing(
    world, capsys, monkeypatch
):
    async with terminal(world, capsys) as shell:
        root = await world.account("boss", admin=True)
        before = world.service.access.state
        assert by_fate((await ran(shell, "user disable bob --dry-run"))["effects"]) == BOBS
        page = await root.post("/-/admin/accounts/bob", {"do": "disable"})
        printed = await shell.run("user remove bob --dry-run")
        assert all(
            text in words(page) and text in printed.out for texts in BOBS.values() for text in texts
        )
        assert "/secret" not in words(page) + printed.out

        monkeypatch.setattr(offboarding, "EXAMINED_MAX", 1)
        paged = (await ran(shell, "user disable bob --dry-run"))["effects"]
        assert by_fate(paged) == BOBS
        assert world.service.access.state == before

        for line, code in (
            ("user remove nobody --yes", 3),
            ("user disable nobody", 2),
            ("user disable acme", 2),
            ("user remove acme --yes", 3),
            ("group remove bob --yes", 3),
            ("user disable bob --hand-over bob", 2),
            ("user remove bob --yes --hand-over acme", 2),
        ):
            await shell.run(line, code=code)
        assert (await shell.rest("GET", "/-/departures/bob?cursor=eA")).status == 422
        assert world.service.access.state is before


@pytest.mark.long
async def test_disabling_names_commands_that_work_as_printed(world, capsys):
    async with terminal(world, capsys) as shell:
        result = await ran(shell, "user disable bob --dry-run")
        assert result["may_know"] == [
            {"key": "deploy", "repository": "acme/web"},
            {"token": "read", "repository": "acme/web"},
        ]
        commands = [each["command"] for each in result["effects"] if each["command"]]
        assert len(commands) == 4
        for command in commands:
            await shell.run(command.removeprefix("gitquorum "))
        assert not any(
            each["revocable"]
            for each in (await ran(shell, "user disable bob --dry-run"))["effects"]
        )


async def test_a_removed_name_is_hidden_and_cleaned_up_and_doctor_settles_the_rest(world, capsys):
    async with terminal(world, capsys) as shell:
        access = world.service.access
        assert (await shell.rest("PATCH", "/access?settle_later=true", {"bob": None})).ok
        assert "bob" not in (await shell.run("group list")).out
        await until(
            lambda: (
                access.state.members("acme") == {"ada": "admin"}
                and not access.state.named(WEB.key).grants
            )
        )
        assert access.state.named(WEB.key).protect["refs/heads/shared"].push == ("ada",)
        await shell.run("user add bob", code=2)
        await shell.run("user remove bob --yes", code=3)

        (note,) = await doctor(shell)
        assert note.commands == ("gitquorum user remove bob --yes --revoke --hand-over root",)
        assert "revokes credentials, hooks and locks" in note.fix
        await shell.run(note.commands[0].removeprefix("gitquorum "))
        await until(lambda: access.state.members("solo") == {"root": "admin"})
        await until(
            lambda: access.state.named(WEB.key).protect["refs/heads/release"].push == ("root",)
        )
        now = access.state
        assert set(now.named(WEB.key).tokens) == {"write"}
        assert now.named(WEB.key).keys == {}
        assert now.hook("hook:owned") is None
        assert now.hook("hook:mine") is None
        assert now.named("bob/notes").grants == {"root": "admin"}
        assert not (await world.service.reads.read(WEB, Consistency.LINEARIZABLE)).locks
        assert await doctor(shell) == []


async def test_a_handover_on_the_page_needs_the_token_and_keeps_credentials_working(world):
    root = await world.account("boss", admin=True)
    path = "/-/admin/accounts/bob"
    form = {"do": "disable", "sure": "yes", "successor": "ada"}
    asked = await root.post(path, form)
    assert asked.status == 403
    assert asked.body.count(b'name="successor"') == 1
    assert not world.service.access.state.user("bob").disabled
    assert (await root.post(path, form | {"token": root.token})).status == 303
    await world.service.access.try_refresh()
    now = world.service.access.state
    assert now.user("bob").disabled
    assert (
        now.named(WEB.key).tokens["read"].by
        == now.named(WEB.key).keys["deploy"].by
        == "ada/from-bob"
    )
    assert now.named(WEB.key).protect["refs/heads/release"].push == ("bob", "ada")
    assert now.members("solo") == {"bob": "admin", "ada": "admin"}


@pytest.mark.long
async def test_removing_a_group_shows_what_its_members_lose(world, capsys):
    async with terminal(world, capsys) as shell:
        await world.edit(
            {
                "acme/web": {"grants": None},
                "hook:old": HOOK | {"by": "ada", "repos": ["acme/web"], "owned": False},
            }
        )
        result = await ran(shell, "group remove acme --yes --hand-over ada")
        assert by_fate(result["effects"]) == {
            "stops": {
                "the roles of the members of acme (2)",
                "the token read of acme/web, which bob created",
                "the SSH key deploy of acme/web, which bob created",
                "the webhook old to https://ci.example.org, for acme/web",
                "the webhook owned to https://ci.example.org, for acme/web",
            },
            "survives": {"the repository acme/web, with its grants"},
            "unusable": {
                "the repository acme/web has no admin left",
                "nobody can push to refs/heads/release in acme/web",
                "nobody can push to refs/heads/shared in acme/web",
            },
        }
        await world.service.access.try_refresh()
        now = world.service.access.state
        assert now.record("acme") == Removed()
        assert now.named(WEB.key).grants == {"ada": "admin"}
        assert now.hook("hook:old").owned is True


@pytest.mark.parametrize("fails", [False, True])
async def test_the_page_settles_what_an_account_creates_just_before_its_removal(
    world, monkeypatch, fails
):
    root = await world.account("boss", admin=True)
    service = world.service
    settle = service.offboarding.settle
    late = tokens("late", "read")["read"] | {"by": "bob/browser"}

    async def overtaken(*arguments):
        await service.access.refresh()
        if service.access.state.user("bob"):
            page = await settle(*arguments)
            await world.edit({WEB.key: {"tokens": {"late": late}}})
            return page
        if fails:
            raise Busy("try again")
        return await settle(*arguments)

    monkeypatch.setattr(service.offboarding, "settle", overtaken)
    answer = await root.post(
        "/-/admin/accounts/bob",
        {"do": "remove", "sure": "yes", "revoke": "yes", "token": root.token},
    )
    await service.access.refresh()
    assert ("late" in service.access.state.named(WEB.key).tokens) == fails
    said = "is removed, but not everything was revoked" if fails else "The account is removed."
    assert said in await root.reads(answer.headers["location"])


def places(changes):
    return {(each["record"], each["setting"], each["name"]) for each in changes}


@pytest.mark.long
async def test_the_preview_lists_exactly_the_changes_that_are_made(world, capsys):
    async with terminal(world, capsys) as shell:
        line = "user disable bob --revoke --hand-over ada"
        planned = (await ran(shell, f"{line} --dry-run"))["changes"]
        printed = (await shell.run(f"{line} --dry-run")).out
        assert places(planned) == {
            ("bob", "disabled", ""),
            ("solo", "members", "ada"),
            ("bob/notes", "grants", "ada"),
            ("acme/web", "protect", "refs/heads/release"),
            ("acme/web", "tokens", "read"),
            ("acme/web", "keys", "deploy"),
            ("hook:owned", "", ""),
        }
        assert "bob/notes: grant ada: none → admin" in printed
        assert "sha256" not in json.dumps(planned)
        assert (await ran(shell, line))["changes"] == planned


async def test_the_page_shows_what_a_successor_gains_before_it_hands_over(world):
    root = await world.account("boss", admin=True)
    path = "/-/admin/accounts/bob"
    form = {"do": "remove", "sure": "yes", "successor": "ada", "token": root.token}
    assert "solo: member ada: none → admin" in words(
        await root.post(path, form | {"previewed": ""})
    )
    assert world.service.access.state.user("bob")
    assert (await root.post(path, form | {"previewed": "ada"})).status == 303


async def test_a_dry_run_of_a_patch_lists_its_changes_and_writes_nothing(world, capsys):
    async with terminal(world, capsys) as shell:
        patch = {"acme/web": {"public": True, "grants": {"bob": None}}}
        before = world.service.access.state
        planned = (await shell.rest("PATCH", "/access?dry_run=true", patch)).body
        assert planned["changed"] is False
        assert world.service.access.state == before
        assert places(planned["changes"]) == {
            ("acme/web", "public", ""),
            ("acme/web", "grants", "bob"),
        }
        assert (await shell.rest("PATCH", "/access", patch)).body["changes"] == planned["changes"]
        assert (
            await shell.rest("PATCH", "/access?dry_run=true", {"acme/none": {"public": True}})
        ).status == 404


async def test_a_transfer_lists_the_rights_that_it_changes(world, capsys):
    async with terminal(world, capsys) as shell:
        assert (await ran(shell, "repo rename acme/web acme/shop"))["changes"] == []
        assert places((await ran(shell, "repo rename acme/shop ada/shop --yes"))["changes"]) >= {
            ("ada/shop", "owner", ""),
            ("ada/shop", "grants", "bob"),
            ("ada/shop", "tokens", "write"),
            ("ada/shop", "keys", "deploy"),
        }


@pytest.mark.long
async def test_a_transfer_from_the_trash_lists_grantees_by_their_present_names(world, capsys):
    async with terminal(world, capsys) as shell:
        for line in "repo trash --days 7", "repo delete acme/web --yes", "user rename bob rob":
            await shell.run(line)
        assert ("ada/shop", "grants", "rob") in places(
            (await ran(shell, "repo undelete acme/web --as ada/shop"))["changes"]
        )


async def test_a_transfer_lists_only_the_hooks_that_its_caller_may_see(world, capsys):
    await world.edit({"ada": {"tokens": tokens("ada", "all")}})
    await world.edit({"hook:wide": HOOK | {"repos": ["acme/web", "solo/tool"], "owned": True}})
    async with terminal(world, capsys) as shell:
        said = (await shell.run("repo rename acme/web ada/web --yes", token="ada-all")).out
        assert "hook:owned: removed" in said
        assert "solo" not in said
        assert world.service.access.state.hook("hook:wide").repos == ("solo/tool",)
