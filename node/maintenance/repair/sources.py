"""Finds the other voters from which a repair gets intact data. Everything that they send is verified before use."""

from contextlib import suppress
from hashlib import sha256

from node.ports.errors import (
    JournalDamaged,
    NodeError,
    TransportError,
)
from node.protocol.messages import (
    History,
    HistoryEntry,
    InlinePack,
    Query,
)
from node.protocol.model.change import PackRef
from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.replica.context import Context

HISTORY_PAGE = 64
QUERY_TIMEOUT_S = 5.0


class Unrepaired(NodeError):
    """It cannot be repaired now; the message says why."""


def sources(context: Context, register: Register) -> list[NodeId]:
    """The other voters, suspected ones last."""
    return sorted(register.voters.others(context.config.me), key=lambda node: node in context.peers.suspected)


def history_sources(context: Context, repository: RepoId) -> list[NodeId]:
    """Returns the peers, likely voters first and suspected nodes last. It reads no journal row, as that may be damaged."""
    likely = context.catalog.wanted(repository)
    return sorted(context.nodes.others, key=lambda node: (node in context.peers.suspected, node not in likely))


async def voters_at(context: Context, repository: RepoId, version: int) -> VoterSet:
    """Returns the voters in force at ``version``, to verify certificates (P12). The history after it must be intact."""
    try:
        current = (await context.journal.load(repository, context.nodes.founders)).register.voters
    except JournalDamaged:
        current = None
    if current is not None and not current.number:
        return current
    while entries := await context.journal.history(repository, version, HISTORY_PAGE):
        if handover := next(filter(None, (entry.change.handover for entry in entries)), None):
            return handover.old
        version += len(entries)
    return current or await _voters_of_peers(context, repository)


async def _voters_of_peers(context: Context, repository: RepoId) -> VoterSet:
    """Asks the peers for the voters. If the answer is outdated, a repair loses certificates, but no change."""
    for peer in history_sources(context, repository) if context.nodes.listed else ():
        with suppress(TransportError):
            if voters := (await context.peers.request(peer, Query(repository), timeout_s=QUERY_TIMEOUT_S)).in_force:
                return voters
    return await context.catalog.first_voters(repository) or context.nodes.founders


async def history_up_to(
    context: Context, peer: NodeId, repository: RepoId, last: Position, count: int
) -> tuple[HistoryEntry, ...]:
    """Fetches unverified history up to ``last``. A page is short if its changes are large, or the peer has skipped some too."""
    while True:
        question = History(repository, last.version - count, count, with_packs=False)
        entries = (await context.peers.request(peer, question, timeout_s=QUERY_TIMEOUT_S)).entries
        if len(entries) >= count or count == 1:
            return entries[:count]
        count //= 2


def matches(inline: InlinePack, pack: PackRef) -> bool:
    """Whether these bytes have the checksums of ``pack``."""
    return (sha256(inline.pack).hexdigest(), sha256(inline.index).hexdigest()) == (pack.sha256, pack.index_sha256)
