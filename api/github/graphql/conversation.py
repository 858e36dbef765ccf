"""The comments, reviews and requested reviewers of a pull request."""

from itertools import count
from typing import Any

from api.github.graphql import commits, owners
from api.github.graphql.objects import PAGE_MAX, Resolvers, page_of, renamed
from api.github.graphql.work import Work
from node.service.github.values import Json

_TEXT = "id:node_id databaseId:id body url:html_url authorAssociation:author_association imported"


def comment(work: Work, shown: Json) -> Json:
    return _text(work, shown) | {
        **renamed(shown, "createdAt:created_at updatedAt:updated_at"),
        "includesCreatedEdit": shown["updated_at"] != shown["created_at"],
    }


def review(work: Work, path: str, shown: Json) -> Json:
    return _text(work, shown) | {
        **renamed(shown, "state submittedAt:submitted_at"),
        "commit": commits.commit(path, shown["commit_id"]),
    }


def _text(work: Work, shown: Json) -> Json:
    author = owners.actor(shown["user"])
    is_own = author["login"] == work.req.login
    return renamed(shown, _TEXT) | {"author": author, "viewerDidAuthor": is_own}


async def _whole(work: Work, path: str) -> list[Json]:
    """Reads all pages. A request has at most 1,000 comments and 500 reviews."""
    found: list[Json] = []
    for page in count(1):
        found += await work.read(path, per_page=PAGE_MAX, page=page)
        if len(found) < page * PAGE_MAX:
            break
    return found


async def _comments(work: Work, pull: Json, **page: Any) -> Json:
    path = f"{pull['path']}/issues/{pull['number']}/comments"
    found = page_of(await _whole(work, path), **page)
    return found | {"nodes": [comment(work, each) for each in found["nodes"]]}


async def _reviews(work: Work, pull: Json, **page: Any) -> Json:
    return _page_of_reviews(work, pull, await _whole(work, f"{pull['pullPath']}/reviews"), page)


async def _latest_reviews(work: Work, pull: Json, **page: Any) -> Json:
    """As on GitHub, the author and those who were asked to review again are left out."""
    found = await _whole(work, f"{pull['pullPath']}/reviews")
    omitted = {pull["author"]["login"], *(each["login"] for each in pull["reviewers"])}
    native_last = sorted(found, key=lambda each: not each["imported"])
    latest = {each["user"]["login"]: each for each in native_last}
    kept = [each for login, each in latest.items() if login not in omitted]
    return _page_of_reviews(work, pull, kept, page)


def _page_of_reviews(work: Work, pull: Json, reviews: list[Json], page: Json) -> Json:
    found = page_of(reviews, **page)
    return found | {"nodes": [review(work, pull["path"], each) for each in found["nodes"]]}


def _requests(work: Work, pull: Json, **page: Any) -> Json:
    organization = pull["repository"]["nameWithOwner"].partition("/")[0].lower()
    accounts = map(owners.actor, pull["reviewers"])
    teams = (owners.team(work, organization, each) for each in pull["teams"])
    requests = [{"requestedReviewer": each} for each in (*accounts, *teams)]
    return page_of(requests, **page)


RESOLVERS: Resolvers = {
    "PullRequest.comments": _comments,
    "PullRequest.reviews": _reviews,
    "PullRequest.latestReviews": _latest_reviews,
    "PullRequest.reviewRequests": _requests,
}
