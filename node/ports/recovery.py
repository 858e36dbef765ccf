"""Finding and recovering the repositories that have lost a majority of their voters."""

from dataclasses import dataclass
from typing import Literal, Protocol

from node.access.lists import State
from node.ports.errors import NodeError
from node.protocol.ids import NodeId, RepoId
from node.protocol.names import RepositoryName

EXAMINED_MAX = 512
"""How many repositories one page of ``Recovery.stranded`` examines."""


class RecoveryRefused(NodeError):
    """It is unnecessary, or cannot start from this node. The message says what to do."""


@dataclass(frozen=True, slots=True)
class StoredCopy:
    """What one answering node has of a repository."""

    node: NodeId
    version: int
    digest: str
    applied: int
    set_aside: str
    """Why this copy cannot be used, or empty."""


@dataclass(frozen=True, slots=True)
class Stored:
    """A repository in any state, as the nodes that answer know it."""

    id: RepoId
    name: str
    """Its present or last name. An outpost has its home's."""
    state: State
    reference: str
    """How messages name it."""
    voters: tuple[NodeId, ...]
    answering: tuple[NodeId, ...]
    """The voters that count towards its majority."""
    unrestored: tuple[NodeId, ...]
    """The voters that run, but have lost their data and have not restored this repository (P6)."""
    has_majority: bool
    copies: tuple[StoredCopy, ...]
    """The newest first. Read replicas and replaced voters are included."""
    source: NodeId | None
    """The node that should run the recovery. ``None``: any node can."""
    version: int
    """The version that a recovery would keep. 0: no usable copy answers."""
    home_id: RepoId | None = None
    """Set for an outpost, like ``region``."""
    region: str = ""
    commands: tuple[str, ...] = ()
    """What recovers it, in order, if it has no majority. These give up whatever only the silent nodes have."""


@dataclass(frozen=True, slots=True)
class StoredPage:
    """A page may be empty although more follow."""

    repositories: tuple[Stored, ...]
    next: str | None


@dataclass(frozen=True, slots=True)
class RecoveryReport:
    """What a recovery keeps and gives up, and how far it has got."""

    state: Literal["planned", "copying", "done"]
    old_id: RepoId
    new_id: RepoId | None
    """``None``: no repository continues under a new ID."""
    version: int
    refs: int
    lost_voters: tuple[NodeId, ...]
    refs_in_doubt: tuple[str, ...]
    missing_files: int
    old_state: State
    reference: str
    kept_in: str
    """The name of the repository that has the kept refs. Empty: nothing is kept."""
    old_copies: tuple[NodeId, ...]
    """The answering nodes on whose disks the files of the old ID stay."""
    unusable_copies: tuple[NodeId, ...]
    """The nodes with a newer copy that is set aside."""


class Recovery(Protocol):
    """``Service.recovery``."""

    async def stranded(self, after: str = "", *, voter: NodeId | None = None) -> StoredPage:
        """The repositories after this ID that have no majority now, and those that ``voter`` votes on. It needs no majority
        for anything, and changes nothing."""
        ...

    async def stored(self, repository: RepoId) -> Stored:
        """One repository, whether or not it has a majority. Raises ``RepositoryAbsent``."""
        ...

    async def recover(self, actor: str, name: RepositoryName, *, accept_loss: bool, by_id: bool = False) -> RecoveryReport:
        """Takes the next steps from this node's copy; repeat it until it is done. Without ``accept_loss`` it only plans.

        Raises:
            RecoveryRefused, RepositoryAbsent, ReadUnavailable.
        """
        ...
