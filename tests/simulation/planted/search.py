"""Searches for a schedule that breaks an invariant while a bug is planted.

Seeds run in order, and the first one that breaks an invariant ends the search. If the bug's rule
matters in one profile only, only that profile is used (``Mutation.profile``).
"""

import argparse
import json
import time
from dataclasses import dataclass
from pathlib import Path

from tests.simulation.faults import GENTLE, PROFILES
from tests.simulation.planted.catalogue import CATALOGUE
from tests.simulation.planted.directed import play
from tests.simulation.planted.planting import Mutation
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.schedule import Schedule

SEEDS_FILE = Path(__file__).with_name("seeds.json")
SEEDS: dict[str, int] = json.loads(SEEDS_FILE.read_text())
"""For each bug, the seed that most recently found it.
``python -m tests.simulation.planted --record`` updates the seeds."""
BOUND = 20_000


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one search."""

    name: str
    schedules: int
    """The number of schedules that were run.
    The search stops at the first schedule that finds the bug."""
    seed: int | None
    """The seed that found the bug."""
    broken: str
    seconds: float
    scenario: str = ""
    """The directed scenario that found the bug."""

    @property
    def survived(self) -> bool:
        return self.seed is None and not self.scenario


def search(
    mutation: Mutation,
    bound: int,
    *,
    first: int = 0,
    seconds_max: float = float("inf"),
    directed: bool = True,
) -> Result:
    """If ``directed`` is set and the mutation has a directed scenario, that scenario runs before
    any random schedule."""
    began = time.process_time()
    run = 0
    with mutation.planted():
        if directed and mutation.scenario:
            try:
                play(mutation.scenario)
            except Broken as broken:
                return Result(
                    mutation.name,
                    0,
                    None,
                    f"scenario: {broken}",
                    time.process_time() - began,
                    mutation.scenario,
                )
        for seed in range(first, first + bound):
            run += 1
            try:
                run_schedule(mutation, seed)
            except Broken as broken:
                return Result(mutation.name, run, seed, str(broken), time.process_time() - began)
            if time.process_time() - began > seconds_max:
                break
    return Result(mutation.name, run, None, "", time.process_time() - began)


def named(name: str) -> Mutation:
    return next(mutation for mutation in CATALOGUE if mutation.name == name)


def run_schedule(mutation: Mutation, seed: int) -> None:
    """Runs one schedule, using the mutation's profiles. The caller must plant the bug. Delegations
    are disabled, because the seeds were recorded without delegations. Directed scenarios cover the
    delegation bugs."""
    profiles = tuple(profile for profile in PROFILES if mutation.profile in ("", profile.name))
    profiles = profiles or tuple(profile for profile in GENTLE if profile.name == mutation.profile)
    Schedule(seed, profiles=profiles, delegations=False).run()


def search_with(options: argparse.Namespace, name: str) -> Result:
    """Runs ``search`` with the command-line options.
    This function is not in ``__main__``, because workers must import it."""
    first = SEEDS.get(name, options.first) if options.record else options.first
    return search(
        named(name),
        options.bound,
        first=first,
        seconds_max=options.seconds,
        directed=not options.random_only,
    )
