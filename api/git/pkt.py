"""pkt-lines, git's framing: four hexadecimal digits give the packet's total length, and the payload
follows.

The parser is sans-IO: the caller feeds it bytes and takes packets. Leftover bytes, such as a push's
pack, belong to the next reader. No packet may be longer than git allows, and each parser has a
limit on the total size of its packets. Reference: gitprotocol-common(5).
"""

import re
from binascii import Error as NotHex
from binascii import unhexlify
from collections.abc import Iterator
from enum import Enum

PACKET_BYTES_MAX = 65_520
"""git's LARGE_PACKET_MAX. A stock client aborts on a longer packet."""

FLUSH_PKT = b"0000"


class Special(Enum):
    """Packets without a payload."""

    FLUSH = 0
    """End of a section."""
    DELIM = 1
    """Separator between the parts of a protocol v2 message."""
    RESPONSE_END = 2
    """End of a stateless v2 answer; no client sends it."""


class Run(bytes):
    """Consecutive packets that were not split. It begins with the first packet's payload."""


class BadPktLine(ValueError):
    """The input is not valid pkt-line framing."""


class TooManyBytes(BadPktLine):
    """The total size of the packets exceeds the parser's limit."""


def pkt(payload: bytes) -> bytes:
    """Frames one payload, which must fit in a packet."""
    return b"%04x%b" % (len(payload) + 4, payload)


def framed(packet: bytes | Special) -> bytes:
    """Frames a parsed packet again, without the optional trailing newline."""
    return pkt(packet) if isinstance(packet, bytes) else b"000%d" % packet.value


def pkt_lines(lines: list[str]) -> bytes:
    """Frames each line, and appends a line feed to it."""
    return b"".join([b"%04x%b\n" % (len(line) + 5, line) for line in map(str.encode, lines)])


class PktParser:
    """An incremental parser: after each ``feed``, call ``next_packet`` until it returns None."""

    __slots__ = ("_buffer", "_bytes_max", "_consumed")

    def __init__(self, bytes_max: int) -> None:
        self._buffer = bytearray()
        self._bytes_max = bytes_max
        self._consumed = 0

    def feed(self, data: bytes) -> None:
        """Appends input. The caller must first read all complete packets, so that at most one
        partial packet is buffered."""
        self._buffer += data

    def next_packet(self) -> bytes | Special | None:
        """Returns the next packet without its trailing newline, or ``None`` if it is incomplete.

        Raises:
            BadPktLine: the input cannot be the start of a valid packet.
            TooManyBytes: the packet would exceed the parser's limit.
        """
        buffer = self._buffer
        if len(buffer) < 4:
            return None
        size = packet_size(bytes(buffer[:4]))
        if self._consumed + size > self._bytes_max:
            raise TooManyBytes(f"more than {self._bytes_max} bytes of pkt-lines")
        if size < 4:
            del buffer[:4]
            self._consumed += 4
            return Special(size)
        if len(buffer) < size:
            return None
        payload = bytes(buffer[4:size])
        del buffer[:size]
        self._consumed += size
        return payload[:-1] if payload.endswith(b"\n") else payload

    def rest(self) -> bytes:
        """Returns the bytes that have not been parsed."""
        return bytes(self._buffer)


def packets(body: bytes, runs: re.Pattern[bytes] | None = None) -> Iterator[bytes | Special]:
    """Yields all packets of a complete body. After the first packet, each match of ``runs`` is
    yielded as one ``Run``, which is much faster. The pattern must match only whole packets.

    Raises:
        BadPktLine: a packet is invalid, or the last one is truncated.
    """
    at = 0
    end = len(body)
    while at < end:
        if runs and at and (run := runs.match(body, at)):
            yield Run(body[at + 4 : run.end()])
            at = run.end()
            continue
        size = packet_size(body[at : at + 4])
        if size < 4:
            yield Special(size)
            at += 4
            continue
        if at + size > end:
            raise BadPktLine(f"the last packet is cut short: {end - at} of {size} bytes")
        payload = body[at + 4 : at + size]
        yield payload[:-1] if payload.endswith(b"\n") else payload
        at += size


def packet_size(digits: bytes) -> int:
    """Parses the four digits that begin a packet. Sizes below 4 are those of ``Special``.
    Raises ``BadPktLine``."""
    try:
        high, low = unhexlify(digits)
    except NotHex, ValueError:
        raise BadPktLine(f"bad line length: {digits!r}") from None
    size = high << 8 | low
    if size == 3 or size > PACKET_BYTES_MAX:
        raise BadPktLine(f"bad line length {size}")
    return size
