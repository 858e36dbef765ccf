"""Serves one client's connection in its own process: key exchange, authentication, and a relay for
each command.

The node decides which keys are known, and executes the commands. There is no shell, terminal, SFTP
or forwarding. Flow control and S1 rely on the internals of asyncssh, so run
``tests/integration/api/ssh`` before upgrading it.
"""

import asyncio
import signal
import socket
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import override

import asyncssh
from asyncssh.kex import get_kex_algs

from node.common.crypto.fingerprints import fingerprint_of
from node.common.net import tcp
from node.common.platform.system import TCP_NOTSENT_LOWAT
from node.service.ssh import ipc
from node.service.ssh.ipc import Broke, Goodbye, Known, Offered, Proved
from node.service.ssh.relay import relay

Options = asyncssh.SSHServerConnectionOptions

KEY_EXCHANGES = (
    "mlkem768x25519-sha256",
    "curve25519-sha256",
    "curve25519-sha256@libssh.org",
    "ecdh-sha2-nistp256",
    "ecdh-sha2-nistp384",
    "ecdh-sha2-nistp521",
)
"""Finite-field Diffie-Hellman is omitted because each attempt is expensive for the server."""
CIPHERS = (
    "aes128-gcm@openssh.com",
    "aes256-gcm@openssh.com",
    "aes128-ctr",
    "aes192-ctr",
    "aes256-ctr",
)
MACS = ("hmac-sha2-256", "hmac-sha2-512")
"""ChaCha20-Poly1305 and encrypt-then-MAC would expose unpatched clients to Terrapin (S11)."""
SIGNATURES = (
    "ssh-ed25519",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "rsa-sha2-256",
    "rsa-sha2-512",
    "sk-ssh-ed25519@openssh.com",
    "sk-ecdsa-sha2-nistp256@openssh.com",
)
"""Algorithms that use SHA-1 are omitted."""

KEEPALIVE_S = 30
PROGRESS_BYTES = 4096
"""A client that has received this much more needs no keepalive."""
WINDOW_BYTES = 1024**2
"""How many unacknowledged bytes a client may send per command.
The process buffers up to four times this amount."""
UNSENT_BYTES_MAX = 256 * 1024
"""Limits unsent data in the kernel's buffer.
Otherwise a slow client would seem idle for a minute while draining megabytes."""
LINGER_S = 2.0
"""How long the connection outlives the node, so that the last output can reach the client."""


def options_of(host_keys: Sequence[str]) -> Options:
    return Options(
        config=None,
        server_version="gitquorum",
        server_host_keys=[asyncssh.import_private_key(key) for key in host_keys],
        send_server_host_keys=True,
        kex_algs=[each for each in KEY_EXCHANGES if each.encode() in get_kex_algs()],
        encryption_algs=CIPHERS,
        mac_algs=MACS,
        compression_algs=None,
        signature_algs=SIGNATURES,
        pubkey_signature_algs=SIGNATURES,
        x509_trusted_certs=None,
        gss_host=None,
        host_based_auth=False,
        kbdint_auth=False,
        password_auth=False,
        login_timeout=0,  # the node enforces the timeout
        max_auth_tries=ipc.KEYS_MAX + 1,
        max_sessions=ipc.COMMANDS_MAX,
        keepalive_interval=KEEPALIVE_S,
        allow_pty=False,
        agent_forwarding=False,
        accept_env=["GIT_PROTOCOL"],
        encoding=None,
        window=WINDOW_BYTES,
    )


async def serve(options: Options, client: socket.socket, line: socket.socket) -> None:
    """Serves the connection until the client or the node disconnects.
    Modifies this process's copy of ``options``."""
    loop = asyncio.get_running_loop()
    server = Server(line)
    loop.set_exception_handler(
        lambda _, context: server.broke(context.get("exception") or context["message"])
    )
    client.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, UNSENT_BYTES_MAX)
    options.protocol_factory = lambda: server
    transport, connection = await loop.connect_accepted_socket(
        partial(_Connection, loop, options, server.has_room), client
    )
    loop.add_reader(line, server.receive)
    postponing = asyncio.create_task(_postpone_keepalives(connection, client))
    await server.ended.wait()
    postponing.cancel()
    transport.close()


async def _postpone_keepalives(
    connection: asyncssh.SSHServerConnection, client: socket.socket
) -> None:
    """A keepalive queues behind the output, so a slow client could not answer it in time."""
    delivered_bytes = 0
    while state := tcp.state_of(client):
        if state.delivered_bytes >= delivered_bytes + PROGRESS_BYTES:
            delivered_bytes = state.delivered_bytes
            connection.set_keepalive(KEEPALIVE_S)
        await asyncio.sleep(KEEPALIVE_S / 15)


class _Connection(asyncssh.SSHServerConnection):
    """Adds back-pressure. asyncssh alone keeps writing to a full socket, up to the client's window
    size (2 GB for PuTTY)."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, options: Options, has_room: asyncio.Event
    ) -> None:
        super().__init__(loop, options)
        self._has_room = has_room

    @override
    def pause_writing(self) -> None:
        self._has_room.clear()

    @override
    def resume_writing(self) -> None:
        self._has_room.set()

    @override
    async def reload_config(self) -> None:
        """Does nothing, since no setting depends on the user name.
        The base method would start a thread to reload settings."""


class Server(asyncssh.SSHServer):
    """Implements asyncssh's server callbacks."""

    def __init__(self, line: socket.socket) -> None:
        self.ended = asyncio.Event()
        self.has_room = asyncio.Event()
        self.has_room.set()
        self._line = line
        self._answers: list[asyncio.Future[Known]] = []
        """The node's pending answers for the offered keys, in order."""
        self._proved = ""
        self._signed_in = False

    @override
    def connection_made(self, conn: asyncssh.SSHServerConnection) -> None:
        self._connection = conn

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        if exc is not None and not isinstance(exc, asyncssh.Error | OSError):
            self.broke(exc)
        self.ended.set()

    def broke(self, error: object) -> None:
        ipc.send(self._line, Broke(repr(error)[: ipc.TEXT_MAX]))
        self.ended.set()

    # ------------------------------------------------------------ signing in

    @override
    def public_key_auth_supported(self) -> bool:
        return True

    @override
    async def validate_public_key(self, username: str, key: asyncssh.SSHKey) -> bool:
        """Wraps ``key.verify`` to record which key really signed, since asyncssh also calls this
        without a signature (S1)."""
        fingerprint = fingerprint_of(key.public_data)
        verify = key.verify

        def noting(data: bytes, sig: bytes) -> bool:
            good = verify(data, sig)
            if good:
                self._proved = fingerprint
            return good

        key.verify = noting  # type: ignore[method-assign]
        answer: asyncio.Future[Known] = asyncio.get_running_loop().create_future()
        self._answers.append(answer)
        ipc.send(self._line, Offered(fingerprint))
        known = await asyncio.shield(answer)
        if known.remark:
            self._connection.send_auth_banner(f"{known.remark}\n")
        return known.yes

    @override
    def auth_completed(self) -> None:
        if self._proved:
            self._signed_in = ipc.send(self._line, Proved(self._proved))
            signal.alarm(0)

    # ------------------------------------------------------------ after signing in

    @override
    def session_requested(self) -> asyncssh.SSHServerProcess[bytes] | bool:
        if not self._signed_in:
            return False
        run_command = partial(relay, self._line, self.has_room)
        return asyncssh.SSHServerProcess(run_command, None, 0, False)

    def receive(self) -> None:
        loop = asyncio.get_running_loop()
        message, _ = ipc.receive(self._line)
        match message:
            case Known() as known:
                self._answers.pop(0).set_result(known)
            case Goodbye(reason):
                loop.remove_reader(self._line)
                self._leave(reason)
            case _:
                loop.remove_reader(self._line)
                delay_s = LINGER_S if self._signed_in else 0
                loop.call_later(delay_s, self._leave, "this node has stopped: try again")

    def _leave(self, reason: str) -> None:
        with suppress(asyncssh.Error):
            self._connection.disconnect(asyncssh.DISC_BY_APPLICATION, reason)
        self.ended.set()
