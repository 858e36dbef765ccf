"""``merge_methods`` and ``mergeable_state`` say what a merge then does."""

from node.records.pulls.commits import REBASED_MAX
from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.pulls import team, text


async def judged(t):
    shown = await t.bob.get("pulls/1")
    return shown["mergeable_state"], shown["merge_methods"]


async def test_an_approval_that_counts_only_for_a_squash_allows_only_that(tmp_path):
    async with team(tmp_path) as t:
        await t.propose("topic", "text", text(l5="ours"))
        assert await judged(t) == ("blocked", [])
        await t.review(1)
        assert await judged(t) == ("clean", ["merge", "squash", "rebase"])

        await t.write("topic", "text", "Unseen\n")
        await t.write("topic", "text", text(l5="ours"))
        assert await judged(t) == ("clean", ["squash"])
        assert "squash the pull request" in await t.refusal(1)
        await t.merge(1, "squash")


async def test_a_rule_without_approvals_allows_only_a_fast_forward(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(approvals=None)
        await t.propose("topic")
        await t.write("main", "other", "1\n")
        await t.bob("PUT", "pulls/1/update-branch", {}, 202)
        await t.protect(statuses=["ci"])
        await t.bob("POST", "statuses/topic", {"state": "success", "context": "ci"})
        # The branch is up to date, but a rebase would drop its merge commit.
        assert await judged(t) == ("behind", [])
        for method in ("merge", "squash", "rebase"):
            assert "only a fast-forward" in await t.refusal(1, method)

        await t.bob("PATCH", "git/refs/heads/topic", {"sha": await t.tip(), "force": True})
        head = await t.write("topic", "topic", "1\n")
        await t.bob("POST", "statuses/topic", {"state": "success", "context": "ci"})
        assert await judged(t) == ("clean", ["rebase"])
        for method in ("merge", "squash"):
            assert "only a fast-forward" in await t.refusal(1, method)
        assert (await t.merge(1, "rebase"))["sha"] == head


async def test_too_many_commits_can_be_rebased_only_by_a_fast_forward(tmp_path):
    async def offers_rebase():
        return "Rebase and merge" in (await visit(t, "bob", f"/{WEB}/pull/1")).html

    async with team(tmp_path) as t:
        await t.protect(approvals=None)
        empty = b"commit refs/heads/topic\ncommitter Ada <ada@example.org> 1 +0000\ndata 0\n"
        await t.site.commit(
            WEB, {"topic": "1\n"}, branch="topic", onto=await t.tip(), more=empty * REBASED_MAX
        )
        await t.open("topic")
        assert await judged(t) == ("clean", ["merge", "squash", "rebase"])
        assert await offers_rebase()

        await t.write("main", "other", "1\n")
        assert await judged(t) == ("clean", ["merge", "squash"])
        assert not await offers_rebase()
        assert f"at most {REBASED_MAX} commits" in await t.refusal(1, "rebase")
