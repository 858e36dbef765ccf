"""After an import, the numbers of pull requests continue above the source's."""

import pytest

from tests.support.fakes.source_host import migration
from tests.support.in_process.git_node import git

pytestmark = pytest.mark.slow


async def last_number(move, name):
    path = f"/api/v3/repos/acme/{name}/pulls/last_number"
    answer = await move.shell.rest("PUT", path, {"number": 0})
    assert answer.ok, answer.body
    return answer.body["number"]


async def test_numbers_continue_above_the_issues_and_requests_of_the_source(
    tmp_path, capsys, monkeypatch
):
    async with migration(tmp_path, capsys, monkeypatch) as move:
        source = tmp_path / "sources" / "web.git"
        move.add("web", has_pull_requests=False)
        git("update-ref", "refs/pull/12/head", "HEAD", cwd=source)
        move.answer("web", "/issues", [{"number": 40}, {"number": 41}])
        move.add("old", archived=True)
        move.answer("old", "/issues", [{"number": 3}])
        move.add("silent")
        move.answer("silent", "/issues", {"message": "no scope"}, 403)

        await move.shell.run(f"repo import {source} acme/single")
        assert await last_number(move, "single") == 12
        await move.run()
        assert await last_number(move, "web") == 41
        assert "left out: refs/pull/*" in " ".join(move.found["web"]["notes"])
        assert "may reuse" in " ".join(move.found["silent"]["notes"])

        git("update-ref", "refs/pull/50/head", "HEAD", cwd=source)
        await move.run("--update")
        assert await last_number(move, "web") == 50
        assert "may reuse" not in " ".join(move.found["old"]["notes"])
        reopened = await move.shell.rest("PATCH", "/access", {"acme/old": {"archived": False}})
        assert reopened.ok, reopened.body
        assert await last_number(move, "old") == 3

        root = "/api/v3/repos/acme/web"
        tip = (await move.shell.rest("GET", f"{root}/git/ref/heads/main")).body["object"]["sha"]
        await move.shell.rest("POST", f"{root}/git/refs", {"ref": "refs/heads/topic", "sha": tip})
        file = {"message": "Work", "content": "eA==", "branch": "topic"}
        await move.shell.rest("PUT", f"{root}/contents/new", file)
        proposal = {"title": "New", "head": "topic", "base": "main"}
        assert (await move.shell.rest("POST", f"{root}/pulls", proposal)).body["number"] == 51
        assert len((await move.shell.rest("GET", f"{root}/pulls?state=all")).body) == 1
