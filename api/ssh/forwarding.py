"""Forwards an SSH command to a voter, over one full-duplex HTTP request.

This node verifies the client's key and signs its fingerprint. The voter checks the key's
permissions, and runs the command as if the client had connected directly. Both HTTP bodies consist
of pkt-lines. The first byte of each packet gives its kind.
"""

import asyncio
import json
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import closing, suppress
from http import HTTPStatus
from time import monotonic

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.types import Receive, Scope, Send

from api.disconnects import until_disconnected
from api.forwarding.upstream import SIGNATURE_HEADER, Outgoing, Upstream, VoterLost
from api.git.exchange import ClientStalled
from api.git.pkt import PktParser, pkt
from api.problems import new_request_id, problem
from api.request_log import RequestLogEntry
from api.ssh.call import Failed, SshContext
from api.ssh.channel import DELIVERY_S, Channel
from node.cluster.peers.outages import Patience
from node.protocol.model.ids import RepoId, TxnId
from node.records.access.rules import Credential
from node.service.routing import Elsewhere, require_local
from node.service.ssh import ipc

DATA = b"\x01"
END = b"\x02"
"""In a request, this kind of packet closes the command's input.
In a response, it carries the exit status."""
PADDING = b"\x03"

DATA_BYTES_MAX = 32 * 1024
PADDING_BYTES = 1024
PADDING_S = 5.0
"""Padding keeps the request alive: a client may be silent for hours (S6), but the voter drops a
stalled request body."""
_UNLIMITED = 2**62
"""The forwarded stream needs no size limit, because the command limits its own input."""

Execute = Callable[[SshContext, ipc.Command, Credential, Channel], Awaitable[None]]


class _Context(msgspec.Struct, frozen=True):
    repository: RepoId
    command: ipc.Command
    key: str
    address: str
    client_url: str
    read: bool
    consistency: str
    ssh_url: str


async def forward(
    ssh_context: SshContext, to: Elsewhere, command: ipc.Command, by: Credential, channel: Channel
) -> None:
    """Runs the command on a node that has a copy, and passes on its exit status.

    Raises:
        ReadUnavailable: no node has accepted the command, which has then read no input.
        Failed: for any other failure.
    """
    assert ssh_context.upstream is not None
    pushes = command.line[4:].startswith("receive-pack")
    spoke = False

    async def body() -> AsyncIterator[bytes]:
        nonlocal spoke
        yield _frame(PADDING)
        padding_s = min(PADDING_S, ssh_context.config.body_timeout_s / 3)
        async for packet in _input(channel, padding_s):
            spoke |= packet.startswith(DATA)
            yield _frame(packet)

    config = ssh_context.config
    signed = _Context(
        repository=to.repository,
        command=command,
        key=by.key,
        address=channel.address,
        client_url=config.client_url,
        read=to.read,
        consistency=config.consistency,
        ssh_url=config.ssh_url,
    )
    context = json.dumps(msgspec.to_builtins(signed))

    try:
        request = Outgoing(
            repository=to.repository,
            method="POST",
            target="ssh?",
            context=context,
            write=not to.read,
            body=body,
            stand_ins=to.stand_ins,
        )
        async with ssh_context.upstream.exchange(request) as response:
            async for kind, data in _packets(response.content.iter_any()):
                if kind == END:
                    status = msgspec.json.decode(data, type=ipc.Exit)
                    channel.exit(status.code, status.errors)
                    return
                await channel.write([data])
            raise ConnectionError("the response has no exit status")
    except VoterLost as lost:
        if pushes and spoke:
            raise Failed(lost.for_push(config.client_url)) from lost
        raise Failed(f"{lost}; try again") from lost
    except ClientStalled as error:
        # The voter sees only that this node has closed the connection.
        log_entry = RequestLogEntry(new_request_id(), "push" if pushes else "clone", monotonic())
        log_entry.record("left", str(error))
        ssh_context.request_log.end(log_entry, channel.scope(log_entry))
        raise Failed(str(error)) from error


async def _input(channel: Channel, padding_s: float) -> AsyncIterator[bytes]:
    """Yields the client's input and periodic padding.
    Never ends: a client disconnect closes the connection to the voter."""
    loop = asyncio.get_running_loop()
    padding_at = loop.time() + padding_s
    ended = False
    while True:
        if loop.time() >= padding_at:
            padding_at = loop.time() + padding_s
            yield PADDING + bytes(PADDING_BYTES)
        elif ended:
            await asyncio.sleep(padding_at - loop.time())
        else:
            data = await channel.poll(DATA_BYTES_MAX, padding_at)
            if data is not None:
                ended = not data
                yield END if ended else DATA + data


async def _packets(pieces: AsyncIterator[bytes]) -> AsyncIterator[tuple[bytes, bytes]]:
    parser = PktParser(_UNLIMITED)
    async for piece in pieces:
        parser.feed(piece)
        while True:
            packet = parser.next_packet()
            if not isinstance(packet, bytes):
                break
            if not packet.startswith(PADDING):
                yield packet[:1], packet[1:]


class ForwardedCommands:
    """The ASGI application that runs forwarded commands on the voter.
    It plays the role of the process that speaks SSH."""

    def __init__(self, ssh_context: SshContext, upstream: Upstream, execute: Execute) -> None:
        self._ssh_context = ssh_context
        self._upstream = upstream
        self._execute = execute

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request, txn, signed = self._upstream.accept(scope)
        context = msgspec.json.decode(signed, type=_Context)
        request.repository = context.repository
        request.consistency = context.consistency
        await self._upstream.consider(scope, context.repository)

        with request, Patience():
            try:
                await require_local(context.repository, read=context.read)
            except Elsewhere:
                raise problem("not-a-voter") from None

            pieces = Request(scope, receive).stream()
            first = await anext(pieces)  # sends 100 Continue, which must precede the response
            headers = [(SIGNATURE_HEADER.encode(), b"accepted")]
            await send({"type": "http.response.start", "status": HTTPStatus.OK, "headers": headers})
            status = await self._run(context, txn, _chain(first, pieces), send)
            await _send_packet(send, END + msgspec.json.encode(status))

            # Let the peer close first: a reset could discard data that it has not read yet.
            with suppress(TimeoutError):
                async with asyncio.timeout(DELIVERY_S):
                    await until_disconnected(receive)

    async def _run(
        self, context: _Context, txn: TxnId, pieces: AsyncIterator[bytes], send: Send
    ) -> ipc.Packet | None:
        loop = asyncio.get_running_loop()
        data, their_data = socket.socketpair()
        exits, their_exits = ipc.pair()
        config = self._ssh_context.config
        with (
            data,
            exits,
            closing(Channel(their_data, their_exits, context.address, config)) as channel,
        ):
            data.setblocking(False)
            exits.setblocking(False)
            async with asyncio.TaskGroup() as tasks:
                channel.client_url = context.client_url
                channel.txn = txn
                channel.ssh_url = context.ssh_url or channel.ssh_url
                command = tasks.create_task(self._command(context, channel))
                command.add_done_callback(lambda _: their_data.shutdown(socket.SHUT_RDWR))
                # Cancel the command if its client disconnects (S10).
                channel.when_gone = command.cancel
                feeding = tasks.create_task(_feed(pieces, data, exits))
                while output := await loop.sock_recv(data, DATA_BYTES_MAX):
                    await _send_packet(send, DATA + output)
                    await asyncio.sleep(0)
                feeding.cancel()
            if command.cancelled():
                raise ClientDisconnect
            return ipc.receive(exits)[0]

    async def _command(self, context: _Context, channel: Channel) -> None:
        by = Credential(key=context.key)
        try:
            await self._execute(self._ssh_context, context.command, by, channel)
        except Failed as failed:
            channel.exit(1, f"ERROR: {failed}")
        except Elsewhere:
            channel.exit(1, "ERROR: the repository was renamed meanwhile; try again")


async def _feed(pieces: AsyncIterator[bytes], data: socket.socket, exits: socket.socket) -> None:
    with suppress(ClientDisconnect):
        async for kind, piece in _packets(pieces):
            with suppress(ConnectionError):  # the command has ended
                if kind == END:
                    data.shutdown(socket.SHUT_WR)
                else:
                    await asyncio.get_running_loop().sock_sendall(data, piece)
    data.shutdown(socket.SHUT_WR)
    exits.shutdown(socket.SHUT_WR)


async def _chain(first: bytes, rest: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    yield first
    async for piece in rest:
        yield piece


async def _send_packet(send: Send, packet: bytes) -> None:
    await send({"type": "http.response.body", "body": _frame(packet), "more_body": True})


def _frame(packet: bytes) -> bytes:
    """Frames a packet as a pkt-line, adding the trailing newline that the parser strips."""
    return pkt(packet + b"\n")
