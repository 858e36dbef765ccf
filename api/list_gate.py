"""Refuses HTTP requests while the node's ``ListGate`` is closed, apart from those with which
operators examine and repair the node."""

import re

from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from api.problems import problem
from api.request_log import log_entry_of
from node.service.health.list_gate import REFUSAL, ListGate

_READS = re.compile(
    r"/(livez|readyz|health|whoami|problems/[^/]+|-/(ssh|ca|nodes|upgrade|links.*))"
)
_REPAIRS = re.compile(r"/(rejoin|-/keys|drill/isolation|scrub|(scrub|repair)/[^/]+/[^/]+)")


def gated(gate: ListGate, app: ASGIApp) -> ASGIApp:
    """Wraps an application. This middleware must run inside ``RequestMiddleware``."""

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        if gate.is_open or _is_exempt(scope) or await gate.admits():
            return await app(scope, receive, send)
        refusal = problem("not-ready", f"{REFUSAL.capitalize()}.")
        if not _shows_only_text(scope):
            raise refusal
        log_entry_of(scope).refuse(refusal)
        headers = {"Retry-After": str(refusal.kind.retry_after_s), "Cache-Control": "no-store"}
        response = PlainTextResponse(f"{refusal.detail}\n", refusal.kind.status, headers)
        await response(scope, receive, send)

    return serve


def _is_exempt(scope: Scope) -> bool:
    if scope["type"] != "http" or _REPAIRS.fullmatch(scope["path"]):
        return True
    return scope["method"] in ("GET", "HEAD") and bool(_READS.fullmatch(scope["path"]))


def _shows_only_text(scope: Scope) -> bool:
    """Whether the client is git or a browser, whose users would not see a problem document."""
    headers = dict(scope["headers"])
    is_git = headers.get(b"user-agent", b"").startswith((b"git/", b"JGit/"))
    return is_git or b"text/html" in headers.get(b"accept", b"")
