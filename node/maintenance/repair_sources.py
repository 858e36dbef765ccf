"""Where a repair gets intact data from: the other voters. Nothing that they send is used unchecked."""

from hashlib import sha256

from node.ports.errors import (
    NodeError,
)
from node.protocol.change import PackRef
from node.protocol.ids import NodeId, Position, RepoId
from node.protocol.messages import (
    History,
    HistoryEntry,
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


async def history_up_to(
    context: Context, peer: NodeId, repository: RepoId, last: Position, count: int
) -> tuple[HistoryEntry, ...]:
    """Not checked yet. A page is short if its changes are large, or if the peer has skipped some too."""
    while True:
        question = History(repository, last.version - count, count, with_packs=False)
        entries = (await context.peers.ask(peer, question, timeout_s=ASK_TIMEOUT_S)).entries
        if len(entries) >= count or count == 1:
            return entries[:count]
        count //= 2


def matches(inline: InlinePack, pack: PackRef) -> bool:
    """Whether these bytes have the checksums of ``pack``."""
    return (sha256(inline.pack).hexdigest(), sha256(inline.index).hexdigest()) == (pack.sha256, pack.index_sha256)
