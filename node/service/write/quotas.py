"""Storage quotas for a repository, or for all repositories of an owner.

Usage is the size of one copy of the packs, their indexes and the large files that the journal
lists. The node that receives a write checks the quota, and counts its own writes in progress. Other
nodes' writes are counted only after they are committed and this node recounts, so concurrent writes
through several nodes can exceed a quota. A node always recounts before it refuses. If it cannot
count some repository, it refuses the write, unless that goes to an outpost.

Methods take a repository's ID or an owner's name. Quotas apply to current names, and the trash
counts toward its owner's quota. For a large owner, a node recounts only the repositories that have
changed (``owner_usage.py``).
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from itertools import batched, chain, islice
from math import inf
from typing import NamedTuple

from node.cluster.replica.parts import ClusterView, Storage
from node.common.lru_cache import LruCache
from node.common.ports.errors import QuotaExceeded, ReadUnavailable
from node.common.ports.system import Clock
from node.common.text.sizes import size_text
from node.protocol.features import Feature
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.records.access.records import SYSTEM, quota_of
from node.records.catalog.index import Kind
from node.service.access.authorizer import Access
from node.service.write.owner_usage import ClusterFeed, OwnerUsage

COUNT_AGE_S_MAX = 1.0
REST_TIMES = 10
"""If measuring the usage is slow, the result is cached for this many times as long as the
measurement took."""
PAGE = 500
"""An owner with more repositories is large."""
SIZES_MAX = 500_000
"""How many sizes of repositories a node remembers."""


class QuotaUsage(NamedTuple):
    """The usage under one quota. ``limit_bytes`` is ``None`` if no quota is set."""

    used_bytes: int
    limit_bytes: int | None


@dataclass(slots=True)
class _Tally:
    """One node's estimate of the usage that counts toward one quota."""

    counted_bytes: int = 0
    counted_at: float = -inf
    took_s: float = 0.0
    reserved_bytes: int = 0
    """The bytes of writes that are in progress."""
    written_bytes: int = 0
    """The total size of the writes that have finished since the usage was last measured.
    Failed writes are included."""
    counting: asyncio.Lock = field(default_factory=asyncio.Lock)

    @property
    def used_bytes(self) -> int:
        return self.counted_bytes + self.reserved_bytes + self.written_bytes


class QuotaService:
    """Reports usage, and enforces quotas on this node's writes.
    The caller checks the right to see the usage."""

    def __init__(
        self, clock: Clock, storage: Storage, cluster: ClusterView, access: Access
    ) -> None:
        self._clock = clock
        self._storage = storage
        self._cluster = cluster
        self._access = access
        self._tallies = defaultdict[str, _Tally](_Tally)
        """The usage of each owner or repository that has a quota, by name."""
        self._feed = ClusterFeed(storage.journal.feed, cluster)
        self._owners = LruCache[str, OwnerUsage](SIZES_MAX)

    def limits(self, repository: str) -> Mapping[str, int]:
        """Returns the repository's own quota and its owner's quota, keyed by name."""
        records = self._access.state.records
        name = self._access.state.lists.subject(repository)
        owner = self._access.state.present_owner(name.partition("/")[0])
        if owner == SYSTEM:
            return {}
        quotas = {each: quota_of(records.get(each)) for each in (name, owner)}
        return {each: limit for each, limit in quotas.items() if limit is not None}

    async def reserve(self, repository: str, size_bytes: int) -> AbstractContextManager[None]:
        """Reserves space. Enter the returned context at once, and exit it after the write.
        Raises the errors of ``check``."""
        await self.check(repository, size_bytes)
        return _reserved([self._tallies[name] for name in self.limits(repository)], size_bytes)

    async def check(self, repository: str, size_bytes: int) -> None:
        """Raises ``QuotaExceeded`` if ``size_bytes`` would exceed a quota, or another ``NodeError``
        if the usage is unknown."""
        if size_bytes and await self._refusal(repository, size_bytes, fresh=False):
            await self._access.try_refresh()  # the quota may just have been raised
            refusal = await self._refusal(repository, size_bytes, fresh=True)
            if refusal:
                raise QuotaExceeded(refusal)

    async def rooms(self, repository: str) -> dict[str, int]:
        """Returns the bytes that are left in each of ``limits``. Raises ``NodeError``."""
        limits = self.limits(repository)
        for name in limits:
            await self._recount(name, fresh=True, exact=True)
        return {name: limit - self._tallies[name].used_bytes for name, limit in limits.items()}

    async def usage(self, name: str) -> QuotaUsage:
        """Returns the usage of a repository, given by its id, or of an owner.
        Raises ``NodeError``."""
        await self._access.try_refresh()
        name = self._access.state.present_owner(self._access.state.lists.subject(name))
        used_bytes = await self.count(name, exact=True)
        limit_bytes = quota_of(self._access.state.records.get(name))
        return QuotaUsage(used_bytes, limit_bytes)

    async def reserve_transfer(
        self, repository: RepoId, owner: str, wiki: RepoId | None = None
    ) -> AbstractContextManager[None]:
        """Reserves space in the new owner's quota for the transfer of a repository and its wiki.
        See ``reserve``."""
        old_owner = self._cluster.catalog.name_of(repository).lower().partition("/")[0]
        size_bytes = 0
        if self.limits(owner) and self._access.state.present_owner(old_owner) != owner:
            ids = [repository, wiki] if wiki else [repository]
            size_bytes = await self._sum(ids, exact=True)
        return await self.reserve(owner, size_bytes)

    async def count(self, name: str, *, exact: bool = False) -> int:
        """Returns the bytes used by the named owner or repository. Unless ``exact`` is true, a
        repository counts as empty if none of its voters is reachable."""
        self._storage.fence.check()
        catalog = self._cluster.catalog
        if "/" in name:
            holder = catalog.lists.holder(name)
            return await self._sum([holder] if holder else [], exact=exact)
        names = self._access.state.names_of(name)
        known = self._owners.get(name)
        if known and known.names == names:
            async with known.updating:
                if await self._update(known, exact=exact):
                    return known.total_bytes
        return await self._count_all(names, exact=exact)

    async def _update(self, known: OwnerUsage, *, exact: bool) -> bool:
        """Counts the repositories that have changed. Returns False if all must be counted."""
        catalog = self._cluster.catalog
        found = await self._feed.changed(known.cursors, len(known.sizes))
        if found is None:
            return False
        changed, cursors = found
        # The list must be as recent as the labels among these changes.
        if changed and not await self._refresh_list():
            return False
        changed = set(map(catalog.lists.home_id, changed))
        own = [
            repository
            for repository in sorted(changed)
            if (listing := catalog.get(repository))
            and listing.state in ("live", "trash")
            and listing.key.partition("/")[0] in known.names
        ]
        sizes = await self._sizes(own, exact=exact)
        if len(sizes) < len(own):
            return False
        known.update(changed, sizes)
        known.cursors = cursors
        return True

    async def _refresh_list(self) -> bool:
        if self._access.open:  # then ``try_refresh`` does nothing
            await self._access.refresh()
        return await self._access.try_refresh()

    async def _count_all(self, names: Sequence[str], *, exact: bool) -> int:
        """Remembers the sizes of a large owner, unless some are unknown."""
        present, *former = names
        self._owners.discard(present)
        is_large = len(list(islice(self._pages(present), 2))) > 1
        is_kept = is_large and Feature.OWNER_USAGE.allowed_at(self._access.state.level)
        usage = OwnerUsage(names, await self._feed.heads() if is_kept else {}, {}, 0)
        # The feeds will not name a repository again that an outdated list hides from this count.
        is_kept = is_kept and await self._refresh_list()
        # A repository that moves meanwhile is counted, perhaps twice.
        for page in chain(*map(self._pages, (*former, present))):
            sizes = await self._sizes(page, exact=exact)
            usage.update(set(page), sizes)
            is_kept = is_kept and len(sizes) == len(page) and len(usage.sizes) <= SIZES_MAX
            if not is_kept:
                usage.sizes.clear()
        if is_kept:
            self._owners.put(present, usage, len(usage.sizes))
        return usage.total_bytes

    def _pages(self, owner: str) -> Iterator[list[RepoId]]:
        """Yields the owner's repositories, with those in the trash. All pages but the last are
        full."""
        return map(sorted, batched(self._repositories(owner), PAGE, strict=False))

    def _repositories(self, owner: str) -> Iterator[RepoId]:
        catalog = self._cluster.catalog
        prefix = f"{owner}/"
        after = prefix
        while page := [each for each in catalog.names(after, PAGE) if each[0].startswith(prefix)]:
            yield from (repository for _, repository in page)
            after, _ = page[-1]

        after = ""
        while trash := catalog.index.having(Kind.TRASH_OWNER, owner, after, PAGE):
            yield from trash
            after = trash[-1]

    async def _sum(self, ids: list[RepoId], *, exact: bool) -> int:
        return sum((await self._sizes(ids, exact=exact)).values())

    async def _sizes(self, ids: list[RepoId], *, exact: bool) -> dict[RepoId, int]:
        """If a repository and its outposts report different sizes, the largest size counts."""
        catalog = self._cluster.catalog
        listings = filter(None, map(catalog.get, ids))
        outposts = [outpost.id for listing in listings for outpost in listing.outposts]
        found = await self._cluster.locator.find_all([*ids, *outposts], sizes=True)
        if exact and not found.keys() >= set(ids):
            raise ReadUnavailable(
                "storage usage is unknown: all voters of one repository are unreachable; "
                "try again later, or ask a cluster admin to lift the quota with "
                "gitquorum quota set OWNER none"
            )
        sizes = defaultdict[RepoId, int](int)
        for key, each in found.items():
            home = catalog.lists.home_id(key)
            sizes[home] = max(sizes[home], each.size_bytes)
        return dict(sizes)

    async def _refusal(self, repository: str, size_bytes: int, *, fresh: bool) -> str:
        limits = self.limits(repository)
        # An outpost must take pushes while the voters at home are unreachable.
        is_outpost = self._access.state.lists.home_id(RepoId(repository)) != repository
        for name in limits:
            await self._recount(name, fresh=fresh, exact=not is_outpost)
        # There must be no await between this check and the reservation.
        for name, limit in limits.items():
            used = self._tallies[name].used_bytes
            if used + size_bytes > limit:
                return (
                    f"quota exceeded: {name} uses {size_text(used)} of {size_text(limit)}, "
                    f"and this needs {size_text(size_bytes)} more; free some space, "
                    "or ask a cluster admin"
                )
        return ""

    async def _recount(self, name: str, *, fresh: bool, exact: bool) -> None:
        tally = self._tallies[name]
        clock = self._clock
        age_s_max = 0 if fresh else max(COUNT_AGE_S_MAX, REST_TIMES * tally.took_s)
        unless_after = clock.now() - age_s_max
        async with tally.counting:
            if tally.counted_at <= unless_after:
                began_at = clock.now()
                written_bytes = tally.written_bytes
                tally.counted_bytes = await self.count(name, exact=exact)
                tally.counted_at = began_at
                tally.written_bytes -= written_bytes
                tally.took_s = clock.now() - began_at


def stored_bytes(register: Register) -> int:
    """Return the repository's size in bytes, as counted for quotas."""
    return sum(size_of(each.pack) for each in register.packs.values()) + register.files.size_bytes


@contextmanager
def _reserved(tallies: list[_Tally], size_bytes: int) -> Iterator[None]:
    for tally in tallies:
        tally.reserved_bytes += size_bytes
    try:
        yield
    finally:
        for tally in tallies:
            tally.reserved_bytes -= size_bytes
            tally.written_bytes += size_bytes
