"""Runs many schedules on several processes, and reports the speed, the outcomes, and how often each
fault fired.

Seeds are distributed in blocks, so the totals do not depend on the number of workers. A broken
invariant does not end the run: the seed and the command that replays it are reported, up to
``FAILURES_MAX`` times. The run also fails if some kind of fault or some ``Occasion`` never
occurred.
"""

import gc
import multiprocessing
import time
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from tests.simulation.faults import Fault
from tests.simulation.scenarios.conditions import Occasion
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.simulator import Simulator
from tests.simulation.schedule import Schedule

BLOCK = 100
FAILURES_MAX = 20
"""A run stops after this many failures."""
ENOUGH = 5_000
"""The number of schedules after which every kind of fault must have fired."""
COUNTED = tuple(kind.value for kinds in (Fault, Occasion) for kind in kinds)
OF_FILES = {kind.value for kind in (Occasion.UPLOADED, Occasion.DROPPED, Occasion.LOCKED)}
OF_REGIONS = {Occasion.BOUNDED.value, Fault.SUSPENDED.value}


@dataclass(slots=True)
class Report:
    """The results of some schedules."""

    schedules: int = 0
    seconds: float = 0.0
    reads: int = 0
    histories_lost: int = 0
    """The number of schedules in which a voter permanently lost history, because all disks that
    stored it were destroyed."""
    outcomes: Counter[str] = field(default_factory=Counter)
    fired: Counter[str] = field(default_factory=Counter)
    profiles: Counter[str] = field(default_factory=Counter)
    failures: list[tuple[int, str]] = field(default_factory=list)

    def add(self, other: Report) -> None:
        self.schedules += other.schedules
        self.reads += other.reads
        self.histories_lost += other.histories_lost
        self.outcomes += other.outcomes
        self.fired += other.fired
        self.profiles += other.profiles
        self.failures += other.failures

    @property
    def silent(self) -> list[str]:
        """Returns the fault kinds that never fired, provided that the run was long enough for all
        kinds to be expected."""
        if self.profiles["regions"]:
            expected = sorted(
                OF_REGIONS
                | {Fault.WALL.value, Fault.DRIFT.value, Fault.CUT.value, Occasion.HANDED_OVER.value}
            )
        else:
            expected = [
                kind
                for kind in COUNTED
                if kind not in OF_REGIONS and (self.profiles["files"] or kind not in OF_FILES)
            ]
        return (
            [kind for kind in expected if not self.fired[kind]] if self.schedules >= ENOUGH else []
        )

    @property
    def ok(self) -> bool:
        return not self.failures and not self.silent and self.schedules > 0

    def as_json(self) -> dict[str, object]:
        return {
            "schedules": self.schedules,
            "seconds": round(self.seconds, 1),
            "schedules_per_s": round(self.schedules / max(self.seconds, 1e-9), 1),
            "reads_served": self.reads,
            "histories_lost": self.histories_lost,
            "told": dict(sorted(self.outcomes.items())),
            "profiles": dict(sorted(self.profiles.items())),
            "faults_fired": {kind: self.fired[kind] for kind in COUNTED},
            "never_fired": self.silent,
            "failures": [
                {"seed": seed, "broken": text, "replay": replay_command(seed)}
                for seed, text in self.failures
            ],
            "ok": self.ok,
        }


def replay_command(seed: int) -> str:
    return f"python -m tests.simulation.replay --seed {seed}"


def run_block(seeds: Iterable[int]) -> Report:
    """Runs one block of seeds in a worker.
    Garbage is collected between schedules, not during them."""
    report = Report()
    gc.disable()
    try:
        for seed in seeds:
            schedule = Schedule(seed)
            try:
                report.outcomes += schedule.run()
                report.histories_lost += _lost_history(schedule.sim)
            except Broken as broken:
                report.failures.append((seed, str(broken)))
            report.schedules += 1
            report.reads += schedule.served
            report.profiles[schedule.profile.name] += 1
            for fault, count in schedule.fired.items():
                report.fired[fault.value] += count
            for occasion, count in schedule.sim.occasions.items():
                report.fired[occasion.value] += count
            del schedule
            gc.collect(0)
    finally:
        gc.enable()
    return report


def _lost_history(sim: Simulator) -> bool:
    """Whether a current voter has lost history.
    Replaced voters are ignored, because gaps in their copies are harmless."""
    return any(sim.nodes[name].disk.skipped for name in sim.invariants.reference.voters.nodes)


def run(
    schedules: int,
    *,
    first: int = 0,
    workers: int = 2,
    seconds_max: float | None = None,
    progress: Callable[[Report], None] | None = None,
) -> Report:
    """Runs ``schedules`` seeds, starting at ``first``, but stops after ``seconds_max``.
    Calls ``progress`` after each block."""
    began = time.monotonic()
    total = Report()
    blocks = [
        range(at, min(at + BLOCK, first + schedules))
        for at in range(first, first + schedules, BLOCK)
    ]
    with multiprocessing.get_context("spawn").Pool(workers) as pool:
        for report in pool.imap_unordered(run_block, blocks):
            total.add(report)
            total.seconds = time.monotonic() - began
            if progress is not None:
                progress(total)
            over = seconds_max is not None and total.seconds > seconds_max
            if over or len(total.failures) >= FAILURES_MAX:
                break
        pool.terminate()
    total.failures.sort()
    return total
