"""Finds out what has become of the other copies of a push, and words the answer to a copy that
writes nothing. ``repeat_search.py`` needs this before a push runs, and ``repeats.py`` afterwards.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from node.cluster.replica.parts import ClusterView, Environment
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import (
    Busy,
    NodeError,
    PreReceiveFailed,
    ReadUnavailable,
    RepositoryAbsent,
    StorageError,
    TransportError,
)
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import HistoryEntry, PushQuery, PushReport
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName, RepoId, TxnId
from node.protocol.model.metadata_refs import is_metadata
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import AccessRefused, Ruling
from node.records.catalog.repositories import has_other_end
from node.service.read.reads import Consistency, Reads
from node.service.write.command import Arrival, is_for_proposal
from node.service.write.identical_pushes import IdenticalPushes

QUERY_TIMEOUT_S = 1.0
"""How long to wait for the report of a voter that answers no heartbeats."""

REFUSED_BEFORE = "it was refused when this push first arrived; push again to see the reason"
AT_OTHER_END = "an earlier copy may have reached the other end of the outpost"

AsCommitted = Callable[[RepositoryName, HistoryEntry, TxnId], Awaitable[Outcome]]
Failure = Outcome | NodeError
"""The result of a copy that has not written all its refs."""
Reports = Sequence[PushReport | None]
"""One report for each voter, or ``None`` if that voter has given none."""


class PushCopies:
    """Asks a majority and the voters about the copies of a push."""

    def __init__(
        self,
        env: Environment,
        cluster: ClusterView,
        replicas: Replicas,
        reads: Reads,
        as_committed: AsCommitted,
    ) -> None:
        self._config = env.config
        self._peers = cluster.peers
        self._catalog = cluster.catalog
        self._locator = cluster.locator
        self._replicas = replicas
        self._reads = reads
        self._as_committed = as_committed

    async def success(self, arrival: Arrival, identical: IdenticalPushes) -> Outcome:
        outcome = await self._as_committed(arrival.name, identical.entry, identical.txn)
        reasons = dict(outcome.rejections)
        rejections = tuple(
            (ref, reasons.get(ref, REFUSED_BEFORE)) for ref in unwritten(arrival, identical)
        )
        return replace(outcome, rejections=rejections)

    async def read(self, arrival: Arrival) -> Register:
        """Reads the repository by its ID, because it may have been renamed or moved to the trash
        since the first copy. A deleted repository reads as empty. It keeps its history, which can
        still be searched for that copy."""
        key = arrival.name.key
        try:
            return await self._reads.read(RepositoryName.parse(key), Consistency.LINEARIZABLE)
        except RepositoryAbsent as absent:
            if not (absent.position and absent.position.version):
                raise
            replica = await self._replicas.get(key)
            return Register(key, replica.voters, absent.position)

    async def reports(self, arrival: Arrival) -> Reports:
        """Asks this node and the repository's other voters."""
        replica = await self._replicas.get(arrival.name.key)
        query = PushQuery(replica.repository, arrival.key, arrival.client)
        others = await asyncio.gather(*(self._report_of(peer, query) for peer in replica.peers))
        return [await replica.report(query), *others]

    async def reports_of_other_ends(self, arrival: Arrival) -> Reports:
        """Asks the voters of the home and of the outposts, except those of the repository that has
        received this copy."""
        return await asyncio.gather(
            *(
                self._report_of(node, PushQuery(end, arrival.key, arrival.client))
                for end in self._other_ends(arrival.name.key)
                for node in self._locator.likely_voters(end).nodes
            )
        )

    def _other_ends(self, repository: RepoId) -> set[RepoId]:
        listing = self._catalog.get(repository)
        home = RepoId(listing.outpost_of) if listing and listing.outpost_of else repository
        listing = self._catalog.get(home)
        outposts = listing.outposts if listing else ()
        return {home, *(each.id for each in outposts)} - {repository}

    async def _report_of(self, node: NodeId, query: PushQuery) -> PushReport | None:
        if node == self._config.me:
            return await (await self._replicas.get(query.repository)).report(query)
        if node not in self._peers.silent:
            limit_s = self._config.timing.limit_s
            with suppress(TransportError):
                async with self._peers.while_alive(node, QUERY_TIMEOUT_S, limit_s):
                    return await self._peers.request(node, query, timeout_s=limit_s)
        return None


def value_in(register: Register, ref: str) -> Oid:
    found = register.refs.get(RefName(ref))
    return found.oid if found else ZERO_OID


def unwritten(arrival: Arrival, identical: IdenticalPushes) -> list[RefName]:
    if is_for_proposal(arrival.commands):
        return []
    return [
        RefName(command.ref) for command in arrival.commands if command.ref not in identical.written
    ]


async def is_in_effect(arrival: Arrival, identical: IdenticalPushes, register: Register) -> bool:
    """Whether the refs that identical pushes wrote have the pushed values (D2). The register cannot
    show that if the other end of an outpost may have moved them."""
    if arrival.has_effect_in and register.exists:
        return await arrival.has_effect_in(register)
    if has_other_end(arrival.name) or not register.exists:
        return False
    return all(value_in(register, ref) == update.new for ref, update in identical.written.items())


def is_transient(failure: Failure) -> bool:
    """Whether the failure belongs to one node or moment, so that another copy need not meet it."""
    if isinstance(failure, Outcome):
        return failure.kind is OutcomeKind.ABORTED
    if isinstance(failure, AccessRefused):
        return failure.decision.answer is Ruling.UNKNOWN
    return isinstance(failure, Busy | StorageError | ReadUnavailable | PreReceiveFailed)


def facts(identical: IdenticalPushes, register: Register) -> str:
    """Says which version had the identical push, and where its first changed ref is now."""
    committed = f"an identical push was committed as version {identical.version}"
    if not register.exists:
        return f"{committed}, and the repository was deleted"
    for ref, update in identical.written.items():
        value = value_in(register, ref)
        if value != update.new and not is_metadata(ref):
            state = "does not exist" if value == ZERO_OID else f"is at {value[:10]}"
            return f"{committed}, and {ref} {state} now"
    return committed


def unknown_outcome(known: str, failure: Failure | None = None) -> Outcome:
    """Builds an unknown outcome.
    It keeps this copy's transaction, which the log and the trace name."""
    txn = failure.txn if isinstance(failure, Outcome) else TxnId("")
    may_succeed_later = failure is None or is_transient(failure)
    advice = "fetch, or push again" if may_succeed_later else "fetch to see the refs"
    reason = (
        f"git may have sent this push twice; this copy {_effect(failure)}, but {known}; {advice}"
    )
    return Outcome(OutcomeKind.UNKNOWN, txn, reason=reason, sent=False)


def _effect(failure: Failure | None) -> str:
    if failure is None:
        return "wrote nothing"
    if isinstance(failure, NodeError):
        return f"wrote nothing ({failure})"
    if failure.kind is OutcomeKind.COMMITTED:
        ref, reason = failure.rejections[0]
        return f"wrote only some refs ({ref}: {reason})"
    first_reason = failure.rejections[0][1] if failure.rejections else "it was refused"
    return f"wrote nothing ({failure.reason or first_reason})"
