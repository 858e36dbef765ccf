"""Queries voters for what they have committed and accepted, until a majority has answered (R5).

Queries go over direct HTTP, to just enough peers for a majority, chosen in rotation. If one fails
or is slow, the others are queried too (a hedged request: Dean and Barroso, "The Tail at Scale",
2013). So reads work while the broker is down, cost no more queries than necessary, and wait only
briefly for a slow peer.
"""

import asyncio
import math
from collections.abc import Container, Iterable

from node.cluster.peers.peers import Peers
from node.cluster.peers.shared_queries import SharedQueries
from node.common.ports.errors import NoMajority, ReadUnavailable, TransportError
from node.common.ports.system import Clock
from node.common.tasks import cancel_all
from node.protocol.messages import Moved, Query, Status
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason
from node.protocol.reads.barrier import fresh, moved

ASK_TIMEOUT_S = 1.0
"""How long a peer may be silent.
The query waits longer if the peer answers heartbeats meanwhile."""

HEDGE_S = 0.01
"""How long to wait for the first peers before querying the remaining peers.
It is several times the usual response time."""

LATE_MAX = 256
"""The maximum number of queries left running after their read has finished.
Cancelling a query would close its connection."""

_Queries = set[asyncio.Task[Status | None]]


class VotersChanged(ReadUnavailable):
    """A voter reported a different voter set (P1). ``later`` contains that set if it is newer.
    Otherwise the voter is stale."""

    def __init__(self, later: Moved | None = None) -> None:
        super().__init__("the repository is moving to other nodes; try again")
        self.later = later


class Majority:
    """Collects a majority's answers for this node's reads."""

    def __init__(self, me: NodeId, peers: Peers, clock: Clock) -> None:
        self._me = me
        self._peers = peers
        self._clock = clock
        self._late: _Queries = set()
        self._turn = 0
        self._queries: dict[NodeId, SharedQueries] = {}
        self._answered_at: dict[NodeId, float] = {}
        self._resumed_at = -math.inf
        """When this process was last found to have been suspended.
        A timeout then says nothing about a peer."""

    async def close(self) -> None:
        await cancel_all(self._late)
        for queries in list(self._queries.values()):
            await queries.close()

    async def answers(self, voters: VoterSet, own: Status) -> dict[NodeId, Status]:
        """Returns a majority's answers. This node's answer, ``own``, counts only if its replica
        votes and is not set aside.

        Raises:
            NoMajority: if too few answer.
        """
        self.check(voters, own)
        began_at = self._clock.now()
        set_aside: set[NodeId] = set()
        found = await self.gather(voters, own, set_aside)
        if len(found) < voters.majority and self._resumed_at > began_at:
            found = await self.gather(voters, own, set_aside)
        if len(found) < voters.majority:
            raise self._too_few(voters, own, found, set_aside)
        self._peers.outages.on_majority(voters.nodes)
        return found

    def check(self, voters: VoterSet, own: Status) -> None:
        """Raise ``NoMajority`` if the reachable voters cannot be a majority."""
        counted = [self._me] if self._counts(voters, own) else []
        if len(counted) + len(self._in_reach(voters)) + len(self._slow(voters)) < voters.majority:
            raise self._too_few(voters, own, counted)

    async def gather(
        self, voters: VoterSet, own: Status, set_aside: set[NodeId] | None = None
    ) -> dict[NodeId, Status]:
        """Collects answers, starting with this node's, until they form a majority or every peer has
        answered or failed. An answer does not count if a newer incarnation of its sender is known
        (R4), or if its replica is set aside. Such a peer is added to ``set_aside``. Raises
        ``VotersChanged``."""
        heard = {self._me: own} if self._counts(voters, own) else {}
        answers = fresh(heard, self._peers.epochs.incarnations)
        asked: dict[asyncio.Task[Status | None], NodeId] = {}
        waiting: _Queries = set()
        left = self._in_turn(self._in_reach(voters)) + self._slow(voters)
        hedge_at = self._clock.now() + HEDGE_S
        behind = False
        try:
            while waiting or left:
                missing = voters.majority - len(answers)
                if missing <= 0:
                    break
                if left and (missing > len(waiting) or self._clock.now() >= hedge_at):
                    count = len(left) if asked else missing
                    asking = {
                        asyncio.create_task(self._query(peer, own, voters)): peer
                        for peer in left[:count]
                    }
                    left = left[count:]
                    asked |= asking
                    waiting |= asking.keys()
                due_at = hedge_at if left else self._clock.now() + ASK_TIMEOUT_S / 4
                done, waiting = await self._first(waiting, due_at)

                for task in done:
                    status = task.result()
                    if status is None:
                        continue
                    if status.voters != voters.digest:
                        later = moved(voters, status)
                        if later:
                            raise VotersChanged(later)
                        behind = voters.number > 0
                    elif not status.set_aside:
                        heard[asked[task]] = status
                    elif set_aside is not None:
                        set_aside.add(asked[task])
                answers = fresh(heard, self._peers.epochs.incarnations)
        finally:
            self._keep_receiving(waiting)

        if behind and len(answers) < voters.majority:
            raise VotersChanged
        return answers

    async def _first(self, waiting: _Queries, due_at: float) -> tuple[_Queries, _Queries]:
        """Waits until a query has ended, or until ``due_at``.
        Returns the queries that have ended, and the others."""
        wait_s = max(0.0, due_at - self._clock.now())
        found = await asyncio.wait(waiting, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
        now = self._clock.now()
        if now > due_at + ASK_TIMEOUT_S / 2:
            self._resumed_at = now
        return found

    def has_answered(self, voters: VoterSet, since: float) -> bool:
        """Whether a majority has answered a query since that time, about any repository."""
        answered = sum(
            node == self._me or self._answered_at.get(node, -math.inf) > since
            for node in voters.nodes
        )
        return answered >= voters.majority

    def _counts(self, voters: VoterSet, own: Status) -> bool:
        return not own.set_aside and self._me in voters.nodes

    def _in_reach(self, voters: VoterSet) -> list[NodeId]:
        """Returns the other voters that are expected to answer."""
        silent = self._peers.silent
        return [node for node in voters.others(self._me) if node not in silent]

    def _slow(self, voters: VoterSet) -> list[NodeId]:
        """Returns the slow voters.
        They are queried as a last resort, in case another voter has hung undetected."""
        late = self._peers.late
        return [node for node in voters.others(self._me) if node in late]

    def _too_few(
        self,
        voters: VoterSet,
        own: Status,
        answered: Container[NodeId],
        set_aside: Container[NodeId] = (),
    ) -> NoMajority:
        others = voters.others(self._me)
        able = [node for node in others if node not in set_aside]
        if self._counts(voters, own):
            able.append(self._me)
        silent = ", ".join(node for node in others if node not in answered)
        needed = f"{voters.majority} of {len(voters.nodes)}"
        reason = f"an up-to-date read needs {needed} voters; no answer from {silent}"
        return NoMajority(Reason.NO_QUORUM.worded(reason), able, voters.majority)

    def _in_turn(self, peers: list[NodeId]) -> list[NodeId]:
        """Rotates the peers, so that no single peer answers all of this node's reads."""
        self._turn += 1
        first = self._turn % len(peers) if peers else 0
        return peers[first:] + peers[:first]

    def _keep_receiving(self, tasks: Iterable[asyncio.Task[Status | None]]) -> None:
        for task in tasks:
            if len(self._late) >= LATE_MAX:
                task.cancel()
            self._late.add(task)
            task.add_done_callback(self._late.discard)

    async def _query(self, peer: NodeId, own: Status, voters: VoterSet) -> Status | None:
        if peer not in self._queries:
            self._queries[peer] = SharedQueries(self._peers, peer, ASK_TIMEOUT_S)
        try:
            answer = await self._queries[peer].query(Query(own.repository))
            if (
                voters.number
                and isinstance(answer, Status)
                and answer.voters != voters.digest
                and not moved(voters, answer)
            ):
                answer = await self._peers.request(
                    peer, Query(own.repository, own.committed), timeout_s=ASK_TIMEOUT_S
                )
        except TransportError:
            return None
        if not isinstance(answer, Status) or answer.repository != own.repository:
            return None
        self._answered_at[peer] = self._clock.now()
        return answer
