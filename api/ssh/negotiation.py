"""Protocol v0 negotiation over SSH is stateful: the client sends its wants, and then its haves in
rounds. The node keeps that state, and calls git statelessly, as an HTTP client would: each call
repeats the wants and the common commits found so far.

Reference: gitprotocol-pack(5), "Packfile Negotiation".
"""

import asyncio
import re
from contextlib import aclosing

from api.git.budget import Share
from api.git.exchange import GitExchange
from api.git.fetch_request import BadFetchRequest, Objects
from api.git.guest_fetch import restricted
from api.git.pkt import FLUSH_PKT, PktParser, Special, pkt
from api.git.upload_pack import parse_request
from api.ssh.call import Call
from node.common.ports.errors import TooSlow
from node.common.ports.stored import Stored
from node.protocol.model.object_format import OID_PATTERN
from node.protocol.model.register import Register
from node.service.read.shared_answer import Waiting
from node.service.read.upload_pack import UploadPackRequest

NAK = pkt(b"NAK\n")
CHECK_SHARE = 8
"""The node collects haves, and calls git only once 1/CHECK_SHARE of them are unchecked.
Acknowledgements may therefore be late. Clients send 32 haves per round, so one call per round would
be too slow for a client with 100,000 unknown commits."""
HAVES_MAX = 4096
"""Once this many haves are unchecked, or this many are common, further haves are ignored.
That only makes the pack larger."""

_HAVE = re.compile(f"have {OID_PATTERN}".encode())


async def negotiate(call: Call, exchange: GitExchange, register: Register, share: Share) -> bytes:
    """Negotiates until the client sends ``done``.
    Returns the final request to git, whose response goes to the client."""
    negotiation = _Negotiation(call, exchange, register)
    channel = call.channel
    bytes_max = call.ssh_context.config.fetch_request_bytes_max
    async with aclosing(channel.packets(bytes_max, "the fetch request", share)) as packets:
        async for packet in packets:
            if packet is Special.FLUSH:
                reply = await negotiation.flush()
                await channel.write([reply])
            elif isinstance(packet, Special):
                raise BadFetchRequest("a v0 fetch must not contain delimiter packets")
            elif packet == b"done":
                break
            else:
                negotiation.add_line(packet)
    if negotiation.deepens:
        channel.skip_section()
    return negotiation.request(pkt(b"done"))


class _Negotiation:
    def __init__(self, call: Call, exchange: GitExchange, register: Register) -> None:
        self.deepens = False
        """Whether the fetch sets a depth.
        If so, each of git's responses starts with the list of shallow commits."""
        self._call = call
        self._exchange = exchange
        self._register = register
        self._wants = bytearray()
        self._wanting = True
        self._acknowledges = False
        """Whether the client supports ``multi_ack``.
        Without it, common commits are acknowledged only at the end."""
        self._common: dict[bytes, None] = {}
        self._unchecked: list[bytes] = []
        self._haves = 0
        self._acked: set[bytes] = set()

    def add_line(self, line: bytes) -> None:
        if not self._wanting:
            if not _HAVE.fullmatch(line):
                raise BadFetchRequest(f"unexpected line: {line[:100]!r}")
            if max(len(self._unchecked), len(self._common)) < HAVES_MAX:
                self._unchecked.append(line)
            self._haves += 1
            return

        if not self._wants:
            # This capability would start the pack too early.
            words = [word for word in line.split(b" ") if word != b"no-done"]
            self._acknowledges = b"multi_ack" in words or b"multi_ack_detailed" in words
            line = b" ".join(words)
        self.deepens |= line.startswith((b"deepen ", b"deepen-since ", b"deepen-not "))
        self._wants += pkt(line)

    def request(self, end: bytes) -> bytes:
        haves = map(pkt, (*self._common, *self._unchecked))
        return b"".join((self._wants, FLUSH_PKT, *haves, end))

    async def flush(self) -> bytes:
        """Returns the reply to a flush packet, which ends either the wants or a round of haves."""
        if self._wanting:
            self._wanting = False
            if not self.deepens:
                return b""
            shallow_lines, _ = await self._call_git(b"")
            return b"".join(map(pkt, shallow_lines)) + FLUSH_PKT

        if not (self._acknowledges and self._unchecked):
            return NAK
        if len(self._unchecked) < min(self._haves / CHECK_SHARE, HAVES_MAX / 2):
            return NAK

        _, lines = await self._call_git(FLUSH_PKT)
        new = [line for line in lines if line.startswith(b"ACK ") and line not in self._acked]
        self._acked.update(new)
        self._common |= dict.fromkeys(b"have " + line.split(b" ")[1] for line in new)
        self._unchecked.clear()
        return b"".join(pkt(line + b"\n") for line in new) + NAK

    async def _call_git(self, end: bytes) -> tuple[list[bytes], list[bytes]]:
        """Sends the current request to git, and returns the response's lines before and after its
        flush packet."""
        ssh_context = self._call.ssh_context
        body = self.request(end)
        asked = await parse_request(body, 0)
        assert isinstance(asked, Objects), "it begins with a want"
        await self._call.check()
        ssh_context.rate_limiter.count(self._exchange.client)
        service = ssh_context.service
        by = self._call.by
        if service.access.is_guest(by, self._register.repository):
            body, asked = await restricted(service.published, self._register, by, body, asked, 0)

        parser = PktParser(ssh_context.config.fetch_request_bytes_max)
        before = list[bytes]()
        lines = list[bytes]()
        answer = service.fetches.upload_pack(
            self._register, UploadPackRequest(body, "", asked.same), client=self._exchange.client
        )
        async with aclosing(answer):  # type: ignore[type-var]
            async for piece in answer:
                await asyncio.sleep(0)
                parser.feed(_bytes(piece))
                while (packet := parser.next_packet()) is not None:
                    if isinstance(packet, bytes):
                        lines.append(packet)
                    else:
                        before = lines
                        lines = []
        return before, lines


def _bytes(piece: bytes | Stored | Waiting) -> bytes:
    if isinstance(piece, Stored):
        if piece.file.closed:
            raise TooSlow("the client read too slowly while other fetches waited for their turn")
        return piece.read()
    return b"" if isinstance(piece, Waiting) else piece
