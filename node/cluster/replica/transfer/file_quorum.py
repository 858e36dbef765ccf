"""Asks the other voters to store the files of an upload, and waits for enough of them (L2).
After a short outage, the peers whose transfer has failed are asked again."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from node.cluster.replica.parts import ClusterView
from node.cluster.replica.transfer.distribute import (
    CHECKED_BYTES_PER_S,
    STRAGGLERS_S,
    buffered_s,
    outages_during,
    problem_in,
)
from node.common.ports.errors import NodeError, TransportError
from node.common.ports.large_files import SYNC_BYTES
from node.common.tasks import Tasks
from node.config import Config
from node.protocol.messages import StageFile, StoreFiles
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason, reason_of

UPLOAD_S_MAX = 7 * 86_400.0
"""The maximum duration of an upload.
If the client or a peer stalls, other timeouts end the transfer much sooner."""


class NoQuorum(NodeError):
    """Too few nodes have stored the file."""


class FileQuorum:
    """The peers' progress with one upload. The caller stores this node's own copy.
    ``close`` withdraws the open requests."""

    def __init__(
        self,
        config: Config,
        cluster: ClusterView,
        voters: VoterSet,
        message: StageFile | StoreFiles,
        size_bytes: int,
    ) -> None:
        self.sent: dict[NodeId, int] = {}
        """The number of bytes sent to each peer that has not failed."""
        self._config = config
        self._peers = cluster.peers
        self._message = message
        self._size_bytes = size_bytes
        self._own = int(config.me in voters.nodes)
        self._quorum = cluster.nodes.quorum(message.repository, voters)
        self._retry = cluster.peers.outages.retry(outages_during(size_bytes))
        self._asking = Tasks()
        self._willing = set(voters.nodes)
        """The voters that have not refused the upload."""
        self._staged: set[NodeId] = set()
        self._skipped: set[NodeId] = set()
        """The suspected voters, which have not been asked."""
        self._problems: list[str] = []
        self._moved = asyncio.Event()

    def ask(self) -> None:
        """Asks each voter that is neither suspected nor at work."""
        idle = self._willing - {self._config.me, *self.sent}
        self._skipped = idle & self._peers.suspected
        for peer in sorted(idle - self._skipped):
            self.sent[peer] = 0
            self._asking.spawn(self._stage_on(peer))

    async def stored(self) -> None:
        """Returns when the upload is durable on enough peers. Raises ``NoQuorum``."""
        await self.enough(lambda peer: peer in self._staged)
        # Wait briefly for the remaining peers, so that they can vote too.
        with suppress(TimeoutError):
            async with asyncio.timeout(STRAGGLERS_S):
                await self.until(lambda: len(self._staged) == len(self.sent))

    async def enough(self, holds: Callable[[NodeId], bool]) -> None:
        """Waits until ``holds(peer)`` is true for enough peers to form a quorum.
        Raises ``NoQuorum``."""
        while problem := await self._shortfall(holds):
            if not await self._retry.wait(self._willing, self._quorum):
                raise NoQuorum(Reason.NO_QUORUM.worded(problem))
            self._problems.clear()
            self.ask()

    def move(self) -> None:
        """Announces progress to all that wait in ``until``."""
        moved = self._moved
        self._moved = asyncio.Event()
        moved.set()

    async def until(self, claim: Callable[[], bool], stall_s: float | None = None) -> None:
        """Waits until ``claim`` returns true.
        Raises ``TimeoutError`` if there is no progress for ``stall_s``."""
        while not claim():
            async with asyncio.timeout(stall_s):
                await self._moved.wait()

    async def close(self) -> None:
        await self._asking.end()

    async def _shortfall(self, holds: Callable[[NodeId], bool]) -> str:
        """Like ``enough``, for the peers that have been asked. Returns "" or an error."""
        stall_s = self._config.stage_stall_timeout_s + SYNC_BYTES / CHECKED_BYTES_PER_S
        stall_s += buffered_s(self._size_bytes)
        needed = self._quorum - self._own

        def is_decided() -> bool:
            reached = sum(map(holds, self.sent)) >= needed
            return reached or len(self.sent) < needed

        try:
            await self.until(is_decided, stall_s)
        except TimeoutError:
            self._problems += (
                f"{peer} received nothing for {stall_s:.0f} s"
                for peer in self.sent
                if not holds(peer)
            )
        count = sum(map(holds, self.sent))
        if count >= needed:
            return ""
        problems = ", ".join(self._problems)
        return f"quorum not reached ({self._own + count}/{self._quorum}): {problems}"

    async def _stage_on(self, peer: NodeId) -> None:
        try:
            reply = await self._peers.request(peer, self._message, timeout_s=UPLOAD_S_MAX)
            problem = problem_in(reply, f"{peer} could not store it")
        except TransportError as error:
            problem = Reason.TRANSFER_FAILED.worded(f"{peer} {error}")
        if problem:
            if reason_of(problem) is not Reason.TRANSFER_FAILED:
                self._willing.discard(peer)
            del self.sent[peer]
            self._problems.append(problem)
            self._peers.declined(peer)
            other = self._peers.take_recovered(self._skipped)
            if other:
                self.sent[other] = 0
                await self._stage_on(other)
        else:
            self.sent[peer] = self._size_bytes
            self._staged.add(peer)
        self.move()
