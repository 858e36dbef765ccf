"""Fetches the packs and large files that a peer asks this node to stage, and sends those that a
peer downloads."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from hashlib import sha256

from node.cluster.housekeeping.pack_scheduler import PackScheduler
from node.cluster.peers.nodes import Nodes
from node.cluster.replica.parts import Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.distribute import Distributor
from node.cluster.replica.transfer.file_copies import FileCopies
from node.cluster.replica.transfer.relay import Relays
from node.common.ports.errors import StorageError
from node.common.ports.large_files import truncated_on_error
from node.common.ports.stored import Stored
from node.config import Config
from node.protocol.messages import (
    AnyDownload,
    Download,
    DownloadFile,
    Stage,
    Staged,
    StageFile,
    StoreFiles,
    UploadPage,
)
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.reasons import code_of
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.service.health.disk import Disk
from node.service.lfs import in_bucket

CHUNK_BYTES = 128 * 1024
"""A pack in memory is sent in pieces, so that a push sees its progress on a thin link."""


@dataclass(frozen=True, slots=True)
class PeerTransfers:
    config: Config
    storage: Storage
    nodes: Nodes
    files: FileCopies
    disk: Disk
    replicas: Replicas
    distributor: Distributor
    relays: Relays
    packing: PackScheduler

    async def stage(self, sender: NodeId, message: Stage) -> Staged:
        packs = (await self.replicas.get(message.repository)).packs
        wanted = message.packs
        if message.parent:
            await (await self.replicas.get(RepoId(message.parent))).write_out()
            wanted = await packs.link(wanted, RepoId(message.parent))
        is_push = not (message.parent or message.replaces or message.marked)
        with self.packing.receiving(message):
            problem = await packs.stage(wanted, (*message.holders, sender), to_memory=is_push)
        if message.replaces and not problem:
            problem = await self.packing.check(sender, message)
        return Staged(
            message.repository,
            not problem,
            problem,
            sum(map(size_of, wanted)) if message.parent else 0,
            code_of(problem),
        )

    async def stage_file(self, sender: NodeId, message: StageFile) -> Staged:
        self.replicas.check()
        problem = self.disk.failed or await self.files.follow(sender, message)
        return Staged(message.repository, not problem, problem, code=code_of(problem))

    async def store_files(self, message: StoreFiles) -> Staged:
        self.replicas.check()
        problem = self.disk.failed or await self.files.store(message)
        return Staged(message.repository, not problem, problem, code=code_of(problem))

    async def uploads(self, prefix: str) -> UploadPage:
        return await in_bucket.named(self.config, self.storage, self.nodes, prefix)

    async def download(
        self, sender: NodeId, message: AnyDownload
    ) -> AsyncIterator[bytes | Stored] | None:
        """Stream a large file, or a pack from memory, the journal, the stage or the repository."""
        if isinstance(message, DownloadFile):
            pieces = await self.relays.serve(sender, message)
            return pieces and truncated_on_error(pieces)
        replica = await self.replicas.get(message.repository)
        store = self.storage.store
        journal = self.storage.journal
        in_memory = next(iter(store.inline([message.pack])), None)
        inline = in_memory or await journal.inline_pack(message.pack)
        if inline is not None:
            content = inline.index if message.index else inline.pack
            return self._from_memory(content[message.offset :], sender, message)

        stream = await store.reader.open_pack(
            replica.register.name, message.pack, message.index, message.offset
        )
        if stream is None:
            return None
        return self._watched(stream, sender, message, replica.applied_register)

    async def _from_memory(
        self, content: bytes, sender: NodeId, message: Download
    ) -> AsyncIterator[bytes]:
        for at in range(0, len(content), CHUNK_BYTES):
            self.distributor.moved(sender, message.pack.sha256)
            yield content[at : at + CHUNK_BYTES]

    async def _watched(
        self, stream: AsyncIterator[bytes], sender: NodeId, message: Download, register: Register
    ) -> AsyncIterator[bytes]:
        """Stream a pack, and report progress to any push waiting for it (O3). If no push is
        waiting, the pack is old and may be corrupt, so this node verifies its hash while sending. A
        peer that receives a corrupt pack tries another node."""
        pack = message.pack
        sent = sha256()
        old = message.offset == 0
        try:
            async for chunk in stream:
                old = not self.distributor.moved(sender, pack.sha256) and old
                if old and len(chunk) > CHUNK_BYTES:
                    await asyncio.to_thread(sent.update, chunk)
                elif old:
                    sent.update(chunk)
                yield chunk
            if old and sent.hexdigest() != (pack.index_sha256 if message.index else pack.sha256):
                self.storage.damage_signs.add(register, f"{pack.name} is corrupt")
        except StorageError as error:
            self.storage.damage_signs.add(register, f"{pack.name} cannot be read: {error}")
            raise
        finally:
            if (close := getattr(stream, "aclose", None)) is not None:
                await close()
