"""Maps errors to the problems that git-lfs receives. git-lfs prints each problem's ``message``."""

from dataclasses import replace

from api.git import problems as git
from api.problems import Problem, ProblemType, catalogue, problem
from api.ranges import BAD_RANGE
from node.common.ports.errors import (
    BucketUnavailable,
    DiskFull,
    FileRefused,
    FileTooLarge,
    QuotaExceeded,
    StorageError,
)
from node.protocol.model.names import BadIdentifier

FAILURES = (*git.FAILURES, FileRefused, QuotaExceeded, BadIdentifier)

LFS_KINDS = catalogue(
    # Never use 422: git-lfs treats it as success, and the push continues without the file.
    ProblemType("not-taken", 400, "Not taken", "nothing was changed"),
    ProblemType(
        "file-absent",
        404,
        "Large file does not exist",
        "the repository does not have this large file",
    ),
    ProblemType(
        "lock-absent", 404, "Lock does not exist", "there is no such lock: see git lfs locks"
    ),
    ProblemType(
        "length-required",
        411,
        "Length required",
        "send the file with Content-Length, and without Content-Encoding",
    ),
    ProblemType(
        "not-resumable",
        409,
        "Download cannot be resumed",
        "a copy of this file was damaged: delete the partial download, and start again",
    ),
    BAD_RANGE,
    ProblemType("retry-later", 429, "Retry later", "this node cannot answer now; try again", 2),
    ProblemType("no-room", 507, "No room", "this node has no room for the file; tell an admin"),
)


def lfs_problem(slug: str, detail: str = "") -> Problem:
    return Problem(LFS_KINDS[slug], detail)


def problem_of(error: Exception) -> Problem:
    """Converts one of ``FAILURES`` to a problem.
    A 401 uses ``LFS-Authenticate``, so browsers do not prompt for a password."""
    match error:
        case FileTooLarge():
            return problem("body-too-large", str(error))
        case QuotaExceeded():
            return problem("quota-exceeded", str(error))
        case FileRefused():
            return lfs_problem("not-taken", str(error))
        case BadIdentifier():
            return problem("invalid-request", str(error))
        case DiskFull():
            return lfs_problem("no-room", str(error))
    what = git.problem_of(error)
    return (
        replace(what, headers={"LFS-Authenticate": 'Basic realm="gitquorum"'})
        if what.kind.status == 401
        else what
    )


def for_batch(error: Exception) -> Problem:
    """Turns transient failures into 429, because git-lfs retries a batch request after 429, but
    never after 502 or 503."""
    what = problem_of(error)
    supervisor = isinstance(error, StorageError) and not isinstance(error, BucketUnavailable)
    return (
        lfs_problem("retry-later", what.detail)
        if what.kind.status in (502, 503) and not supervisor
        else what
    )
