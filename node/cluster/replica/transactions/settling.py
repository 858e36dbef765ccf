"""Determines a transaction's outcome from its base version alone. Any node can do this, even
without a record (C6).

A client that receives ``unknown`` also receives the ID and base of its last attempt. The request is
never retried. So the transaction was committed if the change after that base contains the ID, and
was aborted otherwise.

If the base is still the last version, history proves nothing yet, because the change may survive on
one voter (C3). This node's coordinator then proposes "no change" on that base. Such a proposal
keeps the version, so an earlier "no change" proves nothing: the transaction may have been proposed
after it. A "no change" counts only if this node proposed it after the query arrived. By then a
majority had promised the transaction's round, so a blocking set can accept the "no change" only at
a higher ballot. Committing an empty change would be simpler, but would let a ``GET`` write history.

The client may have mistyped the base, so an earlier base alone proves no abort. The latest version
is settled too, and the caller then searches the index of history.

A delegated request may commit at any later version while the owner's round lasts. Its base is
marked with ``DELEGATED``. This node ends all rounds, and then looks for the ID in the index of its
history (C12).
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial

from cachetools import FIFOCache

from node.cluster.peers.majority import VotersChanged
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView, Environment
from node.cluster.replica.reads import Reader, refuse_if_set_aside
from node.cluster.replica.transactions.recorder import first_try
from node.common.ports.errors import ReadUnavailable, VersionNotReached
from node.common.ports.journal import Journal
from node.common.timeouts import timeout_without_progress
from node.protocol.consensus.outcome import DELEGATED, OutcomeKind
from node.protocol.messages import Status
from node.protocol.model.ids import Ballot, NodeId, Position, RepoId, TxnId, has_checksum
from node.protocol.model.names import looks_like_txn
from node.protocol.model.quorum import VoterSet

SETTLE_EVERY_S = 0.5
"""Lookups trigger at most one "no change" proposal per repository in this interval.
Each proposal costs an fsync per voter."""
REPOSITORIES_MAX = 4096
PAUSE_S = 0.1
"""The pause between two queries of the voters."""
MISTYPED_DIGITS_MAX = 4


@dataclass(frozen=True, slots=True)
class Fate:
    """An outcome and the evidence for it.
    If the outcome is ``unknown``, the text explains why it cannot be determined."""

    kind: OutcomeKind
    reason: str
    position: Position | None = None


class Settling:
    """Answers this node's incoming queries about transaction outcomes."""

    def __init__(self, env: Environment, journal: Journal, cluster: ClusterView) -> None:
        self._env = env
        self._journal = journal
        self._majority = cluster.majority
        self._reader = Reader(env, cluster)
        self._settled_at: FIFOCache[RepoId, float] = FIFOCache(REPOSITORIES_MAX)

    async def fate(self, replica: ReplicaHost, txn: TxnId, base: int, *, may_settle: bool) -> Fate:
        """Determine the outcome of ``txn``, waiting as a read does. Propose "no change" only if
        ``may_settle`` is true.

        Raises:
            VersionNotReached: a majority does not know the base version, so the client cannot have
                received it from a node.
        """
        delegated = base >= DELEGATED
        if delegated:
            base -= DELEGATED
        config = self._env.config
        replica.readers += 1
        try:
            async with timeout_without_progress(
                config.read_timeout_s, config.timing.limit_s, lambda: replica.progresses
            ):
                if delegated:
                    return await self._delegated_fate(replica, txn, base, may_settle)
                fate = await self._fate(replica, txn, base, may_settle)
                if fate.kind is OutcomeKind.ABORTED:
                    await self._settle_later_base(replica, txn, base, may_settle)
                return fate
        except VersionNotReached:
            raise
        except ReadUnavailable as error:
            return Fate(OutcomeKind.UNKNOWN, f"this node cannot tell now: {error}")
        except TimeoutError:
            return Fate(
                OutcomeKind.UNKNOWN,
                f"the change after version {base} is not settled yet; ask again",
            )
        finally:
            replica.readers -= 1

    async def _fate(self, replica: ReplicaHost, txn: TxnId, base: int, may_settle: bool) -> Fate:
        promised = max(replica.voter.record.promised, replica.coordinator.last_ballot)
        while replica.register.position.version <= base:
            current = await self._reader.linearizable(replica, base)
            if current.position.version > base:
                break
            if not may_settle:
                return Fate(
                    OutcomeKind.UNKNOWN,
                    f"version {base} is still the latest; ask with a token that may write",
                )

            voters = replica.voters
            try:
                answers = await self._majority.answers(voters, replica.status())
            except VotersChanged:
                continue  # the next read will catch up with the handover
            ballot = self._blocked(voters, answers, base, promised)
            if ballot:
                return Fate(
                    OutcomeKind.ABORTED,
                    f"no change was accepted on version {base} by a blocking set at {ballot}",
                )
            self._throttled(replica, partial(replica.settle, base))
            await replica.wait_applied(base + 1, PAUSE_S)
        return await self._from_history(replica, txn, base)

    async def _settle_later_base(
        self, replica: ReplicaHost, txn: TxnId, base: int, may_settle: bool
    ) -> None:
        """Makes sure that the transaction is decided even if its true base is the latest version.
        For a client that may not settle, a read decides what a majority has seen."""
        latest = (await self._reader.linearizable(replica)).position.version
        if may_settle and latest > base:
            await self._fate(replica, txn, latest, may_settle)

    async def _delegated_fate(
        self, replica: ReplicaHost, txn: TxnId, base: int, may_settle: bool
    ) -> Fate:
        claimed = replica.coordinator.last_round
        await self._reader.linearizable(replica, base)
        committed = await self._from_index(replica, txn)
        if committed:
            return committed
        if not may_settle:
            return Fate(
                OutcomeKind.UNKNOWN, "the push may still commit; ask with a token that may write"
            )

        ended = replica.rounds_ended
        while ended is None or ended.in_round <= claimed:
            refuse_if_set_aside(replica)
            if not replica.votes:
                raise ReadUnavailable(
                    "it does not vote on the repository; ask again, or ask another node"
                )
            self._throttled(replica, replica.end_rounds)
            await asyncio.sleep(PAUSE_S)
            ended = replica.rounds_ended

        # The index is read last, so that it includes all history that these two queries find.
        written = await self._journal.history(replica.repository, ended.version - 1, 1)
        skipped = await self._journal.skipped(replica.repository)
        committed = await self._from_index(replica, txn)
        if committed:
            return committed
        if not written or (skipped and skipped[-1] > base):
            raise ReadUnavailable(
                f"this node's journal does not have all versions after {base} yet"
            )
        return Fate(
            OutcomeKind.ABORTED,
            f"no change was accepted on version {ended.version} by a blocking set in a new round",
        )

    async def _from_index(self, replica: ReplicaHost, txn: TxnId) -> Fate | None:
        """Return a ``committed`` outcome if any attempt of the transaction is in history."""
        found = await self._journal.find(first_try(txn), retries=True)
        refuse_if_set_aside(replica)  # the history of a set-aside replica may be damaged
        if found is None or found[0] != replica.repository:
            return None
        return Fate(OutcomeKind.COMMITTED, "found in history", found[1].change.position)

    def _blocked(
        self, voters: VoterSet, answers: Mapping[NodeId, Status], base: int, above: Ballot
    ) -> Ballot | None:
        """If a blocking set accepted this node's "no change" at a ballot higher than ``above``,
        return that ballot."""
        me = self._env.config.me
        own = answers.get(me)
        if own is None or own.accepted_change or own.accepted_base.version != base:
            return None
        ballot = own.accepted_ballot
        # Equal ballots imply equal values.
        alike = sum(status.accepted_ballot == ballot for status in answers.values())
        return ballot if ballot.node == me and ballot > above and alike >= voters.blocking else None

    def _throttled(self, replica: ReplicaHost, propose: Callable[[], None]) -> None:
        now = self._env.clock.now()
        last_at = self._settled_at.get(replica.repository)
        if last_at is None or now - last_at >= SETTLE_EVERY_S:
            self._settled_at[replica.repository] = now
            propose()

    async def _from_history(self, replica: ReplicaHost, txn: TxnId, base: int) -> Fate:
        entries = await self._journal.history(replica.repository, base, 1)
        refuse_if_set_aside(replica)  # the history of a set-aside replica may be damaged
        if not entries or entries[0].change.base.version != base:
            raise ReadUnavailable(f"this node's journal does not have version {base + 1} yet")
        change = entries[0].change
        if first_try(txn) in map(first_try, change.txns):
            return Fate(OutcomeKind.COMMITTED, "found in history", change.position)
        if any(_is_misspelling(txn, each) for each in change.txns):
            return Fate(
                OutcomeKind.UNKNOWN,
                f"version {base + 1} has almost this ID; check it for a typing error",
            )
        return Fate(OutcomeKind.ABORTED, f"another change took its place at version {base + 1}")


def _is_misspelling(typed: TxnId, other: TxnId) -> bool:
    """Recognizes a mistyped ID while IDs may lack a checksum. Two generated IDs are never
    this close by chance."""
    if has_checksum(typed) or not (looks_like_txn(typed) and looks_like_txn(other)):
        return False
    pairs = zip(first_try(typed), first_try(other), strict=True)
    return sum(one != another for one, another in pairs) <= MISTYPED_DIGITS_MAX
