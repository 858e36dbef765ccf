"""Compresses old history (K7) in the background, one block at a time.
Each node compresses its own journal independently."""

import asyncio
from functools import partial

import structlog

from node.cluster.replica.parts import Environment
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.report import Report
from node.common.jobs import Periodic
from node.common.ports.errors import StorageError
from node.common.ports.journal import Journal
from node.protocol.model.ids import RepoId

DAY_S = 86_400.0
# Within these bounds, the pause before each round equals the ``history_days`` setting.
PAUSE_S_MIN = 1.0
PAUSE_S_MAX = 3600.0

KEYS_PAGE = 256
REST = 4
"""After compressing a block, the node pauses for this multiple of the compression time."""

log = structlog.get_logger()


class HistoryCompaction:
    """Periodically compresses the old history in this node's journal."""

    def __init__(
        self, env: Environment, journal: Journal, report: Report, replicas: Replicas
    ) -> None:
        self._clock = env.clock
        self._journal = journal
        self._report = report
        self._replicas = replicas
        self._age_s = env.config.history_days * DAY_S
        self.job = Periodic(
            "history_compaction",
            self._round,
            every_s=min(max(self._age_s, PAUSE_S_MIN), PAUSE_S_MAX),
            on_error=partial(_log_failure, ""),
        )

    async def _round(self) -> None:
        after = ""
        while self._replicas.open:
            page = await self._journal.integrity.compressible(after, KEYS_PAGE)
            if not page:
                break
            now_ms = (await self._clock.confirmed()).earliest_ms
            for repository in page:
                try:
                    await self._compress(repository, now_ms - round(self._age_s * 1000))
                except StorageError as error:
                    _log_failure(repository, error)
            after = page[-1]

    async def _compress(self, repository: RepoId, before_ms: int) -> None:
        clock = self._clock
        while self._replicas.open:
            began_at = clock.now()
            saved_bytes = await self._journal.integrity.compress(repository, before_ms)
            await asyncio.sleep(REST * (clock.now() - began_at))
            if saved_bytes is None:
                return
            self._report.history_bytes_saved += max(saved_bytes, 0)
            log.info("old history compressed", repository=repository, bytes=saved_bytes)


def _log_failure(repository: str, error: Exception) -> None:
    log.warning("old history not compressed", repository=repository, error=str(error))
