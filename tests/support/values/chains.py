"""Builds chains of changes for tests of the nemesis's checks."""

from tests.longruns.nemesis.checks.chains import Change, Request
from tests.longruns.nemesis.history import ZERO, Update


def created(transaction: str = "t1") -> Change:
    return Change(1, "d1", "d0", "create", (Request(transaction, ()),))


def update(version: int, *changed: tuple[str, str, str], transaction: str = "") -> Change:
    """Returns an update that is based on the digest of the previous version."""
    updates = tuple(Update(ref, old, new) for ref, old, new in changed)
    return Change(
        version,
        f"d{version}",
        f"d{version - 1}",
        "update",
        (Request(transaction or f"x{version}", updates),),
    )


MAIN_A = update(2, ("main", ZERO, "a"))
