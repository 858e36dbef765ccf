"""Tests names and rights in a real journal and index (N7).
They must match those of the nodes with fake ones (K6)."""

import shutil
import subprocess

import pytest

from node.protocol.consensus.set_aside import Cause
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import ENTRY_PREFIX, entry_tag
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from node.storage.journal.journal import SqliteJournal
from node.storage.list_index import SqliteIndexFolder
from tests.support.in_process import insides
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import OPERATOR, A, InProcessCluster, oid
from tests.support.waiting import until


def is_on_disk(box):
    refs = box.service.access.refs
    return refs.resident is not refs


@pytest.mark.long
async def test_the_repository_list_on_disk_survives_restart_repair_and_rejoin(
    tmp_path, monkeypatch
):
    cluster = InProcessCluster(disks=tmp_path)
    box = cluster[A]
    folder = tmp_path / A / "gitquorum/access.git"

    def open_disk():
        box.journal = SqliteJournal.open(tmp_path / A, node=A, cluster=cluster.config(A).cluster)
        box.index_folder = SqliteIndexFolder(tmp_path / A)

    async def check(*live):
        client = Client(cluster)
        assert [name for name, _ in box.runtime.cluster.catalog.names("", 9)] == list(live)
        assert (
            (await client.resolve("acme/old")).key
            == (await client.resolve("acme/new")).key
            == "acme/old"
        )
        assert [key for key, _ in await client.service.names.trash(OPERATOR, "", 9)] == [
            "acme/gone"
        ]

    open_disk()
    async with cluster:
        client = Client(cluster)
        for name in ("acme/old", "acme/gone"):
            committed(await client.create(name))
        committed(await client.rename("acme/old", "acme/new"))
        committed(await client.delete("acme/gone"))
        await until(lambda: is_on_disk(box))
        await check("acme/new")
        committed(await client.create("acme/later"))
        await check("acme/later", "acme/new")

        await box.release().stop()
        shown = subprocess.check_output(["git", "-C", folder, "for-each-ref"], text=True)  # noqa: ASYNC221
        assert "refs/tags/cluster/nodes" in shown
        assert ENTRY_PREFIX not in shown
        open_disk()
        box.store = DiskObjects(tmp_path / A, GitLimits(free_bytes_min=0))
        await box.start()
        await until(lambda: is_on_disk(box) and box.service.status.state().write_ready)
        await check("acme/later", "acme/new")
        assert not (await box.runtime.integrity.examine(ACCESS_REPOSITORY.key)).found

        await insides.damage(
            box.journal, "UPDATE refs SET oid = ? WHERE name = ?", oid(7), entry_tag("acme/later")
        )
        causes = []
        set_aside = box.journal.set_aside
        monkeypatch.setattr(
            box.journal,
            "set_aside",
            lambda key, aside: causes.append(aside.cause) or set_aside(key, aside),
        )
        other = Client(cluster, cluster.nodes[1])
        committed(await other.rename("acme/later", "acme/last"))
        await until(lambda: box.runtime.integrity.state().repaired)
        await until(
            lambda: box.runtime.cluster.catalog.names("", 1) == [("acme/last", "acme/later")]
        )
        assert set(causes) == {Cause.DAMAGED}
        await check("acme/last", "acme/new")

        await box.release().stop()
        shutil.rmtree(tmp_path / A)
        monkeypatch.setattr("node.protocol.recovery.snapshot.FAR", 0)
        monkeypatch.setattr("node.protocol.recovery.snapshot.REFS_PER_PAGE", 3)
        open_disk()
        received = []
        receive = box.journal.receive_list
        monkeypatch.setattr(box.journal, "receive_list", lambda: received.append(1) or receive())
        box.store = DiskObjects(tmp_path / A, GitLimits(free_bytes_min=0))
        await box.start()
        await until(
            lambda: (
                box.journal.identity.incarnation > 1
                and not box.journal.epochs.unrestored
                and is_on_disk(box)
            ),
            30,
        )
        assert received
        await check("acme/last", "acme/new")
