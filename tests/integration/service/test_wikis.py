"""The repository ``NAME.wiki`` follows ``NAME`` wherever that lets nobody in, and the answer says
what has not followed."""

import json
from contextlib import asynccontextmanager

import pytest

from node.common.ports.errors import ReadUnavailable
from node.protocol.model.names import RepositoryName
from tests.support.asgi import ask
from tests.support.github import Api
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, user

APP = "acme/app"
WIKI = "acme/app.wiki"


@asynccontextmanager
async def pair(folder, trash_days=7, **settings):
    """``ada`` is an admin of both owners, ``kim`` of the repository only, and ``eve`` may create
    repositories in ``acme``."""
    async with site(folder, trash_days=trash_days) as here:
        acme = group(ada="admin", eve="write") | {"writers_create": True}
        await here.edit(
            {name: user(name) for name in ("ada", "bob", "eve", "kim")}
            | {"acme": acme, "corp": group(ada="admin")}
        )
        await here.create(APP, grants={"bob": "write", "kim": "admin"}, **settings)
        await here.create(WIKI, grants={"bob": "write"}, **settings)
        yield here


async def readable(here, name, token=""):
    await here.service.access.refresh()
    client = Api(here, token=token)
    answer = await ask(
        client.app, "GET", f"/{name}.git/info/refs?service=git-upload-pack", headers=client.headers
    )
    return answer.status == 200


def live(here):
    lists = here.service.access.state.lists
    entries = (lists.get(key) for key, _ in lists.entries.items())
    return sorted(each.name for each in entries if each and each.state == "live")


async def test_what_closes_a_repository_closes_its_wiki_and_what_opens_it_does_not(
    tmp_path, capsys
):
    async with pair(tmp_path, public=True) as here, terminal(here, capsys) as shell:
        said = await shell.run(f"repo edit {APP} --internal", token="kim-all")
        assert f"the wiki {WIKI} is now internal too" in said.err
        assert await readable(here, WIKI) is False
        assert await readable(here, WIKI, "kim-all") is True
        answer = await Api(here, token="kim-all")(
            "PATCH", f"/api/v3/repos/{APP}", {"private": True}
        )
        assert answer.headers["x-gitquorum-notes"] == f"the wiki {WIKI} is now private too"
        assert not await readable(here, WIKI, "kim-all")

        for line in (f"repo grant {APP} bob none", f"repo edit {APP} --archived"):
            assert "you are not its admin" in (await shell.run(line, token="kim-all")).err
        await shell.run(f"repo edit {APP} --no-archived")
        assert await readable(here, WIKI, "bob-all")
        await shell.run(f"repo grant {APP} bob none")
        assert not await readable(here, WIKI, "bob-all")
        for option, archived in (("--archived", True), ("--no-archived", False)):
            await shell.run(f"repo edit {APP} {option}")
            await here.service.access.refresh()
            assert here.service.access.state.named(WIKI).archived is archived

        for line in (f"repo grant {APP} bob read", f"repo edit {APP} --public"):
            (note,) = json.loads((await shell.run(f"{line} --json")).out)["notes"]
            token = "bob-all" if "grant" in line else ""
            assert not await readable(here, WIKI, token)
            await shell.run(note.partition("run: gitquorum ")[2])
            assert await readable(here, WIKI, token)

        await shell.rest("PATCH", "/access", {APP: None})
        assert not await readable(here, WIKI, "bob-all")


async def test_a_patch_or_a_file_that_describes_the_wiki_itself_is_applied_exactly(
    tmp_path, capsys
):
    async with pair(tmp_path, public=True) as here, terminal(here, capsys) as shell:
        records = json.loads((await shell.run("access export")).out)
        del records[APP]["public"]
        (tmp_path / "file").write_text(json.dumps(records))
        assert (
            f"the wiki {WIKI} stays public"
            in (await shell.run(f"access import {tmp_path}/file --yes")).err
        )
        await shell.rest("PATCH", "/access", {APP: {"public": False}, WIKI: {"public": True}})
        assert await readable(here, WIKI)
        # As for a repository that an earlier release has made private.
        await shell.run(f"repo edit {APP} --private")
        assert not await readable(here, WIKI)


async def test_a_wiki_is_renamed_transferred_trashed_and_undeleted_with_its_repository(
    tmp_path, capsys
):
    async with pair(tmp_path) as here, terminal(here, capsys) as shell:
        answer = await Api(here, token="ada-all")("PATCH", f"/api/v3/repos/{APP}", {"name": "Shop"})
        assert "renamed to acme/Shop.wiki" in answer.headers["x-gitquorum-notes"]
        assert await readable(here, "acme/shop.wiki", "bob-all")
        await here.create("corp/taken.wiki")
        assert (
            "corp/taken.wiki is in use"
            in (await shell.run("repo rename acme/shop corp/taken --yes", code=1)).err
        )
        assert (
            "shorter name"
            in (await shell.run(f"repo rename acme/shop corp/{'x' * 98} --yes", code=2)).err
        )
        await shell.run("repo rename acme/shop corp/shop --yes")
        assert live(here) == ["corp/shop", "corp/shop.wiki", "corp/taken.wiki"]
        assert not await readable(here, WIKI, "bob-all")

        assert "moved to the trash too" in (await shell.run("repo delete corp/shop --yes")).err
        assert live(here) == ["corp/taken.wiki"]
        await here.create("corp/shop.wiki")
        await shell.run("repo undelete corp/shop --as acme/back")
        assert live(here) == ["acme/back", "acme/back.wiki", "corp/shop.wiki", "corp/taken.wiki"]

        await shell.run("repo delete acme/back --yes")
        said = await shell.run("repo undelete acme/back --as corp/taken")
        await shell.run(
            said.err.partition("run: gitquorum ")[2].replace("OWNER/NAME", "corp/other")
        )
        assert "corp/other" in live(here)

        await shell.run("repo delete corp/taken --yes")
        said = await shell.run("repo purge corp/taken --yes")
        await shell.run(said.err.partition("run: gitquorum ")[2] + " --yes")
        assert "the trash is empty" in (await shell.run("repo trash")).out


async def test_a_wiki_that_was_deleted_on_its_own_is_not_undeleted_with_its_repository(
    tmp_path, capsys
):
    async with pair(tmp_path) as here, terminal(here, capsys) as shell:
        for line in (
            f"repo delete {WIKI} --yes",
            f"repo delete {APP} --yes",
            f"repo undelete {APP}",
        ):
            await shell.run(line)
        assert live(here) == [APP]


@pytest.mark.parametrize(
    ("trash_days", "token", "query"),
    [(7, "kim-all", ""), (7, "ada-all", "?permanent=true"), (0, "kim-all", "")],
)
async def test_a_wiki_that_outlives_its_repository_is_hidden(tmp_path, trash_days, token, query):
    async with pair(tmp_path, trash_days, public=True) as here:
        (note,) = (await Api(here, token=token)("DELETE", f"/repos/{APP}{query}")).json["notes"]
        assert f"the wiki {WIKI} was not deleted, and is now private" in note
        assert await readable(here, WIKI) is False
        assert await readable(here, WIKI, "bob-all") is True


async def test_a_writer_cannot_make_another_repository_the_wiki_of_its_own(tmp_path):
    async with pair(tmp_path) as here:
        await here.create("acme/docs.wiki", public=True)
        eve = Api(here, token="eve-all")
        assert (
            "would become the wiki"
            in (await eve("POST", "/repos", {"repo_id": "acme/docs"}, 403)).json["detail"]
        )
        for name in ("acme/own.wiki", "acme/own"):
            await eve("POST", "/repos", {"repo_id": name}, 201)


async def test_a_writer_can_create_only_the_wiki_of_its_own_repository(tmp_path, capsys):
    async with pair(tmp_path) as here, terminal(here, capsys) as shell:
        eve = Api(here, token="eve-all")
        for name in ("acme/old", "acme/trashed"):
            await here.create(name)
        await shell.run("repo rename acme/old acme/lib")
        await shell.run("repo delete acme/trashed --yes")
        for path, body in (
            ("/repos", {"repo_id": "acme/Lib.WIKI"}),
            ("/repos", {"repo_id": "acme/old.wiki"}),
            ("/repos", {"repo_id": "acme/trashed.wiki"}),
            ("/repos", {"repo_id": "acme/lib.wiki", "from": APP}),
            ("/api/v3/orgs/acme/repos", {"name": "lib.wiki"}),
        ):
            assert b"would become the wiki" in (await eve("POST", path, body, 403)).body
        for name in ("acme/own", "acme/own.wiki", "acme/.wiki", "eve/mine"):
            await eve("POST", "/repos", {"repo_id": name}, 201)
        for name in ("acme/own", "eve/mine"):
            assert (
                "needs admin"
                in (
                    await shell.run(
                        f"repo rename {name} acme/lib.wiki --yes", token="eve-all", code=1
                    )
                ).err
            )
        await shell.run("repo delete eve/mine --yes", token="eve-all")
        assert (
            "needs admin"
            in (
                await shell.run(
                    "repo undelete eve/mine --as acme/lib.wiki", token="eve-all", code=1
                )
            ).err
        )


async def test_an_admin_is_told_if_a_name_comes_with_the_wiki_of_a_writer(tmp_path, capsys):
    async with pair(tmp_path) as here, terminal(here, capsys) as shell:
        await here.create("corp/lib", {"a": "1"})
        await here.create("corp/trashed")
        await shell.run("repo delete corp/trashed --yes")
        ways = (
            "create",
            "fork corp/lib",
            f"import {here.client('corp/lib')}",
            "rename --yes corp/lib",
            "undelete corp/trashed --as",
        )
        for number, way in enumerate(ways):
            name = f"acme/next-{number}"
            await shell.run(f"repo create {name}.wiki", token="eve-all")
            assert (
                f"{name}.wiki is now the wiki of {name}"
                in (await shell.run(f"repo {way} {name}")).err
            )


async def test_a_node_that_stops_after_the_first_write_leaves_both_renamed(tmp_path, monkeypatch):
    async def stopped(repository, *, early):
        raise ReadUnavailable("stopped")

    async with pair(tmp_path) as here:
        names = here.service.names
        old = RepositoryName.parse(APP)
        new = RepositoryName.parse("corp/app")
        with monkeypatch.context() as patch:
            patch.setattr(names.transitions, "finish", stopped)
            assert "stopped" in (await names.rename(old, new, by=OPERATOR)).reason
        assert live(here) == ["corp/app", "corp/app.wiki"]
        await names.rename(old, old, by=OPERATOR)  # this first finishes both transitions
        assert live(here) == [APP, WIKI]


async def test_the_pages_say_what_has_happened_to_the_wiki(tmp_path):
    async with pair(tmp_path, public=True) as here:
        root = await here.account("root", admin=True)
        sure = {"sure": "yes", "token": root.token}
        for fields, said in (
            ({"do": "visibility", "to": "private", **sure}, f"The wiki {WIKI} is now private too."),
            (
                {"do": "grant", "name": "eve", "role": "admin", **sure},
                f"run: gitquorum repo grant {WIKI} eve admin",
            ),
            (
                {"do": "rename", "name": "root/app"},
                f"push mirrors. The same happens to the wiki {WIKI}.",
            ),
            ({"do": "delete"}, f"The wiki {WIKI} is moved to the trash too."),
            ({"do": "delete", **sure}, f"The wiki {WIKI} was moved to the trash too."),
        ):
            assert said in words(await root.post(f"/{APP}/settings", fields))
        assert f"The wiki {WIKI} was undeleted too." in words(
            await root.post("/-/trash", {"id": APP, "name": APP, **sure})
        )
