"""Interrupts pushes in an in-process cluster, and asks the nodes for their outcomes."""

import asyncio
from collections.abc import Callable

from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import Message
from node.protocol.model.ids import NodeId, TxnId
from node.records.access.rules import Credential
from tests.support.in_process.runtime import InProcessCluster

COMMITTED = OutcomeKind.COMMITTED
ABORTED = OutcomeKind.ABORTED
UNKNOWN = OutcomeKind.UNKNOWN
QUICK = 0.001


async def record_of(cluster: InProcessCluster, node: NodeId, txn: TxnId) -> TransactionRecord:
    record = await cluster[node].service.outcomes.transaction(txn, by=Credential())
    assert isinstance(record, TransactionRecord)
    return record


async def vanish(cluster: InProcessCluster, push: asyncio.Task[object], node: NodeId) -> None:
    await cluster[node].crash()
    await asyncio.gather(push, return_exceptions=True)


def lose(
    cluster: InProcessCluster, lost: Callable[[NodeId, NodeId, Message], bool] = lambda *_: False
) -> None:
    cluster.network.rule = lambda sender, to, message: None if lost(sender, to, message) else QUICK


async def ask(cluster: InProcessCluster, node: NodeId, told: Outcome) -> TransactionRecord:
    return await cluster[node].service.outcomes.at(told.txn, told.base, by=Credential())
