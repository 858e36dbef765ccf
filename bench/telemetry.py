"""Measures the CPU time that metrics add to a push, and the CPU time of a scrape.

This cost is smaller than the noise between two push benchmarks. So the calls that one small push makes for metrics, logs and
its transaction record are replayed in isolation, on the real classes. ``bench.calls`` counts them on a running cluster.

    .venv/bin/python -m bench.telemetry [--json]
"""

import argparse
import json
import sys
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from time import monotonic

from api.request_log import RequestLog, RequestLogEntry
from node.common.counts import Histogram
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import Prepare, Vote, VoteKind
from node.protocol.model.ids import NodeId, TxnId
from node.replica.transactions.report import Report
from node.replica.transactions.times import BallotTimes, Stopwatch
from node.telemetry.hardware import hardware
from node.telemetry.text import Text
from tests.support.cluster.lab import machine

PUSHES, SCRAPES, ROUNDS = 10_000, 20, 9
BOUNDS_US = {"a push, on its coordinator": 100, "a push, on a voter": 40, "a scrape": 20_000}

ME, *PEERS = (NodeId(f"node-{number}") for number in (1, 2, 3))


class Replay:
    """One node's counts, and the messages of one push."""

    def __init__(self) -> None:
        self.visits, self.report, self.syncs = RequestLog(), Report(), Histogram()
        self.outcome = Outcome(OutcomeKind.COMMITTED, TxnId("20261226-0123456789abcdef0123"))
        self.prepare = object.__new__(Prepare)  # a yes vote reads none of its fields
        self.vote = Vote(*[None] * 4, VoteKind.YES, *[None] * 3, held_ms=1.0, disk_ms=0.5)

    def request(self, route: str) -> None:
        visit = RequestLogEntry("0123456789abcdef", route, monotonic())
        visit.status, visit.answered_at = 200, monotonic()
        self.visits.end(visit, {})

    def sync(self) -> None:
        began_at = monotonic()
        self.syncs.add(monotonic() - began_at)

    def coordinate(self) -> None:
        self.request("refs")
        watch = Stopwatch("judge", monotonic())
        for phase in ("stage", "queue", "prepare"):
            watch.enter(phase, monotonic())
        times = BallotTimes([watch], monotonic())
        self.sync()
        times.accepted(ME, 0.001, monotonic())
        for peer in PEERS:
            self.report.prepares_sent[peer] += 1
            times.record_reply(peer, self.vote, monotonic())
            self.report.heard(peer, self.vote, 1.0)
        times.close("decide", monotonic())
        for phase in ("answer", ""):
            watch.enter(phase, monotonic())
        self.report.ended("acme/web", self.outcome, watch.phases_ms)
        self.request("push")

    def vote_on(self) -> None:
        self.request("peer")
        self.sync()
        self.report.voted(ME, self.prepare, self.vote)


def scrape() -> None:
    """The work of the threads. The event loop only copies about 150 numbers."""
    bytes(Text(hardware(Path.cwd()), PEERS))


def microseconds(work: Callable[[], None], count: int) -> float:
    """Returns the CPU microseconds per call, as the median of the rounds."""

    def one_round() -> float:
        began = time.process_time()
        for _ in range(count):
            work()
        return (time.process_time() - began) / count * 1e6

    return round(median(one_round() for _ in range(ROUNDS)), 1)


def main() -> int:
    parser = argparse.ArgumentParser(
        description="Processor time of metrics, logs and the story of a push. Exit 1: over a bound."
    )
    parser.add_argument("--json", action="store_true")
    options, replay = parser.parse_args(), Replay()
    works = ((replay.coordinate, PUSHES), (replay.vote_on, PUSHES), (scrape, SCRAPES))
    spent = {what: microseconds(*work) for what, work in zip(BOUNDS_US, works, strict=True)}
    lines = [f"{what:28}{us:10,.1f} µs   bound {BOUNDS_US[what]:,}" for what, us in spent.items()]
    sys.stdout.write((json.dumps({"microseconds": spent, **machine()}) if options.json else "\n".join(lines)) + "\n")
    return int(any(us > BOUNDS_US[what] for what, us in spent.items()))


if __name__ == "__main__":
    sys.exit(main())
