"""Relays an upload to a quorum as it arrives, before its change is proposed (L2).

The peers download from this node, so this node sees each peer's progress. The client is slowed to
the peers' pace throughout the upload, so it never has to wait long at the end. After a short
outage, the peers whose transfer has failed are asked again.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection
from contextlib import closing, suppress

from node.common.tasks import Tasks
from node.config import Config
from node.net.bulk.piece_size import PieceSize
from node.peers.outages import Retry
from node.ports.errors import NodeError, TransportError
from node.ports.large_files import SYNC_BYTES, IncomingFile
from node.ports.objects import ObjectStore
from node.ports.stored import Stored
from node.protocol.messages import DownloadFile, StageFile
from node.protocol.model.ids import NodeId, TxnId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.reasons import Reason, reason_of
from node.protocol.model.register import Register
from node.replica.parts import ClusterView
from node.replica.transfer.distribute import (
    CHECKED_BYTES_PER_S,
    STRAGGLERS_S,
    buffered_s,
    outages_during,
    problem_in,
)
from node.replica.transfer.file_copies import FileCopies, gathered

UPLOAD_S_MAX = 7 * 86_400.0
"""The maximum duration of an upload.
If the client or a peer stalls, other timeouts end the transfer much sooner."""
AHEAD_S = 5.0
"""The client may be ahead of the quorum by what the quorum receives in this time. git-lfs waits
only 30 s for its answer."""
AHEAD_BYTES_MIN = 1024**2


class NoQuorum(NodeError):
    """Too few nodes have stored the file."""


class _Relay:
    """The state of one upload that is being relayed."""

    def __init__(
        self,
        message: StageFile,
        arriving: IncomingFile,
        voters: Collection[NodeId],
        own: int,
        quorum: int,
        retry: Retry,
    ) -> None:
        self.own = own
        self.quorum = quorum
        self.message = message
        self.file = message.file
        self.arriving = arriving
        self.retry = retry
        self.asking = Tasks()
        self.began_at = asyncio.get_running_loop().time()
        self.willing = set(voters)
        """The voters that have not refused the file."""
        self.sent: dict[NodeId, int] = {}
        """The number of bytes sent to each peer that has not failed."""
        self.staged: set[NodeId] = set()
        self.skipped: set[NodeId] = set()
        """The suspected voters, which have not been asked."""
        self.problems: list[str] = []
        self.broken = False
        self._moved = asyncio.Event()

    def keeps_up(self, peer: NodeId) -> bool:
        """Whether the peer is close enough behind the client (L2)."""
        sent = self.sent[peer]
        elapsed_s = asyncio.get_running_loop().time() - self.began_at
        at_its_pace = sent * AHEAD_S / elapsed_s if elapsed_s else SYNC_BYTES
        ahead_bytes_max = min(max(at_its_pace, AHEAD_BYTES_MIN), SYNC_BYTES)
        return self.arriving.size_bytes - sent <= ahead_bytes_max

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
        obstacle = await self.obstacle(register)
        if obstacle:
            raise NoQuorum(obstacle)

        repository = register.repository
        voters = register.voters
        with closing(await self._store.files.begin(file)) as arriving:
            relay = _Relay(
                StageFile(repository, file, upload),
                arriving,
                voters.nodes,
                own=int(self._config.me in voters.nodes),
                quorum=self._cluster.nodes.quorum(repository, voters),
                retry=self._cluster.peers.outages.retry(outages_during(file.size_bytes)),
            )
            self._relays[upload] = relay
            try:
                self._ask(relay)
                await self._receive(relay, pieces)
            except BaseException:
                relay.broken = True
                relay.move()
                raise
            finally:
                del self._relays[upload]
                self._files.came.set()
                await relay.asking.end()

    def _ask(self, relay: _Relay) -> None:
        """Asks each voter that is neither suspected nor at work to copy the file."""
        idle = relay.willing - {self._config.me, *relay.sent}
        relay.skipped = idle & self._cluster.peers.suspected
        for peer in sorted(idle - relay.skipped):
            relay.sent[peer] = 0
            relay.asking.spawn(self._stage_on(relay, peer))

    async def _receive(self, relay: _Relay, pieces: AsyncIterator[bytes]) -> None:
        arriving = relay.arriving
        async for piece in gathered(pieces):
            await arriving.append(piece)
            relay.move()
            await self._enough(relay, relay.keeps_up)
        await arriving.finish()
        await self._enough(relay, lambda peer: peer in relay.staged)
        # Wait briefly for the remaining peers, so that they can vote too.
        with suppress(TimeoutError):
            async with asyncio.timeout(STRAGGLERS_S):
                await relay.until(lambda: len(relay.staged) == len(relay.sent))

    async def _enough(self, relay: _Relay, holds: Callable[[NodeId], bool]) -> None:
        """Wait until ``holds(peer)`` is true for enough peers to form a quorum.
        Raises ``NoQuorum``."""
        while problem := await self._shortfall(relay, holds):
            if not await relay.retry.wait(relay.willing, relay.quorum):
                raise NoQuorum(Reason.NO_QUORUM.worded(problem))
            relay.problems.clear()
            self._ask(relay)

    async def _shortfall(self, relay: _Relay, holds: Callable[[NodeId], bool]) -> str:
        """Like ``_enough``, for the peers that have been asked. Returns "" or an error."""
        stall_s = self._config.stage_stall_timeout_s + SYNC_BYTES / CHECKED_BYTES_PER_S
        stall_s += buffered_s(relay.file.size_bytes)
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
        if count >= needed:
            return ""
        problems = ", ".join(relay.problems)
        return f"quorum not reached ({relay.own + count}/{relay.quorum}): {problems}"

    async def _stage_on(self, relay: _Relay, peer: NodeId) -> None:
        try:
            reply = await self._cluster.peers.request(peer, relay.message, timeout_s=UPLOAD_S_MAX)
            problem = problem_in(reply, f"{peer} could not store it")
        except TransportError as error:
            problem = Reason.TRANSFER_FAILED.worded(f"{peer} {error}")
        if problem:
            if reason_of(problem) is not Reason.TRANSFER_FAILED:
                relay.willing.discard(peer)
            del relay.sent[peer]
            relay.problems.append(problem)
            self._cluster.peers.declined(peer)
            other = self._cluster.peers.take_recovered(relay.skipped)
            if other:
                relay.sent[other] = 0
                await self._stage_on(relay, other)
        else:
            relay.sent[peer] = relay.file.size_bytes
            relay.staged.add(peer)
        relay.move()

    async def serve(
        self, peer: NodeId, question: DownloadFile
    ) -> AsyncGenerator[bytes | Stored, None] | None:
        """Stream an upload to a peer as it arrives.
        If there is no such upload, stream the stored file, or return ``None``."""
        relay = self._relays.get(question.upload)
        if relay is None or relay.file != question.file:
            return await self._files.own(question.file, question.offset)
        return _following(relay, peer, question.offset)


async def _following(relay: _Relay, peer: NodeId, at: int) -> AsyncGenerator[bytes | Stored, None]:
    """Stream an upload from offset ``at``.
    If the upload fails, the stream ends early, and the peer notices the wrong size."""
    size = PieceSize(asyncio.get_running_loop().time)
    while at < relay.file.size_bytes:
        bytes_max = size.next_bytes()
        await relay.until(lambda: relay.broken or relay.arriving.size_bytes > at)  # noqa: B023
        if relay.broken:
            return
        async with relay.arriving.piece(at, bytes_max) as piece:
            if not piece:
                return
            size.given(len(piece))
            yield piece
        at += len(piece)
        if peer in relay.sent:
            relay.sent[peer] = max(at, relay.sent[peer])
            relay.move()
