"""Tells what became of a transaction from its base alone, on any node and without any record of it (C6).

A client that got ``unknown`` has the id of the last try, and the base on which that try was proposed. It is never tried again.
So the change after that base has the id (committed), or is another one (aborted).

If the base is still the last version, history says nothing yet: the change may survive on one voter (C3). This node then has
its coordinator propose "no change" there. That leaves the version as it is, so an earlier "no change" proves nothing: the
transaction may have been proposed after it. Only one counts that this node proposed after the question came. A majority had
promised the transaction's round before, so a blocking set accepts that one only at a higher ballot.
"""

import asyncio
from collections.abc import Mapping
from dataclasses import dataclass

from node.common.bounded_dict import BoundedDict
from node.peers.majority import VotersChanged
from node.ports.errors import ReadUnavailable, VersionNotReached
from node.protocol.ids import Ballot, NodeId, Position, RepoId, TxnId
from node.protocol.messages import Status
from node.protocol.outcome import OutcomeKind
from node.protocol.quorum import VoterSet
from node.replica.context import Context
from node.replica.host import ReplicaHost
from node.replica.reads import Reader, refuse_if_set_aside
from node.replica.transactions import first_try

SETTLE_EVERY_S = 0.5
"""Questions make this node propose "no change" for one repository at most so often: it costs each voter an fsync."""
REPOSITORIES_MAX = 4096
PAUSE_S = 0.1
"""Between two checks at the voters."""


@dataclass(frozen=True, slots=True)
class Fate:
    """An outcome, and how it is known; for ``unknown``, why it is not."""

    kind: OutcomeKind
    reason: str
    position: Position | None = None


class Settling:
    """Answers the questions that come to one node."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._reader = Reader(context)
        self._settled_at: BoundedDict[RepoId, float] = BoundedDict(REPOSITORIES_MAX)

    async def fate(self, replica: ReplicaHost, txn: TxnId, base: int, *, may_settle: bool) -> Fate:
        """Takes ``read_timeout_s`` at most. Without ``may_settle`` it only reads.

        Raises:
            VersionNotReached: a majority does not know that base, so no node has named it.
        """
        replica.readers += 1
        try:
            async with asyncio.timeout(self._context.config.read_timeout_s):
                return await self._fate(replica, txn, base, may_settle)
        except VersionNotReached:
            raise
        except ReadUnavailable as error:
            return Fate(OutcomeKind.UNKNOWN, f"this node cannot tell now: {error}")
        except TimeoutError:
            return Fate(OutcomeKind.UNKNOWN, f"what follows version {base} is not settled yet; ask again")
        finally:
            replica.readers -= 1

    async def _fate(self, replica: ReplicaHost, txn: TxnId, base: int, may_settle: bool) -> Fate:
        promised = replica.voter.record.promised
        while replica.register.position.version <= base:
            if (await self._reader.linearizable(replica, base)).position.version > base:
                break
            if not may_settle:
                return Fate(OutcomeKind.UNKNOWN, f"version {base} is still the last one; ask with a token that may write")
            voters = replica.voters
            try:
                answers = await self._context.majority.answers(voters, replica.status())
            except VotersChanged:
                continue  # the next read follows the handover
            if ballot := self._blocked(voters, answers, base, promised):
                return Fate(OutcomeKind.ABORTED, f"no change was accepted on version {base} by a blocking set at {ballot}")
            self._settle(replica, base)
            await replica.wait_applied(base + 1, PAUSE_S)
        return await self._from_history(replica, txn, base)

    def _blocked(self, voters: VoterSet, answers: Mapping[NodeId, Status], base: int, above: Ballot) -> Ballot | None:
        """The ballot at which a blocking set has accepted this node's "no change" on that base, if it is a new one."""
        me = self._context.config.me
        own = answers.get(me)
        if own is None or own.accepted_change or own.accepted_base.version != base:
            return None
        ballot = own.accepted_ballot
        alike = sum(status.accepted_ballot == ballot for status in answers.values())  # a ballot has one value
        return ballot if ballot.node == me and ballot > above and alike >= voters.blocking else None

    def _settle(self, replica: ReplicaHost, base: int) -> None:
        now, last_at = self._context.clock.now(), self._settled_at.get(replica.repository)
        if last_at is None or now - last_at >= SETTLE_EVERY_S:
            self._settled_at[replica.repository] = now
            replica.settle(base)

    async def _from_history(self, replica: ReplicaHost, txn: TxnId, base: int) -> Fate:
        entries = await self._context.journal.history(replica.repository, base, 1)
        refuse_if_set_aside(replica)  # its history may be what is wrong
        if not entries or entries[0].change.base.version != base:
            raise ReadUnavailable(f"its journal does not have version {base + 1} yet")
        change = entries[0].change
        if first_try(txn) in map(first_try, change.txns):
            return Fate(OutcomeKind.COMMITTED, "found in history", change.position)
        return Fate(OutcomeKind.ABORTED, f"another change took its place at version {base + 1}")
