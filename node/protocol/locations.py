"""Questions about repositories that the asking node may not store (N3). They need level 2."""

from dataclasses import dataclass

from node.protocol.ids import Position, RefName, RepoId
from node.protocol.names import check_repo_id
from node.protocol.quorum import VoterSet

LOCATIONS_MAX = 512


@dataclass(frozen=True, slots=True)
class Locate:
    """Asks for the voters and the state of these repositories."""

    repositories: tuple[RepoId, ...]
    fresh: bool = False
    """Whether a voter must confirm its answer with a majority."""
    sizes: bool = False

    def __post_init__(self) -> None:
        if not 0 < len(self.repositories) <= LOCATIONS_MAX:
            raise ValueError(f"1 to {LOCATIONS_MAX} repositories are located at once")
        for repository in self.repositories:
            check_repo_id(repository)


@dataclass(frozen=True, slots=True)
class Location:
    """The newest voters that the answering node knows. The other fields count only if it is one of them."""

    repository: RepoId
    voters: VoterSet
    position: Position
    exists: bool
    name: str
    head: RefName
    deleted_at_version: int
    size_bytes: int = 0
    """What counts for quotas. Only if the question asks for sizes."""


@dataclass(frozen=True, slots=True)
class Locations:
    """The answer. It omits repositories that the answering node cannot read."""

    found: tuple[Location, ...]


@dataclass(frozen=True, slots=True)
class Latest:
    """Asks for the receiver's most recently changed repositories, below this sequence of its journal."""

    before: int | None
    limit: int

    def __post_init__(self) -> None:
        if not 0 < self.limit <= LOCATIONS_MAX:
            raise ValueError(f"a page holds 1 to {LOCATIONS_MAX} repositories")


@dataclass(frozen=True, slots=True)
class LatestPage:
    """The answer, newest first."""

    rows: tuple[tuple[int, RepoId, str, int], ...]
    """Sequence, ID, name at creation, and time of the last change in milliseconds."""
