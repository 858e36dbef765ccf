"""Writes of pull requests need no HTTP request, and one writer holds up no other."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from node.protocol.model.names import RepositoryName
from node.records.access.rules import AccessRefused
from node.records.pulls.errors import NotMergeable
from node.service.access.authorizer import Access
from node.service.pulls import merging, turns, writes
from node.service.pulls.merging import MergeOptions
from node.service.pulls.store import PullStore, open_ref
from node.service.pulls.writes import Caller
from node.service.workers.pulls.commits import WorkerCommits
from tests.support.github import WEB, Api
from tests.support.in_process.forwarding import forwarding_site
from tests.support.in_process.runtime import A, B, C
from tests.support.page_forms import FormPage
from tests.support.pulls import ROLES, Team, team, text
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _unpaced_readers(monkeypatch):
    """Turns must work by themselves, because those who may push are not paced."""
    monkeypatch.setattr(writes, "READER_INTERVAL_S", 0.0)
    monkeypatch.setattr(writes, "READER_INTERVAL_S_MAX", 0.0)


async def caller(t, name):
    by = await t.site.service.access.credential(t.tokens[name])
    return Caller(await t.site.service.access.resolve(RepositoryName.parse(WEB), by), by)


async def neighbor(t, head):
    """Opens a pull request in the index of the first."""
    await t.ada("PUT", "pulls/last_number", {"number": 16})
    number = await t.propose(head)
    assert open_ref(number) == open_ref(1)
    return number


@asynccontextmanager
async def edits(api, number, connections=1):
    """Edits a comment without a break, and yields the list of the edits that have succeeded."""
    identifier = (await api("POST", f"issues/{number}/comments", {"body": "0"}, 201)).json["id"]
    done = []
    stop = asyncio.Event()

    async def edit(connection):
        while not stop.is_set():
            body = {"body": f"{connection} {len(done)}"}
            done.append(await api("PATCH", f"issues/comments/{identifier}", body, 200))

    async with asyncio.TaskGroup() as group:
        for connection in range(connections):
            group.create_task(edit(connection))
        await until(lambda: len(done) > connections)
        yield done
        stop.set()


def record_calls(monkeypatch, owner, name):
    calls = []
    method = getattr(owner, name)

    async def recorded(self, *arguments):
        calls.append(arguments)
        return await method(self, *arguments)

    monkeypatch.setattr(owner, name, recorded)
    return calls


@pytest.mark.long
async def test_a_background_job_merges_with_only_a_repository_and_an_actor(tmp_path):
    async with team(tmp_path) as t:
        number = await t.propose("one")
        other = await t.propose("two")
        await t.land(other)
        merges = t.site.service.pulls.merges
        with pytest.raises(NotMergeable, match="1 approving review"):
            await merges.merge(await caller(t, "bob"), number, MergeOptions())
        await t.review(number)
        with pytest.raises(AccessRefused):
            await merges.merge(await caller(t, "rita"), number, MergeOptions())

        await merges.update_branch(await caller(t, "bob"), number, None)
        written = await merges.merge(await caller(t, "bob"), number, MergeOptions("squash"))
        assert written.value.pull.evidence.commit == await t.tip()
        assert (await t.rita.get(f"pulls/{number}"))["merged_by"]["login"] == "bob"


@pytest.mark.long
@pytest.mark.parametrize("edited", ["the same", "an open one", "a closed one"])
async def test_a_reader_who_keeps_editing_costs_a_merge_no_second_run_of_git(
    tmp_path, monkeypatch, edited
):
    async with team(tmp_path) as t:
        await t.propose("one")
        number = await neighbor(t, "two")
        if edited == "a closed one":
            await t.bob("PATCH", "pulls/1", {"state": "closed"})
        landings = record_calls(monkeypatch, WorkerCommits, "land")
        async with edits(t.rita, number if edited == "the same" else 1, connections=6):
            await t.review(number)
            landings.clear()
            await t.merge(number)
        assert len(landings) == 1


async def test_only_a_reader_is_paced_and_few_of_its_writes_may_wait(tmp_path, monkeypatch):
    monkeypatch.setattr(writes, "READER_INTERVAL_S", 3600.0)
    monkeypatch.setattr(writes, "READER_BURST", 2)
    async with team(tmp_path) as t:
        await t.propose("one")

        def comment(api, status=201):
            return api("POST", "issues/1/comments", {"body": "Hi"}, status)

        pacing = t.site.service.pulls.reviews.writer._pacing
        for _ in range(2):
            await comment(t.rita)
        waiting = asyncio.create_task(comment(t.rita))
        await until(lambda: pacing.wait_s("rita") > 0)
        assert "by more than 10 s" in (await comment(t.rita, 503)).json["message"]
        for _ in range(4):
            await comment(t.bob)
        assert not waiting.done()
        waiting.cancel()
        await asyncio.wait([waiting])
        assert len(await t.rita.get("issues/1/comments")) == 6


@pytest.mark.long
async def test_a_reader_waits_longer_where_writes_are_slow(tmp_path, monkeypatch):
    monkeypatch.setattr(writes, "READER_SHARE", 1e-9)
    monkeypatch.setattr(writes, "READER_INTERVAL_S_MAX", 3600.0)
    async with team(tmp_path) as t:
        await t.propose("one")
        for status in (201, 503):
            await t.rita("POST", "issues/1/comments", {"body": "Hi"}, status)


@pytest.mark.parametrize(("fresh_s", "expected"), [(3600.0, 1), (0.0, 2)])
async def test_an_overtaken_merge_queries_the_rights_again_only_if_they_are_old(
    tmp_path, monkeypatch, fresh_s, expected
):
    monkeypatch.setattr(merging, "RIGHTS_FRESH_S", fresh_s)
    async with team(tmp_path) as t:
        await t.propose("one")
        await t.review(1)
        land = WorkerCommits.land

        async def overtaken(self, *arguments):
            await t.rita("POST", "issues/1/comments", {"body": "Hi"}, 201)
            return await land(self, *arguments)

        monkeypatch.setattr(WorkerCommits, "land", overtaken)
        queries = record_calls(monkeypatch, Access, "require_fresh")
        await t.merge(1)
        assert len(queries) == expected


@pytest.mark.long
async def test_a_veto_while_git_works_stops_the_merge(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        await t.propose("one")
        await t.review(1)
        land = WorkerCommits.land

        async def vetoed(self, *arguments):
            monkeypatch.setattr(WorkerCommits, "land", land)
            await t.review(1, "REQUEST_CHANGES")
            return await land(self, *arguments)

        monkeypatch.setattr(WorkerCommits, "land", vetoed)
        before = await t.tip()
        await t.bob("PUT", "pulls/1/merge", {}, 405)
        assert await t.tip() == before


@pytest.mark.long
async def test_a_reader_who_keeps_editing_delays_no_opening_and_no_deletion(tmp_path):
    async with team(tmp_path) as t:
        await t.propose("one")
        async with edits(t.rita, 1, connections=6):
            number = await neighbor(t, "two")
            head = await t.write("two", "more", "1\n")
            await t.bob("DELETE", "git/refs/heads/two", status=204)
        assert (await t.rita.get(f"pulls/{number}"))["head"]["sha"] == head


@pytest.mark.long
async def test_a_write_that_waits_for_git_holds_up_no_other(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        await t.propose("one")
        await t.review(1)
        waits = asyncio.Event()
        goes_on = asyncio.Event()
        fork = WorkerCommits.fork

        async def slow_fork(self, *arguments):
            waits.set()
            await goes_on.wait()
            return await fork(self, *arguments)

        monkeypatch.setattr(WorkerCommits, "fork", slow_fork)
        slow = asyncio.create_task(t.review(1, "COMMENT", by=t.rita))
        await waits.wait()
        await t.merge(1)
        assert not slow.done()
        goes_on.set()
        assert (await slow)["state"] == "COMMENTED"


@pytest.mark.long
async def test_a_slow_merge_holds_up_no_merge_into_another_branch(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        await t.branch("release")
        await t.propose("slow", base="release")
        await t.propose("quick")
        await t.review(2)
        slow_head = await t.tip("slow")
        waits = asyncio.Event()
        goes_on = asyncio.Event()
        land = WorkerCommits.land

        async def slow_land(self, register, base, head, *more):
            if head == slow_head:
                waits.set()
                await goes_on.wait()
            return await land(self, register, base, head, *more)

        monkeypatch.setattr(WorkerCommits, "land", slow_land)
        slow = asyncio.create_task(t.merge(1))
        await waits.wait()
        await t.merge(2)
        goes_on.set()
        assert (await slow)["merged"]


@pytest.mark.long
async def test_writers_on_other_nodes_succeed_beside_a_reader_who_keeps_editing(
    tmp_path, monkeypatch
):
    """Without forwarding, only the rests give them a chance."""
    monkeypatch.setattr(turns, "STREAK_MAX", 10)
    async with team(tmp_path, (A, B, C)) as t:
        await t.propose("one")
        number = await neighbor(t, "two")
        await t.review(number)
        async with edits(t.at(B, "rita"), 1, connections=4):
            await t.merge(number)


@pytest.mark.long
async def test_nodes_whose_writes_compete_send_them_to_one_voter(tmp_path):
    async with forwarding_site(tmp_path) as here:
        tokens = {name: (await here.account(name)).token for name in ("bob", "ada", "rita")}
        await here.create(WEB, {"text": text()}, grants={name: ROLES[name] for name in tokens})
        await Team(here, tokens).propose("one")
        _, voters = await here.places(WEB)
        here.forwarded.clear()
        first, second, third = (Api(here, node, tokens["rita"]) for node in voters)
        # A writer who is alone never loses, and yet would make all others lose.
        for api in (first, second, third):
            async with edits(api, 1, connections=2) as done:
                await until(lambda done=done: len(done) > 2 * turns.STREAK_FORWARDED)
        assert here.forwarded
        here.forwarded.clear()
        async with edits(first, 1), edits(second, 1), edits(third, 1):
            await until(lambda: len(here.forwarded) > 20)
            # A node keeps only a small body, so it must write a large one itself.
            for api in (first, second, third):
                await api("POST", "issues/1/comments", {"body": "é" * 60_000}, 201)
        assert len(set(here.forwarded)) == 1

        # A form is forwarded too.
        here.forwarded.clear()
        for node in voters:
            visitor = here.stranger(node)
            await visitor.post("/-/sign-in", {"token": tokens["rita"]})
            page = await FormPage.open(visitor, f"/{WEB}/pull/1")
            page.type("body", f"Sent to {node}")
            for _ in range(2):
                here.cluster[node].service.pulls.keeper.turns.races.on_lost(WEB)
            assert f"Sent to {node}" in (await page.press("Comment")).words
        assert len(here.forwarded) == 2


@pytest.mark.long
async def test_deleted_bases_are_looked_for_once_and_never_by_a_push(tmp_path, monkeypatch):
    async with team(tmp_path) as t:
        await t.propose("lower")
        await t.propose("middle", base="lower")
        await t.propose("upper", base="middle")
        await t.merge(2)
        await t.land(1)
        for branch in ("lower", "middle"):
            await t.bob("DELETE", f"git/refs/heads/{branch}", status=204)
        assert (await t.rita.get("pulls/3"))["base"]["ref"] == "main"

        reads = record_calls(monkeypatch, PullStore, "_read")
        pulls = t.site.service.pulls
        register = t.site.service.reads.peek((await caller(t, "bob")).name)
        assert await pulls.reader.base_of(register, "middle") == "main"
        assert reads == []
        assert await pulls.advice.open_numbers(register, {"upper"}) == {"upper": [3]}
        assert [oids for _, oids, _ in reads] == [[register.refs[open_ref(3)].oid]]

        # A later merge of a branch with the same name counts instead.
        await t.branch("release")
        await t.merge(await t.propose("middle", "again", base="release"))
        await t.bob("DELETE", "git/refs/heads/middle", status=204)
        assert (await t.rita.get("pulls/3"))["base"]["ref"] == "release"
