"""Restoring a ref must protect all of the ref's objects from a sweep.
If that is impossible, the restore is refused."""

import pytest

from node.cluster.housekeeping.garbage_collection import GarbageCollector
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import ZERO_OID
from node.records.access.rules import Credential
from node.service.write.undo import NotRestored, restore_refs
from tests.support.in_process.garbage import SOON, TOPIC, held_up, mark, names, swept, with_garbage
from tests.support.in_process.runtime import A, InProcessCluster
from tests.support.values.git import NAME


async def test_a_branch_that_is_restored_during_a_sweep_keeps_its_objects(tmp_path, monkeypatch):
    # Restores the method that held_up replaces.
    monkeypatch.setattr(GarbageCollector, "collect", GarbageCollector.collect)
    reached, resume = held_up(GarbageCollector, "collect")
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        main, gone = await with_garbage(cluster)
        await mark(cluster)
        await reached.wait()
        outcome = await restore_refs(
            cluster[A].service.pushes,
            NAME,
            [RefUpdate(TOPIC, ZERO_OID, gone[-1].oid)],
            Credential(),
        )
        assert outcome.kind is OutcomeKind.COMMITTED
        resume.set()
        assert await swept(cluster) == names(*main, *gone)


async def test_restoring_a_swept_branch_is_refused(tmp_path):
    async with InProcessCluster((A,), disks=tmp_path, **SOON) as cluster:
        _, gone = await with_garbage(cluster)
        await mark(cluster)
        await swept(cluster)
        with pytest.raises(NotRestored, match="garbage collection"):
            await restore_refs(
                cluster[A].service.pushes,
                NAME,
                [RefUpdate(TOPIC, ZERO_OID, gone[-1].oid)],
                Credential(),
            )
