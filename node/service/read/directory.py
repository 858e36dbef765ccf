"""Lists all repositories of the cluster, and answers peers' queries about this node's repositories.

Names come from the list of repositories. Versions and times come from the nodes that have a copy.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field, replace
from itertools import batched

from node.cluster.peers.fan_out import ask_peers
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.reads import Reader
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import NodeError, ReadUnavailable, RepositoryAbsent, TransportError
from node.common.ports.journal import Changed
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.queries import (
    LOCATIONS_MAX,
    Latest,
    LatestAmong,
    LatestPage,
    Locate,
    Location,
    Locations,
)
from node.records.access.reach import EVERYTHING, Reach
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import CLUSTER, Right, Who, right_to_record
from node.records.access.state import AccessState
from node.records.catalog.index import Kind
from node.records.catalog.used_names import why_owner_is_used

QUERY_TIMEOUT_S = 2.0
ROWS = 64
"""The number of rows in the first read from a journal."""
NAMES = 256
"""The number of names that are scanned before other tasks may run."""
PREFIX_COST = 16
"""The minimum cost of looking up one owner's repositories, measured in scanned names."""
NAME_COST = 4
"""The cost of looking up one name, measured in scanned names."""


@dataclass(slots=True)
class _Feed:
    """A cursor over one node's most recently changed repositories."""

    node: NodeId
    question: Latest | None
    rows: deque[Changed] = field(default_factory=deque)


class Directory:
    """Lists and locates the cluster's repositories, for this node's clients and peers."""

    def __init__(
        self, env: Environment, storage: Storage, cluster: ClusterView, replicas: Replicas
    ) -> None:
        self._config = env.config
        self._storage = storage
        self._cluster = cluster
        self._catalog = cluster.catalog
        self._replicas = replicas
        self._reader = Reader(env, cluster)

    async def reach(self, access: AccessState, who: Who) -> Reach:
        """Returns a superset of the names of the repositories readable by the client."""
        if who.may < Right.FETCH:
            return Reach(frozenset())
        return EVERYTHING if right_to_record(access, who, CLUSTER) else Reach.of(access, who.holder)

    async def repositories(
        self,
        after: str,
        limit: int,
        wanted: Callable[[RepoId], bool] = bool,
        reach: Reach = EVERYTHING,
        prefix: str = "",
    ) -> Sequence[Register]:
        """Returns a page of repositories from ``names``, filtered by ``wanted``, without refs. A
        repository has version 0 if none of its voters answers."""
        found: list[Register] = []
        size = max(limit, ROWS)
        async with aclosing(self.names(prefix, reach, after)) as pages:
            async for page in pages:
                for batch in batched(page, size, strict=False):
                    ids = [each for _, each in batch if wanted(each)]
                    found += await self.located(ids)
                    if len(found) >= limit:
                        return found[:limit]
        return found

    async def names(
        self, prefix: str, reach: Reach = EVERYTHING, after: str = ""
    ) -> AsyncGenerator[list[tuple[RepoId, RepoId]]]:
        """Yields pages of (lower-case name, ID) pairs, sorted by name, without querying peers. A
        non-empty ``prefix`` selects one owner. A page may be empty. It may also contain names
        outside ``reach``, so the caller must check rights."""
        self._replicas.check()
        page: list[tuple[RepoId, RepoId]] = []
        work = 0
        for text, is_prefix in reach.parts(prefix, after):
            reached: str | None = max(after, text)
            while reached is not None:
                if is_prefix:
                    names = self._below(text, reached)
                    reached = names[-1][0] if names else None
                    work += max(len(names), PREFIX_COST)
                else:
                    names = self._exactly(RepoId(text))
                    reached = None
                    work += NAME_COST
                page += names
                if work >= NAMES:
                    yield page
                    page = []
                    work = 0
                    await asyncio.sleep(0)
        yield page

    def _below(self, prefix: str, after: str) -> list[tuple[RepoId, RepoId]]:
        access = ACCESS_REPOSITORY.key
        own = [(access, access)] if after < access else []
        names = sorted(self._catalog.names(after, NAMES) + own)[:NAMES]
        return [(name, repository) for name, repository in names if name.startswith(prefix)]

    def _exactly(self, name: RepoId) -> list[tuple[RepoId, RepoId]]:
        repository = name if name == ACCESS_REPOSITORY.key else self._catalog.lists.holder(name)
        return [(name, repository)] if repository else []

    def aliases(self, ids: Iterable[str]) -> list[RepoId]:
        """Returns up to ``NAMES`` names of each of these repositories, present and former, besides
        its ID."""
        return [
            name for each in ids for name in self._catalog.index.having(Kind.ALIAS, each, "", NAMES)
        ]

    async def owns_any(self, owner: str) -> bool:
        """Whether this owner has a repository, which may be in the trash or transferred."""
        self._replicas.check()
        return bool(why_owner_is_used(self._catalog.lists, self._catalog.index, owner))

    async def incomplete(self, after: str) -> tuple[list[str], str | None]:
        """Returns the names of the live repositories whose copies on this node are half restored or
        half imported, and the cursor of the next page."""
        self._replicas.check()
        ids = await self._storage.journal.incomplete(after, NAMES)
        lists = self._catalog.lists
        names = [lists.name_of(each) for each in ids if lists.is_live(each)]
        return names, ids[-1] if len(ids) == NAMES else None

    async def located(self, ids: Sequence[RepoId]) -> list[Register]:
        """Returns these repositories without refs, in the given order.
        Omits repositories that do not exist."""
        lists = self._catalog.lists
        locations = await self._cluster.locator.find_all(ids)
        found = []
        for repository in ids:
            listed = Register(
                repository, lists.founders, exists=True, name=lists.name_of(repository)
            )
            if (known := locations.get(repository)) is None:
                found.append(listed)
            elif known.exists:
                found.append(
                    replace(listed, voters=known.voters, position=known.position, head=known.head)
                )
        return found

    async def where(
        self, name: RepositoryName
    ) -> tuple[Location, Sequence[NodeId], Sequence[NodeId]]:
        """Returns the current voters, the target voters chosen by placement, and the read replicas.
        Without a majority, one voter's answer is enough, because operators need this information
        most during an outage. Raises ``ReadRefused``."""
        catalog = self._catalog
        locator = self._cluster.locator
        await catalog.confirm(name)
        try:
            found = await locator.find(name.key, fresh=True)
        except ReadUnavailable:
            found = await locator.find(name.key)
            if not found.exists:
                raise
        if not found.exists:
            raise RepositoryAbsent("the repository does not exist")

        return (
            replace(found, name=catalog.lists.name_of(name.key, found.name)),
            sorted(catalog.wanted(name.key)),
            catalog.read_replicas(name.key),
        )

    async def latest(self) -> AsyncGenerator[Changed]:
        """Yields the repositories in the journals of all live nodes, most recently changed first,
        with their current names. Deleted repositories are yielded with an empty name, so that the
        caller can limit the work."""
        seen = set[RepoId]()
        peers = self._cluster.peers
        others = peers.others - peers.silent
        feeds = [_Feed(node, Latest(None, ROWS)) for node in (self._config.me, *others)]
        await asyncio.gather(*map(self._refill, feeds))

        while feeds := [feed for feed in feeds if feed.rows]:
            feed = max(feeds, key=lambda each: each.rows[0].at_ms)
            row = feed.rows.popleft()
            lists = self._catalog.lists
            if row.repository not in seen:
                seen.add(row.repository)
                is_live = lists.is_live(row.repository)
                name = lists.name_of(row.repository, row.name) if is_live else ""
                yield row._replace(name=name)
            if not feed.rows:
                await self._refill(feed)

    async def latest_among(self, ids: Sequence[RepoId]) -> list[Changed]:
        """Like ``latest``, for up to ``LOCATIONS_MAX`` live repositories.
        Those for which no node answers come last, without a time."""
        if not ids:
            return []
        question = LatestAmong(tuple(ids))
        own, others = await asyncio.gather(
            self.latest_page(question),
            ask_peers(self._cluster.peers, question, timeout_s=QUERY_TIMEOUT_S),
        )
        rows = [Changed._make(row) for page in (own, *others.by_node.values()) for row in page.rows]
        newest = {row.repository: row for row in sorted(rows, key=lambda row: row.at_ms)}
        for register in await self.located([each for each in ids if each not in newest]):
            newest[register.repository] = Changed(0, register.repository, register.name, 0)
        name_of = self._catalog.lists.name_of
        found = (row._replace(name=name_of(key, row.name)) for key, row in newest.items())
        return sorted(found, key=lambda row: (-row.at_ms, row.name))

    async def _refill(self, feed: _Feed) -> None:
        question = feed.question
        feed.question = None
        if question is None:
            return
        with suppress(TransportError):
            if feed.node == self._config.me:
                page = await self.latest_page(question)
            else:
                peers = self._cluster.peers
                page = await peers.request(feed.node, question, timeout_s=QUERY_TIMEOUT_S)
            feed.rows.extend(map(Changed._make, page.rows))
        if len(feed.rows) == question.limit:
            feed.question = Latest(feed.rows[-1].sequence, LOCATIONS_MAX)

    # ------------------------------------------------------------ for peers

    async def latest_page(self, question: Latest | LatestAmong) -> LatestPage:
        self._replicas.check()
        journal = self._storage.journal
        if isinstance(question, Latest):
            rows = await journal.latest(question.before, question.limit)
        else:
            rows = await journal.latest_among(question.repositories)
        return LatestPage(tuple(rows))

    async def locations(self, question: Locate) -> Locations:
        self._replicas.check()
        wanted = [
            repository
            for repository in question.repositories
            if not self._storage.fence.unrestored(repository)
        ]
        rows = await self._rows(wanted) if len(wanted) > 1 and not question.fresh else {}
        found = []
        for repository in wanted:
            with suppress(NodeError):
                row = None if self._replicas.peek(repository) else rows.get(repository)
                register = row or await self._read(repository, question.fresh)
                found.append(_location(register))

        if question.sizes:
            sizes = await self._storage.journal.sizes([each.repository for each in found])
            found = [replace(each, size_bytes=sizes[each.repository]) for each in found]
        return Locations(tuple(found))

    async def _rows(self, repositories: Sequence[RepoId]) -> dict[RepoId, Register]:
        """Read journal rows by page, so that a listing loads no replicas or refs.
        The requested IDs are mostly adjacent."""
        rows: dict[RepoId, Register] = {}
        reached = ""
        for repository in sorted(repositories):
            if repository > reached:
                page = await self._storage.journal.repositories(just_before(repository), ROWS)
                if not page:
                    break
                rows.update((row.repository, row) for row in page)
                reached = page[-1].repository
        return rows

    async def _read(self, repository: RepoId, fresh: bool) -> Register:
        replica = await self._replicas.get(repository)
        if self._config.me not in replica.register.voters.nodes:
            return Register(repository, replica.voters)
        if not replica.votes:
            raise ReadUnavailable("this node is still copying the repository")
        return await self._reader.linearizable(replica) if fresh else replica.register


def just_before(repository: RepoId) -> str:
    """Returns a cursor for a page that begins with this ID. The cursor ends in the highest ASCII
    character, so it sorts after the IDs that share its beginning."""
    previous_character = chr(ord(repository[-1]) - 1)
    return f"{repository[:-1]}{previous_character}\x7f"


def _location(of: Register) -> Location:
    return Location(
        repository=of.repository,
        voters=of.voters,
        position=of.position,
        exists=of.exists,
        name=of.name,
        head=of.head,
        deleted_at_version=of.deleted_at_version,
    )
