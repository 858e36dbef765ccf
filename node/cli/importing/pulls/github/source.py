"""Lists the pull requests that have changed, and joins each with its comments and details."""

import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile

from node.cli.importing.hosts.api import TOKEN_VARIABLE, Response, SourceApi
from node.cli.importing.hosts.graphql import Graphql
from node.cli.importing.hosts.listing import Host
from node.cli.importing.protection.reading import of_gitquorum
from node.cli.importing.pulls.github.answers import Comment, LineComment, Pull, person
from node.cli.importing.pulls.github.comment_lists import CommentList
from node.cli.importing.pulls.github.details import Details, details_of
from node.cli.importing.pulls.github.lines import lines_of
from node.cli.importing.pulls.model import Listed, SourceComment, SourcePull, ms_of

RESOLUTION_MS = 1000
"""GitHub's times are whole seconds."""

_ATTACHMENT = re.compile(
    r"/user-attachments/(?:assets|files)/[\w-]+"
    r"|github\.com/[\w.-]+/[\w.-]+/(?:assets/\d+/[\w-]+|files/\d+)"
    r"|(?:user-images|cloud)\.githubusercontent\.com/[\w/-]+"
)


class Entry(Listed, frozen=True, kw_only=True):
    pull: Pull


class GithubPulls:
    read_at_once = 25
    """GitHub ends a query after ten seconds."""
    readers = 1
    """Concurrent requests would run into GitHub's secondary rate limit."""

    def __init__(self, api: SourceApi, host: Host, path: str) -> None:
        self._api = api
        self._graphql = Graphql(api, host)
        self._url = host.api_url(path)
        self._conversations = CommentList(api, self._url, "issues", Comment)
        self._threads = CommentList(api, self._url, "pulls", LineComment)

    def listing(self, since_ms: int) -> Iterator[Entry]:
        """An edited comment need not change the time of its pull request, so the lists of comments
        name further ones."""
        order = "sort=updated&direction=desc" if since_ms else "sort=created&direction=asc"
        first = self._api.get(f"{self._url}/pulls?state=all&{order}&per_page=100")
        if first.status in (404, 410) or not first.require(list[object], "a list"):
            return
        self._conversations.load(since_ms)
        self._threads.load(since_ms)
        unlisted = self._conversations.changed_ms.keys() | self._threads.changed_ms.keys()

        pulls = self._api.items(first, Pull, "pull requests")
        for pull in takewhile(lambda each: ms_of(each.updated_at) >= since_ms, pulls):
            unlisted.discard(pull.number)
            yield self._entry(pull, first)
        for number in sorted(unlisted):
            found = self._api.get(f"{self._url}/pulls/{number}")
            if found.status not in (404, 410):
                yield self._entry(found.require(Pull, "a pull request"), first)

    def read(self, entries: Sequence[Entry]) -> list[SourcePull]:
        found = details_of(self._graphql, [each.pull.node_id for each in entries])
        return [
            self._joined(entry.pull, details)
            for entry, details in zip(entries, found, strict=True)
            if details
        ]

    def _entry(self, pull: Pull, first: Response) -> Entry:
        """What has changed since the first answer may have been read only in part. It gets no
        stamp, and the next listing begins early enough to have it."""
        changed_ms = max(
            ms_of(pull.updated_at),
            self._conversations.changed_ms.get(pull.number, 0),
            self._threads.changed_ms.get(pull.number, 0),
        )
        settled_ms = round(first.sent_at * 1000) - RESOLUTION_MS
        stamp = f"{changed_ms} {pull.head.sha}" if changed_ms < settled_ms else ""
        updated_ms = min(changed_ms, settled_ms)
        return Entry(number=pull.number, updated_ms=updated_ms, stamp=stamp, pull=pull)

    def _joined(self, pull: Pull, details: Details) -> SourcePull:
        comments = list(self._comments(pull.number, details))
        reviews = details.sent_reviews()
        texts = [
            pull.body or "",
            *(each.body for each in comments),
            *(each.body for each in reviews),
        ]
        is_from_fork = pull.head.repo != pull.base.repo
        is_merged = pull.merged_at is not None
        return SourcePull(
            number=pull.number,
            author=person(pull.user),
            title=pull.title,
            body=pull.body or "",
            state="merged" if is_merged else pull.state,
            draft=pull.draft,
            created_ms=ms_of(pull.created_at),
            updated_ms=ms_of(pull.updated_at),
            closed_ms=ms_of(pull.merged_at or pull.closed_at),
            base=pull.base.ref,
            branch=pull.head.ref,
            is_from_fork=is_from_fork,
            fork_path=pull.head.repo.full_name if is_from_fork and pull.head.repo else "",
            head_oid=pull.head.sha,
            base_oid=pull.base.sha,
            merge_commit=details.merge_commit.oid if is_merged and details.merge_commit else "",
            merged_by=person(details.merged_by) if is_merged else None,
            pushers=[] if is_merged else details.committers(),
            reviews=reviews,
            comments=comments,
            attachments=_attachments_in(texts),
            review_requests=pull.request_count,
        )

    def _comments(self, number: int, details: Details) -> Iterator[SourceComment]:
        for comment in self._conversations.of(number, details.comments.total_count):
            yield comment.translated()

        resolvers = details.resolvers()
        pending = details.pending_reviews()
        for each in self._threads.of(number, details.line_comment_count):
            if each.pull_request_review_id not in pending:
                yield each.translated(
                    lines=lines_of(each),
                    review=each.pull_request_review_id,
                    reply_to=each.in_reply_to_id,
                    resolved_by=resolvers.get(each.id),
                )


def obstacle(api: SourceApi, host: Host, path: str) -> str | None:
    """Tells why a host with GitHub's REST API cannot be asked with GraphQL."""
    if not api.token:
        return f"GitHub shows them only to a token, so put one into {TOKEN_VARIABLE}"
    if of_gitquorum(api, host, path):
        return "the source is a gitquorum cluster, from which only a backup brings them"
    return None


def _attachments_in(texts: Iterable[str]) -> int:
    """GitHub has no list of uploaded files. Only their links show them."""
    return len({link for text in texts for link in _ATTACHMENT.findall(text)})
