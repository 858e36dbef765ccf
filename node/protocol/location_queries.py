"""Queries about repositories that the sender might not store itself (N3). They require cluster level 2."""

from dataclasses import dataclass

from node.protocol.model.ids import Position, RefName, RepoId
from node.protocol.model.names import check_repo_id
from node.protocol.model.quorum import VoterSet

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
            raise ValueError(f"a location query must name 1 to {LOCATIONS_MAX} repositories")
        for repository in self.repositories:
            check_repo_id(repository)


@dataclass(frozen=True, slots=True)
class Location:
    """The newest voter set known to the answering node. The other fields are valid only if that node is in the set."""

    repository: RepoId
    voters: VoterSet
    position: Position
    exists: bool
    name: str
    head: RefName
    deleted_at_version: int
    size_bytes: int = 0
    """The size that counts toward quotas. It is set only if the query asks for sizes."""


@dataclass(frozen=True, slots=True)
class Locations:
    """The reply to ``Locate``. It omits repositories that the answering node cannot read."""

    found: tuple[Location, ...]


@dataclass(frozen=True, slots=True)
class Latest:
    """Asks for the most recently changed repositories. If ``before`` is set, their journal sequence numbers are below it."""

    before: int | None
    limit: int

    def __post_init__(self) -> None:
        if not 0 < self.limit <= LOCATIONS_MAX:
            raise ValueError(f"invalid page size: must be 1 to {LOCATIONS_MAX} repositories")


@dataclass(frozen=True, slots=True)
class LatestPage:
    """The reply to ``Latest``, newest first."""

    rows: tuple[tuple[int, RepoId, str, int], ...]
    """Each row has the sequence number, the ID, the name at creation, and the time of the last change in milliseconds."""
