"""Relays an upload to a quorum as it arrives, before its change is proposed (L2).

The peers download from this node, so this node sees each peer's progress. The client is slowed to
the peers' pace throughout the upload, so it never has to wait long at the end.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import closing, suppress

from node.common.tasks import Tasks
from node.config import Config
from node.ports.errors import NodeError, TransportError
from node.ports.large_files import SYNC_BYTES, IncomingFile
from node.ports.objects import ObjectStore
from node.ports.stored import as_bytes
from node.protocol.messages import DownloadFile, StageFile
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.replica.parts import ClusterView
from node.replica.transfer.distribute import CHECKED_BYTES_PER_S, STRAGGLERS_S
from node.replica.transfer.file_copies import FileCopies, gathered

UPLOAD_S_MAX = 7 * 86_400.0
"""The maximum duration of an upload.
If the client or a peer stalls, other timeouts end the transfer much sooner."""


class NoQuorum(NodeError):
    """Too few nodes have stored the file."""


class _Relay:
    """The state of one upload that is being relayed."""

    def __init__(
        self, file: LargeFile, arriving: IncomingFile, peers: list[NodeId], own: int, quorum: int
    ) -> None:
        self.own = own
        self.quorum = quorum
        self.file = file
        self.arriving = arriving
        self.sent = dict.fromkeys(peers, 0)
        """The number of bytes sent to each peer that has not failed."""
        self.staged: set[NodeId] = set()
        self.skipped: set[NodeId] = set()
        """The suspected voters, which have not been asked."""
        self.problems: list[str] = []
        self.broken = False
        self._moved = asyncio.Event()

    def move(self) -> None:
        moved = self._moved
        self._moved = asyncio.Event()
        moved.set()

    async def until(self, claim: Callable[[], bool], stall_s: float | None = None) -> None:
        """Wait until ``claim`` returns true.
        Raises ``TimeoutError`` if there is no progress for ``stall_s``."""
        while not claim():
            async with asyncio.timeout(stall_s):
                await self._moved.wait()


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

    def obstacle(self, register: Register) -> str:
        """Return why no quorum can store a file now, or "" if one can."""
        quorum = self._cluster.nodes.quorum(register.repository, register.voters)
        return self._cluster.peers.missing_quorum(register.voters.nodes, quorum)

    async def on_quorum(
        self, register: Register, file: LargeFile, upload: TxnId, pieces: AsyncIterator[bytes]
    ) -> None:
        """Returns when the file is durable here and on enough peers.

        Raises:
            NoQuorum, FileRefused, StorageError. Exceptions from ``pieces`` propagate.
        """
        asking = Tasks()
        obstacle = self.obstacle(register)
        if obstacle:
            raise NoQuorum(obstacle)

        repository = register.repository
        voters = register.voters
        me = self._config.me
        peers = [node for node in voters.others(me) if node not in self._cluster.peers.suspected]
        with closing(await self._store.files.begin(file)) as arriving:
            quorum = self._cluster.nodes.quorum(repository, voters)
            relay = _Relay(file, arriving, peers, own=int(me in voters.nodes), quorum=quorum)
            self._relays[upload] = relay
            relay.skipped.update(set(voters.others(me)).difference(peers))
            try:
                for peer in relay.sent:
                    asking.spawn(self._stage_on(relay, peer, StageFile(repository, file, upload)))
                await self._receive(relay, pieces)
            except BaseException:
                relay.broken = True
                relay.move()
                raise
            finally:
                del self._relays[upload]
                self._files.came.set()
                await asking.end()

    async def _receive(self, relay: _Relay, pieces: AsyncIterator[bytes]) -> None:
        arriving = relay.arriving
        async for piece in gathered(pieces):
            await arriving.append(piece)
            relay.move()
            await self._enough(
                relay, lambda peer: relay.sent[peer] >= arriving.size_bytes - SYNC_BYTES
            )
        await arriving.finish()
        await self._enough(relay, lambda peer: peer in relay.staged)
        # Wait briefly for the remaining peers, so that they can vote too.
        with suppress(TimeoutError):
            async with asyncio.timeout(STRAGGLERS_S):
                await relay.until(lambda: len(relay.staged) == len(relay.sent))

    async def _enough(self, relay: _Relay, holds: Callable[[NodeId], bool]) -> None:
        """Wait until ``holds(peer)`` is true for enough peers to form a quorum.
        Raises ``NoQuorum``."""
        stall_s = self._config.stage_stall_timeout_s + SYNC_BYTES / CHECKED_BYTES_PER_S
        needed = relay.quorum - relay.own

        def is_decided() -> bool:
            reached = sum(map(holds, relay.sent)) >= needed
            return reached or len(relay.sent) < needed

        try:
            await relay.until(is_decided, stall_s)
        except TimeoutError:
            relay.problems += (
                f"{peer} received nothing for {stall_s:.0f} s"
                for peer in relay.sent
                if not holds(peer)
            )
        count = sum(map(holds, relay.sent))
        if count < needed:
            said = (
                f"quorum not reached ({relay.own + count}/{relay.quorum}): "
                f"{', '.join(relay.problems)}"
            )
            raise NoQuorum(Reason.NO_QUORUM.worded(said))

    async def _stage_on(self, relay: _Relay, peer: NodeId, message: StageFile) -> None:
        try:
            reply = await self._cluster.peers.request(peer, message, timeout_s=UPLOAD_S_MAX)
            problem = "" if reply.ok else f"{peer} could not store it: {reply.reason}"
        except TransportError as error:
            problem = f"{peer} {error}"
        if problem:
            del relay.sent[peer]
            relay.problems.append(problem)
            self._cluster.peers.declined(peer)
            other = self._cluster.peers.take_recovered(relay.skipped)
            if other:
                relay.sent[other] = 0
                await self._stage_on(relay, other, message)
        else:
            relay.sent[peer] = relay.file.size_bytes
            relay.staged.add(peer)
        relay.move()

    async def serve(
        self, peer: NodeId, question: DownloadFile
    ) -> AsyncGenerator[bytes, None] | None:
        """Stream an upload to a peer as it arrives.
        If there is no such upload, stream the stored file, or return ``None``."""
        relay = self._relays.get(question.upload)
        if relay is None or relay.file != question.file:
            own = await self._files.own(question.file, question.offset)
            return None if own is None else as_bytes(own)
        return _following(relay, peer, question.offset)


async def _following(relay: _Relay, peer: NodeId, at: int) -> AsyncGenerator[bytes, None]:
    """Stream an upload from offset ``at``.
    If the upload fails, the stream ends early, and the peer notices the wrong size."""
    while at < relay.file.size_bytes:
        await relay.until(lambda: relay.broken or relay.arriving.size_bytes > at)  # noqa: B023
        if relay.broken:
            return
        piece = await relay.arriving.read(at)
        if not piece:
            return
        yield piece
        at += len(piece)
        if peer in relay.sent:
            relay.sent[peer] = max(at, relay.sent[peer])
            relay.move()
