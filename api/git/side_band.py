"""Streams the response to a push: progress lines, keepalives, and finally the report.

In git's side-band-64k, band 1 carries the report and band 2 carries messages for the user
(``remote: …``). Nothing is sent until there is output, so a quick push is answered in one piece. A
slow push says every second what it waits for. A quiet client gets an empty packet instead, as with
git's ``receive.keepAlive``. These writes keep proxies connected, and reveal that the client has
left. If the client only stops reading, the response is dropped and the push continues.
"""

import asyncio
import re
from http import HTTPStatus

from api.git.exchange import ClientStalled, GitExchange
from api.git.pkt import FLUSH_PKT, PACKET_BYTES_MAX, pkt
from node.common.tasks import cancel_all
from node.common.text.printable import printable_lines
from node.service.write.client_wait import ClientWait

RESULT = b"application/x-git-receive-pack-result"
PROGRESS_S = 1.0
KEEPALIVE_S = 5.0
"""The interval for clients other than git.
They may use the status and the headers, which the first packet fixes too early."""
KEEPALIVE_PKT = b"0005\x01"
LINE_BYTES_MAX = 1000
PENDING_BYTES_MAX = 64 * 1024
"""Messages are dropped once this much output is waiting for a slow client.
The report is never dropped."""

_DATA_MAX = PACKET_BYTES_MAX - 5
_COLOR = re.compile(r"(\x1b\[[0-9;]*m)")
"""Matches color codes, the only control sequences allowed in the output of an operator's
``pre_receive`` program."""


class SideBand:
    """The response to one push.
    If the client did not request side-bands (``enabled``), only the plain report is sent."""

    def __init__(self, exchange: GitExchange, *, enabled: bool, quiet: bool) -> None:
        self.wait = ClientWait()
        self._exchange = exchange
        self._enabled = enabled
        self._quiet = quiet
        self._stalled = False
        self._pending = bytearray()
        self._flusher: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._watcher: asyncio.Task[None] | None = None
        self._interval_s = PROGRESS_S if exchange.stock_git else KEEPALIVE_S

    def progress(self, text: str) -> None:
        """Sends a progress message without blocking, unless the client requested ``quiet``."""
        if not self._quiet:
            self.send_message(text)

    def send_message(self, text: str) -> None:
        """Sends a message, even if the client requested ``quiet``."""
        self._add(text)
        self._flush_soon()

    def keep_alive(self) -> None:
        """Starts sending progress or keepalive packets, and watching for a disconnect.
        The request must have been read."""
        if self._timer is None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(self._interval_s, self._tick, loop.time())

    async def finish(self, report: bytes, remark: str) -> None:
        """Sends pending output, then ``remark``, then the report. git shows ``remark`` as hook
        output, even in quiet mode.

        Raises:
            ClientStalled: the client has stopped reading.
        """
        await self.close()
        self._add(remark)
        if self._enabled:
            for at in range(0, len(report), _DATA_MAX):
                self._pending += pkt(b"\x01" + report[at : at + _DATA_MAX])
            self._pending += FLUSH_PKT
        else:
            self._pending += report

        if not self._exchange.started:
            await self._exchange.answer(HTTPStatus.OK, RESULT, bytes(self._pending))
        else:
            await self._exchange.write(bytes(self._pending))
            await self._exchange.end()

    async def close(self) -> None:
        """Stops what ``keep_alive`` has started, and waits for the output that is being sent."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._watcher is not None:
            await cancel_all([self._watcher])
            self._watcher = None
        if self._flusher is not None:
            await self._flusher
            self._flusher = None

    def _add(self, text: str) -> None:
        if not self._enabled or self._stalled:
            return
        for line in text.splitlines():
            parts = _COLOR.split(line[:LINE_BYTES_MAX])
            # The parts alternate between text and color codes.
            parts[::2] = map(printable_lines, parts[::2])
            message = "".join(parts).encode("utf-8", "replace")
            packet = pkt(b"\x02" + message[:LINE_BYTES_MAX] + b"\n")
            if len(self._pending) + len(packet) <= PENDING_BYTES_MAX:
                self._pending += packet

    def _tick(self, began_at: float) -> None:
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(self._interval_s, self._tick, began_at)
        if self._watcher is None and self._exchange.body.ended:
            self._watcher = loop.create_task(self._watch())
        if self._enabled and not self._pending:
            waited_s = loop.time() - began_at
            # After a carriage return, git's next line replaces this one.
            line = f"\x02gitquorum: the push waits for {self.wait.what} ({waited_s:.0f} s)\r"
            self._pending += KEEPALIVE_PKT if self._quiet else pkt(line.encode())
            self._flush_soon()

    async def _watch(self) -> None:
        await self._exchange.body.gone()
        self.wait.leave()

    def _flush_soon(self) -> None:
        if self._pending and (self._flusher is None or self._flusher.done()):
            self._flusher = asyncio.get_running_loop().create_task(self._flush())

    async def _flush(self) -> None:
        try:
            if not self._exchange.started:
                await self._exchange.start(HTTPStatus.OK, RESULT)
            while self._pending:
                data = bytes(self._pending)
                self._pending.clear()
                await self._exchange.write(data)
        except ClientStalled:
            self._stalled = True  # sending the report will raise ClientStalled again
