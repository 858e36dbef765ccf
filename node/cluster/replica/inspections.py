"""Lets the scrub, a repair or a rejoin ask pack maintenance to look at a repository's folder.
The repository need not have changed, so the feed would not report it."""

from collections.abc import Callable
from enum import Enum, auto

from node.protocol.model.register import Register


class Inspection(Enum):
    TIDY = auto()
    """The folder has only the listed packs, but may lack an index."""
    CHECKED = auto()
    """The folder may have obsolete packs, or lack an index."""
    WALKED = auto()
    """Every object that the refs reach is present."""
    SUSPECT = auto()
    """The folder may have packs that a garbage collection has replaced (K3)."""


class Inspections:
    def __init__(self) -> None:
        self._subscribers: list[Callable[[Register, Inspection], None]] = []

    def subscribe(self, inspected: Callable[[Register, Inspection], None]) -> None:
        self._subscribers.append(inspected)

    def report(self, register: Register, inspection: Inspection) -> None:
        for inspected in self._subscribers:
            inspected(register, inspection)
