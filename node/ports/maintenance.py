"""The operations that an operator can request: the scrub, repairs, and the decision that ends a rejoin."""

from dataclasses import dataclass
from typing import Protocol

from node.protocol.model.ids import NodeId, RepoId


@dataclass(frozen=True, slots=True)
class RepairPlan:
    """What is damaged in one repository, and what a repair would do."""

    found: tuple[str, ...]
    would: str
    """A description of the repair, or empty if nothing would be done."""


@dataclass(frozen=True, slots=True)
class RepairReport:
    """Damage found in one repository (or in the journal's file), and the result of the repair. Times in milliseconds."""

    repository: str
    """The repository, or empty for the journal's file."""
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
    """The repository that is being checked now."""
    repositories: int
    """The number of repositories checked in this pass."""
    bytes_read: int
    """The bytes read from packs in this pass."""
    skipped: int
    """The number of repositories skipped in this pass, because changes were being applied throughout or git could not check."""
    begun_at_ms: int
    ended_at_ms: int
    """The end of the last complete pass over everything, or 0 if there was none since the node started."""
    found: int
    """Repositories found damaged since the node started."""
    repaired: int
    reports: tuple[RepairReport, ...]
    """The latest reports, newest last."""


class IntegrityCheck(Protocol):
    """Lets operators check and repair a node's data (``node.maintenance.repair.scrub.Scrub``)."""

    def state(self) -> ScrubState: ...

    def begin(self, repository: RepoId | None) -> int:
        """Checks one repository, or all, now. Returns the pass's number. Calls are merged into a pass that has not begun."""
        ...

    async def examine(self, repository: RepoId) -> RepairPlan:
        """Returns what is damaged in the repository, and what a repair would do. Nothing is set aside or repaired."""
        ...

    async def repair(self, repository: RepoId) -> RepairReport:
        """Check it, and repair what is damaged. Raises ``NotAMember`` while the node serves no repository."""
        ...


class Rejoins(Protocol):
    """What an operator may decide about a node that cannot rejoin by itself (``node.membership.membership.Membership``)."""

    def plan(self, sources: frozenset[NodeId], *, accept_loss: bool) -> str:
        """Describes what ``rejoin_from`` would do. Raises ``RejoinRefused``."""
        ...

    async def rejoin_from(self, sources: frozenset[NodeId]) -> None:
        """Learn what is left from these members, however few, and accept the loss of the rest; returns when it has begun.
        Raises ``RejoinRefused`` or ``StorageError``."""
        ...
