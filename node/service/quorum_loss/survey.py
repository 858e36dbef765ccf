"""Finds the repositories that have lost their majority, and their remaining copies.

The survey uses this node's list of repositories and the other nodes' answers, so it needs no
majority itself. Each page is screened with a few batched queries. Only the repositories that fail
this screening are then looked up on every node.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import batched

from node.cluster.membership.rejoin_source import RejoinSource
from node.cluster.peers.fan_out import ask_each
from node.cluster.replica.parts import ClusterView, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import NodeError, RepositoryAbsent
from node.config import Config
from node.protocol.messages import Query, Status
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.reasons import Reason, from_code
from node.protocol.queries import Locate, Locations
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.recovery_edits import successor_prefix
from node.records.catalog.references import reference_in
from node.service.quorum_loss.reports import Stored, StoredCopy, StoredPage

ANSWER_S = 3.0
AT_ONCE = 16
"""How many repositories are examined at the same time."""
REFRESH_S = 2.0
EXAMINED_MAX = 512
"""How many repositories one page of ``Survey.stranded`` examines."""


class Survey:
    """Finds the repositories that have lost their majority, and locates the copies that remain."""

    def __init__(
        self, config: Config, storage: Storage, cluster: ClusterView, replicas: Replicas
    ) -> None:
        self._config = config
        self._storage = storage
        self._cluster = cluster
        self._catalog = cluster.catalog
        self._replicas = replicas

    async def stranded(self, after: str = "", *, voter: NodeId | None = None) -> StoredPage:
        """Returns the repositories that have no majority or that have ``voter`` as a voter,
        starting after the ID ``after``. This call is read-only, and works without a majority."""
        catalog = self._catalog
        await self._load(refresh=not after)
        if not catalog.complete:
            return StoredPage((), None)
        own = [ACCESS_REPOSITORY.key] if after < ACCESS_REPOSITORY.key else []
        ids = sorted(catalog.ids(after, EXAMINED_MAX) + own)[:EXAMINED_MAX]
        suspects = await self._screen(
            [each for each in ids if not catalog.is_abandoned(each)], voter
        )
        found: list[Stored] = []
        for batch in batched(suspects, AT_ONCE, strict=False):
            found += await asyncio.gather(*map(self._advised, batch))
        listed = tuple(each for each in found if not each.has_majority or voter in each.voters)
        return StoredPage(listed, ids[-1] if len(ids) == EXAMINED_MAX else None)

    async def stored(self, repository: RepoId) -> Stored:
        """Returns one repository, whether or not it has a majority. Raises ``RepositoryAbsent``."""
        await self._load(refresh=True)
        if (
            self._catalog.complete
            and repository != ACCESS_REPOSITORY.key
            and self._catalog.get(repository) is None
        ):
            raise RepositoryAbsent(f"no repository has the ID {repository}")
        return await self._advised(repository)

    async def _load(self, *, refresh: bool) -> None:
        """Loads the newest list if a majority answers quickly.
        Otherwise loads this node's own copy of the list."""
        self._replicas.check()
        await self._catalog.source.load()
        if refresh:
            with suppress(NodeError, TimeoutError):
                async with asyncio.timeout(REFRESH_S):
                    await self._catalog.refresh()

    # ------------------------------------------------------------ screening

    async def _screen(self, repositories: Sequence[RepoId], voter: NodeId | None) -> list[RepoId]:
        """Selects the repositories to examine.
        These have no confirmed majority, or list ``voter`` among their voters."""
        found = await self._cluster.locator.find_all(repositories)
        asked = defaultdict[NodeId, list[RepoId]](list)
        for repository, location in found.items():
            for node in location.voters.nodes:
                asked[node].append(repository)
        peers = self._cluster.peers
        replies = await ask_each(
            asked.keys() & {self._config.me, *peers.others},
            lambda node: self._locate(node, asked[node]),
            skipped=peers.silent,
        )
        agreeing = Counter(
            (each.repository, each.voters)
            for answer in replies.by_node.values()
            for each in answer.found
        )

        def passes(repository: RepoId) -> bool:
            voters = found[repository].voters
            return voter not in voters.nodes and agreeing[repository, voters] >= voters.majority

        return [each for each in repositories if each not in found or not passes(each)]

    async def _locate(self, node: NodeId, repositories: Sequence[RepoId]) -> Locations:
        question = Locate(tuple(repositories))
        if node == self._config.me:
            return await self._cluster.locator.answer(question)
        return await self._cluster.peers.request(node, question, timeout_s=ANSWER_S)

    # ------------------------------------------------------------ one repository

    async def examine(self, repository: RepoId, *, silent_too: bool = False) -> Stored:
        """Asks the responsive nodes about a repository (all nodes with ``silent_too``).
        The result has no ``commands``."""
        lists = self._catalog.lists
        statuses = await self._statuses(repository, silent_too)
        listing = lists.get(repository)
        known = [
            status.in_force for status in statuses.values() if isinstance(status.in_force, VoterSet)
        ]
        located = self._cluster.locator.known.get(repository)
        if located:
            known.append(located)
        voters = max(
            known,
            key=lambda each: each.number,
            default=listing.voters if listing else self._catalog.founders,
        )

        answers = {node: statuses[node] for node in voters.nodes if node in statuses}
        answering = tuple(
            node
            for node, status in answers.items()
            if status.committed.version or not status.set_aside
        )
        copies = _copies(statuses)
        best = next((each for each in copies if not each.set_aside), None)
        old_version, old_holder = max(
            ((each.old_version or 0, node) for node, each in answers.items()), default=(0, None)
        )

        is_outpost = listing is not None and bool(listing.outpost_of)
        return Stored(
            id=repository,
            name=lists.name_of(lists.home_id(repository)),
            state=listing.state if listing else "live",
            reference=reference_in(lists, repository),
            voters=voters.nodes,
            answering=answering,
            unrestored=tuple(
                node
                for node, status in answers.items()
                if from_code(status.code) is Reason.UNRESTORED
            ),
            has_majority=len(answering) >= voters.majority,
            copies=copies,
            source=best.node if best else None,
            version=best.version if best else 0,
            home_id=lists.home_id(repository) if is_outpost else None,
            region=listing.home if listing and is_outpost else "",
            rolled_back=old_holder if old_version > (best.version if best else 0) else None,
        )

    async def _statuses(self, repository: RepoId, silent_too: bool) -> dict[NodeId, Status]:
        async def query(node: NodeId) -> Status:
            if node != self._config.me:
                return await self._cluster.peers.request(
                    node, Query(repository), timeout_s=ANSWER_S
                )
            if self._storage.fence.unrestored(repository):
                source = RejoinSource(self._storage, self._cluster, self._replicas)
                return await source.abstain(repository)
            return (await self._replicas.get(repository)).status()

        skipped = frozenset() if silent_too else self._cluster.peers.heartbeats.unanswering
        nodes = (self._config.me, *self._cluster.nodes.others)
        return (await ask_each(nodes, query, skipped=skipped)).by_node

    def successors(self, repository: RepoId) -> list[RepoId]:
        """The complete copies of this repository created by unfinished recoveries."""
        catalog = self._catalog
        found = []
        for key in catalog.ids(successor_prefix(repository), EXAMINED_MAX):
            listing = catalog.get(key)
            if listing and listing.state == "recovering" and listing.follows == repository:
                found.append(key)
        return found

    async def best_successor(self, repository: RepoId) -> Stored | None:
        """Returns the best copy made by an unfinished recovery.
        The copy must be usable, and preferably has a majority."""
        found = [await self.examine(each) for each in self.successors(repository)]
        return max(
            (each for each in found if each.source),
            key=lambda each: each.has_majority,
            default=None,
        )

    async def prerequisite(self, stored: Stored) -> Stored | None:
        """The repository that must be recovered first: an outpost's home, or the original of an
        unfinished recovery."""
        listing = self._catalog.get(stored.id)
        if listing is None or stored.state not in ("outpost", "recovering"):
            return None
        other = RepoId(listing.outpost_of or listing.follows)
        if not other or self._catalog.is_abandoned(other):
            return None
        found = await self.examine(other)
        return None if found.has_majority else found

    def undrained(self, stored: Stored) -> list[NodeId]:
        """The unresponsive nodes that would be assigned new copies of the repository."""
        wanted = self._catalog.wanted(stored.home_id or stored.id)
        return sorted(self._cluster.peers.heartbeats.unanswering.intersection(wanted))

    # ------------------------------------------------------------ advice

    def rejoin_command(self, node: NodeId) -> str:
        """Returns the command that makes a rolled-back voter rejoin with its old copies."""
        others = (
            {*self._cluster.nodes.members} - self._cluster.peers.heartbeats.unanswering - {node}
        )
        return (
            f"gitquorum rejoin --node {node} --from {','.join(sorted(others)) or 'none'} "
            "--accept-loss --yes"
        )

    async def _advised(self, repository: RepoId) -> Stored:
        return await self._with_commands(await self.examine(repository))

    async def _with_commands(self, stored: Stored) -> Stored:
        if stored.has_majority or stored.state == "abandoned" or stored.id == ACCESS_REPOSITORY.key:
            return stored
        if stored.source is None:
            successor = await self.best_successor(stored.id)
            if successor:
                stored = replace(stored, source=successor.source)
        if stored.source is None and stored.rolled_back:
            return replace(stored, commands=(self.rejoin_command(stored.rolled_back),))
        first = await self.prerequisite(stored)
        commands: list[str] = []
        if first:
            first = await self._with_commands(first)
            commands += first.commands
        if stored.state in ("live", "trash"):
            commands += (f"gitquorum node drain {node}" for node in self.undrained(stored))
        return replace(stored, commands=(*commands, recover_command(stored)))


def recover_command(stored: Stored) -> str:
    source = f" --from {stored.source}" if stored.source else ""
    return f"gitquorum repo recover --id {stored.id}{source} --accept-loss"


def _copies(statuses: Mapping[NodeId, Status]) -> tuple[StoredCopy, ...]:
    """Lists the copies, newest first.
    A node that deleted its copy (P7) reports no applied version, and is skipped."""
    found = (
        StoredCopy(
            node, each.committed.version, each.committed.digest, each.applied, each.set_aside
        )
        for node, each in statuses.items()
        if each.applied
    )
    return tuple(sorted(found, key=lambda each: (-each.version, each.node)))
