"""Finds the current voters of a repository (N3).

The repository list names only the original voters. A node therefore queries the last known voters,
then the nodes chosen by placement, then all other nodes. If an answer names a newer voter set, the
node queries those voters next.
"""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial

from cachetools import FIFOCache

from node.cluster.peers.catalog import Catalog
from node.cluster.peers.choice import as_forwarded
from node.cluster.peers.fan_out import ask_each
from node.cluster.peers.nodes import Nodes
from node.cluster.peers.peers import Peers
from node.common.ports.errors import NoMajority, ReadUnavailable
from node.config import Config
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.queries import LOCATIONS_MAX, Locate, Location, Locations

QUERY_TIMEOUT_S = 2.0
KNOWN_MAX = 16_384


class Locator:
    """One node's view of where repositories are."""

    def __init__(self, config: Config, peers: Peers, nodes: Nodes, catalog: Catalog) -> None:
        self._answer: Callable[[Locate], Awaitable[Locations]] | None = None
        self.known = FIFOCache[RepoId, VoterSet](KNOWN_MAX)
        """The newest known voters of each repository. They may be outdated."""
        self.pins = Counter[RepoId]()
        self._config = config
        self._peers = peers
        self._nodes = nodes
        self._catalog = catalog

    def subscribe(self, answer: Callable[[Locate], Awaitable[Locations]]) -> None:
        self._answer = answer

    async def answer(self, question: Locate) -> Locations:
        """Answers a location query from this node's own replicas, through the subscriber."""
        return await self._answer(question) if self._answer else Locations(())

    def in_use(self, repository: RepoId) -> bool:
        """Whether a client request is using this node's copy."""
        return repository in self.pins

    def ranked(self, repository: RepoId, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Sorts the nodes, with live nodes first.
        The order differs between repositories, but is the same on all nodes."""
        silent = self._peers.silent
        order = as_forwarded(repository)
        return sorted(nodes, key=lambda node: (node in silent, order(node)))

    def first(self, repository: RepoId, nodes: Iterable[NodeId]) -> NodeId:
        return self.ranked(repository, nodes)[0]

    async def find(self, repository: RepoId, *, fresh: bool = False) -> Location:
        """Returns a voter's answer, linearizable if ``fresh``.
        Silence raises ``ReadUnavailable``, and never means absence."""
        found = await self.find_all((repository,), fresh=fresh)
        if found:
            return found[repository]
        voters = self.known.get(repository)
        named = f" ({', '.join(voters.nodes)})" if voters else ""
        reason = f"too few of the nodes that store this repository{named} are answering; try again"
        likely = self.likely_voters(repository)
        if self._peers.outages.lacks(likely.nodes, likely.majority):
            raise NoMajority(reason, likely.nodes, likely.majority)
        raise ReadUnavailable(reason)

    def likely_voters(self, repository: RepoId) -> VoterSet:
        """Returns the last known voters, or else those that placement wants."""
        return self.known.get(repository) or VoterSet.of(self._catalog.wanted(repository))

    async def find_all(
        self, repositories: Sequence[RepoId], *, fresh: bool = False, sizes: bool = False
    ) -> dict[RepoId, Location]:
        """Locates several repositories, and omits those for which no voter answers."""
        found: dict[RepoId, Location] = {}
        for start in range(0, len(repositories), LOCATIONS_MAX):
            found |= await self._search(repositories[start : start + LOCATIONS_MAX], fresh, sizes)
        return found

    async def _search(
        self, repositories: Sequence[RepoId], fresh: bool, sizes: bool
    ) -> dict[RepoId, Location]:
        found: dict[RepoId, Location] = {}
        asked: dict[RepoId, set[NodeId]] = {repository: set() for repository in repositories}
        while questions := self._next_round(asked, found):
            replies = await ask_each(questions, partial(self._query, questions, fresh, sizes))
            for node, locations in replies.by_node.items():
                for location in locations:
                    repository = location.repository
                    known = self.known.get(location.repository)
                    if repository not in asked:
                        continue
                    if known is None or known.number < location.voters.number:
                        known = self.known[repository] = location.voters
                    if node in location.voters.nodes and node in known.nodes:
                        found[repository] = location
                        # A voter at version 0 may have missed the repository's creation.
                        if fresh or location.position.version:
                            del asked[repository]
        return found

    def _next_round(
        self, asked: dict[RepoId, set[NodeId]], answered: Collection[RepoId]
    ) -> dict[NodeId, list[RepoId]]:
        questions = defaultdict(list)
        silent = self._peers.silent
        for repository, nodes in asked.items():
            for node in self._candidates(repository, everywhere=repository not in answered):
                if node not in nodes and node not in silent:
                    nodes.add(node)
                    questions[node].append(repository)
                    break
        return questions

    def _candidates(self, repository: RepoId, *, everywhere: bool) -> Iterator[NodeId]:
        yield self._config.me
        if voters := self.known.get(repository):
            yield from self.ranked(repository, self._peers.others.intersection(voters.nodes))
        if everywhere:
            yield from self._catalog.wanted(repository)
            yield from self._nodes.others

    async def _query(
        self, questions: Mapping[NodeId, Sequence[RepoId]], fresh: bool, sizes: bool, node: NodeId
    ) -> Sequence[Location]:
        question = Locate(tuple(questions[node]), fresh, sizes)
        if node == self._config.me:
            return (await self.answer(question)).found
        # A fresh answer may wait for slow voters.
        read_s = self._config.timing.limit_s if fresh else self._config.read_timeout_s
        limit_s = QUERY_TIMEOUT_S + read_s
        async with self._peers.while_alive(node, QUERY_TIMEOUT_S, limit_s):
            return (await self._peers.request(node, question, timeout_s=limit_s)).found
