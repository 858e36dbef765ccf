"""Moves this node through the stages of an upgrade (``protocol/levels.py``), and starts an upgrade
on request."""

import asyncio
from dataclasses import dataclass, replace

import structlog

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.common.jobs import Periodic
from node.common.platform.system import VERSION
from node.common.ports.errors import NodeError, StorageError, TransportError
from node.protocol.levels import (
    HIGHEST,
    INITIAL,
    WITHHELD,
    Levels,
    Recorded,
    Report,
    advance,
    common,
    learn,
    report,
)
from node.protocol.messages import Ping, Pong
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import MemberState

log = structlog.get_logger()

ANSWER_S = 2.0
"""How long a survey waits for each member."""
FINALIZE_S = 5.0
"""How long ``finalize`` waits for the members to finish."""
POLL_S = 0.1
"""How often ``finalize`` polls the members."""
RETRY_S = 5.0
"""The pause before retrying a failed write of the level to the journal."""


class UpgradeRefused(NodeError):
    """The level cannot be raised now. Nothing was changed."""


@dataclass(frozen=True, slots=True)
class MemberLevels:
    """One member's state during an upgrade."""

    node: NodeId
    version: str
    """The member's software version, or empty if it did not answer."""
    levels: Levels | None
    obstacle: str = ""
    """Why this member prevents raising the level."""


@dataclass(frozen=True, slots=True)
class UpgradeState:
    """The upgrade levels of the queried node and of all members."""

    own: Levels
    members: tuple[MemberLevels, ...]

    @property
    def in_progress(self) -> bool:
        known = [member.levels for member in self.members if member.levels is not None]
        return max(each.prepared for each in known) > min(each.active for each in known)


class Upgrade:
    """Tracks the peers' levels, and advances this node's own levels.
    It also implements ``gitquorum upgrade``."""

    def __init__(self, env: Environment, storage: Storage, cluster: ClusterView) -> None:
        self._env = env
        self._fence = storage.fence
        self._cluster = cluster
        self._epochs = storage.journal.epochs
        self._store = storage.journal.levels
        self._reports = dict.fromkeys(cluster.nodes.others, Report())
        self.job = Periodic(
            "cluster_level",
            self._follow,
            first_s=0,
            expected=StorageError,
            on_error=lambda error: log.error("level not recorded", error=str(error)),
            retry_s=RETRY_S,
        )

    def on_nodes_changed(self) -> None:
        self._reports = {
            peer: self._reports.get(peer, Report()) for peer in self._cluster.nodes.others
        }
        self.job.wake()

    def observe(self, peer: NodeId, heartbeat: Ping | Pong) -> None:
        """Records the levels in a peer's heartbeat."""
        record = heartbeat.member_record
        told = Report(heartbeat.levels, record is not None and record.state is MemberState.MEMBER)
        if self._reports.get(peer, told) != told:
            self._reports[peer] = told
            self.job.wake()

    async def found(self, *, first: bool) -> None:
        """Sets a founding member's level. If ``first`` is true, all journals are empty, and the
        cluster starts at the highest level that every member's software supports. Otherwise the
        cluster keeps its existing level."""
        own = self._store.current
        level = common([own, *self._peer_levels])
        await self._advance(own.merged(Levels(level, level, level, level)) if first else own)

    async def survey(self) -> UpgradeState:
        """Queries every member now."""
        peers = await asyncio.gather(*map(self._query_levels, self._reports))
        own = self._store.current
        me = MemberLevels(self._env.config.me, VERSION, own, self._fence.refusal)
        return UpgradeState(own, tuple(sorted((me, *peers), key=lambda member: member.node)))

    async def finalize(self, level: int) -> UpgradeState:
        """Raises the cluster to ``level``, and waits a few seconds for the upgrade to finish. If
        the upgrade takes longer, the nodes finish it by themselves. The call is safe to repeat.
        Raises ``UpgradeRefused`` or ``StorageError``."""
        if level > HIGHEST:
            raise UpgradeRefused(
                f"{self._env.config.me} runs version {VERSION}, "
                f"which supports only levels up to {HIGHEST}"
            )
        state = await self.survey()
        if level > state.own.prepared:
            obstacles = [
                f"{member.node}: {member.obstacle}" for member in state.members if member.obstacle
            ]
            if obstacles:
                raise UpgradeRefused("; ".join(obstacles))
            await self._advance(replace(state.own, prepared=level))
            self.job.wake()
            state = await self.survey()
        clock = self._env.clock
        give_up_at = clock.now() + FINALIZE_S
        while state.in_progress and clock.now() < give_up_at:
            await asyncio.sleep(POLL_S)
            state = await self.survey()
        return state

    async def _query_levels(self, peer: NodeId) -> MemberLevels:
        peers = self._cluster.peers
        try:
            pong = await peers.request(peer, peers.heartbeats.ping(peer), timeout_s=ANSWER_S)
        except TransportError as error:
            if error.wrong_version:
                obstacle = "its version is too old: upgrade it"
            else:
                obstacle = f"no answer ({error})"
            return MemberLevels(peer, "", None, obstacle)
        self.observe(peer, pong)
        obstacle = ""
        if pong.levels.supported < HIGHEST:
            obstacle = f"version {pong.version} does not support level {HIGHEST}"
        elif pong.member_record is not None and pong.member_record.state is not MemberState.MEMBER:
            obstacle = f"it is {pong.member_record.state.value}"
        # A node that reports no level works at the lowest.
        levels = INITIAL if pong.levels == WITHHELD else pong.levels
        return MemberLevels(peer, pong.version, levels, obstacle)

    @property
    def _peer_levels(self) -> list[Levels]:
        return [each.levels for each in self._reports.values()]

    async def _follow(self) -> None:
        own = self._store.current
        is_member = self._epochs.member_record.state is MemberState.MEMBER
        told = report(own, self._store.recorded, is_member=is_member)
        wanted = learn(own, told, self._reports.values())
        if wanted is not None:
            await self._record(wanted)

    async def _advance(self, own: Levels) -> None:
        await self._record(advance(own, self._peer_levels))

    async def _record(self, wanted: Levels) -> None:
        if wanted == self._store.current and self._store.recorded is Recorded.LEVEL:
            return
        await self._store.raise_to(wanted)
        log.info(
            "level changed",
            levels=f"prepared {wanted.prepared}, sending {wanted.sending}, active {wanted.active}",
        )
        for peer in self._reports:
            self._cluster.peers.doubt(peer)  # sends the next heartbeat now
