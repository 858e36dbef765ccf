"""The clients that wait at this node for the outcome of a request to one repository.

``protocol/consensus/clients.py`` decides each client's outcome, and this module delivers it. A
client whose change is committed can immediately read it on this node, unless the disk is slow.
"""

import asyncio
from dataclasses import replace

from node.cluster.replica.applier import Applier
from node.cluster.replica.transactions.recorder import Transactions
from node.common.tasks import Tasks
from node.config import Config
from node.protocol.consensus.outcome import Base, Outcome, OutcomeKind
from node.protocol.events import Submitted
from node.protocol.model.ids import TxnId
from node.protocol.model.quorum import VoterSet


class WaitingClients:
    """Delivers outcomes to the clients that are waiting on one replica."""

    def __init__(
        self, config: Config, transactions: Transactions, applier: Applier, tasks: Tasks
    ) -> None:
        self._config = config
        self._transactions = transactions
        self._tasks = tasks
        self._applier = applier
        self._waiting: dict[TxnId, tuple[Submitted, asyncio.Future[Outcome]]] = {}

    def __contains__(self, txn: TxnId) -> bool:
        return txn in self._waiting

    def __len__(self) -> int:
        return len(self._waiting)

    def expect(self, submitted: Submitted) -> asyncio.Future[Outcome]:
        answer = asyncio.get_running_loop().create_future()
        self._waiting[submitted.request.txn] = submitted, answer
        return answer

    def submitted(self, txn: TxnId) -> Submitted | None:
        return self._waiting[txn][0] if txn in self._waiting else None

    def has_key(self, key: str) -> bool:
        return any(submitted.request.key == key for submitted, _ in self._waiting.values())

    def forget(self, txn: TxnId) -> None:
        """Drop the waiter of a request that was not submitted after all."""
        self._waiting.pop(txn, None)

    def answer_when_visible(self, txn: TxnId, outcome: Outcome) -> None:
        """Answer a client once its committed change is visible to reads. The wait has a timeout, so
        that a failing disk cannot hold back the answer."""
        if outcome.position is not None and self._applier.applied < outcome.position.version:
            self._tasks.spawn(self._answer_later(txn, outcome, outcome.position.version))
        else:
            self.answer(txn, outcome)

    async def _answer_later(self, txn: TxnId, outcome: Outcome, version: int) -> None:
        await self._applier.wait(version, self._config.abort_timeout_s)
        self.answer(txn, outcome)

    def answer(self, txn: TxnId, outcome: Outcome) -> None:
        submitted, answer = self._waiting.pop(txn, (None, None))
        if submitted is not None and submitted.in_round is not None:
            outcome = self._transactions.with_vote_times(txn, outcome)
        if outcome.kind is OutcomeKind.UNKNOWN:
            outcome = self._with_base(txn, outcome)
        if answer is not None and not answer.done():
            answer.set_result(outcome)
        record = self._transactions.end(txn, outcome)
        if record is None:
            self._tasks.spawn(self._transactions.end_again(txn, outcome))

    async def give_up(self, reason: str, voters: VoterSet) -> None:
        """Wait for the deadline, then answer the remaining clients with ``unknown``.
        Their requests may have been lost."""
        txns = list(self._waiting)
        config = self._config
        await asyncio.sleep(config.prepare_timeout_s + config.abort_timeout_s)
        for txn in txns:
            if txn in self._waiting:
                self.answer_when_visible(txn, self._unknown(txn, reason, voters))

    def close(self, reason: str, voters: VoterSet) -> None:
        for txn, (_, answer) in self._waiting.items():
            outcome = self._with_base(txn, self._unknown(txn, reason, voters))
            self._transactions.end(txn, outcome)
            if not answer.done():
                answer.set_result(outcome)

    def _with_base(self, submitted: TxnId, outcome: Outcome) -> Outcome:
        """Add the last attempt's ID and base to an ``unknown`` outcome, so that any node can look
        up the real outcome later (``settling.py``). The request will not be proposed again. If it
        was never proposed, every lookup reports "aborted"."""
        last_try = self._transactions.last_try(submitted)
        if last_try is None:
            return outcome
        txn, version = last_try
        applied = self._applier.register
        if version is None:
            version = applied.position.version
        return replace(outcome, txn=txn, base=Base(applied.repository, version))

    def _unknown(self, txn: TxnId, reason: str, voters: VoterSet) -> Outcome:
        told = f"{reason}; the other nodes will settle the transaction, or this one when it is back"
        return Outcome(
            OutcomeKind.UNKNOWN,
            txn,
            voters.quorum(self._config.quorum),
            len(voters.nodes),
            reason=told,
        )
