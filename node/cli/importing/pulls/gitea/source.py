"""Lists the pull requests of a repository on Gitea, and reads what was said in each.

A pull request's ``updated_at`` does not move when a comment is edited, deleted or resolved, or when
a branch is renamed. So an update also lists the edited comments and all open pull requests, and
reads those again that are open and have reviews.
"""

import re
from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import cached_property, partial
from itertools import islice, takewhile

import msgspec

from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.hosts.gitea_pages import Pages, items_in
from node.cli.importing.hosts.listing import Host
from node.cli.importing.pulls.gitea import answers
from node.cli.importing.pulls.gitea.answers import User, person
from node.cli.importing.pulls.gitea.comment_scan import CommentScan
from node.cli.importing.pulls.gitea.discussion import Discussion, verdict_of
from node.cli.importing.pulls.model import Listed, Person, SourcePull, ms_of

UNKNOWN = Person("unknown")
MIGRATED_EXAMINED_MAX = 500

_ATTACHMENT = re.compile(r"attachments/([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})")


class Entry(Listed, frozen=True, kw_only=True):
    pull: answers.Pull
    assets: frozenset[str] | None = None
    """The UUIDs of its attachments, if the listing has read them."""
    is_recent: bool = True
    """Whether Gitea reports a change."""


class GiteaPulls:
    """A ``PullSource``."""

    read_at_once = 1
    readers = 4

    def __init__(self, api: SourceApi, host: Host, path: str) -> None:
        self._api = api
        self._url = host.api_url(path)
        self._pages = Pages(api, host.api)

    def listing(self, since_ms: int) -> Iterator[Entry]:
        scan = CommentScan(self._pages, self._url, since_ms)
        for pull in self._changed(since_ms, set(scan.edits)):
            updated_ms = max(ms_of(pull.updated_at), scan.edits.get(pull.number, 0))
            hides_changes = pull.is_open and pull.review_comments != 0
            yield Entry(
                number=pull.number,
                updated_ms=updated_ms,
                stamp="" if hides_changes else msgspec.json.encode((updated_ms, pull)).decode(),
                pull=pull,
                assets=scan.assets(pull.number),
                is_recent=updated_ms >= since_ms,
            )
        if scan.error:
            raise scan.error

    def read(self, entries: Sequence[Entry]) -> list[SourcePull]:
        return [self._read(each) for each in entries]

    def _changed(self, since_ms: int, edited: set[int]) -> Iterator[answers.Pull]:
        if not since_ms:
            yield from self._pulls("all", "newest")
            return
        latest = self._pulls("closed", "recentupdate")
        recent = takewhile(lambda each: ms_of(each.updated_at) >= since_ms, latest)
        for pulls in (self._pulls("open", "oldest"), recent):
            for pull in pulls:
                edited.discard(pull.number)
                yield pull
        for number in sorted(edited):
            found = self._api.get(f"{self._url}/pulls/{number}")
            if found.status != 404:
                yield found.require(answers.Pull, "a pull request")

    def _pulls(self, state: str, order: str) -> Iterator[answers.Pull]:
        url = f"{self._url}/pulls?state={state}&sort={order}"
        return self._pages.items(url, answers.Pull, "pull requests")

    def _read(self, entry: Entry) -> SourcePull:
        pull = entry.pull
        author_of = partial(self._author_of, pull.base.repo)
        discussion = Discussion(*self._said(pull), author_of)
        reviews = list(discussion.reviews())
        comments = discussion.comments()
        texts = [pull.body or "", *(each.body for each in reviews)]
        texts += (each.body for each in comments)
        head = pull.head
        fork = head.repo if head.repo and head.repo.id != pull.base.repo.id else None
        merged_at = pull.merged_at if pull.merged else None
        return SourcePull(
            number=pull.number,
            author=author_of(pull.user, pull.created_at),
            title=pull.title,
            body=pull.body or "",
            state="merged" if pull.merged else "open" if pull.is_open else "closed",
            draft=pull.draft,
            created_ms=ms_of(pull.created_at),
            updated_ms=ms_of(pull.updated_at),
            closed_ms=0 if pull.is_open else ms_of(merged_at or pull.closed_at),
            base=pull.base.label,
            branch="" if head.label.startswith("refs/pull/") else head.label,
            is_from_fork=fork is not None or head.repo is None,
            fork_path=fork.full_name if fork else "",
            head_oid=head.sha,
            base_oid=pull.merge_base,
            merge_commit=pull.merge_commit_sha or "",
            merged_by=(discussion.merger() or self._merger(pull)) if pull.merged else None,
            pushers=() if pull.merged else discussion.pushers(),
            reviews=reviews,
            comments=comments,
            attachments=self._attachments(entry, texts),
            review_requests=discussion.request_count() if pull.is_open else 0,
        )

    def _said(
        self, pull: answers.Pull
    ) -> tuple[list[answers.Review], dict[int, list[answers.LineComment]], list[answers.Event]]:
        reviews = []
        url = f"{self._url}/pulls/{pull.number}/reviews"
        if pull.is_open or pull.review_comments != 0:  # that count omits the requests for reviews
            reviews = list(self._pages.items(f"{url}?", answers.Review, "reviews"))
        line_comments = {
            review.id: self._all(f"{url}/{review.id}/comments", answers.LineComment)
            for review in reviews
            if review.comments_count and verdict_of(review)
        }
        events = self._all(f"{self._url}/issues/{pull.number}/timeline", answers.Event)
        return reviews, line_comments, events

    def _merger(self, pull: answers.Pull) -> Person:
        """For a merge that has left no event."""
        if pull.merged_at and pull.base.repo.has_migrated(pull.merged_at):
            return UNKNOWN
        return self._stated_merger(pull)

    def _stated_merger(self, pull: answers.Pull) -> Person:
        if pull.merged_by is None:
            found = self._api.get(f"{self._url}/pulls/{pull.number}")
            pull = found.require(answers.Pull, "a pull request")
        return person(pull.merged_by)

    def _attachments(self, entry: Entry, texts: Sequence[str]) -> int | None:
        """Gitea lists no attachments of reviews, so the links in the texts count too."""
        if not entry.is_recent:
            return None
        listed = self._assets(entry.pull) if entry.assets is None else entry.assets
        return len(listed.union(*map(_ATTACHMENT.findall, texts)))

    def _assets(self, pull: answers.Pull) -> frozenset[str]:
        url = f"{self._url}/issues/{pull.number}"
        issue = self._api.get(url).require(answers.Issue, "a pull request")
        comments = self._all(f"{url}/comments", answers.Comment) if pull.comments != 0 else []
        lists = [issue.assets, *(each.assets for each in comments)]
        return frozenset(asset.uuid for assets in lists for asset in assets or ())

    def _all[Item](self, url: str, shape: type[Item]) -> list[Item]:
        """Without a page number, Gitea sends the whole list."""
        return [each for each in items_in(self._api.get(url), shape, "items") if each is not None]

    def _author_of(self, repository: answers.Repository, user: User | None, at: datetime) -> Person:
        """Gitea's migration files the texts of people who have no account under the account that
        ran it, and the API hides their names."""
        author = person(user)
        if not repository.has_migrated(at):
            return author
        return UNKNOWN if self._migrator in (author, None) else author

    @cached_property
    def _migrator(self) -> Person | None:
        """The migration has also filed every merge under its account. Without a merge, that
        may be any account."""
        for pull in islice(self._pulls("closed", "oldest"), MIGRATED_EXAMINED_MAX):
            if pull.merged and pull.merged_at and pull.base.repo.has_migrated(pull.merged_at):
                return self._stated_merger(pull)
        return None
