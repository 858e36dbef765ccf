"""Maps errors to the problems that git clients receive.
Some types are specific to git; the others come from ``KINDS``."""

from dataclasses import replace

from api.authorization import refusal
from api.git.body import BodyMalformed, BodyRefused, BodyTimeout, BodyTooLarge
from api.git.fetch_request import BadFetchRequest
from api.git.pkt import BadPktLine, TooManyBytes
from api.git.push_parser import BadPushRequest
from api.problems import Problem, ProblemType, catalogue, code_field, problem
from node.common.ports.errors import (
    Busy,
    FetchFailed,
    FetchRefused,
    ReadUnavailable,
    RepositoryAbsent,
    StorageError,
    VersionNotReached,
)
from node.protocol.model.names import BadRepositoryName
from node.protocol.model.reasons import code_of
from node.records.access.rules import AccessRefused

FAILURES = (
    Problem,
    AccessRefused,
    BadRepositoryName,
    RepositoryAbsent,
    ReadUnavailable,
    Busy,
    StorageError,
    FetchFailed,
    BadPktLine,
    BadPushRequest,
    BadFetchRequest,
    BodyRefused,
)

GIT_KINDS = catalogue(
    ProblemType("malformed-git-request", 400, "Malformed git request", "Use a stock git client."),
    ProblemType(
        "dumb-http",
        403,
        "Dumb HTTP is not served",
        "Use git 2.25 or newer: only smart HTTP is served here.",
    ),
    ProblemType(
        "unsupported-service",
        403,
        "Unsupported service",
        "Ask for git-upload-pack or git-receive-pack.",
    ),
    ProblemType(
        "bundle-absent",
        404,
        "Bundle does not exist",
        "It has expired or was withdrawn. Clone without it.",
    ),
    ProblemType(
        "git-media-type",
        415,
        "Unsupported media type",
        "Send the content type that git sends.",
    ),
)


def git_problem(slug: str, detail: str = "") -> Problem:
    """Creates a problem of one of the types in ``GIT_KINDS``."""
    return Problem(GIT_KINDS[slug], detail)


def problem_of(error: Exception) -> Problem:
    """Converts one of ``FAILURES`` to a problem."""
    match error:
        case Problem():
            return error
        case AccessRefused():
            what = refusal(error.decision)
            headers = {}
            if what.kind.slug == "unauthenticated":
                headers["WWW-Authenticate"] = 'Basic realm="gitquorum"'
            return replace(what, detail=error.decision.reason, headers=headers)
        case BadRepositoryName():
            return problem("bad-name", str(error))
        case RepositoryAbsent():
            return problem(
                "repository-absent",
                f"{error}; an admin of its owner can create it with gitquorum repo create",
            )
        case VersionNotReached():
            return problem("version-not-reached", str(error))
        case ReadUnavailable():
            return problem("read-unavailable", str(error), **code_field(code_of(error.sentence)))
        case Busy():
            return problem("busy", str(error), **code_field(code_of(error.sentence)))
        case FetchRefused():
            return git_problem("malformed-git-request", str(error))
        case StorageError() | FetchFailed():
            return problem("storage-failed", str(error), **code_field(code_of(error.sentence)))
        case TooManyBytes() | BodyTooLarge():
            return problem("body-too-large", str(error))
        case BodyTimeout():
            return problem("request-timeout", str(error))
        case BadPktLine() | BadPushRequest() | BadFetchRequest() | BodyMalformed():
            return git_problem("malformed-git-request", str(error))
    raise error
