"""The scrub reads old history in rotation, and a routine pass leaves it out."""

from unittest.mock import AsyncMock, patch

from node.cluster.repair import history_rotation
from node.common.ports.errors import StorageError
from node.common.ports.integrity import HistoryPlace
from tests.support.in_process.maintenance import cluster_with_pushes, look, scrub
from tests.support.in_process.runtime import A, InProcessCluster, simulated

LENGTHS = {"a/long": 30_000, "b/short": 200, "c/long": 9800}
PAGES = [(key, since) for key, length in LENGTHS.items() for since in range(0, length, 200)]


def rotating(monkeypatch, is_intact=lambda *page: True):
    """Returns a node whose rotation takes ten steps of 1 s, and the pages that it has read."""
    monkeypatch.setattr(history_rotation, "ROTATION_S", 10.0)
    monkeypatch.setattr(history_rotation, "STEP_S", 1.0)
    cluster = InProcessCluster((A,))
    read = []

    async def verify_old(_, key, since):
        read.append((key, since))
        return is_intact(key, since), since + 200

    integrity = type(cluster[A].journal.integrity)
    monkeypatch.setattr(integrity, "old_history", AsyncMock(return_value=LENGTHS))
    monkeypatch.setattr(integrity, "verify_old", verify_old)
    return cluster, read


@simulated
async def test_a_rotation_reads_each_page_once_in_its_time_even_across_a_crash(monkeypatch):
    cluster, read = rotating(monkeypatch)
    async with cluster:
        await cluster.settle(4.5)
        assert 0 < len(read) <= len(PAGES) / 2
        await cluster[A].crash()
        await cluster[A].start()
        await cluster.settle(7.5)
        assert read[: len(PAGES) + 1] == [*PAGES, PAGES[0]]


@simulated
async def test_damage_is_read_again_after_a_restart_but_does_not_stop_the_rotation(monkeypatch):
    cluster, read = rotating(monkeypatch, lambda *page: False)
    async with cluster:
        await cluster.settle(13)
        assert set(read) == set(PAGES)
        assert cluster[A].journal.integrity.place == HistoryPlace()


@simulated
async def test_an_unreadable_history_holds_up_no_other(monkeypatch):
    def is_intact(key, since):
        if key == "a/long":
            raise StorageError("disk I/O error")
        return True

    cluster, read = rotating(monkeypatch, is_intact)
    async with cluster:
        await cluster.settle(5)
        assert PAGES[-1] in read


@simulated
async def test_only_a_requested_pass_reads_all_history():
    async with cluster_with_pushes(scrub_interval_s=5.0) as cluster:
        integrity = cluster[A].journal.integrity
        integrity.verify_live = AsyncMock(return_value=[])
        with patch.object(integrity, "verify", wraps=integrity.verify) as whole:
            await cluster.settle(15)
            assert scrub(cluster, A).run > 1
            assert whole.call_count == 0
            await look(cluster, A)
            assert whole.call_count == 2, "once for each repository, with gitquorum/access"
