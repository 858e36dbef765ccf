"""Drives the state machine of a rejoining node (``protocol/recovery/rejoin.py``), and executes the
machine's effects.

Attempts are repeated until the machine is done or the task is cancelled. Meanwhile
``membership.py`` refuses all requests for repositories. In a cluster that has the repository list,
this module restores only ``gitquorum/access``, and ``restorer.py`` restores the other repositories.
"""

import asyncio
from collections.abc import Callable

import structlog

from node.cluster.membership.pack_check import check_packs
from node.cluster.membership.restore import Restoring
from node.cluster.membership.restore_lists import may_be_complete, restore_lists
from node.cluster.peers.nodes import Nodes
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import DamagedPart, MembersChanged, StorageError, TransportError
from node.common.tasks import Tasks, cancel_all
from node.protocol.effects import Note, Wake
from node.protocol.events import Tick
from node.protocol.messages import AcceptorPage, AcceptorRecords, Enrolment
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.rejoin import (
    ANSWER_S,
    Answered,
    Ask,
    Begin,
    Clear,
    Cleared,
    Keep,
    Kept,
    Rejoin,
    RejoinEffect,
    RejoinEvent,
    Restore,
    Restored,
)
from node.protocol.recovery.rejoin_states import RejoinStep
from node.protocol.wire import DirectRequest

log = structlog.get_logger()

INTERNAL_ERROR = "internal error, see this node's log"
"""The failure reason passed to the state machine after an internal error.
It makes the machine restart instead of hanging."""
RESTORE_PAUSE_S = 0.5
"""The pause before retrying a repository that could not be restored."""


class Rejoining:
    """One run of the rejoin state machine.
    An operator may choose the ``sources`` to rejoin from, even a minority."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        activity: NodeActivity,
        replicas: Replicas,
        *,
        known: Callable[[], int],
        sources: frozenset[NodeId] | None = None,
    ) -> None:
        """The ``known`` callback returns this node's newest incarnation, according to the peers'
        heartbeats."""
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._activity = activity
        self._seen = cluster.peers.epochs
        self._replicas = replicas
        self._known = known
        self._sources = sources
        self._members = grantors(cluster.nodes)
        self._machine = self._new_machine()
        self._events: asyncio.Queue[RejoinEvent] = asyncio.Queue()
        self._tasks = Tasks()
        self._restores: set[asyncio.Task[None]] = set()
        self._wake_at: float | None = None
        self._contradiction = ""

    def _new_machine(self) -> Rejoin:
        epochs = self._storage.journal.epochs
        known = self._known() if self._cluster.nodes.from_list else 0
        return Rejoin(
            self._env.config.me,
            self._members,
            incarnation=epochs.epoch.incarnation,
            tried=max(epochs.member_record.tried, known),
            spread=self._env.entropy.uniform(1.0),
            sources=self._sources,
        )

    @property
    def waits_for(self) -> str:
        return self._contradiction or self._machine.waits_for

    async def run(self) -> None:
        """Returns when the rejoin flag has been removed."""
        try:
            self._feed(Begin())
            while self._machine.step is not RejoinStep.DONE:
                self._feed(await self._next())
                may_restart = self._machine.step in (RejoinStep.WAITING, RejoinStep.ASKING)
                if may_restart and self._members != grantors(self._cluster.nodes):
                    self._members = grantors(self._cluster.nodes)
                    self._machine = self._new_machine()
                    self._feed(Begin())
        finally:
            await self._tasks.end()

    async def _next(self) -> RejoinEvent:
        timeout_s = None
        if self._wake_at is not None:
            timeout_s = max(0.0, self._wake_at - self._env.clock.now())
        try:
            async with asyncio.timeout(timeout_s):
                return await self._events.get()
        except TimeoutError:
            return Tick()

    def _feed(self, event: RejoinEvent) -> None:
        before = self._machine.step
        self._wake_at = None
        for effect in self._machine.handle(event, self._env.clock.now()):
            self._perform(effect)
        if self._machine.step is not before:
            log.info("rejoining", step=self._machine.step.value, waits_for=self._machine.waits_for)

    def _perform(self, effect: RejoinEffect) -> None:
        match effect:
            case Ask(to, message):
                self._tasks.spawn(self._request(to, message))
            case Keep(incarnation):
                self._tasks.spawn(self._keep(incarnation))
            case Restore():
                restore = self._tasks.spawn(self._restore(effect))
                self._restores.add(restore)
                restore.add_done_callback(self._restores.discard)
            case Clear():
                self._tasks.spawn(self._clear(effect))
            case Wake(at):
                self._wake_at = at
            case Note(reason):
                log.info("still rejoining", reason=reason)

    async def _request(self, to: NodeId, message: DirectRequest[Enrolment | AcceptorPage]) -> None:
        try:
            answer = await self._cluster.peers.request(to, message, timeout_s=ANSWER_S)
        except TransportError as error:
            log.debug("no answer to a rejoining node", peer=to, error=str(error))
            return
        if (
            isinstance(message, AcceptorRecords)
            and isinstance(answer, AcceptorPage)
            and not message.after
        ):
            self._contradiction = self._other_members(to, answer)
            if self._contradiction:
                return
        if self._counts(to, answer):
            self._events.put_nowait(Answered(to, answer))

    def _other_members(self, sender: NodeId, page: AcceptorPage) -> str:
        """Checks the ``members`` setting against a peer's records, because this node has no data of
        its own yet."""
        voters = self._env.config.voters
        stored = [record.voters for record in page.records if record.committed.version]
        if not stored or voters in stored or self._cluster.nodes.from_list:
            return ""
        conflict = MembersChanged(voters.nodes, stored[0].nodes, f"the data of {sender}")
        return f"an operator: {conflict}"

    def _counts(self, sender: NodeId, answer: Enrolment | AcceptorPage) -> bool:
        """Whether the answer counts. An answer from an outdated epoch counts only after
        ``--accept-loss``. Also records the epochs that the sender reports, because their only other
        copy may have been in the lost journal."""
        if isinstance(answer, AcceptorPage):
            members = self._cluster.nodes.others
            self._seen.learn((node, epoch) for node, epoch in answer.seen if node in members)
        if self._seen.accept(sender, answer.epoch) or self._sources is not None:
            return True
        log.warning("outdated source skipped", peer=sender, kind=type(answer).__name__)
        return False

    async def _keep(self, incarnation: int) -> None:
        epoch = ""
        problem = INTERNAL_ERROR
        try:
            await self._end_restores()
            epoch = str(self._env.entropy.txn_id())
            await self._storage.journal.epochs.keep_attempt(incarnation)
            problem = ""
        except StorageError as error:
            problem = str(error)
        finally:
            self._events.put_nowait(Kept(incarnation, epoch, problem))

    async def _end_restores(self) -> None:
        """Stops the restores of an abandoned attempt.
        Otherwise a late restore could drop data fetched by the next attempt."""
        await cancel_all(self._restores)

    async def _restore(self, wanted: Restore) -> None:
        try:
            problem = await Restoring(
                self._env,
                self._storage,
                self._cluster,
                self._activity,
                wanted,
                self._cluster.nodes.founders,
                lossy=self._sources is not None,
            ).restore()
        except Exception:
            await self._restored(wanted, INTERNAL_ERROR)
            raise
        # This is skipped on cancellation, because the attempt is then over.
        await self._restored(wanted, problem)

    async def _restored(self, wanted: Restore, problem: str) -> None:
        if problem:
            await asyncio.sleep(RESTORE_PAUSE_S)
        self._events.put_nowait(Restored(wanted.repository, problem))

    async def _clear(self, effect: Clear) -> None:
        problem = INTERNAL_ERROR
        try:
            listed = effect.by_repository or await may_be_complete(
                self._storage.journal, self._cluster.nodes
            )
            if listed:
                failure = await restore_lists(
                    self._env,
                    self._storage,
                    self._cluster,
                    self._activity,
                    effect.incarnation,
                    self._sources,
                )
                if failure:
                    problem = failure
                    return

            for damage in list(self._storage.journal.damages):
                if damage.repository is not None and damage.part is DamagedPart.RECORD:
                    # No other node has this record.
                    await self._storage.journal.epochs.forget(damage.repository)
                    self._storage.journal.repaired(damage)
            await self._replicas.replay_once()
            # The restore may have brought back deleted small packs (K3).
            await self._storage.journal.integrity.erase_deleted()
            await check_packs(self._env.config, self._storage)
            await self._seen.keep_all()
            await self._storage.journal.epochs.clear_rejoining(
                effect.incarnation, effect.incarnations, self._env.clock.wall_ms()
            )
            problem = ""
        except StorageError as error:
            problem = str(error)
        finally:
            self._events.put_nowait(Cleared(problem))


def grantors(nodes: Nodes) -> VoterSet:
    """Returns the members that grant incarnations. A grant needs a majority of them."""
    return VoterSet.of(nodes.current.having("active", "draining") or nodes.members)
