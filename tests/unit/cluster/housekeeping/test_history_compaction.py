"""A node compresses old history, and repairs damaged blocks from its peers (K7).
All parts but the journal are simulated."""

from pathlib import Path
from typing import Any

import pytest

from node.cluster.housekeeping import history_compaction
from node.protocol.consensus.outcome import OutcomeKind
from node.storage.journal.journal import SqliteJournal
from tests.support.in_process.maintenance import FAST, KEY, scrub
from tests.support.in_process.runtime import A, B, InProcessCluster
from tests.support.values.old_history import flip, small_blocks, spans
from tests.support.waiting import until

BLOCK = 12


async def test_a_damaged_history_block_is_repaired_with_one_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def saved_bytes() -> Any:
        return next(
            each.value
            for each in cluster[A].runtime.readings()
            if each.name == "history_saved_bytes_total"
        )

    async def saved_more_than(size_bytes: float) -> Any:
        await until(lambda: saved_bytes() > size_bytes, every_s=0.02)
        assert await spans(journal) == [(1, BLOCK)]
        return saved_bytes()

    small_blocks(monkeypatch, BLOCK)
    monkeypatch.setattr(history_compaction, "PAUSE_S_MIN", 0.05)
    cluster = InProcessCluster(history_days=1e-8, **FAST)
    journal: Any = SqliteJournal.open(
        tmp_path, node=A, cluster=cluster.config(A).cluster, linger_s=0.05
    )
    cluster[A].journal = journal
    try:
        async with cluster:
            await until(lambda: cluster[A].service.status.state().write_ready, every_s=0.02)
            await cluster.create()
            for number in range(1, BLOCK + 2):
                assert (await cluster.push(A, number, number - 1)).kind is OutcomeKind.COMMITTED
            saved_once = await saved_more_than(0)
            assert (
                cluster[A]
                .service.status.state()
                .maintenance.startswith("compressing old history saved ")
            )
            before = [
                (each.change, each.certificate) for each in await journal.history(KEY, 0, 100)
            ]

            await flip(journal, 1)
            asked = cluster.network.sent[A, "History"]
            cluster[A].runtime.integrity.begin(None)
            await until(lambda: scrub(cluster, A).repaired == 1, every_s=0.02)
            assert cluster.network.sent[A, "History"] == asked + 1
            await saved_more_than(saved_once)
            assert [
                (each.change, each.certificate) for each in await journal.history(KEY, 0, 100)
            ] == before
            assert (await cluster.push(B, 99, BLOCK + 1)).kind is OutcomeKind.COMMITTED
    finally:
        await journal.close()
