"""Validates a small pack with a prestarted ``git index-pack``, in one call to a worker thread.

git opens no pack until it has read the header of its input. So a process can start in advance, and
receive the repository's packs when a push arrives (G1). This saves about two thirds of the time.
The list of alternates must not change, because git 2.56 reads it at startup. A node keeps only a
few prestarted processes, and an idle node keeps none.
"""

import asyncio
import os
import re
from dataclasses import replace
from pathlib import Path

import structlog

from node.common.ports.errors import DiskRefused, PackRefused
from node.common.tasks import Tasks
from node.protocol.model.ids import TxnId
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import scan
from node.storage.git.process import Git
from node.storage.git.receive.index_pack import Indexed, IndexPack, name_alternate

PREPARE_AFTER_S = 0.02
"""The delay before the next process is prestarted, so that the client gets its response first."""

_LACKS = re.compile("did not receive expected object|unresolved delta")

log = structlog.get_logger()


class PackValidator:
    """Validates the small packs of one node, each in a folder below the quarantine.
    Call ``close`` to stop it."""

    def __init__(self, git: Git) -> None:
        self._git = git
        self._warm: dict[IndexPack, asyncio.TimerHandle] = {}
        """The prestarted processes, each with its expiry timer."""
        self._coming = 0
        """The number of processes that are being started."""
        self._tasks = Tasks()
        self._closed = False

    async def validate(
        self, pack: bytes, repository: Path, object_format: ObjectFormat, txn: TxnId
    ) -> Indexed:
        """Validates the pack. Raises the errors of ``verdict``.
        On success, the caller must remove the result's folder."""
        indexed = None
        prestarted = self._take_prestarted(object_format)
        if prestarted is not None:
            indexed = await self._by(prestarted, pack, repository)
        if indexed is None:
            process = IndexPack(self._git, f"{self._git.quarantine}/{txn}", object_format)
            indexed = await self._by(process, pack, repository)
        assert indexed is not None
        return indexed

    def replenish(self, object_format: ObjectFormat) -> None:
        """Prestarts a process for the next push.
        Call this between pushes, so that the spawn does not delay a vote."""
        if not self._closed and len(self._warm) + self._coming < self._git.limits.warm_max:
            self._coming += 1
            self._tasks.spawn(self._warm_up(object_format))

    async def close(self) -> None:
        """Discards the prestarted processes.
        They are gone once the worker threads have finished."""
        self._closed = True
        await self._tasks.finished()
        for waiting in list(self._warm):
            self._expire(waiting)

    def _take_prestarted(self, object_format: ObjectFormat) -> IndexPack | None:
        """Takes the newest suitable process, so that surplus processes expire."""
        for process in reversed(self._warm):
            if process.object_format is object_format:
                self._warm.pop(process).cancel()
                return process
        return None

    async def _by(self, process: IndexPack, pack: bytes, repository: Path) -> Indexed | None:
        threads = self._git.threads
        indexed = None
        job = threads.finish(self._job, process, pack, repository)
        job.hurry = process.interrupt
        try:
            indexed = await job
        finally:
            if indexed is None:
                await threads.finish(process.discard)
        return indexed

    def _job(self, process: IndexPack, pack: bytes, repository: Path) -> Indexed | None:
        """Validates the pack in a thread.
        Returns ``None`` if a prestarted process was unreliable; the caller retries (G2)."""
        parents = scan(pack, process.object_format, self._git.limits.inflated_bytes_max)
        waited = process.started
        if waited and not process.ready:
            return None
        if waited:
            process.point(repository)
        else:
            process.start(repository)

        try:
            indexed = process.index(pack)
        except PackRefused as refused:
            if waited and _LACKS.search(str(refused)):
                return None
            raise

        if waited:
            # Drop the placeholder, or later processes would open each pack twice.
            name_alternate(process.folder, repository)
        if parents is None:
            raise PackRefused("pack cannot be read")
        return replace(indexed, parents=parents)

    async def _warm_up(self, object_format: ObjectFormat) -> None:
        folder = f"{self._git.quarantine}/.warm-{os.urandom(8).hex()}"
        process = IndexPack(self._git, folder, object_format)
        try:
            await asyncio.sleep(PREPARE_AFTER_S)
            if not self._closed:
                await self._git.threads.finish(process.start, None)
                idle_s = self._git.limits.warm_idle_s
                loop = asyncio.get_running_loop()
                self._warm[process] = loop.call_later(idle_s, self._expire, process)
        except DiskRefused as error:
            # The next push starts its own process, and reports the error to its client.
            log.debug("no git waits for the next push", reason=str(error))
        finally:
            self._coming -= 1
            if process not in self._warm:
                self._git.threads.submit(process.discard)

    def _expire(self, process: IndexPack) -> None:
        """Discards a prestarted process.
        Files that cannot be removed now are removed at the next start."""
        self._warm.pop(process).cancel()
        self._git.threads.submit(process.discard)
