"""The Hypothesis state machine. Each example is a ``Scenario`` on a new cluster.

Hypothesis chooses among its rules with equal weights, and disables about half of them in each example. That suits thousands of
cheap examples, but a minute is enough for only a few of these. So the machine has one rule, whose argument is a weighted step.
A step does not depend on earlier answers, so any part of a sequence can be replayed.
"""

import importlib
import pkgutil
import random
from contextlib import ExitStack
from functools import partial

import hypothesis
from hypothesis import strategies
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule, run_state_machine_as_test

from tests.stateful import rules
from tests.stateful.cluster import new_cluster
from tests.stateful.scenario import Scenario, Step

for _module in pkgutil.iter_modules(rules.__path__):
    importlib.import_module(f"{rules.__name__}.{_module.name}")

STEPS = 50
"""The length of a scenario."""
BONUS = 15
"""The additional weight of a rule that has not taken effect, or not reached its situation, in the earlier scenarios."""
FIRST_NUMBER = 7_654_321_000_000
"""Hypothesis mixes constants from the imported source into its draws. None is in this range, so edits do not change a seed."""


def _step(weights, number):
    """The smallest number stands for no step. Hypothesis always begins with an example that has only that number."""
    if number == FIRST_NUMBER:
        return None
    rng = random.Random(number)
    return Step(rng.choices(list(weights), list(weights.values()))[0], rng.randrange(1_000_000))


class StoredData(RuleBasedStateMachine):
    def __init__(self, report, weights=None):
        super().__init__()
        self._weights = weights
        self._report, self._stack, self._scenario = report, ExitStack(), None

    def _steps(self):
        return strategies.integers(FIRST_NUMBER, FIRST_NUMBER + 2**23).map(partial(_step, self._weights))

    @rule(step=strategies.runner().flatmap(_steps))
    def take(self, step):
        if step is None or step.rule in self._report.skipped:
            return
        if self._scenario is None:
            self._scenario = Scenario(cluster := self._stack.enter_context(new_cluster()), self._report.counts)
            self._report.steps, self._report.trace = [], cluster.trace
            cluster.found()
        self._report.steps.append(step)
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
    overdue = {rules.SITUATIONS.get(name, name) for name in report.missing} if report.steps else ()
    weights = {name: each.weight + BONUS * (name in overdue) for name, each in sorted(rules.RULES.items())}
    settings = hypothesis.settings(
        max_examples=2,
        stateful_step_count=STEPS,
        phases=[hypothesis.Phase.generate, *[hypothesis.Phase.shrink] * shrink],
        database=None,
        deadline=None,
        derandomize=False,
        report_multiple_bugs=False,
        suppress_health_check=list(hypothesis.HealthCheck),
        verbosity=hypothesis.Verbosity.quiet,
    )
    run_state_machine_as_test(hypothesis.seed(seed)(lambda: StoredData(report, weights)), settings=settings)


def replay(steps, report):
    machine = StoredData(report)
    try:
        for step in steps:
            machine.take(step)
            machine.the_cluster_shows_what_the_model_holds()
    finally:
        machine.teardown()
