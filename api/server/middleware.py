"""The outermost middleware of every application part, pure ASGI: request ids, the last word on every failure, the count.

Everything that is answered passes here once, so here every answer gets its ``X-Request-Id`` and is counted, and
whatever an application part raised becomes a problem document. No ``BaseHTTPMiddleware``: it buffers and breaks streaming.
What is below HTTP semantics (framing, slow clients, crowds) was validated before, by ``connection``.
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
from api.problems import Problem, problem, request_id_of
from api.request_log import RequestLog, RequestLogEntry, log_entry_of
from node.access.edit import HookAbsent, HookExists, TokenExists
from node.access.naming import NameTaken
from node.access.records import RecordRefused
from node.config import Config
from node.ports.errors import (
    AccessRefused,
    Busy,
    FetchBroke,
    QuotaExceeded,
    ReadUnavailable,
    RepositoryAbsent,
    StorageError,
    VersionNotReached,
)
from node.ports.levels import UpgradeRefused
from node.protocol.names import NameRefused

log = structlog.get_logger(__name__)

_HIDDEN = re.compile(rb"[/\\\x00-\x1f\x7f]")
_HEADER = b"x-request-id"


class RequestMiddleware:
    """Wraps one application. With ``rest``, the node's configuration, it is one that answers in JSON only: who accepts none is
    refused, and who calls the node by a strange name."""

    def __init__(
        self,
        app: ASGIApp,
        request_log: RequestLog,
        route: str = "rest",
        *,
        rest: Config | None = None,
        explain: Callable[[Exception, Scope], Response] | None = None,
    ) -> None:
        """``route``: what its requests count as, unless the application knows better."""
        self._app = app
        self._request_log = request_log
        self._route = route
        self._rest = rest
        self._explain = explain or explained

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        log_entry = RequestLogEntry(
            request_id_of(scope["headers"]), "probe" if scope["path"] in PROBES else self._route, monotonic()
        )
        scope.setdefault("state", {}).update(request_id=log_entry.request_id, log_entry=log_entry)
        answer = _Answer(send, log_entry)
        try:
            if self._rest is not None:
                check_host(scope, self._rest)
            check_path(scope)
            if self._rest is not None:
                check_accept(scope)
            await self._app(scope, receive, answer)
        except ClientDisconnect:
            log_entry.tell("left")
        except asyncio.CancelledError:
            log_entry.tell("failed", "this node is stopping")
            raise
        except Exception as error:
            if log_entry.status:
                log_entry.tell("failed", "the answer broke off")
                raise  # half an answer is out: uvicorn logs, and cuts the connection
            await self._explain(error, scope)(scope, receive, answer)
        finally:
            self._request_log.end(log_entry, scope)


class _Answer:
    """``send``, with the request id put on the answer. The log entry learns how and when the answer began."""

    def __init__(self, send: Send, log_entry: RequestLogEntry) -> None:
        self._send = send
        self._log_entry = log_entry

    async def __call__(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            log_entry = self._log_entry
            log_entry.status, log_entry.answered_at = message["status"], log_entry.answered_at or monotonic()
            if log_entry.status == HTTPStatus.ACCEPTED:
                log_entry.accept(dict(message["headers"]).get(b"location", b"").decode("latin-1"))
            headers = [pair for pair in message.get("headers", ()) if pair[0].lower() != _HEADER]
            message = {**message, "headers": [*headers, (_HEADER, log_entry.request_id.encode("ascii"))]}
        await self._send(message)


def explained(error: Exception, scope: Scope) -> Response:
    """The answer to a request that ended with this exception."""
    return noted(error, scope).response(path=scope["path"], request_id=log_entry_of(scope).request_id)


def noted(error: Exception, scope: Scope) -> Problem:
    """What the client is told of it. The log entry and the log learn it too."""
    what, log_entry = as_problem(error), log_entry_of(scope)
    if what.kind.slug == "internal-error":
        log.error("internal error", path=scope["path"], request_id=log_entry.request_id, exc_info=error)
    elif isinstance(error, StorageError | FetchBroke):
        log.error("storage failed", error=str(error), request_id=log_entry.request_id)
    log_entry.refuse(what)
    return what


def as_problem(error: Exception) -> Problem:
    """What a client may know of an exception."""
    match error:
        case Problem():
            return error
        case AccessRefused():
            return refusal(error.decision)
        case NameTaken() | UpgradeRefused():
            return problem(
                "repository-exists" if isinstance(error, NameTaken) else "upgrade-blocked", f"{_sentence(str(error))}."
            )
        case TokenExists():
            return problem("token-exists", f"{_sentence(str(error))}.")
        case HookExists() | HookAbsent():
            return problem("hook-exists" if isinstance(error, HookExists) else "hook-absent", f"{_sentence(str(error))}.")
        case RecordRefused():
            return problem("bad-record", f"{_sentence(str(error))}.")
        case NameRefused():
            return problem("bad-name", f"{_sentence(str(error))}.")
        case RepositoryAbsent():
            return problem("repository-absent", headers=position_headers(error.position))
        case ReadUnavailable():
            slug = "version-not-reached" if isinstance(error, VersionNotReached) else "read-unavailable"
            return problem(slug, f"{_sentence(str(error))}.", headers=position_headers(error.position))
        case QuotaExceeded():
            return problem("quota-exceeded", f"{_sentence(str(error))}.")
        case Busy():
            return problem("busy", f"{_sentence(str(error))}.")
        case StorageError() | FetchBroke():
            return problem("storage-failed")
        case _:
            return problem("internal-error")


def check_path(scope: Scope) -> None:
    """Escapes that hide a slash, a control character or bytes that are no UTF-8 would name one thing to a proxy and another
    here. No name has them, so: a bad name."""
    raw: bytes = scope.get("raw_path") or scope["path"].encode("utf-8", "surrogateescape")
    if b"%" not in raw:
        return
    decoded = [unquote_to_bytes(b"%" + part[:2]) for part in raw.split(b"%")[1:]]
    try:
        unquote_to_bytes(raw).decode("utf-8")
    except UnicodeDecodeError as error:
        raise problem("bad-name", "The path is not UTF-8.") from error
    if any(_HIDDEN.fullmatch(byte) for byte in decoded):
        raise problem("bad-name", "The path has a percent-encoded slash or control character; no name contains one.")


def check_accept(scope: Scope) -> None:
    """Raises ``Problem`` (406) if the client wants no JSON at all."""
    given = [value.decode("latin-1") for name, value in scope["headers"] if name == b"accept"]
    ranges = [part for value in given for part in value.split(",") if part.strip()]
    if ranges and not any(_takes_json(part) for part in ranges):
        raise problem("not-acceptable")


def _takes_json(media_range: str) -> bool:
    media, *parameters = (part.strip().lower() for part in media_range.split(";"))
    refused = any(re.fullmatch(r"q\s*=\s*0(\.0*)?", parameter) for parameter in parameters)
    return media in ("*/*", "application/*", "application/json", "application/problem+json") and not refused


def _sentence(text: str) -> str:
    return text[:1].upper() + text[1:]
