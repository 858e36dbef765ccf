"""What helps to write: previews, the completion of names, templates, and reviewers."""

import json

import pytest

from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.pulls import team

PULL = f"/{WEB}/pull/1"
NEW = f"/{WEB}/pull/new/topic"

pytestmark = pytest.mark.usefixtures("unpaced_queries")


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


async def test_every_text_has_a_preview_that_writes_nothing(t):
    await t.propose("topic", body="Old")
    line = {"body": "Why?", "path": "topic", "line": 1}
    comment = (await t.carol("POST", "pulls/1/comments", line, 201)).json["id"]
    await t.review(1)
    await t.branch("next", "topic")
    before = await t.bob.get("pulls/1/comments")
    counts = {}
    for path in ("", "/files", "/edit", f"/comments/{comment}", f"/{WEB}/pull/new/next"):
        page = await visit(t, "carol", path if "/new/" in path else PULL + path)
        buttons = [each for each in page.controls if each["label"] == "Preview"]
        counts[path] = len(buttons)
        assert len(buttons) == page.html.partition("<template")[0].count("data-markdown")
        for index, button in enumerate(buttons):
            page.type(button["value"], "*New* <script>x</script> @bob")
            preview = await page.press("Preview", index)
            assert "<em>New</em> &lt;script&gt;" in preview.html
            assert ">@bob</a>" in preview.html
    assert list(counts.values()) == [3, 2, 1, 1, 1]
    assert await t.bob.get("pulls/1/comments") == before
    assert await t.bob.get("issues/1/comments") == []
    assert [each["body"] for each in await t.bob.get("pulls")] == ["Old"]


async def test_completion_offers_only_names_that_the_viewer_can_see_elsewhere(t):
    gus = await t.site.account("gus")
    await t.site.account("carl")
    groups = {"core": {"kind": "group", "members": {"dave": "read"}}, "cabal": {"kind": "group"}}
    await t.site.edit(groups | {WEB: {"public": True, "grants": {"core": "write"}}})
    await t.propose("topic")
    await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["core"]})
    await t.ada("POST", "issues/1/comments", {"body": "Hm."})
    visitors = {name: (await visit(t, name, PULL)).visitor for name in ("dave", "rita")}

    async def names(visitor, query):
        return json.loads((await visitor.get(f"/{WEB}/pull/names?{query}")).body)

    assert await names(visitors["dave"], "q=C") == ["carol", "core"]
    assert await names(visitors["dave"], "pull=1") == ["bob", "ada", "core", "carol", "rita"]
    assert await names(visitors["dave"], "pull=1&reviewers=1&q=b") == []
    assert await names(visitors["rita"], "pull=1") == ["bob", "ada", "core"]
    assert await names(gus, "pull=1") == ["bob", "ada"]
    for typed in ("", "carol", "%00", "%F4%8F%BF%BF"):
        assert await names(gus, f"q={typed}") == []
    assert await names(visitors["dave"], "q=%00") == []

    await t.site.edit({"ada": {"admin": True}})
    await t.ada("PATCH", "/api/v3/admin/users/carol", {"login": "zoe"})
    assert await names(visitors["dave"], "q=c") == ["core"]
    assert await names(visitors["dave"], "q=z") == ["zoe"]


async def test_reviewers_are_asked_in_the_write_that_opens_the_pull_request(t):
    await t.branch("topic")
    await t.write("topic", "new", "1\n")
    page = await visit(t, "bob", NEW)
    page.type("reviewers", "@Carol, nobody")
    page = await page.press("Create pull request")
    assert "only be requested from collaborators, not nobody" in page.words
    assert page.fields["reviewers"] == "@Carol, nobody"
    assert await t.bob.get("pulls") == []

    page.type("reviewers", "@Carol, dave ")
    await page.press("Create pull request")
    asked = (await t.bob.get("pulls/1"))["requested_reviewers"]
    assert [each["login"] for each in asked] == ["carol", "dave"]
    assert "bob" in (await visit(t, "carol", "/-/pulls")).words.partition("Opened by you")[0]


async def test_a_description_begins_with_the_default_branchs_template(t):
    await t.site.edit({WEB: {"protect": None}})
    own = {".github/pull_request_template.md": "Of the branch"}
    await t.site.commit(WEB, own, "Add it\n\nBecause.", branch="topic", onto=await t.tip())
    assert (await visit(t, "bob", NEW)).fields["body"] == "Because."

    template = "## Größe\n\n- [ ] Geprüft für die nächste Änderung"
    for encoding in ("utf-8-sig", "utf-16", "latin-1"):
        saved = template.replace("\n", "\r\n").encode(encoding)
        await t.site.commit(WEB, {"docs/PULL_REQUEST_TEMPLATE.md": saved})
        assert (await visit(t, "bob", NEW)).fields["body"] == f"{template}\n\nBecause."

    other = "---\nname: A fix\n---\n\nWhat broke?"
    await t.site.commit(WEB, {".gitea/PULL_REQUEST_TEMPLATE/a fix.md": other})
    page = await (await visit(t, "bob", NEW)).press("a fix.md")
    assert page.fields["body"] == "What broke?\n\nBecause."
    query = '{repository(owner: "acme", name: "web") {pullRequestTemplates {filename body}}}'
    answer = await t.rita("POST", "/api/graphql", {"query": query}, 200)
    assert answer.json["data"]["repository"]["pullRequestTemplates"] == [
        {"filename": "PULL_REQUEST_TEMPLATE.md", "body": template},
        {"filename": "a fix.md", "body": "What broke?"},
    ]
