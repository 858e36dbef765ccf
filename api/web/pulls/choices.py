"""The branches that a form offers."""

from itertools import islice

from node.protocol.model.register import Register

BRANCHES_MAX = 500
_PREFIX = "refs/heads/"


def branch_names(register: Register) -> list[str]:
    """Returns all branches, the default one first.
    Returns none if there are too many for a menu, and the viewer then types a name."""
    refs = (name for name in register.refs.resident if name.startswith(_PREFIX))
    found = list(islice(refs, BRANCHES_MAX + 1))
    if len(found) > BRANCHES_MAX:
        return []
    found.sort(key=lambda name: (name != register.head, name))
    return [name.removeprefix(_PREFIX) for name in found]
