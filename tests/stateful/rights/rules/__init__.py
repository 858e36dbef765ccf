"""The rules of the subject *rights*. Every module of this package is loaded, and registers them
with these decorators."""

from functools import wraps

from tests.stateful.rights import probes
from tests.stateful.rights.edits import perform
from tests.stateful.rules import Rule
from tests.stateful.scenario import NoEffect

RULES = {}
SITUATIONS = dict.fromkeys(
    probes.situation_of(kind, is_allowed) for kind in probes.KINDS for is_allowed in (True, False)
)
EDITS = {}
"""Maps each function that chooses an ``Edit`` to its weight."""


def rule(weight):
    def register(action):
        RULES[action.__name__] = Rule(action, weight, writes=False)
        return action

    return register


def edit(weight):
    """Registers a function that returns an ``Edit``.
    It becomes a rule, and one of the commands that run at once."""

    def register(choose):
        @rule(weight)
        @wraps(choose)
        def action(s):
            if not any(perform(s, choose(s))[0] for _ in range(3)):
                raise NoEffect

        EDITS[choose] = weight
        return choose

    return register


def situation(name, reached_by):
    SITUATIONS[name] = reached_by
    return name
