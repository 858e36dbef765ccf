"""Listens on the SSH port. The node accepts each connection itself, and hands it to a process
(``node/service/ssh``).

The port is open only while the node can serve reads (see ``/readyz``). A closed port makes ``ssh``
try the host's next address (S9). The port is also closed while the peers report host keys and none
of them knows this node's keys (S8).
"""

import asyncio
import errno
import socket
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial

import structlog

from api.server import proxy_protocol
from api.server.server import listen, until_idle
from api.server.trusted_proxies import TrustedProxies
from api.ssh.call import SshContext
from api.ssh.connection import SIGNED_IN_MAX, SshConnection
from api.ssh.connection_limiter import ConnectionLimiter
from node.common.counts import Load
from node.common.crypto.host_keys import HostKeys
from node.common.logs import Throttle
from node.common.tasks import Tasks
from node.common.text.hosts import network_of, parse_address
from node.service.cluster.readiness import SshState
from node.service.ssh.fork_server import ForkServer

SIGNING_IN_MAX = 100
"""The limit on concurrent sign-ins.
It allows for legitimate bursts, such as ``git submodule update --jobs 32``."""
SIGN_IN_SURE_S = 10.0
"""After this time, a new connection may evict an unfinished sign-in, even if both come from one
address, such as a proxy."""
UNNAMED_MAX = 256
"""The limit on connections from trusted proxies that have not named their client yet."""
SILENT_S = 1.0
"""How long a trusted proxy may take to begin its header. Some clients and health checks wait for
the server's greeting, so a silent connection is served without a header."""
HEADER_S = 10.0
"""How long a trusted proxy may take to end its header."""

POLL_S = 1.0
"""How often the node checks whether the port should be open."""
CLOSED_POLL_S = 0.1
"""The shorter interval while the port is closed and has no problem."""

log = structlog.get_logger(__name__)


class SshListener:
    """Serves SSH while ``serves()`` is true, provided there are ``host_keys``.
    Passes the port's state to ``report``."""

    def __init__(
        self,
        ssh_context: SshContext,
        host_keys: HostKeys | None,
        serves: Callable[[], bool],
        report: Callable[[SshState], None],
    ) -> None:
        config = ssh_context.config
        self._address = config.ssh_host or config.host, config.ssh_port or 0
        self._ssh_context = ssh_context
        self._host_keys = host_keys
        self._serves = serves
        self._report = report
        self._state = SshState()
        self._fork_server = ForkServer()
        self._signing_in = ConnectionLimiter[SshConnection](
            SIGNING_IN_MAX, lead=1, sure_s=SIGN_IN_SURE_S
        )
        self._signed_in = ConnectionLimiter[SshConnection](SIGNED_IN_MAX, lead=2)
        self._listener: socket.socket | None = None
        self._proxies = TrustedProxies(config.trusted_proxies)
        self._watch = Tasks()
        self._unnamed = Tasks()
        self._connections = Tasks()
        self._open: set[SshConnection] = set()
        self._ends_at: float | None = None
        self._failures = Throttle("ssh connection refused")

    @property
    def load(self) -> Load:
        limiter = self._signed_in
        return Load(
            len(limiter),
            len(self._signing_in),
            SIGNED_IN_MAX,
            limiter.refused + self._signing_in.refused,
        )

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Raises ``OSError`` if another program is using the port."""
        if self._host_keys is not None:
            try:
                listen(*self._address).close()
            except OSError as error:
                raise OSError(self._not_listening(error)) from error
            self._watch.spawn(self._maintain_port(self._host_keys))
        try:
            yield
        finally:
            await self._watch.end()
            self._close()
            if self._ends_at is not None:
                await until_idle(self.busy, self._ends_at)
            await self._unnamed.end()
            await self._connections.end()
            await self._fork_server.close()

    def drain(self, time_s: float) -> None:
        """Closes the port for shutdown, and gives running commands ``time_s`` to finish."""
        self._ends_at = asyncio.get_running_loop().time() + time_s
        self._close()

    def busy(self) -> bool:
        """Whether a client is signing in or running a command."""
        return len(self._unnamed) > 0 or any(connection.busy for connection in self._open)

    # ------------------------------------------------------------ the port

    async def _maintain_port(self, host_keys: HostKeys) -> None:
        while self._ends_at is None:
            if host_keys.reload():
                log.info("new host keys in use", keys=" ".join(host_keys.fingerprints))
                self._fork_server.retire()
            state = self._adjust(host_keys)
            if state != self._state:
                if state.problem:
                    log.error("ssh needs an operator", state=state.word, reason=state.problem)
                else:
                    log.info("ssh port", state=state.word)
                self._state = state
                self._report(state)
            await asyncio.sleep(POLL_S if self._listener or state.problem else CLOSED_POLL_S)

    def _adjust(self, host_keys: HostKeys) -> SshState:
        strange = host_keys.mismatch
        if strange or not self._serves():
            self._close()
            return SshState("closed", strange and f"the SSH port is closed, because {strange}")
        try:
            self._listener = self._listener or self._listen(host_keys)
        except OSError as error:
            return SshState("closed", self._not_listening(error))
        return SshState("open", host_keys.refusal or self._fork_server.problem)

    def _listen(self, host_keys: HostKeys) -> socket.socket:
        listener = listen(*self._address)
        listener.setblocking(False)
        asyncio.get_running_loop().add_reader(listener, self._accept, listener, host_keys)
        return listener

    def _not_listening(self, error: OSError) -> str:
        reason = "another program has it" if error.errno == errno.EADDRINUSE else str(error)
        return f"ssh_port {self._address[1]} cannot be listened on: {reason}"

    def _close(self) -> None:
        if self._listener is not None:
            asyncio.get_running_loop().remove_reader(self._listener)
            self._listener.close()
            self._listener = None

    # ------------------------------------------------------------ connections

    def _accept(self, listener: socket.socket, host_keys: HostKeys) -> None:
        """Accepts one connection per event loop iteration."""
        with self._refusing():
            client, (peer, *_) = listener.accept()
            address = str(parse_address(peer))
            if address not in self._proxies:
                with client:
                    self._start(client, address, host_keys)
            elif len(self._unnamed) < UNNAMED_MAX:
                self._unnamed.spawn(
                    self._start_proxied(client, address, host_keys)
                ).add_done_callback(lambda _: client.close())
            else:
                self._signing_in.refused += 1
                client.close()

    async def _start_proxied(self, client: socket.socket, proxy: str, host_keys: HostKeys) -> None:
        client.setblocking(False)
        try:
            async with asyncio.timeout(HEADER_S):
                address = await proxy_protocol.read_client(client, SILENT_S)
        except proxy_protocol.BadHeader as error:
            proxy_protocol.log_refusal(proxy, str(error))
        except OSError:
            return  # a health check has closed its connection, or the header has timed out
        else:
            with self._refusing():
                self._start(client, address or proxy, host_keys)

    def _start(self, client: socket.socket, address: str, host_keys: HostKeys) -> None:
        network = network_of(address)
        if self._signing_in.make_room(network):
            line = self._fork_server.fork(client, host_keys.private)
            connection = SshConnection(line, client, address, self._ssh_context)
            self._signing_in.add(connection, network)
            self._open.add(connection)
            self._connections.spawn(connection.run(self._admit)).add_done_callback(
                partial(self._left, connection)
            )

    @contextmanager
    def _refusing(self) -> Iterator[None]:
        """Handles the errors of accepting a connection and of starting its process."""
        try:
            yield
        except BlockingIOError, ConnectionError:
            self._signing_in.refused += 1
        except OSError as error:
            # Out of file descriptors: close the port, or the event loop would retry accept
            # endlessly.
            if self._failures.admits():
                log.warning("ssh connection refused", reason=str(error))
            self._close()

    def _admit(self, connection: SshConnection, client: str) -> bool:
        """Moves a connection from the sign-in pool to the pool of signed-in clients.
        Returns False if that pool is full."""
        self._signing_in.leave(connection)
        if not self._signed_in.make_room(client):
            return False
        self._signed_in.add(connection, client)
        return True

    def _left(self, connection: SshConnection, _: object) -> None:
        connection.close()
        self._open.discard(connection)
        self._signing_in.leave(connection)
        self._signed_in.leave(connection)
