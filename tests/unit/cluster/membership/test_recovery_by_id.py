"""A repository can be recovered even if a majority of its voters is lost.
The lost voters can then be removed."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import Mock, patch

import pytest

from node.cli.diagnose.doctor import recovery as doctor_recovery
from node.common.ports.errors import RepositoryAbsent
from node.protocol.consensus.set_aside import Cause, SetAside
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.node_edits import NodeChangeRefused
from node.records.catalog.recovery_edits import may_succeed, successor_id
from node.service.quorum_loss import successor, survey
from node.service.quorum_loss.reports import RecoveryRefused
from tests.support.in_process.insides import replicas
from tests.support.in_process.lost_disks import FIVE, D, E, created_on, lose_disk, restored
from tests.support.in_process.moves import node_ids
from tests.support.in_process.names import Client, committed, parse
from tests.support.in_process.runtime import OPERATOR, A, B, C, InProcessCluster, simulated
from tests.support.waiting import until


@asynccontextmanager
async def stored_on_abc(nodes=FIVE):
    """Yields a cluster, a client connected to node C, and a repository ID. The repository contains
    one push."""
    async with InProcessCluster(nodes, replicas=3) as cluster:
        key = (await created_on(cluster, A, B, C)).key
        if len(nodes) > len(FIVE):
            await cluster.rebalanced()
        await cluster.settle(1)
        yield cluster, Client(cluster, C), key


async def lose(cluster, *nodes, through=C):
    for node in nodes:
        await cluster[node].crash()
    await cluster.settle(3)
    for node in nodes:
        await cluster.drain(node, through)


async def recover(cluster, key, node=C, accept_loss=True):
    """Performs the same steps as ``repo recover --id``."""
    service = cluster[node].service.recovery
    async with asyncio.timeout(120):
        while True:
            report = await service.recover("op", parse(key), accept_loss=accept_loss, by_id=True)
            if report.state != "copying":
                break
            await asyncio.sleep(1)
    return report


async def stranded(cluster, node=D, **options):
    found = []
    after = ""
    while after is not None:
        page = await cluster[node].service.recovery.stranded(after, **options)
        found = [*found, *page.repositories]
        after = page.next
    return found


async def recover_all_and_remove(cluster, *dead, through=D):
    reports = {
        each.id: await recover(cluster, each.id, each.source or through)
        for each in await stranded(cluster, through)
    }
    await cluster.rebalanced(through)
    for node in dead:
        await cluster[through].service.nodes.remove("op", node)
    assert await stranded(cluster, through) == []
    return reports


@simulated
async def test_a_trashed_repository_can_be_recovered_even_if_its_name_was_reused():
    async with stored_on_abc() as (cluster, client, key):
        committed(await client.delete(key))
        committed(await client.create(key))
        committed(await client.push(key, 7))
        namesake = client.lists.id_of(key)
        await cluster.settle(1)
        assert await stranded(cluster) == []
        assert {each.id for each in await stranded(cluster, voter=A)} == {
            key,
            namesake,
            ACCESS_REPOSITORY.key,
        }
        await lose(cluster, A, B)
        await cluster.settle(10)

        with pytest.raises(
            NodeChangeRefused,
            match=rf"{key} \(in the trash, --id {key}\).* repo recover --id {key} ",
        ):
            await cluster[C].service.nodes.remove("op", A)
        with patch.object(survey, "EXAMINED_MAX", 1):
            old, new = await stranded(cluster)
        assert old.id == key
        assert old.state == "trash"
        assert old.voters == (A, B, C)
        assert old.answering == (C,)
        assert old.source == C
        assert old.version == 3
        assert old.commands == (f"gitquorum repo recover --id {key} --from node-3 --accept-loss",)
        assert new.reference == f"{key} (--id {namesake})"

        await recover(cluster, namesake)
        with pytest.raises(
            RecoveryRefused,
            match=f"needs no recovery: .*; its name was used before by .*--id {key}",
        ):
            await client.service.recovery.recover("op", parse(key), accept_loss=True)
        kept = (await recover_all_and_remove(cluster, A, B))[key].new_id
        assert (await recover(cluster, key)).old_state == "abandoned", "repeating it is no error"
        assert [
            (each, listing.name)
            for each, listing in await client.service.names.trash(OPERATOR, "", 9)
        ] == [(kept, key)]
        committed(await client.undelete(kept, "alice/back"))
        assert await client.main("alice/back") == 1
        assert await client.main(key) == 7


@pytest.mark.slow
@pytest.mark.parametrize("state", ["erased", "erasing", "half-created"])
@simulated
async def test_recovery_frees_the_name_of_a_repository_that_has_no_content(state):
    async with stored_on_abc() as (cluster, client, key):
        if state == "erasing":
            committed(await client.delete(key))
        elif state == "erased":
            committed(await client.delete(key, permanent=True))
        else:
            candidates = (f"bob/r{n}" for n in range(99))
            key = next(
                name
                for name in candidates
                if set(cluster[C].runtime.nodes.place(name)) == {A, B, C}
            )
        await cluster[A].crash()
        await cluster[B].crash()
        if state == "erasing":
            await client.service.names.purge(key, by=OPERATOR)
        elif state == "half-created":
            await client.create(key)
        await lose(cluster)
        for node in (A, B):
            await cluster.drain(node, C)
        report = (await recover_all_and_remove(cluster, A, B))[key]
        assert report.old_state == state.replace("half-created", "live")
        assert report.new_id is None
        committed(await client.create("carol/parent"))
        parent = await cluster.read(C, parse("carol/parent"))
        committed(
            await client.service.names.create(
                parse(key), by=OPERATOR, head=None, key=None, parent=parent
            )
        )
        assert await client.main(key) == 0


@pytest.mark.slow
@simulated
async def test_a_repository_is_not_abandoned_while_its_last_voter_is_restarting():
    nodes = node_ids(7)
    async with stored_on_abc(nodes) as (cluster, _, key):
        await lose(cluster, A, B, through=D)
        await until(lambda: {A, B}.isdisjoint(cluster[D].service.access.voters.nodes), 60, 0.5)
        await cluster[C].crash()
        await cluster.settle(3)
        with pytest.raises(RecoveryRefused, match="no copy is reachable: start node-3"):
            await recover(cluster, key, D)


@simulated
async def test_the_former_names_of_a_recovered_repository_keep_working():
    async with stored_on_abc() as (cluster, client, key):
        committed(await client.rename(key, "alice/second"))
        committed(await client.rename("alice/second", "alice/third"))
        await lose(cluster, A, B)
        await recover_all_and_remove(cluster, A, B)
        assert [await client.main(name) for name in (key, "alice/second", "alice/third")] == [
            1,
            1,
            1,
        ]
        with pytest.raises(RepositoryAbsent, match="no repository has the ID"):
            await recover(cluster, "alice/third")


@simulated
async def test_the_report_suggests_draining_the_dead_voter_of_a_stranded_repository():
    async with stored_on_abc() as (cluster, client, key):
        await cluster[A].crash()
        await lose_disk(cluster[B])
        await restored(cluster[B], parse(key))
        await cluster.settle(3)
        for node in (B, D):
            (found,) = await stranded(cluster, node)
            assert found.answering == (C,)
            assert found.unrestored == (B,)
            assert found.commands[0] == "gitquorum node drain node-1"
        await cluster.drain(A, C)
        await recover_all_and_remove(cluster, A)
        await restored(cluster[B])
        assert await client.main(key) == 1


@simulated
async def test_recovery_does_not_use_a_copy_on_a_rolled_back_disk():
    async with stored_on_abc() as (cluster, _, key):
        await cluster[C].crash()
        committed(await Client(cluster, A).push(key, 2, 1))
        await cluster.settle(1)
        await cluster[B].crash()
        old_disk = cluster[B].copy_disk()
        await cluster[A].crash()
        cluster[B].wipe()
        await cluster[C].start()
        await cluster[B].start()
        await restored(cluster[B], parse(key))
        await lose_disk(cluster[B], old_disk)
        await restored(cluster[B], parse(key))
        await cluster.drain(A, D)
        await cluster.settle(3)
        assert (await recover(cluster, key, accept_loss=False)).unusable_copies == (B,)

        await cluster[C].crash()
        await cluster.settle(3)
        rejoin = "gitquorum rejoin --node node-2 --from node-4,node-5 --accept-loss --yes"
        with pytest.raises(RecoveryRefused, match=rejoin):
            await recover(cluster, key, D)
        seen = Mock(stranded=await stranded(cluster), working=[D], intact=lambda _: [])
        assert doctor_recovery._recover(seen, "").commands == (rejoin,)


@simulated
async def test_access_records_that_have_lost_their_majority_are_listed_as_stranded():
    async with stored_on_abc() as (cluster, _, key):
        for node in (A, B, E):
            await cluster[node].crash()
        await cluster.settle(3)
        assert {each.id: bool(each.commands) for each in await stranded(cluster)} == {
            key: True,
            ACCESS_REPOSITORY.key: False,
        }


@simulated
async def test_a_node_that_has_deleted_its_copy_is_not_used_as_a_source():
    async with stored_on_abc() as (cluster, _, key):
        await cluster.drain(C)
        await cluster.rebalanced()
        voters = (await cluster[C].service.recovery.stored(key)).voters
        for node in voters:
            await cluster[node].crash()
        await cluster.settle(3)
        found = await cluster[C].service.recovery.stored(key)
        assert (await cluster[C].replica(parse(key))).status().committed.version > 0
        assert found.voters == voters
        assert found.source is None
        assert found.copies == ()


@simulated
async def test_a_set_aside_copy_is_reported_and_does_not_block_recovery():
    async with stored_on_abc() as (cluster, _, key):
        await lose(cluster, A, B)
        await cluster[C].journal.set_aside(key, SetAside(Cause.HISTORY, "two values"))
        await replicas(cluster[C].runtime).reload(key, "set aside")
        report = (await recover_all_and_remove(cluster, A, B))[key]
        assert report.new_id is None
        assert report.unusable_copies == (C,)


@pytest.mark.long
@simulated
async def test_an_interrupted_recovery_can_finish_even_if_the_source_node_is_lost():
    async with stored_on_abc(node_ids(7)) as (cluster, client, key):
        await lose(cluster, A, B)
        first = await client.service.recovery.recover("op", parse(key), accept_loss=True)
        assert first.state == "copying"
        await cluster.settle(15)
        await lose(cluster, C, through=D)
        assert (await recover_all_and_remove(cluster, A, B, C))[key].new_id == first.new_id
        assert await Client(cluster, D).main(key) == 1


@simulated
async def test_recovery_copies_all_packs_even_if_they_need_several_requests():
    async with stored_on_abc() as (cluster, client, key):
        for new in (2, 3):
            committed(await cluster.push(C, new, new - 1, content=b"%d" % new, name=parse(key)))
        packs = set((await cluster.read(C, parse(key))).packs)
        await lose(cluster, A, B)
        with patch.object(successor, "PACKS_PER_REQUEST_MAX", 1):
            await recover(cluster, key)
        assert len(packs) == 3
        assert set((await cluster.read(C, await client.resolve(key))).packs) == packs


@simulated
async def test_a_repository_with_lost_history_can_be_recovered_once_it_is_archived():
    async with InProcessCluster(FIVE, replicas=3, access="tokens") as cluster:
        client = Client(cluster)
        key = "alice/project"
        committed(await client.create(key))
        node = cluster[A].runtime.cluster.catalog.wanted(key)[0]
        client = Client(cluster, node)
        committed(await client.push(key, 1))
        with pytest.raises(RecoveryRefused, match="needs no recovery"):
            await recover(cluster, key, node)
        cluster[node].runtime.activity.transfers.unfilled[key] = None
        with pytest.raises(RecoveryRefused, match=f"repo edit {key} --archived"):
            await recover(cluster, key, node)
        committed(await client.service.edits.edit(OPERATOR, {key: {"archived": True}}))
        archived_at = cluster[node].runtime.cluster.catalog.version
        report = await recover(cluster, key, node)
        assert (await cluster[node].replica(parse(key))).register.labeled >= archived_at
        assert client.lists.id_of(key) == report.new_id
        assert await client.main(key) == 1


@pytest.mark.parametrize("length", [3, 40, 50, 51, 64])
def test_the_original_id_is_recognized_after_repeated_recoveries(length):
    later = first = f"acme/{'x' * length}"
    for seed in "abc":
        later = successor_id(later, seed)
        assert may_succeed(later, first)
    assert not may_succeed(successor_id("acme/xxx-3f9a2c1b", "a"), "acme/xxx")
