"""Forwards HTTP requests: git, Git LFS, REST and pages alike.

Every request starts on the node that received it. Its handler checks the client's rights, and
raises ``Elsewhere`` if the repository is not stored here. The original request then goes to a
voter, which runs the same handler and checks the same credential. The voter never forwards it
again. The voter counts and logs the request; this node logs only a failure to forward.

A degraded node forwards in the same way, also before it has checked the rights, and while a read is
already waiting. If no stand-in accepts the request, the handler is run again and serves it here.
It is also run again after a short outage in which no voter could be reached.
"""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import closing, nullcontext, suppress
from http import HTTPStatus
from urllib.parse import quote, quote_from_bytes

import aiohttp
import msgspec
from starlette.requests import ClientDisconnect
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from api.authorization import PROBES
from api.disconnects import until_disconnected
from api.forwarding.forwarded_body import END, ForwardedBody
from api.forwarding.upstream import (
    CONTEXT_HEADER,
    OFFER_HEADER,
    PATH,
    SIGNATURE_HEADER,
    Outgoing,
    Upstream,
    VoterLost,
)
from api.freshness import CONSISTENCY_HEADER
from api.git.exchange import LINGER_S, NO_CACHE
from api.git.pkt import FLUSH_PKT, pkt
from api.git.receive_pack import LINGER_S as PUSH_LINGER_S
from api.git.side_band import RESULT
from api.problems import Problem, problem
from api.request_log import client_address, log_entry_of
from api.server.connection import RELAYED
from api.site import SITE, chosen_site
from node.cluster.peers.outages import Patience, Retry, current_patience
from node.cluster.peers.peers import repeating
from node.common.net.bulk.client import pieces_of
from node.common.ports.errors import ReadUnavailable
from node.common.tasks import cancel_all
from node.config import Config
from node.protocol.model.ids import RepoId
from node.service.routing import WATCH_S, Elsewhere, RoutedRequest

KEPT_BYTES_MAX = 64 * 1024
IDEMPOTENT = "gitquorum.idempotent"
"""A handler sets this key of the scope if its request may be repeated, and then reads the body.
The value replaces ``KEPT_BYTES_MAX``."""

_HTTP = f"{PATH}http"
_HOP_BY_HOP = frozenset(
    (
        b"connection",
        b"keep-alive",
        b"te",
        b"trailer",
        b"transfer-encoding",
        b"upgrade",
        b"expect",
        b"host",
        b"date",
        b"x-request-id",
        CONTEXT_HEADER.encode(),
        SIGNATURE_HEADER.encode(),
        OFFER_HEADER.encode(),
    )
)
_PRINTABLE = bytes(range(0x21, 0x7F)).replace(b"#", b"")
_IN_A_PATH = "/:@!$&'()*+,;=\\"
"""The characters that stay unescaped in a forwarded path.
They include the backslash, because voters refuse ``%5C``."""
_LOCAL_READ = CONSISTENCY_HEADER.lower().encode(), b"local"
"""A client that sends this header wants this node's copy, however old it is."""


class _StartOver(Exception):
    """The handler must run again, because it would now choose other voters."""


class _Context(msgspec.Struct, frozen=True):
    """The parts of a client's request that are sent separately, as forwarding would lose them."""

    method: str
    scheme: str
    host: str | None
    address: str
    repository: RepoId | None
    consistency: str
    unchecked: bool
    """Whether the name is still unresolved. If so, ``repository`` is ``gitquorum/access``."""
    site: str
    """The base URL for links, if the sender has a ``public_url``."""


class HttpForwarding:
    """Implements the sending and the receiving side of HTTP forwarding."""

    def __init__(self, upstream: Upstream, config: Config) -> None:
        self._upstream = upstream
        self._config = config

    def around(self, app: ASGIApp) -> ASGIApp:
        """Wraps an application that serves repositories.
        This middleware must run inside ``RequestMiddleware``."""

        async def routed(scope: Scope, receive: Receive, send: Send) -> None:
            if scope["type"] != "http":
                return await app(scope, receive, send)
            body = _Body(scope, receive)
            retry = self._upstream.routing.retry()
            with Patience() as patience, scope.get("closes_body", nullcontext()):
                # A probe is there to report an outage.
                patience.exhausted = scope["path"] in PROBES
                while await self._serve(app, scope, body, send, retry):
                    body = _Body(scope, body.replay())

        return routed

    async def _serve(
        self, app: ASGIApp, scope: Scope, body: _Body, send: Send, retry: Retry
    ) -> bool:
        """Serves or forwards the request. Returns true if it must start over after an outage."""
        reads = _only_reads(scope)
        stays = reads and _LOCAL_READ in scope["headers"]
        request = scope.get("forwarded") or RoutedRequest(self._upstream.routing, stays=stays)
        if request.repository is not None:
            await self._upstream.consider(scope, request.repository)

        try:
            with request:
                if reads and request.via is None:
                    await _read_unless_degraded(app, request, scope, body, send)
                else:
                    await app(scope, body.receive, send)
                return False
        except _StartOver:
            return True
        except Elsewhere as elsewhere:
            if request.via is not None:
                log_entry_of(scope).route = "peer"
                raise problem("not-a-voter") from None
            if body.lost:
                raise problem(
                    "body-too-large", f"The request body must be at most {KEPT_BYTES_MAX} bytes."
                ) from None
            to = elsewhere.with_traceback(None)

        relay = _Relay(self._upstream, self._config, scope, body, send)
        failure = await relay.run(to)
        if not failure:
            return False
        if await retry.after(failure):
            return True

        # This node serves the request itself, if it has a copy and still has the body.
        if to.stand_ins and not body.lost:
            with suppress(Elsewhere), RoutedRequest(request.routing, stays=True):
                await app(scope, body.replay(), send)
                return False
        with RoutedRequest(request.routing, failure=failure, stays=True):
            await app(scope, body.replay(), send)
        return False

    def unwrap(self, scope: Scope, receive: Receive, send: Send) -> tuple[Scope, Receive, Send]:
        """Restores the client's original request from one that a peer has forwarded.
        Raises ``Problem``."""
        request, txn, signed = self._upstream.accept(scope)
        context = msgspec.json.decode(signed, type=_Context)
        request.repository = context.repository
        request.consistency = context.consistency
        request.unchecked = context.unchecked

        headers = [pair for pair in scope["headers"] if pair[0] != b"host"]
        if context.host is not None:
            headers.append((b"host", context.host.encode("latin-1")))
        body = ForwardedBody(receive, withheld=any(name == b"expect" for name, _ in headers))
        request.await_body = body.require

        async def send_answer(message: Message) -> None:
            starts = message["type"] == "http.response.start"
            if starts and message["status"] != HTTPStatus.MISDIRECTED_REQUEST:
                accepted = (SIGNATURE_HEADER.encode(), b"accepted")
                message = {**message, "headers": [*message["headers"], accepted]}
            body.answered = True
            await send(message)

        original = {
            **scope,
            "method": context.method,
            "scheme": context.scheme,
            "client": (context.address, 0),
            "path": scope["path"].removeprefix(_HTTP),
            "raw_path": scope["raw_path"].partition(_HTTP.encode())[2],
            "headers": headers,
            "state": {"txn": txn},
            "forwarded": request,
            "closes_body": closing(body),
            SITE: context.site or (self._config.public_url and self._config.client_url),
        }
        return original, body.receive, send_answer


def _only_reads(scope: Scope) -> bool:
    return scope["method"] in ("GET", "HEAD") or scope["path"].endswith(".git/git-upload-pack")


async def _read_unless_degraded(
    app: ASGIApp, request: RoutedRequest, scope: Scope, body: _Body, send: Send
) -> None:
    """Runs a read. Cancels it and raises ``Elsewhere`` if this node turns out to be degraded before
    the response has begun. Raises ``_StartOver`` if it waits for a repository's home, and an
    outpost has taken over."""
    clock = asyncio.get_running_loop().time
    began_at = clock()
    patience = current_patience()
    elsewhere: Elsewhere | _StartOver | None = None
    answered = False

    def check() -> None:
        nonlocal elsewhere
        if elsewhere or body.lost or answered:
            return
        elsewhere = request.to_stand_in(clock() - began_at)
        if not elsewhere and patience and patience.waited_s and patience.has_alternative():
            elsewhere = _StartOver()
        if elsewhere:
            deadline.reschedule(0)

    async def answer(message: Message) -> None:
        nonlocal answered
        if elsewhere:  # the cancellation has not arrived yet
            raise elsewhere
        answered = True
        request.movable = False
        await send(message)

    stop_checking = repeating(WATCH_S, check)
    try:
        async with asyncio.timeout(None) as deadline:
            await app(scope, body.receive, answer)
    except Exception:
        if elsewhere is None:
            raise
    finally:
        stop_checking()
    if elsewhere:
        raise elsewhere


class _Body:
    """Keeps a copy of a small request body.
    The create and fork handlers read the body before the request is forwarded."""

    def __init__(self, scope: Scope, receive: Receive) -> None:
        self._scope = scope
        self.kept = bytearray()
        self.ended = False
        self.lost = False
        """Whether a part of the body has been read and not kept."""
        self.next = receive

    async def receive(self) -> Message:
        message = await self.next()
        piece = message.get("body", b"")
        self.lost |= len(self.kept) + len(piece) > self._scope.get(IDEMPOTENT, KEPT_BYTES_MAX)
        if not self.lost:
            self.kept += piece
            self.ended = not message.get("more_body")
        return message

    async def keep_if_small(self, scope: Scope) -> None:
        """Reads a small body to its end, so that it can be sent to several nodes in turn."""
        length = dict(scope["headers"]).get(b"content-length", b"")
        while length.isdigit() and int(length) <= KEPT_BYTES_MAX and not self.ended:
            message = await self.receive()
            if message["type"] != "http.request":
                raise ClientDisconnect

    def replay(self) -> Receive:
        """Returns a ``receive`` function that yields the body from its start again."""
        waiting: list[Message] = []
        if self.kept or self.ended:
            waiting.append({**END, "body": bytes(self.kept), "more_body": not self.ended})

        async def receive() -> Message:
            return waiting.pop() if waiting else await self.next()

        return receive


class _Relay:
    """Streams one request to a voter, and the response to the client."""

    def __init__(
        self, upstream: Upstream, config: Config, scope: Scope, body: _Body, send: Send
    ) -> None:
        self._upstream = upstream
        self._config = config
        self._scope = scope
        self._body = body
        self._send = send
        self._log_entry = log_entry_of(scope)
        self._pushes = self._log_entry.route == "push"
        self._started = False
        self._finished = False
        self._sent = asyncio.Event()
        """Set when the client's body has been read to its end, or the client has disconnected."""

    async def run(self, to: Elsewhere) -> Problem | ReadUnavailable | None:
        """Returns the error to report, or ``None`` if the client already has a response."""
        # A node that does not store the repository may read the body before it refuses the request.
        if to.unchecked:
            await self._body.keep_if_small(self._scope)

        self._scope["state"][RELAYED] = True
        relaying = asyncio.create_task(self._relay(self._outgoing(to)))
        watching = asyncio.create_task(self._client_gone())
        try:
            await asyncio.wait((relaying, watching), return_when=asyncio.FIRST_COMPLETED)
            if not (relaying.done() or self._finished):
                raise ClientDisconnect
            await relaying
            self._log_entry.route = "peer"
        except ReadUnavailable as error:
            del self._scope["state"][RELAYED]
            return error
        except VoterLost as lost:
            if not self._pushes:
                return self._failure(lost)
            await self._report_unknown(lost)
        finally:
            await cancel_all([relaying, watching])
        if not self._finished:
            await self._finish()
        return None

    def _outgoing(self, to: Elsewhere) -> Outgoing:
        scope = self._scope
        given = dict(self._scope["headers"])
        method = scope["method"]
        host = given.get(b"host")
        safe = method in ("GET", "HEAD")
        has_length = bool(given.get(b"content-length", b"").strip(b"0"))
        has_body = not safe and (has_length or b"transfer-encoding" in given)
        if not has_body:
            self._body.ended = True
            self._sent.set()

        dropped = _HOP_BY_HOP if has_body else _HOP_BY_HOP | {b"content-length"}
        headers = [
            (name.decode(), value.decode(errors="replace"))
            for name, value in scope["headers"]
            if name not in dropped
        ]
        context = _Context(
            method=method,
            scheme=scope["scheme"],
            host=None if host is None else host.decode("latin-1"),
            address=client_address(scope),
            repository=to.repository,
            consistency=self._config.consistency,
            unchecked=to.unchecked,
            site=chosen_site(self._config, scope),
        )
        query = quote_from_bytes(scope["query_string"], _PRINTABLE)
        return Outgoing(
            repository=to.repository,
            method=method if safe else "POST",
            target=f"http{quote(scope['path'], _IN_A_PATH)}?{query}",
            context=json.dumps(msgspec.to_builtins(context)),
            write=not to.read,
            headers=[*headers, ("x-request-id", self._log_entry.request_id)],
            body=self._pieces if has_body else None,
            buffered=self._body.ended,
            node=to.node,
            stand_ins=to.stand_ins,
        )

    async def _pieces(self) -> AsyncIterator[bytes]:
        body = self._body
        if body.kept:
            yield bytes(body.kept)
        while not body.ended:
            message = await body.next()
            if message["type"] != "http.request":
                self._sent.set()
                # Wait until ``run`` cancels this task, or the voter would see the body as complete.
                await asyncio.Future()
            body.ended = not message.get("more_body")
            if message.get("body"):
                body.lost = True
                yield message["body"]
        self._sent.set()

    async def _client_gone(self) -> None:
        await self._sent.wait()
        await until_disconnected(self._body.next)

    async def _relay(self, request: Outgoing) -> None:
        async with self._upstream.exchange(request) as response:
            await self._start(response.status, self._headers(response))
            async for piece in pieces_of(response):
                await self._send({"type": "http.response.body", "body": piece, "more_body": True})
            # Finish now: once the client has read Content-Length bytes, it sends its next request.
            if self._body.ended:
                await self._finish()

    def _headers(self, response: aiohttp.ClientResponse) -> list[tuple[bytes, bytes]]:
        return [
            (name.lower(), value)
            for name, value in response.raw_headers
            if name.lower() not in _HOP_BY_HOP
        ]

    async def _start(self, status: int, headers: list[tuple[bytes, bytes]]) -> None:
        self._started = True
        await self._send({"type": "http.response.start", "status": status, "headers": headers})

    async def _finish(self) -> None:
        """Drains the request, then ends the response.
        Draining avoids a connection reset while the client is still sending."""
        in_band = self._pushes and self._log_entry.status == HTTPStatus.OK
        with suppress(TimeoutError):
            async with asyncio.timeout(PUSH_LINGER_S if in_band else LINGER_S):
                while not self._body.ended:
                    message = await self._body.next()
                    self._body.ended = not message.get("more_body")
        self._finished = True
        await self._send({"type": "http.response.body", "body": b"", "more_body": False})

    def _failure(self, lost: VoterLost) -> Problem | None:
        # The server aborts an unfinished response, so the client notices the failure.
        if self._started:
            self._log_entry.record("failed", str(lost))
            return None
        fetches = self._scope["path"].endswith((".git/git-upload-pack", "/lfs/objects/batch"))
        if fetches or IDEMPOTENT in self._scope or self._scope["method"] in ("GET", "HEAD"):
            return problem("no-answer", f"The node {lost}. Try again.")
        # Do not rerun the handler: after a deletion, it would answer 404.
        raise problem(
            "no-answer", f"The node {lost}. The request may or may not have taken effect."
        )

    async def _report_unknown(self, lost: VoterLost) -> None:
        """Reports an unknown outcome on the error side-band, because git shows only the status code
        of an HTTP error."""
        self._log_entry.transaction = lost.txn
        self._log_entry.record("unknown", str(lost))
        if not self._started:
            await self._start(HTTPStatus.OK, [(b"content-type", RESULT), *NO_CACHE])
        url = chosen_site(self._config, self._scope) or self._config.client_url
        report = pkt(f"\x03{lost.for_push(url)}\n".encode()) + FLUSH_PKT
        await self._send({"type": "http.response.body", "body": report, "more_body": True})
