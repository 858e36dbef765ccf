"""The garbage collections that admins ask for: what one would delete, how it starts, and what it
has deleted."""

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from node.cluster.housekeeping.garbage_collection import obstacle_to_collection
from node.cluster.housekeeping.gc_roots import oldest_kept, roots_of
from node.cluster.housekeeping.lfs_gc import Borrowed, count_dropped, drop_files, old_files
from node.cluster.housekeeping.pack_replacement import PackReplacement
from node.cluster.peers.peers import Peers
from node.cluster.replica.parts import Environment, Storage
from node.common.concurrency_limiter import ConcurrencyLimiter, owner_in
from node.common.ports.errors import NodeError, ReadUnavailable
from node.common.ports.packing import Reach
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.lfs import LargeFile
from node.protocol.model.metadata_refs import PULLS_PREFIX
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential, Right
from node.service.access.authorizer import Access
from node.service.pulls.keeper import CommitKeeper, Plan
from node.service.read.contents import RepositoryContents
from node.service.read.reads import Consistency, Reads
from node.service.write.writes import Writes

PACK_HEADER_BYTES = 12


@dataclass(frozen=True, slots=True)
class Garbage:
    """What a garbage collection would find if it began now."""

    keeps_from: int
    object_bytes: int
    files: list[LargeFile]
    """The large files that it would drop with their last pointer."""
    orphans: list[LargeFile]
    """These include the borrowed files whose last pointer it would remove."""
    pulls: list[int]
    """The pull requests that would lose their commits."""


class Sweeps:
    """Serves ``repo sweep`` on a voter."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        peers: Peers,
        reads: Reads,
        writes: Writes,
        contents: RepositoryContents,
        replacing: PackReplacement,
        keeper: CommitKeeper,
        access: Access,
        borrowed: Borrowed,
    ) -> None:
        self._env = env
        self._storage = storage
        self._peers = peers
        self._reads = reads
        self._writes = writes
        self._contents = contents
        self._replacing = replacing
        self._keeper = keeper
        self._access = access
        self._borrowed = borrowed
        self._previews = ConcurrencyLimiter(
            "sweep previews", at_once=2, at_once_each=1, waiting=16, wait_s=20, charged=owner_in
        )

    async def start(
        self,
        name: RepositoryName,
        *,
        by: Credential,
        now: bool,
        orphans: bool,
        commits: Sequence[str] = (),
    ) -> Outcome:
        """Marks the repository, after pull requests have released ``commits``.
        If it has no packs, no collection follows, so its orphans are dropped here."""
        await self._access.require(by, Right.ADMIN, name.key)
        register = await self._reads.read(name, Consistency.LINEARIZABLE)
        if not self.obstacle(register):
            plan = await self._keeper.plan(register, now=now, removed=commits)
            await self._keeper.carry_out(name, plan)
        outcome = await self._writes.start_gc(name, by=by, now=now, orphans=orphans)
        if outcome.kind is not OutcomeKind.COMMITTED or not orphans:
            return outcome
        try:
            register = await self._reads.read(name, Consistency.LINEARIZABLE)
            if register.marked and not register.marked_packs:
                journal = self._storage.journal
                await drop_files(journal, self._replacing, self._borrowed, register, ())
        except NodeError as error:
            raise ReadUnavailable(
                f"the sweep has begun, but may not finish ({error}); repeat it"
            ) from error
        return outcome

    def obstacle(self, register: Register) -> str:
        return obstacle_to_collection(self._env.config, self._storage.store, register)

    async def garbage(
        self, register: Register, *, now: bool, commits: Sequence[str] = ()
    ) -> Garbage:
        """Walks the repository's history. The caller checks rights.
        Raises ``Busy`` and ``ReadRefused``."""
        journal = self._storage.journal
        version = register.position.version
        async with self._previews.turn(register.repository):
            await self._contents.folder(register)
            plan = await self._keeper.plan(register, now=now, removed=commits)
            try:
                keeps_from = (
                    version if now else await oldest_kept(self._env, journal, self._peers, register)
                )
                roots = await roots_of(journal, register, keeps_from, version)
                if plan.outdated:
                    roots = (roots - _pull_indexes(register)) | plan.roots
                reach = await self._replacing.repacker.reach(
                    register.name, register.needs(0).packs, roots
                )
            except NodeError as error:
                raise ReadUnavailable(f"this node cannot search the repository: {error}") from error
            unreached = await asyncio.to_thread(_unreached, register, keeps_from, reach)
            borrowed = await self._borrowed(register, unreached & reach.named_files)
            return await asyncio.to_thread(_garbage, register, keeps_from, reach, plan, borrowed)

    async def removed_commits(self, register: Register) -> Sequence[str]:
        """Returns the commits that imports must leave out. The caller checks rights."""
        return (await self._keeper.store.counter(register)).removed

    async def dropped_count(self, register: Register) -> int | None:
        """Returns how many large files the latest collection has dropped, or ``None`` if this node
        lacks that history."""
        try:
            return await count_dropped(self._storage.journal, register)
        except NodeError:
            return None


def _pull_indexes(register: Register) -> set[Oid]:
    return {ref.oid for name, ref in register.refs.items() if name.startswith(PULLS_PREFIX)}


def _unreached(register: Register, keeps_from: int, reach: Reach) -> set[Digest]:
    return old_files(register, keeps_from) - reach.reached_files


def _garbage(
    register: Register, keeps_from: int, reach: Reach, plan: Plan, borrowed: set[Digest]
) -> Garbage:
    def listed(names: Collection[Digest]) -> list[LargeFile]:
        return [register.files[name].file for name in sorted(names)]

    unreached = _unreached(register, keeps_from, reach)
    dropped = (unreached & reach.named_files) - borrowed
    framing_bytes = len(register.packs) * (PACK_HEADER_BYTES + register.object_format.oid_bytes)
    return Garbage(
        keeps_from=keeps_from,
        object_bytes=register.pack_bytes - framing_bytes - reach.size_bytes,
        files=listed(dropped),
        orphans=listed(unreached - dropped),
        pulls=plan.losers,
    )
