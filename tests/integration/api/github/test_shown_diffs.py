"""An approval is of the diff that its author was shown, also if it names no commit."""

from unittest.mock import AsyncMock

import pytest

from node.common.ports.errors import Busy
from node.protocol.features import Feature
from node.service.pulls.approvals.readings import Readings
from tests.integration.api.web.pull_helpers import browser
from tests.support.asgi import ask
from tests.support.github import WEB
from tests.support.in_process.runtime import A, B, C
from tests.support.pulls import team

pytestmark = pytest.mark.usefixtures("unpaced_queries")

CHANGED = "has changed since you were shown its diff"


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        yield made


async def read_diff(t, number, api=None):
    api = api or t.carol
    headers = {**api.headers, "accept": "application/vnd.github.v3.diff"}
    answer = await ask(api.app, "GET", f"/api/v3/repos/{WEB}/pulls/{number}", headers=headers)
    assert answer.status == 200


async def read_files(t, number):
    await t.carol.get(f"pulls/{number}/files")


async def read_page(t, number):
    await (await browser(t, "carol")).reads(f"/{WEB}/pull/{number}/files")


async def visible(t, number):
    """Leaves out the repository, whose size grows with every write."""
    pull = await t.bob.get(f"pulls/{number}")
    return pull | {end: pull[end] | {"repo": None} for end in ("head", "base")}


@pytest.mark.parametrize("read", [read_diff, read_files, read_page])
async def test_a_push_after_the_reading_is_not_approved_until_it_is_read(t, read):
    number = await t.propose("topic")
    await read(t, number)
    await t.write("topic", "unseen", "1\n")
    for _ in range(2):
        assert CHANGED in (await t.review(number, status=422))["message"]
    assert await t.bob.get(f"pulls/{number}/reviews") == []

    await read(t, number)
    await t.land(number)


async def test_the_reading_counts_on_another_node_and_changes_nothing_visible(tmp_path):
    async with team(tmp_path, (A, B, C)) as t:
        number = await t.propose("topic")
        before = await visible(t, number)
        await read_diff(t, number, t.at(B, "carol"))
        assert await visible(t, number) == before
        head = await t.write("topic", "unseen", "1\n")
        await t.review(number, by=t.at(C, "carol"), status=422)
        await t.review(number, by=t.at(C, "carol"), commit_id=head)
        await t.merge(number)


async def test_names_and_later_pages_are_not_a_reading(t):
    number = await t.propose("topic")
    await read_diff(t, number)
    await t.write("topic", "unseen", "1\n")
    await t.carol.get(f"pulls/{number}/files?per_page=1&page=2")
    files = "pullRequest(number: 1) { files(first: 9) { nodes { path } } }"
    query = f'{{ repository(owner: "acme", name: "web") {{ {files} }} }}'
    assert "unseen" in str((await t.carol("POST", "/api/graphql", {"query": query})).json)
    await t.review(number, status=422)


async def test_the_page_of_a_single_file_is_not_a_reading(t):
    number = await t.propose("topic")
    await read_diff(t, number)
    await t.write("topic", "unseen", "1\n")
    await (await browser(t, "carol")).reads(f"/{WEB}/pull/{number}/files?file=1")
    await t.review(number, status=422)


async def test_a_reading_counts_although_the_request_was_closed_at_that_time(t):
    number = await t.propose("topic")
    await t.bob("PATCH", f"pulls/{number}", {"state": "closed"})
    await t.write("topic", "unseen", "1\n")
    closed = await visible(t, number)
    await read_diff(t, number)
    assert await visible(t, number) == closed
    await t.bob("PATCH", f"pulls/{number}", {"state": "open"})
    assert CHANGED in (await t.review(number, status=422))["message"]


async def test_a_diff_is_not_shown_if_its_reading_cannot_be_written(t, monkeypatch):
    number = await t.propose("topic")
    carol = await browser(t, "carol")
    with monkeypatch.context() as patch:
        patch.setattr(Readings, "_write", AsyncMock(side_effect=Busy("try again")))
        refusal = await t.carol("GET", f"pulls/{number}/files", None, 503)
        assert "compare main...topic" in refusal.json["message"]
        page = await carol.get(f"/{WEB}/pull/{number}/files")
        assert page.status == 503
        assert b"compare main...topic" in page.body

        assert (await t.carol.get("compare/main...topic"))["files"]
        assert await t.bob.get(f"pulls/{number}/files")

    await read_diff(t, number)
    await t.land(number)


async def test_a_new_base_after_the_reading_is_not_approved(t):
    await t.branch("side")
    await t.write("side", "unseen", "1\n")
    number = await t.propose("topic", base="side")
    await read_diff(t, number)
    await t.bob("PATCH", f"pulls/{number}", {"base": "main"})
    await t.review(number, status=422)


async def test_an_update_after_the_reading_needs_no_second_one(t):
    number = await t.propose("topic")
    await read_diff(t, number)
    await t.land(await t.propose("other"))
    await t.bob("PUT", f"pulls/{number}/update-branch", {})
    await t.land(number)


async def test_only_a_possible_reviewers_first_reading_is_written(t, monkeypatch):
    number = await t.propose("topic")

    async def writes(api):
        before = (await t.ada.get(f"/repos/{WEB}"))["version"]
        await read_diff(t, number, api)
        return (await t.ada.get(f"/repos/{WEB}"))["version"] - before

    assert [await writes(each) for each in (t.bob, t.rita, t.carol, t.carol)] == [0, 0, 1, 0]
    monkeypatch.setattr(Feature.READINGS, "level", Feature.READINGS.level + 1)
    assert await writes(t.dave) == 0


@pytest.mark.parametrize("names_commit", [False, True])
@pytest.mark.parametrize("reads_again", [False, True])
async def test_an_approval_counts_after_the_lower_request_was_squashed(
    t, names_commit, reads_again
):
    lower = await t.propose("lower")
    upper = await t.propose("upper", base="lower")
    await read_diff(t, upper)
    await t.land(lower, "squash")
    await t.bob("DELETE", "git/refs/heads/lower", None, 204)
    if reads_again:
        await read_diff(t, upper)

    await t.review(upper, **({"commit_id": await t.tip("upper")} if names_commit else {}))
    methods = (await t.bob.get(f"pulls/{upper}"))["merge_methods"]
    # Only the second diff has the lower request's commits, which a merge would land.
    assert ("merge" in methods) == reads_again
    await t.merge(upper, "squash")
