"""Builds the lists of nodes and repositories in ``gitquorum/access``, if the cluster has none (N9).
That is so for a new cluster, and for some clusters of earlier releases.

There is no coordinator, and each step is an ordinary replicated write, so a crash only causes a
delay:

1. A node that lacks the lists asks a majority, because it may merely have missed them.
2. Each founder adds the repositories in its journal, and records that it is done. If its journal
   contradicts an entry, it asks a majority, and corrects the entry.
3. The founder that completes a majority marks the lists as complete, in the same write.

A majority suffices, because at least one node of any majority has accepted each acknowledged
creation. No client is served until step 3, so no repository is created or deleted meanwhile.
The releases that create repositories without listing them cannot talk to this one (U5).
"""

from collections.abc import Callable, Mapping
from functools import partial

import msgspec
import structlog

from node.cluster.peers.choice import Alive, acting_order, by_name
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.backoff import Backoff
from node.common.jobs import Periodic
from node.common.ports.errors import NodeError, RepositoryAbsent
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.names import RepositoryName
from node.records.access.records import ACCESS_REPOSITORY, SYSTEM
from node.records.access.state import AccessState
from node.records.catalog.nodes import NODES_KEY, encode_nodes
from node.records.catalog.repositories import (
    COMPLETE,
    COMPLETE_TAG,
    ENABLED,
    TRASH_DAYS,
    Listing,
    Lists,
    State,
    cluster_tag,
    trash_record,
)
from node.records.catalog.repository_edits import Tags, listed
from node.service.health.list_gate import ListGate
from node.service.read.reads import Consistency, Reads
from node.service.records.writer import RecordWriter

PAGE = 1000
"""How many journal rows are added to the list in one write."""
RETRY = Backoff(0.05, 1.0)
TURN_S = 1.0
"""The founders write in turn, because their writes would conflict. If the lists do not change, a
founder waits this long for each one before it."""

log = structlog.get_logger()


class ListBuilder:
    """Does this node's part in building the lists, and opens the gate once they are complete.
    Implements ``Fenced``."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        reads: Reads,
        writer: RecordWriter,
        gate: ListGate,
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._catalog = cluster.catalog
        self._replicas = replicas
        self._reads = reads
        self._writer = writer
        self._gate = gate
        self._changed_at = env.clock.now()
        self._pause_s = 0.0
        self.job = Periodic(
            "list_building", self._attempt, first_s=0, only_if=lambda: not storage.fence.refusal
        )
        """It never ends, because an operator may accept the loss of the lists."""

    def on_lists_changed(self) -> None:
        if not (self._gate.is_open and self._catalog.complete):
            self._changed_at = self._env.clock.now()
            self.job.wake()

    def enter(self) -> None:
        self.on_lists_changed()

    async def leave(self, reason: str) -> None:
        """Nothing has to stop, because each step checks the fence."""

    async def _attempt(self) -> float | None:
        """Opens or closes the gate."""
        try:
            waits_for = "" if await self._has_lists() else await self._build()
        except NodeError as error:
            waits_for = f"a majority of the nodes: {error}"
        if not waits_for:
            self._gate.open()
        elif waits_for != self._gate.waits_for:
            log.info("repositories not listed yet", reason=f"this node waits for {waits_for}")
            self._gate.close(waits_for)
        self._pause_s = RETRY.after(self._pause_s)
        return self._pause_s if waits_for else None

    async def _has_lists(self) -> bool:
        """Asks the journal too, because the catalog may take long to load."""
        if self._catalog.complete:
            return True
        replica = await self._replicas.get(ACCESS_REPOSITORY.key)
        return COMPLETE_TAG in replica.register.refs

    async def _build(self) -> str:
        """Takes every step that this node can take now. Returns what it then waits for."""
        if self._gate.is_open:
            self._gate.close("a majority of the nodes")
        await self._catalog.refresh()
        if self._catalog.complete:
            return ""

        if self._has_majority(self._late(self._catalog.lists)):
            await self._write(self._completion)
        elif self._is_my_turn():
            await self._list_journal()
            await self._write(partial(self._completion, done=self._env.config.me))
        if await self._has_lists():
            return ""
        late = ", ".join(self._late(self._catalog.lists))
        return f"more founders to list their repositories; these have not: {late}"

    def _late(self, lists: Lists) -> list[NodeId]:
        """Returns the founders that have not listed their repositories."""
        return [node for node in self._catalog.founders.nodes if _done(node) not in lists.cluster]

    def _has_majority(self, late: list[NodeId]) -> bool:
        founders = self._catalog.founders
        return len(founders.nodes) - len(late) >= founders.majority

    def _is_my_turn(self) -> bool:
        me = self._env.config.me
        late = self._late(self._catalog.lists)
        order = acting_order(self._cluster.peers, by_name, late, Alive.ANSWERS_QUERIES)
        return me in order and self._env.clock.now() - self._changed_at >= TURN_S * order.index(me)

    # ------------------------------------------------------------ the writes

    async def _write(self, edit: Callable[[Lists], Tags]) -> None:
        """Makes the edit unless the lists are complete. The first write also begins the lists."""

        def write(access: AccessState) -> Tags:
            if COMPLETE in access.lists.cluster:
                return {}
            if ENABLED in access.lists.cluster:
                return edit(access.lists)
            return self._first_records() | edit(access.lists)

        await self._writer.change(SYSTEM, write)

    def _first_records(self) -> Tags:
        config = self._env.config
        return {
            cluster_tag(ENABLED): msgspec.json.encode(self._catalog.founders.nodes),
            cluster_tag(NODES_KEY): encode_nodes(self._cluster.nodes.first_list(config.replicas)),
            cluster_tag(TRASH_DAYS): trash_record(config.trash_days),
        }

    def _completion(self, lists: Lists, done: NodeId | None = None) -> Tags:
        """Records that ``done`` has listed its repositories, and completes the lists if a majority
        has."""
        late = self._late(lists)
        tags: Tags = {}
        if done in late:
            late.remove(done)
            tags[cluster_tag(_done(done))] = b"true"
        if self._has_majority(late):
            tags[cluster_tag(COMPLETE)] = b"true"
        return tags

    async def _list_journal(self) -> None:
        await self._storage.journal.flush()
        after: str | None = ""
        while after is not None:
            after = await self._list_page(after)

    async def _list_page(self, after: str) -> str | None:
        """Adds a page of journal rows to the list.
        Returns where the next page begins, or ``None`` after the last."""
        journal = self._storage.journal
        founders = self._catalog.founders
        self._storage.fence.check()
        rows, more = await journal.epochs.records(after, PAGE, founders)
        names = {
            register.repository: register.name
            for register in await journal.repositories(after, len(rows))
        }
        held = [row.repository for row in rows if row.repository != ACCESS_REPOSITORY.key]
        missing = {
            each: self._listing(each, names.get(each) or await self._name_of(each))
            for each in held
            if self._catalog.get(each) is None
        }
        if missing:
            await self._write(partial(_added, missing))
        disputed = {
            each: self._listing(each, await self._name_of(each))
            for each in held
            if self._contradicts(each, names.get(each, ""))
        }
        if disputed:
            await self._write(partial(_corrected, disputed))
        self._storage.fence.check()
        return rows[-1].repository if more else None

    def _listing(self, repository: RepoId, name: str) -> Listing:
        state: State = "live" if name else "erased"
        return Listing(self._catalog.founders.nodes, name or repository, state)

    def _contradicts(self, repository: RepoId, name: str) -> bool:
        """Whether a founder has listed the repository from a journal that differs from this one.
        One of the two has then missed a deletion."""
        listing = self._catalog.get(repository)
        if listing is None or listing.name == name:
            return False
        return listing == self._listing(repository, listing.name)

    async def _name_of(self, repository: RepoId) -> str:
        """Returns the repository's name, or "" if a majority confirms that it does not exist."""
        try:
            name = RepositoryName.parse(repository)
            return (await self._reads.read(name, Consistency.LINEARIZABLE)).name
        except RepositoryAbsent:
            return ""


def _added(listings: Mapping[RepoId, Listing], lists: Lists) -> Tags:
    tags: Tags = {}
    for repository, listing in listings.items():
        if repository not in lists.entries:
            tags |= listed(lists, repository, listing)
    return tags


def _corrected(listings: Mapping[RepoId, Listing], lists: Lists) -> Tags:
    tags: Tags = {}
    for repository, listing in listings.items():
        if lists.get(repository) != listing:
            tags |= listed(lists, repository, listing)
    return tags


def _done(node: NodeId) -> str:
    return f"lists/done/{node.replace('.', '%2E')}"
