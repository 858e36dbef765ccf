"""Connects the node to the processes that write and read its index."""

import asyncio
import os
import shutil
import signal
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from node.common.ports.errors import Busy, StorageError
from node.common.tasks import Tasks
from node.protocol.search_queries import (
    CandidateQuery,
    Candidates,
    IndexedCopies,
    IndexedQuery,
    Matches,
    MatchQuery,
)
from node.service.search.index import IndexDamaged, Progress, Update
from node.service.workers.index import indexer
from node.service.workers.index.database import FOLDER
from node.service.workers.index.indexer import Answer, Compact, ListRepositories, Open, Request
from node.service.workers.index.jobs import IndexJob, IndexResult
from node.service.workers.jobs import HEAD_BYTES
from node.service.workers.pool import Workers

STEP_S = 600.0
"""The limit for one step. Listing the files of the largest repository takes about a minute."""
IDLE_S = 120.0
ENDING_S = 1.0
"""How long the indexer may take to close the database, before it is killed."""


class IndexProcesses:
    """Implements ``CodeIndex``. The indexer runs with ``environment``, which has no secrets."""

    def __init__(self, data_dir: Path, environment: Mapping[str, str], workers: Workers) -> None:
        self._folder = data_dir / FOLDER
        self._environment = environment
        self._workers = workers
        self._identity = ""
        self._process: Process | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._ending = Tasks()

    async def open(self) -> Progress:
        self._identity = ""
        progress = await self._request(Open())
        self._identity = progress.identity
        return progress

    async def repositories(self) -> Progress:
        return await self._request(ListRepositories())

    async def update(self, update: Update) -> Progress:
        return await self._request(update)

    async def compact(self) -> Progress:
        return await self._request(Compact())

    async def delete(self) -> None:
        await self.close()
        try:
            with suppress(FileNotFoundError):
                await asyncio.to_thread(shutil.rmtree, self._folder)
        except OSError as error:
            raise StorageError(f"{self._folder} cannot be deleted: {error.strerror}") from error

    async def close(self) -> None:
        self._end()
        await self._ending.finished()

    async def candidates(self, identity: str, query: CandidateQuery) -> Candidates:
        job = IndexJob(str(self._folder), (), identity, "", candidates=query)
        return (await self._read(job, query.client)).candidates or Candidates(refusal="no reply")

    async def copies(self, identity: str, query: IndexedQuery) -> IndexedCopies:
        job = IndexJob(str(self._folder), (), identity, "", copies=query)
        return (await self._read(job, query.client)).copies or IndexedCopies(refusal="no reply")

    async def matches(self, identity: str, query: MatchQuery) -> Matches:
        job = IndexJob(str(self._folder), (), identity, "", matches=query)
        return (await self._read(job, query.client)).matches or Matches(refusal="no reply")

    async def _read(self, job: IndexJob, client: str) -> IndexResult:
        result = await self._workers.run(job, client)
        if result.damage:
            raise IndexDamaged(result.damage)
        if result.problem:
            raise Busy(result.problem)
        return result

    async def _request(self, request: Request) -> Progress:
        if self._timer:
            self._timer.cancel()
        try:
            async with asyncio.timeout(STEP_S):
                answer = await self._exchange(request)
        except (OSError, EOFError) as error:
            self._end()
            raise StorageError(f"the indexer has stopped: {type(error).__name__}") from error
        except BaseException:
            self._end(patience_s=0.0)
            raise
        if failure := answer.failure:
            self._end()
            if failure.is_damage:
                raise IndexDamaged(failure.reason)
            raise StorageError(f"{self._folder}: {failure.reason}")

        self._timer = asyncio.get_running_loop().call_later(IDLE_S, self._end)
        if self._identity not in ("", answer.progress.identity):
            raise IndexDamaged("the index has been deleted or replaced")
        return answer.progress

    async def _exchange(self, request: Request) -> Answer:
        if self._process is None or self._process.returncode is not None:
            await self.close()
            self._process = await asyncio.create_subprocess_exec(
                *(sys.executable, "-P", "-m", indexer.__name__, self._folder),
                stdin=PIPE,
                stdout=PIPE,
                env=self._environment,
                process_group=0,
            )
        process = self._process
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(indexer.framed(request))
        size = int.from_bytes(await process.stdout.readexactly(HEAD_BYTES))
        return msgspec.msgpack.decode(await process.stdout.readexactly(size), type=Answer)

    def _end(self, patience_s: float = ENDING_S) -> None:
        if self._timer:
            self._timer.cancel()
        if self._process:
            self._ending.spawn(_ended(self._process, patience_s))
        self._process = None


async def _ended(process: Process, patience_s: float) -> None:
    """Asks the indexer to exit, and then kills it together with its git processes."""
    with suppress(TimeoutError):
        async with asyncio.timeout(patience_s):
            await process.communicate(indexer.framed(indexer.Close()))
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()
