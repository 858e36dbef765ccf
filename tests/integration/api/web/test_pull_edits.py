"""The forms of a pull request replace no unseen text, repeat none, and lead out of dead ends."""

import pytest

from node.records.pulls.stale import fingerprint
from tests.integration.api.web.pull_helpers import PULL, browser, comments
from tests.support.in_process.site import words
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.propose("topic")
        yield made


@pytest.mark.parametrize("kind", ["conversation", "review"])
async def test_an_edit_from_a_second_tab_does_not_replace_the_first_unseen(t, kind):
    carol = await browser(t, "carol")
    path = "issues/1/comments" if kind == "conversation" else "pulls/1/reviews"
    made = await t.carol(
        "POST", path, {"body": "Old"} | ({"event": "COMMENT"} if kind == "review" else {})
    )
    address = f"{PULL}/comments/{made.json['id']}"
    form = {"do": "save", "key": "1", "kind": kind, "shown-body": fingerprint("Old")}
    assert (await carol.post(address, form | {"body": "First tab"})).status == 303

    refused = await carol.post(address, form | {"body": "Second tab"})
    assert refused.status == 422
    assert "Saving again replaces it. First tab" in words(refused)
    assert b"Second tab</textarea>" in refused.body
    assert [each["body"] for each in await t.ada.get(path)] == ["First tab"]


async def test_a_review_and_a_reply_from_a_fresh_page_are_not_written_again(t):
    carol = await browser(t, "carol")
    fork = await t.tip()
    head = await t.tip("topic")
    line = {f"body:{fork}:{head}:RIGHT:1:topic": "Why?"}
    form = {"do": "review", "fork": fork, "head": head, "base": "main", "verdict": "approved"}
    for key, texts, status in (
        ("1", line, 303),
        ("1", line, 303),
        ("2", line, 409),
        ("3", {}, 303),
    ):
        assert (await carol.post(f"{PULL}/files", form | texts | {"key": key})).status == status
    assert len(await t.ada.get("pulls/1/reviews")) == 1

    (first,) = await t.ada.get("pulls/1/comments")
    reply = {"do": "thread", "reply": f"{first['id']}-{first['id']}"}
    reply[f"body-reply-{first['id']}"] = "Why?"
    for key, status in (("4", 303), ("5", 409)):
        assert (await carol.post(f"{PULL}/threads", reply | {"key": key})).status == status

    await t.bob("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]})
    await carol.post(f"{PULL}/files", form | {"key": "6"})
    assert len(await t.ada.get("pulls/1/reviews")) == 2
    assert await comments(t.ada) == []


async def test_a_pull_request_whose_base_was_deleted_is_reopened_with_another(t):
    bob = await browser(t, "bob")
    upper = await t.propose("upper", base="topic")
    address = PULL.replace("/1", f"/{upper}")
    await t.bob("PATCH", f"pulls/{upper}", {"state": "closed"})
    await t.bob("DELETE", "git/refs/heads/topic")
    assert "Reopen pull request with the base main" in await bob.reads(address)
    await bob.post(address, {"do": "reopen", "key": "1", "base": "main"})
    shown = await t.ada.get(f"pulls/{upper}")
    assert (shown["state"], shown["base"]["ref"]) == ("open", "main")


async def test_the_branch_of_an_open_pull_request_is_restored_only_at_the_head_that_was_shown(t):
    bob = await browser(t, "bob")
    head = await t.write("topic", "more", "2\n")
    await t.bob("DELETE", "git/refs/heads/topic")
    assert "Restore branch" in await bob.reads(PULL)
    form = {"do": "restore-branch", "key": "1", "head": head}
    assert (await bob.post(PULL, form | {"head": await t.tip()})).status == 409
    assert (await (await browser(t, "rita")).post(PULL, form)).status == 403
    for _ in range(2):
        assert (await bob.post(PULL, form)).status == 303
    assert await t.tip("topic") == head


async def test_nobody_is_asked_again_for_an_approval_that_cannot_count(t):
    await t.write("topic", "more", "2\n", by=t.carol)
    await t.review(1)
    await t.site.edit({"acme/web": {"protect": None}})
    await t.write("main", "more", "a conflict\n", by=t.ada)
    shown = await (await browser(t, "bob")).reads(PULL)
    assert "An approval will not count: carol has pushed" in shown
    assert "Ask again" not in shown
