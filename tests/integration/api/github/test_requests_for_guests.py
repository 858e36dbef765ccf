"""A guest sees no request for a review to a group or to a code owner."""

import pytest

from tests.integration.api.web.pull_helpers import browser
from tests.support.code_owners import asked, furnish
from tests.support.github import WEB, Api
from tests.support.pulls import team
from tests.support.values.access import group

pytestmark = pytest.mark.usefixtures("unpaced_queries")

SEARCH = '{search(type:ISSUE,first:5,query:"is:pr is:open review-requested:%s"){issueCount}}'
NAMES = ("ada", "dave", "carol", "layoffs", "gina")


async def found_by(api):
    """Returns for whom the searches of one repository and of all find a request."""
    found = []
    for name in NAMES:
        here = await api.get(f"pulls/search?q=review-requested:{name}")
        everywhere = (await api("POST", "/api/graphql", {"query": SEARCH % name})).json
        assert everywhere["data"]["search"]["issueCount"] == here["total_count"], name
        found += [name] * here["total_count"]
    return found


async def test_a_guest_learns_no_group_no_member_and_no_owner_of_an_address(tmp_path):
    async with team(tmp_path) as t:
        erin, gina = [
            Api(t.site, token=(await t.site.account(name)).token) for name in ("erin", "gina")
        ]
        await t.site.edit({"layoffs": group(carol="read", gina="read"), WEB: {"public": True}})
        await t.site.edit({"dave": {"email": "hidden@example.org"}})
        base = await furnish(t, "/prod/ hidden@example.org\n")
        await t.site.commit(WEB, {"prod/deploy": "2"}, branch="topic", onto=base)
        number = await t.open("topic")
        wanted = {"reviewers": ["ada"], "team_reviewers": ["layoffs"]}
        await t.bob("POST", f"pulls/{number}/requested_reviewers", wanted, 201)
        assert await asked(t, number) == ["dave", "ada", "layoffs"]

        assert await found_by(t.rita) == list(NAMES)
        assert await found_by(erin) == ["ada"]
        assert await found_by(gina) == ["ada", "gina"]
        requested = await erin.get(f"pulls/{number}/requested_reviewers")
        assert [each["login"] for each in requested["users"]] == ["ada"]
        assert requested["teams"] == []

        rita = await browser(t, "rita")
        guest = t.site.stranger()
        for path in ("pulls", f"pulls/{number}"):
            for name in ("dave", "layoffs"):
                assert name in str(await t.rita.get(path))
                assert name not in str(await erin.get(path))
        for path in (f"/{WEB}/pulls", f"/{WEB}/pull/{number}"):
            for name in ("dave", "layoffs"):
                assert name in await rita.reads(path)
                assert name not in await guest.reads(path)
        assert "Add topic" in await rita.reads(f"/{WEB}/pulls?q=review-requested:carol")
        assert "Add topic" not in await guest.reads(f"/{WEB}/pulls?q=review-requested:carol")
