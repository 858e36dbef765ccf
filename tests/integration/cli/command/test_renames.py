"""``user rename`` and ``group rename``, as operators and their users see them."""

import asyncio
import json
from dataclasses import dataclass

import pytest

from node.cli.client.rest import acting_with
from node.cli.diagnose.doctor import leftovers
from node.service.repositories import owner_renames
from tests.support.github import Api
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.values.access import group, tokens, user


@dataclass(frozen=True)
class Node:
    """What ``doctor`` knows of a node. It also holds the operator's credential."""

    url: str
    token: str

    def secret(self, url=""):
        return self.token


def diagnose(shell):
    node = Node(shell.url, shell.token)
    with acting_with(node):
        return leftovers.unfinished_renames({node: {"ready": True}})


@pytest.mark.long
async def test_an_interrupted_rename_shows_in_doctor_and_keeps_everything_working(
    tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr(owner_renames, "WORK_S", 0.0)
    async with site(tmp_path) as here, terminal(here, capsys) as shell:
        browser = await here.account("bob")
        await here.edit({"bob": user("bob"), "acme": group(bob="write")})
        await here.create("bob/notes", {"a": "1"}, tokens=tokens("bob/notes", "write"))
        bob = Api(here, token="bob-all")
        job = Api(here, token="bob/notes-write")
        exported = tmp_path / "access.json"
        locks = "/bob/notes.git/info/lfs/locks"
        lfs = {"Content-Type": "application/vnd.git-lfs+json"}
        for path, client in (("a", bob), ("b", job)):
            await client("POST", locks, json.dumps({"path": path}).encode(), 201, **lfs)
        exported.write_text((await shell.run("access export")).out)

        await shell.run("user rename bob rob", token="bob-all", code=1)
        assert "not a group" in (await shell.run("group rename bob rob", code=3)).err
        answer = await shell.rest("POST", "/-/owners/bob/rename", {"to": "rob"})
        assert not answer.body["finished"]
        (found,) = await asyncio.to_thread(diagnose, shell)
        assert found.state == "problem"
        assert found.commands == ("gitquorum user rename bob rob",)
        assert "write" in await browser.reads("/-/account")
        assert "renamed to rob" in (await shell.run(f"access import {exported} --yes", code=2)).err
        exported.write_text((await shell.run("access export")).out)
        await shell.run(f"access import {exported} --yes")

        result = json.loads((await shell.run("user rename bob rob --json")).out)
        assert result == {
            "account": "rob",
            "previous": "bob",
            "repositories_moved": 1,
            "changed": True,
        }
        assert not json.loads((await shell.run("user rename bob rob --json")).out)["changed"]
        assert await asyncio.to_thread(diagnose, shell) == []
        assert json.loads((await shell.run("group list --json")).out)[0]["members"] == {
            "rob": "write"
        }
        assert "renamed to rob" in (await shell.run("access log")).out

        assert (await bob.get("/whoami"))["name"] == "rob/all"
        assert (await job.get("/api/v3/repos/bob/notes"))["full_name"] == "rob/notes"
        assert (await bob.get("/api/v3/users/bob"))["login"] == "rob"
        assert [each["full_name"] for each in await bob.get("/api/v3/users/bob/repos")] == [
            "rob/notes"
        ]
        assert "rob/notes" in await browser.reads("/bob")
        assert [
            each["repo_id"] for each in (await bob.get("/repos?owner=bob"))["repositories"]
        ] == ["rob/notes"]
        for path, client in (("a", bob), ("b", job)):
            (ours,) = (await client("POST", f"{locks}/verify", b"{}", **lfs)).json["ours"]
            assert ours["path"] == path
            await client("POST", f"{locks}/{ours['id']}/unlock", b"{}", **lfs)


async def test_a_group_is_renamed_in_the_browser_and_through_githubs_admin_routes(tmp_path):
    async with site(tmp_path) as here:
        boss = await here.account("boss", admin=True)
        await here.edit({"acme": group()})
        await here.create("acme/web")
        api = Api(here, token=boss.token)
        team = (await api("POST", "/api/v3/orgs/acme/teams", {"name": "QA"}, 201)).json
        form = {"do": "rename", "to": "corp", "sure": "yes", "token": boss.token}
        answer = await boss.post("/-/admin/groups/acme", form)
        assert "Renamed." in await boss.reads(answer.headers["location"].partition("#")[0])
        await api("PATCH", "/api/v3/admin/users/corp", {"login": "firm"}, 404)
        await api("PATCH", "/api/v3/admin/organizations/corp", {"login": "Firm"}, 202)
        assert (await api.get("/api/v3/repos/acme/web"))["full_name"] == "firm/web"
        for path in (
            "/api/v3/orgs/firm/teams/qa",
            "/api/v3/orgs/acme/teams/qa",
            team["url"][team["url"].index("/api/") :],
        ):
            assert (await api.get(path))["organization"]["login"] == "firm"


@pytest.mark.parametrize("kind", ["user", "group"])
async def test_a_guest_learns_a_new_name_from_githubs_api_only_with_a_public_repository(
    tmp_path, kind
):
    async with site(tmp_path) as here:
        await here.edit({"zed": {"kind": kind}, "merger-2": {"kind": "user"}})
        await here.create("zed/plans", internal=True)
        await here.create("merger-2/docs", public=True)
        await here.service.owners.rename("zed", "merger", by=OPERATOR)
        guest = here.stranger()
        paths = [
            f"/api/v3/{each}/zed{rest}" for each in ("users", "orgs") for rest in ("", "/repos")
        ]
        for path in (*paths, "/api/v3/orgs/zed/teams", "/api/v3/repos/zed/plans"):
            answer = await guest.get(path, Accept="application/json")
            assert "merger" not in f"{answer.body} {answer.headers}", path
        await here.edit({"merger/plans": {"public": True}})
        for path in paths:
            assert b'"merger"' in (await guest.get(path, Accept="application/json")).body, path
