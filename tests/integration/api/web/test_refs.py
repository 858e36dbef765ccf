"""Branches and tags are created and deleted in the web UI."""

import asyncio

import pytest

from node.service.records.access_edits import TokenRequest
from tests.support.github import WEB
from tests.support.in_process.site import OPERATOR
from tests.support.page_forms import visit
from tests.support.proposers import Proposer
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

REFS = f"/{WEB}/refs"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


async def refs(t):
    return {each["ref"]: each["object"]["sha"] for each in await t.ada.get("git/refs")}


async def buttons(t, name):
    labels = (await visit(t, name, REFS)).labels
    return sorted(each for each in labels if each.startswith(("New branch", "New tag", "Delete")))


async def test_a_branch_is_created_once_and_deleted_once_and_restored(t):
    main = await t.tip()
    form = await (await visit(t, "bob", REFS)).press("New branch")
    form.type("name", "fix/#ü")
    created = await asyncio.gather(form.press("Create branch"), form.press("Create branch"))
    assert [each.status for each in created] == [200, 200]
    assert (await refs(t))["refs/heads/fix/#ü"] == main

    question = await (await visit(t, "bob", REFS)).press("Delete fix/#ü")
    assert f"It points to {main[:7]}" in question.words
    assert "main has all of its commits" in question.words
    gone = await question.press("Delete branch")
    assert "The branch fix/#ü is deleted" in gone.words
    await form.press("Create branch")
    assert "refs/heads/fix/#ü" not in await refs(t)

    await (await gone.press("Restore the branch")).press("Restore")
    assert "Delete the branch" in (await question.press("Delete branch")).words
    assert (await refs(t))["refs/heads/fix/#ü"] == main


async def test_a_deletion_does_not_take_a_push_that_its_page_has_not_shown(t):
    await t.propose("topic")
    question = await visit(t, "carol", f"{REFS}/delete/heads/topic")
    assert "commits that main lacks" in question.words
    assert "1 open pull request: #1" in question.words
    later = await t.write("topic", "more", "2\n")
    again = await question.press("Delete branch")
    assert "it has changed since you were asked" in again.words
    assert later[:7] in again.words
    assert await t.tip("topic") == later
    assert "is deleted" in (await again.press("Delete branch")).words


@pytest.mark.parametrize(
    ("name", "start", "says"),
    [
        ("main", "main", "exists already"),
        ("a b", "main", "refuses this ref name"),
        ("HEAD", "main", "cannot be HEAD"),
        ("main/sub", "main", "refs/heads/main"),
        ("new", "absent", "no branch, tag or commit absent"),
        ("new", "1" * 40, "no branch, tag or commit"),
        ("release/1", "main", "push needs admin"),
    ],
)
async def test_a_refused_form_keeps_what_was_typed(t, name, start, says):
    await t.site.edit({WEB: {"protect": {"refs/heads/release/*": {"push": ["admin"]}}}})
    form = await visit(t, "bob", f"{REFS}/new/branch")
    form.type("name", name)
    form.type("from", start)
    refused = await form.press("Create branch")
    assert says in refused.words
    assert (refused.fields["name"], refused.fields["from"]) == (name, start)
    assert list(await refs(t)) == ["refs/heads/main"]


async def test_a_link_makes_no_writer_publish_the_commit_of_a_proposal(t):
    commit = await Proposer(t).propose()
    links = (
        (f"{REFS}/new/branch?from={commit}", "Create branch"),
        (f"{REFS}/new/tag?from={commit[:7]}", "Create tag"),
        (f"/{WEB}/releases/new?target={commit}", "Publish release"),
    )
    for link, button in links:
        form = await visit(t, "bob", link)
        form.type("name", "v1")
        form.files = None if form.files is None else {"": b""}
        assert "is on no branch or tag" in (await form.press(button)).words
    copy = await visit(t, "bob", f"/{WEB}/pull/of/{commit}/copy?base=main")
    assert "is on no branch or tag" in copy.words
    assert list(await refs(t)) == ["refs/heads/main"]


async def test_only_buttons_that_work_are_shown(t):
    await t.branch("topic")
    await t.branch("bot/1")
    form = await visit(t, "bob", f"{REFS}/new/tag")
    form.type("name", "v1")
    await form.press("Create tag")
    of_writers = ["Delete bot/1", "Delete topic", "New branch", "New tag"]
    assert await buttons(t, "bob") == of_writers
    assert await buttons(t, "ada") == sorted([*of_writers, "Delete v1"])
    assert await buttons(t, "rita") == []
    assert "force needs admin" in (await visit(t, "bob", f"{REFS}/delete/tags/v1")).words
    assert "the default branch" in (await visit(t, "ada", f"{REFS}/delete/heads/main")).words

    asked = TokenRequest("bob", "bot", "write", None, False, refs=("refs/heads/bot/*",))
    t.tokens["bot"] = (await t.site.service.edits.create_token(OPERATOR, asked)).secret
    assert await buttons(t, "bot") == ["Delete bot/1", "New branch"]
    await t.site.edit({WEB: {"archived": True}})
    assert await buttons(t, "ada") == []


async def test_deleting_the_tag_of_a_release_says_what_that_means(t):
    await t.bob("POST", "releases", {"tag_name": "v1"})
    question = await visit(t, "ada", f"{REFS}/delete/tags/v1")
    assert "Its release becomes a draft" in question.words
    assert "The tag v1 is deleted" in (await question.press("Delete tag")).words
