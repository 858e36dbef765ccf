"""What an operator asks a node: the scrub, repairs, and the decision that ends a rejoin."""

from dataclasses import dataclass
from typing import Protocol

from node.protocol.ids import NodeId, RepoId


@dataclass(frozen=True, slots=True)
class RepairPlan:
    """What is damaged in one repository, and what a repair would do."""

    found: tuple[str, ...]
    would: str
    """In words; empty: nothing would be done."""


@dataclass(frozen=True, slots=True)
class RepairReport:
    """Damage found in one repository (or in the journal's file), and the result of the repair. Times in milliseconds."""

    repository: str
    """Empty: the journal's file."""
    found: tuple[str, ...]
    actions: tuple[str, ...]
    problem: str
    """Why it is not repaired; empty when it is."""
    found_at_ms: int
    ended_at_ms: int


@dataclass(frozen=True, slots=True)
class ScrubState:
    """What the scrub does and has done. Times in milliseconds since 1970."""

    run: int
    """Number of the pass under way, or of the last one; counted since the node started."""
    running: bool
    repository: str
    """Being checked now."""
    repositories: int
    """Checked in this pass."""
    bytes_read: int
    """In this pass, from packs."""
    skipped: int
    """Not checked in this pass: changes were being applied the whole time, or git could not check."""
    begun_at_ms: int
    ended_at_ms: int
    """Of the last complete pass over everything; 0: none since the node started."""
    found: int
    """Repositories found damaged since the node started."""
    repaired: int
    reports: tuple[RepairReport, ...]
    """The latest ones, newest last."""


class IntegrityCheck(Protocol):
    """What operators ask about the health of a node's data (``node.maintenance.scrub.Scrub``)."""

    def state(self) -> ScrubState: ...

    def begin(self, repository: RepoId | None) -> int:
        """Check one repository, or everything, now. Returns the number of that pass. Calls are merged a pass that has not
        begun."""
        ...

    async def examine(self, repository: RepoId) -> RepairPlan:
        """What is damaged in it, and what a repair would do. Nothing is set aside or repaired."""
        ...

    async def repair(self, repository: RepoId) -> RepairReport:
        """Check it, and repair what is damaged. Raises ``NotAMember`` while the node serves no repository."""
        ...


class Rejoins(Protocol):
    """What an operator may decide about a node that cannot rejoin by itself (``node.membership.membership.Membership``)."""

    def plan(self, sources: frozenset[NodeId], *, accept_loss: bool) -> str:
        """What ``take`` would do, in words. Raises ``RejoinRefused``."""
        ...

    async def take(self, sources: frozenset[NodeId]) -> None:
        """Learn what is left from these members, however few, and accept the loss of the rest; returns when it has begun.
        Raises ``RejoinRefused`` or ``StorageError``."""
        ...
