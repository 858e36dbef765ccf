"""What a connection's process and its node say to each other: one message a packet, on a pair of sockets of their own."""

import socket
from collections.abc import Sequence

import msgspec

BYTES_MAX = 16 * 1024
TEXT_MAX = 1000
"""Characters of a text that a client has sent, or is sent."""

SIGN_IN_S = 120
"""As sshd: a person may have to compare the host key, and type a passphrase."""
KEYS_MAX = 20
"""That a client may offer. Agents have a dozen."""
COMMANDS_MAX = 10
"""Of one connection, at once."""


class Offered(msgspec.Struct, frozen=True, tag=True):
    """The client has shown a public key. Anybody can. ``Known`` answers."""

    fingerprint: str


class Known(msgspec.Struct, frozen=True, tag=True):
    yes: bool
    remark: str = ""
    """For the person."""


class Proved(msgspec.Struct, frozen=True, tag=True):
    """S1: the client has signed with this key."""

    fingerprint: str


class Command(msgspec.Struct, frozen=True, tag=True):
    """It comes with two sockets. One carries the command's input and output. The other brings the ``Exit`` back, and closes
    when the client has gone."""

    line: str
    protocol: str
    """S4: ``GIT_PROTOCOL``. The node hears nothing else of the client's environment."""


class Exit(msgspec.Struct, frozen=True, tag=True):
    code: int
    errors: str = ""


class Goodbye(msgspec.Struct, frozen=True, tag=True):
    """The node ends the connection, and the client hears why."""

    reason: str


class Broke(msgspec.Struct, frozen=True, tag=True):
    """The process has met an internal error."""

    reason: str


Word = Offered | Known | Proved | Command | Exit | Goodbye | Broke

_DECODER = msgspec.msgpack.Decoder(Word)


def pair() -> tuple[socket.socket, socket.socket]:
    return socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)


def say(line: socket.socket, word: Word, sockets: Sequence[socket.socket] = ()) -> bool:
    """False: the other side has gone, or does not read."""
    try:
        socket.send_fds(line, [msgspec.msgpack.encode(word)], [each.fileno() for each in sockets])
    except OSError:
        return False
    return True


def hear(line: socket.socket) -> tuple[Word | None, list[socket.socket]]:
    """``None``: the other side has gone. Raises ``BlockingIOError``."""
    try:
        packet, descriptors, _, _ = socket.recv_fds(line, BYTES_MAX, 2)
    except ConnectionResetError:
        return None, []
    return read(packet), [socket.socket(fileno=each) for each in descriptors]


def read(packet: bytes) -> Word | None:
    word: Word | None = _DECODER.decode(packet) if packet else None
    return word
