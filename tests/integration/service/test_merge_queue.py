"""Pull requests land by themselves, at exactly the commits that have passed."""

import asyncio
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from node.common.ports.errors import EditRefused, FetchFailed
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import preferred
from node.records.access.rules import AccessRefused
from node.records.pulls import queue
from node.service.pulls.merging import Merges
from node.service.pulls.queue import auto_merges
from node.service.pulls.queue import runner as queue_runner
from node.service.pulls.queue import steps as queue_steps
from node.service.pulls.reads import PullReader
from node.service.records.access_edits import TokenRequest
from tests.support.github import WEB, Api
from tests.support.in_process.forwarding import forwarding_site, switch_off
from tests.support.in_process.runtime import OPERATOR, A
from tests.support.merge_queue import STRICT, Queue
from tests.support.pulls import ROLES, Team, team, text
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _quick_ticks(monkeypatch, unpaced_queries):
    monkeypatch.setattr(queue_runner, "TICK_S", 0.02)
    monkeypatch.setattr(queue_runner, "LOOK_S", 0.0)


async def token(t, name, label, **limits):
    asked = TokenRequest(name, label, "write", None, False, **limits)
    return (await t.site.service.edits.create_token(OPERATOR, asked)).secret


async def test_the_base_moves_to_the_candidates_and_a_failed_one_holds_up_nobody(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        q = Queue(t)
        one, two, three = [await q.ready(name) for name in ("one", "two", "three")]
        head = await t.tip("one")
        for number, method in ((one, "merge"), (two, "squash"), (three, "rebase")):
            await q.ask(number, method)
        first = await q.candidate(one, on=await t.tip())
        second = await q.candidate(two, on=first.commit)
        third = await q.candidate(three, on=second.commit)

        await q.report(third.commit)
        await q.report(second.commit, "failure", target_url="https://ci.example.org/2")
        await q.idle()
        progress = await q.progress(two)
        assert (progress.position, progress.length, progress.has_failed) == (2, 3, True)

        await q.report(first.commit)
        evidence = await q.landed(one)
        assert evidence.commit == evidence.tested == first.commit
        assert (evidence.asked_by, evidence.approvers) == ("bob", ("carol",))
        departure = await q.ended(two)
        assert (departure.cause, departure.candidate) == ("failed", second)
        assert departure.url == "https://ci.example.org/2"

        rebuilt = await q.candidate(three, on=first.commit)
        assert await t.tip() == first.commit
        await q.report(rebuilt.commit)
        assert (await q.landed(three)).commit == rebuilt.commit == await t.tip()
        assert await t.tip("one") == head
        assert await q.branches() == []
        assert await t.site.cluster[A].journal.with_intents(10) == []


@pytest.mark.long
async def test_a_conflict_waits_for_the_earlier_entry_and_a_direct_merge_rebuilds(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        q = Queue(t)
        one = await q.ready("one", "text", text(l1="one"))
        two = await q.ready("two", "text", text(l1="two"))
        three = await q.ready("three")
        direct = await q.ready("direct")
        for number in (one, two, three):
            await q.ask(number)
        first = await q.candidate(one)
        await q.candidate(three, on=first.commit)
        assert (await q.progress(two)).has_conflict

        await q.cancel(one, "carol")
        departure = await q.ended(one)
        assert (departure.cause, departure.by) == ("cancelled", "carol")
        await q.report(first.commit)
        await q.candidate(two, on=await t.tip())

        await q.ask(one)
        merged = (await t.merge(direct))["sha"]
        second = await q.candidate(two, on=merged)
        await q.report(second.commit)
        await q.report((await q.candidate(three, on=second.commit)).commit)
        await q.landed(three)
        assert (await q.ended(one)).cause == "conflict"
        assert await q.branches() == []


async def test_an_entry_that_loses_a_requirement_leaves_and_returns(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        q = Queue(t)
        number = await q.ready("one")
        await q.ask(number)
        vetoed = await q.candidate(number)
        await t.review(number, "REQUEST_CHANGES", by=t.dave)
        await q.report(vetoed.commit)
        pull = await q.once(number, lambda pull: pull.departures)
        assert (pull.departures[0].cause, pull.intent.is_queued) == ("unmet", False)
        assert "dave" in pull.departures[0].detail
        assert await q.branches() == []

        await t.review(number, by=t.dave)
        await q.candidate(number)
        await t.bob("PATCH", f"pulls/{number}", {"state": "closed"})
        assert await q.branches() == [], "the close itself deletes the candidate"
        await t.bob("PATCH", f"pulls/{number}", {"state": "open"})
        pull = await q.pull(number)
        events = (await q.service.pulls.events.of(await q.register(), pull)).events
        assert [each.departure.cause if each.departure else each.kind for each in events] == [
            *("auto-merge-enabled", "enqueued", "unmet", "enqueued"),
            *("closed", "closed", "reopened"),
        ]
        assert pull.intent is None


@pytest.mark.long
async def test_only_the_givers_pushes_and_those_that_keep_the_diff_keep_an_intent(tmp_path):
    async with team(tmp_path) as t:
        q = Queue(t)
        number = await t.propose("one")
        await q.ask(number)
        head = await t.write("one", "more", "1\n")
        await q.once(number, lambda pull: pull.intent.head == head)
        await t.land(await t.propose("other"))
        await t.dave("PUT", f"pulls/{number}/update-branch", {})
        updated = await t.tip("one")
        await q.once(number, lambda pull: pull.intent.head == updated)

        limited = Api(t.site, token=await token(t, "bob", "bot", refs=("refs/heads/one",)))
        for name, pusher in (("dave", t.dave), ("bot", limited)):
            await q.ask(number)
            await t.write("one", name, "1\n", by=pusher)
            departure = await q.ended(number)
            assert departure.cause == "pushed"
            assert name in departure.detail

        await q.ask(number)
        await t.review(number)
        evidence = await q.landed(number)
        assert (evidence.asked_by, evidence.tested) == ("bob", None)


async def test_an_intent_needs_its_credential_and_uses_no_exemption_of_a_role(
    tmp_path, monkeypatch
):
    async with team(tmp_path) as t:
        await t.protect(approvals=1, skip_review=["admin"])
        q = Queue(t)
        number = await t.propose("one")
        for refused in ("rita", await token(t, "bob", "bot", refs=("refs/heads/one",))):
            with pytest.raises(AccessRefused):
                await q.ask(number, who=refused)

        await q.ask(number, who=await token(t, "bob", "laptop"))
        await t.site.edit({"bob": {"tokens": {"laptop": None}}})
        await token(t, "bob", "laptop")
        assert (await q.ended(number)).cause == "rights"

        await q.ask(number, who="dave")
        await t.site.edit({WEB: {"grants": {"dave": None}}})
        assert (await q.ended(number)).detail.endswith("which may no longer write here")

        await q.ask(number, who="ada")
        await q.idle()
        assert (await q.pull(number)).intent
        monkeypatch.setattr(auto_merges, "INTENTS_MAX", 1)
        with pytest.raises(EditRefused, match="cancel one"):
            await q.ask(await t.propose("two"))
        await t.site.edit({WEB: {"archived": True}})
        assert "archived" in (await q.ended(number)).detail

        await t.site.edit({WEB: {"archived": False}})
        await q.ask(number, who="ada")
        await t.protect(skip_review=["ada"])
        assert (await q.landed(number)).exempt


async def test_a_rule_that_is_lifted_lands_nothing_that_was_waiting_for_it(tmp_path):
    async with team(tmp_path) as t:
        q = Queue(t)
        number = await t.propose("one")
        await q.report(await t.tip("one"))
        await t.protect(**STRICT)
        await q.ask(number)
        await t.protect(approvals=None, strict=False)
        departure = await q.ended(number)
        assert departure.detail == "No rule requires approvals for main any more"

        await t.protect(approvals=2, statuses=["ci", "lint"], strict=False)
        await t.review(number)
        await q.ask(number)
        await t.protect(approvals=1, statuses=None)
        assert (await q.ended(number)).cause == "unprotected"

        await t.protect(approvals=2, statuses=["ci", "lint"], strict=False)
        await q.ask(number)
        await t.protect(approvals=1, statuses=["ci"])
        assert (await q.landed(number)).approvers == ("carol",), "a milder rule still protects"


async def test_statuses_from_before_the_build_do_not_count(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        q = Queue(t)
        number = await q.ready("one")
        result_on = Merges.result_on
        results = []

        async def in_the_same_second(*arguments):
            results.append(await result_on(*arguments))
            return results[0]

        monkeypatch.setattr(Merges, "result_on", in_the_same_second)
        await q.ask(number)
        foreseen = await q.candidate(number)
        await q.cancel(number)
        await q.report(foreseen.commit)
        await q.ask(number)
        candidate = await q.candidate(number)
        assert candidate.commit == foreseen.commit
        await q.idle()
        assert [each.status for each in (await q.progress(number)).checks] == [None]

        monkeypatch.setattr(queue, "UNREPORTED_MS", 0)
        await q.idle()
        assert (await q.progress(number)).overdue == ["ci"]
        assert [each.candidate for each in q.service.pulls.queue.unreported()] == [candidate]
        monkeypatch.setattr(queue, "UNREPORTED_MS_MAX", 0)
        await q.idle()
        assert (await q.ended(number)).cause == "unbuilt"
        assert q.service.pulls.queue.unreported() == []


@pytest.mark.long
async def test_a_rule_without_approvals_gets_its_statuses_on_the_candidate(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(approvals=None, statuses=["ci"])
        q = Queue(t)
        one, two = [await q.ready(name) for name in ("one", "two")]
        await q.ask(one, "rebase")
        assert (await q.landed(one)).commit == await t.tip("one"), "it needs no second build"
        await q.ask(two, "merge")
        candidate = await q.candidate(two)
        await q.report(candidate.commit)
        assert (await q.landed(two)).commit == candidate.commit


@pytest.mark.long
async def test_an_intent_does_not_bring_back_what_was_removed_from_the_base(tmp_path):
    async with team(tmp_path) as t:
        await t.protect(skip_review=["ada"])
        q = Queue(t)
        clean = await t.tip()
        await t.write("main", "secret", "1\n", by=t.ada)
        number = await t.propose("one")
        await q.ask(number)
        await t.ada("PATCH", "git/refs/heads/main", {"sha": clean, "force": True})
        assert (await q.ended(number)).cause == "base-changed"


@pytest.mark.long
async def test_an_error_or_a_refused_push_ends_only_its_own_entry(tmp_path, monkeypatch):
    hook = tmp_path / "pre-receive"
    hook.write_text(
        '#!/bin/sh\nread old new ref\n[ "$ref" = refs/heads/main ] || exit 0\n'
        'if git log --format=%s "$new" --not --all | grep banned; then exit 1; fi\n'
    )
    hook.chmod(0o755)
    result_on = Merges.result_on

    async def failing(self, attempt, pull, parent):
        if pull.head == "odd":
            raise FetchFailed("git has crashed")
        return await result_on(self, attempt, pull, parent)

    monkeypatch.setattr(Merges, "result_on", failing)
    monkeypatch.setattr(queue_steps, "ERROR_S_MAX", 0.0)
    async with team(tmp_path, pre_receive=hook) as t:
        await t.protect(approvals=1, strict=True)
        q = Queue(t)
        odd, banned, fine = [await q.ready(name) for name in ("odd", "banned", "fine")]
        for number in (odd, banned, fine):
            await q.ask(number)
        await q.landed(fine)
        departure = await q.ended(odd)
        assert (departure.cause, departure.detail) == ("error", "git has crashed")
        departure = await q.ended(banned)
        assert departure.cause == "refused"
        assert "Add banned" in departure.detail, "the hook has seen the squashed commit as new"
        assert await q.branches() == []


@pytest.mark.long
async def test_voters_that_step_at_once_land_once_and_another_follows_a_dead_one(
    tmp_path, monkeypatch
):
    with capture_logs():
        async with forwarding_site(tmp_path) as here:
            t = Team(here, {name: (await here.account(name)).token for name in ROLES})
            await here.create(WEB, {"text": text()}, grants=ROLES)
            await t.protect(**STRICT)
            _, voters = await here.places(WEB)
            dead = preferred(WEB, VoterSet(tuple(sorted(voters))), voters)
            alive = next(node for node in voters if node != dead)
            t.dave = t.at(alive, "dave")
            q = Queue(t, here.cluster[alive].service)
            one, two, three = [await q.ready(name) for name in ("one", "two", "three")]
            with monkeypatch.context() as patch:
                patch.setattr(queue_runner.QueueRunner, "_is_mine", lambda *_: True)
                await asyncio.gather(*map(q.ask, (one, two)))
                first, second = [await q.candidate(number) for number in (one, two)]
                await asyncio.gather(q.report(first.commit), q.report(second.commit))
                landed = {(await q.landed(number)).commit for number in (one, two)}
                assert landed == {first.commit, second.commit}

            await q.ask(three)
            candidate = await q.candidate(three)
            queues = [here.cluster[node].service.pulls.queue._queue for node in voters]
            await until(lambda: not any(each._due or each._running for each in queues))
            await switch_off(here, [dead])
            await q.report(candidate.commit)
            assert (await q.landed(three)).commit == candidate.commit
            assert await q.branches() == []


@pytest.mark.long
async def test_a_landing_judges_only_the_first_entries_and_the_first_waiting_intents(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(queue, "CANDIDATES_MAX", 1)
    async with team(tmp_path) as t:
        await t.protect(**STRICT)
        q = Queue(t)
        first = await q.ready("first", "text", text(l1="first"))
        second = await q.ready("second")
        late = await q.ready("late", "text", text(l1="late"))
        waiting = await t.propose("waiting")
        also_waiting = await t.propose("also-waiting", "text", text(l1="also"))
        for number in (first, second, late, waiting, also_waiting):
            await q.ask(number)
            await q.idle()
        judged = PullReader.judged
        numbers = set()

        async def counting(self, register, pull, *arguments, **options):
            numbers.add(pull.number)
            return await judged(self, register, pull, *arguments, **options)

        # Two commits can share a log of statuses, whose change makes the queue judge again.
        monkeypatch.setattr(queue_steps, "log_of", lambda _: "unused")
        await q.idle()
        monkeypatch.setattr(PullReader, "judged", counting)
        await q.report((await q.candidate(first)).commit)
        candidate = await q.candidate(second)
        await q.idle()
        assert numbers == {second, waiting}

        await q.report(candidate.commit)
        assert (await q.ended(late)).cause == "conflict"
        await q.idle()
        assert (await q.pull(also_waiting)).intent
        clock = q.service.pulls.queue._clock
        with monkeypatch.context() as patch:
            steps = q.service.pulls.queue._steps
            later = SimpleNamespace(now=lambda: clock.now() + queue_steps.REJUDGE_S)
            patch.setattr(steps, "_env", SimpleNamespace(clock=later, config=steps._env.config))
            await q.idle()
        assert (await q.ended(also_waiting)).cause == "conflict"


@pytest.mark.long
async def test_a_node_finds_its_intents_after_a_restart(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        number = await t.propose("one")
        await t.review(number)
        with monkeypatch.context() as patch:
            patch.setattr(queue_runner.QueueRunner, "_wake", lambda *_: None)
            await Queue(t).ask(number)
            await t.site.restart(A)
            patch.undo()
        assert (await Queue(t).landed(number)).asked_by == "bob"
