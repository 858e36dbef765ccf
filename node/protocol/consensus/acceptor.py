"""The acceptor record, and the only functions that may change it.

Each function takes the current record and returns the new one, or the reason for a refusal. The
journal runs them *inside* the transaction that writes the result. So every write re-reads the
record and checks its conditions again (node/protocol/RULES.md, "Voters"), whatever happened while a
prepare waited for objects.

This module knows nothing of requests, answers or votes. See ``voter.py`` and ``coordinator.py``.
"""

from dataclasses import dataclass
from enum import Enum

from node.protocol.model.change import Change
from node.protocol.model.ids import NO_BALLOT, ORIGIN, Ballot, Position, RepoId
from node.protocol.model.register import Register


@dataclass(frozen=True, slots=True)
class Accepted:
    """The last value that this voter accepted.
    ``change`` is ``None`` for "no change at this base" (V4)."""

    ballot: Ballot
    base: Position
    change: Change | None

    def __post_init__(self) -> None:
        if self.change is not None and self.change.base != self.base:
            raise ValueError("the base of an accepted change must equal the base of its record")


@dataclass(frozen=True, slots=True)
class AcceptorRecord:
    """The durable voting state of one repository.

    Invariants: ``accepted.base.version <= committed.version`` and ``accepted.ballot <= promised``.
    Also, ``promised``, the accepted ballot and ``committed`` never decrease. An accepted ballot is
    never erased, only replaced by a higher one (V5).
    """

    promised: Ballot = NO_BALLOT
    accepted: Accepted | None = None
    committed: Position = ORIGIN

    def __post_init__(self) -> None:
        if self.accepted is not None:
            if self.accepted.base.version > self.committed.version:
                raise ValueError(
                    "invariant violated: the accepted base is ahead of the committed version"
                )
            if self.accepted.ballot > self.promised:
                raise ValueError(
                    "invariant violated: the accepted ballot is higher than the promised ballot"
                )

    @property
    def accepted_ballot(self) -> Ballot:
        return self.accepted.ballot if self.accepted else NO_BALLOT

    @property
    def in_doubt(self) -> Change | None:
        """The change accepted by this node whose outcome is still unknown, if any."""
        if self.accepted is None or self.accepted.base != self.committed:
            return None
        return self.accepted.change

    @property
    def unsettled(self) -> Accepted | None:
        """The accepted record, unless a later committed version has settled it (P5)."""
        if self.accepted is None or self.accepted.base.version < self.committed.version:
            return None
        return self.accepted

    def at(self, committed: Position) -> AcceptorRecord:
        """Returns a copy of this record with a new committed position.
        The commit may not be in the journal yet (J1)."""
        return AcceptorRecord(self.promised, self.accepted, committed)

    def updated(self, written: AcceptorRecord) -> AcceptorRecord:
        """Returns this record merged with ``written``, the result of a journal write. The merge
        never moves backwards, because results may arrive out of order, and the node may know of a
        commit that is not in the journal yet (J1)."""
        if written.promised < self.promised:
            return self
        if written.committed.version < self.committed.version:
            return written.at(self.committed)
        return written


class WriteVerdict(Enum):
    """The result of a conditional write."""

    DONE = "done"
    """The record changed, durably."""
    REPEATED = "repeated"
    """The record already had this value.
    Nothing was written, and the same answer may be sent again."""
    REFUSED = "refused"
    """The write was refused because a higher ballot was promised, or because the disk failed. After
    a disk failure, the returned record shows no higher promise, and the stored record is unknown
    until the node restarts."""
    MOVED = "moved"
    """The base is not the committed position, so the caller must check the request again."""
    DIVERGENT = "divergent"
    """A ballot has two values, or a version has two digests.
    The node raises an alarm and stops voting on the repository."""


@dataclass(frozen=True, slots=True)
class PromiseOp:
    """Raises ``promised`` to ``ballot`` (V1)."""

    repository: RepoId
    ballot: Ballot

    def on(self, record: AcceptorRecord) -> tuple[AcceptorRecord, WriteVerdict]:
        if self.ballot > record.promised:
            return AcceptorRecord(self.ballot, record.accepted, record.committed), WriteVerdict.DONE
        if self.ballot == record.promised:
            return record, WriteVerdict.REPEATED
        return record, WriteVerdict.REFUSED


@dataclass(frozen=True, slots=True)
class AcceptOp:
    """Accepts ``change``, or "no change", at ``ballot`` (V2, V4)."""

    repository: RepoId
    ballot: Ballot
    base: Position
    change: Change | None

    def on(self, record: AcceptorRecord) -> tuple[AcceptorRecord, WriteVerdict]:
        held = record.accepted
        if held is not None and held.ballot == self.ballot:
            same = held.base == self.base and held.change == self.change
            return record, WriteVerdict.REPEATED if same else WriteVerdict.DIVERGENT
        if self.ballot < record.promised or self.ballot < record.accepted_ballot:
            return record, WriteVerdict.REFUSED
        if self.base != record.committed:
            divergent = self.base.version == record.committed.version
            return record, WriteVerdict.DIVERGENT if divergent else WriteVerdict.MOVED
        accepted = Accepted(self.ballot, self.base, self.change)
        return AcceptorRecord(self.ballot, accepted, record.committed), WriteVerdict.DONE


@dataclass(frozen=True, slots=True)
class CommitOp:
    """Commits the decided ``change`` as the next version (C4, V3, R2).
    Leaves ``promised`` and ``accepted`` unchanged."""

    repository: RepoId
    change: Change

    def on(self, record: AcceptorRecord) -> tuple[AcceptorRecord, WriteVerdict]:
        position = self.change.position
        if position.version <= record.committed.version:
            known = position.version < record.committed.version or position == record.committed
            return record, WriteVerdict.REPEATED if known else WriteVerdict.DIVERGENT
        if self.change.base != record.committed:
            divergent = self.change.base.version == record.committed.version
            return record, WriteVerdict.DIVERGENT if divergent else WriteVerdict.MOVED
        return AcceptorRecord(record.promised, record.accepted, position), WriteVerdict.DONE


@dataclass(frozen=True, slots=True)
class SnapshotOp:
    """Skips ahead to the decided ``change``, whose result is ``register`` (K9).
    Keeps ``promised`` and ``accepted``."""

    repository: RepoId
    change: Change
    register: Register

    def on(self, record: AcceptorRecord) -> tuple[AcceptorRecord, WriteVerdict]:
        if self.change.base.version <= record.committed.version:  # the snapshot skips no version
            return CommitOp(self.repository, self.change).on(record)
        return record.at(self.change.position), WriteVerdict.DONE


@dataclass(frozen=True, slots=True)
class RejoinOp:
    """After history is restored, adopts the record that a majority reported (R4).
    Lowers no ballot, and sends no vote."""

    repository: RepoId
    promised: Ballot
    accepted: Accepted | None
    """The record with the highest ballot."""

    def on(self, record: AcceptorRecord) -> tuple[AcceptorRecord, WriteVerdict]:
        accepted = record.accepted
        if self.accepted is not None and self.accepted.ballot >= record.accepted_ballot:
            same_ballot = accepted is not None and self.accepted.ballot == accepted.ballot
            if same_ballot and self.accepted != accepted:
                return record, WriteVerdict.DIVERGENT
            base = self.accepted.base
            if base.version > record.committed.version:
                return record, WriteVerdict.MOVED
            if base.version == record.committed.version and base != record.committed:
                return record, WriteVerdict.DIVERGENT
            accepted = self.accepted

        promised = max(record.promised, self.promised, accepted.ballot if accepted else NO_BALLOT)
        after = AcceptorRecord(promised, accepted, record.committed)
        return after, WriteVerdict.REPEATED if after == record else WriteVerdict.DONE


Op = PromiseOp | AcceptOp | CommitOp | SnapshotOp | RejoinOp
