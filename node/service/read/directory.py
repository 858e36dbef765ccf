"""Lists all repositories of the cluster, and answers peers' queries about those that this node stores.

Names come from the list of repositories. Versions and times come from the nodes that have a copy.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from node.access.records import REGISTER
from node.ports.errors import NodeError, ReadUnavailable, RepositoryAbsent, TransportError
from node.ports.journal import Changed
from node.protocol.location_queries import LOCATIONS_MAX, Latest, LatestPage, Locate, Location, Locations
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.replica.parts import ClusterView, Environment, Storage
from node.replica.reads import Reader
from node.replica.registry import Registry

QUERY_TIMEOUT_S = 2.0
ROWS = 64
"""The number of rows in the first read from a journal."""
NAMES = 256
"""The number of names that are scanned before other tasks may run."""


@dataclass(slots=True)
class _Feed:
    """A cursor over one node's most recently changed repositories."""

    node: NodeId
    question: Latest | None
    rows: deque[Changed] = field(default_factory=deque)


class Directory:
    """Lists and locates the cluster's repositories, for this node's clients and peers."""

    def __init__(self, env: Environment, storage: Storage, cluster: ClusterView, registry: Registry) -> None:
        self._config, self._storage, self._cluster = env.config, storage, cluster
        self._catalog = cluster.catalog
        self._registry = registry
        self._reader = Reader(env, cluster)

    async def repositories(self, after: str, limit: int, wanted: Callable[[RepoId], bool] = bool) -> Sequence[Register]:
        """Returns a page of repositories sorted by current name, without refs. A repository has version 0 if none of its voters
        answers. Repositories that are not ``wanted`` may be skipped."""
        self._registry.check()
        if not self._catalog.complete:
            return await self._storage.journal.repositories(after, limit)
        found: list[Register] = []
        while len(found) < limit and (names := self._names(after, max(limit, ROWS))):
            found += await self.located([repository for _, repository in names if wanted(repository)])
            after = names[-1][0]
            await asyncio.sleep(0)
        return found[:limit]

    async def ids(self, prefix: str) -> AsyncGenerator[list[RepoId], None]:
        """Yields pages of the IDs of the repositories whose names start with ``prefix``, sorted by name. No peer is queried."""
        self._registry.check()
        after = prefix
        while True:
            if self._catalog.complete:
                names = self._names(after, NAMES)
            else:
                names = [(row.repository, row.repository) for row in await self._storage.journal.repositories(after, NAMES)]
            yield [repository for name, repository in names if name.startswith(prefix)]
            if len(names) < NAMES or not (after := names[-1][0]).startswith(prefix):
                return
            await asyncio.sleep(0)

    async def located(self, ids: Sequence[RepoId]) -> list[Register]:
        """Returns these repositories as ``repositories`` does, in the given order. Omits those that do not exist."""
        if not self._catalog.complete:
            rows = await self._rows(ids)
            return [rows[repository] for repository in ids if repository in rows]
        lists, locations, found = self._catalog.lists, await self._cluster.locator.find_all(ids), []
        for repository in ids:
            listed = Register(repository, lists.founders, exists=True, name=lists.name_of(repository))
            if (known := locations.get(repository)) is None:
                found.append(listed)
            elif known.exists:
                found.append(replace(listed, voters=known.voters, position=known.position, head=known.head))
        return found

    def _names(self, after: str, limit: int) -> list[tuple[RepoId, RepoId]]:
        own = [(REGISTER.key, REGISTER.key)] if after < REGISTER.key else []
        return sorted(self._catalog.names(after, limit) + own)[:limit]

    async def where(self, name: RepositoryName) -> tuple[Location, Sequence[NodeId], Sequence[NodeId]]:
        """Returns the current voters, the voters that placement wants, and the read replicas. Without a majority, one voter's
        answer is enough, because operators need this information most during an outage. Raises ``ReadRefused``."""
        catalog, locator = self._catalog, self._cluster.locator
        await catalog.confirm(name)
        try:
            found = await locator.find(name.key, fresh=True)
        except ReadUnavailable:
            if not (found := await locator.find(name.key)).exists:
                raise
        if not found.exists:
            raise RepositoryAbsent("the repository does not exist")
        target = catalog.wanted(name.key) if catalog.complete else found.voters.nodes
        return replace(found, name=catalog.lists.name_of(name.key, found.name)), sorted(target), catalog.read_replicas(name.key)

    async def latest(self) -> AsyncGenerator[Changed, None]:
        """Yields the repositories in the journals of all live nodes, most recently changed first, with their present names."""
        seen = set[RepoId]()
        others = self._cluster.peers.others - self._cluster.peers.silent if self._catalog.complete else ()
        feeds = [_Feed(node, Latest(None, ROWS)) for node in (self._config.me, *others)]
        await asyncio.gather(*map(self._refill, feeds))
        while feeds := [feed for feed in feeds if feed.rows]:
            feed = max(feeds, key=lambda each: each.rows[0].at_ms)
            row, lists = feed.rows.popleft(), self._catalog.lists
            if row.repository not in seen and lists.is_live(row.repository):
                seen.add(row.repository)
                yield row._replace(name=lists.name_of(row.repository, row.name))
            if not feed.rows:
                await self._refill(feed)

    async def _refill(self, feed: _Feed) -> None:
        question, feed.question = feed.question, None
        if question is None:
            return
        with suppress(TransportError):
            own, ask = feed.node == self._config.me, self._cluster.peers.request
            page = await (self.latest_page(question) if own else ask(feed.node, question, timeout_s=QUERY_TIMEOUT_S))
            assert isinstance(page, LatestPage)
            feed.rows.extend(map(Changed._make, page.rows))
        if len(feed.rows) == question.limit:
            feed.question = Latest(feed.rows[-1].sequence, LOCATIONS_MAX)

    # ------------------------------------------------------------ for peers

    async def answer(self, question: Locate | Latest) -> Locations | LatestPage:
        return await (self.locations(question) if isinstance(question, Locate) else self.latest_page(question))

    async def latest_page(self, question: Latest) -> LatestPage:
        self._registry.check()
        return LatestPage(tuple(await self._storage.journal.latest(question.before, question.limit)))

    async def locations(self, question: Locate) -> Locations:
        self._registry.check()
        wanted = [repository for repository in question.repositories if not self._storage.fence.unrestored(repository)]
        rows = await self._rows(wanted) if len(wanted) > 1 and not question.fresh else {}
        found = []
        for repository in wanted:
            with suppress(NodeError):
                row = None if self._registry.peek(repository) else rows.get(repository)
                found.append(_location(row or await self._read(repository, question.fresh)))
        if question.sizes:
            sizes = await self._storage.journal.sizes([each.repository for each in found])
            found = [replace(each, size_bytes=sizes[each.repository]) for each in found]
        return Locations(tuple(found))

    async def _rows(self, repositories: Sequence[RepoId]) -> dict[RepoId, Register]:
        """Read journal rows by page, so that a listing loads no replicas or refs. The requested IDs are mostly adjacent."""
        rows: dict[RepoId, Register] = {}
        reached = ""
        for repository in sorted(repositories):
            if repository > reached:
                just_before = f"{repository[:-1]}{chr(ord(repository[-1]) - 1)}\x7f"
                if not (page := await self._storage.journal.repositories(just_before, ROWS)):
                    break
                rows.update((row.repository, row) for row in page)
                reached = page[-1].repository
        return rows

    async def _read(self, repository: RepoId, fresh: bool) -> Register:
        replica = await self._registry.get(repository)
        if self._config.me not in replica.register.voters.nodes:
            return Register(repository, replica.voters)
        if not replica.votes:
            raise ReadUnavailable("this node is still copying the repository")
        return await self._reader.linearizable(replica) if fresh else replica.register


def _location(of: Register) -> Location:
    return Location(of.repository, of.voters, of.position, of.exists, of.name, of.head, of.deleted_at_version)
