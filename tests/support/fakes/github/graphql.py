"""Answers GraphQL's queries about pull requests from what REST would show."""

from functools import cache

from graphql import build_schema, graphql_sync

SCHEMA = """
scalar BigInt
scalar DateTime
scalar GitObjectID
enum PullRequestReviewState { PENDING COMMENTED APPROVED CHANGES_REQUESTED DISMISSED }
enum PullRequestTimelineItemsItemType { REVIEW_DISMISSED_EVENT }
interface Node { id: ID! }
interface Actor { login: String! }
type User implements Actor { login: String! databaseId: Int }
type Bot implements Actor { login: String! }
type Mannequin implements Actor { login: String! }
type Commit { oid: GitObjectID! author: GitActor committer: GitActor }
type GitActor { user: User }
type PageInfo { hasNextPage: Boolean! endCursor: String }
type Query { nodes(ids: [ID!]!): [Node]! }
type PullRequest implements Node {
  id: ID!
  commits(first: Int, after: String): PullRequestCommitConnection!
  mergedBy: Actor
  mergeCommit: Commit
  comments: IssueCommentConnection!
  reviews(first: Int, after: String): PullRequestReviewConnection
  reviewThreads(first: Int, after: String): PullRequestReviewThreadConnection!
  timelineItems(
    first: Int, after: String, itemTypes: [PullRequestTimelineItemsItemType!]
  ): PullRequestTimelineItemsConnection!
}
type PullRequestCommitConnection { pageInfo: PageInfo! nodes: [PullRequestCommit] }
type PullRequestCommit { commit: Commit! }
type IssueCommentConnection { totalCount: Int! }
type PullRequestReviewConnection { pageInfo: PageInfo! nodes: [PullRequestReview] }
type PullRequestReview {
  fullDatabaseId: BigInt
  author: Actor
  state: PullRequestReviewState!
  body: String!
  submittedAt: DateTime
  commit: Commit
}
type PullRequestReviewThreadConnection { pageInfo: PageInfo! nodes: [PullRequestReviewThread] }
type PullRequestReviewThread {
  isResolved: Boolean!
  resolvedBy: User
  comments(first: Int): PullRequestReviewCommentConnection!
}
type PullRequestReviewCommentConnection { totalCount: Int! nodes: [PullRequestReviewComment] }
type PullRequestReviewComment { fullDatabaseId: BigInt }
type PullRequestTimelineItemsConnection { pageInfo: PageInfo! nodes: [PullRequestTimelineItems] }
union PullRequestTimelineItems = ReviewDismissedEvent
type ReviewDismissedEvent {
  actor: Actor
  createdAt: DateTime!
  dismissalMessage: String
  previousReviewState: PullRequestReviewState!
  review: PullRequestReview
}
"""
"""A part of GitHub's schema. ``tests/longruns/github_recordings.py`` compares the two."""


@cache
def schema():
    return build_schema(SCHEMA)


def answer(pulls, query, variables):
    """``pulls`` has each ``FakePull`` by its ID in GraphQL."""
    root = {"nodes": lambda _, ids: [_pull(pulls[each]) if each in pulls else None for each in ids]}
    found = graphql_sync(schema(), query, root, variable_values=variables).formatted
    gone = [{"type": "NOT_FOUND"} for each in variables["ids"] if each not in pulls]
    return found | {"errors": gone} if gone else found


def _pull(pull):
    threads = {}
    for each in pull.line_comments:
        threads.setdefault(each.get("in_reply_to_id", each["id"]), []).append(each)
    return {
        "__typename": "PullRequest",
        "commits": _list(_commit(*each) for each in pull.commits),
        "mergedBy": _actor(pull.merged_by),
        "mergeCommit": pull.merge_commit and {"oid": pull.merge_commit},
        "comments": {"totalCount": len(pull.comments)},
        "reviews": _list(map(_review, pull.reviews)),
        "reviewThreads": _list(_thread(pull, *each) for each in threads.items()),
        "timelineItems": _list(map(_dismissal, pull.dismissals)),
    }


def _list(items):
    items = list(items)

    def page(_, first, after=None, **_filters):
        assert 0 < first <= 100
        start = int(after or 0)
        nodes = items[start : start + first]
        end = start + len(nodes)
        info = {"hasNextPage": end < len(items), "endCursor": str(end) if nodes else None}
        return {"nodes": nodes, "totalCount": len(items), "pageInfo": info}

    return page


def _actor(user):
    if user is None or user["login"] == "ghost":
        return None
    login = user["login"].removesuffix("[bot]")
    return {"__typename": user.get("type", "User"), "login": login, "databaseId": user["id"]}


def _commit(author, committer):
    return {
        "commit": {"author": {"user": _actor(author)}, "committer": {"user": _actor(committer)}}
    }


def _review(review):
    return {
        "fullDatabaseId": str(review["id"]),
        "author": _actor(review["user"]),
        "state": review["state"],
        "body": review["body"],
        "submittedAt": review.get("submitted_at"),
        "commit": review["commit_id"] and {"oid": review["commit_id"]},
    }


def _thread(pull, first_id, comments):
    return {
        "isResolved": first_id in pull.resolvers,
        "resolvedBy": _actor(pull.resolvers.get(first_id)),
        "comments": _list({"fullDatabaseId": str(each["id"])} for each in comments),
    }


def _dismissal(event):
    dismissed = event["dismissed_review"]
    return {
        "__typename": "ReviewDismissedEvent",
        "actor": _actor(event["actor"]),
        "createdAt": event["created_at"],
        "dismissalMessage": dismissed["dismissal_message"],
        "previousReviewState": dismissed["state"].upper(),
        "review": {"fullDatabaseId": str(dismissed["review_id"])},
    }
