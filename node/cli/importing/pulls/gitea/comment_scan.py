"""Learns from Gitea's lists of issues and comments what its list of pull requests omits: when a
comment was edited, and which files are attached."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime

from node.cli.client.errors import CommandError
from node.cli.importing.hosts.gitea_pages import Pages
from node.cli.importing.pulls.gitea import answers
from node.cli.importing.pulls.model import ms_of


class CommentScan:
    def __init__(self, pages: Pages, url: str, since_ms: int) -> None:
        """Reads the comments that were written or edited since then, in the repository ``url``."""
        self.edits: dict[int, int] = {}
        """The time of the latest edit, by pull request."""
        self.error: CommandError | None = None
        """Why some comments were not seen."""
        self._assets = defaultdict[int, set[str]](set)
        self._issues: Iterator[answers.Issue] = iter(())
        self._seen = set[int]()

        since = datetime.fromtimestamp(since_ms // 1000, UTC)
        comments = f"{url}/issues/comments?since={since:%Y-%m-%dT%H:%M:%SZ}"
        try:
            for comment in pages.items(comments, answers.Comment, "comments"):
                self._note(comment)
        except CommandError as error:
            self.error = error
        if not (since_ms or self.error):
            issues = f"{url}/issues?state=all&type=pulls"
            self._issues = pages.items(issues, answers.Issue, "pull requests")

    def assets(self, number: int) -> frozenset[str] | None:
        """Returns the UUIDs of a pull request's attachments, unless the scan may have missed some.
        The issues are read only as far as needed, so ask for the newest first."""
        with suppress(CommandError):
            while number not in self._seen and (issue := next(self._issues, None)):
                self._seen.add(issue.number)
                if issue.assets:
                    self._assets[issue.number].update(each.uuid for each in issue.assets)
        return frozenset(self._assets.get(number, ())) if number in self._seen else None

    def _note(self, comment: answers.Comment) -> None:
        number = comment.number
        if number and comment.updated_at > comment.created_at:
            self.edits[number] = max(self.edits.get(number, 0), ms_of(comment.updated_at))
        if number and comment.assets:
            self._assets[number].update(each.uuid for each in comment.assets)
