"""The outcome that a client gets. Outcomes are values, not errors.
``unknown`` is never reported as "failed"."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import Enum

from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change
from node.protocol.model.ids import NodeId, Position, RefName, RepoId, TxnId
from node.protocol.model.reasons import Reason, Sentence, from_code
from node.protocol.unset import UNSET, Unset


class OutcomeKind(Enum):
    """How a request ended: with one of a vote's three outcomes, or rejected before any vote."""

    COMMITTED = "committed"
    """The change is on a quorum of disks, and will not be lost."""
    ABORTED = "aborted"
    """The change will certainly never appear, so a retry is safe."""
    UNKNOWN = "unknown"
    """The change may or may not appear, and is being settled.
    Look up the transaction to learn the result."""
    REJECTED = "rejected"
    """The request was refused before any vote, because of a stale old value, an invalid name or a
    conflict."""


@dataclass(frozen=True, slots=True)
class VoterReport:
    """One voter's response to a transaction, for display: ``yes``, ``no``, ``no answer``,
    ``lagging`` …, and the reason."""

    node: NodeId
    vote: str
    reason: str = ""
    after_ms: float | None = None
    """The time from the first request to the voter's reply.
    The runtime adds the times (``replica/transactions/times.py``)."""
    held_ms: float | None = None
    """The part of ``after_ms`` that the request spent at the voter.
    The rest was spent in transit."""
    disk_ms: float | None = None
    """The part of ``held_ms`` that the voter spent waiting for its journal."""
    after_decision: bool = False
    """Whether the reply arrived after the change was decided or abandoned."""

    def __str__(self) -> str:
        return f"{self.node} {self.vote}" + (f": {self.reason}" if self.reason else "")


@dataclass(frozen=True, slots=True)
class Shortfall:
    """The facts of a missed quorum.
    The client's node words them again, because it knows why its peers are suspected."""

    reached: int
    quorum: int
    unreachable: tuple[NodeId, ...]
    missing: tuple[VoterReport, ...] | None = None
    """The voters that did not vote yes, or ``None`` if nothing was sent."""

    def sentence(self, causes: Mapping[NodeId, str]) -> Sentence:
        """``causes`` may say why a voter is unreachable."""
        notes = {node: f" ({causes[node]})" for node in self.unreachable if node in causes}
        count = f"{self.reached}/{self.quorum}"
        if self.missing is None:
            gone = ", ".join(
                f"{node} unreachable{notes.get(node, '')}" for node in self.unreachable
            )
            text = f"quorum not reachable ({count}): {gone}; nothing was sent"
        else:
            said = ", ".join(f"{report}{notes.get(report.node, '')}" for report in self.missing)
            text = f"quorum not reached ({count}): {said or 'nobody refused'}"
        return Reason.NO_QUORUM.worded(text)


DELEGATED = 10**15
"""A flag that marks a delegated request, which may commit at any later version (C12). The request's
base is the sender's version plus this flag. The flag is part of the number, so a client cannot drop
it without changing the base. The sum is exact in JSON, and fits the 16-digit limit of
``tx show``."""


@dataclass(frozen=True, slots=True)
class Base:
    """The repository version on which a transaction was proposed. The next committed change
    determines the outcome (C6). That rule does not apply if the ``DELEGATED`` flag was added to the
    version."""

    repository: RepoId
    version: int


@dataclass(frozen=True, slots=True)
class Outcome:
    """The outcome of one request."""

    kind: OutcomeKind
    txn: TxnId
    """The transaction's ID. It differs from the submitted ID if the request was retried (C6)."""
    quorum: int = 0
    voters: int = 0
    votes: tuple[VoterReport, ...] = ()
    position: Position | None = None
    """The position after the change. It is set only if the change was committed."""
    change: Change | None = None
    certificate: Certificate | None = None
    reason: str = ""
    """A short lower-case explanation, for example
    ``quorum not reached (1/2): node-2 no answer``."""
    rejections: tuple[tuple[RefName, str], ...] = ()
    """Why each refused ref was refused.
    A committed outcome may also have rejections, if the push was not atomic."""
    sent: bool = True
    """Whether anything was sent to a voter.
    If false for an aborted request, the request was refused immediately (C8)."""
    base: Base | None = None
    """The base of ``txn``, if the outcome is unknown.
    The runtime adds it (``replica/waiting_clients.py``)."""
    reason_code: str | Unset = UNSET
    """The code of ``reason``. It is set if that is a ``Sentence``, and stays if plain text replaces
    it."""
    ref_codes: tuple[tuple[RefName, str], ...] | Unset = UNSET
    """The codes of those ``rejections`` that have one, set in the same way."""
    shortfall: Shortfall | Unset = UNSET
    """The facts in ``reason``, if a coordinator has missed its quorum."""

    def __post_init__(self) -> None:
        if isinstance(self.reason, Sentence):
            object.__setattr__(self, "reason_code", self.reason.reason.value)
            object.__setattr__(self, "reason", str(self.reason))
        codes = {
            ref: text.reason.value for ref, text in self.rejections if isinstance(text, Sentence)
        }
        if codes:
            all_codes = dict(self.ref_codes or ()) | codes
            plain_rejections = tuple((ref, str(text)) for ref, text in self.rejections)
            object.__setattr__(self, "ref_codes", tuple(all_codes.items()))
            object.__setattr__(self, "rejections", plain_rejections)

    def with_reason(self, reason: str | Shortfall, kind: OutcomeKind | None = None) -> Outcome:
        """Returns the outcome with a different reason, to which the present code does not apply."""
        kind = kind or self.kind
        if isinstance(reason, Shortfall):
            return replace(self, kind=kind, reason=reason.sentence({}), shortfall=reason)
        return replace(self, kind=kind, reason=reason, reason_code=UNSET, shortfall=UNSET)

    def with_causes(self, causes: Mapping[NodeId, str]) -> Outcome:
        """Adds to the reason why each unreachable voter is suspected."""
        if isinstance(self.shortfall, Shortfall):
            return replace(self, reason=self.shortfall.sentence(causes))
        return self

    @property
    def committed_on(self) -> list[NodeId]:
        """The voters known to hold the change durably. If another node has finished the change,
        this one has not seen all votes, so the certificate's signers count too."""
        voted = {report.node for report in self.votes if report.vote == "yes"}
        signed = {vote.node for vote in self.certificate.votes} if self.certificate else set()
        return sorted(voted | signed)

    @property
    def confirmed(self) -> int:
        """The number of voters that hold the change durably. A commit always takes a majority,
        even if this node cannot name it for lack of a certificate."""
        known = len(self.committed_on)
        is_committed = self.kind is OutcomeKind.COMMITTED and self.voters
        return max(known, self.voters // 2 + 1) if is_committed else known

    @property
    def code(self) -> Reason | None:
        """The reason, if it is one that programs act on."""
        return from_code(self.reason_code)

    def code_of(self, ref: str) -> Reason | None:
        """Like ``code``, for a refused ref.
        A ref without a rejection of its own shares the reason of the request."""
        if any(refused == ref for refused, _ in self.rejections):
            codes = (code for refused, code in self.ref_codes or () if refused == ref)
            return from_code(next(codes, None))
        return self.code

    @property
    def moved(self) -> bool:
        """Whether the request was aborted because this node is not a voter.
        The request may then be forwarded to a voter."""
        return not self.sent and self.code in (Reason.NO_VOTER, Reason.SUPERSEDED)

    @property
    def unanswered(self) -> bool:
        """Whether the request was certainly aborted for lack of answers or time, and no voter
        voted no. It may then succeed once a majority answers (C8)."""
        return (
            self.kind is OutcomeKind.ABORTED
            and self.code in (Reason.NO_QUORUM, Reason.WAITED_TOO_LONG)
            and not any(vote.vote == "refused" for vote in self.votes)
        )

    @property
    def settled(self) -> bool:
        return self.kind is not OutcomeKind.UNKNOWN
