"""The queries of a code search, and their replies (``node/service/search``).

Each query names its ``client``, which decides only whose share of the workers it uses. A reply
whose ``refusal`` is set has nothing else.
"""

from dataclasses import dataclass
from typing import NamedTuple

from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.queries import LOCATIONS_MAX
from node.protocol.wire import KIB, MIB, DirectReply, DirectRequest, wire

BEHIND_MAX = 1000
FOUND_MAX = 100
"""How many files a page has."""
FOUND_BYTES_MAX = 4 * MIB
"""A page, or a reply, ends with the file that takes it beyond this size."""


@wire("candidate-query", 256 * KIB)
@dataclass(frozen=True, slots=True)
class CandidateQuery(DirectRequest["Candidates"]):
    """Asks for the next repositories that may match a search, from ``family`` on."""

    client: str
    text: str
    family: str
    repositories: tuple[RepoId, ...]
    """The repositories whose skipped files are counted."""
    is_confined: bool
    """Whether no other repositories are wanted."""

    def __post_init__(self) -> None:
        if len(self.repositories) > LOCATIONS_MAX:
            raise ValueError(f"a query can name at most {LOCATIONS_MAX} repositories")


@dataclass(frozen=True, slots=True)
class IndexedCopy:
    """A repository as a node's search index has it."""

    repository: RepoId
    family: str
    """The same for a repository and all of its forks."""
    version: int
    voters: VoterSet
    commit: str
    """The tip of the default branch. It is empty if that branch does not exist."""


@dataclass(frozen=True, slots=True)
class SkippedCounts:
    """How many files of a repository are not searched, for each reason."""

    repository: RepoId
    version: int
    binary: int
    too_large: int
    lfs: int
    is_partial: bool = False
    """Whether the counts are lower bounds."""


@dataclass(frozen=True, slots=True)
class Behind:
    """A repository with a change that the node has accepted, and not indexed."""

    repository: RepoId
    version: int
    """It is 0 if the node cannot tell."""
    is_failing: bool
    """Whether an error keeps the node from indexing it."""


@wire("candidates", 16 * MIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Candidates(DirectReply):
    """The reply to ``CandidateQuery``."""

    copies: tuple[IndexedCopy, ...] = ()
    """Sorted by family. No family is cut short."""
    last_family: str = ""
    """Is set if further families follow."""
    skipped: tuple[SkippedCounts, ...] = ()
    behind: tuple[Behind, ...] = ()
    is_partial: bool = False
    """Whether the index lacks more than ``behind`` names."""
    refusal: str = ""


@wire("indexed-query", 256 * KIB)
@dataclass(frozen=True, slots=True)
class IndexedQuery(DirectRequest["IndexedCopies"]):
    """Asks which versions of these repositories the search index has."""

    client: str
    repositories: tuple[RepoId, ...]

    def __post_init__(self) -> None:
        if len(self.repositories) > LOCATIONS_MAX:
            raise ValueError(f"a query can name at most {LOCATIONS_MAX} repositories")


@wire("indexed-copies", 1 * MIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class IndexedCopies(DirectReply):
    """The reply to ``IndexedQuery``. It omits what is not completely indexed."""

    copies: tuple[IndexedCopy, ...] = ()
    refusal: str = ""


class FileKey(NamedTuple):
    """A place in the order of a search's results."""

    family: str
    path: bytes
    blob: str


@wire("match-query", 8 * MIB)
@dataclass(frozen=True, slots=True)
class MatchQuery(DirectRequest["Matches"]):
    """Asks for the next files of these repositories that match a search."""

    client: str
    text: str
    repositories: tuple[tuple[RepoId, str], ...]
    """The ID and the present name of each."""
    after: FileKey
    limit: int
    lines_max: int
    context: int
    follows_match: bool


@dataclass(frozen=True, slots=True)
class MatchedFile:
    """A file that matches, and the repositories of one family that have it."""

    key: FileKey
    holders: tuple[tuple[RepoId, str], ...]
    """The ID and the searched commit of each."""
    excerpt: bytes
    """The lines to show, in MessagePack."""


@wire("matches", 24 * MIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Matches(DirectReply):
    """The reply to ``MatchQuery``, in order."""

    files: tuple[MatchedFile, ...] = ()
    reached: FileKey | None = None
    """The last place that was searched, unless all repositories were searched to their end."""
    unsearched: tuple[RepoId, ...] = ()
    """The repositories that the index no longer has completely."""
    refusal: str = ""
