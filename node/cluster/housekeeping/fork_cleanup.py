"""Removes from a fork what it has inherited and its own refs never reached.

Up to release 0.9.0, a fork got all packs and large files of its parent, with the parent's pull
requests and draft releases. An ordinary garbage collection removes those. It keeps the fork's own
reflog, as any other does.
"""

from contextlib import suppress
from dataclasses import dataclass
from itertools import batched, takewhile

from node.cluster.housekeeping.garbage_collection import (
    GarbageCollector,
    obstacle_to_collection,
)
from node.cluster.housekeeping.gc_roots import (
    HISTORY_PAGE,
    history_page,
    oldest_kept,
    roots_of,
)
from node.cluster.housekeeping.pack_replacement import NotReplaced, PackReplacement
from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import Environment, Storage
from node.common.ports.errors import NodeError
from node.common.ports.journal import Journal
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import Digest, Oid, RepoId
from node.protocol.model.lfs import FILES_PER_REQUEST_MAX, LfsUpdate
from node.protocol.model.names import NODE_PREFIXES
from node.protocol.model.register import Register


def forked_roots(parent: Register) -> set[Oid]:
    """Returns the values of the refs that a fork copies."""
    return {ref.oid for name, ref in parent.refs.items() if not name.startswith(NODE_PREFIXES)}


async def parent_of(journal: Journal, register: Register) -> str:
    """Returns the ID of a fork's parent. It is empty for any other repository, and while this node
    lacks the first change."""
    with suppress(NodeError):
        first = await history_page(journal, register, register.deleted_at_version, 1)
        return first[0].change.requests[0].parent
    return ""


@dataclass(frozen=True, slots=True)
class ForkCleanup:
    """Cleans this node's forks."""

    env: Environment
    storage: Storage
    peers: Peers
    replacing: PackReplacement
    collector: GarbageCollector

    async def clean(self, register: Register) -> None:
        """Begins a garbage collection, or drops large files, if the fork needs that.
        Raises ``NodeError``."""
        parent = await parent_of(self.storage.journal, register)
        if not parent or register.marked_packs:
            return
        fork = await self.replacing.newest_on_disk(register)
        filled = await self._filled_at(fork)
        if not fork.marked and await self._has_surplus(fork):
            await self._mark(fork, filled)
        else:
            await self._drop_orphans(fork, RepoId(parent), filled)

    async def _filled_at(self, fork: Register) -> int:
        """Returns the version up to which all changes came from the parent."""
        version = fork.deleted_at_version
        while version < fork.position.version:
            limit = min(HISTORY_PAGE, fork.position.version - version)
            page = await history_page(self.storage.journal, fork, version, limit)
            inherited = list(takewhile(lambda entry: entry.change.requests[0].parent, page))
            version += len(inherited)
            if len(inherited) < len(page):
                break
        return version

    async def _has_surplus(self, fork: Register) -> bool:
        created = fork.deleted_at_version + 1
        roots = await roots_of(self.storage.journal, fork, created, fork.position.version)
        surplus = await self.replacing.repacker.surplus(fork.name, fork.needs(0).packs, roots)
        return bool(surplus.packs)

    async def _mark(self, fork: Register, filled: int) -> None:
        obstacle = obstacle_to_collection(self.env.config, self.storage.store, fork)
        if obstacle:
            raise NotReplaced(obstacle)
        await self.collector.prepare(fork)
        oldest = await oldest_kept(self.env, self.storage.journal, self.peers, fork)
        # A collection drops no large file that is newer than this version.
        await self.replacing.submit(ChangeKind.MARK, fork, keeps_from=max(oldest, filled))

    async def _drop_orphans(self, fork: Register, parent_id: RepoId, filled: int) -> None:
        """Drops the inherited files that have no pointer here, and that a new fork would not get.
        A collection in the fork's first days has removed their pointers, and kept them."""
        orphans = {name for name, each in fork.files.items() if each.version <= filled}
        if orphans:
            orphans -= await self.replacing.repacker.pointed_to(fork.name, fork.needs(0).packs, ())
        if orphans:
            orphans &= await self._withheld_files(parent_id)
        names = sorted(orphans)
        for drops in batched(names, FILES_PER_REQUEST_MAX, strict=False):
            update = LfsUpdate(drops=drops, searched=fork.position.version)
            await self.replacing.submit(ChangeKind.DROP, fork, lfs=update)

    async def _withheld_files(self, parent_id: RepoId) -> set[Digest]:
        loaded = await self.storage.journal.load(parent_id, self.env.config.voters)
        if not loaded.register.exists:
            return set()
        parent = await self.replacing.newest_on_disk(loaded.register)
        surplus = await self.replacing.repacker.surplus(
            parent.name, parent.needs(0).packs, forked_roots(parent), with_files=True
        )
        return set(surplus.files)
