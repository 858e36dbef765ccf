"""Names, numbers, commits and autolinks become links, as far as the reader may see them."""

import json
import re
from html import unescape

import pytest

from tests.integration.api.web.pull_helpers import PULL, browser
from tests.support.github import WEB
from tests.support.in_process.runtime import OPERATOR
from tests.support.in_process.terminal import terminal
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

SEARCH = f"/{WEB}/pulls?state=all&q="
JIRA = "https://jira.example/<num>"
INNER = "https://inner.example/<num>"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.site.edit({"acme": {"kind": "group"}, WEB: {"public": True}})
        yield made


async def links(visitor, path=PULL):
    """Returns the target of each reference by its text."""
    answer = await visitor.get(path)
    assert answer.status == 200
    html = answer.body.decode()
    assert "<!--ref" not in html
    found = re.findall(r'<a href="([^"]*)" rel="nofollow[^>]*>([^<]*)</a>', html)
    return {word: unescape(target) for target, word in found}


async def test_references_lead_only_to_what_exists_and_the_reader_may_see(t):
    tip = await t.tip()
    await t.branch("gone")
    removed = await t.write("gone", "secret", "1\n")
    await t.bob("DELETE", "git/refs/heads/gone")
    await t.branch("abcdef0")
    tree = (await t.bob.get(f"git/commits/{tip}"))["tree"]["sha"]
    ops = {"organization": "acme", "name": "Ops"}
    members = {"dave": "read"}
    await t.site.edit({"acme-ops": {"kind": "group", "team": ops, "members": members}})
    names = "@Carol @acme @acme/ops @nobody"
    text = f"{names} #1 #2 {tip[:7]} {removed} {removed[:8]} {tree} abcdef0 `@dave`"
    await t.propose("topic", body=text)
    await t.bob("POST", "issues/1/comments", {"body": "> @ada\n\n@rita"})
    message = {"message": f"Fix #1\n\n{text} @rita", "tree": tree, "parents": [tip]}
    commit = await t.bob.create("commits", **message)
    await t.bob("POST", "git/refs", {"ref": "refs/heads/more", "sha": commit})

    common = {"#1": PULL, tip[:7]: f"/{WEB}/commit/{tip}"}
    for_members = common | dict.fromkeys((removed, removed[:8]), f"/{WEB}/commit/{removed}")
    people = {"@Carol": f"{SEARCH}author:carol", "@rita": f"{SEARCH}author:rita"}
    member = await browser(t, "rita")
    # A name is a link only if it tells somebody. The group acme has no members.
    ops_link = {"@acme/ops": f"{SEARCH}review-requested:acme-ops"}
    assert await links(member) == for_members | people | ops_link
    assert await links(member, f"/{WEB}/commit/{commit}") == for_members
    for guest in (t.site.stranger(), await t.site.account("gus")):
        assert await links(guest, f"/{WEB}/commit/{commit}") == common
        assert await links(guest) == common | people | {
            "@acme": f"{SEARCH}author:acme",
            "@acme/ops": f"{SEARCH}author:acme/ops",
            "@nobody": f"{SEARCH}author:nobody",
        }
    assert "Add topic" in await member.reads(f"{SEARCH}author:bob")

    # A cached text gets the link to a later request, but none for the numbers of an import.
    await t.ada("PUT", "pulls/last_number", {"number": 2})
    await t.bob("POST", "issues/1/comments", {"body": "#3"})
    assert "#3" not in await links(member)
    await t.propose("later")
    assert {"#1", "#2", "#3"} & (await links(member)).keys() == {"#1", "#3"}


@pytest.mark.long
async def test_the_api_the_command_and_the_pages_set_the_same_autolinks(t, capsys):
    commit = await t.site.commit(WEB, {"a": "1"}, "JIRA-1\n\nIN-2", "named")
    await t.propose("topic", body="JIRA-1 IN-2")
    member = await browser(t, "rita")
    admin = await browser(t, "ada")
    assert await links(member) == {}

    wanted = {"key_prefix": "JIRA-", "url_template": JIRA, "is_alphanumeric": False}
    await t.bob("POST", "autolinks", wanted, 403)
    made = (await t.ada("POST", "autolinks", wanted, 201)).json
    assert made == wanted | {"id": made["id"]}
    assert await t.ada.get("autolinks") == [made]
    assert await t.ada.get(f"autolinks/{made['id']}") == made
    for wrong in ({}, {"key_prefix": "jira-"}, {"key_prefix": "A-", "url_template": "ftp://<num>"}):
        await t.ada("POST", "autolinks", wanted | wrong, 422)

    async with terminal(t.site, capsys) as shell:
        await shell.run(f"repo autolink acme IN- {INNER}", token=t.tokens["ada"], code=1)
        await shell.run("repo autolink acme IN- https://inner.example/", code=2)
        await shell.run("repo autolink acme IN-", code=2)
        await shell.run(f"repo autolink acme IN- {INNER}")
        await shell.run(f"repo autolink acme JIRA- {INNER}")
        listed = json.loads((await shell.run(f"repo autolink {WEB} --json")).out)
        assert listed == {"JIRA-": {"url": JIRA, "numeric": True}}
        assert f"autolink IN-: {INNER}" in (await shell.run("access log acme")).out

        own = {"JIRA-1": "https://jira.example/1"}
        for path in (PULL, f"/{WEB}/commit/{commit}"):
            assert await links(member, path) == own | {"IN-2": "https://inner.example/2"}
            assert await links(t.site.stranger(), path) == own
        await shell.run("repo autolink acme JIRA- --off")
        assert "no autolink" in (await shell.run("repo autolink acme JIRA- --off", code=3)).err

    settings = f"/{WEB}/settings"
    form = {"do": "autolink", "prefix": "JIRA-", "target": INNER}
    assert (await admin.post(settings, form)).status == 422
    assert (await admin.post(settings, {"do": "unautolink", "prefix": "JIRA-"})).status == 303
    assert (await admin.post(settings, form)).status == 303
    assert INNER in await admin.reads(settings)
    await t.ada("DELETE", f"autolinks/{made['id']}", status=404)

    # A transfer keeps the repository's autolinks, and leaves the owner's behind.
    await t.site.service.owners.rename("acme", "works", by=OPERATOR)
    assert (await links(member, "/works/web/pull/1")).keys() == {"JIRA-1", "IN-2"}
    await t.site.edit({"works": {"members": {"ada": "admin"}}})
    await t.ada("POST", "/repos/works/web/rename", {"to": "ada/web"})
    assert (await links(admin, "/ada/web/pull/1")).keys() == {"JIRA-1"}
    (kept,) = await t.ada.get("/api/v3/repos/ada/web/autolinks")
    await t.ada("DELETE", f"/api/v3/repos/ada/web/autolinks/{kept['id']}", status=204)
    assert await links(admin, "/ada/web/pull/1") == {}


@pytest.mark.long
async def test_the_pages_of_owners_set_their_autolinks(t):
    root = await t.site.account("root", admin=True)
    pages = {"root": "/-/account", "bob": "/-/admin/accounts/bob", "acme": "/-/admin/groups/acme"}
    for owner, path in pages.items():
        form = {"do": "autolink", "prefix": "IN-", "target": f"{INNER}/{owner}"}
        assert (await root.post(path, form)).status == 303
        assert f"{INNER}/{owner}" in await root.reads(path)
