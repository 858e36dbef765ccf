"""The outermost ASGI middleware of every sub-application. It assigns request ids, handles errors,
and counts requests.

Every response passes through here once, gets its ``X-Request-Id``, and is counted. Any exception
from a sub-application becomes a problem document. ``BaseHTTPMiddleware`` is not used, because it
buffers and breaks streaming. ``connection`` has already dealt with the lower levels: framing, slow
clients, and too many connections.
"""

import asyncio
import re
from collections.abc import Callable
from http import HTTPStatus
from time import monotonic
from urllib.parse import unquote_to_bytes

import structlog
from starlette.requests import ClientDisconnect
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from api.authorization import PROBES, refusal
from api.freshness import position_headers
from api.hosts import check_host
from api.problems import KINDS, Problem, code_field, problem, request_id_of
from api.request_log import RequestLog, RequestLogEntry, log_entry_of
from node.cluster.membership.upgrade import UpgradeRefused
from node.common.answers.expiries import WARNING_HEADER
from node.common.ports.errors import (
    ArchiveRefused,
    Busy,
    EditRefused,
    FetchFailed,
    QuotaExceeded,
    ReadUnavailable,
    RepositoryAbsent,
    RepositoryIncomplete,
    StorageError,
    VersionNotReached,
)
from node.common.search.query import InvalidQuery
from node.config import Config
from node.protocol.model.names import NameRefused
from node.protocol.model.reasons import code_of
from node.records.access.basis import BasisChanged
from node.records.access.edit import HookAbsent, HookExists, LabelTaken, TokenExists
from node.records.access.protection import exemptions
from node.records.access.records import RecordRefused
from node.records.access.rules import AccessRefused
from node.records.catalog.repository_edits import NameTaken
from node.records.catalog.used_names import NameUsed
from node.records.pulls.errors import HeadMoved, NotMergeable, PullAbsent
from node.service.access.authorizer import shown_exemption
from node.service.offboarding.offboarding import OwnerAbsent

log = structlog.get_logger(__name__)

_HIDDEN = re.compile(rb"[/\\\x00-\x1f\x7f]")
_HEADER = b"x-request-id"
_EXEMPTION = exemptions.HEADER.lower().encode()
_WARNING = WARNING_HEADER.lower().encode()


class RequestMiddleware:
    """Wraps one application. For a REST application, pass the node's configuration as ``rest``.
    Requests are then rejected if they do not accept JSON, or if their ``Host`` is unknown."""

    def __init__(
        self,
        app: ASGIApp,
        request_log: RequestLog,
        route: str = "rest",
        *,
        rest: Config | None = None,
        explain: Callable[[Exception, Scope], Response] | None = None,
    ) -> None:
        """Requests are counted under the label ``route``, unless the application overrides it."""
        self._app = app
        self._request_log = request_log
        self._route = route
        self._rest = rest
        self._explain = explain or explained

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        route = "probe" if scope["path"] in PROBES else self._route
        log_entry = RequestLogEntry(request_id_of(scope["headers"]), route, began_at=monotonic())
        scope.setdefault("state", {}).update(request_id=log_entry.request_id, log_entry=log_entry)
        answer = _Answer(send, log_entry)
        try:
            if self._rest is not None:
                check_host(scope, self._rest)
            check_path(scope)
            if self._rest is not None:
                check_accept(scope)
            with shown_exemption.set(_exemption(scope)):
                await self._app(scope, receive, answer)
        except ClientDisconnect:
            log_entry.record("left")
        except asyncio.CancelledError:
            log_entry.record("failed", "this node is stopping")
            raise
        except Exception as error:
            if log_entry.status:
                log_entry.record("failed", "the response was interrupted")
                # The response has started, so let uvicorn log the error and drop the connection.
                raise
            response = self._explain(error, scope)
            await response(scope, receive, answer)
        finally:
            self._request_log.end(log_entry, scope)


def _exemption(scope: Scope) -> str:
    secret = next((value for name, value in scope["headers"] if name == _EXEMPTION), b"")
    return exemptions.digest_of_secret(secret.decode("latin-1")) if secret else ""


class _Answer:
    """Wraps ``send`` to add the request id and a token's warning to the response.
    Also records the response's status and start time for the log."""

    def __init__(self, send: Send, log_entry: RequestLogEntry) -> None:
        self._send = send
        self._log_entry = log_entry

    async def __call__(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            log_entry = self._log_entry
            log_entry.status = message["status"]
            log_entry.answered_at = log_entry.answered_at or monotonic()
            if log_entry.status == HTTPStatus.ACCEPTED:
                location = dict(message["headers"]).get(b"location", b"")
                log_entry.accept(location.decode("latin-1"))
            headers = [pair for pair in message.get("headers", ()) if pair[0].lower() != _HEADER]
            headers.append((_HEADER, log_entry.request_id.encode("ascii")))
            # A forwarded request's response may have the warning already.
            if log_entry.token_warning and _WARNING not in dict(headers):
                headers.append((_WARNING, log_entry.token_warning.encode()))
            message = {**message, "headers": headers}
        await self._send(message)


def explained(error: Exception, scope: Scope) -> Response:
    """Builds the response to a request that failed with this exception."""
    what = noted(error, scope)
    return what.response(path=scope["path"], request_id=log_entry_of(scope).request_id)


def noted(error: Exception, scope: Scope) -> Problem:
    """Converts an exception to a problem and records it in the log entry.
    Internal and storage errors are also logged."""
    what = as_problem(error)
    log_entry = log_entry_of(scope)
    if what.kind.slug == "internal-error":
        log.error(
            "internal error", path=scope["path"], request_id=log_entry.request_id, exc_info=error
        )
    elif isinstance(error, StorageError | FetchFailed) and not isinstance(error, ArchiveRefused):
        log.error("storage failed", error=str(error), request_id=log_entry.request_id)
    log_entry.refuse(what)
    return what


def as_problem(error: Exception) -> Problem:
    """Converts an exception to a problem that is safe to show to the client."""
    match error:
        case Problem():
            return error
        case AccessRefused():
            return refusal(error.decision)
        case NameTaken():
            return problem("repository-exists", _sentence(error))
        case NameUsed():
            detail = f"{_sentence(error)} {KINDS['name-used'].advice}"
            return problem("name-used", detail, reason=str(error))
        case UpgradeRefused():
            return problem("upgrade-blocked", _sentence(error))
        case BasisChanged():
            return problem("precondition-failed", _sentence(error))
        # These two messages begin with a name, which must keep its case.
        case TokenExists():
            return problem("token-exists", f"{error}.")
        case LabelTaken():
            return problem("bad-record", f"{error}.")
        case InvalidQuery():
            return problem("invalid-request", str(error))
        case HookExists():
            return problem("hook-exists", _sentence(error))
        case HookAbsent():
            return problem("hook-absent", _sentence(error))
        case OwnerAbsent():
            return problem("owner-absent", _sentence(error))
        case RecordRefused():
            return problem("bad-record", _sentence(error))
        case EditRefused():
            return problem("invalid-request", f"Validation Failed: {error}.", errors=error.errors)
        case PullAbsent():
            return problem("content-absent", f"Not Found: {error}.")
        case NotMergeable():
            return problem("not-mergeable", f"{error}.")
        case HeadMoved():
            return problem("conflict", f"{error}.")
        case NameRefused():
            return problem("bad-name", _sentence(error))
        case RepositoryAbsent():
            return problem("repository-absent", headers=position_headers(error.position))
        case RepositoryIncomplete():
            return problem("repository-incomplete", f"{error}.")
        case ArchiveRefused():
            return problem("invalid-request", _sentence(error))
        case ReadUnavailable():
            is_behind = isinstance(error, VersionNotReached)
            slug = "version-not-reached" if is_behind else "read-unavailable"
            headers = position_headers(error.position)
            fields = code_field(code_of(error.sentence))
            return problem(slug, _sentence(error), headers=headers, **fields)
        case QuotaExceeded():
            return problem("quota-exceeded", _sentence(error))
        case Busy():
            return problem("busy", _sentence(error), **code_field(code_of(error.sentence)))
        case StorageError() | FetchFailed():
            return problem("storage-failed", **code_field(code_of(error.sentence)))
        case _:
            return problem("internal-error")


def check_path(scope: Scope) -> None:
    """Rejects a path that contains an escaped slash, an escaped control character or invalid UTF-8.
    A proxy and this node could interpret such a path differently. The error type is ``bad-name``,
    because no valid name has these characters."""
    raw: bytes = scope.get("raw_path") or scope["path"].encode("utf-8", "surrogateescape")
    if b"%" not in raw:
        return
    decoded = [unquote_to_bytes(b"%" + part[:2]) for part in raw.split(b"%")[1:]]
    try:
        unquote_to_bytes(raw).decode("utf-8")
    except UnicodeDecodeError as error:
        raise problem("bad-name", "The path is not UTF-8.") from error
    if any(_HIDDEN.fullmatch(byte) for byte in decoded):
        raise problem(
            "bad-name", "The path must not contain a percent-encoded slash or control character."
        )


def check_accept(scope: Scope) -> None:
    """Raises ``Problem`` (406) if the client does not accept JSON."""
    given = [value.decode("latin-1") for name, value in scope["headers"] if name == b"accept"]
    ranges = [part for value in given for part in value.split(",") if part.strip()]
    if ranges and not any(_accepts_json(part) for part in ranges):
        raise problem("not-acceptable")


def _accepts_json(media_range: str) -> bool:
    media, *parameters = (part.strip().lower() for part in media_range.split(";"))
    refused = any(re.fullmatch(r"q\s*=\s*0(\.0*)?", parameter) for parameter in parameters)
    covers_json = media in ("*/*", "application/*", "application/json", "application/problem+json")
    return covers_json and not refused


def _sentence(error: Exception) -> str:
    text = str(error)
    return f"{text[:1].upper()}{text[1:]}."
