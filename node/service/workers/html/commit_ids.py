"""The job that finds the commits whose IDs a page's texts contain."""

from contextlib import suppress
from math import inf
from typing import ClassVar

import msgspec

from node.service.workers.git import Git, TooMuch
from node.service.workers.git_output import is_record
from node.service.workers.jobs import Job, Result

COMMIT_BYTES_MAX = 1024**2


class CommitIdsResult(Result):
    oids: dict[str, str] = msgspec.field(default_factory=dict)
    """The full ID for each name that stands for exactly one commit."""


class CommitIdsJob(Job[CommitIdsResult], frozen=True, kw_only=True):
    """The result is the same for all readers, so the caller must withhold commits from guests."""

    result_type: ClassVar = CommitIdsResult
    names: tuple[str, ...]
    """Full or abbreviated IDs."""

    def too_large(self) -> CommitIdsResult:
        return CommitIdsResult(cache_s=0)


def run(git: Git, job: CommitIdsJob) -> CommitIdsResult:
    """A result that lacks a commit is not cached, because it may be pushed a moment later."""
    oids = {}
    with suppress(TooMuch), git.reader() as reader:
        for name in job.names:
            commit, content = reader.object(f"{name}^{{commit}}", COMMIT_BYTES_MAX) or (None, None)
            # Git also accepts a branch with such a name.
            if commit and commit.oid.startswith(name) and content and not is_record(content):
                oids[name] = commit.oid
    is_complete = len(oids) == len(job.names)
    return CommitIdsResult(oids=oids, cache_s=inf if is_complete else 0)
