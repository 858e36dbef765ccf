"""Reads one kind of comments for a whole repository, instead of one request per pull request.

The list only saves requests. A pull request for which it has too few or too many is asked for its
own, as happens in an update if older comments exist.
"""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Literal

from node.cli.client.errors import CommandError
from node.cli.client.progress import Progress, request_reporter
from node.cli.client.repositories import next_page
from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.pulls.github.answers import Comment
from node.cli.importing.pulls.model import ms_of

PAGE_SIZE = 100
KEPT_MAX = 100_000
"""How many comments stay in memory."""
REQUESTS_MAX = 20_000


class CommentList[Kind: Comment]:
    def __init__(
        self, api: SourceApi, repository: str, route: Literal["issues", "pulls"], shape: type[Kind]
    ) -> None:
        """``repository`` is its URL in the API."""
        self._api = api
        self._url = f"{repository}/{route}"
        self._shape = shape
        self._kept: dict[int, dict[int, Kind]] = {}
        self.changed_ms: dict[int, int] = {}
        """When a comment of each pull request was last written or edited, as far as the list
        goes."""

    def load(self, since_ms: int) -> None:
        """Reads the comments that were written or edited since then. GitHub may time out on the
        complete list of a large repository. That is no failure, because no pull request is known
        only from that list."""
        self._kept = {}
        self.changed_ms = {}
        room = KEPT_MAX
        progress = Progress(request_reporter())
        try:
            for read, comment in enumerate(self._since(since_ms)):
                progress.report(f"{read:,} comments read from {self._url}/comments")
                number = comment.number
                if number is None:
                    continue
                self.changed_ms[number] = ms_of(comment.updated_at)
                if room:
                    self._kept.setdefault(number, {})[comment.id] = comment
                    room -= 1
        except CommandError:
            if since_ms:
                raise

    def of(self, number: int, count: int) -> list[Kind]:
        """Returns the comments of a pull request that has so many, oldest first."""
        found = list(self._kept.get(number, {}).values()) if count else []
        if len(found) != count:
            first = self._api.get(f"{self._url}/{number}/comments?per_page={PAGE_SIZE}")
            found = list(self._api.items(first, self._shape, "comments"))
        return sorted(found, key=lambda each: each.id)

    def _since(self, since_ms: int) -> Iterator[Kind]:
        """Each request begins at the last time of the one before, so some comments are repeated.
        Page numbers would skip one after an edit, and GitHub refuses the high ones. It does not
        say whether ``since`` includes its own second."""
        page = 1
        since_s = max(since_ms // 1000 - 1, 0)
        for _ in range(REQUESTS_MAX):
            since = f"{datetime.fromtimestamp(since_s, UTC):%Y-%m-%dT%H:%M:%SZ}"
            query = f"sort=updated&direction=asc&since={since}&per_page={PAGE_SIZE}&page={page}"
            answer = self._api.get(f"{self._url}/comments?{query}")
            if answer.status in (404, 410):
                return
            comments: list[Kind] = answer.require(list[self._shape], "a list of comments")  # type: ignore[name-defined]
            yield from comments
            if not comments or not next_page(answer.headers.get("Link")):
                return
            next_s = ms_of(comments[-1].updated_at) // 1000 - 1
            page = 1 if next_s > since_s else page + 1
            since_s = max(since_s, next_s)
        raise CommandError(f"the list at {self._url}/comments has not ended")
