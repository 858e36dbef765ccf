"""A table of all kinds of messages between nodes, built from their declarations
(``node/protocol/wire.py``).

The codec, the AMQP topology and the direct HTTP endpoint read the same table, so they all support
the same kinds. A kind's name carries its version: a node that does not know
``gitquorum.prepare.v2`` refuses it by name.
"""

from dataclasses import dataclass
from functools import cached_property
from types import get_original_bases
from typing import get_args

import node.protocol.queries
import node.protocol.search_queries  # noqa: F401 (both declare their messages)
from node.protocol.messages import Commit, Message, TransportReply, TransportRequest
from node.protocol.wire import DECLARED, KIB, OBJECTS_BYTES_MAX, PAGE_BYTES_MAX, DirectRequest

HEADER_BYTES_MAX = 64 * KIB
"""The maximum size of an envelope, excluding its messages."""
DECODED_BYTES_MAX = max(OBJECTS_BYTES_MAX, PAGE_BYTES_MAX) + HEADER_BYTES_MAX
"""The largest envelope of any kind, including replies. The codec refuses a larger one unread."""
REQUEST_BYTES_MAX = OBJECTS_BYTES_MAX + HEADER_BYTES_MAX
"""The largest body of a ``POST /replicate/{kind}``."""

REQUESTS = "mail"
REPLIES = "answers"
"""These constants replace ``Kind.word`` when an envelope contains several requests or several
replies."""
MANY = "gitquorum.mail.v1"
"""The AMQP property ``type`` of an envelope with several messages."""


@dataclass(frozen=True, eq=False)
class Kind:
    """One kind of message. ``Wire`` explains the fields that follow ``message``."""

    message: type[Message]
    word: str
    bytes_max: int
    from_newest_epoch: bool

    @cached_property
    def name(self) -> str:
        """The kind's name in the envelope and in the AMQP property ``type``."""
        return f"gitquorum.{self.word}.v1"

    @cached_property
    def answers(self) -> tuple[str, ...]:
        """The possible reply kinds, each given by its ``word``.
        Empty for commits, for downloads, and for kinds that are themselves replies."""
        if self in TRANSPORT_REQUESTS and self.message is not Commit:
            return tuple(kind.word for kind in TRANSPORT_REPLIES)
        bases = get_original_bases(self.message)
        named = {reply.__forward_arg__ for base in bases for reply in get_args(base)}
        return tuple(kind.word for kind in KINDS if kind.message.__name__ in named)


KINDS = tuple(Kind(message, *wire) for message, wire in DECLARED.items())
BY_WORD = {kind.word: kind for kind in KINDS}
BY_NAME = {kind.name: kind for kind in KINDS}
BY_MESSAGE = {kind.message: kind for kind in KINDS}
TRANSPORT_REQUESTS = tuple(BY_MESSAGE[message] for message in get_args(TransportRequest))
TRANSPORT_REPLIES = tuple(BY_MESSAGE[message] for message in get_args(TransportReply))
DIRECT_REQUESTS = tuple(kind for kind in KINDS if issubclass(kind.message, DirectRequest))
