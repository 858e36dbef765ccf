"""The merge box says what a request lacks, and acts only on what it has shown."""

import pytest

from node.common.ports.errors import Busy
from node.service.pulls.reads import PullReader
from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.pulls import team, text

PULL = f"/{WEB}/pull/1"
MERGE = "Merge pull request"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


@pytest.mark.long
async def test_the_box_leads_from_a_draft_to_a_deleted_branch(t):
    await t.protect(approvals=1, strict=True, statuses=["ci"])
    await t.propose("topic", draft=True)
    page = await visit(t, "bob", PULL)
    for says in ("still a draft", "1 approving review is required", "ci is missing"):
        assert says in page.words
    page = await page.press("Ready for review")
    page.type("reviewers", "@carol, nobody")
    page = await page.press("Request review")
    assert (page.status, page.fields["reviewers"]) == (422, "@carol, nobody")
    page.type("reviewers", "@carol, dave")
    page = await (await page.press("Request review")).press("Remove: dave")
    assert "carol is asked for a review" in page.words
    assert "dave" not in page.words

    await t.review(1, "REQUEST_CHANGES", by=t.dave)
    await t.review(1)
    await t.write("topic", "more", "1\n")
    page = await visit(t, "ada", PULL)
    assert page.words.count("the result has changed since carol approved") == 1
    assert "carol approved (does not count)" in page.words
    assert "Changes are requested by dave" in page.words
    assert (await page.press("Changes since this review")).status == 200
    page.type("body", "Dave is away.")
    page = await page.press("Dismiss review")
    assert "ada dismissed the review by dave" in page.words
    assert "carol approved, and is asked again" in (await page.press("Ask again: carol")).words

    await t.review(1)
    await t.propose("other")
    await t.bob("POST", "statuses/other", {"state": "success", "context": "ci"})
    await t.land(2)
    page = await visit(t, "bob", PULL)
    assert MERGE not in page.labels
    await page.press("Update branch")
    await t.bob("POST", "statuses/topic", {"state": "success", "context": "ci"})

    page = await visit(t, "bob", PULL)
    assert MERGE not in (await visit(t, "rita", PULL)).labels
    page.fields |= {"method": "squash", "title": "A subject", "body": "A body"}
    for _ in range(2):
        merged = await page.press(MERGE)
        assert "bob squashed this pull request into main" in merged.words
    assert (await t.bob.get("commits/main"))["commit"]["message"] == "A subject\n\nA body"
    for _ in range(2):
        assert "The branch topic was deleted" in (await merged.press("Delete branch")).words
    await t.bob("GET", "git/ref/heads/topic", status=404)


@pytest.mark.long
async def test_a_form_never_acts_on_another_head_or_base(t):
    await t.protect(approvals=0)
    await t.branch("stable")
    await t.propose("topic")
    await t.merge(await t.propose("other"))
    await t.write("stable", "fix", "1\n")
    tips = [await t.tip("main"), await t.tip("stable")]

    page = await visit(t, "dave", PULL)
    head = await t.write("topic", "unseen", "1\n")
    assert (await page.press("Update branch")).status == 422
    page.type("title", "My subject")
    page = await page.press(MERGE)
    assert (page.status, page.fields["title"]) == (409, "My subject")

    await t.bob("PATCH", "pulls/1", {"base": "stable", "draft": True})
    for label in ("Update branch", MERGE):
        refused = await page.press(label)
        assert "The base was changed to stable" in refused.words
    assert MERGE not in refused.labels
    assert refused.fields["title"] == "My subject"
    await t.bob("PATCH", "pulls/1", {"draft": False})
    unpinned = {"key": "1", "do": "merge", "method": "merge"}
    assert (await page.visitor.post(PULL, unpinned)).status == 409
    assert [await t.tip(each) for each in ("main", "stable", "topic")] == [*tips, head]

    page = await (await visit(t, "dave", PULL)).press(MERGE)
    await t.write("topic", "later", "1\n")
    refused = await page.press("Delete branch")
    assert "topic has changed since #1 was merged" in refused.words
    assert "Delete branch" not in refused.labels


@pytest.mark.long
async def test_the_box_shows_nothing_as_good_that_is_not(t, monkeypatch):
    await t.protect(approvals=1, approvers=["dave"], skip_review=["ada"])
    await t.propose("topic", "text", text(l5="ours"))
    await t.review(1)
    page = await visit(t, "bob", PULL)
    assert "does not count: the rule does not list carol" in page.words
    assert "Merge without approval" in (await visit(t, "ada", PULL)).labels

    await t.propose("other", "text", text(l5="theirs"))
    page = await (await visit(t, "ada", f"/{WEB}/pull/2")).press("Merge without approval")
    assert "the rule exempted ada" in page.words
    page = await visit(t, "bob", PULL)
    assert "git merge origin/main" in page.words
    assert "○ carol approved" in page.words
    assert not {MERGE, "Update branch"} & set(page.labels)

    async def busy(*_):
        raise Busy("no worker is free")

    monkeypatch.setattr(PullReader, "judged", busy)
    assert "too busy to check" in (await visit(t, "bob", PULL)).words


async def test_a_branch_that_is_protected_or_needed_is_not_offered_for_deletion(t):
    await t.protect(approvals=None, statuses=["ci"])
    await t.branch("stable")
    await t.propose("topic")
    await t.open("topic", "stable")
    await t.bob("POST", "statuses/topic", {"state": "success", "context": "ci"})
    page = await visit(t, "bob", PULL)
    assert page.fields["method"] == "rebase"
    assert "Delete branch" not in (await page.press(MERGE)).labels
    await t.bob("PATCH", "pulls/2", {"state": "closed"})
    assert "Delete branch" in (await visit(t, "bob", PULL)).labels
    await t.site.edit({WEB: {"protect": {"refs/heads/topic": {}}}})
    assert "Delete branch" not in (await visit(t, "bob", PULL)).labels
