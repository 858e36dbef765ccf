"""The base types of a worker's jobs and results. Both are sent as length-prefixed MessagePack."""

import re
from math import inf
from typing import Any, ClassVar

import msgspec

HEAD_BYTES = 4
RESULT_BYTES_MAX = 8 * 1024**2
"""The maximum size of a page or JSON body.
The largest pages are blames of long files with many commits."""
PARTIAL_CACHE_S = 60.0
"""How long to cache a result that is incomplete because time ran out."""

GIT_S = 4.5
"""The time limit for an anonymous caller's job. For a signed-in caller, it limits the CPU time of
everything but walks (``budget.py``)."""
SIGNED_IN_S = 300.0
"""The time limit for a signed-in caller's job."""
SLOW_S = 0.25
"""A job is slow once its walks have taken this long."""
MEMORY_BYTES = 512 * 1024**2
"""The memory limit for a worker, and for each git process but a signed-in caller's walks."""
LIMITS = (
    f"{RESULT_BYTES_MAX >> 20} MiB and {GIT_S:g} s, "
    f"or {SIGNED_IN_S / 60:g} minutes for reading history when signed in"
)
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


class Limits(msgspec.Struct, frozen=True):
    """What one job may use. The defaults are those of an anonymous caller."""

    wall_s: float = GIT_S
    work_s: float = GIT_S
    signed_in: bool = False
    walk_bytes: int = MEMORY_BYTES


class Result(msgspec.Struct, kw_only=True):
    """The fields common to all job results."""

    cache_s: float = inf
    """How long the node may cache the result."""
    unreadable: str = ""
    """Why git could not read the repository."""
    fault: str = ""
    """The traceback, if the job hit a bug."""
    interim: bool = False
    """Whether the job is slow and still running. The result then holds a preview, or nothing."""
    starved: bool = False
    """Whether the job ran out of time because the machine was busy."""
    worked_s: float = 0.0
    """The CPU time of everything but walks."""


class IndexPlace(msgspec.Struct, frozen=True):
    """Where the node's search index may have a repository."""

    data_dir: str
    repository: str


class Job[R: Result](msgspec.Struct, frozen=True, tag=True):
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

    @property
    def walk(self) -> str:
        """Names the walk that this job makes. Jobs with the same name in one repository tend to
        take equally long. It is empty if nothing is known in advance."""
        return ""

    def too_large(self) -> R:
        """Returns the fallback result for a job that exceeds its time, memory or output limit."""
        raise NotImplementedError


def framed(message: Job[Any] | Limits | Result) -> bytes:
    encoded = msgspec.msgpack.encode(message)
    return len(encoded).to_bytes(HEAD_BYTES) + encoded
