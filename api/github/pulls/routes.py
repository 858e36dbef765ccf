"""The routes of pull requests, below a repository's path. The service checks further rights."""

from collections.abc import Awaitable, Callable
from functools import partial

from starlette.responses import Response

from api.authorization import ADMIN, FETCH, READ, WRITE, Needs
from api.github.pulls import (
    auto_merges,
    build_releases,
    checks,
    code_owners,
    comments,
    imports,
    numbers,
    removal,
    requests,
    reviews,
    search,
    templates,
)
from api.github.request import ApiRequest

_PULL = "/pulls/{number:int}"
_ISSUE = "/issues/{number:int}"
_REVIEW = _PULL + "/reviews/{review:int}"
_ON_LINE = "/pulls/comments/{comment:int}"
_IN_CONVERSATION = "/issues/comments/{comment:int}"

ROUTES: tuple[tuple[str, str, Needs, Callable[[ApiRequest], Awaitable[Response]]], ...] = (
    ("GET", "/codeowners/errors", FETCH, code_owners.errors),
    ("GET", "/pulls", FETCH, requests.index),
    ("POST", "/pulls", WRITE, requests.create),
    ("GET", "/pulls/search", FETCH, search.index),
    ("GET", "/pulls/checks", FETCH, checks.show),
    ("GET", "/pulls/templates", FETCH, templates.index),
    ("GET", "/pulls/queue", FETCH, auto_merges.queue),
    ("PUT", "/pulls/last_number", ADMIN, numbers.skip),
    ("GET", "/pulls/imported", ADMIN, imports.index),
    ("POST", "/pulls/imported", ADMIN, imports.create),
    ("GET", _PULL, FETCH, requests.show),
    ("PATCH", _PULL, READ, requests.update),
    ("DELETE", _PULL, ADMIN, removal.remove),
    ("GET", _PULL + "/commits", FETCH, partial(requests.contents, "commits_ahead")),
    ("GET", _PULL + "/files", FETCH, partial(requests.contents, "files_ahead")),
    ("GET", _PULL + "/merge", FETCH, requests.is_merged),
    ("PUT", _PULL + "/merge", WRITE, requests.merge),
    ("PUT", _PULL + "/auto_merge", WRITE, auto_merges.enable),
    ("DELETE", _PULL + "/auto_merge", WRITE, auto_merges.disable),
    ("PUT", _PULL + "/update-branch", READ, requests.update_branch),
    ("PUT", _PULL + "/release", WRITE, build_releases.create),
    ("GET", _PULL + "/requested_reviewers", FETCH, requests.reviewers),
    ("POST", _PULL + "/requested_reviewers", READ, requests.add_reviewers),
    ("DELETE", _PULL + "/requested_reviewers", READ, requests.remove_reviewers),
    ("GET", _ISSUE, FETCH, requests.issue),
    ("GET", _ISSUE + "/labels", FETCH, requests.labels),
    *(
        (method, _ISSUE + "/labels", WRITE, partial(requests.refuse, "labels"))
        for method in ("POST", "PUT")
    ),
    ("POST", _ISSUE + "/assignees", WRITE, partial(requests.refuse, "assignees")),
    ("GET", _PULL + "/reviews", FETCH, reviews.index),
    ("POST", _PULL + "/reviews", READ, reviews.create),
    ("GET", _REVIEW, FETCH, reviews.show),
    ("PUT", _REVIEW, READ, reviews.update),
    ("PUT", _REVIEW + "/dismissals", READ, reviews.dismiss),
    ("GET", _REVIEW + "/comments", FETCH, reviews.comments_of),
    ("GET", _PULL + "/comments", FETCH, partial(comments.index, "line")),
    ("POST", _PULL + "/comments", READ, comments.create_on_line),
    ("POST", _PULL + "/comments/{comment:int}/replies", READ, comments.reply),
    ("GET", _ON_LINE, FETCH, partial(comments.show, "line")),
    ("PATCH", _ON_LINE, READ, partial(comments.update, "line")),
    ("DELETE", _ON_LINE, READ, partial(comments.delete, "line")),
    ("GET", _ISSUE + "/comments", FETCH, partial(comments.index, "conversation")),
    ("POST", _ISSUE + "/comments", READ, comments.create),
    ("GET", _IN_CONVERSATION, FETCH, partial(comments.show, "conversation")),
    ("PATCH", _IN_CONVERSATION, READ, partial(comments.update, "conversation")),
    ("DELETE", _IN_CONVERSATION, READ, partial(comments.delete, "conversation")),
)
