"""Pull requests land by themselves, at exactly the commits that have passed."""

from tests.support.in_process.runtime import A
from tests.support.merge_queue import STRICT, Queue
from tests.support.pulls import team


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
