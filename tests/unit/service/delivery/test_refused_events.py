"""In GitHub's format, an event that the receiver refuses holds up only its own ref."""

import json
from collections import Counter, defaultdict
from random import Random

import pytest

from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.records.access.edit import HookExists
from node.service.delivery import events, outboxes
from node.service.write.command import Command
from tests.support.fakes.hooks import HANGS
from tests.support.in_process.runtime import oid, push_to, simulated
from tests.unit.service.delivery.hook_cluster import ADA, BOB, URL, HookCluster

MAIN = "refs/heads/main"
BAD = "refs/heads/bad"
TOPIC = "refs/heads/topic"
LONG = "refs/heads/" + "long" * 50
ODD = ("refs/heads/größe", 'refs/heads/"%00"', "refs/tags/-x", "refs/tags/refs/heads/main")


class GitHubCluster(HookCluster):
    """bob/web has a hook. Its receiver applies the events, except those of ``refused``."""

    async def __aenter__(self):
        await super().__aenter__()
        self.ours = {}
        self.theirs = {}
        self.refused = {}
        self.heard = defaultdict(list)
        self.receiver.status = self.answer
        await self.make("bob/web")
        await self.service.hooks.add(BOB, "ci", URL, ["bob/web"], "github")
        return self

    def answer(self, posted):
        event = json.loads(posted.body)
        ref = event["ref"]
        if ref in self.refused:
            return self.refused[ref]
        assert event["before"] != event["after"]
        self.heard[ref].append(event["after"])
        _set(self.theirs, ref, event["after"])
        return 200

    async def put(self, number, *refs):
        """Sets the refs to a commit, or with 0 deletes them."""
        name = await self.service.access.resolve(RepositoryName.parse("bob/web"), ADA)
        commands = [Command(ref, self.ours.get(ref, ZERO_OID), oid(number)) for ref in refs]
        outcome = await push_to(self.service, name, commands, by=ADA)
        assert outcome.position, outcome
        for ref in refs:
            _set(self.ours, ref, oid(number))

    def ours_except(self, *refs):
        return {ref: tip for ref, tip in self.ours.items() if ref not in refs}


def _set(refs, ref, tip):
    refs[ref] = tip
    if tip == ZERO_OID:
        del refs[ref]


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 10))]
)
@simulated
async def test_everything_acceptable_arrives_in_order_and_the_rest_follows(seed, monkeypatch):
    monkeypatch.setattr(events, "CHANGES_MAX", 3)
    monkeypatch.setattr(outboxes, "TURN_EVENTS_MAX", 3)
    chance = Random(seed)
    refs = [MAIN, TOPIC, *ODD]
    statuses = Counter()
    async with GitHubCluster() as world:
        await world.put(1, MAIN)
        await world.settle(2)
        bytes_max = len(world.receiver.tried[0].body) + 150
        world.refused = dict(zip(chance.sample(refs, 2), (422, HANGS), strict=True))

        def unreliable(posted):
            status = 413 if len(posted.body) > bytes_max else world.answer(posted)
            if status == 200 and (chance.random() < 0.2 or not statuses[502]):
                status = 502  # the event was applied, but the answer is lost
            statuses[status] += 1
            return status

        world.receiver.status = unreliable
        await world.put(2, LONG, *refs)
        sender = world[world.sender("bob/web")]
        for number in range(3, 30):
            ref = chance.choice(refs)
            deletes = ref != MAIN and ref in world.ours and chance.random() < 0.3
            await world.put(0 if deletes else number, ref)
            await world.settle(chance.choice((0.1, 1, 3)))
            if number == 14:
                await sender.crash()
            if number == 22:
                await sender.start()
                await world.settle(1)
        await world.settle(60)
        assert set(statuses) == {200, 413, 422, 502, HANGS}
        for ref in set(refs) - set(world.refused):
            assert world.theirs.get(ref) == world.ours.get(ref), ref

        world.refused = {}
        world.receiver.status = world.answer
        await world.settle(20)
        assert world.theirs == world.ours
        for ref, tips in world.heard.items():
            commits = [tip for tip in tips if tip != ZERO_OID]
            assert commits == sorted(commits), ref
        (state,) = await world.service.hooks.states(BOB)
        assert state.waiting == 0


@simulated
async def test_other_refs_pass_once_and_without_a_pause_while_the_refusal_shows(monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_SHARE", 1000)
    async with GitHubCluster() as world:
        world.refused = {BAD: 500}
        await world.put(1, BAD)
        await world.settle(5)
        for number in (2, 3, 4):
            await world.put(number, TOPIC)
            await world.settle(2)
        assert world.heard == {TOPIC: [oid(2), oid(3), oid(4)]}
        assert len(world.receiver.tried) == 2 + 3, "other pushes do not repeat the refused event"
        (state,) = await world.service.hooks.states(BOB)
        assert state.problem == "the receiver answered 500"


@simulated
async def test_the_next_sender_reports_a_ref_that_has_moved_back():
    async with GitHubCluster() as world:
        world.refused = {BAD: 500}
        await world.put(1, MAIN, BAD, TOPIC)
        await world.settle(3)
        assert TOPIC in world.theirs
        await world[world.sender("bob/web")].crash()
        await world.put(0, TOPIC)
        await world.settle(10)
        assert world.theirs == world.ours_except(BAD)


@simulated
async def test_a_ref_passes_more_refused_refs_than_one_turn_sends():
    tags = [f"refs/tags/a{number}" for number in range(outboxes.TURN_EVENTS_MAX + 20)]
    async with GitHubCluster() as world:
        world.refused = dict.fromkeys(tags, 400)
        await world.put(1, *tags, "refs/tags/v1")
        await world.settle(10)
        assert world.theirs == world.ours_except(*tags)
        assert len(world.receiver.tried) <= len(world.ours) + 10, "one retry a second at most"
        world.refused = {}
        await world.settle(10)
        assert world.theirs == world.ours


@simulated
async def test_pushes_for_which_the_outboxes_have_no_room_are_reported_later(monkeypatch):
    monkeypatch.setattr(outboxes, "TURN_EVENTS_MAX", 2)
    monkeypatch.setattr(outboxes, "WAITING_EVENTS_MAX", len(ODD))
    async with GitHubCluster() as world:
        world.refused = dict.fromkeys(ODD, 400)
        await world.put(1, *ODD)
        await world.settle(3)
        await world.put(2, TOPIC)
        await world.settle(3)
        assert world.theirs == {}
        world.refused = {}
        await world.settle(10)
        assert world.theirs == world.ours


@simulated
async def test_adding_a_hook_under_a_taken_name_keeps_the_old_hook_and_its_events():
    async with GitHubCluster() as world:
        world.refused = {MAIN: 503}
        await world.put(1, MAIN)
        for by in (BOB, ADA):
            with pytest.raises(HookExists):
                await world.hook("bob/web", by=by, url=f"{URL}/other")
        world.refused = {}
        await world.settle(3)
        assert [posted.url for posted in world.receiver.taken] == [URL]


@pytest.mark.parametrize("status", [401, 503])
@simulated
async def test_pushes_do_not_end_the_pause_of_a_receiver_that_is_down(status, monkeypatch):
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_SHARE", 1000)
    monkeypatch.setattr("node.service.delivery.backlog.PAUSE_S_MAX", 15)
    async with GitHubCluster() as world:
        world.receiver.status = lambda _: status
        await world.put(1, MAIN, *ODD)
        await world.settle(8)
        for number in (2, 3, 4):
            await world.put(number, MAIN, f"refs/tags/v{number}")
            await world.settle(2)
        assert len(world.receiver.tried) == 4
        world.receiver.status = world.answer
        await world.settle(10)
        assert world.theirs == world.ours
