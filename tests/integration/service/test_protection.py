"""Pushes to protected refs: which updates are refused, and when git is run to check ancestry."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from node.common.ports.errors import StorageError
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import Commit, Message, Pong, Prepare
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from node.service.access.authorizer import FOLLOW_SHARE
from node.service.read.reads import Consistency
from node.service.write.command import Command
from node.service.write.protection import REWINDS_MAX
from tests.support.in_process.git_node import git
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    oid,
    push_to,
    simulated,
)
from tests.support.values.access import user

COMMITTED = OutcomeKind.COMMITTED
REJECTED = OutcomeKind.REJECTED
OPERATOR = Credential(operator=A)
ADA = Credential.of("ada-all")
BOB = Credential.of("bob-all")
TOPIC = RefName("refs/heads/topic")
TAG = RefName("refs/tags/v1")
NAME_OF_EVE = RepositoryName("eve", "work")
FORCE = "protected: force needs admin"


async def push(
    cluster: InProcessCluster,
    by: Credential,
    *moves: tuple[str, int, int],
    node: NodeId = A,
    atomic: bool = False,
) -> Outcome:
    commands = [Command(ref, oid(old), oid(new)) for ref, old, new in moves]
    return await push_to(cluster[node].service, NAME, commands, by=by, atomic=atomic)


async def edit(cluster: InProcessCluster, patch: dict[str, Any]) -> None:
    outcome = await cluster[A].service.edits.edit(OPERATOR, patch)
    assert outcome.kind is COMMITTED, outcome


async def begin(cluster: InProcessCluster) -> None:
    """Sets up admin ada, writer bob and three refs at commit 5. Waits until every node has applied
    these changes."""
    await edit(cluster, {"ada": user("ada", admin=True), "bob": user("bob")})
    await cluster[A].service.names.create(NAME, by=OPERATOR, head=None, key=None)
    await edit(cluster, {str(NAME): {"grants": {"bob": "write"}}})
    assert (await push(cluster, BOB, (MAIN, 0, 5), (TOPIC, 0, 5), (TAG, 0, 5))).kind is COMMITTED
    await cluster.settle(FOLLOW_SHARE * cluster.config(A).access_max_age_s + 0.1)


@simulated
async def test_a_push_updates_its_other_refs_when_a_protected_ref_is_refused() -> None:
    async with InProcessCluster(access="tokens") as cluster:
        await begin(cluster)
        outcome = await push(cluster, BOB, (MAIN, 5, 4), (TOPIC, 5, 4), (TAG, 5, 6))
        assert outcome.kind == COMMITTED
        assert dict(outcome.rejections) == {MAIN: FORCE, TAG: FORCE}
        outcome = await push(cluster, BOB, (MAIN, 5, 6), (TOPIC, 4, 6), (TAG, 5, 0), atomic=True)
        assert outcome.kind == REJECTED
        assert dict(outcome.rejections) == {TAG: FORCE}
        assert (await push(cluster, BOB, (MAIN, 5, 6))).kind is COMMITTED
        assert (await push(cluster, ADA, (MAIN, 6, 4), (TAG, 5, 0))).rejections == ()


@simulated
async def test_ancestry_is_not_checked_if_a_force_push_would_be_allowed() -> None:
    async with InProcessCluster(access="tokens") as cluster:
        await begin(cluster)
        cluster[A].store.failures["descends"] = StorageError("git was asked")
        assert (
            await push(cluster, BOB, (TOPIC, 5, 4), (RefName("refs/heads/new"), 0, 1))
        ).kind is COMMITTED
        assert (await push(cluster, ADA, (MAIN, 5, 4))).kind is COMMITTED
    async with InProcessCluster() as cluster:
        cluster[A].store.failures["descends"] = StorageError("git was asked")
        await cluster.create()
        for old, new in ((0, 5), (5, 4)):
            assert (await push(cluster, Credential(), (MAIN, old, new))).kind is COMMITTED


@simulated
async def test_a_changed_rule_applies_immediately_on_every_node() -> None:
    async with InProcessCluster(access="tokens") as cluster:
        await begin(cluster)
        cluster.network.rule = _only_when_asked
        await edit(cluster, {str(NAME): {"protect": {"HEAD": {"force": ["bob"]}}}})
        assert (await push(cluster, BOB, (MAIN, 5, 4), node=C)).kind is COMMITTED


@simulated
async def test_a_node_catches_up_before_checking_ancestry_if_it_lacks_the_old_commit() -> None:
    async with InProcessCluster(access="tokens", suspect_after_s=60) as cluster:
        await begin(cluster)
        await cluster.read(C)
        cluster.network.rule = _only_when_asked
        assert (await push(cluster, ADA, (MAIN, 5, 7))).kind is COMMITTED
        assert (await cluster.read(C, consistency=Consistency.LOCAL)).refs[MAIN].oid == oid(5)
        assert (await push(cluster, BOB, (MAIN, 7, 6), node=C)).rejections == ((MAIN, FORCE),)
        assert (await push(cluster, BOB, (MAIN, 7, 8), node=C)).kind is COMMITTED
        assert (await push(cluster, BOB, (MAIN, 3, 9), node=C)).code_of(MAIN) is Reason.REF_MOVED


@simulated
async def test_a_new_default_branch_is_protected_even_on_a_lagging_node() -> None:
    async with InProcessCluster(access="tokens", suspect_after_s=60) as cluster:
        await begin(cluster)
        await cluster.read(C)
        cluster.network.rule = _only_when_asked
        assert (await cluster[A].service.pushes.set_head(NAME, TOPIC, by=ADA)).kind is COMMITTED
        assert (await cluster.read(C, consistency=Consistency.LOCAL)).head == MAIN
        outcome = await push(
            cluster, BOB, (TOPIC, 5, 4), (RefName("refs/heads/other"), 0, 4), node=C
        )
        assert outcome.kind == COMMITTED
        assert list(dict(outcome.rejections)) == [TOPIC]
        assert outcome.code_of(TOPIC) is Reason.HEAD_MOVED
        assert (await push(cluster, BOB, (TOPIC, 5, 4), node=C)).rejections == ((TOPIC, FORCE),)


@simulated
async def test_concurrent_first_pushes_all_commit() -> None:
    async with InProcessCluster(access="tokens", repository_writes_max=1) as cluster:
        await edit(cluster, {"ada": user("ada", admin=True)})
        await cluster[A].service.names.create(NAME, by=ADA, head=None, key=None)
        outcomes = await asyncio.gather(
            *(push(cluster, ADA, (f"refs/heads/b{n}", 0, 1)) for n in range(5))
        )
        assert [outcome.kind for outcome in outcomes] == [COMMITTED] * 5


@simulated
async def test_a_ref_is_refused_once_the_push_has_used_up_its_ancestry_checks() -> None:
    async with InProcessCluster(access="tokens") as cluster:
        await begin(cluster)
        await edit(cluster, {str(NAME): {"protect": {"refs/heads/*": {}}}})
        branches = [f"refs/heads/b{n}" for n in range(REWINDS_MAX + 1)]
        assert (
            await push(cluster, BOB, *((branch, 0, 5) for branch in branches))
        ).kind is COMMITTED
        outcome = await push(cluster, BOB, *((branch, 5, 6) for branch in branches))
        ((refused, reason),) = outcome.rejections
        assert outcome.kind == COMMITTED
        assert refused == branches[-1]
        assert "push it again" in reason


@simulated
async def test_access_records_are_not_treated_as_protected_tags() -> None:
    async with InProcessCluster(access="tokens") as cluster:
        await begin(cluster)
        outcome = await cluster[B].service.edits.edit(BOB, {"bob": {"tokens": {"read": None}}})
        assert outcome.kind is COMMITTED, f"a tag in {ACCESS_REPOSITORY} moves"


def _only_when_asked(sender: NodeId, to: NodeId, message: Message) -> float | None:
    """Drops the messages that would notify C of other nodes' changes."""
    return None if to == C and isinstance(message, Prepare | Commit | Pong) else 0.001


async def test_a_user_can_be_disabled_while_a_slow_pre_receive_hook_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The hook must not occupy the upload slots, because changes to access records need those slots
    too."""
    monkeypatch.setattr("node.storage.git.receive.hook.HOOK_S", 60.0)
    program = tmp_path / "judge"
    work = tmp_path / "work"
    program.write_text("#!/bin/sh\nsleep 40\n")
    program.chmod(0o755)
    git("init", "--quiet", str(work))
    git("commit", "--quiet", "--allow-empty", "--message", "first", cwd=work)
    tip = Oid(git("rev-parse", "HEAD", cwd=work).decode().strip())
    whole = git("pack-objects", "--quiet", "--all", "--revs", "--stdout", cwd=work)
    async with InProcessCluster(
        (A,), disks=tmp_path / "nodes", access="tokens", pre_receive=program
    ) as cluster:
        service = cluster[A].service
        await service.edits.edit(OPERATOR, {"eve": user("eve")})
        await service.names.create(NAME_OF_EVE, by=Credential.of("eve-all"), head=None, key=None)

        async def push(number: int) -> None:
            new = [Command(RefName(f"refs/heads/b{number}"), ZERO_OID, tip)]
            await push_to(service, NAME_OF_EVE, new, whole, by=Credential.of("eve-write"))

        pushes = [asyncio.create_task(push(number)) for number in range(12)]
        await asyncio.sleep(1)
        async with asyncio.timeout(20):
            assert (
                await service.edits.edit(OPERATOR, {"eve": {"disabled": True}})
            ).kind is COMMITTED
        for each in pushes:
            each.cancel()
        await asyncio.gather(*pushes, return_exceptions=True)
