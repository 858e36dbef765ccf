"""The Hypothesis state machine. Each example is a ``Scenario`` on a new cluster.

Hypothesis chooses among its rules with equal weights, and disables about half of them in each
example. That suits thousands of cheap examples, but a minute is enough for only a few of these. So
the machine has one rule, whose argument is a weighted step. A step does not depend on earlier
answers, so any part of a sequence can be replayed.
"""

import importlib
import pkgutil
import random
from contextlib import ExitStack
from functools import partial

import hypothesis
from hypothesis import strategies
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test

from tests.longruns.accidents.determinism import seeded_randomness
from tests.stateful import rules
from tests.stateful.cluster import new_cluster
from tests.stateful.rights import rules as rules_of_rights
from tests.stateful.rights.scenario import RightsScenario
from tests.stateful.scenario import DataScenario, Step

for _package in (rules, rules_of_rights):
    for _module in pkgutil.iter_modules(_package.__path__):
        importlib.import_module(f"{_package.__name__}.{_module.name}")

SUBJECTS = {"data": DataScenario, "rights": RightsScenario}
"""Each subject has its own model, rules and scenarios."""
BONUS = 15
"""The additional weight of a rule that has not taken effect, or not reached its situation, in the
earlier scenarios."""
RETRIES = 2
FIRST_NUMBER = 7_654_321_000_000
"""Hypothesis mixes constants from the imported source into its draws.
None is in this range, so edits do not change a seed."""


def _step(weights, first, number):
    """The smallest number stands for no step.
    Hypothesis always begins with an example that has only that number."""
    if number == FIRST_NUMBER:
        return None
    rng = random.Random(number)
    name = (
        first.pop(rng.randrange(len(first)))
        if first
        else rng.choices(list(weights), list(weights.values()))[0]
    )
    return Step(name, rng.randrange(1_000_000))


class Machine(RuleBasedStateMachine):
    def __init__(self, report, weights=None, first=()):
        super().__init__()
        self._weights = weights
        self._first = list(first)
        self._report = report
        self._stack = ExitStack()
        self._scenario = None

    def _steps(self):
        return strategies.integers(FIRST_NUMBER, FIRST_NUMBER + 2**23).map(
            partial(_step, self._weights, self._first)
        )

    @rule(step=strategies.runner().flatmap(_steps))
    def take(self, step):
        if step is None or step.rule in self._report.skipped:
            return
        if self._scenario is None:
            self._stack.enter_context(seeded_randomness(step.seed))
            cluster = self._stack.enter_context(new_cluster())
            self._scenario = self._report.subject(cluster, self._report.counts)
            self._report.steps = []
            self._report.trace = cluster.trace
        self._report.steps.append(step)
        if len(self._report.steps) == 1:
            self._scenario.begin()
        self._report.counts["(steps)"] += 1
        self._scenario.take(step)

    @invariant()
    def the_cluster_shows_what_the_model_holds(self):
        if self._scenario:
            self._scenario.check()

    def teardown(self):
        self._stack.close()


def explore(seed, report, *, shrink=False):
    """Runs one scenario. Raises the first violation."""
    subject = report.subject
    missing = {subject.situations.get(name, name) for name in report.missing} - {None}
    begins_with_missing = subject.begins_with_missing or report.quick
    first, overdue = (
        (sorted(missing), ()) if begins_with_missing else ((), missing if report.steps else ())
    )
    length = max(subject.length, len(first))
    if first and report.steps:  # a short scenario makes up for what is missing
        first = first * RETRIES
        length = len(first)
    weights = {
        name: each.weight + (BONUS if name in overdue else 0)
        for name, each in sorted(subject.rules.items())
    }
    shrinking = [hypothesis.Phase.shrink] if shrink else []
    settings = hypothesis.settings(
        max_examples=2,
        stateful_step_count=length,
        phases=[hypothesis.Phase.generate, *shrinking],
        database=None,
        deadline=None,
        derandomize=False,
        report_multiple_bugs=False,
        suppress_health_check=list(hypothesis.HealthCheck),
        verbosity=hypothesis.Verbosity.quiet,
    )
    run_state_machine_as_test(
        hypothesis.seed(seed)(lambda: Machine(report, weights, first)), settings=settings
    )


def replay(steps, report):
    machine = Machine(report)
    try:
        for step in steps:
            machine.take(step)
            machine.the_cluster_shows_what_the_model_holds()
    finally:
        machine.teardown()
