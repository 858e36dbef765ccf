"""Finds the files that a repository lists, but that the cluster can no longer deliver (L8).

Each request starts a new check of all the repository's files. Only the result of a slow check is
reused, so that a client that polls gets an answer, and cannot keep the bucket busy.
"""

import asyncio
from dataclasses import dataclass

from node.cluster.replica.transfer.availability import FileAvailability
from node.common.concurrency_limiter import ANY, ConcurrencyLimiter, owner_in
from node.common.lru_cache import LruCache
from node.common.ports.errors import NodeError, ReadUnavailable
from node.common.ports.system import Clock
from node.common.tasks import Tasks
from node.protocol.model.ids import Digest, RepoId
from node.protocol.model.lfs import ListedFile
from node.protocol.model.register import Register

CHECKS_MAX = 4
CHECKS_WAITING_MAX = 256
CHECK_WAIT_S = 3600.0
SLOW_S = 1.0
"""A check is slow if it takes this long, including the wait for its turn."""
REUSE_FACTOR = 10
"""The result of a slow check is reused for this multiple of its duration."""
REUSE_S_MAX = 600.0
FILES_MAX = 500_000
"""The maximum total number of lost files in the results that are kept."""
REPOSITORIES_MAX = 20_000


@dataclass(frozen=True, slots=True)
class _Result:
    lost: tuple[ListedFile, ...]
    problem: str
    """Why the check could not be completed, or an empty string."""
    ended_at: float
    reuse_s: float


class LostFiles:
    """Checks whole repositories for lost files. ``close`` stops the checks."""

    def __init__(self, clock: Clock, availability: FileAvailability) -> None:
        self._clock = clock
        self._availability = availability
        self._results = LruCache[RepoId, _Result](FILES_MAX)
        self._running: dict[RepoId, asyncio.Task[_Result]] = {}
        self._turns = ConcurrencyLimiter.for_node(
            "checks for lost files", at_once=CHECKS_MAX, wait_s=CHECK_WAIT_S
        )
        self._tasks = Tasks()

    async def close(self) -> None:
        await self._tasks.end()

    async def of(self, register: Register, wait_s: float) -> set[Digest] | None:
        """Returns ``None`` if the check takes longer than ``wait_s``. It then continues in the
        background. Raises ``ReadUnavailable`` if the answer cannot be known."""
        if not register.files:
            return set()
        result = self._results.get(register.repository)
        if result is None or self._clock.now() - result.ended_at >= result.reuse_s:
            task = self._start(register)
            if task is not None:
                await asyncio.wait([task], timeout=wait_s)
            if task is None or not task.done() or task.cancelled():
                return None
            result = task.result()
        if result.problem:
            raise ReadUnavailable(result.problem)
        return _still_lost(register, result)

    def last_seen(self, register: Register) -> set[Digest]:
        """Returns the losses that the last check has found, and renews them once they are old."""
        result = self._results.get(register.repository)
        if result is None or not result.lost:
            return set()
        if self._clock.now() - result.ended_at >= REUSE_S_MAX:
            self._start(register)
        return _still_lost(register, result)

    def _start(self, register: Register) -> asyncio.Task[_Result] | None:
        repository = register.repository
        if repository not in self._running and len(self._running) < CHECKS_WAITING_MAX:
            self._running[repository] = self._tasks.spawn(self._check(register))
        return self._running.get(repository)

    async def _check(self, register: Register) -> _Result:
        began_at = self._clock.now()
        lost: tuple[ListedFile, ...] = ()
        problem = ""
        try:
            async with self._turns.turn(ANY, owner_in(register.repository)):
                files = [each.file for each in register.files.values()]
                found = await self._availability.check(register, files)
            lost = tuple(register.files[file.sha256] for file in found.lost)
            found.require_known()
        except NodeError as error:
            problem = str(error)
        finally:
            del self._running[register.repository]

        ended_at = self._clock.now()
        took_s = ended_at - began_at
        reuse_s = min(REUSE_FACTOR * took_s, REUSE_S_MAX) if took_s >= SLOW_S else 0.0
        size = max(len(lost), FILES_MAX // REPOSITORIES_MAX)
        result = _Result(lost, problem, ended_at, reuse_s)
        return self._results.put(register.repository, result, size)


def _still_lost(register: Register, result: _Result) -> set[Digest]:
    """Leaves out the files that were uploaded again or dropped since the check."""
    return {
        each.file.sha256 for each in result.lost if register.files.get(each.file.sha256) == each
    }
