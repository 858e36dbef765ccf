"""A group can let its writers create repositories.
That gives them no other right of the group's admins."""

import json

import pytest

from tests.support.github import Api
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, tokens, user

pytestmark = pytest.mark.usefixtures("unpaced_queries")

PEOPLE = {name: user(name) for name in ("ada", "bob", "carol", "dave")}
ACME = group(ada="admin", bob="write", carol="write", dave="read")
ORGANIZATION = "/api/v3/orgs/acme"


async def create(client, name, status=201, **more):
    return (await client("POST", "/repos", {"repo_id": name, **more}, status)).json


async def test_a_writer_creates_a_repository_and_becomes_its_admin(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.edit({**PEOPLE, "acme": ACME})
        await here.create("acme/web", {"a": "1"}, tokens=tokens("acme/web", "write"))
        ada, bob, carol, dave = (Api(here, token=f"{name}-all") for name in PEOPLE)
        await create(bob, "acme/new", 403)
        await shell.run("group edit acme --writers-create", token="bob-all", code=1)
        await bob("PATCH", ORGANIZATION, {"members_can_create_repositories": True}, 403)
        await shell.run("group edit acme --writers-create", token="ada-all")
        assert json.loads((await shell.run("group list --json")).out)[0]["writers_create"]
        assert (await dave.get(ORGANIZATION))["members_can_create_repositories"]
        assert "members_can_create_repositories" not in await Api(here).get(ORGANIZATION)

        for other in (dave, Api(here, token="bob-write"), Api(here, token="acme/web-write")):
            await create(other, "acme/new", 403)
        await create(bob, "acme/new")
        await create(carol, "acme/fork", **{"from": "acme/web"})
        made = await bob(
            "POST",
            f"{ORGANIZATION}/repos",
            {"name": "docs", "description": "Docs", "auto_init": True},
            201,
        )
        assert made.json["permissions"]["admin"]
        await create(carol, "acme/NEW", 409)
        await create(bob, "acme/fork", 409, **{"from": "acme/web"})
        grants = {
            name: dict(here.service.access.state.named(f"acme/{name}").grants)
            for name in ("new", "fork", "web")
        }
        assert grants == {"new": {"bob": "admin"}, "fork": {"carol": "admin"}, "web": {}}

        browser = await here.account("bob")
        assert "<option selected>acme" in (await browser.get("/-/new?owner=acme")).body.decode()
        form = {
            "key": "0" * 32,
            "owner": "acme",
            "name": "site",
            "branch": "main",
            "about": "The site",
        }
        assert (await browser.post("/-/new", form)).status == 303

        await bob("POST", "/repos/acme/new/rename", {"to": "bob/new"}, 403)
        await bob("PATCH", "/access", {"acme": {"members": {"bob": "admin"}}}, 403)
        changed = await ada("PATCH", ORGANIZATION, {"members_can_create_repositories": False})
        assert changed.json["members_can_create_repositories"] is False
        await create(bob, "acme/late", 403)


async def test_a_writer_cannot_take_a_name_that_others_have_used(tmp_path):
    async with site(tmp_path) as here:
        await here.edit({**PEOPLE, "acme": {**ACME, "writers_create": True}})
        ada, bob, carol, _ = (Api(here, token=f"{name}-all") for name in PEOPLE)
        for name in ("renamed", "trashed", "erased"):
            await here.create(f"acme/{name}", grants={"dave": "write"})
        await ada("POST", "/repos/acme/renamed/rename", {"to": "ada/moved"})
        await ada("DELETE", "/repos/acme/trashed")
        await ada("DELETE", "/repos/acme/erased?permanent=true")
        await create(bob, "acme/own")
        for name in ("renamed", "Trashed", "erased"):
            assert "was used before" in (await create(bob, f"acme/{name}", 403))["detail"]
            await create(bob, f"acme/{name}", 403, **{"from": "acme/own"})
        await bob("POST", "/-/trash/acme/trashed/undelete", {}, 403)

        await bob(
            "PATCH", "/access", {"acme/own": {"about": "The first", "grants": {"dave": "admin"}}}
        )
        await bob("DELETE", "/repos/acme/own")
        await create(carol, "acme/own", 403)
        await create(bob, "acme/own")
        settings = here.service.access.state.named("acme/own")
        assert settings.about == ""
        assert dict(settings.grants) == {"bob": "admin"}
        assert (await bob.get("/-/trash"))["repositories"] == []
        await create(ada, "acme/trashed")

        await bob("DELETE", "/repos/acme/own")
        await here.service.owners.rename("acme", "corp", by=OPERATOR)
        await create(bob, "corp/erased", 403)  # old clones of acme/erased would reach it
        await create(bob, "corp/own")


async def test_a_writer_cannot_move_a_protected_tag_by_creating_its_repository_again(tmp_path):
    async with site(tmp_path) as here:
        await here.edit(
            {
                **PEOPLE,
                "acme": {**ACME, "writers_create": True, "protect": {"refs/tags/*": {"force": []}}},
            }
        )
        ada, bob, *_ = (Api(here, token=f"{name}-all") for name in PEOPLE)
        for name, query in (("trashed", ""), ("erased", "?permanent=true")):
            await bob("POST", f"{ORGANIZATION}/repos", {"name": name, "auto_init": True}, 201)
            await bob("POST", f"/api/v3/repos/acme/{name}/releases", {"tag_name": "v1"})
            await bob("DELETE", f"/api/v3/repos/acme/{name}/git/refs/tags/v1", None, 422)
            await bob("DELETE", f"/repos/acme/{name}{query}")
            assert "was used before" in (await create(bob, f"acme/{name}", 403))["detail"]
            await create(ada, f"acme/{name}")

        # A creation whose first commit is refused leaves an empty repository in the trash, which
        # must not block a retry.
        await here.edit({"acme": {"protect": {"HEAD": {"statuses": ["ci"]}}}})
        for _ in range(2):
            await bob("POST", f"{ORGANIZATION}/repos", {"name": "new", "auto_init": True}, 422)
        await create(bob, "acme/new")
