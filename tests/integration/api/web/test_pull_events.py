"""The conversation says who has closed, reopened, force-pushed or changed the base."""

import pytest

from node.cluster.replica.history import HistoryReader
from node.common.ports.errors import HistorySkipped
from node.records.pulls import events as timelines
from node.service.pulls import events as searches
from tests.integration.api.web.pull_helpers import browser, events, set_state
from tests.support.github import WEB
from tests.support.in_process.site import site
from tests.support.in_process.terminal import terminal
from tests.support.pulls import Team, team

pytestmark = pytest.mark.usefixtures("unpaced_queries")


@pytest.fixture
async def t(tmp_path):
    async with team(tmp_path) as made:
        await made.propose("topic")
        yield made


async def test_events_follow_a_renamed_account_and_a_guest_learns_no_pusher(t):
    old = await t.tip("topic")
    await t.branch("other")
    new = await t.write("other", "other", "2\n")
    await t.carol("PATCH", "git/refs/heads/topic", {"sha": new, "force": True})
    await t.write("topic", "more", "3\n")
    await set_state(t, "closed")
    await t.site.edit({"ada": {"admin": True}, WEB: {"public": True}})
    await t.ada("PATCH", "/api/v3/admin/users/carol", {"login": "caro"})

    assert await events(await browser(t, "rita")) == [
        f"caro force-pushed from {old[:7]} to {new[:7]}",
        "caro closed this pull request",
    ]
    assert await events(t.site.stranger()) == [
        "Somebody force-pushed to the branch",
        "caro closed this pull request",
    ]


@pytest.mark.long
async def test_a_replaced_branch_is_shown_once_the_pull_request_is_reopened(t):
    bob = await browser(t, "bob")
    await set_state(t, "closed")
    await t.dave("DELETE", "git/refs/heads/topic")
    await t.branch("topic")
    await t.write("topic", "other", "2\n")
    assert await events(bob) == ["carol closed this pull request"]
    await set_state(t, "open")
    assert (await events(bob))[1:] == [
        "dave deleted the branch",
        f"bob created the branch again at {(await t.tip())[:7]}",
        "carol reopened this pull request",
    ]


@pytest.mark.long
async def test_a_base_that_gives_way_names_who_has_deleted_it(t):
    bob = await browser(t, "bob")
    upper = await t.propose("upper", base="topic")
    await t.land(1)
    await t.dave("DELETE", "git/refs/heads/topic")
    expected = ["dave deleted the base topic, so main became the base"]
    assert await events(bob, f"/{WEB}/pull/{upper}") == expected
    await t.land(upper)
    assert await events(bob, f"/{WEB}/pull/{upper}") == expected
    assert await events(bob) == []


async def test_a_page_says_which_events_it_lacks(t, monkeypatch):
    bob = await browser(t, "bob")
    assert await events(bob) == []
    monkeypatch.setattr(searches, "CHANGES_MAX", 2)
    monkeypatch.setattr(timelines, "EVENTS_MAX", 2)
    await set_state(t, "closed", "open", "closed", "open")
    assert (await events(bob))[-1].startswith("Later events")
    assert await events(bob) == [
        "Early events, such as force-pushes, are no longer known.",
        "carol closed this pull request",
        "carol reopened this pull request",
    ]


@pytest.mark.parametrize("was_shown", [False, True])
async def test_events_return_with_the_history_that_was_out_of_reach(t, monkeypatch, was_shown):
    async def skipped(self, repository, voters, versions):
        raise HistorySkipped(repository, versions.start)

    bob = await browser(t, "bob")
    if was_shown:
        assert await events(bob) == []
    await set_state(t, "closed")
    with monkeypatch.context() as patched:
        patched.setattr(HistoryReader, "page", skipped)
        (gap,) = await events(bob)
    assert "no reachable node has that part of the history" in gap
    assert await events(bob) == ["carol closed this pull request"]


async def test_the_search_ends_soon_after_a_pull_request_was_closed(t, monkeypatch):
    bob = await browser(t, "bob")
    await set_state(t, "closed")
    assert await events(bob) == ["carol closed this pull request"]
    monkeypatch.setattr(searches, "CHANGES_MAX", 1)
    monkeypatch.setattr(searches, "CLOCK_MARGIN_MS", 0)
    await t.propose("later")
    assert await events(bob) == ["carol closed this pull request"]


@pytest.mark.long
async def test_a_restore_is_no_push_and_keeps_the_events(t, tmp_path, capsys):
    await set_state(t, "closed", "open")
    async with terminal(t.site, capsys) as shell:
        await shell.run(f"backup {tmp_path / 'saved'}")
    async with site(tmp_path / "new") as here, terminal(here, capsys) as shell:
        await shell.run(f"restore {tmp_path / 'saved'} --trust-names")
        restored = Team(here, t.tokens)
        await set_state(restored, "closed")
        assert await events(await browser(restored, "bob")) == [
            "carol closed this pull request",
            "carol reopened this pull request",
            "carol closed this pull request",
        ]
