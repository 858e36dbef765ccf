"""Where the time of a transaction goes: its phases on this node, and each voter's part of one ballot.

Every figure is a duration on one clock, so clocks need not agree. They are told to people; the protocol never reads them.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from node.ports.journal import TransactionRecord
from node.protocol.ids import NodeId
from node.protocol.messages import Refused, Vote, VoteKind
from node.protocol.outcome import VoterReport

PHASES = ("judge", "stage", "queue", "prepare", "decide", "answer", "abort")
"""In their order. ``docs/troubleshooting.md`` says what each one is."""

_WORDS = {VoteKind.YES: "yes", VoteKind.NO: "refused"}


class Stopwatch:
    """The phases of one request. It is always in exactly one, so they add up to its whole time."""

    __slots__ = ("phase", "phases_ms", "since")

    def __init__(self, phase: str, now: float) -> None:
        self.phase = phase
        self.since = now
        self.phases_ms: dict[str, float] = {}
        """Of the phases that have ended. A phase that comes again, in a later try, is added up."""

    def enter(self, phase: str, now: float) -> None:
        """The current phase ends, and ``phase`` begins."""
        self.phases_ms[self.phase] = round(self.phases_ms.get(self.phase, 0.0) + (now - self.since) * 1000, 3)
        self.phase, self.since = phase, now


@dataclass(slots=True)
class BallotTimes:
    """One change that this node has proposed, and when each voter answered."""

    watches: list[Stopwatch]
    """Of the requests in it."""
    asked_at: float
    """When this node was asked; once it has accepted the change, when its peers were first asked."""
    open: bool = True
    """Whether votes still count: the change is neither decided nor given up."""
    heard: dict[NodeId, VoterReport] = field(default_factory=dict)
    incomplete: list[TransactionRecord] = field(default_factory=list)
    """Records that ended as committed while a live voter had not answered. Its vote is added when it comes."""

    def accepted(self, me: NodeId, disk_s: float, now: float) -> None:
        """This node has written the change, and sends it now."""
        held_ms = round((now - self.asked_at) * 1000, 3)
        self.heard[me] = VoterReport(me, "yes", "", held_ms, held_ms, round(disk_s * 1000, 3))
        self.asked_at = now

    def hear(self, peer: NodeId, reply: Vote | Refused, now: float) -> VoterReport | None:
        """A peer's part. ``None`` if it has answered before: a prepare that is sent again is answered again."""
        if peer in self.heard:
            return None
        after_ms = round((now - self.asked_at) * 1000, 3)
        if isinstance(reply, Vote):
            word, held_ms, disk_ms = _WORDS.get(reply.kind, "undecided"), reply.held_ms, reply.disk_ms
        else:
            word, held_ms, disk_ms = "refused", None, None
        report = self.heard[peer] = VoterReport(peer, word, reply.reason, after_ms, held_ms, disk_ms, not self.open)
        return report

    def close(self, phase: str, now: float) -> None:
        """The counting is over, and ``phase`` begins for its requests."""
        if self.open:
            self.open = False
            for watch in self.watches:
                watch.enter(phase, now)


def with_times(counted: Iterable[VoterReport], heard: Mapping[NodeId, VoterReport]) -> tuple[VoterReport, ...]:
    """The coordinator's reports, each with the times of its vote. The coordinator ignores a vote that comes too late, but
    people want to know of it."""
    reports = []
    for report in counted:
        timed = heard.get(report.node)
        if timed is None:
            reports.append(report)
        elif report.vote == "no answer" or (report.vote, report.reason) == (timed.vote, timed.reason):
            reports.append(timed)
        else:
            reports.append(replace(timed, vote=report.vote, reason=report.reason))
    return tuple(reports)
