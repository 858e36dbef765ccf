"""Finds the voters from which a repair can fetch intact data.
All fetched data is verified before use."""

from contextlib import suppress
from hashlib import sha256

from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import ClusterView
from node.cluster.replica.transfer.moves import is_small
from node.common.ports.errors import (
    JournalDamaged,
    NodeError,
    TransportError,
)
from node.common.ports.journal import Journal
from node.config import Config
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

HISTORY_PAGE = 64
QUERY_TIMEOUT_S = 5.0


class Unrepaired(NodeError):
    """The damage cannot be repaired now. The message gives the reason."""


def sources(config: Config, peers: Peers, register: Register) -> list[NodeId]:
    """Returns the other voters, with the suspected ones last."""
    return sorted(register.voters.others(config.me), key=lambda node: node in peers.suspected)


def history_sources(cluster: ClusterView, repository: RepoId) -> list[NodeId]:
    """Returns the peers, likely voters first and suspected nodes last.
    Avoids the journal, whose rows may be damaged."""
    likely = cluster.catalog.wanted(repository)
    return sorted(
        cluster.nodes.others, key=lambda node: (node in cluster.peers.suspected, node not in likely)
    )


async def voters_at(
    journal: Journal, cluster: ClusterView, repository: RepoId, version: int
) -> VoterSet:
    """Returns the voters at ``version``, for verifying certificates (P12).
    All later history must be intact."""
    try:
        current = (await journal.load(repository, cluster.nodes.founders)).register.voters
    except JournalDamaged:
        current = None
    if current is not None and not current.number:
        return current
    while entries := await journal.history(repository, version, HISTORY_PAGE):
        for entry in entries:
            if entry.change.handover:
                return entry.change.handover.old
        version += len(entries)
    return current or await _voters_of_peers(cluster, repository)


async def _voters_of_peers(cluster: ClusterView, repository: RepoId) -> VoterSet:
    """Asks the peers for the voter set.
    If their answer is outdated, a repair may lose certificates, but never history."""
    peers = history_sources(cluster, repository) if cluster.nodes.from_list else []
    for peer in peers:
        with suppress(TransportError):
            status = await cluster.peers.request(peer, Query(repository), timeout_s=QUERY_TIMEOUT_S)
            if status.in_force:
                return status.in_force
    return await cluster.catalog.first_voters(repository) or cluster.nodes.founders


async def history_up_to(
    peers: Peers, peer: NodeId, repository: RepoId, last: Position, count: int
) -> tuple[HistoryEntry, ...]:
    """Fetches unverified history up to ``last``.
    Returns fewer changes if they are large or the peer's history has gaps."""
    while True:
        question = History(repository, last.version - count, count, with_packs=False)
        ask = peers.request_shared if is_small(count) else peers.request
        entries = (await ask(peer, question, timeout_s=QUERY_TIMEOUT_S)).entries
        if len(entries) >= count or count == 1:
            return entries[:count]
        count //= 2


def matches(inline: InlinePack, pack: PackRef) -> bool:
    """Whether these bytes have the checksums of ``pack``."""
    pack_matches = sha256(inline.pack).hexdigest() == pack.sha256
    index_matches = sha256(inline.index).hexdigest() == pack.index_sha256
    return pack_matches and index_matches
