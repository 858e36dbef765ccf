"""Checks old history in rotation (R3), because a routine pass of the scrub reads only the newest
changes of each repository.

Every step reads the share that completes a rotation in ``ROTATION_S``, and stores its place. The
journal remembers any damage, and the scrub then repairs it.
"""

import asyncio
import math

import structlog

from node.cluster.replica.parts import Environment
from node.cluster.replica.replicas import Replicas
from node.common.jobs import Periodic
from node.common.ports.errors import StorageError
from node.common.ports.integrity import HistoryPlace, JournalIntegrity
from node.protocol.model.ids import RepoId

ROTATION_S = 14 * 86_400.0
"""The manual promises 30 days, because the history also grows during a rotation."""
STEP_S = 3600.0
"""The interval between steps, unless ``scrub_interval_s`` is shorter."""
FIRST_STEP_S = 600.0
STEP_VERSIONS_MIN = 2000
"""Lets a short history rotate sooner."""

log = structlog.get_logger()


class HistoryRotation:
    """Reads the old history of all repositories, in the order of their keys and versions."""

    def __init__(self, env: Environment, integrity: JournalIntegrity, replicas: Replicas) -> None:
        self._env = env
        self._integrity = integrity
        self._replicas = replicas
        self._step_s = min(STEP_S, env.config.scrub_interval_s)
        self._place = HistoryPlace()
        self._began_at = 0.0
        self.job = Periodic(
            "history_scrub",
            self._step,
            prepare=self._resume,
            first_s=min(FIRST_STEP_S, self._step_s),
            every_s=lambda: self._began_at + self._step_s - env.clock.now(),
            on_error=lambda error: log.error("scrub interrupted", error=str(error)),
        )

    async def _resume(self) -> None:
        self._place = await self._integrity.rotation_place()

    async def _step(self) -> None:
        self._began_at = self._env.clock.now()
        lengths = await self._integrity.old_history()
        share = math.ceil(sum(lengths.values()) * self._step_s / ROTATION_S)
        left = max(share, STEP_VERSIONS_MIN)
        start = self._place
        intact = True
        for repository, length in lengths.items():
            if repository < start.repository:
                continue
            since = start.version if repository == start.repository else 0
            while since < length:
                if left <= 0 or not self._replicas.open:
                    await self._store(start, intact=intact)
                    return
                try:
                    intact &= await self._check_page(repository, since)
                except StorageError as error:
                    log.warning("not scrubbed", repository=repository, reason=str(error))
                    break
                left -= self._place.version - since
                since = self._place.version
        self._place = HistoryPlace()
        await self._store(start, intact=intact)

    async def _check_page(self, repository: RepoId, since: int) -> bool:
        """Advances by one page, and returns whether it is intact."""
        clock = self._env.clock
        began_at = clock.now()
        intact, reached = await self._integrity.verify_old(repository, since)
        self._place = HistoryPlace(repository, reached)
        # Pause for as long as the work took, so that pushes can run.
        await asyncio.sleep(clock.now() - began_at)
        return intact

    async def _store(self, start: HistoryPlace, *, intact: bool) -> None:
        """A step that has found damage is not stored, because a restart forgets the damage."""
        if intact and self._place != start:
            await self._integrity.keep_rotation_place(self._place)
