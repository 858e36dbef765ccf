"""The stored records of pull requests, and their limits.

Only what people have said or done is stored. An open pull request follows its branch, unless it is
a proposal. Whether an approval counts is computed when somebody asks. Accounts are stored under
their names of that time.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Literal

from msgspec import Struct

from node.protocol.model.ids import Oid, RefName
from node.protocol.model.proposal_refs import pull_ref
from node.records.access.merge_methods import Method as Method
from node.records.access.visibility import Visibility

TITLE_LENGTH_MAX = 256
BODY_LENGTH_MAX = 65_536
OPEN_MAX = 1000
"""How many requests of one repository may be open."""
NUMBER_MAX = 10**9
COMMENTS_MAX = 1000
"""How many comments and texts of reviews one pull request may have."""
COMMENTS_BYTES_MAX = 4 * 1024**2
REVIEWS_MAX = 500
VERDICTS_RESERVED = 100
"""So many of a pull request's reviews are kept for verdicts, because readers can write the
others."""
REVIEWERS_MAX = 15
IDS_PER_REQUEST = 10**6
"""The ID of a review or a comment begins with its pull request's number, so it needs no index."""
RECEIPTS_MAX = 100
"""How many of its latest writes with a key a pull request remembers."""
INTENTS_MAX = 100
"""How many pull requests of one repository may wait for an automatic merge."""
DEPARTURES_MAX = 20
"""How many of its latest departures a pull request keeps."""
DONE_MAX = 200
"""How many people can have marked one pull request as done. The oldest mark gives way."""
READINGS_MAX = 200
"""For how many people one pull request remembers the diff. The oldest reading gives way."""
WHOLE_FILE = 0
"""The line of a comment about a whole file."""

State = Literal["open", "closed", "merged"]
Verdict = Literal["approved", "changes_requested", "commented"]
Side = Literal["LEFT", "RIGHT"]
Safeguard = Literal["approvals", "statuses"]
Cause = Literal[
    "cancelled",
    "closed",
    "draft",
    "base-changed",
    "pushed",
    "rights",
    "restored",
    "unprotected",
    "unmet",
    "conflict",
    "failed",
    "unbuilt",
    "timed-out",
    "refused",
    "error",
]
"""Why an automatic merge has ended, or has left the queue. ``intents.py`` has a text for each."""


class _Record(Struct, frozen=True, omit_defaults=True):
    pass


class Proposal(_Record, frozen=True):
    """The head of a pull request that has no branch. Its commit is the record's ``head_oid``, and
    only the record keeps it. So each push to it is a write of that record."""

    author: str
    topic: str
    """Tells the author's open proposals for one base apart."""
    writers_may_push: bool = False
    released: Oid | None = None
    """The commit that a writer has last released for building. A push leaves it as it is."""
    released_by: str = ""
    size_bytes: int = 0
    """The size of all packs that were pushed to it."""
    removed_by: str = ""
    """The admin who has removed it for good. The record then has nothing that anybody has sent."""

    def __str__(self) -> str:
        """Returns GitHub's label for the branch of a fork. No branch can have such a name."""
        return f"{self.author}:{self.topic}"


type Head = str | Proposal
"""What a pull request merges: a branch, by its short name, or a proposal."""


class WithHead:
    """What a record, its entry in an index and the note of its write derive from the head."""

    __slots__ = ()
    if TYPE_CHECKING:

        @property
        def number(self) -> int: ...
        @property
        def head(self) -> Head: ...

    @property
    def branch(self) -> str | None:
        return self.head if isinstance(self.head, str) else None

    @property
    def proposal(self) -> Proposal | None:
        return self.head if isinstance(self.head, Proposal) else None

    @property
    def head_name(self) -> str:
        """The branch or the topic. On GitHub, such a name also finds the branches of forks."""
        return self.head if isinstance(self.head, str) else self.head.topic

    @property
    def is_removed(self) -> bool:
        return bool(self.proposal and self.proposal.removed_by)

    @property
    def head_ref(self) -> RefName:
        """A proposal's ref is computed, so the repository's refs never include it."""
        return branch_ref(self.head) if isinstance(self.head, str) else pull_ref(self.number)


class Dismissal(_Record, frozen=True):
    by: str
    at_ms: int
    comment: int
    """The ID of the comment that gives the reason."""


class Review(_Record, frozen=True):
    """A verdict on the diff from ``fork`` to ``head``. Its text is the comment with the same ID."""

    id: int
    author: str
    verdict: Verdict
    base: str
    head: Oid
    fork: str
    """The merge base, or an empty string if there was none."""
    at_ms: int
    dismissal: Dismissal | None = None
    is_imported: bool = False
    was_dismissed: bool = False
    """Whether the source of an import has dismissed it."""


class Reading(Struct, frozen=True, array_like=True):
    """The diff that an account was last shown."""

    login: str
    fork: str
    head: Oid


class Anchor(_Record, frozen=True):
    """The lines, or the whole file, that a comment was written on."""

    path: str
    side: Side
    line: int
    head: Oid
    fork: Oid
    """``line`` is in this commit if the side is ``LEFT``, and otherwise in ``head``."""
    hunk: str
    """The last lines of the diff up to ``line``. They outlast the commits."""
    start_line: int | None = None
    position: int | None = None
    """The line's place in the file's diff, if the diff shows it."""

    @property
    def commit(self) -> Oid:
        return self.fork if self.side == "LEFT" else self.head

    @property
    def is_whole_file(self) -> bool:
        return self.line == WHOLE_FILE


class Comment(_Record, frozen=True):
    id: int
    author: str
    body: str
    created_ms: int
    updated_ms: int
    kind: Literal["conversation", "line", "review"] = "conversation"
    review: int | None = None
    """The review with which a line's comment was sent."""
    reply_to: int | None = None
    anchor: Anchor | None = None
    is_imported: bool = False

    @property
    def thread(self) -> int:
        """The ID of the thread's first comment, which may have been deleted."""
        return self.reply_to or self.id


class Resolution(_Record, frozen=True):
    """Who has last resolved or reopened a thread."""

    thread: int
    is_resolved: bool
    by: str
    is_imported: bool = False


class Done(_Record, frozen=True):
    """What a person had seen when they took the pull request off their list."""

    login: str
    last_id: int
    """The ID of the latest review or comment."""
    head: Oid
    at_ms: int
    groups: tuple[str, ...] = ()
    """The person's groups that were asked for a review, and have been ever since."""


class Receipt(Struct, frozen=True, array_like=True):
    """Shows that the write with this key has happened, so that no node repeats it."""

    key: str
    id: int
    """The first review or comment that the write has made. Otherwise it names only the pull
    request."""

    @property
    def number(self) -> int:
        return number_of_id(self.id)


class CommentEntry(Struct, frozen=True, array_like=True):
    """What a pull request's own record knows about one of its comments."""

    id: int
    kind: Literal["conversation", "line", "review"]
    size_bytes: int


class Size(_Record, frozen=True):
    commits: int = 0
    additions: int = 0
    deletions: int = 0
    changed_files: int = 0


class CountedStatus(_Record, frozen=True):
    context: str
    state: str
    reporter: str


class OwnedPaths(_Record, frozen=True):
    """The changed paths that have the same code owners, and who has approved for those owners."""

    owners: tuple[str, ...]
    paths: tuple[str, ...]
    """The first of the paths."""
    path_count: int
    approvers: tuple[str, ...]


class Evidence(_Record, frozen=True):
    """What was true when the base branch moved. It is written with that move, and stays."""

    merged_by: str
    """The credential, as in the repository's history."""
    method: Method
    commit: Oid
    """The base branch's new tip. Its former tip is the pull request's ``base_oid``."""
    approvers: tuple[str, ...] = ()
    """The accounts whose approvals counted."""
    statuses: tuple[CountedStatus, ...] = ()
    """The latest statuses of the head, or of the candidate: those that a rule required, and then
    the others."""
    approvals_required: int | None = None
    """The highest number that a rule demanded, or ``None`` if no rule demanded a pull request."""
    exempt: bool = False
    """Whether the approvals fell short, and a rule's ``skip_review`` allowed that."""
    title: str = ""
    """The title at the merge. It is copied here when the pull request gets another."""
    owners: tuple[OwnedPaths, ...] = ()
    asked_by: str = ""
    """The account that had asked for an automatic merge. It is empty after a direct merge."""
    asked_ms: int = 0
    tested: Oid | None = None
    """The commit that has ``statuses``, after an automatic merge. If that has come through a queue,
    this is ``commit``."""

    @property
    def is_approved(self) -> bool:
        return bool(self.approvers) and not self.exempt


class Candidate(_Record, frozen=True):
    """The commit that the base will move to if it passes."""

    branch: str
    commit: Oid
    tree: str
    parent: Oid
    """What it was built on: the base's tip, or the candidate before it."""
    built_ms: int
    after_status: int = 0
    """Only statuses with a higher ID count. The others were reported before it was built."""


class Origin(_Record, frozen=True):
    """The repository in which an intent was given. In a copy of it, the intent is void."""

    founder: str
    """One of the journals that identify the cluster."""
    repository: str
    deleted_at_version: int


class Intent(_Record, frozen=True):
    """A writer's wish that the pull request be merged when it is ready."""

    giver: str
    """The account, or else the repository's credential."""
    actor: str
    """The credential, as in the repository's history."""
    token_sha256: str
    """Identifies the credential if it is a token, whose name may be given again. Never show it."""
    method: Method
    base: str
    head: Oid
    fork: str
    """The giver has agreed to the diff from ``fork`` to ``head``."""
    asked_ms: int
    origin: Origin
    version: int
    labeled: int
    """The repository's version, and its ``Register.labeled``, when ``head`` was agreed to."""
    title: str | None = None
    message: str | None = None
    safeguards: tuple[Safeguard, ...] = ()
    """What the base's rules required when it was given. The giver relies on that."""
    is_queued: bool = False
    candidate: Candidate | None = None
    conflicts_with: Oid | None = None
    """The earlier candidate on which none could be built."""


class Wish(_Record, frozen=True):
    """How somebody has wanted a pull request to be merged."""

    method: Method
    title: str | None = None
    message: str | None = None


class Departure(_Record, frozen=True):
    """An automatic merge has ended without landing, or has left the queue to wait again."""

    id: int
    """The departures of a pull request are counted from 1."""
    giver: str
    cause: Cause
    at_ms: int
    has_ended: bool
    was_queued: bool = False
    by: str = ""
    """Whose write has caused it. It is empty if the cluster has decided."""
    detail: str = ""
    """It may name rules and pushers, so it is not for guests."""
    candidate: Candidate | None = None
    url: str = ""
    """The link of the status that has failed, or that was still pending."""


class Standing(Struct, frozen=True, array_like=True):
    """What decides whether a pull request can be merged, and what it would bring."""

    state: State
    base: str
    proposed: Oid | None
    """The head of a proposal."""

    @classmethod
    def of(cls, pull: Pull) -> Standing:
        return cls(pull.state, pull.base, pull.head_oid if pull.proposal else None)


class Copy(Struct, frozen=True, array_like=True):
    """Connects a review or a comment at an import's source with its ID here."""

    key: str
    id: int
    author: str = ""
    fingerprint: str = ""
    """These two describe the text that the import has stored."""


class Imported(_Record, frozen=True):
    """What an import has said about a pull request. None of it is evidence (``imports.py``)."""

    source: str
    version: str
    at_ms: int
    """When it first arrived."""
    standing: Standing
    fingerprints: dict[str, str] = {}
    """These two are as the import has last stored them. The keys are fields of ``Pull``."""
    importers: tuple[str, ...] = ()
    """They could have made the change up, so they cannot approve it until its author has asked for
    a review here."""
    first_head: Oid | None = None
    """Where the source had the branch when the pull request arrived."""
    merge_commit: Oid | None = None
    merged_by: str = ""
    reviews: tuple[Review, ...] = ()
    copies: tuple[Copy, ...] = ()
    edited: tuple[int, ...] = ()
    """The IDs of the copies whose texts were edited or deleted here."""
    commits: tuple[Oid, ...] = ()
    """The heads on which the reviews and comments were written."""
    is_cut: bool = False
    """Whether texts were shortened or left out."""


class Pull(_Record, WithHead, frozen=True):
    number: int
    author: str
    title: str
    head: Head
    base: str
    """The short name of a branch."""
    head_oid: Oid
    base_oid: Oid
    """The tips at the latest write. A branch's counts once the pull request is closed, or the
    branch is gone."""
    created_ms: int
    updated_ms: int
    state: State = "open"
    body: str | None = None
    draft: bool = False
    closed_ms: int = 0
    pushers: tuple[str, ...] = ()
    """Who has brought commits into the pull request. With a repository's credential comes its
    maker."""
    pushed_oid: Oid | None = None
    """The tip up to which ``pushers`` is complete. Later pushes are in the repository's history."""
    updaters: tuple[str, ...] = ()
    """Who has had the present base merged into the branch. That is no push while the base stays."""
    is_base_unconfirmed: bool = False
    """Whether the base has changed without the author, who has not asked for a review since.
    The change may then include commits that the author has never proposed."""
    reviewers: tuple[str, ...] = ()
    """The accounts from which a review is requested."""
    reviewer_groups: tuple[str, ...] = ()
    """The groups from which a review is requested."""
    asked_owners: tuple[str, ...] = ()
    """The code owners who have been asked for a review. Each is asked only once."""
    told_admins: tuple[str, ...] = ()
    """The admins who have been told that it waits for them, because its author is gone."""
    reviews: tuple[Review, ...] = ()
    """Those that were given here. ``all_reviews`` adds the imported ones."""
    readings: tuple[Reading, ...] = ()
    comments: tuple[CommentEntry, ...] = ()
    resolutions: tuple[Resolution, ...] = ()
    done: tuple[Done, ...] = ()
    receipts: tuple[Receipt, ...] = ()
    last_id: int = 0
    """How many IDs the pull request has given to reviews and comments."""
    size: Size = Size()
    """The size of the change, which is stored when the pull request is closed."""
    evidence: Evidence | None = None
    visibility: Visibility = "private"
    """The repository's, at the latest write that found ``head_oid`` on the branch. Once the branch
    is gone, the head is published no more widely than that."""
    intent: Intent | None = None
    departures: tuple[Departure, ...] = ()
    last_wish: Wish | None = None
    """That of the automatic merge that has ended last. It is offered to whoever asks again."""
    imported: Imported | None = None

    @property
    def is_open(self) -> bool:
        return self.state == "open"

    @property
    def base_ref(self) -> RefName:
        return branch_ref(self.base)

    @property
    def landed(self) -> Oid | None:
        """The commit to which its merge has moved the base, here or at an import's source."""
        if self.evidence:
            return self.evidence.commit
        return self.imported.merge_commit if self.imported else None

    @property
    def merged_by(self) -> str:
        """The credential, or the login that an import has named."""
        if self.evidence:
            return self.evidence.merged_by
        return self.imported.merged_by if self.imported else ""

    @property
    def importers(self) -> tuple[str, ...]:
        return self.imported.importers if self.imported else ()

    @property
    def all_reviews(self) -> Sequence[Review]:
        """For showing. No imported review may count for anything."""
        if not self.imported:
            return self.reviews
        return sorted((*self.imported.reviews, *self.reviews), key=lambda each: each.id)

    def resolution(self, thread: int) -> Resolution | None:
        return next((each for each in self.resolutions if each.thread == thread), None)


class Summary(Struct, WithHead, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """An entry of an index: enough to select, sort and advertise requests without their records."""

    number: int
    state: State
    head: Head
    base: str
    head_oid: Oid
    updated_ms: int
    commit: Oid | None
    """The commit that a merge has landed."""
    visibility: Visibility = "private"
    imported: str = ""
    """``Imported.version``."""

    @classmethod
    def of(cls, pull: Pull) -> Summary:
        return cls(
            pull.number,
            pull.state,
            pull.head,
            pull.base,
            pull.head_oid,
            pull.updated_ms,
            pull.landed,
            pull.visibility,
            pull.imported.version if pull.imported else "",
        )


class Counter(_Record, frozen=True):
    last: int = 0
    """The highest number that was given to a pull request, here or at the source of an import."""
    revision: int = 0
    """Increased by every write that gives a pair of branches an open pull request. Two such writes
    therefore conflict, and cannot both take the same pair."""
    skipped: int = 0
    """How many numbers an import has left unused."""
    source: str = ""
    cursor: int = 0
    """How far an import from ``source`` has come."""
    removed: tuple[Oid, ...] = ()
    """The commits that sweeps have removed, oldest first. No import may bring them back."""


class Slot(Struct, frozen=True, array_like=True):
    """An entry in a repository's list of intents. The list is in the order of joining a queue."""

    number: int
    base: str
    is_queued: bool
    first_since_ms: int = 0
    """When it became the first in the queue of its base, or 0 if it is not."""


def branch_ref(name: str) -> RefName:
    return RefName(f"refs/heads/{name}")


def number_of_id(identifier: int) -> int:
    """Returns the number of the pull request that has this review or comment."""
    return identifier // IDS_PER_REQUEST
