"""The base types of a worker's jobs and results. Both are sent as length-prefixed MessagePack."""

import re
from math import inf
from typing import Any, ClassVar, Generic, TypeVar

import msgspec

HEAD_BYTES = 4
RESULT_BYTES_MAX = 8 * 1024**2
"""The maximum size of a page or JSON body.
The largest pages are blames of long files with many commits."""
PARTIAL_CACHE_S = 60.0
"""How long to cache a result that is incomplete because time ran out."""

GIT_S = 4.5
"""The time limit for a whole job. The node kills the process half a second later."""
LIMITS = f"{GIT_S:g} s and {RESULT_BYTES_MAX >> 20} MiB"
"""The limits on one job, for refusals."""

BEYOND_GIT = re.compile(
    r"[Tt]imestamp (too large|before)|path too long|tree depth|working-tree-encoding|memory"
)
"""Matches git's errors about content that it can store but not show.
Any pusher can cause them, so they do not mean damage."""

IMAGES = {
    ".png": "image/png",
    ".jpg": "image/jpeg",
    ".jpeg": "image/jpeg",
    ".gif": "image/gif",
    ".webp": "image/webp",
    ".avif": "image/avif",
    ".ico": "image/x-icon",
    ".svg": "image/svg+xml",
}


class Result(msgspec.Struct, kw_only=True):
    """The fields common to all job results."""

    cache_s: float = inf
    """How long the node may cache the result."""
    unreadable: str = ""
    """Why git could not read the repository."""
    fault: str = ""
    """The traceback, if the job hit a bug."""


R = TypeVar("R", bound=Result)


class Job(msgspec.Struct, Generic[R], frozen=True, tag=True):
    """A task on one revision of a repository.
    A job contains all of its inputs, so it also serves as the cache key."""

    result_type: ClassVar[type[Result]]
    folder: str
    copy: tuple[int, ...]
    """The value of ``Folder.copy``, which changes when the repository is deleted, repaired or
    garbage-collected."""
    rev: str
    oid: str
    """The object id for ``rev``, possibly abbreviated. It is empty if ``rev`` does not resolve."""
    path: str = ""

    def too_large(self) -> R:
        """Returns the fallback result for a job that exceeds its time, memory or output limit."""
        raise NotImplementedError


def framed(message: Job[Any] | Result) -> bytes:
    encoded = msgspec.msgpack.encode(message)
    return len(encoded).to_bytes(HEAD_BYTES) + encoded
