"""Handles the node's side of one SSH connection: authenticates its key and runs its commands."""

import asyncio
import socket
from collections.abc import Callable

import structlog

from api.ssh import commands
from api.ssh.call import SshContext
from api.ssh.channel import Channel
from node.cluster.peers.outages import Patience
from node.common.logs import Throttle
from node.common.tasks import Tasks
from node.records.access.rules import Credential, identify
from node.service.ssh import ipc
from node.service.ssh.ipc import Broke, Command, Goodbye, Known, Offered, Packet, Proved

IDLE_S = 60.0
"""How long a connection may stay open without a command."""
NEXT_COMMAND_S = 1.0
"""How long a stopping node waits for an idle client to send its first command, or to disconnect."""
TRIES = 3
"""The number of attempts to reach a majority.
If all fail, the node disconnects and the user must retype the passphrase."""
SIGNED_IN_MAX = 128

_CROWDED = (
    f"this node has too many SSH connections (at most {SIGNED_IN_MAX}): try again in a moment, "
    "ask another node, or share one connection with ssh's option ControlMaster"
)

log = structlog.get_logger(__name__)
_breaks = Throttle("ssh connection broke")


class _Ended(Exception):
    """Ends the connection. The reason, if there is one, is sent to the client."""


class SshConnection:
    """One client's connection.
    A separate process handles it, and exits when the socket ``line`` is closed."""

    def __init__(
        self, line: socket.socket, client: socket.socket, address: str, ssh_context: SshContext
    ) -> None:
        """Takes over ``client``, the TCP connection, but only to see its progress."""
        self._line = line
        self._client = socket.socket(fileno=client.detach())
        self._address = address
        self._ssh_context = ssh_context
        self._access = ssh_context.service.access
        self._refreshed = False
        self._running = Tasks(door="ssh")
        self._readable = asyncio.Event()
        self._idle_since: float | None = None
        """When the connection became idle, or ``None`` if the client has not signed in yet."""

    @property
    def busy(self) -> bool:
        """Whether closing the connection would break a command, such as a push whose pack is still
        being built."""
        if self._idle_since is None or len(self._running):
            return True
        return asyncio.get_running_loop().time() - self._idle_since < NEXT_COMMAND_S

    async def run(self, admit: Callable[[SshConnection, str], bool]) -> None:
        """Serves the connection.
        After sign-in, it calls ``admit``, which returns whether the connection may stay."""
        try:
            await self._serve_client(admit)
            self._client.close()
            self._line.shutdown(socket.SHUT_RDWR)
            # A fully received push continues even after its client has disconnected.
            await self._running.finished()
        finally:
            await self._running.end()

    async def _serve_client(self, admit: Callable[[SshConnection, str], bool]) -> None:
        try:
            by = await self._sign_in()
            who = identify(self._access.state, by, self._access.now)
            if who.problem:
                self._log_failure(who.problem)
            # Count connections by owner, because an account can create any number of deploy keys.
            if not admit(self, "" if who.problem else who.holder.partition("/")[0]):
                raise _Ended(_CROWDED)
            await self._serve(by)
        except TimeoutError:
            ipc.send(self._line, Goodbye("timed out waiting for a sign-in or a command"))
        except _Ended as ended:
            if ended.args:
                ipc.send(self._line, Goodbye(str(ended)))

    def evict(self) -> None:
        ipc.send(self._line, Goodbye(_CROWDED))
        self._line.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._client.close()
        self._line.close()

    async def _sign_in(self) -> Credential:
        """Waits until the client has proved a key.
        A client that offers none, such as ``ssh-keyscan``, is not logged."""
        offered = ""
        try:
            async with asyncio.timeout(ipc.SIGN_IN_S):
                while True:
                    match (await self._receive())[0]:
                        case Offered(fingerprint):
                            offered = fingerprint
                            ipc.send(self._line, await self._known(fingerprint))
                        case Proved(fingerprint):
                            return Credential(key=fingerprint)
                        case _:
                            raise _Ended
        except (_Ended, TimeoutError) as ended:
            if offered:
                self._log_failure(
                    str(ended) or f"no key was accepted; the last one offered was {offered}"
                )
            raise

    def _log_failure(self, reason: str) -> None:
        self._ssh_context.request_log.sign_in_failed(self._address, route="ssh", reason=reason)

    async def _known(self, fingerprint: str) -> Known:
        """Looks up a key that the client offers. Expired keys are accepted, so that commands can
        report the expiry. Agents offer many keys, so only the first unknown key triggers a refresh
        from a majority. If the refresh fails, the node disconnects. It does not reject the key,
        because the user would then create a new key."""
        access = self._access
        if not access.known or (not access.state.key_holders(fingerprint) and not self._refreshed):
            self._refreshed = True
            if not await self._refresh():
                raise _Ended(
                    "this node cannot confirm access rights with its peers: try again, "
                    "or use another node"
                )
        if not access.state.key_holders(fingerprint) and access.state.unreadable:
            return Known(
                False,
                "This node cannot read every access record. If your key is refused, "
                "ask another node.",
            )
        return Known(bool(access.state.key_holders(fingerprint)))

    async def _refresh(self) -> bool:
        with Patience():
            for _ in range(TRIES):
                if await self._access.try_refresh(needed=True):
                    return True
        return False

    async def _serve(self, by: Credential) -> None:
        loop = asyncio.get_running_loop()

        self._idle_since = loop.time()

        def ended(_: object) -> None:
            self._idle_since = loop.time()
            if not len(self._running) and waiting:
                idle.reschedule(loop.time() + IDLE_S)

        waiting = True
        try:
            async with asyncio.timeout(IDLE_S) as idle:
                while True:
                    message, sockets = await self._receive()
                    if not isinstance(message, Command) or len(sockets) != 2:
                        raise _Ended
                    idle.reschedule(None)
                    data, exits = sockets
                    config = self._ssh_context.config
                    channel = Channel(data, exits, self._address, config, self._client)
                    # A push keeps running after its channel closes.
                    if len(self._running) >= 2 * ipc.COMMANDS_MAX:
                        channel.exit(
                            1,
                            "ERROR: this connection has too many commands "
                            f"(at most {2 * ipc.COMMANDS_MAX})",
                        )
                        channel.close()
                        continue
                    task = self._running.spawn(
                        commands.run(self._ssh_context, message, by, channel)
                    )
                    # Cancel the command if its client disconnects (S10).
                    channel.when_gone = task.cancel
                    task.add_done_callback(channel.close)
                    task.add_done_callback(ended)
        finally:
            waiting = False

    async def _receive(self) -> tuple[Packet, list[socket.socket]]:
        loop = asyncio.get_running_loop()
        self._readable.clear()
        loop.add_reader(self._line, self._readable.set)
        try:
            await self._readable.wait()
        finally:
            loop.remove_reader(self._line)
        message, sockets = ipc.receive(self._line)
        if isinstance(message, Broke) and _breaks.admits():
            log.warning("ssh connection broke", address=self._address, reason=message.reason)
        if message is None:
            raise _Ended
        return message, sockets
