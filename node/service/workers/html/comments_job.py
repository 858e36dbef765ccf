"""The job that renders the texts of a pull request, and its result."""

from typing import ClassVar

import msgspec

from node.service.workers.html.references import Autolinks
from node.service.workers.jobs import Job, Result


class CommentsResult(Result):
    texts: dict[int, str] = msgspec.field(default_factory=dict)
    """The HTML of each text for which there was time and room."""


class CommentsJob(Job[CommentsResult], frozen=True, kw_only=True):
    result_type: ClassVar = CommentsResult
    repository: str
    root: str
    texts: tuple[tuple[int, str], ...]
    autolinks: Autolinks = ()

    def too_large(self) -> CommentsResult:
        return CommentsResult(cache_s=0)
