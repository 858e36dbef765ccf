"""The branches that a form offers, and the reviewers that it names."""

from itertools import islice

from node.protocol.model.register import Register
from node.protocol.model.reserved_refs import without_candidates

BRANCHES_MAX = 500
_PREFIX = "refs/heads/"


def branch_names(register: Register) -> list[str]:
    """Returns all branches, the default one first.
    Returns none if there are too many for a menu, and the viewer then types a name."""
    stored = without_candidates(register).refs.resident
    refs = (name for name in stored if name.startswith(_PREFIX))
    found = list(islice(refs, BRANCHES_MAX + 1))
    if len(found) > BRANCHES_MAX:
        return []
    found.sort(key=lambda name: (name != register.head, name))
    return [name.removeprefix(_PREFIX) for name in found]


def names_in(typed: str) -> list[str]:
    """Splits a list of accounts and groups."""
    return [each.removeprefix("@") for each in typed.replace(",", " ").split()]
