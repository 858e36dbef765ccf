"""Maintains a connection to the broker: connects, sets it up, and reconnects after a short pause
whenever it is lost.

The URL may name several brokers of one RabbitMQ cluster, separated by commas. They are tried in
turn with a short pause. The pause grows only after all of them have failed.

pika works with callbacks. This file turns them into futures, and is the only one that uses pika's
adapter. It handles three of pika's quirks. A connection that is built outside a running loop never
opens and reports nothing (so ``Link`` builds it inside its task). An exception in a callback aborts
the connection (so every callback is guarded). No deadline covers the whole connection attempt
(so this file adds one).

``Link`` knows nothing about the topology: after each connect, its ``set_up`` callback declares and
consumes on a new channel.
"""

import ast
import asyncio
import logging
import random
import socket
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, override
from urllib.parse import parse_qs, urlsplit

import pika
from pika.adapters.asyncio_connection import AsyncioConnection, _AsyncioIOServicesAdapter
from pika.exceptions import AMQPError, ConnectionOpenAborted, ConnectionWrongStateError

from node.common.backoff import Backoff
from node.common.net.resolver import addresses_of, family_of
from node.common.net.tls import add_machine_cas, shared_context, with_usual_checks
from node.common.text.hosts import url_host

CONNECT_TIMEOUT_S = 4.0
HANDSHAKE_TIMEOUT_S = 3.5
"""pika's own deadline for TCP and AMQP; it expires before ``CONNECT_TIMEOUT_S``."""
CALL_TIMEOUT_S = 5.0
CLOSE_TIMEOUT_S = 2.0
HEARTBEAT_S = 6
"""A paused or unreachable broker is detected within two heartbeats.
Until then, requests rely on their own timeouts."""
PROBE_S = 5.0
"""The interval between probes. Heartbeats are not enough: the broker keeps sending them while a
channel or a queue hangs, for example on a frozen member of a RabbitMQ cluster. A probe times out
after ``CALL_TIMEOUT_S``."""
DELIVERY_BYTES_MAX = 512 * 1024**2
"""RabbitMQ's maximum message size.
If pika's limit were lower, a large message would cause a disconnect on every delivery."""
RETRY = Backoff(0.1, 2.0)
"""The pauses between attempts.
The longest is chosen so that writes resume within 5 s after a broker is back."""

_log = logging.getLogger(__name__)
# Silence pika, which logs up to ten tracebacks for one lost connection. The callbacks receive the
# same information.
logging.getLogger("pika").setLevel(logging.CRITICAL)


class LinkLost(Exception):
    """The connection or its channel is gone, or could not be made; the message says why."""

    def __init__(self, message: str, reply_code: int = 0) -> None:
        super().__init__(message)
        self.reply_code = reply_code
        """The AMQP code with which the broker closed the channel of a call, or 0."""


class _Lookup:
    """A DNS lookup whose callback never runs after cancellation. pika's own lookup still runs the
    callback if the result came just before the cancellation. pika then opens a socket for a
    connection that is already closed."""

    def __init__(self, addresses: Awaitable[Any], on_done: Callable[[Any], None]) -> None:
        self._on_done = on_done
        self._cancelled = False
        self._task = asyncio.ensure_future(addresses)
        self._task.add_done_callback(self._report)

    def cancel(self) -> bool:
        self._cancelled = True
        return self._task.cancel()

    def _report(self, task: asyncio.Future[Any]) -> None:
        if not task.cancelled():
            result = task.exception() or task.result()
            if not self._cancelled:
                self._on_done(result)


class _Services(_AsyncioIOServicesAdapter):
    """pika's adapter for the asyncio event loop, with fixes for two pika bugs.
    It takes a broker's addresses from the node's cache."""

    @override
    def getaddrinfo(
        self, host: str, port: int, on_done: Callable[..., None], *_: Any, **__: Any
    ) -> Any:
        return _Lookup(_address_records(host, port), on_done)

    @override
    def create_streaming_connection(self, *arguments: Any, **named: Any) -> Any:
        """Fails at once if the broker resets a new connection.
        Unpatched, pika raises in the event loop and then times out."""
        try:
            return super().create_streaming_connection(*arguments, **named)
        except ValueError as error:
            return self.call_later(0, partial(named["on_done"], error.__context__ or error))


async def _address_records(host: str, port: int) -> list[tuple[Any, ...]]:
    """Returns what ``socket.getaddrinfo`` would."""
    return [
        (family_of(address), socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (address, port))
        for address in await addresses_of(host, patient=True)
    ]


class Session:
    """One connection to the broker. The ``lost`` future completes when the connection closes."""

    def __init__(self, parameters: pika.URLParameters, on_blocked: Callable[[str], None]) -> None:
        """Must run inside the loop."""
        loop = asyncio.get_running_loop()
        self.lost: asyncio.Future[str] = loop.create_future()
        self.callback_errors = 0
        self._opened: asyncio.Future[None] = loop.create_future()
        self._gone: asyncio.Future[None] = loop.create_future()
        self._connection = AsyncioConnection(
            parameters,
            on_open_callback=self.guard(lambda _: _resolve(self._opened, None)),
            on_open_error_callback=self.guard(self._on_gone),
            on_close_callback=self.guard(self._on_gone),
            custom_ioloop=_Services(loop),
        )
        self._connection.add_on_connection_blocked_callback(
            self.guard(lambda _, frame: on_blocked(f"blocked by the broker: {frame.method.reason}"))
        )
        self._connection.add_on_connection_unblocked_callback(
            self.guard(lambda _, frame: on_blocked(""))
        )

    def guard(self, callback: Callable[..., None]) -> Callable[..., None]:
        """Logs and counts a callback's exceptions, so that pika does not abort the connection."""

        def call(*arguments: Any) -> None:
            try:
                callback(*arguments)
            except Exception:
                # An exception that reached pika would abort the connection and all its traffic.
                self.callback_errors += 1
                _log.exception("callback failed")

        return call

    @property
    def unsent_bytes(self) -> int:
        """The size of pika's write buffer, which grows without limit if the broker reads slowly."""
        transport = self._connection._transport
        return 0 if transport is None else int(transport.get_write_buffer_size())

    async def opened(self) -> None:
        await self._first(self._opened, CONNECT_TIMEOUT_S, "connecting")

    async def channel(self, *, spare: bool = False) -> Any:
        """Opens a channel. Closing a channel ends the session, unless the channel is a ``spare``
        for calls that may fail."""
        channel = await self.call(
            lambda callback: self._connection.channel(on_open_callback=callback),
            what="opening a channel",
        )
        if not spare:
            channel.add_on_close_callback(self.guard(lambda _, reason: self.lose(describe(reason))))
        return channel

    async def call(
        self,
        method: Callable[..., Any],
        *,
        what: str,
        channel: Any = None,
        timeout_s: float = CALL_TIMEOUT_S,
    ) -> Any:
        """Runs one AMQP method by calling ``method(callback)``.
        If ``channel`` is given, the call fails when it closes."""
        answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        if channel is not None:
            channel.add_on_close_callback(self.guard(lambda _, reason: _resolve(answer, reason)))
        try:
            method(self.guard(lambda frame: _resolve(answer, frame)))
        except AMQPError as error:
            raise LinkLost(f"{what}: {describe(error)}") from error
        result = await self._first(answer, timeout_s, what)
        if isinstance(result, BaseException):
            raise LinkLost(f"{what}: {describe(result)}", getattr(result, "reply_code", 0))
        return result

    async def _first(self, wanted: asyncio.Future[Any], timeout_s: float, what: str) -> Any:
        waiting: set[asyncio.Future[Any]] = {wanted, self.lost}
        await asyncio.wait(waiting, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        if wanted.done():
            return wanted.result()
        if self.lost.done():
            raise LinkLost(self.lost.result())
        raise LinkLost(f"{what} took longer than {timeout_s:.0f} s")

    def lose(self, why: str) -> None:
        _resolve(self.lost, why)

    async def close(self) -> None:
        """Closes the connection cleanly, within a time limit.
        All callbacks have run when it returns."""
        with suppress(ConnectionWrongStateError):  # the connection is already closing or closed
            if not (self._connection.is_closed or self._connection.is_closing):
                self._connection.close()
        await asyncio.wait({self._gone}, timeout=CLOSE_TIMEOUT_S)
        if not self._gone.done():
            # The broker is paused and cannot respond. pika will soon close the socket because of
            # missed heartbeats.
            _log.warning("the broker did not confirm a close within %.0f s", CLOSE_TIMEOUT_S)
        self.lose("closed")

    def _on_gone(self, connection: object, reason: BaseException) -> None:
        self.lose(describe(reason))
        _resolve(self._gone, None)


class Link:
    """Keeps a ``Session`` open.
    ``up`` becomes true when ``set_up`` returns, and false when the session is lost or blocked."""

    def __init__(
        self,
        url: str,
        name: str,
        set_up: Callable[[Session], Awaitable[None]],
        turned: asyncio.Event,
        probe: Callable[[Session], Awaitable[None]],
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """``name`` is shown for the connection in RabbitMQ's management UI. ``url`` is a
        comma-separated list of brokers. The ``turned`` event is set whenever ``up`` may have
        changed. ``probe`` checks that the broker responds. ``tls`` replaces the system's CAs for
        ``amqps://``."""
        self.name = name
        self.reconnects = 0
        self.session: Session
        """The latest session. It always exists while the link is up."""
        self._brokers = tuple(
            (address_of(each), parameters_of(each, name, tls)) for each in split(url)
        )
        self._turn = 0
        self.address = self._brokers[0][0]
        """The address of the connected broker.
        While the link is down, the address of the broker that caused ``problem``."""
        self._set_up = set_up
        self._probe = probe
        self._turned = turned
        self._problem = "not started"
        self._blocked = ""
        self._task: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<Link {self.name}: {self.problem or 'up'}>"

    @property
    def up(self) -> bool:
        return not self.problem

    @property
    def problem(self) -> str:
        """The reason that the link is down, or an empty string."""
        return self._problem or self._blocked

    @property
    def user(self) -> str:
        """The user name for logging in to the broker.
        ``Config`` ensures that all brokers use the same name."""
        credentials = self._brokers[0][1].credentials
        assert isinstance(credentials, pika.PlainCredentials), "a URL has no others"
        return str(credentials.username)

    def start(self) -> None:
        self._set_state(problem="connecting")
        self._task = asyncio.create_task(self._run(), name=self.name)

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            with suppress(asyncio.CancelledError):
                await self._task
            self._task = None
        self._set_state(problem="stopped")

    async def _run(self) -> None:
        delay_s = RETRY.first_s
        refused = 0
        while True:
            try:
                lived_s = await self._live_once()
            except Exception as error:  # this task must survive: no other task reconnects
                _log.exception("%s to %s failed: internal error", self.name, self.address)
                self._set_state(problem=f"internal error, see this node's log: {error!r}"[:300])
                lived_s = 0.0
            self.reconnects += 1

            # A connection that is lost right after it was made counts as a failed attempt.
            refused = 0 if lived_s > RETRY.longest_s else refused + 1
            others_left = refused % len(self._brokers)
            if not refused:
                delay_s = RETRY.first_s
            elif not others_left:
                delay_s = RETRY.after(delay_s)
            pause_s = RETRY.first_s if others_left else delay_s
            await asyncio.sleep(pause_s * random.uniform(0.5, 1.0))
            self._turn = (self._turn + 1) % len(self._brokers)

    async def _live_once(self) -> float:
        """Runs one session until it ends. Returns how long it was up."""
        loop = asyncio.get_running_loop()
        since: float | None = None
        why = "disconnected"
        _, parameters = self._brokers[self._turn]
        session = Session(parameters, lambda reason: self._set_state(blocked=reason))
        self.session = session
        try:
            await session.opened()
            await self._set_up(session)
            since = loop.time()
            self._set_state(problem="", blocked="")
            why = await self._watch(session)
        except LinkLost as error:
            why = str(error)
        except AMQPError as error:
            # pika raises this if the connection broke during a call. This task must survive: no
            # other task reconnects.
            why = describe(error)
        finally:
            self._set_state(problem=why)
            await session.close()

        if since is None:
            _log.info("%s to %s was not made: %s", self.name, self.address, why)
            return 0.0
        _log.warning("%s to %s is lost: %s", self.name, self.address, why)
        return loop.time() - since

    async def _watch(self, session: Session) -> str:
        """Probes the broker until the session is lost, and returns the reason.
        Skips probes while the broker blocks us."""
        while True:
            await asyncio.wait({session.lost}, timeout=PROBE_S)
            if session.lost.done():
                return session.lost.result()
            if not self._blocked:
                try:
                    await self._probe(session)
                except LinkLost as error:
                    if not self._blocked:
                        return str(error)

    def _set_state(self, *, problem: str | None = None, blocked: str | None = None) -> None:
        if problem is not None:
            self._problem = problem
            self.address, _ = self._brokers[self._turn]
        if blocked is not None:
            self._blocked = blocked
        self._turned.set()


def split(url: str) -> list[str]:
    """The brokers in an ``amqp_url``. A comma inside a password is written ``%2C``."""
    return [each.strip() for each in url.split(",")]


def address_of(url: str) -> str:
    """Formats one URL for display, without its credentials."""
    parts = urlsplit(url)
    default_port = 5671 if parts.scheme == "amqps" else 5672
    host = url_host(parts.hostname or "", parts.port or default_port)
    return host + (parts.path or "/")


def parameters_of(url: str, name: str, tls: ssl.SSLContext | None = None) -> pika.URLParameters:
    parameters = pika.URLParameters(url)
    if parameters.ssl_options is not None:
        own_options = parse_qs(urlsplit(url).query).get("ssl_options")
        if tls or not own_options:
            parameters.ssl_options = pika.SSLOptions(tls or shared_context(), parameters.host)
        else:
            context = with_usual_checks(parameters.ssl_options.context)
            if not any(name.startswith("ca") for name in ast.literal_eval(own_options[0])):
                add_machine_cas(context)
    parameters.heartbeat = HEARTBEAT_S
    # Do not reconnect when blocked: an alarm blocks every broker, and a new connection would look
    # healthy until it publishes.
    parameters.blocked_connection_timeout = None
    parameters.max_inbound_message_body_size = DELIVERY_BYTES_MAX
    parameters.connection_attempts = 1
    parameters.retry_delay = 0
    parameters.socket_timeout = CONNECT_TIMEOUT_S / 2
    parameters.stack_timeout = HANDSHAKE_TIMEOUT_S
    parameters.client_properties = {"connection_name": name, "product": "gitquorum"}
    return parameters


def describe(error: BaseException) -> str:
    """pika wraps the reason in up to three exceptions. The innermost message is the useful one."""
    while (inner := _inner(error)) is not None:
        error = inner
    if isinstance(error, ConnectionOpenAborted):
        return (
            "the broker accepted the connection, "
            f"but the AMQP handshake did not finish within {HANDSHAKE_TIMEOUT_S:g} s"
        )
    if isinstance(error, TimeoutError):  # pika's own message contains the repr of an address record
        return "the connection timed out"
    text = getattr(error, "reply_text", None) or str(error) or type(error).__name__
    return " ".join(str(text).split())[:300]


def _inner(error: BaseException) -> BaseException | None:
    """Returns the cause of a pika exception. pika stores it in a list of attempts, an attribute, or
    the first argument."""
    attempts = getattr(error, "exceptions", None)
    if attempts:
        found = attempts[-1]
    else:
        found = getattr(error, "exception", None) or next(iter(error.args), None)
    return found if isinstance(found, BaseException) else None


def _resolve(future: asyncio.Future[Any], value: Any) -> None:
    if not future.done():
        future.set_result(value)
