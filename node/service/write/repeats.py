"""Keeps the answer to a push true although git may have sent that push twice (D1–D5).

If a reused connection dies before the answer, curl sends git's POST again, perhaps to another node.
git adds nothing that identifies a push, so no node can tell such a repeat from a deliberate push
with the same bytes. This module does not try. It gives only answers that are true in both cases:

    success   this copy has written the ref, or a majority has just confirmed that the ref has the
              pushed value
    refusal   no identical push has written the ref, and none is pending
    unknown   anything else, together with what is known

Identical pushes share an idempotency key. ``repeat_search.py`` decides whether a copy may be
written, and this module examines the answer of a copy that has failed. A copy that is still in
transit when git ends cannot be found. It meets the same checks when it arrives.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView, Environment
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import (
    NodeError,
)
from node.common.ports.journal import Journal
from node.common.timeouts import timeout_without_progress
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import digest_of
from node.protocol.model.refs import Draft
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.records.catalog.repositories import has_other_end, requested_name
from node.service.read.reads import Reads
from node.service.write.command import PUSH_KEY_PREFIX, Arrival, Command, CopySearch, select
from node.service.write.identical_pushes import IdenticalPushes, find_identical
from node.service.write.push_copies import (
    AT_OTHER_END,
    AsCommitted,
    Failure,
    PushCopies,
    Reports,
    facts,
    is_in_effect,
    is_transient,
    unknown_outcome,
    unwritten,
    value_in,
)
from node.service.write.repeat_search import RepeatSearch, under_this_name

DIGEST_DIGITS = 24
PAUSE_S = 0.1
PAUSE_MAX_S = 1.0
"""The pause between two searches while an earlier copy may still commit.
It grows with the time waited."""
FAULTY_WAIT_S = 2.0
"""A node whose network is faulty searches only this long, because it may be unable to catch up."""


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
        self._copies = PushCopies(env, cluster, replicas, reads, as_committed)

    def advertised(self, register: Register, by: Credential) -> None:
        """Notes that the client is shown these refs for a push."""
        replica = self._replicas.peek(register.repository)
        if replica is None:
            return
        client = digest_of_client(by)
        version = register.position.version
        now = self._clock.now()
        replica.advertisements.note(client, version, now)
        listing = self._catalog.get(register.repository)
        if listing and (listing.last or listing.follows):
            client_under_name = under_this_name(client, listing)
            replica.advertisements.note(client_under_name, version, now)

    async def once(
        self, arrival: Arrival, push: Callable[[CopySearch], Awaitable[Outcome]]
    ) -> Outcome:
        """Calls ``push`` unless that could write a push twice, and returns an outcome that is true
        of all copies. Raises what ``push`` raises if no copy has written anything."""
        try:
            async with self.receiving(arrival) as replica:
                search = RepeatSearch(
                    self._clock, self._journal, self._catalog, self._copies, replica, arrival
                )
                await search.begin()
                outcome = search.outcome or await push(search)
        except NodeError as error:
            return await self.after_error(arrival, error)

        outcome = search.outcome or outcome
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
            register = await self._copies.read(arrival)
            identical = await find_identical(self._journal, register, arrival.key)
            if identical and await is_in_effect(arrival, identical, register):
                return await self._copies.success(arrival, identical)
        return None

    async def _instead_of(self, arrival: Arrival, failure: Failure) -> Outcome | None:
        """Returns the outcome to report instead of ``failure``, or ``None`` if the failure is true
        of every copy (D4)."""
        if is_transient(failure) and not arrival.from_git:
            return None
        try:
            async with timeout_without_progress(
                FAULTY_WAIT_S,
                self._config.timing.limit_s,
                lambda: not self._peers.network_is_faulty,
            ):
                reports, register, identical = await self._wait_for_copies(arrival, failure)
                if identical and _contradicts(identical, failure):
                    if await is_in_effect(arrival, identical, register):
                        return await self._copies.success(arrival, identical)
                    return unknown_outcome(facts(identical, register), failure)
            doubt = _doubt(arrival, failure, reports, register)
        except NodeError, TimeoutError:
            doubt = "an earlier copy may take effect"
        return unknown_outcome(doubt, failure) if doubt and arrival.from_git else None

    async def _wait_for_copies(
        self, arrival: Arrival, failure: Failure
    ) -> tuple[Reports, Register, IdenticalPushes | None]:
        """Waits until no pending copy can change the answer.
        Raises ``TimeoutError`` if a silent voter may hold such a copy."""
        began_at = pending_at = self._clock.now()
        while True:
            # Ask before reading, so that the read sees a copy that has ended in between.
            reports = await self._copies.reports(arrival)
            register = await self._copies.read(arrival)
            identical = await find_identical(self._journal, register, arrival.key)
            now = self._clock.now()

            has_effect = identical and await is_in_effect(arrival, identical, register)
            if identical and has_effect and not unwritten(arrival, identical):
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


def _contradicts(identical: IdenticalPushes, failure: Failure) -> bool:
    """Whether an identical push has written a ref that this copy has not."""
    if isinstance(failure, Outcome) and failure.kind is OutcomeKind.COMMITTED:
        return any(ref in identical.written for ref, _ in failure.rejections)
    return True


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
    if is_transient(failure) and not all(reports):
        return "an earlier copy may take effect"
    if has_other_end(name) and (is_transient(failure) or _has_moved(arrival, failure, register)):
        return AT_OTHER_END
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
    return any(value_in(register, command.ref) != command.old for command in commands)
