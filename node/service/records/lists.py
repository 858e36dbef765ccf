"""Writes tags of ``gitquorum/access`` by compare-and-set, and enables the node and repository lists
on a running cluster.

Enabling the lists needs no coordinator, so a crash only causes a delay. The steps are:

1. Any node writes the record ``ENABLED``. Once a member has read it, the member creates no
   repository without a list entry.
2. Each member waits for its earlier creations and deletions, and records that it is ``ready``.
3. When all members are ready, each one adds its journal's repositories to the list and records that
   it is ``done``. A member that started earlier could mistake a repository that is still being
   created for an absent one.
4. When all members are done, any member writes ``COMPLETE``.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress

import msgspec
import structlog

from node.access.packs import packed
from node.access.records import ACCESS_REPOSITORY, SYSTEM
from node.access.state import AccessState
from node.catalog.dropped_parts import dropped_by
from node.catalog.nodes import NODES_KEY, encode_nodes
from node.catalog.repositories import (
    COMPLETE,
    ENABLED,
    TRASH_DAYS,
    Listing,
    Lists,
    cluster_tag,
)
from node.catalog.repository_edits import Tags, listed
from node.membership.upgrade import UpgradeRefused
from node.peers.catalog import Edit
from node.ports.errors import Busy, NodeError, ReadUnavailable, RepositoryAbsent
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.features import Feature
from node.protocol.model.change import ChangeKind, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.protocol.model.refs import Ref
from node.protocol.model.register import Register
from node.replica.parts import ClusterView, Environment, Storage
from node.replica.replicas import Replicas
from node.service.access.authorizer import Access
from node.service.read.reads import Consistency, Reads
from node.service.write.command import Command, PushRequest
from node.service.write.push import Pushes, as_stream
from node.service.write.pusher import RecordPusher
from node.service.write.request import Admit, WriteRequest, always
from node.service.write.unused_key import UnusedKey
from node.service.write.writes import Writes

TRIES = 20
PAGE = 1000
"""How many journal rows are added to the list in one write."""
ENABLE_S = 20.0
"""How long a client waits for the lists to be enabled while a founder is silent.
The work continues after this timeout."""
POLL_S = 0.05
RETRY_S = 0.5
RACING_MAX = 7
"""With more founding nodes than this, the nodes take turns to write, because each competing claim
is sent to all of them."""
LAST_STEP_S = 5.0
"""In a large cluster, the last founding node marks the lists as complete.
The other nodes wait this long before they try."""
FIRST_STEP_S = 10.0
"""In a large cluster, founding nodes try in turn to enable the lists.
Each node waits this much longer than the one before."""

log = structlog.get_logger()


class NotWritten(ReadUnavailable):
    """A write was aborted, its outcome is unknown, or the search for its key is outdated."""

    def __init__(self, outcome: Outcome) -> None:
        unknown = (
            f"outcome unknown, transaction {outcome.txn}: "
            if outcome.kind is OutcomeKind.UNKNOWN
            else ""
        )
        super().__init__(unknown + outcome.reason)
        self.outcome = outcome


class ListWriter:
    """Writes this node's updates to ``gitquorum/access``, and does its part in enabling the
    lists."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        access: Access,
        reads: Reads,
        writes: Writes,
        pushes: Pushes,
    ) -> None:
        self._unlisted = 0
        """The number of running creations and deletions that have no entry in the list of
        repositories."""
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._catalog = cluster.catalog
        self._replicas = replicas
        self._access = access
        self._reads = reads
        self._writes = writes
        self._pushes = pushes
        self._changed = asyncio.Event()

    def on_lists_changed(self) -> None:
        self._changed.set()

    async def write(
        self,
        actor: str,
        admit: Admit,
        tags: Tags,
        old: Mapping[RefName, Ref],
        unused: UnusedKey | None = None,
    ) -> Outcome:
        """Write ``tags`` atomically.
        The outcome is REJECTED if a tag's current value differs from the value in ``old``."""
        refs = self._access.refs
        # Otherwise it is rejected.
        if refs is old or all(refs.get(tag) == old.get(tag) for tag in tags):
            tags = tags | dropped_by(self._access.stored, tags)
        pack, oids = packed([content for content in tags.values() if content is not None])
        commands = [
            Command(
                tag,
                old[tag].oid if tag in old else ZERO_OID,
                ZERO_OID if content is None else oids[content],
            )
            for tag, content in tags.items()
            if content is not None or tag in old
        ]
        key = unused.key if unused else None
        searched_to = unused.searched_to if unused else None
        register = await self._register_with(oids.values())
        if register:  # no pack is needed, so git is not run
            updates = tuple(RefUpdate(RefName(each.ref), each.old, each.new) for each in commands)
            request = Request(
                self._env.entropy.txn_id(),
                actor,
                self._env.config.me,
                self._env.clock.wall_ms(),
                updates,
                key=key,
                marked=register.marked,
            )
            return await self._writes.submit(
                WriteRequest(
                    ChangeKind.UPDATE,
                    ACCESS_REPOSITORY,
                    request,
                    admit,
                    atomic=True,
                    searched_to=searched_to,
                )
            )
        if not old:
            # REJECTED only means that the register already exists.
            await self._writes.create_internal(ACCESS_REPOSITORY, actor, admit)
        return await self._pushes.run(
            PushRequest(
                ACCESS_REPOSITORY,
                commands,
                as_stream(pack),
                atomic=True,
                key=key,
                searched_to=searched_to,
            ),
            RecordPusher(actor, admit),
        )

    async def _register_with(self, oids: Collection[Oid]) -> Register | None:
        """Returns the register if its tags are known to point to all of these blobs.
        They then stay stored for as long as its mark is the latest (K3)."""
        shared = self._access.shared
        if not oids or not all(oid in shared for oid in oids):
            return None
        tags = {oid: shared[oid][0] for oid in oids}
        register = (await self._replicas.get(ACCESS_REPOSITORY.key)).register
        has_all = all(register.refs.get(tag) == Ref(oid) for oid, tag in tags.items())
        return register if has_all else None

    async def change(
        self,
        actor: str,
        edit: Callable[[AccessState], Tags],
        admit: Admit = always,
        unused: UnusedKey | None = None,
    ) -> Outcome | None:
        """Apply ``edit`` to the newest records, write the result, and read it back. Return ``None``
        if nothing changes.

        Raises:
            NotWritten, ReadUnavailable, Busy, and whatever ``edit`` and ``admit`` raise.
        """
        for _ in range(TRIES):
            await self._access.refresh()
            old = self._access.refs
            tags = edit(self._access.stored)
            if all(content is None and tag not in old for tag, content in tags.items()):
                return None
            outcome = await self.write(actor, admit, tags, old, unused)
            if outcome.position is not None:
                try:
                    await self._access.load(outcome.position.version)
                except NodeError as error:
                    raise NotWritten(
                        outcome.with_reason(error.sentence, OutcomeKind.UNKNOWN)
                    ) from error
                return outcome
            if outcome.kind is not OutcomeKind.REJECTED or outcome.code is Reason.SEARCH_OUTDATED:
                raise NotWritten(outcome)
        raise Busy(
            "cannot save the change: other requests keep changing the same records; try again"
        )

    async def update(self, actor: str, edit: Edit) -> None:
        """Writes the cluster records that ``edit`` returns, and retries if any of them has changed
        since ``edit`` read it. Raises ``NodeError`` if the write has failed, or its outcome is
        unknown."""
        await self.change(
            actor,
            lambda access: {cluster_tag(key): blob for key, blob in edit(access.lists).items()},
        )

    # ------------------------------------------------------------ enabling

    @property
    def _wanted(self) -> bool:
        return bool(self._env.config.trash_days or self._env.config.replicas)

    @property
    def wants_trash(self) -> bool:
        """Whether deletions should use the trash.
        If so, they must wait until the list of repositories is enabled."""
        if not self._env.config.trash_days:
            return False
        return self._storage.journal.levels.current.allows(Feature.REPOSITORY_LIST)

    async def prepare(self) -> None:
        """Refresh ``catalog.enabled`` before a creation or deletion. If a new cluster is configured
        to use the repository list, wait until the list is enabled. Placement and the trash then
        work for the first repositories too."""
        if not self._catalog.loaded:
            await self._access.load()
        allowed = self._storage.journal.levels.current.allows(Feature.REPOSITORY_LIST)
        if self._wanted and allowed and not self._cluster.peers.silent:
            await self.enable(SYSTEM)

    @contextmanager
    def unlisted(self) -> Iterator[None]:
        """Track an in-progress creation or deletion that has no list entry, for the duration of the
        context."""
        self._unlisted += 1
        try:
            yield
        finally:
            self._unlisted -= 1

    async def adopt(self, repository: RepoId) -> None:
        """Adds an existing repository to the list of repositories right away.
        Does nothing if the repository does not exist."""
        try:
            name = await self._name_of(repository)
            if name:
                await self._add({repository: Listing(self._catalog.founders.nodes, name)})
        except ReadUnavailable:
            # Once the list is complete, voters do not answer for an unlisted ID.
            await self._catalog.refresh()
            if not self._catalog.complete:
                raise

    async def enable(self, actor: str) -> None:
        """Builds the lists, and waits until they are complete.
        Raises ``NodeError``, or ``UpgradeRefused`` below level 2."""
        if self._catalog.complete:
            return
        await self._begin(actor)
        began_at = self._env.clock.now()
        while not self._catalog.complete:
            late = self._late("ready") or self._late("done")
            limit_s = (
                ENABLE_S
                if self._cluster.peers.silent.intersection(late)
                else self._env.config.timing.limit_s
            )
            if self._env.clock.now() - began_at >= limit_s:
                names = ", ".join(late) or "the cluster"
                raise ReadUnavailable(
                    f"the list of repositories is still being built (waiting for {names}); "
                    "try again"
                )
            await asyncio.sleep(POLL_S)

    async def _begin(self, actor: str) -> None:
        refusal = Feature.REPOSITORY_LIST.refusal(
            "this", self._storage.journal.levels.current.active
        )
        if refusal:
            raise UpgradeRefused(refusal)

        def begin(lists: Lists) -> Mapping[str, bytes]:
            if lists.enabled:
                return {}
            if silent := self._cluster.peers.silent:
                raise ReadUnavailable(
                    "cannot build the list of repositories until you start "
                    f"{', '.join(sorted(silent))}"
                )
            founders = msgspec.json.encode(self._catalog.founders.nodes)
            days = b"%d" % self._env.config.trash_days
            nodes = encode_nodes(self._cluster.nodes.first_list(self._env.config.replicas))
            return {NODES_KEY: nodes, ENABLED: founders, TRASH_DAYS: days}

        await self.update(actor, begin)

    async def run(self) -> None:
        """Runs this member's steps to enable the node and repository lists.
        Returns when the lists are complete."""
        told = ""
        while not self._catalog.complete:
            self._changed.clear()
            try:
                if self._catalog.enabled:
                    await self._contribute()
                elif self._wanted:
                    await self._begin_in_turn()
            except (NodeError, UpgradeRefused) as error:
                if self._catalog.enabled and str(error) != told:
                    told = str(error)
                    log.info("repositories not listed yet", reason=told)
                await asyncio.sleep(RETRY_S)
            else:
                await self._changed.wait()

    async def _begin_in_turn(self) -> None:
        founders = self._catalog.founders.nodes
        earlier = sum(node < self._env.config.me for node in founders)
        if len(founders) > RACING_MAX and earlier:
            with suppress(TimeoutError):
                async with asyncio.timeout(earlier * FIRST_STEP_S):
                    while not self._catalog.enabled:  # noqa: ASYNC110 - once in a cluster's life
                        await asyncio.sleep(POLL_S)
                self._changed.set()  # wake ``run``, which performs this node's remaining steps
                return
        await self._begin(SYSTEM)

    async def _contribute(self) -> None:
        me = self._env.config.me
        if me in self._late("ready"):
            while self._unlisted:  # noqa: ASYNC110 - each has a deadline
                await asyncio.sleep(POLL_S)
            await self._record_step("ready")
        if me in self._late("done") and not self._late("ready"):
            await self._storage.journal.flush()
            after: str | None = ""
            while after is not None:
                after = await self._list_page(after)
            await self._record_step("done")
        if not self._late("done"):
            founders = self._catalog.founders.nodes
            if len(founders) > RACING_MAX and me != founders[-1]:
                await asyncio.sleep(LAST_STEP_S)
            await self.update(SYSTEM, lambda lists: {} if lists.complete else {COMPLETE: b"true"})

    async def _record_step(self, step: str) -> None:
        me = self._env.config.me
        peers = self._cluster.peers
        while len(self._catalog.founders.nodes) > RACING_MAX:
            late_and_alive = (node for node in self._late(step) if node not in peers.silent)
            next_in_turn = next(late_and_alive, me)
            if next_in_turn == me or me not in self._late(step):
                break
            await asyncio.sleep(POLL_S)
        await self.update(SYSTEM, lambda _: {_record(step, me): b"true"})

    def _late(self, step: str) -> list[NodeId]:
        """The founders that have not taken this step yet."""
        return [
            node
            for node in self._catalog.founders.nodes
            if _record(step, node) not in self._catalog.lists.cluster
        ]

    async def _list_page(self, after: str) -> str | None:
        """Add a page of journal rows to the list.
        Return where the next page begins, or ``None`` after the last."""
        journal = self._storage.journal
        founders = self._catalog.founders
        self._storage.fence.check()
        rows, more = await journal.epochs.records(after, PAGE, founders)
        names = {
            register.repository: register.name
            for register in await journal.repositories(after, len(rows))
        }
        listings = {}
        for row in rows:
            if (
                row.repository != ACCESS_REPOSITORY.key
                and self._catalog.get(row.repository) is None
            ):
                name = names.get(row.repository) or await self._name_of(row.repository)
                listings[row.repository] = Listing(
                    founders.nodes, name or row.repository, "live" if name else "erased"
                )
        if listings:
            await self._add(listings)
        self._storage.fence.check()
        return rows[-1].repository if more else None

    async def _add(self, listings: Mapping[RepoId, Listing]) -> None:
        def add(access: AccessState) -> Tags:
            new = (
                listed(access.lists, key, each)
                for key, each in listings.items()
                if key not in access.lists.entries
            )
            return {tag: blob for tags in new for tag, blob in tags.items()}

        await self.change(SYSTEM, add)

    async def _name_of(self, repository: RepoId) -> str:
        """Return the repository's name, or "" if a majority confirms that it does not exist."""
        with suppress(RepositoryAbsent):
            return (
                await self._reads.read(RepositoryName.parse(repository), Consistency.LINEARIZABLE)
            ).name
        return ""


def _record(step: str, node: NodeId) -> str:
    return f"lists/{step}/{node.replace('.', '%2E')}"
