"""No advice asks people to wait for somebody who has left."""

from node.service.pulls.approvals import pushers
from tests.support.github import WEB
from tests.support.page_forms import visit
from tests.support.pulls import team


async def test_the_pages_say_how_to_go_on_without_a_disabled_reviewer(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(approvals=1)
        await t.review(await t.propose("vetoed"), "REQUEST_CHANGES")
        await t.review(await t.propose("approved"))
        asked = await t.propose("asked")
        await t.bob("POST", f"pulls/{asked}/requested_reviewers", {"reviewers": ["carol"]})
        await t.site.edit({"carol": {"disabled": True}})

        for number, says in enumerate(
            (
                "carol, who can no longer approve: ask an admin to dismiss that review",
                "does not count: carol is not an account that may write",
                "carol is asked for a review This account no longer has access",
            ),
            start=1,
        ):
            page = await visit(t, "bob", f"/{WEB}/pull/{number}")
            assert says in page.words
            assert "Ask again: carol" not in page.labels

        own = (await visit(t, "bob", "/-/pulls?check=1")).words
        assert "Approval does not count" in own
        assert "Asked, but without access: carol" in own


async def test_unknown_pushers_are_no_dead_end_if_the_author_has_left(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        number = await t.propose("topic")
        await t.write("topic", "more", "1\n", by=t.dave)
        await t.branch("later")
        monkeypatch.setattr(pushers, "CHANGES_MAX", 1)
        await t.review(number)
        await t.protect(approvals=1)
        await t.site.edit({"bob": {"disabled": True}})
        page = await visit(t, "dave", f"/{WEB}/pull/{number}")
        assert "whose author can no longer write, and open a new one" in page.words
