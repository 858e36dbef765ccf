"""Queries all other nodes for their acceptor records of the given repositories, since any node may
now be a voter (P14)."""

from collections.abc import Iterator, Mapping
from dataclasses import replace

import structlog
from msgspec import structs

from node.cluster.peers.fan_out import ask_each
from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import ClusterView
from node.common.ports.journal import Journal
from node.config import Config
from node.protocol.messages import AcceptorPage, AcceptorRecords
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.incarnations import merged, newest
from node.protocol.recovery.rejoin import ANSWER_S, Restore
from node.protocol.recovery.rejoin_repository import Wait, decide

NAMED_MAX = 1024
"""One query may name this many repositories."""

log = structlog.get_logger()


async def survey(
    config: Config,
    journal: Journal,
    cluster: ClusterView,
    incarnation: int,
    first_voters: Mapping[RepoId, VoterSet],
    sources: frozenset[NodeId] | None,
) -> dict[RepoId, Restore | Wait]:
    """Returns a verdict for each repository. Waits for a slow node only if a verdict depends on
    that node's answer.

    If ``sources`` is given, an operator has decided that the answers of these nodes are enough.

    Raises:
        StorageError: the sources' records of other nodes could not be stored.
    """
    me = config.me
    question = AcceptorRecords(incarnation, "", repositories=tuple(first_voters))

    async def query(node: NodeId) -> AcceptorPage | None:
        page = await cluster.peers.request(node, question, timeout_s=ANSWER_S)
        if not page.granted:
            return None
        cluster.peers.epochs.learn(each for each in page.seen if each[0] != me)
        if cluster.peers.epochs.accept(node, page.epoch) or sources is not None:
            return page
        log.warning("outdated source skipped", peer=node, kind=type(page).__name__)
        return None

    def decide_all(pages: Mapping[NodeId, AcceptorPage]) -> bool:
        verdicts = _verdicts(me, first_voters, pages)
        return not any(isinstance(verdict, Wait) for _, verdict in verdicts)

    nodes = cluster.nodes.others if first_voters else ()
    pages = (await ask_each(nodes, query, suffice=decide_all)).by_node
    accept_loss = sources is not None and sources <= pages.keys()
    verdicts = dict(_verdicts(me, first_voters, pages, accept_loss=accept_loss))
    if any(isinstance(verdict, Restore) for verdict in verdicts.values()):
        await _remember(config, journal, cluster.peers, pages)
    return verdicts


def _verdicts(
    me: NodeId,
    first_voters: Mapping[RepoId, VoterSet],
    pages: Mapping[NodeId, AcceptorPage],
    *,
    accept_loss: bool = False,
) -> Iterator[tuple[RepoId, Restore | Wait]]:
    """Yields the result of ``decide`` for each repository. If no node has a record of a repository,
    the verdict depends only on its first voters and on which nodes answered. Such verdicts are
    computed once and reused."""
    records = {
        node: {each.repository: each for each in page.records} for node, page in pages.items()
    }
    unanswered = {node: set(page.unrestored or ()) for node, page in pages.items()}
    shared: dict[tuple[VoterSet, tuple[NodeId, ...]], Restore | Wait] = {}
    for repository, first in first_voters.items():
        answered = tuple(node for node in pages if repository not in unanswered[node])
        held = {
            node: (records[node][repository],) for node in answered if repository in records[node]
        }
        verdict = None if held else shared.get((first, answered))
        if verdict is None:
            own = {
                node: structs.replace(pages[node], records=held.get(node, ()), unrestored=())
                for node in answered
            }
            verdict = decide(me, repository, first, own, accept_loss=accept_loss)
            if not held:
                shared[first, answered] = verdict
        if isinstance(verdict, Restore):
            verdict = replace(verdict, repository=repository)
        yield repository, verdict


async def _remember(
    config: Config, journal: Journal, peers: Peers, pages: Mapping[NodeId, AcceptorPage]
) -> None:
    """Stores the incarnations and epochs reported by the sources.
    The only other copy may have been in the lost journal."""
    epochs = journal.epochs
    for node, incarnation in merged(*(page.incarnations for page in pages.values())):
        if node != config.me and incarnation > newest(epochs.incarnations, node):
            await epochs.enrol(node, incarnation, "")
    await peers.epochs.keep_all()
