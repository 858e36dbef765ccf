"""The response to a fetch: progress messages while the client is queued, then git's output.

Messages travel in side-band 2 (``remote: …``), which may be used only after the response's first
lines (``Objects.opening``). So this module sends those lines itself and strips them from git's
output. A waiting client gets a packet every few seconds, so that no proxy closes the connection as
idle. Where the protocol allows no messages, the client waits in silence.
"""

import os
from http import HTTPStatus

from api.git.exchange import GitExchange
from api.git.fetch_request import Objects
from api.git.moved import NoticeInserter
from api.git.pkt import FLUSH_PKT, pkt
from node.common.ports.stored import Stored
from node.common.text.printable import printable_lines
from node.service.read.shared_answer import Waiting

RESULT = b"application/x-git-upload-pack-result"
ERROR_BYTES_MAX = 1000
ONCE = b"\n\n"
"""Ends a message that stays on the screen.
It has two newlines, because git before 2.44 strips one and prints only complete lines."""
OVERWRITTEN = b"\r"
"""Ends a message that the next one replaces."""

_ERR = b"ERR "


class FetchAnswer:
    def __init__(self, exchange: GitExchange, request: Objects) -> None:
        self._exchange = exchange
        self._request = request
        self._notice = NoticeInserter("\n".join(filter(None, (exchange.warning, exchange.moved))))
        self._left_out = b""
        """The opening bytes that this node has already sent.
        They must be stripped from the start of git's output."""
        self.waited = False
        """Whether the client was told to wait.
        If so, the HTTP status has been sent and can no longer report an error."""
        self.begun = False
        """Whether any of git's output has been sent."""

    async def wait(self, waiting: Waiting) -> None:
        """Reports the client's position in the queue.
        A client that disabled progress gets the message only once."""
        opening = self._request.opening
        again = self.waited
        if opening is None:
            return
        if not again:
            self.waited = True
            self._left_out = opening
            await self._exchange.start(HTTPStatus.OK, RESULT)

        if self._request.quiet and again:
            words = b""
        else:
            end = ONCE if self._request.quiet else OVERWRITTEN
            words = b"waiting for a turn, %d before you%b" % (waiting.before, end)
        packet = pkt(b"\x02" + words)
        await self._exchange.write(packet if again else opening + packet)

    async def write(self, piece: bytes | Stored) -> None:
        """Sends part of git's output. The first part must be ``bytes``."""
        if not self._exchange.started:
            await self._exchange.start(HTTPStatus.OK, RESULT)
        if not self.begun and self._left_out:
            assert isinstance(piece, bytes), "an answer begins with bytes"
            if not piece.startswith(self._left_out):
                # git reported an error before the side-bands began.
                error = piece[4:].removeprefix(_ERR)
                await self.refuse(error.decode("utf-8", "replace").strip())
                return
            piece = piece.removeprefix(self._left_out)
        self.begun = True

        if self._notice.pending and not (isinstance(piece, Stored) and piece.file.closed):
            if not isinstance(piece, bytes):
                piece = os.pread(piece.file.fileno(), piece.size, piece.at)
            piece = self._notice.feed(piece)
        if piece:
            await self._exchange.write(piece)

    async def refuse(self, said: str) -> None:
        """Sends an error to a queued client, in the error side-band.
        Git prints the error and exits."""
        self.begun = True
        error = printable_lines(said).encode()[:ERROR_BYTES_MAX]
        await self._exchange.write(pkt(b"\x03" + error + b"\n") + FLUSH_PKT)

    async def end(self) -> None:
        if not self._exchange.started:
            await self._exchange.start(HTTPStatus.OK, RESULT)
        if self._notice.held:
            await self._exchange.write(self._notice.held)
        await self._exchange.end()
