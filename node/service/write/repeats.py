"""Keeps the answer to a push true although git may have sent that push twice (D1–D5).

If a reused connection dies before the answer, curl sends git's POST again, perhaps to another node.
git adds nothing that identifies a push, so no node can tell such a repeat from a deliberate push
with the same bytes. This module does not try. It gives only answers that are true in both cases:

    success   this copy has written the ref, or a majority has just confirmed that the ref has the
              pushed value
    refusal   no identical push has written the ref, and none is pending
    unknown   anything else, together with what is known

Identical pushes share an idempotency key, by which ``identical_pushes.py`` finds them in history. A
copy that is still in transit when git ends cannot be found. It meets the same checks when it
arrives.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from node.access.rules import Credential, Ruling
from node.catalog.repositories import Listing, has_other_end, requested_name
from node.common.timeouts import timeout_without_progress
from node.ports.errors import (
    AccessRefused,
    Busy,
    NodeError,
    PreReceiveFailed,
    ReadUnavailable,
    RepositoryAbsent,
    StorageError,
    TransportError,
)
from node.ports.journal import Journal
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.consensus.recent_keys import PUSH_KEY_PREFIX
from node.protocol.messages import HistoryEntry, PushQuery, PushReport
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName, TxnId, digest_of
from node.protocol.model.names import RepositoryName
from node.protocol.model.refs import Draft
from node.protocol.model.register import Register
from node.replica.host import ReplicaHost
from node.replica.parts import ClusterView, Environment
from node.replica.replicas import Replicas
from node.service.read.reads import Consistency, Reads
from node.service.write.command import Arrival, Command, select
from node.service.write.identical_pushes import IdenticalPushes, find_identical

DIGEST_DIGITS = 24
QUERY_TIMEOUT_S = 1.0
"""How long to wait for the report of a voter that answers no heartbeats."""
PAUSE_S = 0.1
PAUSE_MAX_S = 1.0
"""The pause between two searches while an earlier copy may still commit.
It grows with the time waited."""
FAULTY_WAIT_S = 2.0
"""A node whose network is faulty searches only this long, because it may be unable to catch up."""
NEW_NAME_MS = 600_000
"""For this long after a repository has received its name, an earlier copy may have reached the
name's previous holder."""

REFUSED_BEFORE = "it was refused when this push first arrived; push again to see the reason"

AsCommitted = Callable[[RepositoryName, HistoryEntry, TxnId], Awaitable[Outcome]]
Failure = Outcome | NodeError
"""The result of a copy that has not written all its refs."""
Reports = Sequence[PushReport | None]
"""One report for each voter, or ``None`` if that voter has given none."""


def digest_of_client(by: Credential) -> str:
    """Identifies a credential in the same way on every node."""
    login = by.login and (by.login.issuer, by.login.subject, sorted(by.login.claims))
    return digest_of(json.dumps((by.sha256, by.operator, by.key, login)))[:DIGEST_DIGITS]


def key_of(client: str, commands: Iterable[Command], words: Iterable[bytes]) -> str:
    """Returns a push's idempotency key.
    ``words`` are the client's capabilities and push options."""
    lines = (f"{command.old} {command.new} {command.ref}" for command in commands)
    digest = digest_of(client, *lines, *(word.hex() for word in words))
    return PUSH_KEY_PREFIX + digest[:DIGEST_DIGITS]


class Repeats:
    """Answers the pushes that one node receives over HTTP."""

    def __init__(
        self,
        env: Environment,
        journal: Journal,
        cluster: ClusterView,
        replicas: Replicas,
        reads: Reads,
        as_committed: AsCommitted,
    ) -> None:
        self._config = env.config
        self._clock = env.clock
        self._journal = journal
        self._peers = cluster.peers
        self._catalog = cluster.catalog
        self._replicas = replicas
        self._reads = reads
        self._as_committed = as_committed

    def advertised(self, register: Register, by: Credential) -> None:
        """Notes that the client is shown these refs for a push."""
        replica = self._replicas.peek(register.repository)
        if replica is None:
            return
        client = digest_of_client(by)
        replica.advertisements.note(client, register.position.version)
        listing = self._catalog.get(register.repository)
        if listing and (listing.last or listing.follows):
            client_under_name = _under_this_name(client, listing)
            replica.advertisements.note(client_under_name, register.position.version)

    async def once(self, arrival: Arrival, push: Callable[[], Awaitable[Outcome]]) -> Outcome:
        """Calls ``push`` unless that could write a push twice, and returns an outcome that is true
        of all copies. Raises what ``push`` raises if no copy has written anything."""
        try:
            async with self.receiving(arrival) as replica:
                outcome = await self._without_writing(arrival, replica)
                if outcome is None:
                    outcome = await push()
        except NodeError as error:
            return await self.after_error(arrival, error)

        if outcome.kind is OutcomeKind.COMMITTED and not outcome.rejections:
            return outcome
        if outcome.kind is not OutcomeKind.UNKNOWN:
            return await self._instead_of(arrival, outcome) or outcome
        if not (arrival.from_git and outcome.txn):
            return outcome
        # An earlier copy may also have written the refs that this copy was refused.
        advice = (
            "an earlier copy of this push may commit even if this transaction is aborted, "
            "so fetch to see the refs"
        )
        return replace(outcome, reason=f"{outcome.reason}; {advice}", rejections=())

    @asynccontextmanager
    async def receiving(self, arrival: Arrival) -> AsyncIterator[ReplicaHost]:
        """Reports this copy as pending.
        It must surround every wait after which the copy may still be written (D4)."""
        replica = await self._replicas.get(arrival.name.key)
        with replica.receiving(arrival.key):
            yield replica

    async def after_error(self, arrival: Arrival, error: NodeError) -> Outcome:
        """Raises the error that stopped this copy if no copy has written anything.
        Otherwise returns the push's outcome."""
        outcome = await self._instead_of(arrival, error)
        if outcome is None:
            raise error
        return outcome

    async def committed(self, arrival: Arrival) -> Outcome | None:
        """Returns the outcome of an identical push whose refs still have the pushed values."""
        with suppress(NodeError):
            register = await self._read(arrival)
            identical = await find_identical(self._journal, register, arrival.key)
            if identical and _is_in_effect(arrival, identical, register):
                return await self._success(arrival, identical)
        return None

    async def _without_writing(self, arrival: Arrival, replica: ReplicaHost) -> Outcome | None:
        """Returns the outcome of a copy that must not run.
        For a new push, this needs no peer and no write to the disk."""
        flush = _has_new_value(arrival, replica.register)
        if await self._journal.find_key(replica.repository, arrival.key, flush=flush):
            # The push then runs, and a refusal of it is examined afterwards.
            with suppress(ReadUnavailable):
                register = await self._read(arrival)
                identical = await find_identical(self._journal, register, arrival.key)
                if identical and _is_in_effect(arrival, identical, register):
                    return await self._success(arrival, identical)
                if identical and not await self._may_write_again(arrival, identical):
                    return _unknown(_facts(identical, register))

        if await self._may_be_for_previous_holder(arrival, replica):
            return _unknown(
                "the name has just passed to this repository, "
                "and the push may be meant for another one"
            )
        return None

    async def _may_write_again(self, arrival: Arrival, identical: IdenticalPushes) -> bool:
        """Whether the client has read the refs since the identical push was overwritten, as a
        deliberate push does (D3)."""
        if not arrival.from_git:
            return True
        version = identical.overwritten_at or identical.version + 1
        reports = await self._reports(arrival)
        return any(report and report.advertised >= version for report in reports)

    async def _may_be_for_previous_holder(self, arrival: Arrival, replica: ReplicaHost) -> bool:
        """Whether the repository has just received the requested name, and no voter has shown it to
        the client since (D5)."""
        listing = self._catalog.get(replica.repository)
        if not (listing and arrival.from_git):
            return False
        if requested_name(arrival.name).key != listing.key:
            return False

        if listing.last:
            is_new = not self._clock.bounds().passed(listing.last.at_ms + NEW_NAME_MS)
        else:
            is_new = bool(listing.follows) and not replica.register.refs
        client = _under_this_name(arrival.client, listing)
        if not is_new or replica.advertisements.shown_to(client):
            return False

        reports = await self._reports(replace(arrival, client=client))
        return not any(report and report.advertised for report in reports)

    async def _instead_of(self, arrival: Arrival, failure: Failure) -> Outcome | None:
        """Returns the outcome to report instead of ``failure``, or ``None`` if the failure is true
        of every copy (D4)."""
        if _is_transient(failure) and not arrival.from_git:
            return None
        try:
            async with timeout_without_progress(
                FAULTY_WAIT_S,
                self._config.timing.limit_s,
                lambda: not self._peers.network_is_faulty,
            ):
                reports, register, identical = await self._wait_for_copies(arrival, failure)
                if identical and _contradicts(identical, failure):
                    if _is_in_effect(arrival, identical, register):
                        return await self._success(arrival, identical)
                    return _unknown(_facts(identical, register), failure)
            doubt = _doubt(arrival, failure, reports, register)
        except NodeError, TimeoutError:
            doubt = "an earlier copy may take effect"
        return _unknown(doubt, failure) if doubt and arrival.from_git else None

    async def _wait_for_copies(
        self, arrival: Arrival, failure: Failure
    ) -> tuple[Reports, Register, IdenticalPushes | None]:
        """Waits until no pending copy can change the answer.
        Raises ``TimeoutError`` if a silent voter may hold such a copy."""
        began_at = pending_at = self._clock.now()
        while True:
            # Ask before reading, so that the read sees a copy that has ended in between.
            reports = await self._reports(arrival)
            register = await self._read(arrival)
            identical = await find_identical(self._journal, register, arrival.key)
            now = self._clock.now()

            is_in_effect = identical and _is_in_effect(arrival, identical, register)
            if identical and is_in_effect and not _unwritten(arrival, identical):
                break
            if any(report and report.pending for report in reports):
                pending_at = now
            elif all(reports) or not _is_premature(arrival, failure, register):
                break
            elif now - pending_at >= self._config.read_timeout_s:
                raise TimeoutError

            pause_s = max(PAUSE_S, (now - began_at) / 8)
            await asyncio.sleep(min(pause_s, PAUSE_MAX_S))
        return reports, register, identical

    async def _success(self, arrival: Arrival, identical: IdenticalPushes) -> Outcome:
        outcome = await self._as_committed(arrival.name, identical.entry, identical.txn)
        reasons = dict(outcome.rejections)
        rejections = tuple(
            (ref, reasons.get(ref, REFUSED_BEFORE)) for ref in _unwritten(arrival, identical)
        )
        return replace(outcome, rejections=rejections)

    async def _read(self, arrival: Arrival) -> Register:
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

    async def _reports(self, arrival: Arrival) -> Reports:
        replica = await self._replicas.get(arrival.name.key)
        query = PushQuery(replica.repository, arrival.key, arrival.client)
        others = await asyncio.gather(*(self._report_of(peer, query) for peer in replica.peers))
        return [replica.report(query), *others]

    async def _report_of(self, peer: NodeId, query: PushQuery) -> PushReport | None:
        if peer not in self._peers.silent:
            limit_s = self._config.timing.limit_s
            with suppress(TransportError):
                async with self._peers.while_alive(peer, QUERY_TIMEOUT_S, limit_s):
                    return await self._peers.request(peer, query, timeout_s=limit_s)
        return None


def _under_this_name(client: str, listing: Listing) -> str:
    """Returns the key for the advertisements to this client since the latest change of name."""
    version = listing.last.version if listing.last else 0
    return f"{client} {version}"


def _value(register: Register, ref: str) -> Oid:
    found = register.refs.get(RefName(ref))
    return found.oid if found else ZERO_OID


def _has_new_value(arrival: Arrival, register: Register) -> bool:
    return any(_value(register, command.ref) == command.new for command in arrival.commands)


def _unwritten(arrival: Arrival, identical: IdenticalPushes) -> list[RefName]:
    return [
        RefName(command.ref) for command in arrival.commands if command.ref not in identical.written
    ]


def _is_in_effect(arrival: Arrival, identical: IdenticalPushes, register: Register) -> bool:
    """Whether the refs that identical pushes wrote have the pushed values (D2). The register cannot
    show that if the other end of an outpost may have moved them."""
    if has_other_end(arrival.name) or not register.exists:
        return False
    return all(_value(register, ref) == update.new for ref, update in identical.written.items())


def _contradicts(identical: IdenticalPushes, failure: Failure) -> bool:
    """Whether an identical push has written a ref that this copy has not."""
    if isinstance(failure, Outcome) and failure.kind is OutcomeKind.COMMITTED:
        return any(ref in identical.written for ref, _ in failure.rejections)
    return True


def _is_transient(failure: Failure) -> bool:
    """Whether the failure belongs to one node or moment, so that another copy need not meet it."""
    if isinstance(failure, Outcome):
        return failure.kind is OutcomeKind.ABORTED
    if isinstance(failure, AccessRefused):
        return failure.decision.answer is Ruling.UNKNOWN
    return isinstance(failure, Busy | StorageError | ReadUnavailable | PreReceiveFailed)


def _is_premature(arrival: Arrival, failure: Failure, register: Register) -> bool:
    """Whether a coordinator has rejected the push for a change that is not committed, and may be an
    earlier copy (C1)."""
    if not isinstance(failure, Outcome) or failure.kind is not OutcomeKind.REJECTED:
        return False
    if not (failure.voters and failure.rejections):
        return False

    draft = Draft(register.refs, register.head)
    updates, _ = select(arrival.commands, client=True)
    for update in sorted(updates, key=lambda update: not update.deletes):
        if draft.refuses(update):
            return False
        draft.apply(update)
    return bool(updates)


def _doubt(arrival: Arrival, failure: Failure, reports: Reports, register: Register) -> str:
    """Says where a copy may be that neither history nor the reports show. Returns an empty string
    if the failure stands.

    A copy on a silent voter must pass the same rules and have the right old values, so a refusal
    for either stands. The other end of an outpost has the same rules too, but its own refs."""
    name = arrival.name
    if _is_transient(failure) and not all(reports):
        return "an earlier copy may take effect"
    if has_other_end(name) and (_is_transient(failure) or _has_moved(arrival, failure, register)):
        return "an earlier copy may have reached the other end of the outpost"
    was_advertised_elsewhere = all(report and not report.advertised for report in reports)
    if was_advertised_elsewhere and name.key != requested_name(name).key:
        return "an earlier copy may have reached the previous holder of the name"
    return ""


def _has_moved(arrival: Arrival, failure: Failure, register: Register) -> bool:
    """Whether a ref that this copy has not written differs from the value that the client saw."""
    commands = arrival.commands
    if isinstance(failure, Outcome) and failure.kind is OutcomeKind.COMMITTED:
        refused = dict(failure.rejections)
        commands = [command for command in commands if command.ref in refused]
    if not register.exists:
        return True
    return any(_value(register, command.ref) != command.old for command in commands)


def _facts(identical: IdenticalPushes, register: Register) -> str:
    """Says which version had the identical push, and where its first changed ref is now."""
    committed = f"an identical push was committed as version {identical.version}"
    if not register.exists:
        return f"{committed}, and the repository was deleted"
    for ref, update in identical.written.items():
        value = _value(register, ref)
        if value != update.new:
            state = "does not exist" if value == ZERO_OID else f"is at {value[:10]}"
            return f"{committed}, and {ref} {state} now"
    return committed


def _unknown(known: str, failure: Failure | None = None) -> Outcome:
    """Builds an unknown outcome.
    It keeps this copy's transaction, which the log and the trace name."""
    txn = failure.txn if isinstance(failure, Outcome) else TxnId("")
    may_succeed_later = failure is None or _is_transient(failure)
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
