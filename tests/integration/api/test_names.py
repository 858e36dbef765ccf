"""Tests renamed and trashed repositories in every interface: REST, Git, LFS, SSH, the web UI and
the CLI."""

import asyncio
import json

import pytest

from api.authorization import On
from node.cli.client.errors import Exit
from tests.support.asgi import ask
from tests.support.authorization import OK, READERS, TABLE, WRITERS, declared_needs
from tests.support.in_process.git_node import git
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import A
from tests.support.in_process.site import BROWSER, site, words
from tests.support.in_process.ssh_listener import ssh_site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, tokens, user
from tests.support.values.ssh import need

SECRETS = {
    "nobody": "",
    "reader": "deploy-read",
    "writer": "bob-write",
    "admin": "ada-all",
    "weak": "ada-read",
    "rival": "eve-all",
}
ONE = "/{owner}/{repo}"
EXPECTED = {
    route: TABLE[route] for route, needs in declared_needs().items() if needs.on is On.REPOSITORY
} | {
    ("GET", f"{ONE}.git/info/refs?service=git-upload-pack"): READERS,
    ("GET", f"{ONE}.git/info/refs?service=git-receive-pack"): WRITERS,
    ("GET", f"{ONE}.git/info/lfs/locks"): READERS,
    ("POST", f"{ONE}.git/info/lfs/locks/verify"): WRITERS,
    ("GET", f"/api/v3/repos{ONE}/contents/README"): READERS,
    ("GET", f"{ONE}/raw/main:README"): READERS,
}


@pytest.mark.slow
async def test_access_rules_also_apply_to_former_names_and_trashed_repositories(
    tmp_path, monkeypatch
):
    """A user who owned the repository before it was renamed must not retain access through the
    former name (N4)."""
    monkeypatch.setattr("node.service.access.authorizer.PAUSE_S", 0)
    async with site(tmp_path) as here:

        async def answer(method, path, name, who):
            headers = {"Host": BROWSER["Host"]} | (
                {"Authorization": f"Bearer {SECRETS[who]}"} if SECRETS[who] else {}
            )
            return await ask(
                here.apps[A],
                method,
                path.replace(ONE, f"/{name}"),
                headers=headers | {"X-Request-Id": "one"},
            )

        client = Client(here.cluster)
        await here.edit(
            {name: user(name) for name in ("ada", "bob", "eve")}
            | {"acme": group(ada="admin", bob="write")}
        )
        await here.create("eve/first", {"README": "hello"})
        committed(await client.rename("eve/first", "acme/secret"))
        await here.edit({"acme/secret": {"tokens": tokens("deploy", "read")}})
        for (method, path), roles in EXPECTED.items():
            for who in SECRETS:
                got = await answer(method, path, "eve/first", who)
                assert got.status < 500
                wanted = roles[who] or (404 if (method, path) == ("DELETE", f"/repos{ONE}") else OK)
                assert (got.status if got.status in (401, 403, 404) else OK) == wanted, (
                    method,
                    path,
                    who,
                    got.body,
                )
                assert who not in ("nobody", "rival") or b"acme/secret" not in got.body

        await here.edit({"acme/secret": {"public": True}})
        committed(await client.delete("acme/secret"))
        for method, path in EXPECTED:
            for who in SECRETS:
                got, absent = [
                    await answer(method, path, name, who) for name in ("acme/secret", "acme/absent")
                ]
                assert 400 <= got.status == absent.status < 500, (method, path, who)
                assert got.body == absent.body.replace(b"acme/absent", b"acme/secret"), (
                    method,
                    path,
                    who,
                )
        purged = [
            (await answer("DELETE", f"/-/trash{ONE}", "eve/first", who)).status
            for who in reversed(SECRETS)
        ]
        assert purged == [404, 403, 200, 403, 401, 401]


@pytest.mark.long
@pytest.mark.usefixtures("unpaced_queries")
async def test_the_cli_can_rename_delete_and_undelete_a_repository(tmp_path, capsys):
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        tip = await here.create("root/web", {"README": "hello"}, protect={"refs/heads/stable": {}})
        assert "7 days" in (await shell.run("repo trash")).out
        await shell.run("repo rename root/web root/bad..name", code=2)
        assert (
            "renamed root/web to root/Site"
            in (await shell.run("repo rename root/web root/Site")).out
        )
        assert "stable" in (await shell.run("repo protect root/web")).out
        assert tip.encode() in await asyncio.to_thread(git, "ls-remote", shell.remote("root/web"))
        assert set(json.loads((await shell.run("access export")).out)) == {"root", "root/site"}
        await shell.run("repo trash --days 3")
        assert (
            "renamed to root/Site"
            in (await shell.run("repo delete root/web --yes", code=Exit.NOT_FOUND)).err
        )
        assert (
            "renamed to root/Site" in (await shell.rest("DELETE", "/repos/root/web")).body["detail"]
        )
        assert "repo undelete root/site" in (await shell.run("repo delete root/site --yes")).out
        await shell.run("repo create root/site --yes")
        assert "--as" in (await shell.run("repo undelete root/site", code=1)).err
        await shell.run("repo delete root/site --yes")
        assert "--id" in (await shell.run("repo undelete root/site", code=2)).err
        await shell.run("repo undelete --id root/web --as root/shop")
        await shell.run("repo purge root/site --yes")
        assert json.loads((await shell.run("repo trash --json")).out) == {
            "days": 3,
            "repositories": [],
        }
        listed = {each["repo_id"] for each in json.loads((await shell.run("repo list --json")).out)}
        assert listed - {"gitquorum/access"} == {"root/shop"}
        kinds = [
            each["kind"]
            for each in (await shell.rest("GET", "/repos/root/shop/history")).body["changes"]
        ]
        assert kinds == ["create", "update", "label", "label", "label"]
        assert "trash" not in (await shell.run("repo delete root/shop --yes --permanent")).out


async def test_the_web_ui_asks_for_the_token_to_rename_delete_or_undelete(tmp_path):
    async with site(tmp_path) as here:
        ada = await here.account("ada")
        eve = await here.account("eve")
        await here.create("ada/web")
        await here.create("ada/taken")

        async def confirmed(path, **fields):
            assert "Confirm your token" in words(await ada.post(path, fields))
            return await ada.post(path, {**fields, "sure": "yes", "token": ada.token})

        assert "is in use" in words(
            await ada.post("/ada/web/settings", {"do": "rename", "name": "ada/taken"})
        )
        assert (
            (await confirmed("/ada/web/settings", do="rename", name="ada/site"))
            .headers["location"]
            .startswith("/ada/site/")
        )
        assert (await ada.get("/ada/web/pushes")).headers["location"] == "/ada/site/pushes"
        assert "renamed from ada/web to ada/site" in await ada.reads("/ada/site/pushes")
        await here.create("ada/web")
        await ada.post("/ada/site/settings", {"do": "about", "about": "The first"})
        await here.service.access.try_refresh()
        assert "ada/site The first" in await ada.reads("/")
        assert (await confirmed("/ada/site/settings", do="delete")).status == 303
        await ada.reads("/ada/site", 404)
        assert [
            "ada/site" in await who.reads(path)
            for who, path in ((ada, "/"), (eve, "/-/trash"), (ada, "/-/trash"))
        ] == [
            0,
            0,
            1,
        ]
        answer = await confirmed("/-/trash", id="ada/web", name="ada/site")
        assert answer.headers["location"] == "/ada/site"
        assert "/ada/site.git" in await ada.reads("/ada/site")


async def test_the_github_api_shows_current_names(tmp_path):
    async with site(tmp_path, access="open") as here:

        async def call(method, path, body=None):
            return (
                await ask(
                    here.apps[A],
                    method,
                    f"/api/v3{path}",
                    headers={"Host": BROWSER["Host"]},
                    json_body=body,
                )
            ).json

        first = await call("POST", "/orgs/acme/repos", {"name": "web"})
        committed(await Client(here.cluster).rename("acme/web", "acme/site"))
        renamed = await call("GET", "/repos/acme/web")
        second = await call("POST", "/orgs/acme/repos?reuse_name=true", {"name": "web"})
        assert renamed["full_name"] == "acme/site"
        assert second["full_name"] == "acme/web"
        assert first["id"] == renamed["id"] != second["id"]
        assert [each["name"] for each in await call("GET", "/orgs/acme/repos")] == ["site", "web"]


@pytest.mark.slow
async def test_ssh_urls_resolve_correctly_after_a_rename(tmp_path):
    need("ssh")
    async with ssh_site(tmp_path) as here:
        client = Client(here.site.cluster)
        renamed = here.url.replace("/web", "/site")
        committed(await client.rename("ada/web", "ada/site"))
        await here.git("clone", here.url, "clone")
        committed(await client.create("ada/web"))
        await here.git("push", "origin", "main:second", cwd=tmp_path / "clone")
        assert [
            "second" in (await here.git("ls-remote", url)).out for url in (here.url, renamed)
        ] == [True, False]
        committed(await client.delete("ada/site"))
        assert "Repository not found" in (await here.git("ls-remote", renamed, ok=False)).err
