"""Sends a signed, streaming request to a voter, and fails over to other voters as long as a retry
is safe.

The body is sent only after ``100 Continue``. So a voter that is down, frozen, overloaded or
replaced never gets the body, and the next voter can be tried. Once a body has been sent, the
outcome is unknown unless the voter answers. If only the connection was lost, and the voter has
certainly not acted, the same voter is first tried again on a new connection.

A request is first sent as an offer. A voter that is cut off from the others, or degraded, declines
the offer before reading or doing anything. If no voter accepts, the request goes to the first voter
that declined, unless this node has a copy itself. That voter can still serve a local read, or
report which nodes are missing from the quorum.
"""

import asyncio
import ssl
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, override

import aiohttp
from starlette.types import Scope
from yarl import URL

from api.problems import problem
from api.request_log import log_entry_of
from api.streams import PASSED_ON
from node.common.net.connection_watch import ConnectionWatch
from node.common.net.dialer import Dialer, watched_by
from node.common.ports.errors import ReadUnavailable
from node.protocol.model.ids import NodeId, RepoId, TxnId
from node.service.routing import NodeRouting, RoutedRequest

PATH = "/replicate/forward/"
CONTEXT_HEADER = "x-gitquorum-forwarded"
SIGNATURE_HEADER = "x-gitquorum-signature"
OFFER_HEADER = "x-gitquorum-offer"
"""Marks a request that the voter may decline.
The value is ``read`` or ``write``, or ``declined`` in the voter's response."""

CONNECT_S = 2.0
IDLE_S = 12.0
SILENT_S = 5.0
"""An accepted request is abandoned after its voter has appeared to be down for this long, and
has moved no request's data meanwhile."""
SILENT_PERIODS_MAX = 12
"""Limits that wait, because the kernel of a frozen voter still empties its buffers."""
LOST_S = 15.0
"""A request that cannot be repeated is abandoned after TCP has had no answer for this long."""
STALL_S = 3600.0
"""How long to wait for data from a live voter after the whole request has been sent."""
PIECE_BYTES = 256 * 1024
"""Nothing is read from the voter while the client takes a piece. With larger pieces, a client that
slows down would look stalled to the voter."""
BUFFER_BYTES = 64 * 1024
"""aiohttp stops reading a response at twice this size. A transfer thread reads further ahead."""
HEADER_BYTES_MAX = 128 * 1024
"""The limit on one header of a voter's response.
A ``Link`` header can repeat the request's URL four times, escaped."""

_ERRORS = (aiohttp.ClientError, OSError)
_NEVER_CONNECTED = (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError)


class VoterLost(Exception):
    """The connection to a voter failed, and the voter may already have acted on the request."""

    def __init__(self, node: NodeId, txn: TxnId) -> None:
        super().__init__(f"{node}, which stores this repository, stopped answering")
        self.txn = txn

    def for_push(self, url: str) -> str:
        advice = f"see {url}/transactions/{self.txn}, or fetch"
        return f"outcome unknown, transaction {self.txn}; {advice} ({self})"


@dataclass(slots=True)
class Outgoing:
    repository: RepoId
    method: str
    """GET or HEAD if the request is safe to repeat, and otherwise POST. aiohttp would automatically
    retry a PUT or DELETE."""
    target: str
    """Percent-encoded path below ``PATH``, with the query."""
    context: str
    """ASCII data that this node signs together with ``target``, so that the voter can trust it."""
    write: bool
    """Whether the request needs a voter rather than a read replica."""
    headers: Sequence[tuple[str, str]] = ()
    body: Callable[[], AsyncIterator[bytes]] | None = None
    buffered: bool = False
    """Whether ``body`` can be resent to the next voter after a voter reports that it did not
    process the request."""
    node: NodeId | None = None
    """If set, the only node to try."""
    stand_ins: Sequence[NodeId] = ()
    """If given, the only nodes to try. Each of them may decline."""


class Upstream:
    """The connections over which this node forwards requests.
    Each client request uses at most one connection."""

    def __init__(
        self,
        routing: NodeRouting,
        tls: Callable[[NodeId], ssl.SSLContext | None],
        dialer: Dialer | None = None,
    ) -> None:
        self.routing = routing
        self._tls = tls
        self._dialer = dialer or Dialer()
        self._sessions: dict[bool, aiohttp.ClientSession] = {}
        """The client sessions, keyed by whether they open a new connection for every request."""
        self._progress: Counter[NodeId] = Counter()
        """Grows whenever data moves to or from a voter."""

    async def close(self) -> None:
        for session in list(self._sessions.values()):
            await session.close()

    @asynccontextmanager
    async def exchange(self, request: Outgoing) -> AsyncIterator[aiohttp.ClientResponse]:
        """Yields the response of the first voter that accepts the request.

        Raises:
            ReadUnavailable: no voter accepted the request, and nothing was changed.
            VoterLost: the voter may have acted on the request. Also raised while the response is
                read.
        """
        failures: list[str] = []
        async with aclosing(self._with_retries(request)) as attempts:
            async for attempt in attempts:
                node = attempt.node
                session = self._connections(fresh=attempt.acts_at_once)
                tls = self._tls(node) if self.routing.url(node).startswith("https:") else None
                try:
                    async with attempt.watched(), await attempt.send(session, tls) as response:
                        if not attempt.refused(response):
                            attempt.accept()
                            attempt.response = response
                            yield response
                            return
                        failures.append(f"{node} refused it")
                except _ERRORS as error:
                    if attempt.accepted or attempt.may_have_acted(error):
                        raise VoterLost(node, attempt.txn) from error
                    attempt.on_failure(error)
                    failures.append(f"{node} did not answer")
        said = ", ".join(dict.fromkeys(failures))
        raise ReadUnavailable(
            f"no node that stores this repository accepted the request ({said}); try again"
        )

    async def _with_retries(self, request: Outgoing) -> AsyncGenerator[_Attempt]:
        async with aclosing(self._attempts(request)) as attempts:
            async for attempt in attempts:
                yield attempt
                if attempt.dropped:
                    attempt.renew()
                    yield attempt

    async def _attempts(self, request: Outgoing) -> AsyncGenerator[_Attempt]:
        for node in request.stand_ins:
            yield self._attempt(node, request, offer=True)

        last = request.node
        if last is None and not request.stand_ins:
            try:
                voters = self.routing.voters(request.repository, write=request.write)
                async with aclosing(voters):
                    async for node in voters:
                        attempt = self._attempt(node, request, offer=True)
                        yield attempt
                        if last is None and attempt.declined:
                            last = node
            except ReadUnavailable:
                if last is None:
                    raise
        if last is not None:
            yield self._attempt(last, request, offer=False)

    def _attempt(self, node: NodeId, request: Outgoing, *, offer: bool) -> _Attempt:
        return _Attempt(self.routing, self._dialer, self._progress, node, request, offer=offer)

    def accept(self, scope: Scope) -> tuple[RoutedRequest, TxnId, bytes]:
        """Returns the state, transaction ID and context of a request.
        Raises ``Problem`` unless a member has signed it."""
        headers: Mapping[bytes, bytes] = dict(scope["headers"])
        context = headers.get(CONTEXT_HEADER.encode(), b"")
        signature = headers.get(SIGNATURE_HEADER.encode(), b"")
        target = scope["raw_path"].partition(PATH.encode())[2] + b"?" + scope["query_string"]
        signed = self.routing.verify(signature.decode("latin-1"), b"%b %b" % (target, context))
        if signed is None:
            raise problem("not-a-voter", "Only nodes of this cluster may forward requests.")
        scope.setdefault("state", {})[PASSED_ON] = True
        via, txn = signed
        return RoutedRequest(self.routing, via), txn, context

    async def consider(self, scope: Scope, repository: RepoId) -> None:
        """Declines an offered request by raising ``Problem`` if this node is cut off or degraded.
        Call it after ``accept``."""
        offer = dict(scope["headers"]).get(OFFER_HEADER.encode())
        if offer is None:
            return
        if await self.routing.cut_off(repository, write=offer == b"write"):
            reason = "This node is cut off from the other voters."
        elif self.routing.stand_ins(repository):
            reason = "This node is degraded, and another voter is not."
        else:
            return
        log_entry_of(scope).route = "peer"
        raise problem("not-a-voter", reason, headers={OFFER_HEADER: "declined"})

    def _connections(self, *, fresh: bool) -> aiohttp.ClientSession:
        """Returns the client session. Writes without a body need a ``fresh`` connection: a voter
        that is shutting down may close a reused connection at any moment, which would leave the
        outcome of the write unknown."""
        if fresh in self._sessions:
            return self._sessions[fresh]
        self._sessions[fresh] = aiohttp.ClientSession(
            connector=self._dialer.pool(
                limit=0, idle_s=None if fresh else IDLE_S, bulk=True, piece_bytes_max=PIECE_BYTES
            ),
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_S, sock_read=STALL_S),
            skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type", "User-Agent"),
            auto_decompress=False,
            request_class=_Request,
            read_bufsize=BUFFER_BYTES,
            max_line_size=HEADER_BYTES_MAX,
            max_field_size=HEADER_BYTES_MAX,
        )
        return self._sessions[fresh]


class _Request(aiohttp.ClientRequest):
    """Ignores connection errors while sending, such as a close before ``100 Continue``.
    The next read reports the failure."""

    @override
    async def write_bytes(self, *args: Any, **kwargs: Any) -> None:
        with suppress(ConnectionError):
            await super().write_bytes(*args, **kwargs)


class _Attempt:
    """One request to one voter."""

    def __init__(
        self,
        routing: NodeRouting,
        dialer: Dialer,
        progress: Counter[NodeId],
        node: NodeId,
        request: Outgoing,
        *,
        offer: bool,
    ) -> None:
        self.accepted = False
        """Whether the voter has asked for the body, or has answered."""
        self.declined = False
        self.dropped = False
        """Whether the connection was lost before the voter accepted the request."""
        self.node = node
        self.response: aiohttp.ClientResponse | None = None
        self._offer = [(OFFER_HEADER, "write" if request.write else "read")] if offer else []
        self._routing = routing
        self._request = request
        self._url = URL(routing.url(node))
        self._dialer = dialer
        self._progress = progress
        self._watch = ConnectionWatch(dialer.first_s, on_progress=lambda: progress.update([node]))
        if self.acts_at_once:
            self._watch = ConnectionWatch(LOST_S, LOST_S)
        self.renew()

    def renew(self) -> None:
        """Signs the request. A signature is valid only once."""
        signed = f"{self._request.target} {self._request.context}".encode()
        self._signature, self.txn = self._routing.sign(self.node, signed)

    def accept(self) -> None:
        self.accepted = True
        self._watch.first_s = self._watch.later_s = LOST_S

    def on_failure(self, error: Exception) -> None:
        connection_failed = isinstance(error, aiohttp.ClientConnectionError)
        self.dropped = connection_failed and not isinstance(error, _NEVER_CONNECTED)
        self._dialer.doubt(self._url)

    async def send(
        self, session: aiohttp.ClientSession, tls: ssl.SSLContext | None
    ) -> aiohttp.ClientResponse:
        request = self._request
        with watched_by(self._watch):
            return await session.request(
                request.method,
                URL(f"{str(self._url).rstrip('/')}{PATH}{request.target}", encoded=True),
                headers=[
                    *request.headers,
                    *self._offer,
                    (CONTEXT_HEADER, request.context),
                    (SIGNATURE_HEADER, self._signature),
                ],
                data=request.body and self._body(request.body),
                expect100=request.body is not None,
                allow_redirects=False,
                ssl=tls or True,
            )

    async def _body(self, body: Callable[[], AsyncIterator[bytes]]) -> AsyncIterator[bytes]:
        self.accept()
        async for piece in body():
            yield piece

    def refused(self, response: aiohttp.ClientResponse) -> bool:
        """Whether to try another voter.
        A response with the signature header is final, because the voter's handler sent it."""
        if SIGNATURE_HEADER in response.headers:
            return False
        certain = response.status == HTTPStatus.MISDIRECTED_REQUEST
        can_resend = certain and self._request.buffered
        if self.accepted and not can_resend:
            raise VoterLost(self.node, self.txn)
        if self.acts_at_once and not certain:
            raise VoterLost(self.node, self.txn)
        self.declined = OFFER_HEADER in response.headers
        return True

    def may_have_acted(self, error: Exception) -> bool:
        return self.acts_at_once and not isinstance(error, _NEVER_CONNECTED)

    @property
    def acts_at_once(self) -> bool:
        return self._request.method == "POST" and self._request.body is None

    async def _standstill(self) -> None:
        """An overloaded voter may miss its heartbeats while it still serves transfers. Every
        request counts, because this one may be waiting for its own client."""
        for _ in range(SILENT_PERIODS_MAX):
            before = self._progress[self.node]
            await self._routing.silence(self.node, SILENT_S)
            if self._progress[self.node] == before:
                return

    async def _exhaustion(self) -> None:
        """Waits for a standstill in which the client has taken all that the voter has sent.
        A slow client may need minutes for the response of a voter that has stopped."""
        while True:
            before = self._received_bytes
            await self._standstill()
            if self._received_bytes == before and not self._waits_for_client:
                return

    @property
    def _received_bytes(self) -> int:
        return self.response.content.total_bytes if self.response else 0

    @property
    def _waits_for_client(self) -> bool:
        if self.response is None:
            return False
        connection = self.response.connection
        if connection is None:  # the whole response has arrived
            return True
        return connection.transport is not None and not connection.transport.is_reading()

    @asynccontextmanager
    async def watched(self) -> AsyncIterator[None]:
        """Raises ``TimeoutError`` when the voter's heartbeats stop.
        A slow request to a live voter has no deadline."""

        async def watch() -> None:
            await self._routing.silence(self.node, 0)
            if self.accepted or self.acts_at_once:
                await self._exhaustion()
                # If the other voters are silent too, this node's link may be down for a moment.
                while await self._routing.outlast(self._request.repository):
                    await self._exhaustion()
            deadline.reschedule(0)

        async with asyncio.timeout(None) as deadline:
            watcher = asyncio.create_task(watch())
            try:
                yield
            finally:
                watcher.cancel()
