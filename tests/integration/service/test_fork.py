"""Forks on three nodes in one process, with real git."""

import asyncio
from pathlib import Path

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Download, Prepare, Stage
from node.protocol.model.ids import ZERO_OID, NodeId, RefName
from node.protocol.model.names import RepositoryName
from node.records.access.rules import Credential
from node.service.repositories import fork as forks
from node.service.repositories.fork import Forked
from node.service.write.command import Command
from tests.support.in_process.repacked import push
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    one_repository,
    push_to,
    simulated,
)
from tests.support.values.git import git, history, pack_of
from tests.support.values.lfs import download, upload
from tests.support.waiting import until

FORK = RepositoryName("ada", "experiment")


async def fork(cluster: InProcessCluster, node: NodeId = B, name: RepositoryName = FORK) -> Forked:
    return await cluster[node].service.forks.fork(NAME, name, by=Credential(), key=None)


@pytest.mark.long
async def test_forks_created_during_pushes_and_repacks_are_self_contained(tmp_path: Path) -> None:
    async with one_repository(disks=tmp_path, join_packs=3, replaced_packs_keep_s=0.2) as cluster:
        things = history(30)
        names = [RepositoryName("ada", f"fork-{number}") for number in range(4)]
        await push(cluster, A, MAIN, None, things[:3])

        async def pushes() -> None:
            for at in range(3, len(things), 3):
                await push(cluster, A, MAIN, things[at - 1], things[at : at + 3])
                await asyncio.sleep(0.03)

        pushing = asyncio.create_task(pushes())
        for name in names:
            assert (await fork(cluster, name=name)).outcome.kind is OutcomeKind.COMMITTED
            await asyncio.sleep(0.3)
        await pushing
        await until(lambda: cluster[A].runtime.activity.report.repacks, 60, 0.02)
        await cluster.delete()
        copies = []
        for box in cluster.boxes.values():
            for name in names:
                await cluster.read(box.node, name)
                await (await box.replica(name)).write_out()
                copies.append(box.store.path(str(name)))
    # Checked last, because a running node would delete obsolete packs while fsck reads them.
    for copy in copies:
        await asyncio.to_thread(git, "-C", copy, "fsck", "--strict")


@simulated
async def test_a_fork_copies_refs_and_files_but_not_locks() -> None:
    async with one_repository() as cluster:
        await cluster.push(A, 1, content=b"x" * 600_000)
        await upload(cluster, A, b"logo")
        await cluster[A].service.locks.lock(NAME, "logo.psd", by=Credential())
        await cluster[C].crash()
        await cluster.settle(3)
        forked = await fork(cluster)
        await cluster[C].start()
        await cluster.settle()
        asked = {
            message.repository
            for _, _, message in cluster.network.log
            if isinstance(message, Download)
        }
        assert FORK.key not in asked, "also the late node links"
        await cluster.delete()
        await cluster.settle(100)
        register = await cluster.read(C, FORK)
        assert register.refs == forked.parent.refs
        assert len(register.locks) == 0
        assert forked.copied_bytes == 0
        assert await download(cluster, C, b"logo", FORK) == b"logo"


@simulated
async def test_an_interrupted_fork_can_be_resumed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forks, "REFS_AT_ONCE", 2)
    async with one_repository() as cluster:
        commands = [
            Command(f"refs/heads/{branch}", ZERO_OID, "1" * 40)
            for branch in ("main", "x", "y", "z")
        ]
        await push_to(cluster[A].service, NAME, commands, b"pack")

        def rule(sender: str, to: str, message: object) -> float | None:
            last = isinstance(message, Prepare) and any(
                update.ref == MAIN for update in message.change.requests[0].updates
            )
            return None if last else 0.001

        cluster.network.rule = rule
        assert "is unfinished" in (await fork(cluster)).outcome.reason
        assert sorted((await cluster.read(A, FORK)).refs) == ["refs/heads/x", "refs/heads/y"]
        cluster.network.rule = lambda *_: 0.001
        await cluster.settle()
        assert (await fork(cluster, C)).outcome.kind is OutcomeKind.COMMITTED
        register = await cluster.read(A, FORK)
        assert len(register.refs) == 4
        assert register.head == MAIN
        dev = RefName("refs/heads/dev")
        await cluster.push(A, 2, ref=dev)
        await cluster[A].service.pushes.set_head(NAME, dev, by=Credential())
        assert (await fork(cluster)).outcome.kind is OutcomeKind.REJECTED


@simulated
async def test_a_fork_does_not_write_into_someone_elses_empty_repository() -> None:
    async with InProcessCluster() as cluster:
        await asyncio.gather(cluster.create(), cluster.create(name=FORK))
        await cluster.push(A, 1, content=pack_of())
        assert (await fork(cluster)).outcome.kind is OutcomeKind.REJECTED
        assert not (await cluster.read(A, FORK)).refs


@pytest.mark.long
@simulated
async def test_a_fork_is_not_reported_as_complete_after_a_concurrent_push() -> None:
    async with one_repository() as cluster:
        await cluster.push(A, 1, content=b"first")
        cluster.network.rule = lambda sender, to, message: (
            1.0 if isinstance(message, Stage) else 0.001
        )
        forking = asyncio.create_task(fork(cluster))
        await cluster.settle(0.5)
        await cluster.push(A, 2, name=FORK)
        assert "changed by others" in (await forking).outcome.reason
