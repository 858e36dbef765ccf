"""How a message between nodes declares its name on the wire, its size limit, and its reply.

A new query is a ``DirectRequest`` and a ``DirectReply`` in ``queries.py``, each marked with
``wire``. The codec, the HTTP endpoint and ``Peers.request`` then support it, and it needs only its
handler in ``node/service/cluster/peer_requests.py``.
"""

from collections.abc import Callable
from typing import NamedTuple

KIB = 1024
MIB = 1024 * 1024

OBJECTS_BYTES_MAX = 12 * MIB
"""The size limit for messages that carry a change and its small packs.
RabbitMQ 4 refuses bodies above 16 MiB."""
PAGE_BYTES_MAX = 48 * MIB
"""The size limit for a page of history, which never goes through the broker."""


class DirectReply:
    """The reply to a ``DirectRequest``."""

    __slots__ = ()


class DirectRequest[Reply = DirectReply]:
    """A request that always travels over direct HTTP.
    A download names no ``Reply``, because it is answered with bytes."""

    __slots__ = ()


class Wire(NamedTuple):
    word: str
    """The last part of ``/replicate/{word}``, and of a routing key."""
    bytes_max: int
    from_newest_epoch: bool
    """Whether the message must come from its sender's newest epoch (R4). This applies to reports of
    a repository's state. Heartbeats and rejoin messages are accepted from any epoch, because nodes
    use them to compare epochs."""


DECLARED: dict[type, Wire] = {}
"""Every class of message. It is complete once ``messages`` and ``queries`` have been imported."""


def wire[T](
    word: str, bytes_max: int, *, from_newest_epoch: bool = False
) -> Callable[[type[T]], type[T]]:
    """Declares a class as a kind of message."""

    def declare(message: type[T]) -> type[T]:
        DECLARED[message] = Wire(word, bytes_max, from_newest_epoch)
        return message

    return declare
