"""A push counts as an update of its pull request, wherever a tool reads that time."""

import pytest

from node.service.github import pulls as shapes
from tests.support.graphql_calls import ON_WEB, data, pull
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")


@pytest.fixture(autouse=True)
def _milliseconds(monkeypatch):
    """The test then need not wait for the next second."""
    monkeypatch.setattr(shapes, "_time", lambda at_ms: f"{at_ms:015}")


async def updated(t, number):
    """Returns the time on which all interfaces agree."""
    listed = {each["number"]: each for each in await t.rita.get("pulls")}
    (time,) = {
        listed[number]["updated_at"],
        (await t.rita.get(f"pulls/{number}"))["updated_at"],
        (await t.rita.get(f"issues/{number}"))["updated_at"],
        (await pull(t.rita, "updatedAt", number))["updatedAt"],
    }
    return time


async def latest(t):
    (by_rest, _) = await t.rita.get("pulls?sort=updated&direction=desc")
    query = "pullRequests(first:1,orderBy:{field:UPDATED_AT,direction:DESC}){nodes{number}}"
    (by_graphql,) = (await data(t.rita, ON_WEB % query))["pullRequests"]["nodes"]
    assert by_rest["number"] == by_graphql["number"]
    return by_rest["number"]


async def test_a_push_moves_the_time_of_update_and_the_order(tmp_path):
    async with team(tmp_path) as t:
        one, two = [await t.propose(name) for name in ("one", "two")]
        head = await t.tip("one")
        opened = await updated(t, one)
        untouched = await updated(t, two)
        assert await latest(t) == two

        await t.write("one", "more", "1\n")
        pushed = await updated(t, one)
        assert pushed > opened
        assert await latest(t) == one

        await t.bob("PATCH", "git/refs/heads/one", {"sha": head, "force": True})
        taken_back = await updated(t, one)
        assert taken_back > pushed

        t.site.service.pulls.reader._push_times._searches.clear()  # as after a restart
        assert await updated(t, one) == taken_back
        assert await updated(t, two) == untouched
