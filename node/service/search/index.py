"""What the service needs of this node's index. ``node/service/workers/index`` implements it."""

from typing import Protocol

import msgspec

from node.common.ports.errors import StorageError
from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.search_queries import (
    CandidateQuery,
    Candidates,
    IndexedCopies,
    IndexedQuery,
    Matches,
    MatchQuery,
)

type StoredCursor = tuple[str, int, int]
"""The fields of a ``FeedCursor``, whose module the indexer would be slow to import."""


class IndexDamaged(StorageError):
    """The index is damaged, or has been deleted or replaced. It must be built again."""


class Target(msgspec.Struct, frozen=True):
    """The state that the index should have of one repository."""

    repository: RepoId
    family: str
    """The same for a repository and all of its forks."""
    version: int
    voters: VoterSet
    commit: str
    """The tip of the default branch. It is empty if that branch does not exist."""
    folder: str


class Update(msgspec.Struct, frozen=True, tag=True):
    """Asks for one short step of work. A large repository needs many."""

    targets: tuple[Target, ...]
    removed: tuple[RepoId, ...]
    cursor: StoredCursor | None
    """Is stored if all targets are finished."""


class Progress(msgspec.Struct, frozen=True):
    """The state of the index after a step."""

    identity: str = ""
    """Tells this index from any that has been in its place."""
    cursor: StoredCursor = ("", 0, 0)
    size_bytes: int = 0
    has_remains: bool = False
    """Whether the index still has trigrams of removed files. A compaction drops them."""
    is_compacting: bool = False
    unfinished: tuple[RepoId, ...] = ()
    failed: dict[RepoId, str] = {}
    repositories: tuple[RepoId, ...] = ()
    """Answers ``repositories``."""


class CodeIndex(Protocol):
    """Every method may raise ``IndexDamaged`` or another ``StorageError``, and a query ``Busy``.
    Only queries may run concurrently. ``identity`` is that of the last ``open``."""

    async def open(self) -> Progress:
        """Creates the index if there is none."""
        ...

    async def repositories(self) -> Progress:
        """Lists the indexed repositories."""
        ...

    async def update(self, update: Update) -> Progress: ...

    async def compact(self) -> Progress:
        """Does one short step of a compaction."""
        ...

    async def delete(self) -> None: ...

    async def close(self) -> None: ...

    async def candidates(self, identity: str, query: CandidateQuery) -> Candidates: ...

    async def copies(self, identity: str, query: IndexedQuery) -> IndexedCopies: ...

    async def matches(self, identity: str, query: MatchQuery) -> Matches: ...
