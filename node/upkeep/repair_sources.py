"""Where a repair gets intact data from: the other voters. Nothing that they send is used unchecked."""

from hashlib import sha256

from node.ports.errors import (
    NodeError,
)
from node.protocol.change import PackRef
from node.protocol.ids import NodeId
from node.protocol.messages import (
    InlinePack,
)
from node.protocol.register import Register
from node.replica.context import Context

HISTORY_PAGE = 64
ASK_TIMEOUT_S = 5.0


class Unrepaired(NodeError):
    """It cannot be repaired now; the message says why."""


def sources(context: Context, register: Register) -> list[NodeId]:
    """The other voters, suspected ones last."""
    return sorted(register.voters.others(context.config.me), key=lambda node: node in context.peers.suspected)


def matches(inline: InlinePack, pack: PackRef) -> bool:
    """Whether these bytes have the checksums of ``pack``."""
    return (sha256(inline.pack).hexdigest(), sha256(inline.index).hexdigest()) == (pack.sha256, pack.index_sha256)
