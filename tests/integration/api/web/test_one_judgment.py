"""The merge box, the lists, the API and the evidence say the same about a pull request."""

import json

import pytest

from tests.support.github import WEB, Api
from tests.support.page_forms import visit
from tests.support.pulls import team, text

PULL = f"/{WEB}/pull/1"
LISTS = (f"/{WEB}/pulls?check=1", "/-/pulls?check=1")


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.propose("topic", "text", text(l5="ours"))
        yield made


async def graphql(api, field):
    query = f'{{repository(owner:"acme",name:"web"){{pullRequest(number:1){{{field}}}}}}}'
    answer = await api("POST", "/api/graphql", {"query": query})
    return answer.json["data"]["repository"]["pullRequest"][field]


async def merged_row(t):
    page = await t.ada.get(f"/repos/{WEB}/reviews")
    rows = (await t.ada.get(f"/repos/{WEB}/reviews?cursor={page['next']}"))["rows"]
    return rows[-1]


async def test_an_approver_whom_the_rule_does_not_list_counts_nowhere(t):
    await t.protect(approvals=1, approvers=["dave"])
    await t.review(1)
    for address in LISTS:
        assert "Approval does not count" in (await visit(t, "bob", address)).words
    assert "does not list carol among the approvers" in (await visit(t, "bob", PULL)).words
    assert await graphql(t.bob, "reviewDecision") == "REVIEW_REQUIRED"

    await t.review(1, by=t.dave)
    for address in LISTS:
        assert "✓ Approved" in (await visit(t, "bob", address)).words
    await t.merge(1)
    assert (await merged_row(t))["approvers"] == ["dave"]
    assert "carol approved (did not count)" in (await visit(t, "bob", PULL)).words


async def test_the_box_does_not_offer_to_ask_a_pusher_again(t):
    await t.review(1)
    await t.write("topic", "more", "1\n")
    assert "Ask again" in (await visit(t, "bob", PULL)).words
    await t.write("topic", "hers", "1\n", by=t.carol)
    assert "Ask again" not in (await visit(t, "bob", PULL)).words


async def test_no_list_calls_one_of_two_approvals_enough(t):
    await t.protect(approvals=2)
    await t.review(1)
    for address in LISTS:
        assert "More reviews required" in (await visit(t, "bob", address)).words


async def test_the_box_offers_only_the_method_for_which_an_approval_counts(t):
    await t.review(1)
    await t.write("topic", "text", "Unseen\n")
    await t.write("topic", "text", text(l5="ours"))
    for address in LISTS:
        assert "Approved for a squash" in (await visit(t, "bob", address)).words
    page = await visit(t, "bob", PULL)
    assert "only a squash can land" in page.words
    assert "Create a merge commit" not in page.words
    page.fields["method"] = "squash"
    assert "squashed this pull request" in (await page.press("Merge pull request")).words


@pytest.mark.parametrize("state", ["failure", "error", "pending"])
async def test_a_head_is_clean_only_if_its_statuses_have_passed(t, state):
    await t.review(1)
    await t.bob("POST", "statuses/topic", {"state": state, "context": "optional"})
    assert (await t.rita.get("pulls/1"))["mergeable_state"] == "unstable"
    assert await graphql(t.rita, "mergeStateStatus") == "UNSTABLE"
    page = await visit(t, "bob", PULL)
    assert "not all statuses have passed" in page.words
    assert "Ready to merge" not in page.words
    assert "Merge pull request" in page.labels

    await t.bob("POST", "statuses/topic", {"state": "success", "context": "optional"})
    assert (await t.rita.get("pulls/1"))["mergeable_state"] == "clean"


@pytest.mark.parametrize("guest", ["", "sam"])
async def test_a_guest_learns_neither_the_names_in_a_rule_nor_who_has_pushed(t, guest):
    t.tokens["sam"] = (await t.site.account("sam")).token
    await t.site.edit({"hidden": {"kind": "group", "members": {"dave": "read"}}})
    await t.site.edit({WEB: {"public": True}})
    await t.protect(approvals=1, approvers=["hidden"], statuses=["ci"], reporters=["hidden"])
    await t.write("topic", "more", "1\n", by=t.dave)
    await t.review(1, by=t.dave)
    await t.review(1)

    known = (await t.rita.get("pulls/1"))["unmet_requirements"]
    shown = (await Api(t.site, token=t.tokens.get(guest)).get("pulls/1"))["unmet_requirements"]
    assert [each["kind"] for each in shown] == [each["kind"] for each in known]
    words = (await visit(t, guest, PULL)).words
    for secret in ("hidden", "dave has pushed", "does not list carol"):
        assert secret in json.dumps(known)
        assert secret not in json.dumps(shown)
        assert secret not in words

    await t.protect(skip_review=["bob"], bypass=["bob"])
    await t.merge(1)
    assert "the rule exempted bob" in (await visit(t, "rita", PULL)).words
    assert "exempted" not in (await visit(t, guest, PULL)).words


async def test_only_a_role_shows_who_has_sent_a_transaction(t):
    await t.site.edit({WEB: {"public": True}})
    sam = Api(t.site, token=(await t.site.account("sam")).token)
    await t.write("topic", "more", "1\n", by=t.dave)
    history = await t.rita.get(f"/repos/{WEB}/reflog?ref=refs/heads/topic")
    txn = history["entries"][0]["transaction_id"]
    assert (await t.rita.get(f"/transactions/{txn}"))["actor"].startswith("dave/")
    await sam("GET", f"/transactions/{txn}", status=404)


async def test_a_reviewer_withdraws_an_approval_of_a_closed_request_in_the_box(t):
    await t.review(1)
    await t.bob("PATCH", "pulls/1", {"state": "closed"})
    assert "Withdraw review" not in (await visit(t, "dave", PULL)).labels
    page = await visit(t, "carol", PULL)
    page.type("body", "I was too quick.")
    assert "carol withdrew a review" in (await page.press("Withdraw review")).words


async def test_the_evidence_has_the_title_and_the_names_at_the_merge(t):
    await t.site.edit({"ada": {"admin": True}})
    await t.ada("PATCH", "/api/v3/admin/users/bob", {"login": "robert"})
    await t.land(1)
    await t.ada("PATCH", "/api/v3/admin/users/robert", {"login": "rob"})
    for title in ("Harmless", "Trivial"):
        await t.bob("PATCH", "pulls/1", {"title": title})
    row = await merged_row(t)
    assert (row["title"], row["author"], row["pushers"]) == ("Add topic", "robert", ["robert"])
