"""Whoever must act is told: after a mention, a decline, or a new base."""

import pytest

from node.records.pulls.mentions import MENTIONS_MAX
from node.service.pulls.attention import mentions
from tests.integration.service.delivery.post import mailing, say, shorten_pauses
from tests.support.github import WEB
from tests.support.in_process.runtime import A, B, C
from tests.support.merge_queue import Queue
from tests.support.page_forms import visit
from tests.support.proposers import Proposer
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("unpaced_queries")]

PULL = f"/{WEB}/pull/1"
OPS = {"kind": "group", "members": dict.fromkeys(("bob", "carol", "dave", "eve"), "read")}
"""Eve may not read the repository."""


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch):
    shorten_pauses(monkeypatch)


async def list_of(t, name):
    return (await visit(t, name, "/-/pulls")).words.partition("Opened by you")[0]


async def test_a_group_that_is_mentioned_is_told_until_a_member_answers(tmp_path):
    async with mailing(tmp_path) as (t, post):
        outsiders = {"kind": "group", "members": {"eve": "read"}}
        await t.site.edit({"ops": OPS, "outsiders": outsiders, WEB: {"public": True}})
        await t.propose("topic")
        await say(t.bob, "@outsiders")
        assert await post.news() == {}

        await t.site.edit({WEB: {"public": False}})
        await say(t.bob, "@acme/ops, can this go out?")
        told = [f"bob commented on {WEB}#1."]
        assert await post.news() == {"carol": told, "dave": told}
        assert "bob mentioned ops" in await list_of(t, "carol")
        assert "Nothing waits for you" in await list_of(t, "bob")

        await (await visit(t, "carol", PULL)).press("Mark as done")
        assert "Nothing waits for you" in await list_of(t, "carol")
        assert "bob mentioned ops" in await list_of(t, "dave")
        await say(t.carol, "It can.")
        assert "Nothing waits for you" in await list_of(t, "dave")


async def test_an_edit_tells_only_those_whom_it_adds(tmp_path):
    async with mailing(tmp_path) as (t, post):
        await t.propose("topic", body="For @carol")
        comment = await say(t.bob, "@carol")
        review = await t.review(1, "COMMENT")
        await post.news()

        await t.bob("PATCH", "pulls/1", {"body": "For @carol and @dave"})
        await t.bob("PATCH", comment, {"body": "@carol @rita"})
        await t.bob("PATCH", comment, {"body": "@carol and @rita"})
        await t.carol("PUT", f"pulls/1/reviews/{review['id']}", {"body": "Ask @ada."})
        told = f"edited a text of {WEB}#1, and mentioned you."
        assert await post.news() == {
            "ada": [f"carol {told}"],
            "dave": [f"bob {told}"],
            "rita": [f"bob {told}"],
        }


async def test_a_text_whose_mentions_exceed_a_limit_is_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(mentions, "HOURLY_MAX", 3)
    monkeypatch.setattr(mentions, "HOUR_MS", 10**15)
    async with mailing(tmp_path) as (t, post):

        async def refusal(by, text):
            return (await by("POST", "issues/1/comments", {"body": text}, 422)).json["message"]

        await t.propose("topic")
        strangers = " ".join(f"@stranger{number}" for number in range(MENTIONS_MAX))
        assert "@dave would not be told" in await refusal(t.carol, f"{strangers} @dave")
        await say(t.carol, f"@ada @bob @dave {strangers}")
        assert "have mentioned 2" in await refusal(t.carol, "@dave @rita")
        await say(t.carol, "@bob @rita")
        assert (await post.news()).keys() == {"ada", "bob", "dave", "rita"}

        # A guest cannot tell from a refusal which accounts exist.
        await t.site.edit({WEB: {"public": True}})
        t.tokens["gus"] = (await t.site.account("gus")).token
        guest = t.at(next(iter(t.site.apps)), "gus")
        real = await refusal(guest, "@ada @carol @dave @rita")
        assert real == await refusal(guest, "@one @two @three @four")


async def test_the_author_is_told_of_a_decline_by_an_account_or_a_whole_group(tmp_path):
    async with mailing(tmp_path) as (t, post):
        members = dict.fromkeys(("bob", "carol", "dave"), "read")
        await t.site.edit({"leads": {"kind": "group", "members": members}})
        await t.propose("topic")
        asked = {"reviewers": ["ada"], "team_reviewers": ["leads"]}
        await t.bob("POST", "pulls/1/requested_reviewers", asked, 201)
        await post.news()
        for name in ("ada", "carol", "dave"):
            await (await visit(t, name, PULL)).press("Mark as done")
        declined = [f"{name} declined to review {WEB}#1." for name in ("ada", "dave")]
        assert await post.news() == {"bob": declined}
        assert "Nobody else is asked" in await list_of(t, "bob")


@pytest.mark.parametrize("verdict", ["APPROVE", "REQUEST_CHANGES"])
async def test_the_author_is_told_that_a_reviewer_will_not_review_again(tmp_path, verdict):
    async with mailing(tmp_path) as (t, post):
        await t.review(await t.propose("topic"), verdict)
        await t.write("topic", "more", "1\n")
        await say(t.bob, "@dave")
        await post.news()
        for name in ("dave", "carol"):
            await (await visit(t, name, PULL)).press("Mark as done")
        assert await post.news() == {"bob": [f"carol declined to review {WEB}#1."]}


async def test_a_mail_that_is_refused_names_its_account(tmp_path):
    async with mailing(tmp_path) as (t, post):
        await t.propose("topic")
        post.sink.refusals["dave@example.org"] = "550 Unrouteable address"
        await say(t.bob, "@dave")
        await until(post.senders[0].mail_trouble)
        assert "for the account dave" in t.site.service.status.state().mail_problem


async def test_the_author_is_told_of_a_conflict_while_an_automatic_merge_waits(tmp_path):
    async with mailing(tmp_path) as (t, post):
        await t.propose("ours", "text", "ours\n")
        await t.propose("theirs", "text", "theirs\n")
        queue = Queue(t)
        await queue.ask(1)
        await t.land(2)
        await queue.ended(1)
        ended = f"The automatic merge of {WEB}#1 has ended, because the branch conflicted"
        assert f"{ended} with the base." in (await post.news())["bob"]


@pytest.mark.parametrize("how", ["deleted", "edited"])
async def test_a_reviewer_is_told_that_a_new_base_has_voided_the_approval(tmp_path, how):
    async with mailing(tmp_path) as (t, post):
        await t.propose("lower")
        await t.propose("upper", base="lower")
        await t.review(2)
        await t.land(1)
        await post.news()
        if how == "deleted":
            await t.carol("DELETE", "git/refs/heads/lower")
        else:
            await t.bob("PATCH", "pulls/2", {"base": "main"})
        voided = f"The base of {WEB}#2 is now main, so your approval no longer counts."
        assert await post.news() == {"carol": [voided]}
        assert "Nothing waits for you" in await list_of(t, "bob")

        await (await visit(t, "carol", f"/{WEB}/pull/2")).press("Mark as done")
        assert "carol declined to review it" in await list_of(t, "bob")


@pytest.mark.parametrize(("by", "verb"), [("carol", "withdrew"), ("ada", "dismissed")])
async def test_the_author_learns_whether_a_review_was_withdrawn_or_dismissed(tmp_path, by, verb):
    async with mailing(tmp_path) as (t, post):
        review = await t.review(await t.propose("topic"))
        await post.news()
        await getattr(t, by)("PUT", f"pulls/1/reviews/{review['id']}/dismissals", {"message": "No"})
        assert (await post.news())["bob"] == [f"{by} {verb} a review of {WEB}#1."]
        assert f"{by} {verb} a review" in await list_of(t, "bob")


async def test_the_admins_are_told_once_when_a_pull_request_begins_to_wait_for_them(tmp_path):
    async def news():
        for box in post.cluster.boxes.values():
            await box.service.access.try_refresh()
            await box.service.pulls.abandoned.job.run_until_idle()
        return await post.news()

    told = f"{WEB}#1 waits for you, because bob can no longer write there."
    told += " Request a review, merge it, or close it."
    async with mailing(tmp_path, (A, B, C)) as (t, post):
        await t.propose("topic")
        assert await news() == {}
        await t.site.edit({"bob": {"disabled": True}})
        assert await news() == {"ada": [told]}
        assert await news() == {}

        await t.ada("POST", "pulls/1/requested_reviewers", {"reviewers": ["carol"]}, 201)
        assert (await news()).keys() == {"carol"}
        await t.review(1)
        assert await news() == {"ada": [told]}


@pytest.mark.long
async def test_the_admins_and_the_reviewers_of_a_proposal_are_told(tmp_path):
    async with mailing(tmp_path) as (t, post):
        p = Proposer(t)
        await p.propose(message="Fix a typo\n\nFor @dave")
        await t.site.service.pulls.abandoned.job.run_until_idle()
        assert await post.news() == {"dave": [f"rita opened {WEB}#1, and mentioned you."]}
        await p.propose("other", onto=p.main, path="other")
        await t.site.service.pulls.abandoned.job.run_until_idle()
        (told,) = (await post.news())["ada"]
        assert told.startswith(f"rita has proposed {WEB}#2")

        await t.review(2)
        head = await p.propose("other")
        assert await post.news() == {
            "rita": [f"carol approved {WEB}#2."],
            "carol": [f"rita pushed {head[:7]} to {WEB}#2, so your approval no longer counts."],
        }


async def test_a_new_repository_does_not_make_a_node_read_all_open_pull_requests(
    tmp_path, monkeypatch
):
    async def counted(name):
        examined.append(name.key)
        return await examine(name)

    examined = []
    async with mailing(tmp_path) as (t, _):
        await t.propose("topic")
        abandoned = t.site.service.pulls.abandoned
        await abandoned.job.run_until_idle()
        examine = abandoned._examine
        monkeypatch.setattr(abandoned, "_examine", counted)
        await t.site.create("acme/other")
        await abandoned.job.run_until_idle()
        assert examined == []
        await t.site.edit({WEB: {"grants": {"bob": "read"}}})
        await abandoned.job.run_until_idle()
        assert examined == [WEB]
