"""A garbage collection keeps the large files that other repositories store through ``lfs.url``
(L5)."""

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import ZERO_OID
from node.protocol.model.names import RepositoryName
from node.protocol.queries import FileReport
from node.records.access.rules import Credential
from node.service.lfs.borrowed import BorrowedFiles
from node.service.write.command import Command
from tests.support.in_process.lost_disks import FIVE
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    InProcessCluster,
    one_repository,
    push_to,
)
from tests.support.values.git import blob, commit, pack_of, tree
from tests.support.values.lfs import file_of, pointer, upload
from tests.support.waiting import until

SHARED = b"the logo of both"
LEAKED = b"a password"


async def point(cluster, node, name, *contents):
    """Creates the default branch with pointers, and returns its commit."""
    blobs = [blob(pointer(content)) for content in contents]
    root = tree(*((b"100644", b"%d" % number, each) for number, each in enumerate(blobs)))
    tip = commit(root)
    commands = [Command(MAIN, ZERO_OID, tip.oid)]
    pack = pack_of(*blobs, root, tip)
    service = cluster[node].service
    outcome = await push_to(service, name, commands, pack, options=(b"missing-files",))
    assert outcome.kind is OutcomeKind.COMMITTED
    return tip.oid


async def abandon(cluster, node, *contents):
    """Stores files whose only pointers here are unreachable."""
    for content in contents:
        await upload(cluster, node, content)
    tip = await point(cluster, node, NAME, *contents)
    root = tree((b"100644", b"README", text := blob(b"text")))
    other = commit(root)
    pack = pack_of(text, root, other)
    await push_to(cluster[node].service, NAME, [Command(MAIN, tip, other.oid)], pack)


async def borrow(cluster, content, *, without=None):
    """Creates a repository that points to the file, and of which ``without`` has no copy."""
    catalog = cluster[A].runtime.cluster.catalog
    names = (RepositoryName.parse(f"alice/game-{number}") for number in range(100))
    name = next(each for each in names if without not in catalog.place(each.key).nodes)
    node = catalog.place(name.key).nodes[0]
    await cluster[node].service.names.create(name, by=Credential(), head=None, key=None)
    await point(cluster, node, name, content)


async def left_after_sweep(cluster, node, *, orphans=False):
    service = cluster[node].service
    await service.sweeps.start(NAME, by=Credential(), now=True, orphans=orphans)
    replica = await cluster[node].replica()
    await until(lambda: not replica.register.marked_packs, every_s=0.02)
    return set(replica.register.files)


async def test_a_borrowed_file_outlives_its_last_pointer_until_an_admin_deletes_orphans(tmp_path):
    async with one_repository(disks=tmp_path) as cluster:
        await abandon(cluster, A, SHARED, LEAKED)
        sweeps = cluster[A].service.sweeps
        assert len((await sweeps.garbage(await cluster.read(A), now=True)).files) == 2
        await borrow(cluster, SHARED)

        preview = await sweeps.garbage(await cluster.read(A), now=True)
        assert preview.files == [file_of(LEAKED)]
        assert preview.orphans == [file_of(SHARED)]
        assert await left_after_sweep(cluster, A) == {file_of(SHARED).sha256}
        assert await left_after_sweep(cluster, A, orphans=True) == set()


async def test_the_borrower_may_be_on_other_nodes(tmp_path):
    async with InProcessCluster(FIVE, disks=tmp_path, replicas=1) as cluster:
        (node,) = cluster[A].runtime.cluster.catalog.place(NAME.key).nodes
        await cluster[node].service.names.create(NAME, by=Credential(), head=None, key=None)
        await abandon(cluster, node, SHARED, LEAKED)
        await borrow(cluster, SHARED, without=node)
        assert await left_after_sweep(cluster, node) == {file_of(SHARED).sha256}


@pytest.mark.parametrize(("answering", "kept"), [({A}, 0), (set(), 1)])
async def test_files_stay_unless_a_copy_of_every_repository_was_searched(
    tmp_path, monkeypatch, answering, kept
):
    report = BorrowedFiles.report

    async def as_earlier_release(self, files, lender):
        return await report(self, files, lender) if self._me in answering else FileReport((), ())

    monkeypatch.setattr(BorrowedFiles, "report", as_earlier_release)
    async with one_repository(disks=tmp_path) as cluster:
        await abandon(cluster, A, LEAKED)
        assert len(await left_after_sweep(cluster, A)) == kept
