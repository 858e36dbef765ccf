"""One ballot's proposal and its tally, and the reports that clients get about it.

Votes for a ``Proposal`` count only until this node issues a higher ballot (C4). ``clients.py``
keeps the proposal longer, to report the votes.
"""

from dataclasses import dataclass, field
from enum import Enum

from node.protocol.consensus.batch import Pending
from node.protocol.consensus.outcome import Outcome, OutcomeKind, Shortfall, VoterReport
from node.protocol.consensus.reach import Reach
from node.protocol.messages import Vote
from node.protocol.model.certificate import Certificate, SignedVote
from node.protocol.model.change import Change
from node.protocol.model.ids import Ballot, NodeId, Position
from node.protocol.model.quorum import Verdict, VoterSet, tally
from node.protocol.recovery.incarnations import Incarnations, older


class ProposalKind(Enum):
    """What is proposed at a ballot, and why."""

    NEW = "new"
    """A change that this process first proposed in the current round.
    It may be aborted at its deadline (C5)."""
    FOUND = "found"
    """A change found by a claim. It is never aborted, and never replaced by "no change" (C3)."""
    NONE = "none"
    """A "no change" proposal, which aborts one of this node's changes or settles a change whose
    outcome is in doubt."""


@dataclass(slots=True)
class Proposal:
    """The proposal at ``ballot``, and its votes."""

    kind: ProposalKind
    ballot: Ballot
    base: Position
    change: Change | None
    quorum: int
    deadline_at: float
    resend_at: float
    position: Position
    yes: dict[NodeId, Vote | None] = field(default_factory=dict)
    """The voters that accepted durably.
    This node's own entry is ``None``, because its vote is signed with the decision."""
    noes: dict[NodeId, str] = field(default_factory=dict)
    others: dict[NodeId, str] = field(default_factory=dict)
    """Replies that are neither yes nor no: lagging, behind-coordinator or already-committed."""
    durable: bool = False
    """Whether this node has written its own acceptance. Nothing is decided before that (C4)."""
    voters: VoterSet | None = None
    """The voters that were asked.
    The set is stored here because clients may be answered after a handover has replaced it."""

    def verdict(self, reach: Reach) -> Verdict:
        """Tally the votes. An abort needs votes from a blocking set, not from the configured quorum
        (RULES.md, Terms)."""
        return tally(reach.voters, self.needed(reach), self.yes, self.noes, reach.suspected)

    def needed(self, reach: Reach) -> int:
        return reach.voters.blocking if self.kind is ProposalKind.NONE else self.quorum

    def drop_older(self, me: NodeId, incarnation: int, table: Incarnations) -> None:
        """Drop the yes votes, including this node's own, from incarnations older than those in
        ``table`` (R4)."""
        answered = {node: vote.incarnation if vote else 0 for node, vote in self.yes.items()}
        if me in answered:
            answered[me] = incarnation
        for node in older(answered.items(), table):
            del self.yes[node]

    def signed_votes(self, me: NodeId) -> tuple[SignedVote, ...]:
        return tuple(
            SignedVote(node, vote.incarnation, vote.signature)
            for node, vote in self.yes.items()
            if vote is not None and node != me
        )

    def reports(self, reach: Reach) -> tuple[VoterReport, ...]:
        """Return each voter's response, for display."""
        voters = self.voters or reach.voters
        return tuple(self._report(node, reach.suspected) for node in voters.nodes)

    def _report(self, node: NodeId, suspected: frozenset[NodeId]) -> VoterReport:
        if node in self.yes:
            return VoterReport(node, "yes")
        if node in self.noes:
            return VoterReport(node, "refused", self.noes[node])
        if node in self.others:
            return VoterReport(node, "undecided", self.others[node])
        return VoterReport(node, "no answer", "unreachable" if node in suspected else "")

    def __repr__(self) -> str:
        return (
            f"<Proposal {self.kind.name} {self.ballot} {len(self.yes)} yes {len(self.noes)} no "
            f"of {self.quorum}>"
        )


def shortfall(proposal: Proposal, reach: Reach) -> Shortfall:
    """Describes a proposal that has missed its quorum."""
    missing = tuple(report for report in proposal.reports(reach) if report.vote != "yes")
    silent = (report.node for report in missing if report.vote == "no answer")
    unreachable = tuple(node for node in silent if node in reach.suspected)
    return Shortfall(len(proposal.yes), proposal.quorum, unreachable, missing)


def refusal(
    kind: OutcomeKind, pending: Pending, reason: str | Shortfall, voters: VoterSet, quorum: int
) -> Outcome:
    """The outcome of a request that was not part of any proposal: nothing was sent."""
    count = len(voters.nodes)
    refused = Outcome(kind, pending.txn, quorum, count, rejections=pending.rejections, sent=False)
    return refused.with_reason(reason)


def outcome(
    kind: OutcomeKind,
    pending: Pending,
    proposal: Proposal,
    reach: Reach,
    *,
    reason: str | Shortfall = "",
    certificate: Certificate | None = None,
) -> Outcome:
    """Builds the outcome for one of the requests in the proposed change."""
    committed = kind is OutcomeKind.COMMITTED
    change = proposal.change
    voters = proposal.voters or reach.voters
    result = Outcome(
        kind,
        pending.txn,
        quorum=proposal.quorum,
        voters=len(voters.nodes),
        votes=proposal.reports(reach),
        position=change.position if committed and change else None,
        change=change if committed else None,
        certificate=certificate,
        rejections=pending.rejections,
    )
    return result.with_reason(reason) if reason else result
