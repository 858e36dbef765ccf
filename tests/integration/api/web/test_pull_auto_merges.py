"""The merge box asks for an automatic merge, and the page shows what becomes of it."""

from node.records.pulls import queue as rules
from node.service.checks.merge_queues import candidates_built
from tests.support.github import WEB
from tests.support.merge_queue import STRICT, Queue
from tests.support.page_forms import visit
from tests.support.pulls import team

FIRST = f"/{WEB}/pull/1"
SECOND = f"/{WEB}/pull/2"
ASK = "Merge when ready"
CANCEL = "Cancel automatic merge"
MERGE = "Merge pull request"
BUILD = "https://ci.example.org/7"


async def test_the_page_follows_automatic_merges_through_the_queue(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        queue = Queue(t)
        await t.propose("first")
        await check_asking_and_cancelling(t, queue)
        await check_the_queue(t, queue, monkeypatch)
        await check_the_outcomes(t, queue)


async def check_asking_and_cancelling(t, queue):
    assert ASK not in (await visit(t, "rita", FIRST)).labels
    page = await visit(t, "bob", FIRST)
    page.fields |= {"method": "squash", "title": "A <b>subject", "body": "A body"}
    await t.write("first", "unseen", "1\n")
    page = await page.press(ASK)
    assert (page.status, page.fields["title"]) == (409, "A <b>subject")
    assert (await queue.pull(1)).intent is None

    waiting = await page.press(ASK)
    assert "Will be merged when ready" in waiting.words
    assert "bob asked for a squash into main" in waiting.words
    assert "A <b>subject" in waiting.words
    assert "1 approving review is required" in waiting.words
    assert CANCEL not in (await visit(t, "rita", FIRST)).labels

    other_tab = await visit(t, "dave", FIRST)
    for each in (waiting, waiting, other_tab):
        assert "bob cancelled the automatic merge" in (await each.press(CANCEL)).words
    # Back and a reload send the first form again.
    again = await page.press(ASK)
    assert (await queue.pull(1)).intent is None
    assert "that has been undone since" in again.words
    again.fields |= {"method": "squash", "title": "A subject", "body": "A body"}
    await again.press("Do it again")


async def check_the_queue(t, queue, monkeypatch):
    await t.review(1)
    await queue.report(await t.tip("first"))
    candidate = await queue.candidate(1)
    page = await visit(t, "bob", FIRST)
    assert "at position 1 of 1" in page.words
    assert f"main will move to {candidate.commit[:7]}" in page.words
    assert "ci: no report yet" in page.words
    assert "gh-readonly-queue" not in page.words
    with monkeypatch.context() as patch:
        patch.setattr(rules, "UNREPORTED_MS", -60_000)
        page = await visit(t, "bob", FIRST)
        assert "first candidate has no report of ci." in page.words
        for state, level in (("", "problem"), ("pending", "note"), ("success", "problem")):
            if state:
                await queue.report(candidate.commit, state, context="ci/branch")
            await queue.idle()
            (found,) = await findings(t)
            assert found.state == level
            assert f"{WEB}#1 has no report of ci" in found.detail
        assert "has no report of ci." in (await visit(t, "bob", FIRST)).words
        await queue.report(candidate.commit, "pending")
        await queue.idle()
        assert await findings(t) == []

    await queue.ready("second")
    page = await visit(t, "bob", SECOND)
    assert MERGE in page.labels
    await page.press(ASK)
    await queue.report((await queue.candidate(2)).commit, "failure", target_url=BUILD)
    page = await visit(t, "bob", SECOND)
    assert "at position 2 of 2" in page.words
    assert "An earlier entry may be at fault" in page.words


async def findings(t):
    """Returns what ``doctor`` makes of the node's health report."""
    await t.site.edit({"ada": {"admin": True}})
    health = (await t.ada("GET", "/health")).json
    return candidates_built({"node-1": {"health": health}})


async def check_the_outcomes(t, queue):
    failed = await queue.candidate(2)
    await queue.report((await queue.candidate(1)).commit)
    await queue.ended(2)
    assert "The merge was automatic" in (await visit(t, "bob", FIRST)).words
    assert (await t.bob.get("commits/main"))["commit"]["message"] == "A subject\n\nA body"

    page = await visit(t, "bob", SECOND)
    assert "joined the merge queue of main" in page.words
    assert "ended, because the candidate failed a required status" in page.words
    assert f"The candidate was {failed.commit[:7]}" in page.words
    assert "See the build" in page.labels
    assert ASK in page.labels
    detail = (await queue.pull(2)).departures[-1].detail
    assert detail in page.words

    await t.site.edit({WEB: {"public": True, "grants": {"rita": None}}})
    for_guest = await visit(t, "rita", SECOND)
    assert "the candidate failed a required status" in for_guest.words
    assert detail not in for_guest.words
