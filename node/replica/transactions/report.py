"""Metrics and log lines for transactions and votes.
A transaction has the same ID in the logs of all nodes."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import structlog

from node.common.counts import Histogram
from node.common.logs import Throttle
from node.protocol.consensus.outcome import Outcome
from node.protocol.messages import Prepare, Refused, Vote, VoteKind
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.register import Register
from node.protocol.repack import size_of

_BEFORE_SUBMISSION = ("judge", "stage")

_VOTES = {
    VoteKind.YES: "yes",
    VoteKind.NO: "no",
    VoteKind.LAGGING: "late",
    VoteKind.BEHIND_COORDINATOR: "late",
    VoteKind.ALREADY_COMMITTED: "committed",
}

log = structlog.get_logger()


class Report:
    """Counts this node's transactions, votes and maintenance.
    With ``debug``, it also logs successes."""

    def __init__(self, *, debug: bool = False) -> None:
        self.outcomes: Counter[str] = Counter()
        self.seconds = Histogram()
        self.phase_seconds: defaultdict[str, Histogram] = defaultdict(Histogram)
        self.prepares_sent: Counter[str] = Counter()
        """The number of prepares sent to each peer."""
        self.delegations = 0
        self.votes: Counter[tuple[str, str]] = Counter()
        self.vote_seconds: defaultdict[str, Histogram] = defaultdict(Histogram)
        self.repacks = self.collections = self.packs_replaced = self.bytes_saved = (
            self.packs_deleted
        ) = 0
        """Totals since startup. They include changes that other nodes coordinated, except that
        ``packs_deleted`` is local."""
        self.history_bytes_saved = 0
        self._packing: list[str] = []
        self._debug = debug
        self._throttle = Throttle("voted")

    def ended(self, repository: str, outcome: Outcome, phases_ms: Mapping[str, float]) -> None:
        """Count the outcome that a client receives.
        A failure is logged separately, in the ``request`` line."""
        self.outcomes[outcome.kind.value] += 1
        submitted_ms = 0.0
        for phase, ms in phases_ms.items():
            self.phase_seconds[phase].add(ms / 1000)
            if phase not in _BEFORE_SUBMISSION:
                submitted_ms += ms
        self.seconds.add(submitted_ms / 1000)
        if self._debug:
            about = {"transaction": outcome.txn, "repository": repository, "reason": outcome.reason}
            log.debug(
                "transaction ended", outcome=outcome.kind.value, ms=round(submitted_ms), **about
            )

    def replaced(self, change: Change, before: Register) -> None:
        (request,) = change.requests
        replaced = [before.packs[name].pack for name in request.replaces if name in before.packs]
        self.repacks += change.kind is ChangeKind.PACK
        self.collections += change.kind is ChangeKind.SWEEP
        self.packs_replaced += len(replaced)
        self.bytes_saved += max(0, sum(map(size_of, replaced)) - sum(map(size_of, request.packs)))

    @contextmanager
    def packing(self, repository: str, *, collects: bool) -> Iterator[None]:
        """Record that this node is building or checking a replacement pack, for the duration of the
        context."""
        work = (
            f"{repository} is being swept"
            if collects
            else f"packs of {repository} are being repacked"
        )
        self._packing.append(work)
        try:
            yield
        finally:
            self._packing.remove(work)

    @property
    def maintenance(self) -> str:
        """A one-line summary of maintenance for /health, or "" if there was none."""
        counts = (self.repacks, "repack"), (self.collections, "sweep")
        done = " and ".join(
            f"{count:,} {what}{'s' * (count > 1)}" for count, what in counts if count
        )
        old = (
            "old packs are deleted after replaced_packs_keep_s (10 minutes): "
            f"{self.packs_deleted:,} so far"
        )
        saved = f"saved {self.bytes_saved // 1000:,} kB; {old}"
        packs = done and (
            f"{done} replaced {self.packs_replaced:,} "
            f"pack{'s' * (self.packs_replaced > 1)} and {saved}"
        )
        history = (
            f"compressing old history saved {self.history_bytes_saved // 1000:,} kB"
            if self.history_bytes_saved
            else ""
        )
        return "; ".join(filter(None, (*dict.fromkeys(self._packing), packs, history)))

    def heard(self, peer: str, reply: Vote | Refused, after_ms: float) -> None:
        """Count a peer's first reply to a prepare."""
        self.votes[peer, _VOTES[reply.kind] if isinstance(reply, Vote) else "no"] += 1
        self.vote_seconds[peer].add(after_ms / 1000)

    def voted(self, peer: str, prepare: Prepare, vote: Vote | Refused) -> None:
        """Log this node's reply to a peer's prepare."""
        word = _VOTES[vote.kind] if isinstance(vote, Vote) else "no"
        if self._debug or word != "yes":
            for request in prepare.change.requests:
                about = {
                    "transaction": request.txn,
                    "repository": prepare.repository,
                    "peer": peer,
                    "reason": vote.reason,
                }
                if word == "yes":
                    log.debug("voted", vote=word, **about)
                elif self._throttle.admits():
                    log.info("voted", vote=word, **about)
