"""Tests the contents of webhook events, and which changes produce events."""

from datetime import UTC, datetime
from itertools import pairwise
from unittest.mock import ANY

import pytest
from standardwebhooks import Webhook

from node.protocol.model.ids import ZERO_OID, RefName
from node.protocol.model.metadata_refs import RESTORE_OPTION, STATUSES_PREFIX
from node.protocol.model.names import RepositoryName
from node.service.delivery import events
from node.service.write.command import Command
from tests.support.in_process.runtime import OPERATOR, A, B, oid, push_to, simulated
from tests.unit.service.delivery.hook_cluster import ADA, BOB, URL, HookCluster


@simulated
async def test_a_hook_receives_signed_events_only_for_pushes_made_after_its_creation() -> None:
    async with HookCluster() as world:
        await world.make("bob/Web", "bob/idle", "eve/other")
        for name in ("bob/Web", "bob/Web", "bob/idle"):
            await world.move(name)
        secret = await world.hook("bob/*", "bob/web")
        await world.move("bob/Web", by=BOB)
        await world.move("eve/other")
        await world.settle(60)
        (posted,) = world.receiver.tried
        assert posted.url == URL
        assert posted.node == world.sender("bob/web")
        assert posted.data == {
            "id": "bob/web",
            "repository": "bob/Web",
            "exists": True,
            "created": False,
            "clone_url": f"{world.config(world.sender('bob/web')).client_url}/bob/Web.git",
            "from": 3,
            "to": 4,
            "changed_at": ANY,
            "pushes": 1,
            "by": ["bob"],
            "refs": [{"ref": "refs/heads/main", "before": oid(2), "after": oid(3)}],
            "refs_left_out": 0,
            "changes_left_out": 0,
        }
        at = datetime.fromtimestamp(int(posted.headers["webhook-timestamp"]), UTC)
        assert posted.headers["webhook-signature"] == Webhook(secret).sign(
            posted.headers["webhook-id"], at, posted.body
        )


@simulated
async def test_a_hook_added_on_a_node_with_a_fast_clock_misses_no_events(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with HookCluster() as world:
        await world.make("bob/web")
        with monkeypatch.context() as patch:
            patch.setattr(world[A].clock, "wall_ms", lambda: world[B].clock.wall_ms() + 3_600_000)
            await world.hook("bob/*")
        await world.settle(1)
        await world.move("bob/web")
        await world.settle()
        assert world.spans() == [("bob/web", 1, 2)]


@simulated
async def test_a_push_is_reported_even_if_the_next_change_has_an_earlier_timestamp(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A later push can have an earlier timestamp if a clock is slow, or if the push was checked
    before the hook was added."""
    async with HookCluster() as world:
        await world.make("bob/web")
        before_ms = world[A].clock.wall_ms()
        await world.hook("bob/*")
        await world.move("bob/web")
        with monkeypatch.context() as patch:
            patch.setattr(world[A].clock, "wall_ms", lambda: before_ms)
            await world.move("bob/web", ["large"])
        await world.settle()
        assert world.spans() == [("bob/web", 1, 3)]


@simulated
async def test_pushes_are_merged_into_one_event_while_the_receiver_is_down() -> None:
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/*")
        world.receiver.status = lambda posted: 503
        for branches, by in ((["main"], BOB), (["main", "next"], ADA), (["main"], BOB)):
            await world.move("bob/web", branches, by)
            await world.settle(5)
        world.receiver.status = lambda posted: 200
        await world.settle()
        (event,) = world.receiver.events
        assert event["from"] == 1
        assert event["to"] == 4
        assert event["pushes"] == 3
        assert event["by"] == ["ada", "bob"]
        assert [(ref["before"], ref["after"]) for ref in event["refs"]] == [
            (oid(0), oid(3)),
            (oid(0), oid(1)),
        ]
        ids = {(posted.data["to"], posted.headers["webhook-id"]) for posted in world.receiver.tried}
        assert len(world.receiver.tried) > len(ids) == len({name for _, name in ids}) == 3, (
            "an event keeps its id"
        )


@simulated
async def test_a_change_that_updates_no_refs_produces_no_event() -> None:
    async with HookCluster() as world:
        await world.hook("bob/*")
        await world.make("bob/web")
        await world.settle()
        await world.move("bob/web", ["main", "next"])
        await world.settle()
        await world.service.pushes.set_head(
            RepositoryName("bob", "web"), RefName("refs/heads/next"), by=BOB
        )
        await world.settle()
        assert [box.runtime.hooks.oldest_s() for box in world.boxes.values()] == [0, 0, 0]
        await world.move("bob/web")
        await world.settle()
        assert world.spans() == [("bob/web", 0, 2), ("bob/web", 2, 4)]
        assert [event["created"] for event in world.receiver.events] == [True, False]


@pytest.mark.slow
@simulated
async def test_frequent_pushes_produce_at_most_one_event_a_second() -> None:
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/*")
        for _ in range(80):
            await world.move("bob/web")
            await world.settle(0.05)
        await world.settle()
        times = [posted.at for posted in world.receiver.taken]
        assert len(times) > 2
        assert all(later - earlier >= 1 for earlier, later in pairwise(times))
        assert sum(event["pushes"] for event in world.receiver.events) == 80


@pytest.mark.long
@simulated
async def test_excess_refs_and_changes_are_omitted_and_counted(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(events, "CHANGES_MAX", 70)
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/*")
        await world.move("bob/web", [f"b{number}" for number in range(103)])
        await world.settle()
        world.receiver.status = lambda posted: 503
        for _ in range(75):
            await world.move("bob/web")
        await world.settle()
        world.receiver.status = lambda posted: 200
        await world.settle()
        counts = [
            (len(each["refs"]), each["refs_left_out"], each["changes_left_out"])
            for each in world.receiver.events
        ]
        assert counts == [(100, 3, 0), (0, 1, 5)]
        assert world.spans()[-1] == ("bob/web", 2, 77)


@simulated
async def test_a_push_is_reported_even_after_many_commit_status_updates(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(events, "CHANGES_MAX", 3)
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/*")
        for number in range(8):
            command = Command(f"{STATUSES_PREFIX}0{number}", ZERO_OID, oid(1))
            name = RepositoryName.parse("bob/web")
            outcome = await push_to(
                world.service, name, [command], by=OPERATOR, options=[RESTORE_OPTION]
            )
            assert outcome.position
        await world.move("bob/web")
        await world.settle(30)
        assert [[ref["ref"] for ref in each["refs"]] for each in world.receiver.events] == [
            ["refs/heads/main"]
        ]


@simulated
async def test_a_deletion_is_reported_instead_of_the_pushes_before_it() -> None:
    async with HookCluster() as world:
        await world.make("bob/web", "bob/gone")
        await world.hook("bob/*")
        await world.move("bob/web")
        await world.settle()
        world.receiver.status = lambda posted: 503
        for name in ("bob/web", "bob/gone"):
            await world.move(name, ["old"], BOB)
            await world.drop(name, permanent=True)
        await world.make("bob/web")
        await world.move("bob/web", ["new"])
        await world.settle()
        world.receiver.status = lambda posted: 200
        await world.settle()
        gone, web = sorted(world.receiver.events[1:], key=lambda event: event["repository"])
        assert gone["exists"] is False
        assert gone["to"] == 4
        assert gone["pushes"] == 0
        assert gone["by"] == ["ada"]
        assert gone["refs"] == []
        assert web["exists"] is True
        assert web["created"] is True
        assert web["from"] == 2
        assert web["to"] == 7
        assert web["by"] == ["ada"]
        assert [ref["ref"] for ref in web["refs"]] == ["refs/heads/new"]
