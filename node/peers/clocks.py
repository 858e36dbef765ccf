"""Decides whether data is old enough to be removed. A majority of the members' clocks must agree.

An age is the difference of two times, and a wrong clock can falsify either. A fast clock overstates the current time, and a
slow clock writes timestamps that already look old. So peers are queried for both times. When in doubt, the data is kept,
which costs only disk space. Heartbeats are not used: a newly started node has none, and a cut-off node has only stale ones.
"""

import asyncio
from collections.abc import Callable

from node.peers.peers import Peers
from node.ports.errors import ReadUnavailable, TransportError
from node.ports.system import Clock
from node.protocol.messages import DirectReply, DirectRequest, History, HistoryEntry, HistoryPage, Pong
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet, majority

TIMEOUT_S = 2.0


class ClockQuorum:
    """Queries the peers' clocks for one decision. A failed peer is not queried again, so each causes at most one timeout."""

    def __init__(self, peers: Peers, clock: Clock) -> None:
        self._peers = peers
        self._clock = clock
        others = peers.others.difference(peers.nodes.current.having("joining"))
        self._majority = majority(len(others) + 1)
        responsive = others - peers.silent
        self._candidates = set(responsive if len(responsive) + 1 >= self._majority else others)

    async def now_ms(self) -> int:
        """Returns the latest time reached by a majority of the clocks. Raises ``ReadUnavailable`` without a majority."""
        replies = await self._query(self._peers.heartbeats.ping, self._candidates)
        times = [self._clock.wall_ms(), *(reply.at_ms for reply in replies if isinstance(reply, Pong))]
        if len(times) < self._majority:
            raise ReadUnavailable(f"cannot check the age of data: {self._majority} clocks needed, {len(times)} answered")
        return sorted(times)[-self._majority]

    async def committed_before(self, entry: HistoryEntry, cutoff_ms: float, voters: VoterSet) -> bool:
        """Whether a majority of the voters, including this node, recorded this history entry at or before the cutoff.

        Equal timestamps may come from a single clock, because a node copies a peer's timestamps when it backfills or repairs
        history. Equal timestamps therefore count only once, unless every voter agrees.
        """
        if entry.committed_at_ms > cutoff_ms:
            return False
        change = entry.change
        question = History(change.repository, change.base.version, limit=1, with_packs=False)
        replies = await self._query(lambda _: question, self._candidates.intersection(voters.nodes))
        entries = [entry, *(reply.entries[0] for reply in replies if isinstance(reply, HistoryPage) and reply.entries)]
        times = [each.committed_at_ms for each in entries if each.change.position == change.position]
        old = [at_ms for at_ms in times if at_ms <= cutoff_ms]
        return len(old) >= len(voters.nodes) or len(set(old)) >= voters.majority

    async def _query(self, request_for: Callable[[NodeId], DirectRequest], peers: set[NodeId]) -> list[DirectReply | None]:
        async def query(peer: NodeId) -> DirectReply | None:
            try:
                return await self._peers.request(peer, request_for(peer), timeout_s=TIMEOUT_S)
            except TransportError:
                self._candidates.discard(peer)
                return None

        return await asyncio.gather(*map(query, sorted(peers)))


def clock_skew_s(peers: Peers, clock: Clock) -> float:
    """How far this node's clock is ahead of the members' median clock, as of the last heartbeats. Used only in reports."""
    return round((clock.wall_ms() - peers.heartbeats.wall_ms()) / 100) / 10
