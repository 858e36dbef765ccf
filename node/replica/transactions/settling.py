"""Determines a transaction's outcome from its base alone, on any node and without any record of it (C6).

A client whose outcome was ``unknown`` has the ID of the last try, and the base on which that try was proposed. The request is
never retried, so the change after that base either contains the ID (committed) or does not (aborted).

If the base is still the last version, history proves nothing yet, because the change may survive on one voter (C3). This node's
coordinator then proposes "no change" on that base. Such a proposal keeps the version, so an earlier "no change" proves nothing:
the transaction may have been proposed after it. A "no change" counts only if this node proposed it after the query arrived. By
then a majority had promised the transaction's round, so a blocking set can accept the "no change" only at a higher ballot.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass

from node.common.bounded_dict import BoundedDict
from node.peers.majority import VotersChanged
from node.ports.errors import ReadUnavailable, VersionNotReached
from node.ports.journal import Journal
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Status
from node.protocol.model.ids import Ballot, NodeId, Position, RepoId, TxnId
from node.protocol.model.quorum import VoterSet
from node.replica.host import ReplicaHost
from node.replica.parts import ClusterView, Environment
from node.replica.reads import Reader, refuse_if_set_aside
from node.replica.transactions.recorder import first_try

SETTLE_EVERY_S = 0.5
"""The minimum interval between "no change" proposals that queries trigger for one repository. Each costs an fsync per voter."""
REPOSITORIES_MAX = 4096
PAUSE_S = 0.1
"""The pause between two queries of the voters."""


@dataclass(frozen=True, slots=True)
class Fate:
    """An outcome and the evidence for it. If the outcome is ``unknown``, the text explains why it cannot be determined."""

    kind: OutcomeKind
    reason: str
    position: Position | None = None


class Settling:
    """Answers the queries about transaction outcomes that reach this node."""

    def __init__(self, env: Environment, journal: Journal, cluster: ClusterView) -> None:
        self._env, self._journal, self._majority = env, journal, cluster.majority
        self._reader = Reader(env, cluster)
        self._settled_at: BoundedDict[RepoId, float] = BoundedDict(REPOSITORIES_MAX)

    async def fate(self, replica: ReplicaHost, txn: TxnId, base: int, *, may_settle: bool) -> Fate:
        """Determine the outcome of ``txn`` within ``read_timeout_s``. Without ``may_settle``, nothing is proposed.

        Raises:
            VersionNotReached: a majority does not know this base, so no node can have reported it to a client.
        """
        replica.readers += 1
        try:
            async with asyncio.timeout(self._env.config.read_timeout_s):
                return await self._fate(replica, txn, base, may_settle)
        except VersionNotReached:
            raise
        except ReadUnavailable as error:
            return Fate(OutcomeKind.UNKNOWN, f"this node cannot tell now: {error}")
        except TimeoutError:
            return Fate(OutcomeKind.UNKNOWN, f"the change after version {base} is not settled yet; ask again")
        finally:
            replica.readers -= 1

    async def _fate(self, replica: ReplicaHost, txn: TxnId, base: int, may_settle: bool) -> Fate:
        promised = replica.voter.record.promised
        while replica.register.position.version <= base:
            if (await self._reader.linearizable(replica, base)).position.version > base:
                break
            if not may_settle:
                return Fate(OutcomeKind.UNKNOWN, f"version {base} is still the latest; ask with a token that may write")
            voters = replica.voters
            try:
                answers = await self._majority.answers(voters, replica.status())
            except VotersChanged:
                continue  # the next read follows the handover
            if ballot := self._blocked(voters, answers, base, promised):
                return Fate(OutcomeKind.ABORTED, f"no change was accepted on version {base} by a blocking set at {ballot}")
            self._settle(replica, base)
            await replica.wait_applied(base + 1, PAUSE_S)
        return await self._from_history(replica, txn, base)

    def _blocked(self, voters: VoterSet, answers: Mapping[NodeId, Status], base: int, above: Ballot) -> Ballot | None:
        """Return a ballot higher than ``above`` at which a blocking set accepted this node's "no change" on ``base``."""
        me = self._env.config.me
        own = answers.get(me)
        if own is None or own.accepted_change or own.accepted_base.version != base:
            return None
        ballot = own.accepted_ballot
        alike = sum(status.accepted_ballot == ballot for status in answers.values())  # a ballot has one value
        return ballot if ballot.node == me and ballot > above and alike >= voters.blocking else None

    def _settle(self, replica: ReplicaHost, base: int) -> None:
        now, last_at = self._env.clock.now(), self._settled_at.get(replica.repository)
        if last_at is None or now - last_at >= SETTLE_EVERY_S:
            self._settled_at[replica.repository] = now
            replica.settle(base)

    async def _from_history(self, replica: ReplicaHost, txn: TxnId, base: int) -> Fate:
        entries = await self._journal.history(replica.repository, base, 1)
        refuse_if_set_aside(replica)  # its history may be damaged
        if not entries or entries[0].change.base.version != base:
            raise ReadUnavailable(f"this node's journal does not have version {base + 1} yet")
        change = entries[0].change
        if first_try(txn) in map(first_try, change.txns):
            return Fate(OutcomeKind.COMMITTED, "found in history", change.position)
        return Fate(OutcomeKind.ABORTED, f"another change took its place at version {base + 1}")
