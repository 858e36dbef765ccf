"""Relays an upload to a quorum, before its change is proposed (L2).

The peers download a file from this node as it arrives, so this node sees each peer's progress. The
client is slowed to the peers' pace throughout the upload, so it never has to wait long at the end.
Small files have arrived completely, and travel in the request to the peers.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import closing

from node.cluster.replica.parts import ClusterView
from node.cluster.replica.transfer.file_copies import FileCopies, gathered
from node.cluster.replica.transfer.file_quorum import FileQuorum, NoQuorum
from node.common.net.bulk.piece_size import PieceSize
from node.common.ports.large_files import SYNC_BYTES, IncomingFile
from node.common.ports.objects import ObjectStore
from node.common.ports.stored import Stored
from node.config import Config
from node.protocol.messages import DownloadFile, InlineFile, StageFile, StoreFiles
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register

AHEAD_S = 5.0
"""The client may be ahead of the quorum by what the quorum receives in this time. git-lfs waits
only 30 s for its answer."""
AHEAD_BYTES_MIN = 1024**2


class _Relay:
    """One upload that is being relayed as it arrives."""

    def __init__(self, file: LargeFile, arriving: IncomingFile, quorum: FileQuorum) -> None:
        self.file = file
        self.arriving = arriving
        self.quorum = quorum
        self.broken = False
        self._began_at = asyncio.get_running_loop().time()

    async def receive(self, pieces: AsyncIterator[bytes]) -> None:
        try:
            self.quorum.ask()
            async for piece in gathered(pieces):
                await self.arriving.append(piece)
                self.quorum.move()
                await self.quorum.enough(self._keeps_up)
            await self.arriving.finish()
            await self.quorum.stored()
        except BaseException:
            self.broken = True
            self.quorum.move()
            raise

    def sent_to(self, peer: NodeId, size_bytes: int) -> None:
        sent = self.quorum.sent
        if peer in sent:
            sent[peer] = max(size_bytes, sent[peer])
            self.quorum.move()

    def _keeps_up(self, peer: NodeId) -> bool:
        """Whether the peer is close enough behind the client (L2)."""
        sent = self.quorum.sent[peer]
        elapsed_s = asyncio.get_running_loop().time() - self._began_at
        at_its_pace = sent * AHEAD_S / elapsed_s if elapsed_s else SYNC_BYTES
        ahead_bytes_max = min(max(at_its_pace, AHEAD_BYTES_MIN), SYNC_BYTES)
        return self.arriving.size_bytes - sent <= ahead_bytes_max


class Relays:
    """Relays the uploads that arrive at this node to the other voters."""

    def __init__(
        self, config: Config, store: ObjectStore, cluster: ClusterView, files: FileCopies
    ) -> None:
        self._config = config
        self._store = store
        self._cluster = cluster
        self._files = files
        self._relays: dict[str, _Relay] = {}

    async def obstacle(self, register: Register) -> str:
        """Wait out a short outage. Return why no quorum can store a file, or "" if one can."""
        quorum = self._cluster.nodes.quorum(register.repository, register.voters)
        await self._cluster.peers.outages.outlast(register.voters.nodes, quorum)
        return self._cluster.peers.missing_quorum(register.voters.nodes, quorum)

    async def on_quorum(
        self, register: Register, file: LargeFile, upload: TxnId, pieces: AsyncIterator[bytes]
    ) -> None:
        """Returns when the file is durable here and on enough peers.

        Raises:
            NoQuorum, FileRefused, StorageError. Exceptions from ``pieces`` propagate.
        """
        await self._require_quorum(register)
        message = StageFile(register.repository, file, upload)
        quorum = FileQuorum(self._config, self._cluster, register.voters, message, file.size_bytes)
        with closing(await self._store.files.begin(file)) as arriving:
            relay = _Relay(file, arriving, quorum)
            self._relays[upload] = relay
            try:
                await relay.receive(pieces)
            finally:
                del self._relays[upload]
                self._files.came.set()
                await quorum.close()

    async def small_on_quorum(
        self, register: Register, files: Mapping[LargeFile, bytes], upload: TxnId
    ) -> None:
        """Like ``on_quorum``, for small files in memory."""
        await self._require_quorum(register)
        inline = tuple(InlineFile(file, content) for file, content in files.items())
        message = StoreFiles(register.repository, inline, upload)
        size_bytes = sum(file.size_bytes for file in files)
        quorum = FileQuorum(self._config, self._cluster, register.voters, message, size_bytes)
        try:
            quorum.ask()
            await self._store.files.put(files)
            await quorum.stored()
        finally:
            self._files.came.set()
            await quorum.close()

    async def _require_quorum(self, register: Register) -> None:
        obstacle = await self.obstacle(register)
        if obstacle:
            raise NoQuorum(obstacle)

    async def serve(
        self, peer: NodeId, question: DownloadFile
    ) -> AsyncGenerator[bytes | Stored] | None:
        """Stream an upload to a peer as it arrives.
        If there is no such upload, stream the stored file, or return ``None``."""
        relay = self._relays.get(question.upload)
        if relay is None or relay.file != question.file:
            return await self._files.own(question.file, question.offset)
        return _following(relay, peer, question.offset)


async def _following(relay: _Relay, peer: NodeId, at: int) -> AsyncGenerator[bytes | Stored]:
    """Stream an upload from offset ``at``.
    If the upload fails, the stream ends early, and the peer notices the wrong size."""
    size = PieceSize(asyncio.get_running_loop().time)
    while at < relay.file.size_bytes:
        bytes_max = size.next_bytes()
        await relay.quorum.until(lambda: relay.broken or relay.arriving.size_bytes > at)  # noqa: B023
        if relay.broken:
            return
        async with relay.arriving.piece(at, bytes_max) as piece:
            if not piece:
                return
            size.given(len(piece))
            yield piece
        at += len(piece)
        relay.sent_to(peer, at)
