"""Who may add, see and remove a hook, and which events a hook may receive."""

import asyncio
from typing import Any

import pytest
from structlog.testing import capture_logs

from node.common.ports.errors import Busy
from node.records.access.edit import HookAbsent, HookExists
from node.records.access.hooks.hooks import HOOKS_MAX
from node.records.access.records import RecordRefused, as_json
from node.records.access.rules import AccessRefused, Credential
from node.service.delivery.delivery import Superseded
from node.service.hooks import upkeep
from tests.support.fakes.hooks import HANGS
from tests.support.in_process.runtime import OPERATOR, A, B, C, InProcessCluster, simulated
from tests.unit.service.delivery.hook_cluster import ADA, BOB, EVE, TARGET, URL, HookCluster


@simulated
async def test_adding_a_hook_requires_admin_rights_on_all_its_repositories() -> None:
    async with HookCluster() as world:
        await world.make("eve/web", "eve/api")
        await world.edit(
            {"eve/web": {"grants": {"bob": "write"}}, "eve/api": {"grants": {"bob": "admin"}}}
        )
        for repos in (
            ["*"],
            ["eve/*"],
            ["eve/web"],
            ["eve/absent"],
            ["bob/*", "eve/web"],
            ["gitquorum/access"],
        ):
            with pytest.raises(AccessRefused):
                await world.hook(*repos)
        for weak in (Credential.of("bob-write"), Credential()):
            with pytest.raises(AccessRefused):
                await world.hook("bob/*", by=weak)
        await world.hook("bob/*", "eve/api")
        await world.hook("*", name="all", by=ADA)
        with pytest.raises(HookExists):
            await world.hook("eve/*", by=EVE)


@simulated
async def test_only_the_owner_and_cluster_admins_can_manage_a_hook() -> None:
    async with HookCluster() as world:
        first = await world.hook("bob/*")
        hooks = world[B].service.hooks
        assert [len(await hooks.states(by)) for by in (BOB, ADA, OPERATOR, EVE)] == [1, 1, 1, 0]
        for act in (hooks.test, hooks.remove):
            for name in ("ci", "absent"):
                with pytest.raises(HookAbsent, match=f"no hook {name}, or it is not yours"):
                    await act(EVE, name)
            with pytest.raises(AccessRefused):
                await act(Credential.of("bob-write"), "ci")
        with pytest.raises(AccessRefused):
            await hooks.states(Credential.of("bob-read"))
        assert not world.receiver.tried
        assert (await hooks.test(BOB, "ci")).ok
        await hooks.remove(BOB, "ci")
        assert await world.hook("bob/*") != first, "a new hook of an old name has another secret"
        await hooks.remove(ADA, "ci")
        await world.make("bob/web")
        await world.move("bob/web")
        await world.settle()
        assert world.receiver.events == [{"hook": "ci"}]


@simulated
async def test_only_a_cluster_admin_may_write_a_hook_record_directly() -> None:
    async with HookCluster() as world:
        await world.hook("bob/*")
        record = as_json(world.service.access.state.hooks["hook:ci"], hashes=True)
        for patch in (
            {"hook:ci": {"by": "ada"}},
            {"hook:ci": {"repos": ["*"]}},
            {"hook:new": record},
        ):
            with pytest.raises(AccessRefused):
                await world.edit(patch, BOB)
        await world.service.hooks.test(BOB, "ci")
        await world.edit({"hook:ci": None}, BOB)
        await world.edit(
            {"hook:ci": record, "hook:evil": {**record, "url": "http://169.254.169.254/"}}, ADA
        )
        assert as_json(world.service.access.state.hooks["hook:ci"], hashes=True) == record
        await world.make("bob/web")
        await world.move("bob/web")
        await world.settle()
        assert "not in hook_targets" in (await world.service.hooks.test(ADA, "evil")).summary
        assert [posted.url for posted in world.receiver.tried] == [URL, URL]


@simulated
async def test_hooks_are_limited_per_pattern_and_concurrent_test_deliveries_per_account() -> None:
    async with HookCluster() as world:
        for number in range(HOOKS_MAX):
            await world.hook("bob/*", name=f"h{number}")
        with pytest.raises(RecordRefused, match="has 20 hooks already"):
            await world.hook("bob/*")
        await world.hook("bob/web", name="web")
        await world.hook("eve/*", by=EVE)
        world.receiver.status = lambda posted: HANGS
        test = world.service.hooks.test
        found = await asyncio.gather(
            test(BOB, "h1"), test(BOB, "h2"), test(EVE, "ci"), return_exceptions=True
        )
        assert [isinstance(each, Busy) for each in found] == [False, True, False]


@pytest.mark.parametrize(
    "patch", [{"eve/web": {"grants": {"bob": None}}}, {"bob": {"disabled": True}}, {"bob": None}]
)
@simulated
async def test_an_unowned_hook_receives_nothing_once_its_creator_loses_read_access(
    patch: dict[str, Any],
) -> None:
    """Events that were already pending are not delivered either."""
    async with HookCluster() as world:
        await world.make("eve/web")
        await world.edit({"eve/web": {"grants": {"bob": "admin"}}})
        await world.hook("eve/web")
        await world.edit({"hook:ci": {"owned": False}})
        world.receiver.status = lambda posted: 503
        await world.move("eve/web")
        await world.settle()
        await world.edit(patch)
        tried = len(world.receiver.tried)
        world.receiver.status = lambda posted: 200
        await world.move("eve/web")
        await world.settle(0.3)
        (state,) = await world.service.hooks.states(ADA)
        assert state.waiting == 0
        assert all(words in state.problem for words in ("bob", "read eve/web"))
        await world.settle()
        assert len(world.receiver.tried) == tried > 0


@simulated
async def test_a_hook_receives_no_events_after_its_owner_is_removed() -> None:
    async with HookCluster() as world:
        await world.make("bob/web")
        await world.hook("bob/*")
        await world.edit({"bob": None})
        await world.move("bob/web")
        await world.settle()
        assert not world.receiver.tried


@simulated
async def test_changes_to_access_records_produce_no_webhook_events() -> None:
    async with HookCluster() as world:
        await world.hook("*", by=OPERATOR)
        await world.make("bob/web")
        await world.edit({"bob/web": {"public": True}})
        await world.move("bob/web")
        await world.settle()
        assert world.spans() == [("bob/web", 0, 2)]


@simulated
async def test_stale_access_records_do_not_leak_events_of_a_recreated_repository() -> None:
    async with HookCluster() as world:
        await world.make("eve/web")
        await world.edit({"eve/web": {"grants": {"bob": "admin"}}})
        await world.hook("eve/web")
        await world.settle()
        access = world[world.sender("eve/web")].service.access
        old = access.state
        refs = access.refs
        taken = access._loaded
        await world.drop("eve/web")
        await world.make("eve/web")
        await world.move("eve/web", ["secret"])
        await world.settle(0.001)
        # As if the sender had missed the change.
        access._state = old
        access.refs = refs
        access._loaded = taken
        await world.settle()
        assert not [posted for posted in world.receiver.tried if posted.data["exists"]]


@simulated
async def test_access_to_a_recreated_repository_does_not_expose_events_of_its_predecessor(
    monkeypatch,
) -> None:
    """An event of the deleted repository is still pending when the sender loads the access records
    of the new repository. The hook is not migrated yet, so its record ignores the deletion."""
    monkeypatch.setattr(upkeep, "PAGE", 0)  # holds the migration back
    async with HookCluster(trash_days=0) as world:
        await world.make("eve/web")
        await world.edit({"eve/web": {"grants": {"bob": "admin"}}})
        await world.hook("eve/web")
        await world.edit({"hook:ci": {"owned": None}})
        await world.edit({"eve/web": {"grants": {"bob": None}}})
        pushed = await world.move("eve/web", ["secret"])
        await world.drop("eve/web")
        await world.make("eve/web")
        await world.edit({"eve/web": {"public": True}})
        await world.settle()
        hook = world.service.access.state.hooks["hook:ci"]
        for version in (pushed, pushed + 1):
            with pytest.raises(Superseded):
                await world[A].runtime.hooks.delivery.deliver(
                    "hook:ci", hook, "eve/web", 0, version, waiting=None
                )  # type: ignore[arg-type]
        assert not any(posted.data["refs"] or posted.data["by"] for posted in world.receiver.tried)


@simulated
async def test_hooks_deliver_only_to_targets_on_the_allowlist() -> None:
    async with HookCluster() as world:
        for url in (
            "http://ci.example.org/",
            "https://ci.example.org:8443/",
            "https://ci.example.org.evil.org/",
        ):
            with pytest.raises(RecordRefused, match="is not in hook_targets"):
                await world.hook("bob/*", url=url)
        await world.hook("bob/*", url="https://CI.example.org:443/x")
        await world.make("bob/web")
        for targets, problem in (
            ((), f"the target {TARGET} is not in hook_targets of node-1"),
            ((TARGET,), ""),
        ):
            assert not world.receiver.tried
            world.set(hook_targets=targets)
            for box in world.boxes.values():
                await box.crash()
            for box in world.boxes.values():
                await box.start()
            await world.settle()
            await world.move("bob/web")
            await world.settle()
            assert [state.problem for state in await world.service.hooks.states(BOB)] == [problem]
        assert world.spans() == [("bob/web", 0, 2), ("bob/web", 2, 3)]
        assert world.receiver.tried[0].url == f"{TARGET}/x"


@simulated
async def test_a_hook_can_be_added_through_a_node_that_has_never_heard_of_a_dead_one() -> None:
    async with HookCluster() as world:
        await world[C].crash()
        await world[A].crash()
        await world[A].start()
        await world.settle()
        await world.hook("bob/*")
        assert [each.name for each in await world.service.hooks.states(BOB)] == ["ci"]


@simulated
async def test_an_open_cluster_explains_why_hooks_are_unavailable() -> None:
    async with InProcessCluster(hook_targets=(TARGET,)) as cluster:
        with pytest.raises(RecordRefused, match='set access = "tokens"'):
            await cluster[A].service.hooks.add(Credential(), "ci", URL, ["*"])


@simulated
async def test_a_failure_is_logged_once_and_without_the_url_path() -> None:
    async with HookCluster() as world:
        with capture_logs() as lines:
            await world.make("bob/web")
            await world.hook("bob/*")
            world.receiver.status = lambda posted: 502
            await world.move("bob/web")
            await world.settle()
        assert len(world.receiver.tried) > 3
        assert [line["reason"] for line in lines if line["event"] == "hook event not taken"] == [
            "the receiver answered 502"
        ]
        assert "s3cr3t" not in repr(lines)
