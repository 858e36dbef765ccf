"""Answers a ``PullQuery`` from the repositories on which this node votes.

An index of the journal names the repositories that have open pull requests, and their positions.
What was read from a repository is kept with its position, and is read again when a query finds
another one there. So no write has to tell this module anything, and nothing needs repair after a
restart, a move or a restore. Of a repository, only the pull requests whose inputs have changed are
read again.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import batched
from typing import NamedTuple

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import NodeError
from node.common.ports.journal import UnverifiedRow
from node.common.tasks import Tasks, offloaded
from node.protocol.model.ids import Oid, Position, RepoId
from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.queries import LOCATIONS_MAX, CopyPulls, OpenPull, PullQuery, PullReport
from node.protocol.unset import UNSET
from node.records.access.rules import Right, Who
from node.records.pulls import inbox, people
from node.records.pulls.inbox import Known
from node.records.pulls.search import PullSearch
from node.records.pulls.unanswered import merger_of
from node.service.access.authorizer import Access
from node.service.metadata.statuses import log_of
from node.service.pulls.attention.facts import FAILED, Attention
from node.service.pulls.attention.owner_pulls import OwnerPulls
from node.service.pulls.reads import PullReader, head_tip, tip_of
from node.service.pulls.store import OPEN_REFS, Entry
from node.service.read.reads import Consistency, Reads

REPOSITORIES_MAX = 10_000
KEPT_MAX = 50_000
"""Beyond so many repositories with open requests, or so many requests, replies are incomplete."""
SEARCHED_REPOSITORIES_MAX = 100_000
"""Among so many repositories with pull requests, a search finds those of its owner."""
READS_AT_ONCE = 2
JUDGED_AT_ONCE = 100
"""So many pull requests are judged without a pause for other work."""
WAIT_S = 2.0
"""How long a query waits for repositories to be read. The reads then go on for the next query."""


class _Inputs(NamedTuple):
    """What a pull request's notices depend on, except the access records."""

    record: Oid
    head: Oid | None
    has_base: bool
    statuses: Oid | None
    deleted_at_version: int
    """An undeletion ends automatic merges without a write."""


class _Judged(NamedTuple):
    inputs: _Inputs
    known: Known
    ruled: tuple[str, ...]
    """Whose turn depends on the statuses that the rules require. Those can change at any
    position."""


@dataclass(frozen=True, slots=True)
class _Read:
    """The open pull requests of one repository at one position."""

    position: Position
    access_version: int
    pulls: Mapping[int, _Judged]
    by_name: Mapping[str, Sequence[Known]]
    ruled: frozenset[str]
    abandoned: dict[int, Sequence[Known]] = field(default_factory=dict)
    """The pull requests whose authors can no longer write, by the latest version of the rights for
    which a query has needed them."""


class OpenPulls:
    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        reads: Reads,
        reader: PullReader,
        attention: Attention,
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
        self._attention = attention
        self._access = access
        self._tasks = tasks
        self._owner_pulls = OwnerPulls(reads, reader, access, tasks)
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
        if query.search:
            return await self._report_search(query, query.search, undecided, ends_at)

        rows = await self._rows(query)
        is_cut = len(rows) > REPOSITORIES_MAX
        rows = [row for row in rows if self._counts(row)]
        names = inbox.names_in(self._access.state, query)
        current = {row.repository: read for row in rows if (read := self._current(row, names))}
        outdated = [
            row
            for row in rows
            if row.repository not in current and self._may_read(query, row.repository)
        ]
        current |= await self._read_all([row for row in outdated if row.voters], ends_at)

        unread = [row.repository for row in outdated if row.repository not in current]
        unread += undecided
        abandoned = await self._abandoned(current) if query.reviewer else []
        matching = self._matching(query, names, current, abandoned)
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

    async def _report_search(
        self, query: PullQuery, text: str, undecided: Sequence[RepoId], ends_at: float
    ) -> PullReport:
        wanted = PullSearch.parse(text, query.reader)
        listed = await self._journal.with_pulls(SEARCHED_REPOSITORIES_MAX + 1)
        rows = await offloaded(listed, partial(self._of_owner, query, wanted, listed))
        searched = [row for row in rows if row.voters]
        if wanted.is_only_open:
            with_open = await self._journal.with_open_pulls(SEARCHED_REPOSITORIES_MAX)
            names = {row.repository for row in with_open}
            searched = [row for row in searched if row.repository in names]
        wait_s = ends_at - self._clock.now()
        before = query.before or None
        found = await self._owner_pulls.search(searched, wanted, query.reader, before, wait_s)
        if found is None:
            return PullReport((), (), is_partial=True)

        unread = [*found.unread, *(row.repository for row in rows if not row.voters), *undecided]
        copies = (
            CopyPulls(
                row.repository,
                row.position.version,
                row.voters,
                tuple(found.pulls.get(row.repository, ())),
            )
            for row in rows[:REPOSITORIES_MAX]
            if row.voters and row.repository not in found.unread
        )
        has_too_many = len(listed) > SEARCHED_REPOSITORIES_MAX or len(rows) > REPOSITORIES_MAX
        is_partial = has_too_many or len(unread) > LOCATIONS_MAX or self._fence.restoring > 0
        searched_to = found.searched_to or UNSET
        return PullReport(tuple(copies), tuple(unread[:LOCATIONS_MAX]), is_partial, searched_to)

    def _of_owner(
        self, query: PullQuery, wanted: PullSearch, rows: Sequence[UnverifiedRow]
    ) -> list[UnverifiedRow]:
        state = self._access.state
        only = state.lists.id_of(wanted.repository) if wanted.repository else None
        return [
            row
            for row in rows
            if only in (None, row.repository) and wanted.has_owner_of(state, row.repository)
            if self._counts(row) and self._may_read(query, row.repository)
        ]

    def has(self, repository: RepoId) -> bool:
        """Whether this node has read the repository's open pull requests from a copy of its own."""
        return repository in self._kept

    async def _rows(self, query: PullQuery) -> Sequence[UnverifiedRow]:
        if query.repositories:
            return await self._journal.held_among(query.repositories)
        rows = await self._journal.with_open_pulls(REPOSITORIES_MAX + 1)
        for repository in self._kept.keys() - {row.repository for row in rows}:
            self._forget(repository)
        return rows

    def _counts(self, row: UnverifiedRow) -> bool:
        """A read replica adds nothing to the voters. A damaged row counts as unread."""
        is_voter = row.voters is None or self._me in row.voters.nodes
        return row.exists and is_voter and not self._fence.unrestored(row.repository)

    def _current(self, row: UnverifiedRow, names: frozenset[str]) -> _Read | None:
        read = self._kept.get(row.repository)
        if not (read and row.voters and read.position == row.position):
            return None
        has_same_rules = read.access_version == self._catalog.rights_version
        return read if has_same_rules or names.isdisjoint(read.ruled) else None

    def _may_read(self, query: PullQuery, repository: RepoId) -> bool:
        reader = Who(query.reader, Right.FETCH, query.reader)
        return inbox.is_shown(self._access.state, reader, repository)

    async def _abandoned(self, current: Mapping[RepoId, _Read]) -> list[tuple[RepoId, Known]]:
        """These may wait for admins, whom no index of names has."""
        found = []
        examined = 0
        for repository, read in current.items():
            version = self._catalog.rights_version
            if version not in read.abandoned:
                read.abandoned.clear()
                read.abandoned[version] = self._of_former_writers(repository, read)
                examined += len(read.pulls)
            found += [(repository, each) for each in read.abandoned[version]]
            if examined >= JUDGED_AT_ONCE:
                examined = 0
                await asyncio.sleep(0)
        return found

    def _of_former_writers(self, repository: RepoId, read: _Read) -> list[Known]:
        may_write = cache(partial(people.may_write, self._access.state, repository=repository))
        return [each.known for each in read.pulls.values() if not may_write(each.known.pull.author)]

    def _matching(
        self,
        query: PullQuery,
        names: frozenset[str],
        current: Mapping[RepoId, _Read],
        abandoned: Sequence[tuple[RepoId, Known]],
    ) -> dict[RepoId, Collection[OpenPull]]:
        state = self._access.state
        candidates = {
            (repository, each.pull.number): (repository, each)
            for repository, read in current.items()
            if not read.by_name.keys().isdisjoint(names) and self._may_read(query, repository)
            for name in names
            for each in read.by_name.get(name, ())
        }
        for repository, each in abandoned:
            is_admin = people.right_now(state, query.reviewer, repository) >= Right.ADMIN
            if is_admin and self._may_read(query, repository):
                candidates[repository, each.pull.number] = repository, each
        found = inbox.reported(state, query, candidates.values())
        by_number = defaultdict[RepoId, dict[int, OpenPull]](dict)
        for item in (*found.authored, *found.waiting):
            by_number[item.repository][item.pull.number] = item.pull
        return {repository: each.values() for repository, each in by_number.items()}

    async def _await_decisions(self, query: PullQuery, ends_at: float) -> list[RepoId]:
        """Waits for the writes of pull requests that are in doubt here, because a node that has
        since failed may have acknowledged them. Returns the repositories that remain undecided."""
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

    async def _read_all(self, rows: Sequence[UnverifiedRow], ends_at: float) -> dict[RepoId, _Read]:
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

    def _start(self, row: UnverifiedRow) -> asyncio.Task[_Read | None]:
        if row.repository not in self._reading:
            self._reading[row.repository] = self._tasks.spawn(self._read(row))
        return self._reading[row.repository]

    async def _read(self, row: UnverifiedRow) -> _Read | None:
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
        access_version = self._catalog.rights_version
        before = earlier.pulls if earlier else {}
        has_same_rules = earlier is not None and earlier.access_version == access_version
        pulls = {}
        changed = []
        for entry in await self._reader.store.entries(register, OPEN_REFS):
            summary = entry.summary
            head = head_tip(register, summary)
            has_base = tip_of(register, summary.base) is not None
            log = register.refs.get(log_of(head or summary.head_oid))
            statuses = log.oid if log else None
            inputs = _Inputs(entry.oid, head, has_base, statuses, register.deleted_at_version)
            judged = before.get(summary.number)
            if judged and judged.inputs == inputs and (has_same_rules or not judged.ruled):
                pulls[summary.number] = judged
            else:
                changed.append((entry, inputs))
        for batch in batched(changed, JUDGED_AT_ONCE, strict=False):
            pulls |= await self._judge(register, batch)
            await asyncio.sleep(0)

        if earlier and not changed and len(pulls) == len(before):
            return replace(earlier, position=register.position, access_version=access_version)
        by_name = defaultdict[str, list[Known]](list)
        for each in pulls.values():
            for name in each.known.names:
                by_name[name].append(each.known)
        ruled = frozenset(name for each in pulls.values() for name in each.ruled)
        return _Read(register.position, access_version, pulls, dict(by_name), ruled)

    async def _judge(
        self, register: Register, changed: Sequence[tuple[Entry, _Inputs]]
    ) -> dict[int, _Judged]:
        loaded = await self._reader.store.load(register, [entry for entry, _ in changed])
        stored = [await self._reader.with_tips(register, each) for each in loaded]
        pulls = [each.pull for each in stored]
        statuses = await self._attention.statuses(register, pulls)
        found = await self._attention.unanswered(register, stored)
        judged = {}
        for (_, inputs), pull, unanswered in zip(changed, pulls, found, strict=True):
            has_failed = any(each.state in FAILED for each in statuses[pull.head_oid])
            ruled = (pull.author, merger_of(pull)) if has_failed or pull.intent else ()
            known = Known(inbox.listed(self._access.state, pull), unanswered)
            judged[pull.number] = _Judged(inputs, known, ruled)
        return judged

    def _forget(self, repository: RepoId) -> None:
        read = self._kept.pop(repository, None)
        if read:
            self._kept_count -= len(read.pulls)


def _result_of[Value](task: asyncio.Task[Value]) -> Value | None:
    has_succeeded = task.done() and not task.cancelled() and task.exception() is None
    return task.result() if has_succeeded else None
