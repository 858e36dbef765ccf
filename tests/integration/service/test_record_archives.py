"""Old access records move from the packs to archives, and the access log keeps them all (K11)."""

import asyncio
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

from node.cli.backup.folder.backup_set import Outline
from node.cluster.replica.host import ReplicaHost
from node.common.ports.errors import NodeError, ReadUnavailable, StorageError
from node.protocol.model.change import ChangeKind
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import preferred
from node.records.access.archive import Archives, blobs_in, blocks_of, content_of
from node.records.access.records import ACCESS_REPOSITORY, tag_of
from node.records.access.rules import AccessRefused
from node.service.access.record_history import RecordHistory
from node.service.archives import archiver
from node.service.outposts.credentials import Credentials
from node.service.outposts.ref_history import Admission
from node.service.read.reads import Consistency
from node.service.records.access_log import LOST_RECORDS
from node.service.records.writer import RecordWriter
from node.storage.lfs.disk import FOLDER
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import OPERATOR, A, B, C, InProcessCluster
from tests.support.waiting import until

WEB = "acme/web"


@pytest.fixture(autouse=True)
def _small_archives(monkeypatch):
    monkeypatch.setattr(archiver, "VERSIONS_MAX", 6)
    monkeypatch.setattr(archiver, "RECENT_VERSIONS", 1)
    monkeypatch.setattr(archiver, "REST", 0)
    monkeypatch.setattr(archiver, "IDLE_S", 3600)


@asynccontextmanager
async def edited_often(folder, nodes, keep_s=0.05):
    """Yields a cluster, and the blob of a record's first version."""
    settings = {"access": "tokens", "replaced_packs_keep_s": keep_s}
    async with InProcessCluster(nodes, disks=folder, **settings) as cluster:
        committed(await Client(cluster, A, OPERATOR).create(WEB))
        await describe(cluster, "first")
        first = (await newest(cluster[A])).refs[tag_of(WEB)].oid
        for number in range(10):
            await describe(cluster, f"edit {number}")
        yield cluster, first


async def describe(cluster, text):
    committed(await cluster[A].service.edits.edit(OPERATOR, {WEB: {"about": text}}))


async def newest(box):
    return await box.service.reads.read(ACCESS_REPOSITORY, Consistency.LINEARIZABLE)


async def access_log(box):
    page = await box.service.access_log.page(0, 128, Consistency.LINEARIZABLE, client="ada")
    assert page.next is None
    return page.changes


async def archive(cluster):
    for box in cluster.boxes.values():
        await newest(box)
        await box.runtime.housekeeping.archiver.round()


async def wait_collected(box, oid):
    replica = await box.replica(ACCESS_REPOSITORY)
    async with asyncio.timeout(60):
        while await replica.read_blobs(replica.register, [oid]):  # noqa: ASYNC110
            await asyncio.sleep(0.2)


async def test_the_access_log_outlasts_the_collection_and_the_loss_of_copies(tmp_path):
    async with edited_often(tmp_path, (A, B, C)) as (cluster, first):
        logged = await access_log(cluster[A])
        assert len(logged) == 11
        await archive(cluster)
        for box in cluster.boxes.values():
            await wait_collected(box, first)
            assert await access_log(box) == logged
        register = await newest(cluster[A])
        assert Outline.of(register).large_files == {}

        await until(lambda: len(list(tmp_path.glob(f"*/{FOLDER}/??/*"))) == 3 * len(register.files))
        for path in (tmp_path / B / FOLDER).glob("??/*"):
            path.chmod(0o600)
            path.write_bytes(path.read_bytes()[::-1])
        assert await access_log(cluster[B]) == logged
        for path in (tmp_path / C / FOLDER).glob("??/*"):
            path.unlink()
        assert await access_log(cluster[C]) == logged


@pytest.mark.long
async def test_an_unreachable_archive_is_an_error_and_a_lost_one_is_noted(tmp_path):
    async with edited_often(tmp_path, (A, B, C)) as (cluster, first):
        box = cluster[A]
        logged = await access_log(box)
        runtime = box.runtime
        records = RecordHistory(
            runtime.replication.history,
            runtime.replication.replicas,
            runtime.replication.old_records,
            client="the outposts",
        )
        credentials = Credentials(records, box.service.access, WEB)
        admission = Admission(f"{WEB}/ci", logged[0].version, at_ms=0)
        await archive(cluster)
        await wait_collected(box, first)
        register = await newest(box)
        await until(lambda: len(list(tmp_path.glob(f"*/{FOLDER}/??/*"))) == 3 * len(register.files))
        snapshot = {path: path.read_bytes() for path in (tmp_path / B / FOLDER).glob("??/*")}
        for path in tmp_path.glob(f"*/{FOLDER}/??/*"):
            path.unlink()

        page = await box.service.access_log.page(0, 128, Consistency.LINEARIZABLE, client="ada")
        assert page.notes == (LOST_RECORDS,)
        assert "are lost" in (await credentials.of(admission)).flaw

        cluster.network.down.add(C)
        with pytest.raises(ReadUnavailable, match="archive"):
            await access_log(box)
        with pytest.raises(ReadUnavailable, match="archive"):
            await credentials.of(admission)

        for path, content in snapshot.items():
            path.write_bytes(content)
        assert await access_log(box) == logged


@pytest.mark.long
async def test_another_voter_steps_in_once_an_archive_is_overdue(tmp_path, monkeypatch):
    async with edited_often(tmp_path, (A, B, C)) as (cluster, first):
        register = await newest(cluster[A])
        idle = cluster[preferred(register.repository, register.voters, (A, B, C))]
        config = idle.runtime.housekeeping.archiver._env.config
        monkeypatch.setitem(vars(config), "sweep_share", 0)
        await archive(cluster)
        assert not (await newest(idle)).files
        monkeypatch.setattr(archiver, "OVERDUE_S", 1e-6)
        await archive(cluster)
        assert (await newest(idle)).files
        await wait_collected(idle, first)


async def test_names_and_rights_can_be_written_during_and_after_a_collection(tmp_path):
    # Another sweep may replace the listed packs before the test has read them, so they must stay.
    async with edited_often(tmp_path, (A,), keep_s=600) as (cluster, first):
        box = cluster[A]
        client = Client(cluster, A, OPERATOR)
        replica = await box.replica(ACCESS_REPOSITORY)
        async with box.store.repacker._turn:
            await archive(cluster)
            assert replica.register.marked_packs
            with patch.object(box.store._shared, "spare_bytes", lambda: 0):
                await describe(cluster, "first")
            committed(await client.create("acme/during"))
        await until(lambda: not replica.register.marked_packs)
        committed(await client.create("acme/after"))

        register = await newest(box)
        current = {ref.oid for ref in register.refs.values()}
        assert first in current
        # The newest pack reaches the disk some time after its change is acknowledged.
        assert await replica.write_out(register.position.version, patient=True)
        # This fails unless the listed packs have every blob.
        await box.store.repacker.reach(register.name, register.needs(0).packs, current)


async def test_no_record_is_collected_before_it_is_archived(tmp_path, monkeypatch):
    async with edited_often(tmp_path, (A,)) as (cluster, first):
        box = cluster[A]
        logged = await access_log(box)
        with (
            patch.object(ReplicaHost, "read_blobs", return_value={}),
            pytest.raises(StorageError, match="is missing on this node"),
        ):
            await archive(cluster)
        assert not (await newest(box)).files

        monkeypatch.setattr(archiver, "BYTES_MAX", 200)
        with (
            patch.object(RecordWriter, "change", side_effect=StorageError("killed")),
            pytest.raises(StorageError, match="killed"),
        ):
            await archive(cluster)
        with pytest.raises(AccessRefused):
            await box.service.sweeps.start(ACCESS_REPOSITORY, by=OPERATOR, now=True, orphans=True)
        register = await newest(box)
        assert len(register.files) == 1
        assert not register.marked

        monkeypatch.setattr(archiver, "BYTES_MAX", 10**6)
        await archive(cluster)
        await wait_collected(box, first)
        assert await access_log(box) == logged

        register = await newest(box)
        housekeeping = box.runtime.housekeeping
        too_far = Archives(register.refs).last_version + 1
        await housekeeping.replacing.submit(ChangeKind.MARK, register, keeps_from=too_far)
        with pytest.raises(NodeError, match="are not archived"):
            await housekeeping.packing.collector.collect(await newest(box))


def test_a_damaged_archive_loses_at_most_one_block_and_never_falsifies_a_record():
    contents = (b"record %d" % number for number in range(150))
    blobs = {ObjectFormat.SHA1.oid_of(b"blob", each): each for each in contents}
    content = content_of(blocks_of(list(blobs), blobs))
    assert blobs_in([content], blobs) == blobs
    order = list(blobs)
    blocks = [set(order[first : first + 64]) for first in (0, 64, 128)]
    for at in range(len(content)):
        damaged = bytearray(content)
        damaged[at] ^= 1 << at % 8
        found = blobs_in([bytes(damaged)], blobs)
        assert found.items() <= blobs.items()
        assert any(blobs.keys() - found.keys() <= block for block in blocks)


def damage(folder, node, share):
    """Flips one bit of the node's copy of each archive, at this share of its length."""
    for path in (folder / node / FOLDER).glob("??/" + "?" * 64):
        content = bytearray(path.read_bytes())
        content[int(len(content) * share)] ^= 1
        path.chmod(0o600)
        path.write_bytes(content)


async def test_a_damaged_archive_stops_the_collection_until_it_is_rebuilt(tmp_path):
    async with edited_often(tmp_path, (A,)) as (cluster, first):
        box = cluster[A]
        housekeeping = box.runtime.housekeeping
        logged = await access_log(box)
        async with box.store.repacker._turn:
            await archive(cluster)
            damage(tmp_path, A, 0.5)
            register = await newest(box)
            with pytest.raises(NodeError, match="missing or damaged"):
                await housekeeping.packing.collector.collect(register)

        await housekeeping.archive_repair.round()
        assert (await newest(box)).files.keys() == register.files.keys()
        await wait_collected(box, first)
        assert await access_log(box) == logged


@pytest.mark.long
async def test_what_one_node_can_read_of_a_lost_archive_outlasts_the_acceptance(tmp_path):
    async with edited_often(tmp_path, (A, B, C)) as (cluster, first):
        await archive(cluster)
        for box in cluster.boxes.values():
            await wait_collected(box, first)
        files = (await newest(cluster[A])).files
        await until(lambda: len(list(tmp_path.glob(f"*/{FOLDER}/??/*"))) == 3 * len(files))
        for node in (A, C):
            for path in (tmp_path / node / FOLDER).glob("??/*"):
                path.unlink()
        for path in (tmp_path / B / FOLDER).glob("??/*"):
            path.chmod(0o600)
            path.write_bytes(path.read_bytes()[:-30])
        readable = await access_log(cluster[B])
        assert any(each.problem for each in readable)
        assert await access_log(cluster[A]) != readable

        repair = cluster[A].service.archive_repair
        cluster.network.down.add(C)
        with pytest.raises(ReadUnavailable):
            await repair.losses()
        cluster.network.down.clear()
        await until(lambda: not cluster[A].runtime.cluster.peers.silent)
        losses = await repair.losses()
        assert {each.sha256 for each in losses} == files.keys()
        for loss in losses:
            accepted = await repair.accept(loss.sha256, by=OPERATOR)
            assert accepted == (loss if loss.records_lost else None)  # or it was rebuilt
        assert await repair.losses() == []
        assert await repair.accept(losses[0].sha256, by=OPERATOR) is None

        await newest(cluster[B])
        await cluster[B].service.archive_repair.round()
        assert await access_log(cluster[A]) == readable
        dropped = files.keys() - (await newest(cluster[A])).files.keys()
        assert dropped == {each.sha256 for each in losses if each.records_lost}
