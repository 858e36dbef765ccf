"""Metrics and log lines for transactions and votes.
A transaction has the same ID in the logs of all nodes."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

import structlog

from node.common.counts import Histogram
from node.common.logs import Throttle
from node.common.text.wording import counted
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
        # These four totals since startup include the changes that other nodes coordinated.
        self.repacks = 0
        self.collections = 0
        self.packs_replaced = 0
        self.bytes_saved = 0

        self.packs_deleted = 0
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
        """Within the context, report that this node is building or checking a replacement pack."""
        if collects:
            work = f"{repository} is being swept"
        else:
            work = f"packs of {repository} are being repacked"
        self._packing.append(work)
        try:
            yield
        finally:
            self._packing.remove(work)

    @property
    def maintenance(self) -> str:
        """A one-line summary of maintenance for /health, or "" if there was none."""
        parts = list(dict.fromkeys(self._packing))
        counts = (self.repacks, "repack"), (self.collections, "sweep")
        done = " and ".join(counted(count, what) for count, what in counts if count)
        if done:
            packs = counted(self.packs_replaced, "pack")
            parts.append(f"{done} replaced {packs} and saved {self.bytes_saved // 1000:,} kB")
            parts.append(
                "old packs are deleted after replaced_packs_keep_s (10 minutes): "
                f"{self.packs_deleted:,} so far"
            )
        if self.history_bytes_saved:
            parts.append(f"compressing old history saved {self.history_bytes_saved // 1000:,} kB")
        return "; ".join(parts)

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
