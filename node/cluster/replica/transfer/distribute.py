"""Copies all but tiny packs to a quorum before their change is proposed, so that a slow transfer
delays only its own push (O3).

The peers download from this node, so this node sees the progress of every transfer. A transfer
never times out while it makes progress. No progress is visible while a peer checks a replacement
pack (K2), so it gets extra time if it answers heartbeats. After a short outage, a client's transfer
resumes where it stopped.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal

from node.cluster.replica.parts import ClusterView, Environment
from node.common.ports.errors import TransportError
from node.common.tasks import cancel_all
from node.protocol.messages import Stage, Staged
from node.protocol.model.change import PackRef
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason, from_code, reason_of
from node.protocol.model.register import Register
from node.protocol.transit import SLOWEST_BYTES_PER_S
from node.protocol.unset import UNSET, Unset

TRANSFER_TIMEOUT_S = 3600.0
STRAGGLERS_S = 0.25
FAULTY_STALL_S = 3.0
"""A node whose network is faulty gives up early, so that the client can try another."""
SYNCS = 3
"""A peer syncs the pack, its index and their folder."""
CHECKED_BYTES_PER_S = 25e6
"""How fast a peer with a slow disk checks and syncs a pack after downloading it.
The stall timeout allows for this work."""
REPACK_S = 300.0
"""The extra time for checking a replacement pack (K2). The check runs at the lowest CPU priority,
and a timeout would waste all its work."""
REPACK_BYTES_PER_S = 1e5
"""That time grows by one second for this many bytes."""
BUFFERED_BYTES_MAX = 2 * 1024**2
"""Sockets and proxies may hold this much of a pack. This node does not see that part move."""
OUTAGES_MAX = 8
SHARED_BYTES_PER_S = SLOWEST_BYTES_PER_S / 4
"""The speed of a transfer that shares the slowest link with several others."""


@dataclass(slots=True, eq=False)
class _Transfer:
    """The packs that one peer downloads for one push."""

    moved_at: float


class Distributor:
    """Asks peers to stage packs, and watches their progress."""

    def __init__(self, env: Environment, cluster: ClusterView) -> None:
        self._nodes = cluster.nodes
        self._config = env.config
        self._clock = env.clock
        self._peers = cluster.peers
        self._transfers: dict[tuple[NodeId, str], set[_Transfer]] = {}

    def moved(self, peer: NodeId, sha256: str) -> bool:
        """Record progress in sending this pack to ``peer``.
        Return whether at least one push is waiting for the transfer."""
        transfers = self._transfers.get((peer, sha256), ())
        for transfer in transfers:
            transfer.moved_at = self._clock.now()
        return bool(transfers)

    async def on_peers(
        self,
        register: Register,
        packs: tuple[PackRef, ...],
        progress: Callable[[str], None],
        *,
        replaces: tuple[str, ...] = (),
        version: int = 0,
        marked: int = 0,
        parent: str = "",
        part: Literal["piece", "rest"] | Unset = UNSET,
        copied: Callable[[int], None] = lambda size_bytes: None,
    ) -> str:
        """Copy packs to a quorum before the vote (O3). Return "" or an error message.
        ``Stage`` explains the options. The ``copied`` callback is called with the number of bytes
        that each peer has copied."""
        message = Stage(
            repository=register.repository,
            packs=packs,
            holders=(self._config.me,),
            replaces=replaces,
            version=version,
            marked=marked,
            parent=parent,
            part=part,
        )
        voters = register.voters
        quorum = self._nodes.quorum(register.repository, voters)
        retry = self._peers.outages.retry(outages_during(sum(pack.size_bytes for pack in packs)))
        willing = set(voters.nodes)
        while True:
            problem = await self._on_quorum(voters, quorum, message, willing, progress, copied)
            if self._peers.network_is_faulty or not (problem and await retry.wait(willing, quorum)):
                return problem

    async def _on_quorum(
        self,
        voters: VoterSet,
        quorum: int,
        message: Stage,
        willing: set[NodeId],
        progress: Callable[[str], None],
        copied: Callable[[int], None],
    ) -> str:
        """Makes one attempt. Removes from ``willing`` the voters that refuse the packs."""
        suspected = self._peers.suspected.intersection(voters.nodes)
        peers = [node for node in voters.others(self._config.me) if node not in suspected]
        own = int(self._config.me in voters.nodes)  # this node counts only if it is a voter (P15)
        needed = quorum - own
        problems: list[str] = [self._peers.describe_unreachable(node) for node in sorted(suspected)]
        if refusal := self._peers.missing_quorum(voters.nodes, quorum):
            return Reason.NO_QUORUM.worded(refusal)

        size = sum(pack.size_bytes for pack in message.packs) / 1e6
        if peers:
            progress(f"gitquorum: staging {size:.1f} MB on {', '.join(peers)}")
        else:
            progress(f"gitquorum: storing {size:.1f} MB on {self._config.me} alone")
        skipped = set(suspected)

        async def stage_on(peer: NodeId) -> str:
            problem = await self._stage_on(peer, message, copied)
            if problem:
                if reason_of(problem) is not Reason.TRANSFER_FAILED:
                    willing.discard(peer)
                self._peers.declined(peer)
                other = self._peers.take_recovered(skipped)
                if other:
                    second = await stage_on(other)
                    return second and f"{problem}, {second}"
            return problem

        tasks = {asyncio.create_task(stage_on(peer)): peer for peer in peers}
        staged = 0
        try:
            for done in asyncio.as_completed(list(tasks)):
                problem = await done
                if problem:
                    problems.append(problem)
                else:
                    staged += 1
                if staged >= len(tasks) or (staged >= needed and await self._stragglers(tasks)):
                    return ""
        finally:
            await cancel_all(tasks)

        if staged >= needed:
            return ""
        return Reason.NO_QUORUM.worded(
            f"quorum not reached ({own + staged}/{quorum}): {', '.join(problems)}; "
            "nothing was voted on"
        )

    async def _stragglers(self, tasks: dict[asyncio.Task[str], NodeId]) -> bool:
        """Once a quorum has the objects, wait briefly for the other peers, so that their votes need
        not wait for downloads."""
        _, pending = await asyncio.wait(tasks, timeout=STRAGGLERS_S)
        return bool(pending)

    def _syncs_s(self, peer: NodeId) -> float:
        """How long the peer may need to sync a pack, which shows no progress.
        Its disk may be slow or stalled."""
        condition = self._peers.conditions.get(peer)
        if not condition:
            return 0.0
        return min(SYNCS * condition.write_delay_s, self._config.timing.limit_s)

    async def _stage_on(self, peer: NodeId, message: Stage, copied: Callable[[int], None]) -> str:
        """Stage the packs on ``peer``, and return "" or an error.
        Give up if the transfer stalls or the peer is silent."""
        packs = message.packs
        size = sum(pack.size_bytes for pack in message.packs)
        stall_s = self._config.stage_stall_timeout_s + size / CHECKED_BYTES_PER_S
        patience_s = stall_s + buffered_s(size)
        if message.replaces:
            patience_s += REPACK_S + size / REPACK_BYTES_PER_S
        heard_at = self._clock.now()
        transfer = _Transfer(heard_at)
        keys = [(peer, pack.sha256) for pack in packs]
        for key in keys:
            self._transfers.setdefault(key, set()).add(transfer)

        asking = asyncio.create_task(
            self._peers.request(peer, message, timeout_s=max(TRANSFER_TIMEOUT_S, patience_s))
        )
        try:
            while not asking.done():
                await asyncio.wait({asking}, timeout=0.5)
                now = self._clock.now()
                heard_at = max(heard_at, transfer.moved_at) if peer in self._peers.silent else now
                if asking.done():
                    break
                idle_s = now - transfer.moved_at
                is_stalled = idle_s > patience_s + self._syncs_s(peer) or now - heard_at > stall_s
                if is_stalled or (self._peers.network_is_faulty and idle_s > FAULTY_STALL_S):
                    return Reason.TRANSFER_FAILED.worded(
                        f"{peer} staged nothing for {idle_s:.0f} s"
                    )
            reply = asking.result()
        except TransportError as error:
            return Reason.TRANSFER_FAILED.worded(f"{peer} {error}")
        finally:
            await cancel_all([asking])
            for key in keys:
                self._transfers[key].discard(transfer)
                if not self._transfers[key]:
                    del self._transfers[key]
        copied(reply.copied_bytes)
        return problem_in(reply, f"{peer} could not stage")


def problem_in(reply: Staged, what: str) -> str:
    """Returns the peer's reason after ``what``, with its code, or "" if the peer has succeeded."""
    if reply.ok:
        return ""
    problem = f"{what}: {reply.reason}"
    reason = from_code(reply.code)
    return reason.worded(problem) if reason else problem


def outages_during(size_bytes: int) -> int:
    """How many separate outages a transfer of this size outlasts."""
    return min(1 + size_bytes // BUFFERED_BYTES_MAX, OUTAGES_MAX)


def buffered_s(size_bytes: int) -> float:
    """How long a transfer may seem to stand still while buffers drain into a thin link."""
    return min(size_bytes, BUFFERED_BYTES_MAX) / SHARED_BYTES_PER_S
