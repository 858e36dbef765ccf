"""Collects data for the cluster's overview page from this node alone. Each view reads the journal;
the caller checks rights.

The push path only records ids and times, on the node that received the push
(``replica/transactions/recorder.py``). Voters do no extra work.
"""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import cache
from statistics import median

from cachetools import FIFOCache

from node.cluster.housekeeping.usage import Usage
from node.cluster.replica.history import HistoryReader
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.lookup import TransactionLookup
from node.common.ports.journal import Committed, Journal, TransactionRecord
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import LFS, MAINTENANCE, Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import Digest, NodeId, RefName, RepoId, TxnId
from node.protocol.model.metadata_refs import metadata_written, shown_count, shown_updates
from node.protocol.model.quorum import VoterSet
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.references import reference_in
from node.records.catalog.repositories import Event
from node.service.health.disk import Disk

CHANGES_MAX = 1000
"""How many recent changes are searched for changes that are visible to the viewer."""
KEPT_MAX = 200
"""How many changes are cached for the next viewer."""
MINUTE_MS = 60_000

PAUSE_S_MIN = 2
PAUSE_S_MAX = 30
REFRESHES_PER_S = 10
"""The target number of page refreshes per second, across all viewers.
The refresh interval grows with the number of viewers."""
UPDATES_KEPT = 3


@dataclass(frozen=True, slots=True)
class Push:
    """One push or other request, as shown in the list of recent activity."""

    txn: TxnId
    repository: RepoId
    name: str
    kind: ChangeKind
    actor: str
    node: NodeId
    at_ms: int
    outcome: OutcomeKind = OutcomeKind.COMMITTED
    version: int | None = None
    updates: tuple[RefUpdate, ...] = ()
    """The first few ref updates. ``update_count`` is the total."""
    update_count: int = 0
    head: RefName | None = None
    reason: str = ""
    took_ms: float | None = None
    """How long the request took. It is known only on the node that received the request."""
    label: str = ""
    """Describes the event if the change is a label (such as a rename), or if it writes statuses or
    releases."""

    @classmethod
    def of(
        cls, name: str, change: Change, request: Request, updates_max: int = UPDATES_KEPT
    ) -> Push:
        return cls(
            txn=request.txn,
            repository=change.repository,
            name=name,
            kind=change.kind,
            actor=request.actor,
            node=request.node,
            at_ms=request.at_ms,
            version=change.base.version + 1,
            updates=shown_updates(request.updates[:updates_max]),
            update_count=shown_count(request),
            head=request.head,
            label=str(Event.of(request.label.text)) if request.label else metadata_written(request),
        )


@dataclass(frozen=True, slots=True)
class Activity:
    """Recent activity.
    The figures cover all repositories, even those omitted from the ``pushes`` field."""

    pushes: Sequence[Push]
    """Recent pushes, newest first."""
    changes_per_minute: int
    median_ms: float | None
    """The median duration of the pushes that this node received in the last minute."""


class NodeOverview:
    """Provides one node's overview."""

    def __init__(
        self,
        env: Environment,
        journal: Journal,
        cluster: ClusterView,
        activity: NodeActivity,
        replicas: Replicas,
        records: TransactionLookup,
        disk: Disk,
        usage: Usage,
    ) -> None:
        self._env = env
        self._journal = journal
        self._history = HistoryReader(journal, cluster.peers)
        self._cluster = cluster
        self._activity = activity
        self._replicas = replicas
        self._records = records
        self._disk = disk
        self._usage = usage
        self._kept = FIFOCache[Committed, list[Push]](KEPT_MAX)
        self._refreshes: deque[float] = deque(maxlen=REFRESHES_PER_S * PAUSE_S_MAX)
        self._pause_s = PAUSE_S_MIN

    @property
    def heard(self) -> Sequence[NodeId]:
        """The peers that answer heartbeats, even if they cannot vote."""
        return self._cluster.peers.heartbeats.heard

    def disks(self) -> Mapping[NodeId, int | None]:
        """Returns the free bytes that each node last reported."""
        reported = {peer: pong.free_bytes for peer, pong in self._cluster.peers.pongs.items()}
        return {**reported, self._env.config.me: self._disk.free_bytes}

    def alarms(self) -> Sequence[tuple[str, str]]:
        """Returns a (repository display name, reason) pair for each alarm, newest first."""
        lists = self._cluster.catalog.lists
        return [
            (reference_in(lists, repository), reason)
            for repository, reason in self._activity.alarms.newest_first()
        ]

    def largest(self) -> Mapping[str, int] | None:
        """Returns the bytes on this node by repository, or ``None`` until the first count has
        finished."""
        sizes = self._usage.sizes()
        return None if sizes is None else sizes.largest

    def pause_s(self) -> int:
        """Returns the refresh interval.
        The number of viewers is estimated from the requests in the last interval."""
        now = self._env.clock.now()
        self._refreshes.append(now)
        viewers = sum(now - at < self._pause_s for at in self._refreshes)
        self._pause_s = max(PAUSE_S_MIN, -(-viewers // REFRESHES_PER_S))
        return self._pause_s

    async def flaw(self, entry: HistoryEntry) -> str | None:
        """Returns why the entry's certificate is not valid proof, or ``None`` if it is valid."""
        change = entry.change
        certificate = entry.certificate
        if certificate is None:
            return (
                "this node has no signatures for it, because it learned of it from a later change"
            )
        if (certificate.repository, certificate.position) != (change.repository, change.position):
            return "the signatures are for another change"
        voters = await self._deciders(change, certificate.voters)
        if voters is None:
            return "its voters were replaced long ago; gitquorum audit checks it"
        return certificate.flaw(voters, self._env.signer.verify_history)

    async def _deciders(self, change: Change, digest: Digest) -> VoterSet | None:
        """Returns the voter set that decided a change.
        If a handover followed, returns the set before that handover (P12)."""
        register = (await self._replicas.get(change.repository)).register
        present = register.voters
        if present.digest == digest or not present.number:
            return present
        versions = range(change.position.version, register.position.version + 1)
        async with aclosing(self._history.forward(register, versions[:CHANGES_MAX])) as entries:
            async for entry in entries:
                if entry.change.kind is ChangeKind.HANDOVER:
                    return entry.change.voters_before(present)
        return None

    async def activity(
        self, shown: Callable[[RepoId], bool], count: int, *, earlier: bool
    ) -> Activity:
        """Returns at most ``count`` entries: recent changes, and pushes refused by this node. For
        the ``earlier`` argument, see ``Inspector.history``. Raises ``NodeError``."""
        self._replicas.check()
        changes = await self._journal.recent(CHANGES_MAX)
        listed = cache(lambda repository: repository != ACCESS_REPOSITORY.key and shown(repository))
        pushes = await self._committed(
            [each for each in changes if listed(each.repository)], count, earlier
        )
        # Transaction records store names only in lower case.
        names = {each.repository: each.name for each in changes}
        pushes += (
            replace(each, name=names.get(each.repository, each.name))
            for each in await self._refused(listed, count, earlier)
        )
        pushes.sort(key=lambda push: push.at_ms, reverse=True)
        taken = self._activity.transactions.recent_commits
        now_ms = self._env.clock.wall_ms()
        took_ms = {txn: sum(phases_ms.values()) for txn, _, phases_ms in taken}
        lately_ms = [took_ms[txn] for txn, at_ms, _ in taken if now_ms - at_ms < MINUTE_MS]
        name_of = self._cluster.catalog.lists.name_of
        timed = [
            replace(
                push,
                name=name_of(push.repository, push.name),
                took_ms=took_ms.get(push.txn, push.took_ms),
            )
            for push in pushes[:count]
        ]
        return Activity(
            timed, _per_minute(changes, now_ms), median(lately_ms) if lately_ms else None
        )

    async def _committed(
        self, changes: Sequence[Committed], count: int, earlier: bool
    ) -> list[Push]:
        found: list[Push] = []
        for each in changes:
            if len(found) < count and (
                earlier or each.version > await self._deleted_at(each.repository)
            ):
                found += reversed(self._kept.get(each) or await self._read(each))
        return found

    async def _read(self, row: Committed) -> list[Push]:
        entries = await self._journal.history(row.repository, row.version - 1, 1)
        pushes = [
            Push.of(row.name, each.change, request)
            for each in entries
            for request in each.change.requests
            if each.change.kind not in MAINTENANCE | LFS
        ]
        if entries:  # otherwise the copy has just left this node, and it may return
            self._kept[row] = pushes
        return pushes

    async def _refused(
        self, shown: Callable[[RepoId], bool], count: int, earlier: bool
    ) -> list[Push]:
        """Returns the pushes that did not commit.
        Their records are reread, since an unknown outcome may be settled by now."""
        ours = [txn for txn, key in reversed(self._activity.transactions.refused) if shown(key)]
        found = []
        for txn in ours[:count]:
            record = await self._journal.transaction(txn)
            if record is None or record.outcome is OutcomeKind.COMMITTED:
                continue
            if earlier or await self._records.follows(
                record, await self._deleted_at(record.repository)
            ):
                found.append(_not_committed(record))
        return found

    async def _deleted_at(self, repository: RepoId) -> int:
        return (await self._replicas.get(repository)).register.deleted_at_version


def _not_committed(record: TransactionRecord) -> Push:
    return Push(
        txn=record.txn,
        repository=record.repository,
        name=record.repository,
        kind=ChangeKind(record.kind),
        actor=record.actor,
        node=record.node,
        at_ms=record.submitted_at_ms,
        outcome=record.outcome or OutcomeKind.UNKNOWN,
        reason=record.reason,
        took_ms=sum(record.phases_ms.values()),
    )


def _per_minute(rows: Sequence[Committed], now_ms: int) -> int:
    """Returns the number of changes per minute.
    It is extrapolated if the last minute had ``CHANGES_MAX`` changes or more."""
    lately = [each for each in rows if now_ms - each.at_ms < MINUTE_MS]
    covered_ms = max(now_ms - lately[-1].at_ms, 1) if len(lately) == CHANGES_MAX else MINUTE_MS
    return round(
        sum(each.repository != ACCESS_REPOSITORY.key for each in lately) * MINUTE_MS / covered_ms
    )
