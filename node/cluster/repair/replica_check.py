"""Checks this node's copy of a repository: first the journal's rows, then the repository on disk
(R3).

The checks bypass every cache, read at a bounded rate and change nothing. Pushes continue meanwhile:
a change that is committed while refs are being compared is applied a moment later.
"""

import asyncio
from collections.abc import AsyncIterator, Collection, Container, Sequence
from contextlib import asynccontextmanager

from node.cluster.replica.inspections import Inspection
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import JournalDamaged, PermissionDenied, StorageError
from node.common.ports.object_checker import PART_GRAPH, Finding, Spend
from node.common.ports.system import Clock
from node.protocol.messages import TINY_PACK_BYTES_MAX
from node.protocol.model.change import PackRef
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.protocol.repack import size_of

PACKS_PAGE = 64

PAUSED_REFS_MAX = 10_000
"""A long write pause makes requests fail.
So a repository with more refs than this is first checked without pausing writes."""

QUIET_TRIES = 20
QUIET_PAUSE_S = 0.25
"""How long to wait for a repository whose objects are still being downloaded.
After that, the repository is skipped."""


class NotChecked(StorageError):
    """The check has no result, for example because committed changes are not on disk yet."""


class GitLimitExceeded(NotChecked):
    """The node's own checks passed, but git could not read the repository within its limits."""


class Pace:
    """Limits the combined read rate of all checks.
    Each read is delayed in proportion to its size."""

    def __init__(self, bytes_per_s: float, clock: Clock) -> None:
        self._bytes_per_s = bytes_per_s
        self._clock = clock
        self._free_at = 0.0
        self.bytes = 0
        self.waited_for = False
        """Whether a request is waiting for the current check.
        If so, the check reads without a rate limit."""

    async def spend(self, count: int) -> None:
        self.bytes += count
        if self.waited_for:
            return
        now = self._clock.now()
        self._free_at = max(now, self._free_at) + count / self._bytes_per_s
        await asyncio.sleep(self._free_at - now)


class ReplicaChecker:
    """Checks one repository at a time, or many small ones."""

    def __init__(self, env: Environment, storage: Storage, replicas: Replicas) -> None:
        self._config = env.config
        self._storage = storage
        self._replicas = replicas
        self.pace = Pace(env.config.scrub_bytes_per_s, env.clock)

    async def intact_among(
        self, repositories: Sequence[RepoId], walked: Container[RepoId]
    ) -> set[RepoId]:
        """Returns small repositories in which neither ``damages`` nor ``findings`` would find
        anything. It takes one query and one job for all. Only those in ``walked`` get ``fsck``.

        No write is paused. A repository that changes meanwhile may be left out, like one that is
        large or damaged. Raises ``StorageError``."""
        stored = await self._storage.journal.integrity.intact_among(
            repositories, self._config.voters
        )
        settled = [register for register, synced in stored if self._is_settled(register, synced)]
        if not settled:
            return set()
        intact = await self._storage.store.checker.intact_among(settled, walked)
        for register in intact:
            if register.exists:
                self._storage.inspections.report(register, Inspection.TIDY)
            if register.exists and register.repository in walked:
                self._storage.inspections.report(register, Inspection.WALKED)
        packs = (listed.pack for register in intact for listed in register.packs.values())
        await self.pace.spend(sum(map(size_of, packs)))
        return {register.repository for register in intact}

    def _is_settled(self, register: Register, synced: int) -> bool:
        """Whether the folder should match ``register``, and no garbage collection is unfinished."""
        if register.marked_packs:
            return False
        replica = self._replicas.peek(register.repository)
        if replica is None:
            return synced >= register.position.version
        on_disk = replica.disk_register.position
        return not (replica.aside or replica.lags) and on_disk == register.position

    async def damages(self, repository: RepoId) -> list[JournalDamaged]:
        """Returns the journal rows whose content has changed since they were written."""
        found: list[JournalDamaged] = []
        since: int | None = 0
        while since is not None:
            page, since = await self._storage.journal.integrity.verify(repository, since)
            found += page
            await asyncio.sleep(0)
        return found

    async def findings(self, repository: RepoId, *, fsck: bool = True) -> list[Finding]:
        """Returns the differences between the disk and the journal. Without ``fsck``, git does not
        check for missing objects.

        Raises:
            NotChecked: the check has no result.
            JournalDamaged: the journal has to be repaired first.
        """
        register, found = await self._refs(repository)
        if not register.exists or any(finding.part == "repository" for finding in found):
            return list(found)
        store = self._storage.store
        broken = await self._broken(register, self.pace.spend)
        now = await self.register(repository)
        if not now.position.version:
            return []  # the repository has moved to other nodes meanwhile
        if now.deleted_at_version != register.deleted_at_version:
            raise NotChecked(f"{repository} was deleted during the check")
        if not broken and not found:
            try:
                wrong = await store.checker.verify_index(register.name)
                if fsck and not wrong:
                    wrong = await store.checker.verify_objects(register.name)
                if fsck and not wrong:
                    wrong = await self._untruthful_graph(now)
            except PermissionDenied:
                raise
            except StorageError as error:
                raise GitLimitExceeded(str(error)) from error
            if wrong is not None:
                broken.append(wrong)
            if fsck and not broken:
                self._storage.inspections.report(register, Inspection.WALKED)
        return [*found, *broken]

    async def _untruthful_graph(self, register: Register) -> Finding | None:
        """Finds a commit-graph that is wrong although its checksums are correct."""
        repacker = self._storage.store.repacker
        if repacker is None or await repacker.is_graph_truthful(register):
            return None
        return Finding(PART_GRAPH, "it does not agree with the commits")

    async def quick_check(
        self, repository: RepoId, packs: Collection[str] | None, *, lengths: bool = True
    ) -> list[Finding]:
        """A faster version of ``findings`` for a waiting request. It has no rate limit. It checks
        the refs, and the presence and size of every pack. It verifies the content of ``packs``, or
        of all packs if that is ``None``. If ``lengths`` is false, other packs are not checked at
        all. Git's check for missing objects is skipped, because an unchanged pack still has all its
        objects. Raises the same errors as ``findings``."""
        register, found = await self._compared_refs(repository)
        if not register.exists or any(finding.part == "repository" for finding in found):
            return found
        if lengths or packs is None or packs:
            found += await self._broken(register, _at_once, packs, lengths=lengths)
        index = await self._storage.store.checker.verify_index(register.name)
        return found if index is None else [*found, index]

    @asynccontextmanager
    async def paused(self, repository: RepoId) -> AsyncIterator[Register]:
        """Yields the on-disk register, and pauses the writing of changes until the context exits.
        Raises ``NotChecked``."""
        for _ in range(QUIET_TRIES):
            replica = await self._replicas.get(repository)
            async with replica.paused() as register:
                if register is not None:
                    yield register
                    return
            await asyncio.sleep(QUIET_PAUSE_S)
        raise NotChecked(f"{repository} is still being written to disk; try again")

    async def _refs(self, repository: RepoId) -> tuple[Register, Sequence[Finding]]:
        """Returns a consistent snapshot of the on-disk register, and the refs that differ from it.
        Avoids loading the replica, because a full pass would otherwise evict the replicas in active
        use. An unloaded replica cannot change meanwhile."""
        if self._replicas.peek(repository) is None:
            loaded = await self._storage.journal.load(repository, self._config.voters)
            if loaded.aside or loaded.synced >= loaded.register.position.version:
                found = await self._storage.store.checker.verify_refs(loaded.register)
                if self._replicas.peek(repository) is None:
                    return loaded.register, found
        replica = await self._replicas.get(repository)
        await replica.write_out()
        return await self._compared_refs(repository)

    async def _compared_refs(self, repository: RepoId) -> tuple[Register, list[Finding]]:
        """Like ``_refs``, but loads the replica.
        A difference counts only if it is seen while writes are paused."""
        verify_refs = self._storage.store.checker.verify_refs
        async with self.paused(repository) as register:
            if len(register.refs.resident) <= PAUSED_REFS_MAX:
                return register, [*await verify_refs(register)]
        if not await verify_refs(register):
            return register, []
        async with self.paused(repository) as register:
            return register, [*await verify_refs(register)]

    async def register(self, repository: RepoId) -> Register:
        replica = self._replicas.peek(repository)
        if replica is not None:
            return replica.disk_register
        return (await self._storage.journal.load(repository, self._config.voters)).register

    async def _broken(
        self,
        register: Register,
        spend: Spend,
        named: Collection[str] | None = None,
        *,
        lengths: bool = True,
    ) -> list[Finding]:
        """Returns the damaged packs.
        Packs outside ``named`` get only a size check, or none if ``lengths`` is false."""
        store = self._storage.store
        broken = list[Finding]()
        self._storage.inspections.report(register, Inspection.CHECKED)
        listed = [
            pack
            for pack in register.needs(0).packs
            if lengths or named is None or pack.name in named
        ]
        for at in range(0, len(listed), PACKS_PAGE):
            packs = listed[at : at + PACKS_PAGE]
            absent = await store.checker.verify_presence(register.name, packs)
            broken += absent
            gone = {finding.pack for finding in absent}
            to_read = [
                pack for pack in packs if (named is None or pack.name in named) and pack not in gone
            ]
            for pack in await self._verify_small(register, to_read, spend):
                wrong = await store.checker.verify_pack(register.name, pack, spend)
                if wrong is not None:
                    broken.append(wrong)
        now = await self.register(register.repository) if broken else register
        if now.deleted_at_version != register.deleted_at_version:
            return broken
        # Skip replaced packs.
        return [
            finding for finding in broken if finding.pack is None or finding.pack.name in now.packs
        ]

    async def _verify_small(
        self, register: Register, packs: Sequence[PackRef], spend: Spend
    ) -> list[PackRef]:
        """Verifies all tiny packs in one job. Returns the unverified packs.
        Checking one of those costs seven jobs."""
        small = [pack for pack in packs if size_of(pack) <= TINY_PACK_BYTES_MAX]
        if not small:
            return list(packs)
        whole = await self._storage.store.checker.intact_packs(register.name, small)
        if whole:
            await spend(sum(map(size_of, whole)))
        return [pack for pack in packs if pack not in whole]


async def _at_once(count: int) -> None:
    """A rate limiter that does nothing. It is used when a request is waiting for the check."""
