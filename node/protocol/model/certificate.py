"""Statements that nodes sign, and the commit certificate made of them (node/protocol/RULES.md,
"Signatures").

A certificate consists of a quorum of yes-change signatures at one ballot, plus the ballot owner's
signed ``decision`` on the same tuple. Votes alone prove only that those nodes stored the change:
even an aborted change can have a full set of votes. This module builds statements and checks
certificates; ``ports.Signer`` signs and verifies.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from node.protocol.model.ids import Ballot, Digest, NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet


class StatementKind(Enum):
    """What a node vouches for."""

    YES_CHANGE = "yes-change"
    """The node has durably accepted the change that leads to this position."""
    YES_NONE = "yes-none"
    """The node has durably accepted "no change" on this base."""
    DECISION = "decision"
    """The node owns the ballot, and has counted a quorum of yes-change votes for it."""


@dataclass(frozen=True, slots=True)
class Statement:
    """One signed statement.
    ``position`` is the position after the change, or the base for "no change"."""

    kind: StatementKind
    repository: RepoId
    voters: Digest
    quorum: int
    position: Position
    ballot: Ballot
    incarnation: int

    def encode(self) -> bytes:
        """The bytes that are signed: one field per line. No field can contain a newline."""
        fields = (
            "gitquorum-statement-v1",
            self.kind.value,
            self.repository,
            self.voters,
            str(self.quorum),
            str(self.position.version),
            self.position.digest,
            str(self.ballot),
            str(self.incarnation),
        )
        return "\n".join(fields).encode()


@dataclass(frozen=True, slots=True)
class SignedVote:
    """A voter's yes-change signature.
    The other fields of the signed statement come from the certificate."""

    node: NodeId
    incarnation: int
    signature: bytes


@dataclass(frozen=True, slots=True)
class Certificate:
    """Proof that a change is committed.
    It can be checked offline with the nodes' public keys, retired ones included."""

    repository: RepoId
    voters: Digest
    quorum: int
    position: Position
    ballot: Ballot
    votes: tuple[SignedVote, ...]
    decision: SignedVote

    def statement(self, kind: StatementKind, incarnation: int) -> Statement:
        return Statement(
            kind=kind,
            repository=self.repository,
            voters=self.voters,
            quorum=self.quorum,
            position=self.position,
            ballot=self.ballot,
            incarnation=incarnation,
        )

    def flaw(self, voters: VoterSet, verify: Callable[[NodeId, bytes, bytes], bool]) -> str | None:
        """Why this certificate is invalid, or ``None`` if it is valid.
        ``verify`` gets (node, message, signature)."""
        if self.voters != voters.digest:
            return "it names another voter set"
        if not voters.majority <= self.quorum <= len(voters.nodes):
            return f"a quorum of {self.quorum} is not a majority"
        if self.decision.node != self.ballot.node:
            return "its decision is not signed by the ballot's owner"
        signers = {vote.node for vote in self.votes}
        if len(signers) != len(self.votes) or not signers <= set(voters.nodes):
            return "it counts a vote twice, or the vote of a non-voter"
        if len(signers) < self.quorum:
            return f"it has {len(signers)} votes, but the quorum is {self.quorum}"
        signed = [(StatementKind.YES_CHANGE, vote) for vote in self.votes] + [
            (StatementKind.DECISION, self.decision)
        ]
        for kind, vote in signed:
            if not verify(
                vote.node, self.statement(kind, vote.incarnation).encode(), vote.signature
            ):
                return f"the {kind.value} signature of {vote.node} is wrong"
        return None
