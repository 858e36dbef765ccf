"""Repairs the archives of access records that no peer can supply, and accepts their loss (K11).

A node gathers the records of such an archive from its packs, from the other archives of the same
range, and from its damaged copy. If it finds all of them, the result is the archive itself.
Otherwise it stores what it has found as a further archive of that range, so that every node can
read those records. Nodes with different damage thus complete each other's work.

An operator accepts a loss by dropping the archive's file. The tag stays, so that readers still know
the range, and report the records that they cannot find.

The other large files of ``gitquorum/access`` are former history (``catalog/former_history.py``).
Only another restore brings one back, but its loss is accepted in the same way.
"""

import asyncio
from dataclasses import dataclass
from functools import partial
from hashlib import sha256

import structlog

from node.cluster.replica.old_records import OldRecords
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.jobs import Periodic
from node.common.ports.errors import NodeError, RepositoryAbsent
from node.protocol.model.ids import Digest
from node.protocol.model.register import Register
from node.records.access.archive import Archive, Archives, Block, blobs_in, blocks_of, content_of
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import Credential, Right
from node.service.access.authorizer import Access
from node.service.archives.archiver import IDLE_S, READ_BLOBS, Archiver
from node.service.read.reads import Consistency, Reads
from node.service.records.file_drops import FileDrops
from node.service.write.writes import Writes

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Loss:
    """An archive of which no node has an intact copy."""

    sha256: Digest
    versions: range
    records: int
    """How many versions of records it had."""
    records_lost: int
    """How many of them this node cannot find anywhere."""
    is_former: bool = False
    """Whether it is a file of former history instead. Its versions and records are unknown."""

    @staticmethod
    def of_former(name: Digest) -> Loss:
        return Loss(name, range(0), 0, 0, is_former=True)


@dataclass(frozen=True, slots=True)
class _Gathered:
    loss: Loss
    content: bytes
    """An archive of the records that were found."""
    has_unsaved: bool
    """Whether some of them are in no intact archive."""


class ArchiveRepair:
    """Methods raise ``NodeError``."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        replicas: Replicas,
        old_records: OldRecords,
        archiver: Archiver,
        access: Access,
        reads: Reads,
        writes: Writes,
    ) -> None:
        self._storage = storage
        self._replicas = replicas
        self._old_records = old_records
        self._archiver = archiver
        self._access = access
        self._reads = reads
        self._drops = FileDrops(env, reads, writes)
        self._given_up: dict[Archive, tuple[Digest, ...]] = {}
        """The archives that stay incomplete until their range's archives change."""
        self._gathering = asyncio.Lock()
        """Keeps the archives of only one range in memory."""
        self.job = Periodic("archive_repair", self.round, every_s=IDLE_S)

    async def round(self) -> None:
        """Repairs the archives that this node lacks and cannot download."""
        replica = self._replicas.peek(ACCESS_REPOSITORY.key)
        if not (self._replicas.open and replica):
            return
        for archive in Archives(replica.register.refs.resident):
            try:
                await self._repair_if_needed(replica.register, archive)
            except NodeError as error:
                log.warning("archive not repaired", file=archive.sha256, reason=str(error))

    async def _repair_if_needed(self, register: Register, archive: Archive) -> None:
        listed = register.files.get(archive.sha256)
        if listed and not await self._storage.store.files.lacking([listed.file]):
            self._given_up.pop(archive, None)
            return
        of_range = Archives(register.refs.resident).names_at(archive.last_version)
        if self._given_up.get(archive) == of_range:
            return
        if listed and await self._old_records.fetch(listed.file):
            return
        # The loss may have been accepted on a node that had no damaged copy.
        has_sources = listed or await self._storage.store.files.remains(archive.sha256)
        if has_sources and await self._repair(register, archive) is None:
            return
        self._given_up[archive] = of_range

    async def _repair(self, register: Register, archive: Archive) -> Loss | None:
        """Returns ``None`` if the archive is whole again."""
        found = await self._gather(register, archive)
        checksum = await asyncio.to_thread(sha256, found.content)
        if checksum.hexdigest() == archive.sha256:
            await self._archiver.store(register, archive.last_version, found.content)
            log.info("archive rebuilt", file=archive.sha256)
            return None
        if found.has_unsaved:
            await self._archiver.store(register, archive.last_version, found.content)
            log.warning("archive salvaged", file=archive.sha256, lost=found.loss.records_lost)
        return found.loss

    async def _gather(self, register: Register, archive: Archive) -> _Gathered:
        archives = Archives(register.refs.resident)
        since = max(archives.version_before(archive), register.deleted_at_version)
        _, oids = await self._archiver.named(register, since, archive.last_version)
        replica = await self._replicas.get(register.repository)
        blocks = list[Block]()
        count = 0
        has_unsaved = False
        async with self._gathering:
            copies = await self._old_records.copies(
                register, archives.names_at(archive.last_version)
            )
            for first in range(0, len(oids), READ_BLOBS):
                some = oids[first : first + READ_BLOBS]
                saved = await asyncio.to_thread(blobs_in, copies.intact, some)
                rest = [oid for oid in some if oid not in saved]
                unsaved = dict(await replica.read_blobs(register, rest))
                unsaved |= await asyncio.to_thread(blobs_in, copies.damaged, rest - unsaved.keys())
                blobs = saved | unsaved
                blocks += await asyncio.to_thread(
                    blocks_of, [oid for oid in some if oid in blobs], blobs
                )
                count += len(blobs)
                has_unsaved |= bool(unsaved)
        versions = range(since + 1, archive.last_version + 1)
        loss = Loss(archive.sha256, versions, len(oids), len(oids) - count)
        return _Gathered(loss, content_of(blocks), has_unsaved)

    # ------------------------------------------------------------ for operators

    async def losses(self) -> list[Loss]:
        """Returns the losses that are not accepted. Fails unless every node answers."""
        try:
            register = await self._reads.read(ACCESS_REPOSITORY, Consistency.LINEARIZABLE)
        except RepositoryAbsent:
            return []
        archives = list(Archives(register.refs.resident))
        losses = [
            (await self._gather(register, archive)).loss
            for archive in archives
            if await self._is_lost(register, archive.sha256)
        ]
        former = sorted(register.files.keys() - {archive.sha256 for archive in archives})
        losses += [Loss.of_former(name) for name in former if await self._is_lost(register, name)]
        return losses

    async def _is_lost(self, register: Register, name: Digest) -> bool:
        listed = register.files.get(name)
        return listed is not None and await self._old_records.content(listed.file) is None

    async def accept(self, name: Digest, *, by: Credential) -> Loss | None:
        """Saves what is left of an archive, and drops its file. Returns ``None`` if the archive is
        not lost, or could be rebuilt."""
        admit = partial(self._access.require, by, Right.OPERATOR)
        who = await admit()
        register = await self._reads.read(ACCESS_REPOSITORY, Consistency.LINEARIZABLE)
        archives = Archives(register.refs.resident)
        archive = next((each for each in archives if each.sha256 == name), None)
        if not await self._is_lost(register, name):
            return None
        loss = await self._repair(register, archive) if archive else Loss.of_former(name)
        if loss:
            await self._drops.drop([name], who.name, admit)
            log.warning("archive loss accepted", file=name, lost=loss.records_lost, actor=who.name)
        return loss
