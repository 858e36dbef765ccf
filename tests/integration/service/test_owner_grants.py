"""An owner's grants apply to all of its repositories, and give nothing on the owner itself.
A group's creators get only the repositories that they create."""

import json

import pytest

from tests.support.github import Api
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, user

pytestmark = pytest.mark.usefixtures("unpaced_queries")

PEOPLE = {name: user(name) for name in ("ada", "bob", "carol")}
RECORDS = {**PEOPLE, "acme": group(ada="admin"), "devs": group(bob="read")}


async def listed(client):
    return [each["repo_id"] for each in (await client.get("/repos"))["repositories"]]


async def shown(shell, line):
    return json.loads((await shell.run(f"{line} --json")).out)


async def test_a_role_covers_later_repositories_and_follows_the_owner(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.edit(RECORDS)
        await here.create("acme/web", {"a": "1"})
        ada, bob, carol = (Api(here, token=f"{name}-all") for name in PEOPLE)
        await shell.run("repo grant acme devs write", token="bob-all", code=1)
        await shell.run("repo grant acme devs write", token="ada-all")
        await here.create("acme/later", {"a": "1"})

        assert await listed(bob) == ["acme/later", "acme/web"]
        assert await listed(carol) == []
        assert (await bob.get("/api/v3/repos/acme/later"))["permissions"]["push"]
        own = await bob.get("/api/v3/user/repos?affiliation=organization_member")
        assert len(own) == 2
        reason = "member of devs, for all of acme"
        roles = (await shown(shell, "repo access acme/later"))["access"]
        assert {"who": "bob", "may": "write", "because": reason} in roles
        roles = (await shown(shell, "repo access acme"))["access"]
        assert [each["who"] for each in roles] == ["ada", "devs"]
        assert reason in (await shell.run("repo grant acme/web bob none")).err

        log = await ada.get("/access/log?account=devs")
        assert [each["after"]["grants"] for each in log["changes"]] == [{"devs": "write"}]

        await ada("POST", "/repos/acme/later/rename", {"to": "ada/later"})
        await here.service.owners.rename("acme", "corp", by=OPERATOR)
        await here.service.owners.rename("devs", "staff", by=OPERATOR)
        assert await listed(bob) == ["corp/web"]
        assert here.service.access.state.owner_grants("corp") == {"staff": "write"}
        await shell.run("repo grant corp devs none")
        assert await listed(bob) == []


async def test_githubs_api_shows_a_teams_role_in_all_repositories(tmp_path):
    async with site(tmp_path) as here:
        await here.edit(RECORDS | {"acme": group(ada="admin") | {"grants": {"devs": "write"}}})
        await here.edit({"devs": {"members": {"ada": "admin"}}})
        await here.create("acme/api", {"a": "1"})
        await here.create("acme/web", {"a": "1"}, grants={"devs": "admin"})
        await here.create("ada/own", {"a": "1"})
        ada = Api(here, token="ada-all")

        team = "/api/v3/orgs/acme/teams/devs"
        roles = {each["name"]: each["role_name"] for each in await ada.get(f"{team}/repos")}
        assert roles == {"api": "write", "web": "admin"}
        await ada("GET", f"{team}/repos/acme/api", None, 204)
        for name, permission in (("api", "push"), ("web", "admin")):
            [found] = await ada.get(f"/api/v3/repos/acme/{name}/teams")
            assert (found["slug"], found["permission"]) == ("devs", permission)


async def test_an_admin_of_all_repositories_is_no_admin_of_the_owner(tmp_path):
    async with site(tmp_path) as here:
        await here.edit(RECORDS | {"acme": group(ada="admin") | {"grants": {"devs": "admin"}}})
        await here.create("acme/web", about="The site")
        bob = Api(here, token="bob-all")

        assert (await bob.get("/access"))["records"].keys() == {"bob", "acme/web"}
        await bob("PATCH", "/access", {"acme/web": {"grants": {"carol": "read"}}})
        await bob("PATCH", "/access", {"acme/absent": {"grants": {"carol": "read"}}}, 404)
        await bob("PATCH", "/access", {"acme": {"grants": {"carol": "read"}}}, 403)
        await bob("POST", "/repos", {"repo_id": "acme/new"}, 403)
        await bob("POST", "/repos/acme/web/rename", {"to": "bob/web"}, 403)

        await bob("DELETE", "/repos/acme/web")
        assert (await bob.get("/-/trash"))["repositories"] == []
        await bob("POST", "/-/trash/acme/web/undelete", {}, 404)


async def test_a_creator_gets_only_the_repositories_that_it_creates(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        await here.edit(RECORDS)
        await here.create("acme/web", {"a": "1"})
        bob = Api(here, token="bob-all")
        await shell.run("group edit acme", code=2)
        await shell.run("group edit acme --creator nobody", code=2)
        await shell.run("group edit acme --creator devs", token="ada-all")
        assert (await shown(shell, "repo access acme"))["creators"] == ["devs"]

        await Api(here, token="carol-all")("POST", "/repos", {"repo_id": "acme/new"}, 403)
        await Api(here, token="bob-write")("POST", "/repos", {"repo_id": "acme/new"}, 403)
        await bob("POST", "/repos", {"repo_id": "acme/new"}, 201)
        await bob("POST", "/repos", {"repo_id": "acme/web"}, 409)
        await bob("POST", "/repos", {"repo_id": "acme/web.wiki"}, 403)
        assert await listed(bob) == ["acme/new"]
        browser = await here.account("bob")
        assert "<option selected>acme" in (await browser.get("/-/new?owner=acme")).body.decode()

        await shell.run("group edit acme --no-creator devs")
        await bob("POST", "/repos", {"repo_id": "acme/late"}, 403)
        assert await listed(bob) == ["acme/new"]


async def test_the_end_of_a_role_names_the_credentials_that_stop_with_it(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        given = {"grants": {"devs": "admin"}, "creators": {"devs": "admin"}}
        await here.edit(RECORDS | {"acme": group() | given})
        await here.create("acme/web", {"a": "1"})
        await shell.run("token create ci --repo acme/web", token="bob-all")
        stopped = "the token ci of acme/web, which bob created"

        preview = (await shell.run("group remove devs --dry-run")).out
        assert "the role admin in all repositories of acme" in preview
        assert "the right to create repositories in acme" in preview
        assert stopped in preview
        preview = (await shell.run("user disable bob --dry-run")).out
        assert "the repository acme/web has no admin left" in preview
        preview = (await shell.run("group remove acme --dry-run")).out
        assert "the role admin of devs in all repositories of acme" in preview
        assert stopped in preview

        assert stopped in (await shell.run("repo grant acme devs none")).err
