"""Pull requests and comments as GitHub's REST API lists them. A field has a default if old answers
lack it."""

import re
from datetime import datetime
from typing import Any, Literal

from msgspec import Struct

from node.cli.importing.pulls.model import GHOST, Person, SourceComment, ms_of
from node.records.pulls.records import Side

_PULL_PAGE = re.compile(r"/pull/(\d{1,12})#[^/]*\Z")


class Account(Struct, frozen=True):
    login: str
    id: int | None = None
    type: str = "User"


def person(account: Account | None) -> Person:
    """Only a user keeps the ID, so that a bot or a placeholder never becomes an account here."""
    if account is None or account.login == GHOST.login:
        return GHOST
    if account.type == "Bot":  # GraphQL omits the suffix
        return Person(account.login.removesuffix("[bot]") + "[bot]")
    return Person(account.login, account.id if account.type == "User" else None)


class _Repository(Struct, frozen=True):
    id: int
    full_name: str = ""


class _Branch(Struct, frozen=True):
    ref: str
    sha: str
    repo: _Repository | None = None
    """It is ``None`` if the fork was deleted."""


class Pull(Struct, frozen=True):
    number: int
    state: Literal["open", "closed"]
    title: str
    head: _Branch
    base: _Branch
    created_at: datetime
    updated_at: datetime
    node_id: str = ""
    user: Account | None = None
    body: str | None = None
    draft: bool = False
    closed_at: datetime | None = None
    merged_at: datetime | None = None
    requested_reviewers: list[object] | None = None
    requested_teams: list[object] | None = None

    @property
    def request_count(self) -> int:
        asked = *(self.requested_reviewers or ()), *(self.requested_teams or ())
        return len(asked) if self.state == "open" else 0


class Comment(Struct, frozen=True):
    id: int
    created_at: datetime
    updated_at: datetime
    html_url: str = ""
    user: Account | None = None
    body: str | None = None

    @property
    def number(self) -> int | None:
        """The number of its pull request. Only the page's URL tells that from an issue."""
        found = _PULL_PAGE.search(self.html_url)
        return int(found[1]) if found else None

    def translated(self, **more: Any) -> SourceComment:
        return SourceComment(
            id=self.id,
            author=person(self.user),
            body=self.body or "",
            created_ms=ms_of(self.created_at),
            updated_ms=ms_of(self.updated_at),
            **more,
        )


class LineComment(Comment, frozen=True):
    """The fields without ``original`` follow later pushes, and are null once it is outdated."""

    path: str = ""
    diff_hunk: str | None = None
    original_commit_id: str | None = None
    original_line: int | None = None
    original_start_line: int | None = None
    side: Side | None = None
    start_side: Side | None = None
    subject_type: str | None = None
    pull_request_review_id: int | None = None
    in_reply_to_id: int | None = None
