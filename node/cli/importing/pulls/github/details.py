"""Asks GraphQL for what REST shows only for one pull request at a time, or not at all: reviews,
dismissals, the merge, the commits' authors, resolved threads and numbers of comments."""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Annotated, Any

from msgspec import Meta, Struct

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.api import PAGES_MAX
from node.cli.importing.hosts.graphql import Graphql
from node.cli.importing.pulls.github.answers import Account, person
from node.cli.importing.pulls.model import Person, SourceDismissal, SourceReview, ms_of
from node.records.pulls.records import Verdict

_VERDICTS: dict[str, Verdict] = {"APPROVED": "approved", "CHANGES_REQUESTED": "changes_requested"}

# GitHub charges a point for 100 lists that a query might read, and each thread has a list. So the
# first page of threads is short.
QUERY = """
query(
  $ids: [ID!]!, $threads: Int!,
  $afterCommit: String, $afterReview: String, $afterThread: String, $afterDismissal: String
) {
  nodes(ids: $ids) {
    ... on PullRequest {
      mergedBy { ...account }
      mergeCommit { oid }
      comments { totalCount }
      commits(first: 100, after: $afterCommit) {
        pageInfo { hasNextPage endCursor }
        nodes { commit { author { user { ...account } } committer { user { ...account } } } }
      }
      reviews(first: 100, after: $afterReview) {
        pageInfo { hasNextPage endCursor }
        nodes { fullDatabaseId author { ...account } state body submittedAt commit { oid } }
      }
      reviewThreads(first: $threads, after: $afterThread) {
        pageInfo { hasNextPage endCursor }
        nodes {
          isResolved
          resolvedBy { ...account }
          comments(first: 1) { totalCount nodes { fullDatabaseId } }
        }
      }
      timelineItems(first: 100, after: $afterDismissal, itemTypes: [REVIEW_DISMISSED_EVENT]) {
        pageInfo { hasNextPage endCursor }
        nodes {
          ... on ReviewDismissedEvent {
            actor { ...account }
            createdAt
            dismissalMessage
            previousReviewState
            review { fullDatabaseId }
          }
        }
      }
    }
  }
}
fragment account on Actor { type: __typename login ... on User { id: databaseId } }
"""
FIRST_THREADS = 20


class _Node(Struct, rename="camel", kw_only=True):
    pass


class _PageInfo(_Node):
    has_next_page: bool = False
    end_cursor: str | None = None


class _List[Item](_Node):
    nodes: list[Item | None] = []
    total_count: int = 0
    page_info: _PageInfo | None = None

    def __iter__(self) -> Iterator[Item]:
        return (each for each in self.nodes if each is not None)

    @property
    def continues(self) -> bool:
        return bool(self.page_info and self.page_info.has_next_page)

    @property
    def cursor(self) -> str | None:
        return self.page_info.end_cursor if self.page_info else None

    def extend(self, page: _List[Item]) -> None:
        if self.continues:
            self.nodes += page.nodes
            self.page_info = page.page_info


class _Numbered(_Node):
    full_database_id: Annotated[str, Meta(pattern=r"^[0-9]{1,20}$")]

    @property
    def id(self) -> int:
        """The ID that it has in REST."""
        return int(self.full_database_id)


class _Commit(_Node):
    oid: str


class _Signature(_Node):
    user: Account | None


class _Authorship(_Node):
    author: _Signature | None
    committer: _Signature | None


class _ListedCommit(_Node):
    commit: _Authorship


class _Review(_Numbered):
    author: Account | None
    state: str
    body: str
    submitted_at: datetime | None
    commit: _Commit | None


class _Thread(_Node):
    is_resolved: bool
    resolved_by: Account | None
    comments: _List[_Numbered]


class _Dismissal(_Node):
    actor: Account | None
    created_at: datetime
    dismissal_message: str | None
    previous_review_state: str
    review: _Numbered | None

    def translated(self) -> SourceDismissal:
        """A push dismisses a stale approval without a reason."""
        reason = self.dismissal_message or ""
        return SourceDismissal(by=person(self.actor), at_ms=ms_of(self.created_at), reason=reason)


class Details(_Node):
    merged_by: Account | None
    merge_commit: _Commit | None
    comments: _List[object]
    commits: _List[_ListedCommit]
    reviews: _List[_Review]
    review_threads: _List[_Thread]
    timeline_items: _List[_Dismissal]

    @property
    def lists(self) -> dict[str, _List[Any]]:
        """The lists that have pages, by the query's variable for their cursors."""
        return {
            "afterCommit": self.commits,
            "afterReview": self.reviews,
            "afterThread": self.review_threads,
            "afterDismissal": self.timeline_items,
        }

    @property
    def line_comment_count(self) -> int:
        return sum(each.comments.total_count for each in self.review_threads)

    def committers(self) -> list[Person]:
        """GitHub does not tell who has pushed, but it knows most authors by their addresses."""
        commits = [each.commit for each in self.commits]
        signatures = [each for commit in commits for each in (commit.author, commit.committer)]
        return list(dict.fromkeys(person(each.user) for each in signatures if each and each.user))

    def resolvers(self) -> dict[int, Person]:
        """Returns who has resolved each thread, by the ID of its first comment."""
        resolved = (each for each in self.review_threads if each.is_resolved)
        return {first.id: person(each.resolved_by) for each in resolved for first in each.comments}

    def pending_reviews(self) -> set[int]:
        """GitHub shows the token's holder the reviews that they have not sent yet."""
        return {each.id for each in self.reviews if each.state == "PENDING"}

    def sent_reviews(self) -> list[SourceReview]:
        dismissals = {each.review.id: each for each in self.timeline_items if each.review}
        pending = self.pending_reviews()
        sent = (each for each in self.reviews if each.id not in pending)
        return [_translated(each, dismissals.get(each.id)) for each in sent]


class _Answer(_Node):
    nodes: list[Details | None]


def details_of(graphql: Graphql, ids: Sequence[str]) -> list[Details | None]:
    """Takes the pull requests' IDs in GraphQL. One that is gone has ``None``."""
    found = _ask(graphql, ids, threads=FIRST_THREADS)
    return [
        details and _completed(graphql, node_id, details)
        for node_id, details in zip(ids, found, strict=True)
    ]


def _completed(graphql: Graphql, node_id: str, found: Details) -> Details | None:
    lists = found.lists
    for _ in range(PAGES_MAX):
        if not any(each.continues for each in lists.values()):
            return found
        cursors = {name: each.cursor for name, each in lists.items()}
        (page,) = _ask(graphql, [node_id], threads=100, **cursors)
        if page is None:
            return None
        for name, each in lists.items():
            each.extend(page.lists[name])
    raise CommandError(f"the lists of a pull request have not ended after {PAGES_MAX:,} pages")


def _ask(graphql: Graphql, ids: Sequence[str], **variables: object) -> list[Details | None]:
    found = graphql.ask(QUERY, _Answer, {"ids": ids, **variables}, despite={"NOT_FOUND"}).nodes
    if len(found) != len(ids):
        raise CommandError(f"GraphQL has returned {len(found)} of {len(ids)} pull requests")
    return found


def _translated(review: _Review, dismissal: _Dismissal | None) -> SourceReview:
    """A dismissal replaces the review's state. Only its event has the verdict."""
    state = dismissal.previous_review_state if dismissal else review.state
    return SourceReview(
        id=review.id,
        author=person(review.author),
        verdict=_VERDICTS.get(state, "commented"),
        body=review.body,
        head=review.commit.oid if review.commit else "",
        at_ms=ms_of(review.submitted_at),
        dismissal=dismissal.translated() if dismissal else None,
    )
