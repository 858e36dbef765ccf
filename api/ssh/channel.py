"""Presents an SSH command's I/O to ``api/git`` as HTTP requests, so that SSH and HTTP share their
limits and messages."""

import asyncio
import socket
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import aclosing, suppress
from functools import partial
from time import monotonic

from starlette.types import Message, Receive, Scope

from api.git.body import RequestBody
from api.git.budget import Share
from api.git.exchange import ClientStalled, GitExchange
from api.git.pkt import FLUSH_PKT, PktParser, Special, framed
from api.request_log import RequestLogEntry, log_entry_of
from api.streams import piece_in
from node.cluster.peers.peers import repeating
from node.common.net import tcp
from node.common.net.bulk.piece_size import show_unsent_bytes
from node.common.net.bulk.pipes import BulkPipe
from node.common.net.pace import FORWARDED_S, Pace
from node.common.ports.stored import COPIED_BYTES, Stored
from node.common.text.printable import printable_lines
from node.config import Config
from node.protocol.model.ids import TxnId
from node.protocol.model.object_format import ObjectFormat
from node.service.ssh import ipc

READ_BYTES = 64 * 1024
DELIVERY_S = 3600.0
PACE_CHECKS = 30
"""How often a client's progress is checked within ``body_timeout_s``."""

_OPEN_ENDED = {b"transfer-encoding": b"chunked"}


class Channel:
    """The sockets of one command. ``exits`` carries the exit code.
    Only EOF on ``exits`` means that the client disconnected."""

    def __init__(
        self,
        data: socket.socket,
        exits: socket.socket,
        address: str,
        config: Config,
        client: socket.socket | None = None,
    ) -> None:
        """``client`` is the TCP connection, which shows the client's progress. A forwarded command
        has none, and the forwarding node judges its client."""
        data.setblocking(False)
        exits.setblocking(False)
        self.address = address
        self.client_url = config.client_url
        """The URL of the node that the client connected to."""
        self.ssh_url = config.ssh_url
        """The SSH URL of the node that the client connected to."""
        self.txn: TxnId | None = None
        """The transaction ID of a forwarded push, as chosen by the forwarding node."""
        self._data = data
        self._exits = exits
        self._client = client
        self._config = config
        self._loop = asyncio.get_running_loop()
        self._unread = b""
        self._skipping: PktParser | None = None
        self._long_output: BulkPipe | None = None
        self.when_gone: Callable[[], object] | None = None
        self._has_gone = asyncio.Event()
        self._loop.add_reader(exits, self._on_disconnect)

    def notify(self, text: str) -> None:
        ipc.send(self._exits, ipc.Notice(printable_lines(text)[: ipc.TEXT_MAX]))

    def exit(self, code: int, errors: str = "") -> None:
        ipc.send(self._exits, ipc.Exit(code, printable_lines(errors)[: ipc.TEXT_MAX]))

    async def delivered(self) -> None:
        """Waits until the client disconnects.
        After the command exits, megabytes may still be on their way to a slow client."""
        self.when_gone = None
        self._stop_polling()
        self._end_long_output()
        self._data.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(DELIVERY_S):
                await self._gone()

    def _on_disconnect(self) -> None:
        self._loop.remove_reader(self._exits)
        self._has_gone.set()
        if self.when_gone is not None:
            self.when_gone()

    def close(self, _: object = None) -> None:
        self._loop.remove_reader(self._exits)
        self._stop_polling()
        self._end_long_output()
        self._data.close()
        self._exits.close()

    # ------------------------------------------------------------ input

    async def more(self, silent_s: float) -> bool:
        """Waits up to ``silent_s`` for input, and returns whether any arrived."""
        with suppress(TimeoutError):
            async with asyncio.timeout(silent_s):
                self._unread = await self._read()
        return bool(self._unread)

    async def poll(self, bytes_max: int, until_at: float) -> bytes | None:
        """Returns raw input, ``b""`` at EOF, or ``None`` on timeout.
        Avoids ``sock_recv``: cancelling it can lose bytes."""
        readable = asyncio.Event()
        self._loop.add_reader(self._data, readable.set)
        try:
            async with asyncio.timeout_at(until_at):
                await readable.wait()
            return self._data.recv(bytes_max)
        except TimeoutError, BlockingIOError:
            return None
        except ConnectionError:
            return b""
        finally:
            self._stop_polling()

    def _stop_polling(self) -> None:
        if self._data.fileno() >= 0:
            self._loop.remove_reader(self._data)

    def ends(self) -> bool:
        """Whether the next input is a flush packet, with which the client ends its requests."""
        return self._unread.startswith(FLUSH_PKT)

    def unread(self, data: bytes) -> None:
        self._unread = data + self._unread

    def pieces(self, bytes_max: int, what: str) -> AsyncGenerator[bytes]:
        """Yields input until the caller stops reading. The timeouts for HTTP request bodies apply.
        Raises ``BodyRefused``."""
        body = RequestBody(self._receive, _OPEN_ENDED, self._config)
        return body.pieces(bytes_max + READ_BYTES, what)

    async def packets(
        self, bytes_max: int, what: str, share: Share
    ) -> AsyncGenerator[bytes | Special]:
        """Yields packets, and charges their size to ``share``.
        Closing the iterator leaves the remaining input unread."""
        parser = PktParser(bytes_max)
        try:
            async with aclosing(self.pieces(bytes_max, what)) as pieces:
                async for piece in pieces:
                    await share.charge(len(piece))
                    parser.feed(piece)
                    while (packet := parser.next_packet()) is not None:
                        yield packet
        finally:
            self.unread(parser.rest())

    async def section(self, bytes_max: int, what: str, share: Share) -> bytes:
        """Returns the packets up to and including the next flush packet."""
        section = bytearray()
        async with aclosing(self.packets(bytes_max, what, share)) as packets:
            async for packet in packets:
                section += framed(packet)
                if packet is Special.FLUSH:
                    break
        return bytes(section)

    async def _read(self) -> bytes:
        await asyncio.sleep(0)  # yield to other tasks, because reads from a fast client never block
        piece = self._unread
        self._unread = b""
        with suppress(ConnectionError):
            return piece or await self._loop.sock_recv(self._data, READ_BYTES)
        return b""

    async def _receive(self) -> Message:
        piece = await self._read()
        if not piece:
            return {"type": "http.disconnect"}
        return {"type": "http.request", "body": piece, "more_body": True}

    async def _gone(self) -> Message:
        await self._has_gone.wait()
        return {"type": "http.disconnect"}

    def _pack(self, object_format: ObjectFormat) -> Receive:
        """Returns a ``receive`` that stops at the pack's checksum, because JGit and libgit2 send no
        EOF after a pack (S5)."""
        before = object_format.hasher()
        last = b""

        async def receive() -> Message:
            nonlocal last
            # git closes its side after the pack, and still waits for the report.
            if before.digest() == last:
                return await self._gone()
            message = await self._receive()
            if "body" in message:
                data = last + message["body"]
                before.update(data[: -object_format.oid_bytes])
                last = data[-object_format.oid_bytes :]
                message["more_body"] = before.digest() != last
            return message

        return receive

    # ------------------------------------------------------------ output

    async def write(self, pieces: Iterable[bytes | Stored]) -> None:
        """Sends output.
        Raises ``ClientStalled`` if the client stops reading or has disconnected."""
        for piece in pieces:
            try:
                await self._write_at_pace(piece)
            except ConnectionError:
                raise ClientStalled("the client hung up") from None
            await asyncio.sleep(0)

    async def _write_at_pace(self, piece: bytes | Stored) -> None:
        period_s = self._config.body_timeout_s if self._client else FORWARDED_S
        pace = Pace(period_s)

        def check() -> None:
            if self._long_output and self._long_output.waits_for_disk:
                pace.restart()
            state = tcp.state_of(self._client) if self._client else None
            is_missed = pace.is_missed(self._loop.time(), state, self._unsent_bytes())
            if is_missed and not deadline.expired():
                deadline.reschedule(0)

        stop_checking = repeating(period_s / PACE_CHECKS, check)
        try:
            async with asyncio.timeout(None) as deadline:
                await self._write(piece)
        except TimeoutError:
            raise ClientStalled(pace.reason) from None
        finally:
            stop_checking()

    def _unsent_bytes(self) -> int:
        return self._long_output.unsent_bytes if self._long_output else 0

    async def _write(self, piece: bytes | Stored) -> None:
        _require_open(piece)
        if len(piece) > COPIED_BYTES and self._skipping is None:
            await self._write_in_thread(piece)
            return
        if isinstance(piece, Stored):
            piece = piece.read()
        await self._loop.sock_sendall(self._data, self._without_skipped(piece))

    async def _write_in_thread(self, piece: bytes | Stored) -> None:
        self._long_output = self._long_output or BulkPipe(self._data.fileno())
        try:
            await self._long_output.write(piece)
        except BaseException as error:
            self._end_long_output()
            if isinstance(error, OSError):
                _require_open(piece)
            raise

    def _end_long_output(self) -> None:
        if self._long_output is not None:
            self._long_output.close()
            self._long_output = None

    def skip_section(self) -> None:
        """Drops the next output up to its first flush packet, because the client has already
        received that section."""
        self._skipping = PktParser(self._config.fetch_request_bytes_max)

    def _without_skipped(self, piece: bytes) -> bytes:
        parser = self._skipping
        if parser is None:
            return piece
        parser.feed(piece)
        while (packet := parser.next_packet()) is not None:
            if packet is Special.FLUSH:
                self._skipping = None
                return parser.rest()
        return b""

    async def _send(self, log_entry: RequestLogEntry, message: Message) -> None:
        if message["type"] == "http.response.start":
            log_entry.answered_at = log_entry.answered_at or monotonic()
        elif piece := piece_in(message):
            await self.write([piece])

    # ------------------------------------------------------------ as requests

    def scope(self, log_entry: RequestLogEntry) -> Scope:
        """Builds an ASGI scope with git's user agent.
        Errors are then reported in the response body, not in the HTTP status."""
        headers = [(b"user-agent", b"git/ssh")]
        state = {"log_entry": log_entry, "txn": self.txn}
        return {"method": "POST", "headers": headers, "client": (self.address, 0), "state": state}

    def exchange(self, scope: Scope, *, pack: ObjectFormat | None = None) -> GitExchange:
        """If ``pack`` is set, the request body is the client's pack in that object format.
        Otherwise the body is empty."""
        if pack:
            scope = {**scope, "headers": [*scope["headers"], *_OPEN_ENDED.items()]}
        show_unsent_bytes(self._unsent_bytes)
        receive = self._pack(pack) if pack else self._gone
        send = partial(self._send, log_entry_of(scope))
        return GitExchange(scope, receive, send, self._config)


def _require_open(piece: bytes | Stored) -> None:
    if isinstance(piece, Stored) and piece.file.closed:
        raise ClientStalled("the client read too slowly while other fetches waited for their turn")
