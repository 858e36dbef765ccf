"""The pull request's page, the lists and the count agree on whom a pull request is waiting for."""

import json
import re

import pytest

from node.protocol.model.names import RepositoryName
from node.service.metadata.statuses import of_commits
from node.service.workers.pool import Workers
from tests.support.github import WEB
from tests.support.merge_queue import Queue
from tests.support.page_forms import visit
from tests.support.pulls import team, text

pytestmark = pytest.mark.usefixtures("unpaced_queries")

PULL = f"/{WEB}/pull/1"
IDLE = "Nobody else is asked"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.propose("topic", "text", text(l5="ours"))
        yield made


async def why(t, name):
    """Returns why the pull request waits for this account, which every page must agree on."""
    page = await visit(t, name, PULL)
    said = re.search(r"Waiting for you: (.*?)(?: Mark as done|\. Request a review)", page.words)
    count = json.loads((await page.visitor.get("/-/pulls/count?now=1")).body)["count"]
    assert count == bool(said)
    listed = await page.open(page.visitor, f"/{WEB}/pulls")
    assert ("Waiting for you" in listed.words) == bool(said)
    assert ("<strong>1</strong>" in listed.html) == bool(said)
    waiting = (await page.open(page.visitor, "/-/pulls")).words.partition("Opened by you")[0]
    assert (said[1] if said else "Nothing waits for you") in waiting
    return said and said[1]


async def current(t):
    register = t.site.service.reads.peek(RepositoryName.parse(WEB))
    return register, (await t.site.service.pulls.reader.get(register, 1)).pull


async def test_only_a_push_that_changes_the_result_calls_an_approver_back(t):
    await t.review(1)
    assert await why(t, "bob") == "carol approved"
    approved = await t.tip("topic")
    await t.site.edit({WEB: {"protect": None}})
    await t.write("main", "other", "1\n")
    await t.bob("PUT", "pulls/1/update-branch", {})
    assert await why(t, "carol") is None
    assert await why(t, "bob") == "carol approved"

    updated = await t.tip("topic")
    changed = await t.write("topic", "text", text(l5="changed"))
    again = await t.write("topic", "text", text(l5="again"))
    assert await why(t, "carol") == "Changed since you approved"
    assert await why(t, "bob") is None
    attention = t.site.service.pulls.attention
    pushes = ((approved, updated), (updated, changed), (changed, again))
    called = [len(await attention.outdated_by(*await current(t), *push)) for push in pushes]
    assert called == [0, 1, 0]


async def test_a_failed_status_counts_while_a_rule_requires_it(t):
    for context in ("lint", "build", "test"):
        await t.ada("POST", "statuses/topic", {"state": "failure", "context": context})
    assert await why(t, "bob") == IDLE
    await t.protect(approvals=1, statuses=["Build", "test"])
    assert await why(t, "bob") == "A required status has failed"

    register, pull = await current(t)
    found = (await of_commits(t.site.service.metadata, register, [pull.head_oid]))[pull.head_oid]
    attention = t.site.service.pulls.attention
    first = [e.context for e in found if await attention.is_first_failure(register, pull, e)]
    assert first == ["build"]

    await (await visit(t, "bob", PULL)).press("Mark as done")
    assert await why(t, "bob") is None
    await t.write("topic", "more", "1\n")
    await t.ada("POST", "statuses/topic", {"state": "error", "context": "test"})
    assert await why(t, "bob") == "A required status has failed"
    await t.ada("POST", "statuses/topic", {"state": "success", "context": "test"})
    assert await why(t, "bob") == IDLE


async def test_a_reader_marks_as_done_only_what_the_page_has_shown(t):
    made = await t.bob("POST", "issues/1/comments", {"body": "@rita, and not `@dave`"})
    assert await why(t, "rita") == "bob mentioned you"
    assert await why(t, "dave") is None
    earlier = await visit(t, "rita", "/-/pulls")
    assert f'{PULL}#issuecomment-{made.json["id"]}"' in earlier.html

    await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["rita"]})
    assert "#1 has changed since you loaded the page" in (await earlier.press("Mark as done")).words
    assert "Waiting for rita: a review is requested" in (await visit(t, "bob", PULL)).words
    page = await (await visit(t, "rita", "/-/pulls")).press("Mark as done")
    assert "Nothing waits for you" in page.words
    assert (await t.bob.get("pulls/1"))["requested_reviewers"] == []

    again = await t.bob("POST", "issues/1/comments", {"body": "Please, @rita"})
    assert await why(t, "rita") == "bob mentioned you"
    await t.bob("DELETE", f"issues/comments/{again.json['id']}")
    assert await why(t, "rita") is None


async def test_a_mark_leaves_a_failure_that_the_page_has_not_shown(t):
    await t.protect(approvals=1, statuses=["build"])
    await t.carol("POST", "issues/1/comments", {"body": "Why?"})
    earlier = await visit(t, "bob", PULL)
    await t.ada("POST", "statuses/topic", {"state": "failure", "context": "build"})
    assert "#1 has changed since you loaded the page" in (await earlier.press("Mark as done")).words
    assert await why(t, "bob") == "A required status has failed"


async def test_marks_disturb_no_other_marks_and_write_only_if_they_end_something(t):
    await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol", "dave"]})
    pages = [await visit(t, "carol", PULL), await visit(t, "dave", "/-/pulls")]
    second_tab = await visit(t, "dave", PULL)
    for page in pages:
        await page.press("Mark as done")
    assert [await why(t, name) for name in ("carol", "dave")] == [None, None]

    _, before = await current(t)
    assert "Not done" not in (await second_tab.press("Mark as done")).words
    assert (await current(t))[1] == before


async def test_a_request_to_a_group_waits_for_its_members_until_one_reviews(t):
    await t.site.edit({"leads": {"kind": "group", "members": {"carol": "read", "dave": "read"}}})
    await t.bob("POST", "pulls/1/requested_reviewers", {"team_reviewers": ["leads"]})
    assert await why(t, "dave") == "A review by leads is requested"
    assert "Waiting for leads Review requested" in (await visit(t, "bob", "/-/pulls")).words
    await t.review(1)
    assert await why(t, "dave") is None


async def test_the_author_is_waited_for_if_nobody_else_is(t):
    assert await why(t, "bob") == IDLE
    assert "Mark as done" not in (await visit(t, "bob", PULL)).labels
    await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]})
    assert await why(t, "bob") is None
    await t.site.edit({WEB: {"grants": {"carol": None}, "public": False}})
    assert await why(t, "bob") == IDLE

    await t.bob("PATCH", "pulls/1", {"draft": True})
    assert await why(t, "bob") is None
    assert "Waiting for bob: it is a draft" in (await visit(t, "bob", PULL)).words
    await t.site.edit({WEB: {"public": True}})
    assert "Waiting for bob" not in (await visit(t, None, PULL)).words


async def test_an_automatic_merge_waits_for_ci_and_then_for_whoever_can_get_it_a_review(t):
    await t.protect(approvals=1, statuses=["ci"])
    queue = Queue(t)
    await queue.ask(1)
    assert await why(t, "bob") is None
    assert "Waiting for CI" in (await visit(t, "bob", "/-/pulls")).words
    await queue.report(await t.tip("topic"))
    assert await why(t, "bob") == IDLE


async def test_the_admins_are_waited_for_if_the_author_can_no_longer_write(t):
    await t.review(1)
    assert await why(t, "ada") is None
    await t.site.edit({WEB: {"grants": {"bob": "read"}}})
    assert await why(t, "ada") == "Its author can no longer write here"
    assert await why(t, "dave") is None


async def test_a_group_stays_asked_after_a_comment_and_after_the_approval_of_a_pusher(t):
    await t.site.edit({"leads": {"kind": "group", "members": {"carol": "read", "dave": "read"}}})
    await t.bob("POST", "pulls/1/requested_reviewers", {"team_reviewers": ["leads"]})
    await t.review(1, "COMMENT")
    await t.write("topic", "more", "1\n", by=t.carol)
    await t.review(1)
    assert await why(t, "dave") == "A review by leads is requested"


async def test_the_count_forgets_what_its_account_may_no_longer_read_or_change(t):
    await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]})
    visitor = (await visit(t, "carol", "/-/pulls")).visitor
    for record, count in (
        ({"grants": {"carol": None}}, 0),
        ({"grants": {"carol": "read"}}, 1),
        ({"archived": True}, 0),
    ):
        await t.site.edit({WEB: record})
        assert b"<strong>1</strong>" not in (await visitor.get("/")).body
        assert json.loads((await visitor.get("/-/pulls/count")).body)["count"] == count
    assert (await t.site.stranger().get("/-/pulls/count")).status == 401


async def test_no_page_waits_for_the_count_and_no_list_for_git(t, monkeypatch):
    await t.review(1)
    await t.write("topic", "more", "1\n")
    visitor = (await visit(t, "bob", "/")).visitor

    with monkeypatch.context() as broken:
        broken.setattr(Workers, "run", None)
        broken.setattr(t.site.service.pulls.inbox, "_ask", None)
        page = await visit(t, "bob", f"/{WEB}/pulls")
    assert "Approval not checked" in page.words
    checked = (await page.press("Check them")).words
    assert "Waiting for carol ! Approval does not count" in checked

    monkeypatch.setattr(Workers, "run", None)
    again = await page.open(visitor, f"/{WEB}/pulls")
    assert "Waiting for carol ! Approval does not count" in again.words
    assert "Check them" not in again.labels
