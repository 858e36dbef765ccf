"""The steps of a move: the new voters copy the repository, the old voters hand over, and the
replaced voter drops its copy.

A majority of the new voters must have all history (P3). If the staying voters are such a majority,
the newcomer votes as soon as it has the recent history, and backfills the rest (K10). The replaced
voter keeps its copy until then (P13). The archives of access records count as old history (K11).
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

import structlog

from node.cluster.moves.incoming_copies import ANSWER_S, is_small_copy
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.readiness import lost_here, shortfall
from node.cluster.replica.reads import Reader
from node.cluster.replica.replicas import Replicas
from node.common.combiner import Combiner
from node.common.ports.errors import NodeError, ReadUnavailable, TransportError
from node.common.tasks import Tasks
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.events import Submitted
from node.protocol.messages import CheckCopy, CopyState, Lost, MakeCopy, Moved, Query
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.handover import Handover
from node.protocol.model.ids import ORIGIN, NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.queries import LOCATIONS_MAX, Locate
from node.protocol.reads.barrier import moved
from node.protocol.repack import size_of
from node.records.access.records import ACCESS_REPOSITORY, SYSTEM

REQUEST_TIMEOUT_S = ANSWER_S + 10.0
NEAR = 8
"""Copying ends when the new voter is fewer than this many changes behind."""
ROUNDS_MAX = 8
"""Copying also ends after this many attempts."""
RECENT_VERSIONS = 4096
"""The history that a new voter needs at once. The search for a repeated push reads this far."""
KEEP_S = 5.0
"""How long a copy is kept after being prepared for a handover.
The handover must be proposed within this time."""

log = structlog.get_logger()


class NotMoved(NodeError):
    """A step of the move failed, and can be retried."""


class Backfilling(NotMoved):
    """The old copy is still needed, only because a voter is downloading old history."""


class Handovers:
    """Performs this node's handovers, and deletes the copies that it no longer needs.
    Methods raise ``NodeError``."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        activity: NodeActivity,
        replicas: Replicas,
        tasks: Tasks,
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._activity = activity
        self._replicas = replicas
        self._reader = Reader(env, cluster)
        self._positions = Combiner(self._positions_on, LOCATIONS_MAX, tasks)

    async def current(self, repository: RepoId) -> ReplicaHost:
        """Returns the replica with an up-to-date voter set, which may share no node with the set
        that was known before."""
        replica = await self._replicas.get(repository)
        try:
            await self._reader.linearizable(replica)
        except ReadUnavailable:
            for peer in set(self._cluster.catalog.wanted(repository)) & self._cluster.peers.others:
                with suppress(TransportError):
                    status = await self._cluster.peers.request(
                        peer, Query(repository), timeout_s=REQUEST_TIMEOUT_S
                    )
                    later = moved(replica.voters, status)
                    if later:
                        replica.follow(later)
            raise
        return replica

    async def seems_current(self, replica: ReplicaHost) -> bool:
        """Whether a majority of the voters has committed just what this node has. It costs a batch
        one query for each peer, unlike ``current``. Both only avoid a useless copy, because the
        handover's claim finds any later change."""
        peers = self._cluster.peers
        live = sorted(peers.others.difference(peers.silent).intersection(replica.peers))
        needed = replica.voters.majority - 1
        if len(live) < needed or replica.may_be_outdated:
            return False
        for peer in live[:needed]:
            position = await self._positions.submit(peer, replica.repository)
            if position != replica.register.position:
                return False
        return True

    async def _positions_on(
        self, peer: NodeId, repositories: Sequence[RepoId]
    ) -> list[Position | None]:
        positions: dict[RepoId, Position] = {}
        with suppress(TransportError):
            question = Locate(tuple(repositories))
            reply = await self._cluster.peers.request(peer, question, timeout_s=ANSWER_S)
            positions = {each.repository: each.position for each in reply.found}
        return [positions.get(repository) for repository in repositories]

    async def hand_over(
        self, repository: RepoId, old: VoterSet, new: VoterSet, *, urgent: bool = False
    ) -> None:
        """Copies the repository and hands it over.
        A move is ``urgent`` if the old copy is lost or its node is draining."""
        config = self._env.config
        if not self._cluster.catalog.complete:
            raise NotMoved("the list of repositories is not complete")
        for node in sorted(set(new.nodes) - set(old.nodes)):
            await self._copy_to(node, repository, new, urgent)

        request = Request(
            self._env.entropy.txn_id(),
            SYSTEM,
            config.me,
            self._env.clock.wall_ms(),
            handover=Handover(old, new),
        )
        replica = await self._replicas.get(repository)
        outcome = await replica.submit(
            Submitted.timed(ChangeKind.HANDOVER, request, config.timing, self._env.clock.now())
        )
        if outcome.kind is not OutcomeKind.COMMITTED:
            raise NotMoved(outcome.reason)
        self._activity.transfers.handovers += 1
        log.info(
            "repository handed over",
            repository=repository,
            before=list(old.nodes),
            voters=list(new.nodes),
        )

    async def _copy_to(self, node: NodeId, repository: RepoId, new: VoterSet, urgent: bool) -> None:
        rounds = 0
        register = (await self._replicas.get(repository)).register
        size = sum(size_of(each.pack) for each in register.packs.values())
        size += sum(
            each.file.size_bytes for each in register.files.values() if not each.file.upload
        )
        holders = (self._env.config.me, *register.voters.others(self._env.config.me))
        deferred = await self._deferred_versions(repository, new)
        while rounds < ROUNDS_MAX:
            if (
                self._cluster.nodes.version != new.nodes_version
                or register.voters.number >= new.number
            ):
                raise NotMoved(
                    "cannot finish the move: the node list or the voters have changed meanwhile"
                )
            lost = await lost_here(self._storage, self._activity, register)
            if deferred > lost.versions[1]:
                lost = replace(lost, versions=(1, deferred))
            if deferred and repository == ACCESS_REPOSITORY.key:
                lost = replace(lost, files=tuple(register.files))
            message = MakeCopy(repository, register.position, holders, size, urgent, lost)
            peers = self._cluster.peers
            ask = peers.request_shared if is_small_copy(message) else peers.request
            state = await ask(node, message, timeout_s=REQUEST_TIMEOUT_S)
            register = (await self._replicas.get(repository)).register
            if state.copying:
                continue
            if state.missing:
                raise NotMoved(f"{node}: {state.missing}")
            if register.position.version - state.committed.version < NEAR:
                return
            rounds += 1

    async def _deferred_versions(self, repository: RepoId, new: VoterSet) -> int:
        """Returns the version below which a newcomer may backfill after the handover, or 0."""
        replica = await self._replicas.get(repository)
        position = replica.register.position
        if position.version <= RECENT_VERSIONS:
            return 0

        async def is_whole(node: NodeId) -> bool:
            if node == self._env.config.me:
                return not await shortfall(self._storage, replica, position.version, Lost())
            state = await self._state_of(node, CheckCopy(repository, position), replica.voters)
            return not state.missing

        staying = [node for node in replica.voters.nodes if node in new.nodes]
        whole = await asyncio.gather(*map(is_whole, staying))
        return position.version - RECENT_VERSIONS if sum(whole) >= new.majority else 0

    # ------------------------------------------------------------ after a handover

    def in_use(self, repository: RepoId) -> bool:
        """Whether a client or a handover may rely on this node's copy."""
        return (
            self._env.clock.now() < self.kept_until(repository)
            or repository in self._activity.transfers.incoming
            or self._cluster.locator.in_use(repository)
        )

    def kept_until(self, repository: RepoId) -> float:
        return self._activity.transfers.needed_at.get(repository, -KEEP_S) + KEEP_S

    async def release(self, repository: RepoId, *, read_first: bool = True) -> bool:
        """Deletes a non-voting copy if every voter has a complete copy (P13). Returns false if the
        copy is still needed. Without ``read_first``, it fails if the voters have changed again.

        For ``gitquorum/access``, nothing is deleted. The method only confirms that a majority no
        longer needs this copy (P8). If a voter may have deferred its history, a majority is not
        enough, because this node can be removed afterwards.
        """
        replica = await (self.current(repository) if read_first else self._replicas.get(repository))
        register = replica.register
        voters = register.voters
        kept = repository == ACCESS_REPOSITORY.key
        if self._env.config.me in voters.nodes:
            return False

        lost = await lost_here(self._storage, self._activity, register)
        question = CheckCopy(repository, register.position, thorough=True, lost=lost)
        states = await asyncio.gather(
            *(self._state_of(node, question, voters) for node in voters.nodes)
        )
        lacking = [state for state in states if state.missing]
        needed = len(voters.nodes)
        if kept and register.position.version <= RECENT_VERSIONS:
            needed = voters.majority
        if len(voters.nodes) - len(lacking) < needed:
            failure = Backfilling if all(state.copying for state in lacking) else NotMoved
            reasons = "; ".join(state.missing for state in lacking)
            raise failure(f"the old copy cannot be deleted yet: {reasons}")
        if kept:
            return True

        if self.in_use(repository) or replica.readers or replica.has_clients:
            return False
        dropped = await self._replicas.drop(repository, Moved(register.position, voters))
        if dropped:
            log.info("replaced copy deleted", repository=repository, voters=list(voters.nodes))
        return dropped

    async def _state_of(self, node: NodeId, question: CheckCopy, voters: VoterSet) -> CopyState:
        """Asks a voter about its copy. A copy counts as incomplete if there is no answer."""
        peers = self._cluster.peers
        if node not in peers.others - peers.silent:
            return CopyState(voters, ORIGIN, f"{node} is unreachable")
        try:
            state = await peers.request_shared(node, question, timeout_s=REQUEST_TIMEOUT_S)
        except TransportError as error:
            return CopyState(voters, ORIGIN, str(error) or type(error).__name__)
        if state.missing:
            return replace(state, missing=f"{node}: {state.missing}")
        if state.voters != voters:
            return replace(state, missing=f"{node}: it knows a different voter set")
        return state
