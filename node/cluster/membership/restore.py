"""Restores one repository of a rejoining node (R4.3): its history, its objects, and its acceptor
record from the other voters.

The repository has no state machine meanwhile, and answers no request. Every step can be repeated
after a crash, because history only grows and the record only advances. Data already on disk, from
an old copy or a journal that lost a row, is reused.
"""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing

import structlog

from node.cluster.replica.catch_up import CatchUpFailed, SnapshotNeeded, staged_history
from node.cluster.replica.inspections import Inspection
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.replay import replay_one, set_aside
from node.cluster.replica.snapshots import staged_snapshot
from node.cluster.replica.transfer.packs import Packs
from node.common.ports.errors import DiskFailed, JournalDamaged, NodeError, StorageError, WrongKind
from node.common.ports.journal import Loaded
from node.protocol.consensus.acceptor import CommitOp, RejoinOp, SnapshotOp, WriteVerdict
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import InlinePack
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.recovery.catch_up import HistoryRefused, Step
from node.protocol.recovery.rejoin import Restore
from node.records.access.records import ACCESS_REPOSITORY

_ONLY_ADDING = frozenset({ChangeKind.CREATE, ChangeKind.UPDATE, ChangeKind.HANDOVER})

log = structlog.get_logger()


class Restoring:
    """Restores one repository.
    ``lossy`` means that an operator has accepted the loss of unrecoverable objects.
    ``is_new`` means that the disk has no folder of the repository."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        activity: NodeActivity,
        wanted: Restore,
        first_voters: VoterSet,
        *,
        lossy: bool = False,
        is_new: bool = False,
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._activity = activity
        self._wanted = wanted
        self._first_voters = first_voters
        self._lossy = lossy
        self._is_new = is_new
        self._repository: RepoId = wanted.repository
        self._packs = Packs(env.config, storage, cluster, activity.transfers, wanted.repository)
        self._register: Register
        self._deleted_at_version = 0
        """The version of the last known deletion.
        The objects of earlier changes no longer exist."""

    async def restore(self) -> str:
        """Returns an empty string once the record is durable, or the reason for a failure.
        It is safe to retry."""
        try:
            loaded = await self._load()
            self._register = loaded.register
            if self._lossy:
                await self._keep_copy()
            await self._learn_history(loaded.synced)
            self._notify_maintenance()
            return await self._adopt_record()
        except HistoryRefused as error:
            if not error.divergent:
                return str(error)
            return await self._start_over(str(error))
        except NodeError as error:
            return str(error) or type(error).__name__

    async def discard(self, reason: str) -> None:
        """Moves this node's copy to ``.rescued``, and forgets the repository.
        Raises ``NodeError``."""
        self._register = (await self._load()).register
        await self._start_over(reason)

    @property
    def _peers(self) -> tuple[NodeId, ...]:
        me = self._env.config.me
        return tuple(
            node for node in (*self._wanted.holders, *self._wanted.voters.nodes) if node != me
        )

    @property
    def _has_replaced_voters(self) -> bool:
        """Whether peers report a voter set that the local history lacks. If the local history is
        also longer, it was written by voters that forgot they had been replaced, such as a founder
        restored to a time before other nodes joined (I6)."""
        own = self._register.voters
        wanted = self._wanted.voters
        if own.number == wanted.number:
            return own.nodes != wanted.nodes
        return own.number < wanted.number

    async def _load(self) -> Loaded:
        """Loads the repository.
        If a journal row is damaged, drops the whole repository so that it is fetched again."""
        journal = self._storage.journal
        members = self._first_voters
        try:
            return await journal.load(self._repository, members)
        except JournalDamaged as error:
            log.warning("relearning damaged rows", repository=self._repository, error=str(error))
            await journal.epochs.forget(self._repository)
            for damage in journal.damages:
                if damage.repository == self._repository:
                    journal.repaired(damage)
            return await journal.load(self._repository, members)

    async def _keep_copy(self) -> None:
        """Backs up the folder, because it may contain the only copy of pushes that an operator has
        accepted as lost. Maintenance would otherwise remove the packs of those pushes as obsolete
        (K4)."""
        store = self._storage.store
        label = f"before-loss-{self._storage.journal.identity.incarnation}"
        for name in await store.cleanup.namesakes(self._repository):
            kept = await store.cleanup.keep_copy(name, self._register.packs, label)
            if kept:
                log.warning("repository kept aside", repository=name, kept=kept)

    async def _learn_history(self, synced: int) -> None:
        """Catches up one page at a time (R2).
        Each page is applied before the next is requested, to bound memory use."""
        committed = self._wanted.committed
        here = self._register.position
        if here.version == committed.version and here != committed:
            raise HistoryRefused(
                f"version {here.version} is {here} here and {committed} elsewhere", divergent=True
            )
        if here.version > committed.version > 0 and self._has_replaced_voters:
            raise HistoryRefused(
                f"local version {here.version} has different voters than the peers' version "
                f"{committed.version}",
                divergent=True,
            )

        while (version := self._register.position.version) < committed.version:
            holders = tuple(dict.fromkeys(self._peers))
            learned: list[Change] = []
            history = staged_history(
                self._env.signer,
                self._cluster.peers,
                self._packs,
                self._register,
                holders,
                {committed},
                target=committed.version,
                lossy=self._lossy,
            )
            try:
                async with aclosing(history) as parts:
                    async for part in parts:
                        self._deleted_at_version = max(
                            self._deleted_at_version, part.deleted_at_version
                        )
                        await self._learn(part.steps)
                        learned += (step.change for step in part.steps)
            except SnapshotNeeded:
                if version and not self._register.voters.number and self._has_replaced_voters:
                    # Loading a snapshot would overwrite the local refs, which may have diverged
                    # from the peers' refs.
                    raise HistoryRefused(
                        "the local copy predates all handovers and is too old to "
                        "compare with the peers",
                        divergent=True,
                    ) from None
                await self._skip(holders)

            if self._register.position.version == version:
                raise CatchUpFailed(f"no history after version {version}")
            past_deletion = self._register.position.version >= self._deleted_at_version
            if past_deletion and self._are_enough(learned):
                synced = await self._write_new(learned)
            elif past_deletion and not await self._unsorted(synced):
                synced = await self._apply(synced)
        if synced < self._register.position.version:
            await self._apply(synced)

    def _are_enough(self, changes: Sequence[Change]) -> bool:
        """Whether the folder can be made from these changes and the packs in memory alone."""
        packs = [pack for change in changes for pack in change.packs]
        return (
            self._is_new
            and self._register.exists
            and len(changes) == self._register.position.version
            and all(change.kind in _ONLY_ADDING for change in changes)
            and len(self._storage.store.inline(packs)) == len(packs)
        )

    async def _write_new(self, changes: Sequence[Change]) -> int:
        """Like ``_apply``, but cheaper, because there are no old files to distrust."""
        store = self._storage.store
        version = self._register.position.version
        packs = store.inline(pack for change in changes for pack in change.packs)
        try:
            await store.apply(changes, self._register, packs)
        except WrongKind:
            return await self._apply(0)
        await store.sync(self._register.name)
        await self._storage.journal.mark_synced(self._repository, version)
        return version

    def _notify_maintenance(self) -> None:
        """Notifies maintenance, because obsolete packs may remain from an old disk or from replayed
        history (K3, K4)."""
        inspection = Inspection.SUSPECT if self._register.marked else Inspection.CHECKED
        self._storage.inspections.report(self._register, inspection)

    async def _unsorted(self, synced: int) -> bool:
        """Whether the folder may mix packs from before and after a deletion.
        If so, cleanup must wait for the full history."""
        if synced >= self._register.deleted_at_version:
            return False
        return bool(await self._storage.store.cleanup.namesakes(self._repository))

    async def _apply(self, synced: int) -> int:
        """Applies the learned changes, and returns the last durable version. The rejoin continues
        even if a file has the wrong type or no node has an object. The scrub and the replica's
        downloads handle these problems after the rejoin."""
        try:
            done = await replay_one(
                self._env.config,
                self._storage.journal,
                self._storage.store,
                self._repository,
                synced,
            )
        except WrongKind as error:
            log.error(
                "not replayed, the repository is damaged",
                repository=self._repository,
                error=str(error),
            )
            await set_aside(self._storage.journal, self._repository, error)
            return synced
        return self._register.position.version if done else synced

    async def _learn(self, proved: Sequence[Step]) -> None:
        steps = [
            step
            for step in proved
            if step.change.position.version > self._register.position.version
        ]
        writes = [
            self._storage.journal.write(
                CommitOp(self._repository, step.change),
                at_ms=self._env.clock.wall_ms(),
                certificate=step.certificate,
                packs=self._storage.store.inline(step.change.packs) if step.needs_objects else (),
            )
            for step in steps
        ]
        results = await asyncio.gather(*writes)
        for step, (verdict, _) in zip(steps, results, strict=True):
            if verdict not in (WriteVerdict.DONE, WriteVerdict.REPEATED):
                raise StorageError(
                    f"version {step.change.position.version} was not written: {verdict.value}"
                )
            if self._repository != ACCESS_REPOSITORY.key:
                self._register = self._register.applied(step.change)
        if self._repository == ACCESS_REPOSITORY.key:
            # Reload from the journal, which keeps a long repository list on disk (N7).
            loaded = await self._storage.journal.load(self._repository, self._first_voters)
            self._register = loaded.register

    async def _skip(self, holders: tuple[NodeId, ...]) -> None:
        """Skips ahead by copying a peer's snapshot (K9)."""
        here = self._register
        snapshot = await staged_snapshot(
            signer=self._env.signer,
            storage=self._storage,
            peers=self._cluster.peers,
            packs=self._packs,
            here=here,
            holders=holders,
            known_committed={self._wanted.committed},
            lossy=self._lossy,
        )
        entry = snapshot.entry
        register = snapshot.register
        verdict, _ = await self._storage.journal.write(
            SnapshotOp(self._repository, entry.change, register),
            at_ms=self._env.clock.wall_ms(),
            certificate=entry.certificate,
            packs=self._storage.store.inline(register.needs(here.position.version).packs),
        )
        if verdict not in (WriteVerdict.DONE, WriteVerdict.REPEATED):
            raise StorageError(
                f"the snapshot of version {register.position.version} was not written: "
                f"{verdict.value}"
            )
        self._register = register

    async def _adopt_record(self) -> str:
        """Stores the peers' ``promised`` and ``accepted`` values, including ballots, as this node's
        own. Sends no vote."""
        wanted = self._wanted
        if self._env.config.me not in wanted.voters.nodes:
            return ""  # the restored history shows that this node is no longer a voter
        accepted = wanted.accepted
        change = accepted.change if accepted is not None else None
        packs: tuple[InlinePack, ...] = ()
        if change is not None and change.base == self._register.position:
            problem = await self._packs.stage_change(change, self._peers)
            if not problem:
                problem = await self._activity.files.for_vote(change)
            if problem and not self._lossy:
                return problem
            packs = self._storage.store.inline(change.packs)

        op = RejoinOp(self._repository, wanted.promised, accepted)
        verdict, _ = await self._storage.journal.write(
            op, at_ms=self._env.clock.wall_ms(), packs=packs
        )
        if verdict is WriteVerdict.DIVERGENT:
            return await self._set_aside("one ballot or one version has two values")
        if verdict is WriteVerdict.MOVED:
            return f"history ends before the base of the accepted change ({verdict.value})"
        return ""

    async def _start_over(self, reason: str) -> str:
        """Hides this node's divergent copy from clients, and fetches the repository again, even if
        the copy looks newer."""
        label = f"{self._env.config.me}-{self._env.clock.wall_ms()}"
        synced = (await self._load()).synced
        if synced < self._register.position.version:
            await self._apply(synced)  # the journal may have the only copy of the last packs
        try:
            kept = await self._storage.store.cleanup.rescue(self._register, label)
        except DiskFailed as error:  # a retried fsync could succeed although the data is lost
            self._storage.journal.fail(
                f"{self._repository} could not be kept aside durably: {error}"
            )
            raise
        await self._storage.journal.epochs.forget(self._repository)
        log.error(
            "divergent history kept aside", repository=self._repository, reason=reason, kept=kept
        )
        return f"{reason}; the local copy is kept in {kept}, and the repository is downloaded again"

    async def _set_aside(self, reason: str) -> str:
        """Sets this divergent replica aside, even if it looks newer.
        The node still rejoins with its other replicas."""
        log.error("alarm", repository=self._repository, reason=reason, set_aside=True)
        self._activity.alarms.record(self._repository, reason)
        await self._storage.journal.set_aside(self._repository, SetAside(Cause.HISTORY, reason))
        return ""
