"""The hooks of other repositories cost a push and a start nothing.
These tests count work, and do not measure time."""

from collections import Counter

import pytest

from node.protocol.messages import HookCursor, HookCursors
from node.records.access.hooks.hooks import Hook
from node.records.access.records import encode, tag_of
from node.records.access.state import AccessState
from node.service.delivery import backlogs, follower
from tests.support.in_process.runtime import A, simulated
from tests.unit.service.delivery.hook_cluster import BOB, TARGET, URL, HookCluster


async def work_beside(count, monkeypatch):
    """Counts what the nodes read and exchange for a push, while ``count`` idle repositories each
    have a hook and a cursor."""
    idle = {
        f"hook:h{number}": Hook(URL, (f"eve/r{number}",), "eve", 1, owned=True)
        for number in range(count)
    }
    others = AccessState().updated({tag_of(name): encode(hook) for name, hook in idle.items()})
    work = Counter()
    stored = AccessState.stored

    def counted(state, tag):
        work["hook records"] += tag.startswith("refs/tags/hook/")
        return stored(state, tag)

    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/web")
        await world.settle()
        access = world.service.access.state
        both = others.updated(
            {tag_of(name): encode(record) for name, record in access.records.items()}
        )
        for box in world.boxes.values():
            # Writing this many records through the protocol would take minutes.
            box.service.access._state = both
            box.cursors.cursors |= {
                (f"{name}@1", *hook.repos): HookCursor(f"{name}@1", *hook.repos, 2, 2)
                for name, hook in idle.items()
            }
            box.cursors.read_count = 0
        world.network.log.clear()
        with monkeypatch.context() as patched:
            patched.setattr(AccessState, "stored", counted)
            await world.move("bob/web")
            await world.settle(5)
        assert world.spans() == [("bob/web", 1, 2)]
        assert all(len(box.service.access.state.hooks) == count + 1 for box in world.boxes.values())
        work["cursors read"] = sum(box.cursors.read_count for box in world.boxes.values())
        work["cursors asked for"] = sum(
            len(each.events) for *_, each in world.network.log if isinstance(each, HookCursors)
        )
        assert not [
            backlog for box in world.boxes.values() for backlog in box.runtime.hooks.backlogs
        ]
    return work


@simulated
async def test_a_push_costs_the_same_beside_20_and_200_hooks(monkeypatch):
    few, many = [await work_beside(count, monkeypatch) for count in (20, 200)]
    assert few == many
    assert all(few.values())


@simulated
async def test_a_restarted_node_reads_only_the_repositories_that_have_events_waiting(monkeypatch):
    monkeypatch.setattr(follower, "PAGE", 1)
    async with HookCluster(nodes=(A,)) as world:
        names = [f"bob/r{number}" for number in range(8)]
        await world.make(*names)
        for number, name in enumerate(names):
            await world.hook(name, name=f"h{number}")
        world.receiver.status = lambda posted: (
            503 if posted.data["repository"] == names[-1] else 200
        )
        for name in names:
            await world.move(name)
        await world.settle(70)
        await world[A].crash()
        world[A].cursors.read_count = 0
        world.receiver.status = lambda posted: 200
        await world[A].start()
        await world.settle()
        assert sorted(world.spans()) == [(name, 1, 2) for name in names]
        assert 0 < world[A].cursors.read_count < len(names) - 1


@pytest.mark.long
@simulated
async def test_a_push_is_reported_promptly_while_more_hooks_are_failing_than_a_round_examines(
    monkeypatch,
):
    monkeypatch.setattr(backlogs, "ROTATED_MAX", 1)
    async with HookCluster() as world:
        await world.make("bob/web", "bob/api")
        for number in range(20):
            await world.hook("bob/api", name=f"h{number}", url=f"{TARGET}/down")
        await world.hook("bob/web")
        world.receiver.status = lambda posted: 503 if posted.url.endswith("/down") else 200
        await world.move("bob/api")
        await world.settle(30)
        await world.move("bob/web")
        await world.settle(1.5)
        assert world.spans() == [("bob/web", 1, 2)]
        world.receiver.status = lambda posted: 200
        await world.settle(30)
        assert len(world.spans()) == 21


@simulated
async def test_an_imported_hook_reports_the_pushes_since_its_creation():
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/other")
        await world.move("bob/web")
        await world.settle()
        await world.edit(
            {"hook:old": {"url": URL, "repos": ["bob/*"], "by": "bob", "since": 1, "owned": True}}
        )
        await world.settle()
        assert world.spans() == [("bob/web", 0, 2)]


@simulated
async def test_a_sender_that_has_passed_over_an_event_learns_of_it_from_the_other_voters(
    monkeypatch,
):
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/web")
        await world.settle()
        first = world.sender("bob/web")
        skipped = []
        monkeypatch.setattr(
            world[first].runtime.hooks._follower, "_hooks_of", lambda row: skipped.append(row) or {}
        )
        await world.move("bob/web")
        await world.settle()
        assert skipped
        assert [(posted.node, posted.data["to"]) for posted in world.receiver.taken] == [(first, 2)]
        assert [state.waiting for state in await world.service.hooks.states(BOB)] == [0]
