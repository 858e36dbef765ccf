"""One smart HTTP request and its response, as raw ASGI events.

Starlette's StreamingResponse is not used: it calls ``receive()`` and would consume a request body
that is still being read, and a push is answered while its pack is arriving. A send waits only until
earlier output is written. The connection drops a client that reads too slowly
(``node.common.net.pace``). If a response starts before the request has been read completely, the
rest of the request is drained, within limits, before the response ends and the connection closes.
Otherwise a client that is still sending would see a reset instead of the response.

An error (``problems.Problem``) can replace a response that has not started. On its first request,
stock git prints only plain-text errors (``remote: …``), so it gets plain text; all other clients
get RFC 9457. ``refusals.py`` covers later requests.
"""

import asyncio
from collections.abc import Coroutine, Mapping, Sequence
from http import HTTPStatus

from starlette.types import Receive, Scope, Send

from api.freshness import consistency_headers, position_headers
from api.git.body import RequestBody
from api.problems import CONTENT_TYPE as PROBLEM_JSON
from api.problems import Problem
from api.request_log import log_entry_of
from api.site import chosen_site
from api.streams import body_message
from node.common.ports.stored import Stored
from node.common.tasks import cancel_all
from node.common.text.printable import printable_lines
from node.config import Config
from node.protocol.model.ids import Position, TxnId
from node.protocol.model.names import RESTORE_HEADER
from node.service.read.reads import ReadConsistency

Header = tuple[bytes, bytes]

NO_CACHE: tuple[Header, ...] = (
    (b"expires", b"Fri, 01 Jan 1980 00:00:00 GMT"),
    (b"pragma", b"no-cache"),
    (b"cache-control", b"no-cache, max-age=0, must-revalidate"),
)
"""The same headers that git http-backend sends."""

LINGER_BYTES_MAX = 1024**2
LINGER_S = 2.0
"""Limits on draining the request after an error response.
Git stops sending when it receives an error."""


class ClientStalled(Exception):
    """An SSH client is not reading the response, so its command is abandoned.
    An HTTP connection is reset instead, which the handler sees as a disconnect."""


class GitExchange:
    """Reads one request and writes its response."""

    def __init__(self, scope: Scope, receive: Receive, send: Send, config: Config) -> None:
        self.config = config
        self.method: str = scope["method"]
        self.headers: dict[bytes, bytes] = {}
        for name, value in scope["headers"]:
            if name in self.headers:
                self.headers[name] += b"," + value
            else:
                self.headers[name] = value
        self.body = RequestBody(receive, self.headers, config)
        self.position: Position | None = None
        """The repository's position, once it has been read. Every response includes it."""
        self.consistency: ReadConsistency | None = None
        """The consistency at which the repository was read. It is included in every response."""
        self.client = ""
        """Identifies the client for fair queuing."""
        self.warning = ""
        """A warning about the client's token or key, shown during a push or a fetch."""
        self.moved = ""
        """The notice for a client that used the repository's former name (``moved.py``).
        Set only after authorization."""
        self.may_be_repeat = False
        """Whether the request may have arrived before, as every push over HTTP may (D1)."""
        self.log_entry = log_entry_of(scope)
        self.txn = take_txn(scope)
        self.started = False
        self.linger = (LINGER_BYTES_MAX, LINGER_S)
        """How many bytes of the request are drained after the response, and for how long."""
        self.scope = scope
        self._send = send

    @property
    def claims_restore(self) -> bool:
        """Whether the client says that it is ``gitquorum restore``. Any client can say so."""
        return RESTORE_HEADER.lower().encode() in self.headers

    @property
    def site_url(self) -> str:
        """The base URL for links in messages."""
        return chosen_site(self.config, self.scope) or self.config.client_url

    async def answer(
        self,
        status: HTTPStatus,
        content_type: bytes,
        body: bytes,
        headers: Sequence[Header] = NO_CACHE,
    ) -> None:
        if not self.body.ended:
            # Delay the end of the response. Otherwise curl would stop sending, and git would send
            # the rest as a new request.
            await self.start(status, content_type, headers)
            await self.write(body)
            await self.end()
            return
        await self.start(status, content_type, (*headers, (b"content-length", b"%d" % len(body))))
        await self._send({"type": "http.response.body", "body": body, "more_body": False})

    async def start(
        self, status: HTTPStatus, content_type: bytes, headers: Sequence[Header] = NO_CACHE
    ) -> None:
        """Sends the status and headers. Without ``content-length``, the body is chunked."""
        sent = [(b"content-type", content_type), *headers]
        sent += encoded_headers(position_headers(self.position))
        if self.consistency:
            sent += encoded_headers(consistency_headers(self.consistency))
        if not self.body.ended:
            sent.append((b"connection", b"close"))
        self.started = True
        await self._send({"type": "http.response.start", "status": int(status), "headers": sent})

    async def write(self, data: bytes | Stored) -> None:
        """Sends part of the body, and returns when the connection can accept more."""
        self.log_entry.sent_bytes += len(data)
        await self._send(body_message(data))

    async def end(self) -> None:
        """Drains the request, and ends the response."""
        await self.body.skip(*self.linger)
        await self._send({"type": "http.response.body", "body": b"", "more_body": False})

    async def until_gone(self, answering: Coroutine[None, None, None]) -> None:
        """Runs ``answering``, and cancels it when the client hangs up.
        Nothing else may read the body meanwhile."""
        sending = asyncio.create_task(answering)
        watching = asyncio.create_task(self.body.gone())
        try:
            await asyncio.wait((sending, watching), return_when=asyncio.FIRST_COMPLETED)
            if sending.done():
                sending.result()
            else:
                self.log_entry.record("left", "the client hung up")
        finally:
            await cancel_all([sending, watching])

    @property
    def stock_git(self) -> bool:
        return self.headers.get(b"user-agent", b"").startswith(b"git/")

    @property
    def resends(self) -> bool:
        """Whether the client reads the refs before each push, and silently sends a POST again if
        its connection dies."""
        return self.headers.get(b"user-agent", b"").startswith((b"git/", b"JGit/"))

    async def refuse(self, problem: Problem, *, in_band: tuple[bytes, bytes] | None = None) -> None:
        """Sends an error response.
        ``in_band`` is a content type and a body to send with status 200 instead."""
        kind = problem.kind
        self.log_entry.refuse(problem)
        request_id = self.log_entry.request_id
        headers = [*NO_CACHE, (b"x-request-id", request_id.encode())]
        headers += encoded_headers(problem.all_headers)

        said = printable_lines(problem.detail or kind.advice)
        if in_band:
            await self.answer(HTTPStatus.OK, *in_band, headers)
            return
        if self.stock_git:
            body = f"{said}\n".encode()
            content_type = b"text/plain; charset=utf-8"
        else:
            body = problem.body(path=self.scope["path"], request_id=request_id)
            content_type = PROBLEM_JSON.encode()
        await self.answer(HTTPStatus(kind.status), content_type, body, headers)


def encoded_headers(headers: Mapping[str, str]) -> list[Header]:
    return [(name.lower().encode(), value.encode()) for name, value in headers.items()]


def take_txn(scope: Scope) -> TxnId | None:
    """Returns the push's transaction ID, if a forwarding node chose one.
    Later calls return ``None``, to prevent reuse."""
    txn: TxnId | None = scope.get("state", {}).pop("txn", None)
    return txn
