"""The parts of Gitea's answers that an import reads."""

from datetime import datetime

from msgspec import Struct

from node.cli.importing.pulls.model import GHOST, Person


class User(Struct, frozen=True):
    id: int
    login: str


def person(user: User | None) -> Person:
    """Deleted accounts and Gitea's own have IDs below 1."""
    if user is None or user.id in (0, -1):
        return GHOST
    return Person(user.login, user.id if user.id > 0 else None)


class Repository(Struct, frozen=True):
    id: int
    full_name: str
    created_at: datetime
    original_url: str = ""
    """Where Gitea has migrated it from."""

    def has_migrated(self, at: datetime) -> bool:
        """Whether what happened at this time has come from another host."""
        return bool(self.original_url) and at < self.created_at


class Base(Struct, frozen=True):
    label: str
    repo: Repository


class Head(Struct, frozen=True):
    label: str
    """The branch, even if it is gone. A pull request that came by AGit has none."""
    sha: str
    """The branch's present tip, even after the pull request was closed."""
    repo: Repository | None = None


class Pull(Struct, frozen=True, kw_only=True):
    number: int
    user: User | None = None
    title: str
    body: str | None = None
    state: str
    draft: bool = False
    comments: int | None = None
    review_comments: int | None = None
    """Despite its name, it counts reviews. Some versions omit it if there are none."""
    base: Base
    head: Head
    merge_base: str = ""
    merged: bool = False
    merge_commit_sha: str | None = None
    merged_by: User | None = None
    """Gitea 1.25 leaves it out of lists."""
    created_at: datetime
    updated_at: datetime
    closed_at: datetime | None = None
    merged_at: datetime | None = None

    @property
    def is_open(self) -> bool:
        return self.state == "open" and not self.merged


class Review(Struct, frozen=True, kw_only=True):
    id: int
    user: User | None = None
    state: str
    body: str = ""
    """The text as it was sent. An edit changes only the review's event."""
    commit_id: str = ""
    """It is empty if Gitea has migrated the review."""
    dismissed: bool = False
    """Also set if the author has given another verdict since."""
    comments_count: int = 0
    submitted_at: datetime
    """When the review was begun."""


class LineComment(Struct, frozen=True, kw_only=True):
    id: int
    user: User | None = None
    resolver: User | None = None
    body: str
    path: str
    position: int = 0
    """The line on the right side."""
    original_position: int = 0
    """The line on the left side."""
    commit_id: str = ""
    """Usually the commit that has last changed the line, rather than the head."""
    diff_hunk: str = ""
    created_at: datetime
    updated_at: datetime


class Event(Struct, frozen=True, kw_only=True):
    """An entry of a timeline. Its ID is in one sequence with those of comments on lines."""

    id: int
    type: str
    user: User | None = None
    body: str = ""
    review_id: int = 0
    created_at: datetime
    updated_at: datetime


class Push(Struct, frozen=True):
    """The body of the event ``pull_push``. The new head comes last."""

    commit_ids: list[str] | None = None


class Asset(Struct, frozen=True):
    uuid: str


class Issue(Struct, frozen=True):
    number: int
    assets: list[Asset] | None = None


class Comment(Struct, frozen=True, kw_only=True):
    """A comment in the conversation of an issue or a pull request."""

    pull_request_url: str = ""
    assets: list[Asset] | None = None
    created_at: datetime
    updated_at: datetime

    @property
    def number(self) -> int | None:
        """That of its pull request."""
        last = self.pull_request_url.rpartition("/")[2]
        return int(last) if last.isdecimal() else None
