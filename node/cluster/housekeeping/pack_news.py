"""Sums up what has happened to one repository since pack maintenance last planned its work."""

from dataclasses import dataclass

from node.cluster.replica.inspections import Inspection
from node.protocol.model.change import REPLACING, ChangeKind
from node.protocol.model.register import Register


@dataclass(slots=True)
class PackNews:
    register: Register
    changed: bool = False
    checked: bool = False
    walked: bool = False
    """Whether git has verified, during a scrub, that every object is present."""
    marked: bool | None = None
    """Whether this node coordinated the start of a garbage collection.
    The value is ``None`` if none has started."""
    collected: bool = False
    """A garbage collection may have ended."""
    replaced: bool = False
    """Packs may have been removed from the repository's list."""
    mine: bool = False
    """Whether this node coordinated the last change, and therefore owns the current round."""
    filled: bool | None = None
    """Whether this node coordinated the change that raised the pack count to ``packs_full``.
    It is ``None`` until then."""

    def add_change(
        self, register: Register, kind: ChangeKind | None, packs_full: int, *, mine: bool
    ) -> None:
        """``kind`` is ``None`` for a snapshot, which may have skipped changes of any kind."""
        self.register = register
        self.changed = True
        self.mine = mine
        if kind is None or kind in REPLACING:
            self.replaced = True
            self.filled = None
        # A new voter must resume any unfinished garbage collection.
        self.checked |= kind is ChangeKind.HANDOVER and register.marked > 0
        if kind is ChangeKind.MARK:
            self.marked = mine
        self.collected |= kind is ChangeKind.SWEEP or (kind is None and register.marked > 0)
        if self.filled is None and register.packs.count >= packs_full:
            self.filled = mine

    def add_inspection(self, register: Register, inspection: Inspection, packs_full: int) -> None:
        self.checked |= inspection is Inspection.CHECKED
        self.walked |= inspection is Inspection.WALKED
        if inspection is Inspection.SUSPECT:
            self.add_change(register, None, packs_full, mine=False)
