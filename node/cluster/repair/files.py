"""Repairs a repository on disk (R3).

Refs, HEAD and configuration are written from the journal's register. Packs and their indexes are
downloaded from any voter, and verified against the checksums recorded in their change.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

from node.cluster.peers.peers import Peers
from node.cluster.repair.replica_check import ReplicaChecker
from node.cluster.repair.sources import (
    HISTORY_PAGE,
    QUERY_TIMEOUT_S,
    Unrepaired,
    matches,
    sources,
)
from node.cluster.replica.inspections import Inspection
from node.cluster.replica.parts import Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.rewrite import ObjectsMissing, write_register
from node.common.ports.errors import (
    DiskFailed,
    PackRefused,
    TransportError,
)
from node.common.ports.object_checker import PART_GRAPH, PART_INDEX, Finding
from node.common.tasks import cancel_all
from node.config import Config
from node.protocol.messages import (
    TINY_PACK_BYTES_MAX,
    Download,
    History,
)
from node.protocol.model.change import Needs, PackRef
from node.protocol.model.ids import ORIGIN, Digest, NodeId, RepoId
from node.protocol.model.register import Register
from node.protocol.repack import size_of

DOWNLOADS_MAX = 8
"""The maximum number of concurrent pack downloads per repository."""


@dataclass(frozen=True, slots=True)
class FileRepair:
    """Repairs the damage found by a check of the repository's files."""

    config: Config
    storage: Storage
    peers: Peers
    replicas: Replicas
    checker: ReplicaChecker

    async def run(
        self, repository: RepoId, findings: Sequence[Finding], actions: list[str]
    ) -> None:
        """Repairs the findings, and appends each step taken to ``actions``.
        Raises ``Unrepaired``."""
        if any(finding.part == "objects" for finding in findings):
            # All packs match their checksums, so a download would not help: no change ever
            # contained the missing objects.
            raise Unrepaired(
                f"git reports missing objects, although every pack is intact: {findings[0].detail}"
            )
        packs = {
            finding.pack.sha256: finding.pack for finding in findings if finding.pack is not None
        }
        if packs:
            await self._download_packs(repository, list(packs.values()), actions)
        parts = {finding.part for finding in findings if finding.pack is None}
        if parts - {PART_INDEX, PART_GRAPH}:
            async with self.checker.paused(repository) as register:
                await self._durably(repository, self.storage.store.repairer.repair_refs(register))
            actions.append("refs, HEAD and configuration written from the journal")
        if PART_INDEX in parts:
            async with self.checker.paused(repository) as register:
                name = register.name
            await self.storage.store.repairer.repair_index(name)
            # The repository's bitmap is gone and must be rebuilt (K5).
            self.storage.inspections.report(register, Inspection.CHECKED)
            actions.append("multi-pack index rebuilt")
        if PART_GRAPH in parts:
            register = await self.checker.register(repository)
            await self.storage.store.repairer.drop_graph(register.name)
            self.storage.inspections.report(register, Inspection.CHECKED)
            actions.append("commit-graph removed, to be rebuilt")

    async def rewrite_all(self, register: Register) -> None:
        """Rewrites everything that may not be on the disk: refs, HEAD, configuration, and unsynced
        small packs. An fsync may have failed during this repair or before a restart, and unwritten
        data may still be readable from the cache. Other packs need no rewrite: they are links to
        staged files, which are synced before they get their final names."""
        repository = register.repository
        unsynced = dict(await self.storage.journal.unsynced())
        try:
            await write_register(
                self.storage.journal,
                self.storage.store,
                register,
                unsynced.get(repository, register.position.version),
            )
        except ObjectsMissing as error:
            raise Unrepaired(str(error)) from error
        await self.sync(register)

    async def sync(self, register: Register) -> None:
        await self._durably(register.repository, self.storage.store.sync(register.name))

    async def _durably(self, repository: RepoId, work: Awaitable[object]) -> None:
        """Marks the journal as failed if an fsync fails.
        An fsync is never retried, because a later success proves nothing."""
        try:
            await work
        except DiskFailed as error:
            self.storage.journal.fail(f"{repository} could not be made durable: {error}")
            raise

    async def _download_packs(
        self, repository: RepoId, packs: Sequence[PackRef], actions: list[str]
    ) -> None:
        """Downloads a few packs at a time.
        Stops as soon as a pack is unavailable from every peer."""
        register = (await self.replicas.get(repository)).disk_register
        small = {pack.sha256: pack for pack in packs if size_of(pack) <= TINY_PACK_BYTES_MAX}
        if len(small) > DOWNLOADS_MAX:
            missing = dict(small)
            versions = (
                each.version for each in register.packs.values() if each.pack.sha256 in small
            )
            pages = sorted({(version - 1) // HISTORY_PAGE * HISTORY_PAGE for version in versions})
            await _side_by_side(partial(self._restore_page, register, missing, set()), pages)
            actions.append(f"{len(small) - len(missing)} small packs downloaded together")
            packs = [pack for pack in packs if pack.sha256 in missing or pack.sha256 not in small]

        async def download(pack: PackRef) -> None:
            await self._download_pack(register, pack)
            actions.append(f"{pack.name} downloaded")

        await _side_by_side(download, packs)

    @asynccontextmanager
    async def _undeleted(self, register: Register) -> AsyncIterator[Register]:
        """Pauses changes, and yields the on-disk register. Only its listed packs may be restored
        (K3). If this node restored a deleted or collected pack, it would accept pushes that all
        other nodes reject. Raises ``Unrepaired``."""
        async with self.checker.paused(register.repository) as now:
            if now.deleted_at_version != register.deleted_at_version:
                raise Unrepaired(f"{register.name} was deleted during the repair")
            yield now

    async def _restore_page(
        self, register: Register, missing: dict[Digest, PackRef], failed: set[NodeId], since: int
    ) -> None:
        """Restores the tiny packs found in one page of a peer's history, and removes those packs
        from ``missing``. Used when many packs are missing, for example after a folder was lost.
        Peers in ``failed`` are skipped."""
        question = History(register.repository, since, HISTORY_PAGE)
        for peer in sources(self.config, self.peers, register):
            if not missing or peer in failed:
                continue
            try:
                page = await self.peers.request(peer, question, timeout_s=QUERY_TIMEOUT_S)
            except TransportError:
                failed.add(peer)
                continue
            if not page.entries:
                continue
            found = []
            for inline in page.packs:
                if inline.sha256 in missing and matches(inline, missing[inline.sha256]):
                    pack = missing.pop(inline.sha256)
                    found.append((pack, inline))
            if found:
                async with self._undeleted(register) as now:
                    listed = [(pack, inline) for pack, inline in found if pack.name in now.packs]
                    await self.storage.store.repairer.restore_small(register.name, listed)

            if not any(
                pack.sha256 in missing for entry in page.entries for pack in entry.change.packs
            ):
                return

    async def _download_pack(self, register: Register, pack: PackRef) -> None:
        failures: list[str] = []
        for peer in sources(self.config, self.peers, register):

            def read(index: bool, offset: int, peer: NodeId = peer) -> AsyncIterator[bytes]:
                message = Download(register.repository, pack, index, offset)
                return self.peers.download(peer, message, stall_s=self.config.stage_stall_timeout_s)

            try:
                await self.storage.store.repairer.restage(pack, read)
            except (TransportError, PackRefused) as error:
                failures.append(f"{peer}: {error}")
            else:
                async with self._undeleted(register) as now:
                    if pack.name in now.packs:
                        await self.storage.store.repairer.restore_pack(register.name, pack)
                await self.storage.store.discard(Needs(register.repository, ORIGIN, (pack,)))
                return
        raise Unrepaired(
            f"{pack.name} cannot be downloaded ({'; '.join(failures) or 'there is no other voter'})"
        )


async def _side_by_side[T](work: Callable[[T], Awaitable[None]], things: Iterable[T]) -> None:
    """Runs up to ``DOWNLOADS_MAX`` jobs at once. The first error cancels the rest."""
    left = iter(things)

    async def worker() -> None:
        for thing in left:
            await work(thing)

    tasks = [asyncio.create_task(worker()) for _ in range(DOWNLOADS_MAX)]
    try:
        await asyncio.gather(*tasks)
    finally:
        await cancel_all(tasks)
