"""The messages between a connection's process and the node.
Each message is one packet on a private socket pair."""

import socket
from collections.abc import Sequence

import msgspec

BYTES_MAX = 16 * 1024
TEXT_MAX = 1000
"""The maximum length, in characters, of any text that is sent to or received from a client."""

SIGN_IN_S = 120
"""The login timeout, as in sshd.
The user may need this time to verify the host key and type a passphrase."""
KEYS_MAX = 20
"""How many keys a client may offer. An SSH agent may hold a dozen keys."""
COMMANDS_MAX = 10
"""The maximum number of concurrent commands on one connection."""


class Offered(msgspec.Struct, frozen=True, tag=True):
    """The client has offered a public key, but has not proved that it owns the key.
    The node replies with ``Known``."""

    fingerprint: str


class Known(msgspec.Struct, frozen=True, tag=True):
    yes: bool
    remark: str = ""
    """A message to show to the user."""


class Proved(msgspec.Struct, frozen=True, tag=True):
    """The client has proved that it owns this key by sending a signature (S1)."""

    fingerprint: str


class Command(msgspec.Struct, frozen=True, tag=True):
    """A command to run, sent with two sockets. The first socket carries the command's input and
    output. The second returns notices and the ``Exit``, and closes when the client disconnects."""

    line: str
    protocol: str
    """The value of ``GIT_PROTOCOL``, the only variable of the client's environment that reaches the
    node (S4)."""


class Notice(msgspec.Struct, frozen=True, tag=True):
    """A line for the standard error of a command that is still running."""

    text: str


class Exit(msgspec.Struct, frozen=True, tag=True):
    code: int
    errors: str = ""


class Goodbye(msgspec.Struct, frozen=True, tag=True):
    """Announces that the node is closing the connection. The reason is sent to the client."""

    reason: str


class Broke(msgspec.Struct, frozen=True, tag=True):
    """The connection's process has encountered an internal error."""

    reason: str


Packet = Offered | Known | Proved | Command | Notice | Exit | Goodbye | Broke

_DECODER = msgspec.msgpack.Decoder(Packet)


def pair() -> tuple[socket.socket, socket.socket]:
    return socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)


def send(line: socket.socket, message: Packet, sockets: Sequence[socket.socket] = ()) -> bool:
    """Sends a message. Returns false if the other side has closed its socket or is not reading."""
    try:
        packet = msgspec.msgpack.encode(message)
        socket.send_fds(line, [packet], [each.fileno() for each in sockets])
    except OSError:
        return False
    return True


def receive(line: socket.socket) -> tuple[Packet | None, list[socket.socket]]:
    """Receives a message, or ``None`` if the other side has closed its socket.
    Raises ``BlockingIOError``."""
    try:
        packet, descriptors, _, _ = socket.recv_fds(line, BYTES_MAX, 2)
    except ConnectionResetError:
        return None, []
    return read(packet), [socket.socket(fileno=each) for each in descriptors]


def read(packet: bytes) -> Packet | None:
    message: Packet | None = _DECODER.decode(packet) if packet else None
    return message
