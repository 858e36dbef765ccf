"""Moves old access records from the packs of ``gitquorum/access`` to archives (K11).

A node needs all packs before it votes, but fetches large files in the background. So the audit
trail can grow without slowing a rejoin, a repack or a backup. One voter takes these steps:

1. It builds the next archive, and stores it on a quorum like any large file.
2. It writes the archive's tag.
3. Once enough is archived, it begins an ordinary garbage collection that keeps all later versions.

The tags are the only record of progress. An archive depends only on history, and not on a clock, so
a node that takes over after step 1 builds the same one. The preferred voter goes first. It may be
unable to archive, so the others step in by rank once an archive is overdue.
"""

import asyncio
from contextlib import aclosing
from hashlib import sha256

import structlog

from node.cluster.housekeeping.garbage_collection import obstacle_on_node
from node.cluster.housekeeping.gc_roots import kept_by_mark
from node.cluster.housekeeping.pack_replacement import NotReplaced, PackReplacement
from node.cluster.peers.choice import acting_order, as_preferred_writer
from node.cluster.replica.history import HistoryReader
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.relay import Relays
from node.common.jobs import Periodic
from node.common.ports.errors import StorageError
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import Digest, Oid, RefName
from node.protocol.model.lfs import LargeFile, LfsUpdate
from node.protocol.model.register import Register
from node.records.access.archive import (
    Archive,
    Archives,
    Block,
    blobs_in,
    blocks_of,
    content_of,
    tags_by_blob,
)
from node.records.access.records import ACCESS_REPOSITORY, SYSTEM
from node.service.records.writer import RecordWriter
from node.service.write.push import as_stream

IDLE_S = 60.0
RETRY_S = 600.0
OVERDUE_S = 3600.0
"""A voter leaves a due archive to each live voter that ranks before it for this long."""
REST = 4
"""After each archive, the node pauses for this multiple of the time that it took."""
RECENT_VERSIONS = 1024
"""This many versions stay in the packs, for the requests and backups that still read them."""
VERSIONS_MAX = 16_384
BLOBS_MAX = 65_536
BYTES_MAX = 16 * 1024**2
"""An archive ends at the first of these three limits. It always has whole changes."""
READ_BLOBS = 512

log = structlog.get_logger()


class Archiver:
    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        relays: Relays,
        replacing: PackReplacement,
        writer: RecordWriter,
    ) -> None:
        self._env = env
        self._storage = storage
        self._peers = cluster.peers
        self._history = HistoryReader(storage.journal, cluster.peers)
        self._replicas = replicas
        self._relays = relays
        self._replacing = replacing
        self._writer = writer
        self._due: tuple[int, float] | None = None
        """The version after which an archive is due, and when this node first noticed that."""
        self.job = Periodic(
            "archiving",
            self.round,
            every_s=IDLE_S,
            on_error=lambda error: log.warning("access records not archived", reason=str(error)),
            retry_s=RETRY_S + IDLE_S,
        )

    async def round(self) -> None:
        """Archives all that is due. Raises ``NodeError``."""
        clock = self._env.clock
        has_archived = False
        while register := self._register_if_voter():
            rank = 0 if has_archived else self._rank(register)
            archived = Archives(register.refs.resident).last_version
            since = max(archived, register.deleted_at_version)
            if register.position.version < since + VERSIONS_MAX + RECENT_VERSIONS:
                if rank == 0:
                    await self._collect_if_due(register, archived)
                return
            if self._due_for_s(since) < rank * OVERDUE_S:
                return
            began_at = clock.now()
            last, content = await self._build(register, since)
            await self.store(register, last, content)
            has_archived = True
            await asyncio.sleep(REST * (clock.now() - began_at))

    def _register_if_voter(self) -> Register | None:
        config = self._env.config
        replica = self._replicas.peek(ACCESS_REPOSITORY.key)
        if not (config.sweep_share and self._replicas.open and replica):
            return None
        register = replica.register
        return register if config.me in register.voters.nodes else None

    def _rank(self, register: Register) -> int:
        """Returns how many live voters are preferred to this one."""
        order = as_preferred_writer(register.repository)
        return acting_order(self._peers, order, register.voters.nodes).index(self._env.config.me)

    def _due_for_s(self, since: int) -> float:
        now = self._env.clock.now()
        if self._due is None or self._due[0] != since:
            self._due = since, now
        return now - self._due[1]

    async def _build(self, register: Register, since: int) -> tuple[int, bytes]:
        """Returns the last version and the content of the archive that follows ``since``."""
        count = VERSIONS_MAX
        while True:
            last, oids = await self.named(register, since, since + count)
            count = (last - since) // 2
            blocks = list[Block]()
            for first in range(0, len(oids), READ_BLOBS):
                blocks += await self._compressed(register, oids[first : first + READ_BLOBS])
                if count and sum(len(block.packed) for block in blocks) > BYTES_MAX:
                    break
            else:
                return last, content_of(blocks)

    async def named(self, register: Register, since: int, until: int) -> tuple[int, list[Oid]]:
        """Returns the last version that fits into the archive, and the blobs up to it.
        The versions of each record are adjacent, so that they compress well."""
        tags = dict[Oid, RefName]()
        async with aclosing(
            self._history.forward(register, range(since + 1, until + 1))
        ) as entries:
            async for entry in entries:
                since += 1
                tags |= tags_by_blob(entry.change)
                if len(tags) >= BLOBS_MAX:
                    break
        return since, sorted(tags, key=tags.__getitem__)

    async def _compressed(self, register: Register, oids: list[Oid]) -> list[Block]:
        """Reads the blocks back, because they will be the only copy of these blobs."""
        replica = await self._replicas.get(register.repository)
        blobs = await replica.read_blobs(register, oids)
        lost = set(oids) - blobs.keys()
        if lost:
            problem = f"the record {min(lost)} is missing on this node"
            self._storage.damage_signs.add(register, problem)
            raise StorageError(problem)
        blocks = await asyncio.to_thread(blocks_of, oids, blobs)
        if await asyncio.to_thread(blobs_in, [content_of(blocks)], oids) != blobs:
            raise StorageError("invariant: an archive does not decode to its records")
        return blocks

    async def store(self, register: Register, last: int, content: bytes) -> None:
        """Puts an archive on a quorum, and lists and tags it unless that is done."""
        checksum = await asyncio.to_thread(sha256, content)
        file = LargeFile(Digest(checksum.hexdigest()), len(content))
        with self._storage.store.files.kept([file]):
            upload = self._env.entropy.txn_id()
            await self._relays.on_quorum(register, file, upload, as_stream(content))
            if file.sha256 not in register.files:
                update = LfsUpdate(adds=(file,))
                await self._replacing.submit(ChangeKind.UPLOAD, register, lfs=update)
        tag = Archive(last, file.sha256).tag
        if tag not in register.refs:
            await self._writer.change(SYSTEM, lambda _: {tag: b"true"})
            log.info("access records archived", version=last, bytes=len(content))

    async def _collect_if_due(self, register: Register, archived: int) -> None:
        """A collection rewrites the current records, so it waits until the archived changes amount
        to a share of them."""
        config = self._env.config
        if not archived or register.marked_packs:
            return
        changes = archived - await kept_by_mark(self._storage.journal, register)
        if changes <= len(register.refs) * config.sweep_share:
            return
        obstacle = obstacle_on_node(config, self._storage.store, register)
        if obstacle:
            raise NotReplaced(obstacle)
        await self._replacing.submit(ChangeKind.MARK, register, keeps_from=archived)
