"""Queries outside consensus, and their replies."""

from dataclasses import dataclass

from node.protocol.model.ids import Digest, Oid, Position, RefName, RepoId
from node.protocol.model.lfs import LargeFile, Lock
from node.protocol.model.names import check_repo_id
from node.protocol.model.quorum import VoterSet
from node.protocol.unset import UNSET, Unset
from node.protocol.wire import (
    KIB,
    MIB,
    DirectReply,
    DirectRequest,
    wire,
)

LOCATIONS_MAX = 512
HOLDERS_MAX = LOCKS_PAGE_MAX = 200
CREDENTIALS_MAX = 1000
FILES_MAX = 1000
PULLS_MAX = 200
"""How many requests a reply has of an author, and how many of a reviewer."""
AWAITED_MAX = 5
"""How many of those for whom a pull request is waiting a reply names."""


@wire("locate", 256 * KIB)
@dataclass(frozen=True, slots=True)
class Locate(DirectRequest["Locations"]):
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
    """The newest voter set known to the answering node.
    The other fields are valid only if that node is in the set."""

    repository: RepoId
    voters: VoterSet
    position: Position
    exists: bool
    name: str
    head: RefName
    deleted_at_version: int
    size_bytes: int = 0
    """The size that counts toward quotas. It is set only if the query asks for sizes."""


@wire("locations", 4 * MIB)
@dataclass(frozen=True, slots=True)
class Locations(DirectReply):
    """The reply to ``Locate``. It omits repositories that the answering node cannot read."""

    found: tuple[Location, ...]


@wire("latest", 16 * KIB)
@dataclass(frozen=True, slots=True)
class Latest(DirectRequest["LatestPage"]):
    """Asks for the most recently changed repositories.
    If ``before`` is set, their journal sequence numbers are below it."""

    before: int | None
    limit: int

    def __post_init__(self) -> None:
        if not 0 < self.limit <= LOCATIONS_MAX:
            raise ValueError(f"invalid page size: must be 1 to {LOCATIONS_MAX} repositories")


@wire("latest-among", 128 * KIB)
@dataclass(frozen=True, slots=True)
class LatestAmong(DirectRequest["LatestPage"]):
    """Asks when these repositories have last changed. The reply is in any order."""

    repositories: tuple[RepoId, ...]

    def __post_init__(self) -> None:
        if not 0 < len(self.repositories) <= LOCATIONS_MAX:
            raise ValueError(f"the query must name 1 to {LOCATIONS_MAX} repositories")
        for repository in self.repositories:
            check_repo_id(repository)


@wire("latest-page", 1 * MIB)
@dataclass(frozen=True, slots=True)
class LatestPage(DirectReply):
    """The reply to ``Latest``, newest first."""

    rows: tuple[tuple[int, RepoId, str, int], ...]
    """Each row has the sequence number, the ID, the name at creation, and the time of the last
    change in milliseconds."""


@wire("feed-query", 16 * KIB)
@dataclass(frozen=True, slots=True)
class FeedQuery(DirectRequest["FeedReport"]):
    """Asks for a page of the feed of changes. The fields are those of its cursor."""

    timeline: str
    horizon: int
    sequence: int


@wire("feed-report", 8 * MIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class FeedReport(DirectReply):
    """The reply to ``FeedQuery``."""

    cursor: tuple[str, int, int]
    is_reset: bool
    copies: tuple[tuple[RepoId, int], ...]
    """The changed repositories, each with the ``fingerprint`` of its position."""
    in_doubt: tuple[RepoId, ...]
    checksum: int | None
    """The XOR of the fingerprints of all copies but the ``later`` ones.
    Only the last page has it, and lists the repositories that have a change in doubt."""
    later: tuple[RepoId, ...]
    """The repositories that have changed again since the page was read."""


@wire("lock-query", 64 * KIB)
@dataclass(frozen=True, slots=True)
class LockQuery(DirectRequest["LockPage"]):
    """Asks for the next ``LOCKS_PAGE_MAX`` locks whose repository ID and path sort after
    ``after``."""

    holders: tuple[str, ...]
    after: tuple[str, str] = ("", "")

    def __post_init__(self) -> None:
        if len(self.holders) > HOLDERS_MAX:
            raise ValueError(f"a query can name at most {HOLDERS_MAX} holders")


@wire("lock-page", 1 * MIB)
@dataclass(frozen=True, slots=True)
class LockPage(DirectReply):
    """The reply to ``LockQuery``, in order.
    It comes from the node's own copies, which may be behind."""

    locks: tuple[tuple[RepoId, Lock], ...]


@wire("use-query", 256 * KIB)
@dataclass(frozen=True, slots=True)
class UseQuery(DirectRequest["UseReport"]):
    """Asks about credentials, each of which is given by a token's hash or a key's fingerprint."""

    credentials: tuple[str, ...]

    def __post_init__(self) -> None:
        if len(self.credentials) > CREDENTIALS_MAX:
            raise ValueError(f"a query can name at most {CREDENTIALS_MAX} credentials")


@wire("use-report", 256 * KIB)
@dataclass(frozen=True, slots=True)
class UseReport(DirectReply):
    """The reply to ``UseQuery``. Days are counted from 1970, in UTC."""

    days: tuple[tuple[str, int], ...]
    """The last day on which the node accepted each credential.
    Credentials without a recorded use are omitted."""
    complete_after: int | None
    """The node has recorded every use after this day.
    If ``None``, it cannot vouch for any period."""


@wire("charge-query", 4 * KIB)
@dataclass(frozen=True, slots=True)
class ChargeQuery(DirectRequest["SettledCharges"]):
    """Asks which proposals and large files no longer count toward an account's allowance."""

    account: str
    access_version: int
    """The receiver reads a record of the allowance that is at least this new."""


@dataclass(frozen=True, slots=True)
class SettledIn:
    repository: RepoId
    numbers: tuple[int, ...]
    files: tuple[tuple[Digest, int, int], ...]
    """Each with the size and the time that its charge has."""


@wire("settled-charges", 1 * MIB)
@dataclass(frozen=True, slots=True)
class SettledCharges(DirectReply):
    """The reply to ``ChargeQuery``. It need not be complete."""

    repositories: tuple[SettledIn, ...]


@wire("file-query", 256 * KIB)
@dataclass(frozen=True, slots=True)
class FileQuery(DirectRequest["FileReport"]):
    """Asks which of these large files are on the receiver's disk (L8)."""

    files: tuple[LargeFile, ...]
    lender: RepoId | Unset = UNSET
    """Asks instead which of them other repositories store in this one (L5)."""

    def __post_init__(self) -> None:
        if len(self.files) > FILES_MAX:
            raise ValueError(f"a query can name at most {FILES_MAX} large files")


@wire("file-report", 256 * KIB)
@dataclass(frozen=True, slots=True)
class FileReport(DirectReply):
    """The reply to ``FileQuery``."""

    held: tuple[Digest, ...]
    damaged: tuple[Digest, ...]
    """The files of which the node may recently have sent damaged bytes (L9)."""
    borrowed: tuple[Digest, ...] | Unset = UNSET
    """Unset unless the query names a lender, and the node has searched all its repositories."""
    is_searching: bool | Unset = UNSET


PullCursor = tuple[int, int, int]
"""Orders an owner's pull requests (``inbox.cursor_of``). A higher one was updated later."""


@wire("pull-query", 256 * KIB)
@dataclass(frozen=True, slots=True)
class PullQuery(DirectRequest["PullReport"]):
    """Asks for the open pull requests of an author, and for those that wait for a reviewer.
    Either name may be empty."""

    reader: str
    """The holder of the client's credential. The reply has only repositories that it may read."""
    author: str
    reviewer: str
    access_version: int
    """The receiver applies names and rights that are at least this new."""
    repositories: tuple[RepoId, ...] = ()
    """If set, the reply has only these repositories, and has them even if no pull request
    matches."""
    search: str | Unset = UNSET
    """If set, the query asks for the matches of this search, which names an owner, in any state.
    The reply has all of that owner's repositories with pull requests."""
    before: PullCursor | Unset = UNSET
    """If set, the search finds only the pull requests with a lower cursor."""

    def __post_init__(self) -> None:
        if len(self.repositories) > LOCATIONS_MAX:
            raise ValueError(f"a query can name at most {LOCATIONS_MAX} repositories")
        for repository in self.repositories:
            check_repo_id(repository)


@dataclass(frozen=True, slots=True)
class StandingVerdict:
    """A reviewer's latest approval or request for changes, which has not been dismissed."""

    author: str
    approves: bool
    head: Oid


@dataclass(frozen=True, slots=True)
class PullNotice:
    """Why a pull request is waiting for somebody. The fields are those of ``attention.Notice``."""

    name: str
    reason: str
    by: str
    id: int
    kind: str


@dataclass(frozen=True, slots=True)
class OpenPull:
    """What a list shows of an open pull request. Accounts may have former names."""

    number: int
    title: str
    author: str
    head: str
    base: str
    head_oid: Oid
    draft: bool
    created_ms: int
    updated_ms: int
    comment_count: int
    reviewers: tuple[str, ...]
    verdicts: tuple[StandingVerdict, ...]
    notice: PullNotice | Unset | None = UNSET
    """Why it waits for the query's reviewer."""
    awaited: tuple[PullNotice, ...] | Unset = UNSET
    """For whom the query's author is waiting. It has one more than
    ``AWAITED_MAX`` if there are more."""
    seen: str | Unset = UNSET
    """What the query's reviewer would mark as done (``Unanswered.seen_by``)."""
    state: str | Unset = UNSET
    """It is set for a query with a ``search``, which also finds closed pull requests."""


@dataclass(frozen=True, slots=True)
class CopyPulls:
    """The matching pull requests in one voter's copy of a repository, which may be behind."""

    repository: RepoId
    version: int
    voters: VoterSet
    pulls: tuple[OpenPull, ...]


@wire("pull-report", 8 * MIB)
@dataclass(frozen=True, slots=True)
class PullReport(DirectReply):
    """The reply to ``PullQuery``, with the most recently updated pull requests. It has one more
    than ``PULLS_MAX`` of a kind if there are more."""

    copies: tuple[CopyPulls, ...]
    unread: tuple[RepoId, ...]
    """The repositories whose requests the node could not read in time."""
    is_partial: bool
    """Whether the node has left out further repositories."""
    searched_to: PullCursor | Unset = UNSET
    """If a ``search`` has ended early, the cursor of the last pull request that it has covered."""
