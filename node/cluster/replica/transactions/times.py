"""Transaction timings: the phases on this node, and each voter's response time for one ballot.

Every figure is a duration on one clock, so clocks need not agree. The figures are for display; the
protocol never reads them.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.outcome import VoterReport
from node.protocol.messages import Refused, Vote, VoteKind
from node.protocol.model.ids import NodeId

PHASES = ("judge", "stage", "queue", "prepare", "decide", "answer", "abort")
"""The phases of a transaction, in order. ``docs/run/troubleshooting.md`` explains each one."""

_WORDS = {VoteKind.YES: "yes", VoteKind.NO: "refused"}


class Stopwatch:
    """Times the phases of one request.
    The request is always in exactly one phase, so the phases add up to its total time."""

    __slots__ = ("phase", "phases_ms", "since")

    def __init__(self, phase: str, now: float) -> None:
        self.phase = phase
        self.since = now
        self.phases_ms: dict[str, float] = {}
        """The durations of the phases that have ended.
        If a retry repeats a phase, the durations are added."""

    def enter(self, phase: str, now: float) -> None:
        """End the current phase, and begin ``phase``."""
        total_ms = self.phases_ms.get(self.phase, 0.0) + (now - self.since) * 1000
        self.phases_ms[self.phase] = round(total_ms, 3)
        self.phase = phase
        self.since = now


@dataclass(slots=True)
class BallotTimes:
    """The vote timings for one change that this node has proposed."""

    watches: list[Stopwatch]
    """The stopwatches of the change's requests."""
    asked_at: float
    """When the prepare was first sent to the peers.
    Until then, this field is the start time of the local write."""
    open: bool = True
    """Whether votes still count, because the change has been neither decided nor abandoned."""
    heard: dict[NodeId, VoterReport] = field(default_factory=dict)
    incomplete: list[TransactionRecord] = field(default_factory=list)
    """Records of committed transactions that still lack a live voter's vote.
    The vote is added when it arrives."""

    def accepted(self, me: NodeId, disk_s: float, now: float, *, sent: bool) -> None:
        """Record that this node has written the change.
        Unless it was ``sent`` meanwhile, it is sent next."""
        held_ms = round((now - self.asked_at) * 1000, 3)
        self.heard[me] = VoterReport(me, "yes", "", held_ms, held_ms, round(disk_s * 1000, 3))
        if not sent:
            self.asked_at = now

    def record_reply(self, peer: NodeId, reply: Vote | Refused, now: float) -> VoterReport | None:
        """Record and return a peer's report.
        Return ``None`` for a duplicate reply, which happens when a prepare is resent."""
        if peer in self.heard:
            return None
        after_ms = round((now - self.asked_at) * 1000, 3)
        if isinstance(reply, Vote):
            word = _WORDS.get(reply.kind, "undecided")
            held_ms = reply.held_ms
            disk_ms = reply.disk_ms
        else:
            word = "refused"
            held_ms = None
            disk_ms = None
        report = VoterReport(
            node=peer,
            vote=word,
            reason=reply.reason,
            after_ms=after_ms,
            held_ms=held_ms,
            disk_ms=disk_ms,
            after_decision=not self.open,
        )
        self.heard[peer] = report
        return report

    def close(self, phase: str, now: float) -> None:
        """Stop counting votes, and switch the stopwatch of each request to ``phase``."""
        if self.open:
            self.open = False
            for watch in self.watches:
                watch.enter(phase, now)


def with_times(
    counted: Iterable[VoterReport], heard: Mapping[NodeId, VoterReport]
) -> tuple[VoterReport, ...]:
    """Add vote timings to the coordinator's reports.
    The coordinator ignores late votes, but users want to see them too."""
    reports = []
    for report in counted:
        timed = heard.get(report.node)
        if timed is None:
            reports.append(report)
            continue
        agrees = report.vote == timed.vote and report.reason == timed.reason
        if agrees or report.vote == "no answer":
            reports.append(timed)
        else:
            reports.append(replace(timed, vote=report.vote, reason=report.reason))
    return tuple(reports)
