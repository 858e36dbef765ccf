"""Answers a ``PullQuery`` from the repositories on which this node votes.

An index of the journal names the repositories that have open requests, and their positions. What
was read from a repository is kept with its position, and is read again when a query finds another
one there. So no write has to tell this module anything, and nothing needs repair after a restart, a
move or a restore.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TypeVar

from node.access.rules import Right, Who
from node.common.tasks import Tasks
from node.ports.errors import NodeError
from node.ports.journal import Held
from node.protocol.model.ids import Oid, Position, RepoId
from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.queries import LOCATIONS_MAX, CopyPulls, OpenPull, PullQuery, PullReport
from node.pulls import waiting
from node.pulls.records import OPEN_MAX
from node.replica.parts import ClusterView, Environment, Storage
from node.replica.replicas import Replicas
from node.service.access.authorizer import Access
from node.service.pulls.reads import PullReader, Selection, tip_of
from node.service.pulls.store import OPEN_REFS
from node.service.read.reads import Consistency, Reads

REPOSITORIES_MAX = 10_000
KEPT_MAX = 50_000
"""Beyond so many repositories with open requests, or so many requests, replies are incomplete."""
READS_AT_ONCE = 2
WAIT_S = 2.0
"""How long a query waits for repositories to be read. The reads then go on for the next query."""

Value = TypeVar("Value")


@dataclass(frozen=True, slots=True)
class _Read:
    """The open requests of one repository at one position."""

    position: Position
    indexes: tuple[Oid, ...]
    pulls: Sequence[OpenPull]
    people: frozenset[str]


class OpenPulls:
    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        reads: Reads,
        reader: PullReader,
        access: Access,
        tasks: Tasks,
    ) -> None:
        self._me = env.config.me
        self._clock = env.clock
        self._journal = storage.journal
        self._fence = storage.fence
        self._catalog = cluster.catalog
        self._replicas = replicas
        self._reads = reads
        self._reader = reader
        self._access = access
        self._tasks = tasks
        self._kept: dict[RepoId, _Read] = {}
        self._kept_count = 0
        self._reading: dict[RepoId, asyncio.Task[_Read | None]] = {}
        self._slots = asyncio.Semaphore(READS_AT_ONCE)

    async def report(self, query: PullQuery) -> PullReport:
        """Raises ``NodeError``."""
        self._replicas.check()
        ends_at = self._clock.now() + WAIT_S
        if self._catalog.version < query.access_version:
            await self._access.load(query.access_version)
        undecided = await self._await_decisions(query, ends_at)

        rows = await self._rows(query)
        is_cut = len(rows) > REPOSITORIES_MAX
        rows = [row for row in rows if self._counts(row)]
        current = {row.repository: read for row in rows if (read := self._current(row))}
        outdated = [
            row
            for row in rows
            if row.repository not in current and self._may_read(query, row.repository)
        ]
        current |= await self._read_all([row for row in outdated if row.voters], ends_at)

        unread = [row.repository for row in outdated if row.repository not in current]
        unread += undecided
        matching = self._matching(query, current)
        copies = (
            CopyPulls(
                row.repository,
                current[row.repository].position.version,
                row.voters,
                tuple(matching.get(row.repository, ())),
            )
            for row in rows
            if row.voters and row.repository in current
            if query.repositories or row.repository in matching
        )
        is_partial = is_cut or len(unread) > LOCATIONS_MAX or self._fence.restoring > 0
        return PullReport(tuple(copies), tuple(unread[:LOCATIONS_MAX]), is_partial)

    def has(self, repository: RepoId) -> bool:
        """Whether this node has read the repository's open requests from a copy of its own."""
        return repository in self._kept

    async def _rows(self, query: PullQuery) -> Sequence[Held]:
        if query.repositories:
            return await self._journal.held_among(query.repositories)
        rows = await self._journal.with_open_pulls(REPOSITORIES_MAX + 1)
        for repository in self._kept.keys() - {row.repository for row in rows}:
            self._forget(repository)
        return rows

    def _counts(self, row: Held) -> bool:
        """A read replica adds nothing to the voters. A damaged row counts as unread."""
        is_voter = row.voters is None or self._me in row.voters.nodes
        return row.exists and is_voter and not self._fence.unrestored(row.repository)

    def _current(self, row: Held) -> _Read | None:
        read = self._kept.get(row.repository)
        return read if read and row.voters and read.position == row.position else None

    def _may_read(self, query: PullQuery, repository: RepoId) -> bool:
        reader = Who(query.reader, Right.FETCH, query.reader)
        return waiting.is_shown(self._access.state, reader, repository)

    def _matching(
        self, query: PullQuery, current: dict[RepoId, _Read]
    ) -> dict[RepoId, Collection[OpenPull]]:
        people = waiting.people_of(self._access.state, query)
        pulls = (
            (repository, pull)
            for repository, read in current.items()
            if not people.isdisjoint(read.people) and self._may_read(query, repository)
            for pull in read.pulls
        )
        found = waiting.matches(self._access.state, query, pulls)
        by_number = defaultdict[RepoId, dict[int, OpenPull]](dict)
        for item in (*found.authored, *found.to_review):
            by_number[item.repository][item.pull.number] = item.pull
        return {repository: each.values() for repository, each in by_number.items()}

    async def _await_decisions(self, query: PullQuery, ends_at: float) -> list[RepoId]:
        """Waits for the writes of requests that are in doubt here, because a node that has since
        failed may have acknowledged them. Returns the repositories that remain undecided."""
        waits = {
            repository: self._tasks.spawn(self._decided(repository))
            for repository in await self._journal.in_doubt()
            if self._has_request_in_doubt(repository) and self._may_read(query, repository)
        }
        if waits:
            await asyncio.wait(waits.values(), timeout=(ends_at - self._clock.now()) / 2)
        return [repository for repository, wait in waits.items() if not _result_of(wait)]

    def _has_request_in_doubt(self, repository: RepoId) -> bool:
        replica = self._replicas.peek(repository)
        change = replica.voter.record.in_doubt if replica else None
        # The refs of pull requests come last in a request.
        last = [each.updates[-1] for each in change.requests if each.updates] if change else []
        return any(update.ref.startswith(PULLS_PREFIX) for update in last)

    async def _decided(self, repository: RepoId) -> bool:
        with suppress(NodeError, TimeoutError):
            async with asyncio.timeout(WAIT_S):
                await self._reads.read(RepositoryName.parse(repository), Consistency.LINEARIZABLE)
            return True
        return False

    # ------------------------------------------------------------ reading repositories

    async def _read_all(self, rows: Sequence[Held], ends_at: float) -> dict[RepoId, _Read]:
        """Queries share the read of a repository. One that was already running may give too old a
        version, so there is a second attempt."""
        found: dict[RepoId, _Read] = {}
        for _ in range(2):
            reads = {row: self._start(row) for row in rows if row.repository not in found}
            if reads:
                await asyncio.wait(reads.values(), timeout=ends_at - self._clock.now())
            for row, task in reads.items():
                read = _result_of(task)
                if read and read.position.version >= row.position.version:
                    found[row.repository] = read
        return found

    def _start(self, row: Held) -> asyncio.Task[_Read | None]:
        if row.repository not in self._reading:
            self._reading[row.repository] = self._tasks.spawn(self._read(row))
        return self._reading[row.repository]

    async def _read(self, row: Held) -> _Read | None:
        repository = row.repository
        try:
            async with self._slots:
                if repository not in self._kept and self._kept_count >= KEPT_MAX:
                    return None
                name = RepositoryName.parse(repository)
                register = await self._reads.read(name, Consistency.LOCAL, row.position.version)
                read = await self._derive(register, self._kept.get(repository))
        except NodeError:
            return None
        finally:
            del self._reading[repository]
        self._forget(repository)
        self._kept[repository] = read
        self._kept_count += len(read.pulls)
        return read

    async def _derive(self, register: Register, earlier: _Read | None) -> _Read:
        """After mere pushes, the refs have everything that is new, so git is not needed."""
        indexes = tuple(register.refs[ref].oid for ref in OPEN_REFS if ref in register.refs)
        if earlier and earlier.indexes == indexes:
            moved = [
                replace(pull, head_oid=head)
                for pull in earlier.pulls
                if (head := tip_of(register, pull.head))
                if tip_of(register, pull.base)
            ]
            if len(moved) == len(earlier.pulls):
                return replace(earlier, position=register.position, pulls=moved)

        page = await self._reader.select(register, Selection(), slice(0, OPEN_MAX))
        pulls = [waiting.listed(self._access.state, pull) for pull in page.pulls]
        return _Read(register.position, indexes, pulls, waiting.people_in(pulls))

    def _forget(self, repository: RepoId) -> None:
        read = self._kept.pop(repository, None)
        if read:
            self._kept_count -= len(read.pulls)


def _result_of(task: asyncio.Task[Value]) -> Value | None:
    has_succeeded = task.done() and not task.cancelled() and task.exception() is None
    return task.result() if has_succeeded else None
