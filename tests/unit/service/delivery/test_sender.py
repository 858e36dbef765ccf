"""Tests which node sends webhook events, and when, during failures of receivers and nodes."""

from collections import Counter

import pytest

from node.protocol.messages import HookCursors
from node.service.delivery import backlog
from node.service.delivery.sender import AT_ONCE
from tests.support.fakes.hooks import HANGS
from tests.support.in_process.runtime import A, simulated
from tests.unit.service.delivery.hook_cluster import BOB, EVE, TARGET, HookCluster

MANY = [f"bob/r{number}" for number in range(30)]
FEW = MANY[:9]
"""Every node is the sender of at least one of these."""


@simulated
async def test_another_node_takes_over_when_the_sender_dies() -> None:
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/*")
        first = world.sender("bob/web")
        await world.move("bob/web")
        await world.settle()
        await world[first].crash()
        await world.move("bob/web")
        await world.settle()
        await world[first].start()
        await world.settle()
        await world.move("bob/web")
        await world.settle()
        assert world.spans() == [("bob/web", 1, 2), ("bob/web", 2, 3), ("bob/web", 3, 4)]
        assert [posted.node == first for posted in world.receiver.taken] == [True, False, True]


@simulated
async def test_a_sender_that_lost_its_disk_resumes_sending_without_repeating_events() -> None:
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/*")
        box = world[world.sender("bob/web")]
        await world.move("bob/web")
        await world.settle()
        await box.crash()
        box.wipe()
        await box.start()
        await world.settle(30)
        await world.move("bob/web")
        await world.settle()
        assert world.spans() == [("bob/web", 1, 2), ("bob/web", 2, 3)]
        assert {posted.node for posted in world.receiver.taken} == {box.node}


@simulated
async def test_another_node_delivers_the_events_if_the_sender_is_partitioned() -> None:
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/*")
        first = world.sender("bob/web")
        world.receiver.status = lambda posted: 503
        await world.move("bob/web")
        await world.settle(3.2)
        world.network.cut |= {frozenset((first, node)) for node in world.nodes if node != first}
        await world.settle(0.1)
        world.receiver.status = lambda posted: 200
        await world.settle(30)
        world.network.cut.clear()
        await world.settle(30)
        assert [posted.node != first for posted in world.receiver.taken] == [True]


@pytest.mark.slow
@pytest.mark.parametrize(("lost", "repeated"), [(0, False), (1, False), (3, True)])
@simulated
async def test_events_are_repeated_only_if_several_nodes_forget_what_was_delivered(
    lost: int, repeated: bool
) -> None:
    async with HookCluster() as world:
        await world.hook("bob/*")
        await world.make(*FEW)
        for name in FEW:
            await world.move(name)
        await world.settle()
        for number, box in enumerate(world.boxes.values()):
            await box.crash()
            if number < lost:
                box.cursors.cursors = {}
                box.cursors.saved = None
        for box in world.boxes.values():
            await box.start()
        await world.settle(30)
        assert (len(world.spans()) > len(FEW)) == repeated
        assert set(world.spans()) == {(name, 0, 2) for name in FEW}


@pytest.mark.long
@simulated
async def test_an_unavailable_receiver_gets_all_missed_events_when_it_recovers() -> None:
    async with HookCluster() as world:
        await world.hook("bob/*")
        await world.make(*MANY)
        world.receiver.status = lambda posted: 503
        for name in MANY:
            await world.move(name)
        await world.settle(60)
        assert len(world.receiver.tried) < 170
        for box in world.boxes.values():
            (state,) = await box.service.hooks.states(BOB)
            assert state.waiting == len(MANY)
            assert state.problem == "the receiver answered 503"
            assert 58 < box.runtime.hooks.oldest_s() < 62
        world.receiver.status = lambda posted: 200
        await world.settle(5)
        assert sorted(world.spans()) == sorted((name, 0, 2) for name in MANY)
        told = sum(
            (box.runtime.hooks.delivery.results for box in world.boxes.values()), Counter[str]()
        )
        assert told == {"ok": len(MANY), "failed": len(world.receiver.tried) - len(MANY)}
        await world.settle(2)
        assert [box.runtime.hooks.oldest_s() for box in world.boxes.values()] == [0, 0, 0]


@pytest.mark.parametrize("bad", [1, 2])
@simulated
async def test_failed_deliveries_for_some_repositories_do_not_delay_other_repositories(
    bad: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The second failure is followed by the longest pause.
    monkeypatch.setattr(backlog, "PAUSE_SHARE", 1000)
    async with HookCluster() as world:
        good, *others = [name for name in MANY if world.sender(name) == A]
        await world.hook("bob/*")
        await world.make(good, *others[:bad])
        world.receiver.status = lambda posted: 200 if posted.data["repository"] == good else 422
        for name in others[:bad]:
            await world.move(name)
        await world.settle(5)
        tried = len(world.receiver.tried)
        for version in range(2, 7):
            await world.move(good)
            await world.settle(2.5)
            assert world.spans()[-1][2] == version
        assert len(world.receiver.tried) <= tried + 5 + bad, "they go on pausing"


@pytest.mark.long
@simulated
async def test_hanging_receivers_do_not_delay_pushes_or_other_hooks() -> None:
    async with HookCluster() as world:
        mine = [name for name in MANY if world.sender(name) == A][: backlog.AT_ONCE + 1]
        other = next(
            name for name in (f"eve/r{number}" for number in range(30)) if world.sender(name) == A
        )
        await world.make(other, *mine)
        for number in range(3):
            await world.hook("bob/*", name=f"dead-{number}")
        await world.hook("eve/*", by=EVE, url=f"{TARGET}/well")
        world.receiver.status = lambda posted: 200 if posted.url.endswith("/well") else HANGS
        for name in mine:
            await world.move(name)
        await world.settle(2)
        assert world.receiver.open == 3 * 4
        began_at = world[A].clock.now()
        await world.move(mine[0])
        await world.move(other)
        assert world[A].clock.now() - began_at < 0.1
        await world.settle(2)
        assert world.spans() == [(other, 1, 2)]
        for number in range(3, 20):
            await world.hook("bob/*", name=f"dead-{number}")
        for name in mine:
            await world.move(name)
        await world.settle(35)  # until every hook has failed once
        assert world.receiver.open_most == AT_ONCE
        for _ in range(6):
            version = await world.move(other)
            await world.settle(2)
            assert world.spans()[-1] == (other, version - 1, version)


@pytest.mark.long
@simulated
async def test_a_sender_does_no_work_unless_there_are_hooks_and_new_changes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with HookCluster() as world:
        sender = world[A].runtime.hooks
        calls = Counter[str]()
        one_round = sender._round
        page = sender.page

        async def counted_round() -> None:
            calls["rounds"] += 1
            await one_round()

        def counted_page(asked: HookCursors) -> object:
            calls["asked"] += 1
            return page(asked)

        monkeypatch.setattr(sender, "_round", counted_round)
        monkeypatch.setattr(sender, "page", counted_page)

        async def calls_of_a_minute(push: bool) -> set[str]:
            await world.settle()
            calls.clear()
            if push:
                await world.move("bob/web")
            await world.settle(60)
            return set(calls)

        await world.make("bob/web")
        assert await calls_of_a_minute(push=True) == set()
        await world.hook("bob/*")
        assert await calls_of_a_minute(push=True) == {"rounds", "asked"}
        assert await calls_of_a_minute(push=False) == {"rounds"}
        await world.service.hooks.remove(BOB, "ci")
        assert await calls_of_a_minute(push=True) == set()
        assert not world[A].cursors.cursors


async def pause_by(world, status):
    """Makes the receiver answer only the first event with ``status``.
    Then pushes, so that every sender has an event."""
    await world.make(*FEW)
    assert len({world.sender(name) for name in FEW}) == 3
    await world.hook("bob/*")
    world.receiver.status = lambda posted: status if len(world.receiver.tried) == 1 else 200
    await world.move(FEW[0])
    await world.settle(2)
    for name in FEW[1:]:
        await world.move(name)


@simulated
async def test_retry_after_pauses_the_hook_on_every_node():
    async with HookCluster() as world:
        world.receiver.retry_after_s = 30
        await pause_by(world, 429)
        await world.settle(35)
        first, *later = world.receiver.tried
        assert len(later) == 9
        assert min(posted.at for posted in later) >= first.at + 30


@pytest.mark.long
@simulated
async def test_status_410_pauses_the_hook_until_a_test_event_succeeds():
    async with HookCluster() as world:
        await pause_by(world, 410)
        box = world[world.sender(FEW[0])]
        await box.crash()
        await box.start()
        await world.settle(30)
        assert len(world.receiver.tried) == 1
        (state,) = await box.service.hooks.states(BOB)
        assert "410: paused until gitquorum hook test" in state.problem
        assert (await box.service.hooks.test(BOB, "ci")).ok
        await world.settle()
        assert len(world.receiver.taken) == 1 + 9
