"""What a proposal's pages offer to its author and to writers, and whom it waits for."""

import pytest

from tests.integration.api.web.pull_helpers import PULL, browser, events
from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.proposers import Proposer
from tests.support.pulls import ROLES, team, text

pytestmark = pytest.mark.usefixtures("unpaced_queries")

APPLY = "Apply suggestion"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        made.proposer = Proposer(made)
        await made.proposer.propose(path="text", content=text(l5="five"))
        yield made


async def awaited(t):
    pages = {name: await (await browser(t, name)).reads("/-/pulls") for name in ROLES}
    return {name for name, page in pages.items() if "Nothing waits for you" not in page}


async def test_a_reader_manages_their_proposal_on_its_page(t):
    page = await visit(t, "rita", PULL)
    assert "rita wants to merge rita:fix into main" in page.words
    page = await page.press("Edit")
    page.type("title", "A better title")
    page = await page.press("Save")
    page = await page.press("Close pull request")
    assert "branch" not in " ".join((await visit(t, "bob", PULL)).labels)
    page = await page.press("Reopen pull request")
    page = await page.press("Convert to draft")
    pull = await t.bob.get("pulls/1")
    assert (pull["title"], pull["state"], pull["draft"]) == ("A better title", "open", True)

    t.proposer.commit(onto=t.proposer.main)
    assert await t.proposer.push("refs/for/main/fix", "force-push") == ""
    assert (await events(page.visitor))[-1].startswith("rita force-pushed from")
    await t.site.edit({WEB: {"grants": {"dave": "read"}}})
    assert (await visit(t, "dave", f"{PULL}/edit")).status == 403
    for tab in ("files", "commits"):
        assert (await visit(t, "dave", f"{PULL}/{tab}")).status == 200


async def test_writers_apply_suggestions_only_if_the_author_allows_that(t):
    for line in (5, 6):
        body = {"body": "```suggestion\nnew\n```", "path": "text", "line": line}
        await t.carol("POST", "pulls/1/comments", body, 201)
    assert APPLY not in (await visit(t, "carol", PULL)).labels
    assert "Allow writers to push" not in (await visit(t, "ada", PULL)).labels

    page = await (await visit(t, "rita", PULL)).press(APPLY)
    page = await page.press("Allow writers to push")
    stale = await visit(t, "carol", PULL)
    page = await page.press("Stop writers from pushing")
    assert "rita has not allowed writers" in (await stale.press(APPLY)).words
    await page.press("Allow writers to push")
    await (await visit(t, "carol", PULL)).press(APPLY)
    assert (await t.bob.get("pulls/1"))["commits"] == 3
    await t.review(1)
    assert "carol has pushed" in await t.refusal(1)


async def test_a_proposal_waits_for_somebody_who_can_move_it_on(t):
    assert await awaited(t) == {"ada"}
    assert "rita has proposed it" in (await visit(t, "ada", PULL)).words
    await t.rita("PATCH", "pulls/1", {"draft": True})
    assert await awaited(t) == set()
    await t.rita("PATCH", "pulls/1", {"draft": False})
    await t.review(1, "REQUEST_CHANGES")
    assert await awaited(t) == {"rita"}
    await t.proposer.propose()
    assert await awaited(t) == {"carol"}
    await t.review(1)
    assert await awaited(t) == {"carol"}
    page = await visit(t, "carol", PULL)
    assert "its author cannot merge it" in page.words
    await page.press("Mark as done")
    assert await awaited(t) == {"ada"}
