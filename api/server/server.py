"""Runs the listening socket and the uvicorn server. The caller of ``serve`` starts, drains and
stops them.

uvicorn runs inside the caller's event loop, which is stock asyncio. uvloop 0.24 takes twice as long
to start git, closes pipe descriptors twice (which could hit the journal's), and can abort when a
connection attempt is cancelled.

uvicorn would re-raise a captured signal on exit, killing the process before the composition root
has closed the journal. So the loop handles signals instead, and ``serve`` simply returns.

Clients and peers share one port, and a push cannot finish unless peers can connect to fetch its
pack. So draining has two steps. First the port stays open until no request needs it. A client that
connects meanwhile is served, because a load balancer would not retry a connection that was already
established. Then the port closes, and the remaining requests finish.
"""

import asyncio
import contextlib
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, cast, override
from wsgiref.handlers import format_date_time

import structlog
import uvicorn

from api.server.connection import Connection, Connections
from api.server.limits import Limits
from api.server.proxy_protocol import HeaderLayer
from api.server.tls import TlsLayer
from api.server.trusted_proxies import TrustedProxies
from node.common.crypto.peer_tls import PeerTls
from node.common.crypto.tls import ServerCertificate
from node.common.net.bulk.layer import BulkLayer
from node.common.net.listeners import open_listener
from node.common.tasks import cancel_all
from node.config import Config

BACKLOG = 1024
TICK_S = 1.0
"""How often connections are checked for timeouts and the ``Date`` header is updated. uvicorn itself
would tick every 0.1 s."""
CROWDED_TICK_S = 0.2
"""The shorter interval while the server is crowded, closing connections or stopping."""
IDLE_POLL_S = 0.02

log = structlog.get_logger(__name__)


async def serve(
    app: Any,
    config: Config,
    *,
    connections: Connections | None = None,
    certificate: ServerCertificate | None = None,
    peers: PeerTls | None = None,
    sockets: Sequence[socket.socket] | None = None,
    on_started: Callable[[], None] = lambda: None,
    on_draining: Callable[[], None] = lambda: None,
    busy: Callable[[], bool] = lambda: False,
    stop: asyncio.Event | None = None,
    cut: asyncio.Event | None = None,
) -> bool:
    """Serves until SIGTERM, SIGINT or ``stop``, then drains. Setting ``cut`` stops the server
    without waiting for requests. Returns whether a signal was received at any point. Uses TLS if
    there is a ``certificate``. This port stays open while ``busy()`` is true, because requests on
    other ports may depend on this one.

    Raises:
        OSError: the address cannot be listened on.
    """
    connections = connections or Connections(Limits.of(config))
    listening = list(sockets) if sockets is not None else [listen(config.host, config.port)]
    proxies = TrustedProxies(config.trusted_proxies)
    server = FrontServer(
        app,
        connections,
        proxies,
        certificate=certificate,
        peers=peers,
        on_started=on_started,
        on_draining=on_draining,
        busy=busy,
    )

    watchers = []
    if stop is not None:
        watchers.append(asyncio.create_task(server.stop_when(stop), name="serve-stop"))
    if cut is not None:
        watchers.append(asyncio.create_task(server.cut_when(cut), name="serve-stop"))
    try:
        await server.serve(sockets=listening)
    finally:
        await cancel_all(watchers)
        for listener in listening:
            listener.close()
    return server.signalled


def listen(host: str, port: int) -> socket.socket:
    """Returns a listening TCP socket. If ``port`` is 0, a free port is chosen."""
    return open_listener(host, port, BACKLOG)


async def until_idle(busy: Callable[[], bool], latest_at: float) -> None:
    """Waits until ``busy`` is false, or the event loop's clock reaches ``latest_at``."""
    loop = asyncio.get_running_loop()
    while busy() and loop.time() < latest_at:  # noqa: ASYNC110 - only when a node stops
        await asyncio.sleep(IDLE_POLL_S)


class FrontServer(uvicorn.Server):
    """Extends uvicorn's server with our connection class, timeouts and signal handling."""

    def __init__(
        self,
        app: Any,
        connections: Connections,
        proxies: TrustedProxies,
        certificate: ServerCertificate | None,
        peers: PeerTls | None,
        on_started: Callable[[], None],
        on_draining: Callable[[], None],
        busy: Callable[[], bool],
    ) -> None:
        self._on_draining = on_draining
        self._busy = busy
        self._cut = False
        self._connections = connections
        limits = connections.limits
        self._proxies = proxies
        self._certificate = certificate
        self._peers = peers
        self._on_started = on_started
        self._exits = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self.signalled = False
        super().__init__(
            uvicorn.Config(
                app,
                http=cast(type[asyncio.Protocol], self._accept),
                ws="none",
                lifespan="on",
                log_config=None,
                access_log=False,
                server_header=False,
                proxy_headers=False,
                backlog=BACKLOG,
                timeout_keep_alive=int(limits.keep_alive_s) + 1,
                timeout_graceful_shutdown=limits.drain_s,
            )
        )

    def _accept(self, **uvicorns: Any) -> asyncio.Protocol:
        connection = Connection(**uvicorns, connections=self._connections, proxies=self._proxies)
        inner: asyncio.Protocol = BulkLayer(connection)
        if self._certificate is not None:
            inner = TlsLayer(self._certificate.context, inner, self._peers)
        return HeaderLayer(inner, lambda: connection.proxy, connection.set_client)

    async def stop_when(self, event: asyncio.Event) -> None:
        await event.wait()
        self._exit()

    async def cut_when(self, event: asyncio.Event) -> None:
        """Aborts everything once ``event`` is set, as if the process had died.
        This also ends a drain in progress."""
        await event.wait()
        self._cut = True
        self._exit()
        while True:
            self._abort()
            # Abort repeatedly: cancelled tasks may still respond, and new connections may arrive.
            await asyncio.sleep(0.05)

    def _abort(self) -> None:
        for task in list(self.server_state.tasks):
            task.cancel()
        for connection in (*self.server_state.connections, *self._connections.leaving):
            cast(Connection, connection).transport.abort()

    @override
    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets=sockets)
        self._connections.served = self.server_state.connections
        self._on_started()

    @override
    async def main_loop(self) -> None:
        self._tick()
        await self._exits.wait()

    def _tick(self) -> None:
        """Updates the date and enforces timeouts.
        It also runs during a drain, so that slow clients cannot delay shutdown."""
        loop = asyncio.get_running_loop()
        connections = self._connections
        self.server_state.default_headers = [
            (b"date", format_date_time(time.time()).encode()),
            *self.config.encoded_headers,
        ]

        is_urgent = connections.crowded or connections.leaving or self.should_exit
        tick_s = CROWDED_TICK_S if is_urgent else TICK_S
        pause_s = min(tick_s, connections.limits.header_timeout_s / 4)
        self._timer = loop.call_later(pause_s, self._tick)
        connections.expire(loop.time())

    @override
    async def serve(self, sockets: list[socket.socket] | None = None) -> None:
        try:
            await super().serve(sockets=sockets)
        finally:
            if self._timer is not None:
                self._timer.cancel()

    @override
    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        log.info(
            "draining",
            connections=len(self.server_state.connections),
            requests=len(self.server_state.tasks),
        )
        loop = asyncio.get_running_loop()
        limits = self._connections.limits
        served = self._connections.served
        self._connections.draining = True
        self._on_draining()

        overdue = loop.call_later(limits.drain_s, self._cancel, set(self.server_state.tasks))
        try:
            await until_idle(self._needs_port, overdue.when())
            await self._close_port(sockets or ())
            await until_idle(
                lambda: any(each.expects_request for each in served),
                loop.time() + limits.first_request_s,
            )
            await super().shutdown(sockets=sockets)
        finally:
            overdue.cancel()
            self._abort()

    def _needs_port(self) -> bool:
        connections = (*self._connections.served, *self._connections.leaving)
        return not self._cut and (self._busy() or any(each.needs_peers for each in connections))

    def _cancel(self, tasks: set[asyncio.Task[None]]) -> None:
        running = tasks & self.server_state.tasks
        if running:
            log.warning("requests cut short", count=len(running))
        for task in running:
            task.cancel()

    async def _close_port(self, listeners: Sequence[socket.socket]) -> None:
        """Accepts all pending connections, then closes the port.
        Closing first would reset those connections."""
        loop = asyncio.get_running_loop()
        accepted = []
        for listener in listeners:
            loop.remove_reader(listener)
        # asyncio drops accepted connections if the server closes before they are set up.
        await asyncio.sleep(IDLE_POLL_S)
        for listener in listeners:
            with contextlib.suppress(OSError):
                for _ in range(BACKLOG):
                    accepted.append(listener.accept()[0])
        for server in self.servers:
            server.close()

        protocol = partial(
            self._accept,
            config=self.config,
            server_state=self.server_state,
            app_state=self.lifespan.state,
        )
        await asyncio.gather(
            *(loop.connect_accepted_socket(protocol, each) for each in accepted),
            return_exceptions=True,
        )

    @contextlib.contextmanager
    @override
    def capture_signals(self) -> Iterator[None]:
        if threading.current_thread() is not threading.main_thread():
            yield
            return
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_signal)
        try:
            yield
        finally:
            for number in (signal.SIGTERM, signal.SIGINT):
                loop.remove_signal_handler(number)

    def _on_signal(self) -> None:
        self.signalled = True
        self._exit()

    def _exit(self) -> None:
        self.should_exit = True
        self._exits.set()
