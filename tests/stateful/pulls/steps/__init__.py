"""What people do. A step gets the scenario, and returns ``False`` if it has nothing to work on."""

from tests.stateful.pulls.model import DEVELOP, MAIN, Rule
from tests.stateful.pulls.steps import (
    honest,
    names,
    pushes,
    requests,
    reviews,
    rights,
    teamwork,
    tokens,
    unread,
)
from tests.stateful.pulls.steps.actions import METHODS, WEIGHTS, protect, push_with_exemption

__all__ = [
    "METHODS",
    "WEIGHTS",
    "WITHOUT_BRANCHES",
    "begin",
    "honest",
    "names",
    "pushes",
    "requests",
    "reviews",
    "rights",
    "teamwork",
    "tokens",
    "unread",
]

WITHOUT_BRANCHES = (
    requests.propose,
    requests.change_base,
    requests.close,
    reviews.merge,
    pushes.delete_a_branch,
)
"""The steps that can be taken while a branch of the request is missing."""


async def begin(s):
    """Gives ``main`` a merge in its history, so that branches can be behind it, or cross it."""
    root = s.model.tips[MAIN]
    parents = [s.git.commit([root], files={path: "1\n"}) for path in ("one", "two")]
    tip = s.git.commit(parents, s.git.merged(*parents))
    await push_with_exemption(s, MAIN, tip)
    await s.push(s.people["bob"], DEVELOP, tip)
    await protect(s, DEVELOP, Rule())
    await s.edit(s.people["carol"], is_lead=True)
    await s.edit(s.people["dave"], role="admin")
