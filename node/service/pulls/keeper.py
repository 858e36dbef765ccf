"""Keeps the commits of pull requests reachable, and releases them if they have a leaked secret.

A record has its commits as parents (``store.py``), so garbage collections, backups and recoveries
need no knowledge of pull requests. An ordinary write of a record keeps the branches' tips. This
module makes the writes that no person asks for:

    before a branch is deleted      its open pull requests record their last head
    before a garbage collection     each record takes the commits that it names, and that still
                                    exist. Records from before level 9 have none
    before ``repo sweep --now``     records release their replaced heads, and the commits that
                                    contain those that the admin has named, or copies of them.
                                    The counter remembers those, because an import's source may
                                    still have them
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence, Set
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from itertools import batched
from typing import NamedTuple

from msgspec.structs import replace

from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import Busy, EditRefused
from node.common.ports.object_reader import CommitList
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.features import Feature
from node.protocol.model.candidate_refs import is_candidate
from node.protocol.model.change import RefUpdate
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.outpost_refs import visible
from node.protocol.model.proposal_refs import PULL_REF_PREFIX
from node.protocol.model.register import Register
from node.records.pulls.kept import latest_commits, named_commits
from node.service.access.authorizer import Access
from node.service.metadata.store import MetadataStore
from node.service.pulls.reads import at_tips, head_tip
from node.service.pulls.store import (
    CLOSED_REFS,
    COUNTER_REF,
    OPEN_REFS,
    Prepared,
    PullStore,
    Record,
    StoredPull,
    open_ref,
    tips_of,
)
from node.service.pulls.turns import HeldTurns, RefTurns
from node.service.pulls.writes import BACKOFF, as_cluster
from node.service.read.contents import RepositoryContents
from node.service.read.incomplete import COMMANDS, unfinished_command, why_incomplete
from node.service.read.reads import Consistency, Reads

RECORDS_PER_WRITE = 128
REMOVED_MAX = 1000
"""How many removed commits a repository remembers."""
_HEADS = "refs/heads/"
_INDEXES = (*OPEN_REFS, *CLOSED_REFS)


@dataclass(frozen=True, slots=True)
class Plan:
    """What the pull requests of a repository keep in a garbage collection."""

    marked: int
    """``found`` holds only until the next garbage collection begins."""
    keeps_replaced: bool
    found: Collection[Oid] = ()
    """The commits that exist, although the records that name them do not keep them."""
    released: Collection[Oid] = ()
    barred: Sequence[Oid] = ()
    """The commits that imports must leave out from now on, along with their descendants."""
    outdated: dict[RefName, list[int]] = field(default_factory=dict)
    """The numbers of the records that must be written, by their index."""
    roots: set[Oid] = field(default_factory=set)
    """What the indexes reach after those writes."""
    losers: list[int] = field(default_factory=list)
    """The pull requests whose diff or head is among ``released``."""

    def record(self, register: Register, stored: StoredPull) -> Record:
        if register.marked != self.marked:
            raise Busy("another sweep has just begun: try again")
        pull = at_tips(register, stored.pull)
        wanted = named_commits(pull) if self.keeps_replaced else latest_commits(pull)
        safe = {*stored.kept, *tips_of(register, pull)}
        kept = {oid for oid in wanted if oid in safe or oid in self.found}
        return Record(pull, stored.comment_oids, {oid for oid in kept if oid not in self.released})


class _Merge(NamedTuple):
    """A squash or a rebase lands a copy of the head's changes, with any secret in them."""

    base: Oid
    head: Oid
    landed: Oid

    def copies(self, released: Set[Oid]) -> Set[Oid]:
        """Returns the other of the two commits, if the secret has come with one of them."""
        both = {self.head, self.landed}
        if self.base in released or both.isdisjoint(released):
            return set()
        return both - released


@dataclass(frozen=True, slots=True)
class CommitKeeper:
    """Methods raise ``NodeError``. The caller checks rights."""

    env: Environment
    storage: Storage
    replicas: Replicas
    reads: Reads
    contents: RepositoryContents
    metadata: MetadataStore
    store: PullStore
    turns: RefTurns
    access: Access

    async def before_push(self, name: RepositoryName, updates: Sequence[RefUpdate]) -> None:
        """Records the last head of the open pull requests whose branches these updates delete."""
        refs_deleted = (each.ref for each in updates if each.deletes and not is_candidate(each.ref))
        deleted = {ref.removeprefix(_HEADS) for ref in refs_deleted if ref.startswith(_HEADS)}
        if not deleted:
            return
        refs = (await self.replicas.get(name.key)).register.refs
        if not any(ref in refs for ref in OPEN_REFS):
            return

        register = await self.reads.read(name, Consistency.LINEARIZABLE)
        outdated: dict[RefName, list[int]] = {}
        for each in await self.store.open_on(register, deleted):
            if head_tip(register, each) not in (None, each.head_oid):
                outdated.setdefault(open_ref(each.number), []).append(each.number)

        def record(register: Register, stored: StoredPull) -> Record:
            pull = at_tips(register, stored.pull)
            return Record(pull, stored.comment_oids, self.store.kept(register, stored, pull))

        await self._rewrite(name, outdated, record)

    async def before_collection(self, register: Register) -> bool:
        """Prepares an automatic garbage collection. Returns whether it has written anything."""
        plan = await self.plan(register, now=False)
        await self.carry_out(RepositoryName.parse(register.name), plan)
        return bool(plan.outdated)

    async def plan(self, register: Register, *, now: bool, removed: Sequence[str] = ()) -> Plan:
        """``removed`` are the IDs of commits that no pull request may keep, perhaps abbreviated.
        Raises ``EditRefused`` if one is unknown, or if a ref still reaches it."""
        indexes = [ref for ref in _INDEXES if ref in register.refs]
        # A restore keeps the commits with temporary refs, and must find the records unchanged.
        if why_incomplete(register):
            indexes = []

        named: set[Oid] = set()
        unkept: set[Oid] = set()
        merges: list[_Merge] = []
        for ref in indexes:
            for stored in await self._records(register, ref):
                pull = at_tips(register, stored.pull)
                commits = named_commits(pull)
                named |= commits
                unkept |= commits.difference(stored.kept)
                if pull.landed:
                    merges.append(_Merge(pull.base_oid, pull.head_oid, pull.landed))
        origins, released = await self._released(register, removed, named, merges)
        # A restore can only create the counter, so it must not find one.
        is_restoring = unfinished_command(register) == COMMANDS["restore"]
        can_bar = Feature.IMPORTED_PULLS.allowed_at(self.access.state.level) and not is_restoring
        plan = Plan(
            register.marked,
            keeps_replaced=not now,
            found=await self._found(register, unkept),
            released=released,
            barred=origins if can_bar else (),
        )

        for ref in indexes:
            for stored in await self._records(register, ref):
                record = plan.record(register, stored)
                plan.roots.update(record.kept, stored.comment_oids)
                if record.kept != set(stored.kept):
                    plan.outdated.setdefault(ref, []).append(stored.pull.number)
                if any(oid in plan.released for oid in latest_commits(record.pull)):
                    plan.losers.append(stored.pull.number)
        plan.losers.sort()
        return plan

    async def carry_out(self, name: RepositoryName, plan: Plan) -> None:
        if plan.barred:
            await self._bar(name, plan.barred)
        await self._rewrite(name, plan.outdated, plan.record)

    async def _records(self, register: Register, ref: RefName) -> list[StoredPull]:
        return await self.store.load(register, await self.store.entries(register, [ref]))

    async def _found(self, register: Register, oids: Collection[Oid]) -> set[Oid]:
        """While a garbage collection runs, git still shows commits that are being removed (K3)."""
        if not oids:
            return set()
        await self.contents.folder(register)
        replica = await self.replicas.get(register.repository)
        if register.marked_packs or not await replica.is_collected():
            return set()
        return await self._listed(register, CommitList(oids))

    async def _released(
        self,
        register: Register,
        removed: Sequence[str],
        named: Collection[Oid],
        merges: Sequence[_Merge],
    ) -> tuple[list[Oid], set[Oid]]:
        """Returns the removed commits and their copies, first alone, and then with their
        descendants in ``named``."""
        if not removed:
            return [], set()
        refs = {ref: register.refs[ref] for ref in visible(register.refs)}
        tips = {ref: value.peeled or value.oid for ref, value in refs.items()}
        for each, _ in await self.store.entries(register, OPEN_REFS):
            if each.proposal:
                tips[each.head_ref] = each.head_oid
        candidates = {*named, *tips.values()}

        async def containing(oid: Oid) -> set[Oid]:
            return {oid} | await self._listed(register, CommitList(candidates, oid))

        origins: list[Oid] = []
        released: set[Oid] = set()
        for prefix in removed:
            origin = await self._resolved(register, prefix)
            found = await containing(origin)
            _require_unreached(prefix, found, tips)
            origins.append(origin)
            released |= found

        examined: set[Oid] = set()
        while copies := {oid for merge in merges for oid in merge.copies(released)} - examined:
            examined |= copies
            for copy in await self._listed(register, CommitList(copies)):
                found = await containing(copy)
                # The admin has rewritten the refs with the secret, so a copy in a ref is clean.
                if found.isdisjoint(tips.values()):
                    origins.append(copy)
                    released |= found
        return origins, released

    async def _resolved(self, register: Register, prefix: str) -> Oid:
        found = await self._listed(register, CommitList([prefix]))
        if not found:
            raise EditRefused(
                f"{prefix} names no commit here, or several: check the ID, "
                "and leave it out if an earlier sweep has removed it"
            )
        return found.pop()

    async def _listed(self, register: Register, wanted: CommitList) -> set[Oid]:
        await self.contents.folder(register)
        async with aclosing(self.storage.store.reader.export(register.name, wanted)) as pieces:
            output = b"".join([piece async for piece in pieces])
        return set(map(Oid, output.decode().split()))

    async def _bar(self, name: RepositoryName, commits: Sequence[Oid]) -> None:
        async def prepare(register: Register, now_ms: int) -> Prepared:
            counter = await self.store.counter(register)
            removed = tuple(dict.fromkeys([*counter.removed, *commits]))[-REMOVED_MAX:]
            counter = replace(counter, removed=removed)
            return await self.store.prepare_many(register, now_ms, (), counter)

        with self.turns.writer(name.key) as turns:
            await self._write(name, turns, COUNTER_REF, prepare)

    async def _rewrite(
        self,
        name: RepositoryName,
        outdated: Mapping[RefName, Sequence[int]],
        record: Callable[[Register, StoredPull], Record],
    ) -> None:
        async def prepare(batch: Sequence[int], register: Register, now_ms: int) -> Prepared | None:
            entries = [await self.store.entry(register, number) for number in batch]
            stored = await self.store.load(register, list(filter(None, entries)))
            records = list(map(partial(record, register), stored))
            if not records:  # the repository was replaced
                return None
            return await self.store.prepare_records(register, now_ms, records)

        for ref, numbers in outdated.items():
            for batch in batched(numbers, RECORDS_PER_WRITE, strict=False):
                with self.turns.writer(name.key) as turns:
                    await self._write(name, turns, ref, partial(prepare, batch))

    async def _write(
        self,
        name: RepositoryName,
        turns: HeldTurns,
        ref: RefName,
        prepare: Callable[[Register, int], Awaitable[Prepared | None]],
    ) -> None:
        """The records keep their times of update, and no webhook hears of the write."""
        gives_up_at = self.env.clock.now() + self.env.config.timing.limit_s
        pause_s = 0.0
        while True:
            await turns.take_hidden([ref])
            register = await self.reads.read(name, Consistency.LINEARIZABLE)
            prepared = await prepare(register, self.env.clock.bounds().best_ms)
            if prepared is None:
                return
            outcome = await self.metadata.submit(
                name, as_cluster, register, prepared.built, atomic=True
            )
            if outcome.kind is OutcomeKind.COMMITTED:
                prepared.remember()
                return
            if outcome.kind is not OutcomeKind.REJECTED or self.env.clock.now() > gives_up_at:
                break
            turns.release_hidden()
            pause_s = BACKOFF.after(pause_s)
            await asyncio.sleep(random.uniform(0, pause_s))
        raise Busy(f"the commits of pull requests could not be kept ({outcome.reason}): try again")


def _require_unreached(prefix: str, containing: Set[Oid], tips: Mapping[RefName, Oid]) -> None:
    refs = sorted(ref for ref, tip in tips.items() if tip in containing)
    if refs:
        more = f" and {len(refs) - 1:,} more refs" if len(refs) > 1 else ""
        is_proposal = refs[0].startswith(PULL_REF_PREFIX)
        advice = "close each such proposal" if is_proposal else "rewrite or delete each such ref"
        raise EditRefused(f"{prefix} is still in the history of {refs[0]}{more}: {advice} first")
