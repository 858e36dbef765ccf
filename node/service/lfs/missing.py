"""Finds large files that are referenced by a repository's LFS pointers but were never uploaded
(L4).

The result is derived from the repository's packs and its list of files. It is therefore the same on
every node and after a restart, and a push does no work for it. All packs are searched when a client
first asks; later searches cover only new packs. Pointers in unreachable commits count until a
garbage collection removes them, because ``repo restore-ref`` can bring those commits back.
"""

import asyncio
from collections.abc import Collection, Set
from dataclasses import dataclass
from hashlib import sha256
from itertools import filterfalse

import structlog

from node.cluster.replica.parts import Storage
from node.common.concurrency_limiter import ANY, ConcurrencyLimiter, owner_in
from node.common.lru_cache import LruCache
from node.common.ports.errors import NodeError, ReadUnavailable
from node.common.ports.packing import Repacker
from node.common.tasks import Tasks, offloaded
from node.protocol.model.ids import Digest, RepoId
from node.protocol.model.register import Register
from node.records.access.records import LOST_FILES_MAX
from node.service.access.authorizer import Access
from node.service.read.contents import RepositoryContents

SEARCHES_MAX = 2
SEARCHES_WAITING_MAX = 64
"""Owners without a search may fill the queue to twice this length."""
SEARCH_WAIT_S = 3600.0
REPOSITORIES_MAX = 20_000
"""The maximum number of cached search results."""
NAMES_MAX = 500_000
"""The maximum total number of file and pack names in those results."""
NAMES_INLINE_MAX = 2000
"""A search result with more names than this is compared with the repository's files in a worker
thread."""
PREFIX_LENGTH = 16

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Missing:
    """The large files that one repository lacks."""

    complete: bool = True
    """False if some packs have not been searched yet, so that more files may be missing."""
    files: tuple[Digest, ...] = ()
    """The missing files in sorted order, except those accepted as lost by an admin."""
    accepted: int = 0
    """The number of missing files that are accepted as lost."""
    acceptance: tuple[str, ...] = ()
    """The value to store in ``RepositoryRecord.lost_files`` in order to accept the loss of all
    missing files."""


@dataclass(frozen=True, slots=True)
class _Search:
    """The result of searching some packs."""

    packs: frozenset[Digest] = frozenset()
    unlisted: frozenset[Digest] = frozenset()
    """The files that pointers in these packs refer to, and that the repository lacked at the time
    of the search."""
    since: tuple[int, ...] = ()
    """A deletion or garbage collection changes this value, and so invalidates the search. No other
    operation removes pointers or files."""

    def __len__(self) -> int:
        return len(self.packs) + len(self.unlisted)


class MissingFiles:
    """Searches this node's repositories for pointers without files.
    ``close`` stops the searches."""

    def __init__(self, storage: Storage, contents: RepositoryContents, access: Access) -> None:
        self._storage = storage
        self._contents = contents
        self._access = access
        self._results = LruCache[RepoId, _Search](NAMES_MAX)
        self._running: dict[RepoId, asyncio.Task[bool]] = {}
        self._turns = ConcurrencyLimiter.for_node(
            "searches for missing files", at_once=SEARCHES_MAX, wait_s=SEARCH_WAIT_S
        )
        self._tasks = Tasks()

    async def close(self) -> None:
        await self._tasks.end()

    @property
    def obstacle(self) -> str:
        """Why this cluster cannot record files as lost, or an empty string if it can."""
        if self._access.open:
            return (
                'a cluster with access = "open" keeps no repository settings, '
                "so it cannot record an accepted loss"
            )
        return ""

    async def of(
        self, register: Register, wait_s: float, undeliverable: Set[Digest] = frozenset()
    ) -> Missing:
        """Waits up to ``wait_s`` for the search. An unfinished search continues in the background.
        The result includes the ``undeliverable`` files. The caller checks rights."""
        if (repacker := self._storage.store.repacker) is None:
            return Missing()
        if register.marked_packs and register.dropped > register.marked:
            # A running garbage collection has removed files, but not yet their pointers.
            return Missing(complete=False)
        await self._wait_for_search(register, repacker, wait_s)
        unlisted = self._known(register).unlisted
        complete = self._is_searched(register)
        lost = self._access.state.repository(register.repository).lost_files
        if len(unlisted) + len(undeliverable) > NAMES_INLINE_MAX:
            return await asyncio.to_thread(
                _missing, register, unlisted, lost, complete, undeliverable
            )
        return _missing(register, unlisted, lost, complete, undeliverable)

    async def unlisted(self, register: Register) -> frozenset[Digest]:
        """Returns the files that the repository has pointers to and does not list, even if their
        loss was accepted. Raises ``ReadUnavailable``."""
        if (repacker := self._storage.store.repacker) is None:
            return frozenset()
        await self._wait_for_search(register, repacker, SEARCH_WAIT_S)
        if not self._is_searched(register):
            raise ReadUnavailable("its packs cannot be searched now")
        named = self._known(register).unlisted
        is_listed = register.files.__contains__
        return await offloaded(named, lambda: frozenset(filterfalse(is_listed, named)))

    async def _wait_for_search(self, register: Register, repacker: Repacker, wait_s: float) -> None:
        for _ in range(2):  # a search that is already running may be for an earlier version
            if self._is_searched(register):
                return
            task = self._start(register, repacker)
            if task is None:
                return
            done, _pending = await asyncio.wait([task], timeout=wait_s)
            if not done or task.cancelled() or not task.result():
                return

    def _known(self, register: Register) -> _Search:
        """Returns the cached search result if it is still valid, and otherwise an empty result."""
        since = register.deleted_at_version, register.marked, bool(register.marked_packs)
        known = self._results.get(register.repository)
        return known if known is not None and known.since == since else _Search(since=since)

    def _is_searched(self, register: Register) -> bool:
        return _packs(register) <= self._known(register).packs

    def _start(self, register: Register, repacker: Repacker) -> asyncio.Task[bool] | None:
        repository = register.repository
        if repository not in self._running and self._has_room(owner_in(repository)):
            self._running[repository] = self._tasks.spawn(self._search(register, repacker))
        return self._running.get(repository)

    def _has_room(self, owner: str) -> bool:
        has_search = owner in map(owner_in, self._running)
        waiting_max = SEARCHES_WAITING_MAX if has_search else 2 * SEARCHES_WAITING_MAX
        return len(self._running) < SEARCHES_MAX + waiting_max

    async def _search(self, register: Register, repacker: Repacker) -> bool:
        """Searches the packs that are new since the last search. Returns whether it succeeded."""
        try:
            async with self._turns.turn(ANY, owner_in(register.repository)):
                known = self._known(register)
                packs = [
                    each.pack
                    for each in register.packs.values()
                    if each.pack.sha256 not in known.packs
                ]
                await self._contents.folder(register)
                named = await repacker.named_in(register.name, packs)
            unlisted = await asyncio.to_thread(
                lambda: frozenset(
                    name for name in named | known.unlisted if name not in register.files
                )
            )
        except NodeError as error:
            log.info("pointers not searched", repository=register.repository, reason=str(error))
            return False
        finally:
            del self._running[register.repository]
        search = _Search(_packs(register), unlisted, known.since)
        self._results.put(
            register.repository, search, max(len(search), NAMES_MAX // REPOSITORIES_MAX)
        )
        return True


def _packs(register: Register) -> frozenset[Digest]:
    return frozenset(each.pack.sha256 for each in register.packs.values())


def _missing(
    register: Register,
    unlisted: Collection[Digest],
    lost: Collection[str],
    complete: bool,
    undeliverable: Set[Digest] = frozenset(),
) -> Missing:
    """Filters out the files that an admin has accepted as lost. A record holds up to
    ``LOST_FILES_MAX`` prefixes of their keys. For more, it holds one checksum of all keys, so all
    files are reported again if the set changes."""
    names = sorted({name for name in unlisted if name not in register.files} | undeliverable)
    keys = {name: _key(register, name) for name in names}
    accepted = set(lost)
    checksum = sha256("".join(keys.values()).encode()).hexdigest()
    files = (
        ()
        if checksum in accepted
        else tuple(name for name in names if keys[name][:PREFIX_LENGTH] not in accepted)
    )
    # Push mirrors look for the name. It also covers a restored copy, which does not list the file.
    prefixes = {each[:PREFIX_LENGTH] for each in (*names, *keys.values())}
    acceptance = (checksum,) if len(prefixes) > LOST_FILES_MAX else tuple(sorted(prefixes))
    return Missing(complete, files, len(names) - len(files), acceptance)


def _key(register: Register, name: Digest) -> str:
    """Identifies a loss. If the file is uploaded and lost again, that is another loss."""
    listed = register.files.get(name)
    return sha256(f"{name} {listed.version}".encode()).hexdigest() if listed else name
