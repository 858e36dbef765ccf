"""Full nodes with real git: who repacks and when (K8), who verifies packs (K2), and when obsolete
packs are deleted (K4)."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from structlog.testing import capture_logs

from node.cli.diagnose import dataloss
from node.cli.diagnose.audit import audit
from node.cluster.housekeeping import pack_scheduler
from node.cluster.moves import handovers, rebalancer
from node.cluster.replica import syncer
from node.common.counts import Load
from node.protocol.messages import Commit, Download, Stage, Vote
from node.protocol.model.change import Change, ChangeKind, PackRef
from node.protocol.model.ids import NodeId
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential
from node.service.delivery import events
from node.storage.git.packs import repacker
from tests.support.fakes.fakes import pack_of
from tests.support.in_process import insides
from tests.support.in_process.moves import node_ids
from tests.support.in_process.repacked import files_of, pack_files, push, replacing
from tests.support.in_process.runtime import A, B, C, InProcessCluster, one_repository
from tests.support.values.access import user
from tests.support.values.git import MAIN, NAME, Thing, git, history
from tests.support.values.git import register as nothing
from tests.support.waiting import until

SOON: dict[str, Any] = {"join_packs": 4, "replaced_packs_keep_s": 0.05}


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(syncer, "SYNC_DELAY_S", 0.02)
    monkeypatch.setattr(pack_scheduler, "TICK_S", 0.02)
    # At low priority, git would take seconds while other tests run.
    monkeypatch.setattr(repacker, "NICE", 0)


async def pushes(
    cluster: InProcessCluster, nodes: Sequence[NodeId], parent: Thing | None = None
) -> Thing:
    """Pushes one commit through each of ``nodes``. Returns the last commit."""
    for node in nodes:
        things = history(1, parent.raw if parent else b"", parent)
        await push(cluster, node, MAIN, parent, things)
        parent = things[-1]
    assert parent is not None
    return parent


async def joins(cluster: InProcessCluster, node: NodeId = A) -> list[Change]:
    await cluster[node].journal.flush()
    return [
        it.change
        for it in await cluster[node].journal.history(NAME.key, 0, 1000)
        if it.change.kind is ChangeKind.PACK
    ]


def files(cluster: InProcessCluster, node: NodeId) -> set[str]:
    return pack_files(cluster[node].store.path(str(NAME)))


async def tidy(cluster: InProcessCluster, count: int) -> Register:
    """Waits until every node has ``count`` packs, and no other file."""
    for node in cluster.nodes:
        if cluster[node].up:
            replica = await cluster[node].replica()
            await until(
                lambda it=replica, node=node: (
                    len(it.register.packs) == count
                    and files(cluster, node) == files_of(it.register)
                ),  # type: ignore[misc]
                every_s=0.02,
            )
            assert "missing" not in git(
                "-C", cluster[node].store.path(str(NAME)), "fsck", "--strict"
            )
    return replica.register


@pytest.mark.long
async def test_the_coordinator_repacks_and_every_node_deletes_the_old_packs(tmp_path: Path) -> None:
    def readings(node):
        return {(each.name, *each.labels): each.value for each in cluster[node].runtime.readings()}

    async with one_repository(disks=tmp_path, **SOON) as cluster:
        written = readings(B).get(("writes_total", "committed"), 0)
        with capture_logs() as logs:
            tip = await pushes(cluster, (A, A, C, B))
            register = await tidy(cluster, 1)
        assert [
            (change.requests[0].node, len(change.requests[0].replaces))
            for change in await joins(cluster)
        ] == [(B, 4)]
        assert register.refs[MAIN].oid == tip.oid
        assert not [line for line in logs if line["log_level"] in ("warning", "error")]
        assert (
            "1 repack replaced 4 packs and saved " in cluster[C].service.status.state().maintenance
        )
        await until(lambda: cluster[B].service.status.state().maintenance.endswith(": 4 so far"))
        read = readings(B)
        assert read["writes_total", "committed"] == written + 1, "a join is no client's write"
        assert read["packs_total", "replaced"] == read["packs_total", "deleted"] == 4
        assert read["packs_saved_bytes_total",]
        activity = await cluster[B].service.overview.activity(lambda _: True, 20, earlier=True)
        assert ChangeKind.PACK not in {each.kind for each in activity.pushes}


@pytest.mark.long
async def test_another_node_repacks_if_the_first_node_stalls(tmp_path: Path) -> None:
    async with InProcessCluster(
        disks=tmp_path, join_quiet_packs=2, join_quiet_s=0.5, replaced_packs_keep_s=0.05
    ) as cluster:
        # A's repack never finishes.
        cluster[A].store.repacker.join = lambda *_: asyncio.Event().wait()
        await cluster.create()
        await pushes(cluster, (A, A, A))
        await cluster.read(B)
        await cluster[A].release().stop()
        cluster.network.down.add(A)
        await tidy(cluster, 1)
        assert [change.requests[0].node for change in await joins(cluster, B)] in ([B], [C])


@pytest.mark.long
async def test_no_node_starts_a_second_repack_while_the_first_is_being_copied(tmp_path) -> None:
    settings = SOON | {"join_quiet_packs": 2, "join_quiet_s": 0.5}
    async with InProcessCluster(disks=tmp_path, **settings) as cluster:
        await cluster.create()
        # A node that is still repacking the lists would leave its turn to another node.
        lists = await cluster[A].replica(ACCESS_REPOSITORY)
        await until(lambda: len(lists.register.packs) == 1, every_s=0.02)
        await pushes(cluster, (A, A, A))
        deliver = cluster.network.rule
        cluster.network.rule = lambda *sent: 0.4 if type(sent[2]) is Download else deliver(*sent)
        await tidy(cluster, 1)
        senders = {
            sender
            for sender, _, message in cluster.network.log
            if type(message) is Stage and message.repository == NAME.key
        }
        assert len(senders) == 1


async def test_a_repack_that_loses_an_object_is_refused(tmp_path: Path) -> None:
    """A faulty node omits one pack from its repack, and its own check is broken too.
    Its peers must refuse the result (K2)."""
    async with InProcessCluster(disks=tmp_path, **SOON) as cluster:
        liar = cluster[A].store.repacker
        honest = cluster[A].store.repacker.join

        async def lying(name: str, packs: Sequence[PackRef]) -> PackRef:
            return await honest(name, packs[1:])

        liar.join = lying
        liar.check = lambda *_: asyncio.sleep(0)
        await cluster.create()
        with capture_logs() as logs:
            await pushes(cluster, (A,) * 4)
            await until(
                lambda: any(line["event"] in ("packs not joined", "packs joined") for line in logs)
            )
        assert [
            "lacks object" in line["reason"]
            for line in logs
            if line["event"] == "joined pack refused"
        ] == [True, True]
        assert await joins(cluster) == []


async def test_a_node_verifies_the_result_of_its_own_repack(tmp_path: Path) -> None:
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        honest = cluster[A].store.repacker.join
        cluster[A].store.repacker.join = lambda name, packs: honest(name, packs[1:])
        await cluster.create()
        with capture_logs() as logs:
            await pushes(cluster, (A,) * 4)
            await until(
                lambda: any(line["event"] in ("packs not joined", "packs joined") for line in logs)
            )
        assert await joins(cluster) == []


async def test_a_branch_that_is_deleted_and_pushed_again_keeps_its_pack(tmp_path: Path) -> None:
    """The same pack is pushed again after a repack made it obsolete, but before it is removed
    (K4)."""
    async with one_repository((A,), disks=tmp_path, **SOON) as cluster:
        branch = history(1, b"branch")
        steps = cluster[A].store.obsolete_packs
        wait_shielded = steps.wait_for_readers
        reached = asyncio.Event()
        go_on = asyncio.Event()

        async def stalled(name: str) -> None:
            reached.set()
            await go_on.wait()
            await wait_shielded(name)

        steps.wait_for_readers = stalled
        tip = await pushes(cluster, (A,))
        await push(cluster, A, "refs/heads/again", None, branch)
        replica = await cluster[A].replica()
        name = replica.register.needs(0).packs[-1].name
        await push(cluster, A, "refs/heads/again", branch[-1], [])
        await pushes(cluster, (A, A), tip)
        await asyncio.wait_for(reached.wait(), 30)
        assert name not in replica.register.packs
        await push(cluster, A, "refs/heads/again", None, branch)
        await replica.write_out()
        go_on.set()
        assert name in (await tidy(cluster, 2)).packs


@pytest.mark.long
async def test_the_pack_of_an_accepted_change_is_kept(tmp_path: Path) -> None:
    """A restart drops the staging area's reference to the pack, so that reference cannot protect
    the pack (K4)."""
    async with one_repository(disks=tmp_path, **SOON) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Vote | Commit) else 0.0
        )
        pushing = asyncio.create_task(pushes(cluster, (A,)))
        replica = await cluster[B].replica()

        def has_packs_in_doubt():
            doubt = replica.voter.record.in_doubt
            return doubt is not None and bool(doubt.packs)

        await until(has_packs_in_doubt)
        assert not replica.register.packs
        assert len(replica.packs_needed() or ()) == 1
        cluster.network.rule = lambda sender, to, message: 0.0
        await pushing


async def test_no_pack_is_removed_before_its_replacement_is_synced(tmp_path: Path) -> None:
    async with one_repository((A,), disks=tmp_path, **SOON) as cluster:
        store = cluster[A].store
        go_on = asyncio.Event()
        sync = store.sync

        async def stalled(name: str) -> str:
            await go_on.wait()
            return str(await sync(name))

        store.sync = stalled
        await pushes(cluster, (A,) * 4)
        replica = await cluster[A].replica()
        await until(
            lambda: (
                len(replica.register.packs) == 1 and files_of(replica.register) <= files(cluster, A)
            )
        )
        await asyncio.sleep(0.5)
        shown = [file for file in files(cluster, A) if file.endswith(".idx")]
        go_on.set()
        assert len(shown) == 5
        await tidy(cluster, 1)


async def test_hidden_packs_and_stray_packs_are_deleted_only_when_they_are_old(
    tmp_path: Path,
) -> None:
    async with one_repository(
        (A,), disks=tmp_path, join_packs=4, replaced_packs_keep_s=1.0
    ) as cluster:
        await pushes(cluster, (A,) * 4)
        await (await cluster[A].replica()).write_out()
        await until(
            lambda: sum(file.endswith(".replaced") for file in files(cluster, A)) == 4, every_s=0.02
        )
        # A restart also forgets the obsolete packs.
        removals = insides.packing(cluster[A].runtime)._removals
        removals.add = lambda *_: True
        removals.discard(NAME.key)
        await asyncio.sleep(0.5)
        assert len(files(cluster, A)) == 10
        del removals.add
        cluster[A].runtime.integrity.begin(None)
        await tidy(cluster, 1)


async def test_a_repack_yields_to_queued_pushes_for_a_limited_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Queued pushes delay a repack by at most ``GIVE_WAY_S_MAX`` (K8)."""
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        insides.packing(cluster[A].runtime)._pushes = SimpleNamespace(load=Load(1, 1, 1, 0))
        await cluster.create()
        await pushes(cluster, (A,) * 4)
        await asyncio.sleep(0.5)
        assert await joins(cluster) == []
        monkeypatch.setattr(pack_scheduler, "GIVE_WAY_S_MAX", 0.5)
        await tidy(cluster, 1)


@pytest.mark.long
async def test_a_node_catches_up_after_missing_the_deletion_of_packs(tmp_path: Path) -> None:
    async with one_repository(disks=tmp_path, **SOON) as cluster:
        tip = await pushes(cluster, (A, A))
        await cluster.read(C)
        away = cluster[C].release()
        cluster.network.down.add(C)
        tip = await pushes(cluster, (A, A), tip)
        await tidy(cluster, 1)
        for node in (A, B):
            cluster[node].store._stage.small._held.clear()  # simulates the passing of a minute
        cluster[C]._runtime = away
        with capture_logs() as logs:
            cluster.network.down.discard(C)
            assert (await tidy(cluster, 1)).refs[MAIN].oid == tip.oid
        reasons = [line["reason"] for line in logs if line["event"] == "history is not the way"]
        assert reasons
        assert not [reason for reason in reasons if "cannot be downloaded" in reason], (
            "it is told that they are gone"
        )


async def test_access_records_are_repacked_too_and_stay_readable(tmp_path: Path) -> None:
    async with InProcessCluster((A,), disks=tmp_path, access="tokens", **SOON) as cluster:
        service = cluster[A].service
        names = [f"user-{number}" for number in range(6)]
        for name in names:
            await service.edits.edit(Credential(operator=A), {name: user(name)})
        await until(lambda: cluster[A].runtime.activity.report.packs_deleted > 0)
        rights = await cluster.read(A, ACCESS_REPOSITORY)
        wanted = {ref.oid for ref in rights.refs.values()}
        assert (
            set(await (await cluster[A].replica(ACCESS_REPOSITORY)).read_blobs(rights, wanted))
            == wanted
        )
        assert len(rights.packs) < len(names) <= len(wanted)


def test_a_repack_appears_in_the_audit_but_not_in_events_or_data_loss_reports() -> None:
    first, second, joined = (pack_of(bytes([number]))[0] for number in range(3))
    change = replacing(nothing(), joined, first, second)
    span = events.Movement(0, 1)
    span.apply(change, lambda ref: True)
    assert span.is_event is False
    assert span.exists is True
    assert span.pushes == 0
    assert span.by == set()
    assert dataloss._moved(change) == ()
    assert [
        (row["what"], row["change"]) for row in audit._of_request(change, change.requests[0])
    ] == [("packs", "2 joined")]


@pytest.mark.long
async def test_only_the_new_voters_take_part_in_a_repack_after_a_move(tmp_path, monkeypatch):
    monkeypatch.setattr(handovers, "KEEP_S", 0.1)
    monkeypatch.setattr(rebalancer, "PASS_S", 0.05)
    async with InProcessCluster(node_ids(4), disks=tmp_path, replicas=3, **SOON) as cluster:
        await until(
            lambda: all(box.runtime.cluster.catalog.complete for box in cluster.boxes.values()),
            60,
            0.05,
        )
        await cluster.create(A, NAME)
        leaver, stayer, _ = (await cluster[A].replica(NAME)).voters.nodes
        tip = await pushes(cluster, [leaver] * 2)
        await until(cluster[leaver].store.path(str(NAME)).exists)
        await cluster.drain(leaver)
        await until(lambda: not cluster[leaver].store.path(str(NAME)).exists(), 60, 0.05)
        await pushes(cluster, [stayer] * 2, tip)
        cluster.nodes = tuple(node for node in cluster.nodes if node != leaver)
        await tidy(cluster, 1)
        stages = [
            (to, message) for _, to, message in cluster.network.log if isinstance(message, Stage)
        ]
        assert (
            set()
            < {to for to, message in stages if message.repository == NAME.key}
            <= set(cluster.nodes)
        )


@pytest.mark.long
async def test_a_low_push_size_limit_does_not_stop_repacks(tmp_path: Path) -> None:
    async with one_repository(disks=tmp_path, pack_bytes_max=1024, **SOON) as cluster:
        await pushes(cluster, (A,) * 4)
        assert len((await tidy(cluster, 1)).packs) == 1
