"""A node's shared view of the lists in ``gitquorum/access``: repository ids, names, first voters
and cluster records.

``service/access/authorizer.py`` keeps this view current, and ``service/records/writer.py`` performs
its writes. A node serves no client until its lists are complete. Until then, the founders vote on
every unlisted repository.

The list is on disk (N7). Lookups and pages are still plain calls: each reads a bounded number of
rows from a local file, which costs less than a switch to a thread. They may raise
``ListUnreadable``. A caller must yield between pages.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Mapping
from typing import Protocol

from cachetools import FIFOCache

from node.cluster.peers.nodes import Nodes
from node.common.ports.errors import ReadUnavailable, RepositoryAbsent
from node.protocol.model.ids import NodeId, RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.index import Index, Kind
from node.records.catalog.repositories import Listing, Lists, Resolved, requested_name

PAGE = 256
OFFSETS_MAX = 1024
"""The maximum number of cached offsets for ``ids_at``."""

_WITHOUT_READ_REPLICAS = ("erased", "abandoned", "recovering", "outpost")

Edit = Callable[[Lists], Mapping[str, bytes | None]]
"""Computes new cluster records from the current ones, and may be called several times.
A ``None`` value deletes a record."""


class Source(Protocol):
    """Loads and refreshes the lists. ``service/access/authorizer.py`` implements it."""

    @property
    def known(self) -> bool: ...

    async def load(self) -> None: ...

    async def refresh(self) -> None: ...


class Catalog:
    """This node's view of the lists."""

    def __init__(self, nodes: Nodes) -> None:
        self.lists = Lists()
        self.version = 0
        """The version of ``gitquorum/access`` that the view reflects."""
        self.rights_version = 0
        """Like ``version``, but it skips those that only mark files as viewed. They are frequent,
        and outdate nothing that was derived from names and rights."""
        self.loaded = False
        """Whether the view has caught up with the journal's state at startup."""
        self.enabled = self.complete = False
        self.index = Index()
        self._nodes = nodes
        self._source: Source | None = None
        self._subscribers: tuple[Callable[[Collection[RefName]], None], ...] = ()
        self._offsets = FIFOCache[int, str](OFFSETS_MAX)

    def subscribe(
        self, source: Source, *subscribers: Callable[[Collection[RefName]], None]
    ) -> None:
        """``source`` is built later than this view, since reading the lists requires a replica, and
        a replica requires the lists. The ``subscribers`` are called in the given order with the
        tags that have changed."""
        self._source = source
        self._subscribers = subscribers

    @property
    def source(self) -> Source:
        if self._source is None:
            raise ReadUnavailable("this node is starting")
        return self._source

    @property
    def founders(self) -> VoterSet:
        return self.lists.founders if self.enabled else self._nodes.founders

    def place(self, placement_id: RepoId, home: str = "") -> VoterSet:
        """The first voters of a new repository."""
        return VoterSet.of(self._nodes.place(placement_id, home))

    def home_of(self, repository: RepoId) -> str:
        """Returns the region where the repository's voters should be."""
        listing = self.get(repository)
        nodes = self._nodes
        return listing.home if listing and listing.home in nodes.regions else nodes.home

    def wanted(self, repository: RepoId) -> tuple[NodeId, ...]:
        """Returns the nodes that should vote on the repository, best first."""
        return self._nodes.place(self.placement_id(repository), self.home_of(repository))

    def read_replicas(self, repository: RepoId) -> tuple[NodeId, ...]:
        """The nodes of other regions that should keep a non-voting copy. This choice is not
        recorded anywhere. If two nodes disagree for a while, the only effect is an extra or a
        missing copy."""
        nodes = self._nodes
        if len(nodes.regions) == 1:
            return ()
        listing = self.get(repository)
        if listing is None or listing.state in _WITHOUT_READ_REPLICAS:
            return ()
        key = self.placement_id(repository)
        home = self.home_of(repository)
        found = tuple(
            node
            for region in nodes.regions
            if region != home
            for node in nodes.place_read_replicas(key, region)
        )
        if listing.outposts:  # any voter of an outpost may have to reconcile it
            voters = (node for each in listing.outposts for node in self.wanted(each.id))
            return tuple(
                node
                for node in dict.fromkeys((*found, *voters))
                if node not in self.wanted(repository)
            )
        return found

    def keeps_read_replica(self, repository: RepoId) -> bool:
        """Whether this node should have a non-voting copy."""
        return self._nodes.me in self.read_replicas(repository)

    def get(self, repository: RepoId) -> Listing | None:
        return self.lists.get(repository)

    def is_abandoned(self, repository: RepoId) -> bool:
        listing = self.get(repository)
        return listing is not None and listing.state == "abandoned"

    def id_of(self, name: str) -> RepoId:
        return self.lists.id_of(name)

    def name_of(self, repository: RepoId) -> str:
        return self.lists.name_of(repository)

    def placement_id(self, repository: RepoId) -> RepoId:
        listing = self.get(repository)
        return RepoId(listing.placed_by) if listing and listing.placed_by else repository

    def ids(self, after: str, limit: int) -> list[RepoId]:
        """Returns a sorted page of repository ids, regardless of state.
        ``gitquorum/access`` is not included."""
        return [key for _, key in self.index.page(Kind.ID, after, limit)]

    async def ids_at(self, offset: int, limit: int) -> tuple[list[RepoId], int]:
        """Like ``ids``, from an offset. Also returns the next offset.
        If ids were added meanwhile, a page may repeat ids."""
        after = ""
        reached = 0
        if offset in self._offsets:
            after = self._offsets[offset]
            reached = offset
        while reached < offset:
            skipped = self.ids(after, min(PAGE, offset - reached))
            if not skipped:
                break
            after = skipped[-1]
            reached += len(skipped)
            await asyncio.sleep(0)
        ids = self.ids(after, limit)
        if ids:
            offset += len(ids)
            # Two clients may reach the same offset.
            self._offsets[offset] = min(ids[-1], self._offsets.get(offset, ids[-1]))
        return ids, offset

    def names(self, after: str, limit: int) -> list[tuple[RepoId, RepoId]]:
        """Returns a page of (lower-case name, id) pairs of live repositories, sorted by name."""
        return [(RepoId(name), key) for name, key in self.index.page(Kind.NAME, after, limit)]

    async def walk(self, kind: Kind, after: str = "") -> AsyncGenerator[RepoId]:
        """Yields the repositories in the index of this ``kind``.
        That index must be sorted by id."""
        while page := self.index.page(kind, after, PAGE):
            for _, key in page:
                yield key
            if len(page) < PAGE:
                return
            after = page[-1][0]
            await asyncio.sleep(0)

    async def having(self, kind: Kind, text: str) -> list[RepoId]:
        """Returns all keys indexed under ``text``.
        For example, finds the trashed repositories of one owner."""
        found = self.index.having(kind, text, "", PAGE)
        while found and len(found) % PAGE == 0:
            page = self.index.having(kind, text, found[-1], PAGE)
            if not page:
                break
            found += page
            await asyncio.sleep(0)
        return found

    async def by_first_voters(
        self, wanted: Callable[[VoterSet], bool]
    ) -> AsyncIterator[tuple[VoterSet, list[RepoId]]]:
        """Yields pages of the repositories whose first voters satisfy the ``wanted`` predicate.
        Reads no other repositories."""
        text = ""
        while found := self.index.page(Kind.FIRST_VOTERS, text, 1):
            text = found[0][0]
            after = ""
            voters = VoterSet.of(map(NodeId, text.split(",")))
            if wanted(voters):
                while page := self.index.having(Kind.FIRST_VOTERS, text, after, PAGE):
                    yield voters, page
                    after = page[-1]
            await asyncio.sleep(0)

    async def expiring(self, after_ms: int, until_ms: float) -> AsyncIterator[RepoId]:
        """Yields the repositories whose time in the trash ends in this period, oldest first."""
        after = f"{after_ms:020}"
        while page := self.index.page(Kind.EXPIRY, after, 1):
            after, _ = page[0]
            if int(after) > until_ms:
                return
            for repository in await self.having(Kind.EXPIRY, after):
                yield repository
            await asyncio.sleep(0)

    async def find(self, repository: RepoId) -> Listing | None:
        """Returns the repository's listing. Returns ``None`` only after checking with a majority.
        Raises ``NodeError``."""
        if self.get(repository) is None and (self.enabled or not self.loaded):
            await self.source.load()
            if self.get(repository) is None and self.enabled:
                await self.refresh()
        return self.get(repository)

    async def first_voters(self, repository: RepoId) -> VoterSet | None:
        """Returns the voters that decide the repository's creation (N2), or ``None`` if it is
        unknown. Raises ``NodeError``."""
        if repository == ACCESS_REPOSITORY.key:
            return self.founders
        listing = await self.find(repository)
        if listing:
            return listing.voters
        return None if self.complete else self.founders

    def require_complete(self) -> None:
        """Raises ``ReadUnavailable`` while the lists are being built, or copied to this node."""
        if not self.complete:
            raise ReadUnavailable(
                "this node does not have the complete lists of nodes and repositories yet; "
                "try again, or ask another node"
            )

    async def refresh(self) -> None:
        """Loads the lists, including every write that was acknowledged before this call.
        Raises ``ReadUnavailable``."""
        await self.source.refresh()

    async def confirm(self, name: RepositoryName, label: int = 0) -> int:
        """Validates ``name`` against the repository list, and returns the list version used, which
        is at least ``label`` (N5).

        Raises:
            RepositoryAbsent: the repository was deleted.
            ReadUnavailable: the name that the client used now resolves to another repository, or
                cannot be confirmed.
        """
        if label > self.version or self._renamed_since(name):
            await self.refresh()
        asked = name
        repository = self.lists.home_id(name.key)
        if isinstance(name, Resolved):
            asked = name.asked
            repository = repository if name.outpost else name.key
            if name.unconfirmed:
                raise ReadUnavailable(
                    f"this node cannot confirm the name {asked} with the other nodes; try again, "
                    "or ask another node"
                )
            if self.lists.id_now(name) != repository:
                raise _reassigned(asked)

        if not self.lists.is_live(repository):
            raise RepositoryAbsent(f"repository {asked} does not exist")
        # An outpost must stop accepting pushes before it can be erased (H11).
        if repository != name.key:
            outpost = self.lists.outpost(name.key)
            if outpost is None or outpost.state != "active":
                raise ReadUnavailable(
                    f"the outpost of {asked} in this region is being removed; try again"
                )
        # ``label`` may exceed the list's version if an operator has accepted a loss.
        return max(self.version, label)

    def _renamed_since(self, name: RepositoryName) -> bool:
        """Whether the repository was renamed after ``name`` was resolved. If so, another repository
        may have taken the old name without a lagging node noticing, because labels do not protect
        former names (N5)."""
        if not isinstance(name, Resolved) or str(name).lower() != name.asked.key:
            return False
        listing = self.get(self.lists.home_id(name.key))
        return listing is not None and listing.state == "live" and listing.key != name.asked.key

    def advance(
        self,
        lists: Lists,
        version: int,
        changed: Collection[RefName],
        index: Index,
        *,
        only_marks: bool = False,
    ) -> None:
        """Switches to a newer version of the lists, and tells the subscribers what has changed."""
        replaced = index is not self.index
        self.index = index
        self.lists = lists
        self.version = version
        if replaced or not only_marks:
            self.rights_version = version
        self.enabled = lists.enabled
        self.complete = lists.complete
        self.loaded = True
        if changed or replaced:
            for subscriber in self._subscribers:
                subscriber(changed)


def live_listing(lists: Lists, name: RepositoryName) -> Listing:
    """Returns the entry of the repository that a write names. ``name`` may have been resolved with
    an outdated list.

    Raises:
        RepositoryAbsent: no repository has the name.
        ReadUnavailable: another repository has it.
    """
    asked = requested_name(name)
    repository = lists.id_now(name) if isinstance(name, Resolved) else name.key
    listing = lists.get(repository)
    if listing is None or listing.state != "live":
        raise RepositoryAbsent(f"repository {asked} does not exist")
    if repository != name.key:
        raise _reassigned(asked)
    return listing


def _reassigned(asked: RepositoryName) -> ReadUnavailable:
    return ReadUnavailable(f"the name {asked} now belongs to another repository; try again")
