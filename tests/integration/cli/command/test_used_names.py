"""A used name is given away only with consent, through every interface (N10)."""

import re
from html import unescape

import pytest

from tests.support.github import Api
from tests.support.in_process.site import site, words
from tests.support.in_process.terminal import terminal

pytestmark = pytest.mark.usefixtures("unpaced_queries")

FORMER = "acme/web"
RENAMED = "acme/internal"
DELETED = "acme/gone"
OTHER = "acme/other"
FILES = {"secret": "private"}


async def prepare(web, shell):
    """Leaves a former name, a deleted repository's name, and an owner without a record."""
    await shell.run("group add acme")
    for name in (FORMER, DELETED, OTHER, "acme/trashed"):
        await web.create(name, FILES)
    await shell.run("repo create legacy/app")
    await shell.run(f"repo rename {FORMER} {RENAMED}")
    await shell.run(f"repo delete {DELETED} --yes")
    await shell.run("repo delete acme/trashed --yes")


def holder(web, name):
    return web.service.access.state.lists.holder(name)


def hidden_fields(page):
    found = re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page.body.decode())
    return {name: unescape(value) for name, value in found}


@pytest.mark.parametrize("name", [FORMER, DELETED])
async def test_no_command_or_request_takes_a_used_name_unasked(tmp_path, capsys, name):
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        await prepare(web, shell)
        lines = (
            f"repo create {name}",
            f"repo create {name.title()}",
            f"repo fork {OTHER} {name}",
            f"repo rename {OTHER} {name}",
            f"repo rename legacy/app {name}",
            f"repo undelete acme/trashed --as {name}",
            f"repo import {shell.remote(OTHER)} {name}",
        )
        for line in lines:
            refusal = (await shell.run(line, code=2)).err
            assert "old clones would push their history" in refusal
            assert RENAMED not in refusal

        answer = await shell.rest("POST", "/repos", {"repo_id": name})
        assert answer.problem["type"] == "/problems/name-used"
        api = Api(web, token=shell.token)
        short = name.partition("/")[2]
        await api("POST", "/api/v3/orgs/acme/repos", {"name": short}, status=422)
        await api("PATCH", f"/api/v3/repos/{OTHER}", {"name": short}, status=422)
        fork = {"organization": "acme", "name": short}
        await api("POST", f"/api/v3/repos/{OTHER}/forks", fork, status=422)
        assert holder(web, name) is None

        await shell.run(f"repo create {name} --yes")
        assert holder(web, name)


async def test_consent_gives_the_name_away(tmp_path, capsys):
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        await prepare(web, shell)
        await shell.run(f"repo undelete acme/trashed --as {FORMER} --yes")
        assert holder(web, FORMER) == "acme/trashed"
        await shell.run(f"repo rename {OTHER} {DELETED} --yes")
        assert holder(web, DELETED) == OTHER
        await shell.run(f"repo fork {RENAMED} {OTHER} --yes")
        assert holder(web, OTHER)
        api = Api(web, token=shell.token)
        await api("POST", "/api/v3/orgs/acme/repos?reuse_name=true", {"name": "trashed"})
        assert holder(web, "acme/trashed")


async def test_a_name_that_exposes_nothing_needs_no_consent(tmp_path, capsys):
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        await prepare(web, shell)
        await shell.run(f"repo rename {RENAMED} {FORMER}")
        await shell.run(f"repo undelete {DELETED}")
        await shell.run("repo delete legacy/app --yes")  # it was never used
        await shell.run("repo create legacy/app")
        await shell.run(f"repo delete {OTHER} --permanent --yes")

        await shell.run("user add eve --admin")
        eve = await web.account("eve", admin=True)
        await shell.run(f"repo create {OTHER}", token=eve.token, code=2)
        await shell.run(f"repo create {OTHER}")


async def test_a_wiki_takes_no_used_name_unasked(tmp_path, capsys):
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        for name in ("acme/app", "acme/app.wiki", "acme/new.wiki"):
            await shell.run(f"repo create {name}")
        await shell.run("repo rename acme/new.wiki acme/notes")
        refusal = await shell.run("repo rename acme/app acme/new", code=2)
        assert "acme/new.wiki still leads" in refusal.err


async def test_an_owner_takes_no_used_name_unasked(tmp_path, capsys):
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        await prepare(web, shell)
        for kind in ("user", "group"):
            assert "legacy/app" in (await shell.run(f"{kind} add legacy", code=2)).err
        answer = await shell.rest("PATCH", "/access", {"legacy": {"kind": "user"}})
        assert answer.problem["type"] == "/problems/name-used"

        await shell.run("repo rename legacy/app acme/app --yes")
        for line in ("user add legacy", "group rename acme legacy"):
            assert "transferred repository" in (await shell.run(line, code=2)).err
        assert web.service.access.state.record("legacy") is None
        await shell.run("user add legacy --yes")
        assert web.service.access.state.user("legacy")


async def test_a_renamed_owner_moves_no_repository_to_a_used_name_unasked(tmp_path, capsys):
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        await prepare(web, shell)
        await shell.run("group rename acme corp")
        await shell.run("repo create corp/gone", code=2)
        await shell.run("repo create corp/web")  # acme/web still leads to the renamed repository

        await shell.run("group rename corp acme", code=2)
        assert holder(web, FORMER) is None
        await shell.run("group rename corp acme --yes")
        assert holder(web, FORMER) == "corp/web"


async def test_a_page_asks_before_it_gives_a_used_name_away(tmp_path, capsys):
    async with site(tmp_path) as web, terminal(web, capsys) as shell:
        await prepare(web, shell)
        ada = await web.account("ada", admin=True)
        new = {"owner": "acme", "name": "web", "branch": "main", "key": "a" * 32}
        forms = (
            ("/-/new", new, "still leads to a renamed repository"),
            (f"/{OTHER}/settings", {"do": "rename", "name": DELETED}, "belonged to a deleted"),
            ("/-/trash", {"id": "acme/trashed", "name": OTHER}, "still leads to a renamed"),
            ("/-/admin/groups", {"do": "add", "name": "legacy"}, "already owns repositories"),
        )
        for path, fields, reason in forms:
            question = await ada.post(path, fields)
            assert reason in words(question)
            answer = await ada.post(path, hidden_fields(question) | {"token": ada.token})
            assert answer.status == 303, words(answer)
        assert holder(web, OTHER) == "acme/trashed"
