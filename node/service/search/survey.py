"""Asks the nodes which repositories may match, and judges what their indexes cover.

An acknowledged push was accepted by a majority of its repository's voters. So if the nodes that
answer include a majority of them, one of these has either indexed the push, or names the repository
as behind. That costs one query to each node, however many repositories there are.

A node that has missed a push does not know it. So where nodes disagree about a repository, they are
asked for its version, and the newest copy counts.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from itertools import batched

from node.cluster.peers.catalog import Catalog
from node.cluster.peers.fan_out import ask_each, covers_every_repository, possible_voters
from node.cluster.peers.peers import Peers
from node.common.answers.search import UncoveredReason
from node.common.ports.errors import ReadUnavailable
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.queries import LOCATIONS_MAX
from node.protocol.search_queries import (
    Behind,
    CandidateQuery,
    Candidates,
    IndexedCopies,
    IndexedCopy,
    IndexedQuery,
    Matches,
    MatchQuery,
)
from node.protocol.wire import DirectRequest
from node.service.search.local import ANSWER_S, CATCH_UP_S, LocalSearch

TIMEOUT_S = 2 * (CATCH_UP_S + ANSWER_S) + 2.0
PATIENCE_S = 0.25
"""How long to wait for further nodes once enough have answered. Leaving a query would cost its
connection."""


class Survey:
    """What the nodes have answered to one ``CandidateQuery``."""

    def __init__(self, peers: Peers, catalog: Catalog, local: LocalSearch, client: str) -> None:
        self.replies: dict[NodeId, Candidates] = {}
        self.is_whole = False
        """Whether a majority of every repository's voters has answered in full."""
        self.behind = defaultdict[RepoId, dict[NodeId, Behind]](dict)
        self.copies = defaultdict[RepoId, dict[NodeId, IndexedCopy]](dict)
        self._peers = peers
        self._catalog = catalog
        self._local = local
        self._client = client
        self._me = peers.nodes.me

    async def ask(self, query: CandidateQuery) -> None:
        """Raises ``ReadUnavailable`` if every node refuses."""
        peers = self._peers
        nodes = {self._me, *peers.others}
        voting = await possible_voters(peers, self._catalog, nodes)

        def is_whole(replies: Mapping[NodeId, Candidates]) -> bool:
            full = {node for node, each in replies.items() if not (each.is_partial or each.refusal)}
            return covers_every_repository(peers, voting - full)

        def suffice(replies: Mapping[NodeId, Candidates]) -> bool:
            return is_whole(replies) and not any(each.behind for each in replies.values())

        replies = await ask_each(
            sorted(voting | {self._me}),
            lambda node: self._request(node, query, self._local.candidates),
            skipped=peers.silent - peers.late,
            suffice=suffice,
            patience_s=PATIENCE_S,
        )
        self.is_whole = is_whole(replies.by_node)
        self.replies = {node: each for node, each in replies.by_node.items() if not each.refusal}
        if not self.replies:
            own = replies.by_node.get(self._me)
            raise ReadUnavailable(own.refusal if own else "no node can search now; try again")
        for node, reply in self.replies.items():
            self._note(node, reply.copies)
            for behind in reply.behind:
                self.behind[behind.repository].setdefault(node, behind)

    async def compare(self, repositories: Collection[RepoId]) -> set[RepoId]:
        """Asks each node about those of the repositories that it has not named.
        Returns those for which a node that may have a newer copy has failed to answer."""
        unconfirmed = set[RepoId]()

        async def ask(node: NodeId) -> bool:
            unnamed = [each for each in repositories if node not in self.copies[each]]
            for batch in batched(unnamed, LOCATIONS_MAX, strict=False):
                reply: IndexedCopies = await self._request(
                    node, IndexedQuery(self._client, batch), self._local.copies
                )
                if reply.refusal:
                    return False
                self._note(node, reply.copies)
            return True

        answered = await ask_each(self.replies, ask)
        failed = {node for node in self.replies if not answered.by_node.get(node)}
        if failed:
            unconfirmed.update(each for each in repositories if not self._has_majority(each))
        return unconfirmed

    def newest(self, repository: RepoId) -> IndexedCopy | None:
        copies = self.copies[repository].values()
        return max(copies, key=lambda copy: copy.version, default=None)

    def holders(self, repository: RepoId) -> list[NodeId]:
        """Returns the nodes that have indexed the newest commit, this node first."""
        newest = self.newest(repository)
        copies = self.copies[repository]
        nodes = [node for node, copy in copies.items() if newest and copy.commit == newest.commit]
        return sorted(nodes, key=lambda node: node != self._me)

    def gap(self, repository: RepoId) -> UncoveredReason | None:
        """Why the newest copy may lack an acknowledged push. Call ``compare`` first."""
        newest = self.newest(repository)
        behind = self.behind.get(repository, {}).values()
        is_working = any(not each.is_failing for each in behind)
        if any(each.version > (newest.version if newest else 0) for each in behind):
            return "indexing" if is_working else "unavailable"
        if self.is_whole and all(each.version for each in behind):
            return None
        if self._has_majority(repository):
            return None
        is_building = any(reply.is_partial for reply in self.replies.values())
        return "indexing" if is_building else "unavailable"

    async def matches(self, node: NodeId, query: MatchQuery) -> Matches | None:
        reply = await self._request(node, query, self._local.matches)
        return None if reply.refusal else reply

    def _has_majority(self, repository: RepoId) -> bool:
        """Whether a majority of the repository's voters has told its version."""
        newest = self.newest(repository)
        if newest is None:
            return False
        behind = self.behind.get(repository, {})
        told = {
            node
            for node, reply in self.replies.items()
            if not reply.is_partial
            and (behind[node].version if node in behind else node in self.copies[repository])
        }
        return len(told.intersection(newest.voters.nodes)) >= newest.voters.majority

    def _note(self, node: NodeId, copies: Iterable[IndexedCopy]) -> None:
        for copy in copies:
            self.copies[copy.repository][node] = copy

    async def _request[Reply](
        self, node: NodeId, query: DirectRequest[Reply], local: Callable[..., Awaitable[Reply]]
    ) -> Reply:
        if node == self._me:
            return await local(query)
        async with self._peers.while_alive(node, CATCH_UP_S, TIMEOUT_S):
            return await self._peers.request(node, query, timeout_s=TIMEOUT_S)
