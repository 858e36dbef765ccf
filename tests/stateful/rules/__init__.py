"""The rules and checks of each feature. Every module of this package is loaded, and registers them
with these decorators.

A rule is a function of a ``Scenario``. It changes the model once the cluster has acknowledged its
request, and raises ``NoEffect`` if it cannot apply. A rule may apply other rules, to reach a
situation that chance alone would rarely produce.
"""

from collections.abc import Callable
from typing import NamedTuple


class Rule(NamedTuple):
    action: Callable
    weight: int
    writes: bool
    """Whether the rule is a small write to one repository.
    Other rules apply such rules at random."""


RULES = {}
SITUATIONS = dict.fromkeys(("an invalid request is refused", "a write is refused by a limit"))
CLUSTER_CHECKS = []
REPOSITORY_CHECKS = []


def rule(weight, *, writes=False):
    def register(action):
        RULES[action.__name__] = Rule(action, weight, writes)
        return action

    return register


def writing_rules():
    return [each for _, each in sorted(RULES.items()) if each.writes]


def situation(name, reached_by=None):
    """Declares an entry of ``Scenario.counts`` that every run must reach.
    Until then, it prefers the rule ``reached_by``."""
    SITUATIONS[name] = reached_by
    return name


def cluster_check(check):
    """Registers ``check(scenario)``, which runs after each step."""
    CLUSTER_CHECKS.append(check)
    return check


def repository_check(check):
    """Registers ``check(scenario, name, repository)``, which runs after each step that may have
    affected the repository."""
    REPOSITORY_CHECKS.append(check)
    return check
