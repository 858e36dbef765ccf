"""Bugs that are planted in the protocol core to prove that the explorer can find them.

Each removes one rule of ``node/protocol/RULES.md`` for the duration of a ``with`` block.
``tests/simulation/planted`` has the whole catalogue. This file has only the bugs for which
``node/protocol/RULES.md`` gives a schedule. The explorer finds them within seconds.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from typing import Any
from unittest.mock import patch

from node.protocol.consensus.acceptor import (
    AcceptOp,
    AcceptorRecord,
    PromiseOp,
    SnapshotOp,
    WriteVerdict,
)
from node.protocol.consensus.clients import Clients
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.coordinator_states import State, Trigger
from node.protocol.consensus.proposal import Proposal, ProposalKind
from node.protocol.consensus.reach import Reach
from node.protocol.consensus.voter import Voter
from node.protocol.effects import Decide
from node.protocol.messages import VoteKind
from node.protocol.model import quorum
from node.protocol.model.quorum import Verdict, tally
from node.protocol.reads import barrier as reads
from node.protocol.reads.barrier import Barrier
from node.protocol.recovery import rejoin_repository
from node.protocol.recovery.rejoin import Rejoin, Restore
from tests.simulation.planted.search import named


@dataclass(frozen=True, slots=True)
class Plant:
    """A bug to plant. ``bound`` names the bound within which the search finds it."""

    name: str
    what: str
    bound: str
    planted: Callable[[], AbstractContextManager[Any]]


@contextmanager
def _finish_first() -> Iterator[None]:
    def examine(self: Coordinator, now: float) -> None:
        here = self.register.position
        if self._settling or self._clients.doubt:
            self._issue(ProposalKind.NONE, here, None, now + 2.0, now)
        else:
            self._move(Trigger.CLEAR)

    with patch.object(Coordinator, "_examine", examine):
        yield


@contextmanager
def _forget_on_abort() -> Iterator[None]:
    right = AcceptOp.on

    def on(self: AcceptOp, record: AcceptorRecord) -> tuple[AcceptorRecord, WriteVerdict]:
        after, verdict = right(self, record)
        if verdict is WriteVerdict.DONE and self.change is None:
            return replace(after, accepted=None), verdict
        return after, verdict

    with patch.object(AcceptOp, "on", on):
        yield


@contextmanager
def _quorum_minus_one() -> Iterator[None]:
    with patch.object(quorum, "majority", lambda voters: voters // 2):
        yield


@contextmanager
def _late_votes() -> Iterator[None]:
    right = Coordinator._on_vote

    def on_vote(self: Coordinator, sender: Any, vote: Any, known: Any, now: float) -> None:
        doubt = self._clients.doubt
        if (
            doubt is None
            or vote.ballot != doubt.proposal.ballot
            or self._proposal is doubt.proposal
        ):
            right(self, sender, vote, known, now)
            return
        if vote.kind is VoteKind.YES:
            first = doubt.proposal
            first.yes[sender] = vote
            if len(first.yes) >= first.quorum and self.state is State.ABORTING:
                self._proposal = first
                self.state = State.DECIDING
                self._out.append(
                    Decide(doubt.change, first.ballot, first.quorum, first.signed_votes(self.me))
                )

    with patch.object(Coordinator, "_on_vote", on_vote):
        yield


@contextmanager
def _found_is_aborted() -> Iterator[None]:
    right = Coordinator._issue

    def issue(self: Coordinator, kind: ProposalKind, *others: Any, **options: Any) -> Proposal:
        return right(
            self, ProposalKind.NEW if kind is ProposalKind.FOUND else kind, *others, **options
        )

    with patch.object(Coordinator, "_issue", issue):
        yield


@contextmanager
def _lower_ballot() -> Iterator[None]:
    right = AcceptOp.on

    def on(self: AcceptOp, record: AcceptorRecord) -> tuple[AcceptorRecord, WriteVerdict]:
        after, verdict = right(self, replace(record, promised=record.accepted_ballot))
        return replace(after, promised=max(record.promised, after.promised)), verdict

    def check_prepare(self: Voter, session: Any, message: Any) -> None:
        record = self.record
        self.record = replace(record, promised=record.accepted_ballot)
        try:
            original(self, session, message)
        finally:
            self.record = record

    original = Voter._check_prepare
    with patch.object(AcceptOp, "on", on), patch.object(Voter, "_check_prepare", check_prepare):
        yield


@contextmanager
def _abort_alone() -> Iterator[None]:
    def verdict(self: Proposal, reach: Reach) -> Verdict:
        needed = reach.voters.blocking - 1 if self.kind is ProposalKind.NONE else self.quorum
        return tally(reach.voters, needed, self.yes, self.noes, reach.suspected)

    with patch.object(Proposal, "verdict", verdict):
        yield


@contextmanager
def _vote_before_persist() -> Iterator[None]:
    right = Voter._check_prepare

    def check_prepare(self: Voter, session: Any, message: Any) -> None:
        count = len(self._out)
        right(self, session, message)
        writes = [
            effect
            for effect in self._out[count:]
            if isinstance(getattr(effect, "op", None), AcceptOp)
        ]
        if writes:
            self._vote(session, VoteKind.YES)
            self._out.remove(writes[0])
            self._out.append(writes[0])

    with patch.object(Voter, "_check_prepare", check_prepare):
        yield


@contextmanager
def _promise_lower() -> Iterator[None]:
    def on(self: PromiseOp, record: AcceptorRecord) -> tuple[AcceptorRecord, WriteVerdict]:
        return (
            record,
            WriteVerdict.REPEATED if self.ballot <= record.promised else WriteVerdict.DONE,
        )

    with patch.object(PromiseOp, "on", on):
        yield


@contextmanager
def _read_what_is_committed() -> Iterator[None]:
    def careless(answers: Any) -> Barrier:
        return Barrier(max(answer.committed.version for answer in answers), doubtful=False)

    with patch.object(reads, "barrier", careless):
        yield


@contextmanager
def _old_epoch_counted() -> Iterator[None]:
    """Removes two rules, because each one alone keeps three voters safe: a rejoining node always
    asks the coordinator."""
    right = Rejoin._gathered

    def gathered(self: Rejoin, repository: Any) -> Restore:
        return replace(right(self, repository), accepted=None)

    with (
        patch.object(Rejoin, "_gathered", gathered),
        patch.object(Coordinator, "_fresh", lambda *_: True),
        patch.object(Coordinator, "_record_incarnations", lambda *_: None),
    ):
        yield


@contextmanager
def _skipped_doubt_stays() -> Iterator[None]:
    with patch.object(Clients, "_skipped", lambda *_: []):
        yield


@contextmanager
def _snapshot_forgets() -> Iterator[None]:
    def on(self: SnapshotOp, record: AcceptorRecord) -> tuple[AcceptorRecord, WriteVerdict]:
        return AcceptorRecord(committed=self.change.position), WriteVerdict.DONE

    with patch.object(SnapshotOp, "on", on):
        yield


def _first_round_for_all() -> AbstractContextManager[Any]:
    right = Coordinator._on_submitted

    def on_submitted(self: Coordinator, event: Any, now: float) -> None:
        self._take_first_round()
        right(self, event, now)

    return patch.object(Coordinator, "_on_submitted", on_submitted)


def _any_sources() -> AbstractContextManager[Any]:
    return patch.object(
        rejoin_repository, "_missing", lambda me, voters, pages: "" if len(pages) > 1 else "too few"
    )


_TABLE = (
    Plant(
        "finish-first",
        "C3: a change that a claim found is not finished first",
        "push",
        _finish_first,
    ),
    Plant(
        "forget-on-abort",
        "V4, V5: an abort forgets the accepted change, and keeps no ballot",
        "push",
        _forget_on_abort,
    ),
    Plant("quorum-minus-one", "a quorum is one less than a majority", "push", _quorum_minus_one),
    Plant(
        "late-votes",
        "C4: votes for an attempt are counted after the next one was issued",
        "push",
        _late_votes,
    ),
    Plant(
        "found-is-aborted",
        "C3: a found change is aborted at the deadline",
        "takeover",
        _found_is_aborted,
    ),
    Plant("lower-ballot", "V2: a prepare below the promise is accepted", "push", _lower_ballot),
    Plant(
        "abort-alone",
        "C5: one vote less than a blocking set makes an abort certain",
        "push",
        _abort_alone,
    ),
    Plant(
        "vote-before-persist",
        "V2: the vote is sent before the fsync",
        "crash",
        _vote_before_persist,
    ),
    Plant("promise-not-kept", "V1: a promise is given and not written", "push", _promise_lower),
    Plant(
        "old-life-counted",
        "R4: a vote of a lost disk is counted, and was not taken over",
        "wipe",
        _old_epoch_counted,
    ),
    Plant(
        "careless-read",
        "R5: a read looks at committed versions only",
        "push",
        _read_what_is_committed,
    ),
    Plant(
        "skipped-doubt-stays",
        "K9: a later version settles a push that was skipped",
        "snapshot-apart",
        _skipped_doubt_stays,
    ),
    Plant(
        "snapshot-forgets",
        "K9: a snapshot begins a new record",
        "snapshot-apart",
        _snapshot_forgets,
    ),
    Plant(
        "not-ready",
        "P3: a handover does not wait for the new voters",
        "grow",
        named("new_voters_not_asked").planted,
    ),
    Plant(
        "read-once",
        "P4: a read does not ask the new voters",
        "handover",
        named("read_stops_at_the_handover").planted,
    ),
    Plant(
        "any-sources",
        "P14: a repository is restored from any two members",
        "lost-disk",
        _any_sources,
    ),
    Plant(
        "round-kept",
        "C12: the owner answers a lookup in its round",
        "lookup-owner",
        named("lookup_keeps_its_round").planted,
    ),
    Plant(
        "round-reused",
        "C2: a proposal precedes the own promise",
        "reclaim",
        named("proposal_before_own_promise").planted,
    ),
    Plant(
        "own-vote-early",
        "C4: the own vote counts before its fsync",
        "reclaim",
        named("own_vote_before_persist").planted,
    ),
    Plant(
        "sent-is-requeued",
        "C15: a change that was sent is requeued",
        "overtaken",
        named("sent_change_requeued").planted,
    ),
    Plant(
        "doubt-omitted",
        "V1: a promise omits a change in doubt",
        "push",
        named("promise_omits_a_doubt").planted,
    ),
    Plant(
        "key-forgotten",
        "D6: a restarted coordinator trusts an earlier search for a key",
        "key-restart",
        named("forgotten_keys_count_as_unused").planted,
    ),
    Plant(
        "push-key-ignored",
        "D6: the coordinator does not complete the search for a push from git",
        "key-snapshot",
        named("keys_of_pushes_ignored").planted,
    ),
    Plant(
        "lock-missed",
        "L11: the coordinator trusts the locks that the push's node knew",
        "lock",
        named("locks_checked_only_on_arrival").planted,
    ),
    Plant(
        "first-round-shared", "C17: every creation takes round 0", "listed", _first_round_for_all
    ),
)

PLANTS = {plant.name: plant for plant in _TABLE}
