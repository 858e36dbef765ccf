"""Writes a repository's metadata refs.

A write is an ordinary change that moves a ref by compare-and-set, so a committed write is as
durable as a push. Queued writes with the same credential share one request and one pack. Those with
different credentials take turns on each ref, so that a request in history has one actor. If another
node moves the ref first, the write is rebuilt, or forwarded (``write/races.py``). Branch protection
and ``pre_receive`` apply only to a tag that the write creates.
"""

import asyncio
import random
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from typing import Any, NamedTuple

from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.transfer.distribute import Distributor
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.common.ports.errors import Busy, EditRefused, QuotaExceeded, ReadUnavailable
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import INLINE_PACK_BYTES_MAX, InlinePack
from node.protocol.model.change import ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, RefName, RepoId, TxnId
from node.protocol.model.metadata_refs import RELEASES_REF, STATUSES_PREFIX
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.protocol.transit import carried
from node.protocol.unset import UNSET
from node.records.access.protection.reporters import limited_contexts
from node.records.access.rules import Credential, Right, Who
from node.service.access.authorizer import Access
from node.service.metadata import chains, retention
from node.service.metadata.commits import LOOP_BYTES_MAX, MetadataCommit, PackBuilder, size_bytes_of
from node.service.metadata.edits import Applied, Attempt, Edit, NewTag
from node.service.metadata.loader import Loader
from node.service.read.contents import RepositoryContents
from node.service.read.reads import Consistency, Reads
from node.service.routing import Elsewhere
from node.service.write.command import Command, CopySearch
from node.service.write.quotas import QuotaService
from node.service.write.races import Races
from node.service.write.request import Staged, WriteRequest, aborted, new_header
from node.service.write.writes import Writes

BATCH_MAX = 64
WAITING_MAX = 512
BATCHES_MAX = 2048
"""How many batches may wait for their turns. Half of them may wait for the same ref."""
PAUSE_S = 0.01
"""The maximum pause before retrying after a conflict with another node."""

_Compaction = Callable[[PackBuilder], MetadataCommit | None]
"""Returns the tip to which a batch is applied."""


@dataclass(slots=True, eq=False)
class _Write:
    edit: Edit[Any]
    alone: bool
    """Whether the write needs a request of its own."""
    applied: Applied[Any] | EditRefused | None = None
    """The result of the latest attempt, which may not be stored yet."""
    result: Outcome | Exception | None = None


@dataclass(slots=True)
class _Queue:
    writes: list[_Write] = field(default_factory=list)
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    def batch(self) -> Sequence[_Write]:
        waiting = [write for write in self.writes if write.result is None][:BATCH_MAX]
        return list(takewhile(lambda write: not write.alone, waiting)) or waiting[:1]


class Built(NamedTuple):
    tips: Mapping[RefName, MetadataCommit]
    updates: tuple[RefUpdate, ...]
    pack: PackRef
    content: InlinePack


class MetadataStore:
    """Serves this node's writes of statuses and releases. Methods raise ``NodeError``."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        distributor: Distributor,
        contents: RepositoryContents,
        reads: Reads,
        writes: Writes,
        access: Access,
        quotas: QuotaService,
    ) -> None:
        self._env = env
        self._storage = storage
        self._distributor = distributor
        self._reads = reads
        self._writes = writes
        self._access = access
        self._quotas = quotas
        self._queues = defaultdict[tuple[RepoId, Credential, bool], _Queue](_Queue)
        """Releases have their own queue, so that statuses never wait for ``pre_receive``."""
        self._ref_turns = ConcurrencyLimiter[tuple[RepoId, RefName]](
            "writes",
            at_once=BATCHES_MAX * BATCH_MAX,
            at_once_each=1,
            waiting=BATCHES_MAX,
            wait_s=env.config.timing.limit_s,
            each="group of statuses or releases",
        )
        self._races = Races()
        self.loader = Loader(storage, contents)

    async def check(self, register: Register, edit: Edit[Any], more_bytes: int) -> None:
        """Raises if the edit would be refused now, or if it exceeds a quota together with
        ``more_bytes``. Writes nothing."""
        write = _Write(edit, alone=True)
        built = await self._build(register, [write], tight=True)
        if built:
            await self._quotas.check(register.repository, size_of(built.pack) + more_bytes)
        elif isinstance(write.result, EditRefused):
            raise write.result

    async def write[Value](
        self,
        name: RepositoryName,
        edit: Edit[Value],
        *,
        by: Credential,
        elsewhere: Elsewhere | None = None,
    ) -> tuple[Outcome, Value]:
        """Applies the edit to this node's newest copy. The outcome is REJECTED only if the edit's
        tag is refused. If other nodes keep moving the ref, raises ``elsewhere`` instead of
        writing."""
        key = name.key, by, edit.ref == RELEASES_REF
        queue = self._queues[key]
        write = _Write(edit, alone=bool(edit.tag))
        clock = self._env.clock
        if len(queue.writes) >= WAITING_MAX:
            raise Busy(
                f"{WAITING_MAX} statuses and releases are already waiting to be written; "
                "try again later"
            )
        queue.writes.append(write)
        began_at = clock.now()
        try:
            while write.result is None:
                async with queue.turn:
                    if write.result is not None:  # another caller's batch has written it
                        break  # type: ignore[unreachable]
                    if clock.now() - began_at > self._env.config.timing.limit_s:
                        waited = (
                            f"waited {self._env.config.timing.limit_s:g} s for other "
                            "statuses and releases"
                        )
                        raise Busy(f"{waited}; nothing was written, try again")
                    batch = queue.batch()
                    async with self._turns_on_refs(name.key, batch, began_at):
                        if elsewhere and self._races.keeps_losing((name.key, edit.ref)):
                            raise elsewhere
                        await self._write_batch(name, by, batch)
        finally:
            queue.writes.remove(write)
            if not queue.writes:
                del self._queues[key]
        if isinstance(write.result, Exception):
            raise write.result
        assert isinstance(write.applied, Applied)
        return write.result, write.applied.value

    @asynccontextmanager
    async def _turns_on_refs(
        self, repository: RepoId, batch: Sequence[_Write], began_at: float
    ) -> AsyncIterator[None]:
        """Takes the turns in a fixed order, which prevents deadlocks.
        A write with a tag takes none, because others would wait for its ``pre_receive``."""
        async with AsyncExitStack() as turns:
            for ref in sorted({write.edit.ref for write in batch if not write.edit.tag}):
                waited_s = self._env.clock.now() - began_at
                turn = self._ref_turns.turn((repository, ref), waited_s=waited_s)
                await turns.enter_async_context(turn)
            yield

    async def _write_batch(
        self, name: RepositoryName, by: Credential, batch: Sequence[_Write]
    ) -> None:
        """Makes one attempt, and sets the result of each write.
        A write that must be rebuilt and retried gets no result."""
        txn = self._env.entropy.txn_id()
        is_retry = any(write.applied for write in batch)
        try:
            await asyncio.sleep(random.uniform(0, PAUSE_S) if is_retry else 0)
            register = await self._reads.read(
                name, Consistency.LINEARIZABLE if is_retry else Consistency.LOCAL
            )
            built = await self._build(register, batch, tight=False)
            if not built:
                return
            try:
                reservation = await self._quotas.reserve(name.key, size_of(built.pack))
            except QuotaExceeded:
                if len(batch) > 1:  # some of the writes may fit, or may be exempt
                    for write in batch:
                        write.alone = True
                    return
                built = await self._build(register, batch, tight=True)
                if not built:
                    return
                is_exempt = isinstance(batch[0].applied, Applied) and batch[0].applied.exempt
                reservation = await self._quotas.reserve(
                    name.key, 0 if is_exempt else size_of(built.pack)
                )
            with reservation:
                outcome: Outcome | None
                tag = batch[0].edit.tag
                if tag and tag.ref not in register.refs:
                    outcome = await self._push(name, register, built, tag)
                else:
                    admit = partial(self._access.require, by, Right.WRITE, name.key)
                    outcome = await self.submit(name, admit, register, built, txn, atomic=False)
                    for ref, _ in outcome.rejections:
                        self._races.on_lost((name.key, ref))
                    outcome = None if outcome.kind is OutcomeKind.REJECTED else outcome
        except Exception as error:
            for write in batch:
                write.result = error
        except BaseException:
            # A cancelled change may still commit, so the other writers must not retry it.
            _settle(batch, Outcome(OutcomeKind.UNKNOWN, txn))
            raise
        else:
            for ref in built.tips.keys() & _settle(batch, outcome) if outcome else ():
                self.loader.remember(name.key, ref, built.tips[ref])

    async def _build(
        self, register: Register, batch: Sequence[_Write], *, tight: bool
    ) -> Built | None:
        """Applies the writes, and sets their ``applied``.
        If all are refused, sets their results and returns ``None``. ``tight`` means that the quota
        is nearly used up, so that no log is compacted."""
        old = await self.loader.tips(register, {write.edit.ref for write in batch})
        compactions = {}
        if not tight:
            for ref, tip in old.items():
                compactions[ref] = await self._compaction(register, ref, tip)

        now = self._env.clock.bounds()
        attempt = Attempt(register, PackBuilder(register.object_format, now.best_ms), now)
        build = partial(_built, attempt, old, compactions, batch)
        size_bytes = sum(map(size_bytes_of, old.values()))
        is_small = size_bytes <= LOOP_BYTES_MAX and not any(compactions.values())
        built = build() if is_small else await asyncio.to_thread(build)
        if not built:
            for write in batch:
                write.result = write.applied if isinstance(write.applied, EditRefused) else None
        return built

    async def _compaction(
        self, register: Register, ref: RefName, tip: MetadataCommit | None
    ) -> _Compaction | None:
        """Prepares the compaction of a log of statuses, if it is due."""
        is_full = size_bytes_of(tip) > retention.LOG_BYTES_MAX
        if not (ref.startswith(STATUSES_PREFIX) and (is_full or chains.has_doubled(tip))):
            return None
        now = None
        logs = [RefName(f"{STATUSES_PREFIX}{number:02x}") for number in range(retention.LOGS)]
        with suppress(ReadUnavailable):
            now = await self._env.clock.confirmed()
        crowded = is_full or (
            size_bytes_of(tip) > retention.share_bytes()
            and await self.loader.exceed(register, logs, retention.REPOSITORY_BYTES_MAX)
        )
        newest = await self._reads.read(
            RepositoryName.parse(register.name), Consistency.LINEARIZABLE
        )
        limited = limited_contexts(self._access.state, register.repository)

        def compact(builder: PackBuilder) -> MetadataCommit | None:
            text = retention.compacted(chains.text_of(tip), newest, now, limited, crowded=crowded)
            is_futile = len(text) > retention.LOG_BYTES_MAX * 7 // 8 and not chains.has_doubled(tip)
            # Every write would otherwise rewrite a full log.
            return tip if is_futile else builder.commit(text)

        return compact

    async def _push(
        self, name: RepositoryName, register: Register, built: Built, tag: NewTag
    ) -> Outcome | None:
        """Writes the metadata with its tag. Returns ``None`` if another write came first. The tag
        is the first update, so that history shows the request as a push."""
        commands = [
            Command(tag.ref, ZERO_OID, tag.oid),
            *(Command(each.ref, each.old, each.new) for each in built.updates),
        ]
        outcome = await tag.push(commands, built.content.pack)
        if outcome.kind is not OutcomeKind.REJECTED:
            return outcome
        refs = (await self._reads.read(name, Consistency.LINEARIZABLE)).refs
        return (
            outcome
            if all(
                refs.get(RefName(it.ref)) == register.refs.get(RefName(it.ref)) for it in commands
            )
            else None
        )

    async def submit(
        self,
        name: RepositoryName,
        admit: Callable[[], Awaitable[Who]],
        register: Register,
        built: Built,
        txn: TxnId | None = None,
        *,
        atomic: bool,
        note: str = "",
        staged: Staged | None = None,
        search: CopySearch | None = None,
    ) -> Outcome:
        """Submits the pack. A concurrent garbage collection is harmless, because the pack depends
        only on the refs' current commits (K3)."""
        updates = built.updates
        pack = built.pack
        content = built.content

        async def part(index: bool, offset: int) -> AsyncIterator[bytes]:
            yield (content.index if index else content.pack)[offset:]

        txn = txn or self._env.entropy.txn_id()
        inline_bytes = 0
        actor = (await admit()).name
        request = Request(
            *new_header(self._env, actor, txn),
            updates,
            packs=(pack,),
            key=search.key if search else None,
            marked=register.marked,
            dropped=register.dropped,
            note=note or UNSET,
        )
        if size_of(pack) <= INLINE_PACK_BYTES_MAX:
            await self._storage.store.stage_inline([(pack, content)])
            inline_bytes = size_of(pack)
        else:
            await self._storage.store.stage_downloaded(pack, part)
        if not carried([content]):
            problem = await self._distributor.on_peers(register, (pack,), lambda line: None)
            if problem:
                return aborted(self._env, txn, problem)
        after = register.deleted_at_version
        write = WriteRequest(
            ChangeKind.UPDATE,
            name,
            request,
            admit,
            atomic=atomic,
            inline_bytes=inline_bytes,
            after=after,
            search=search,
        )
        return await self._writes.submit(staged.added_to(write) if staged else write)


def _built(
    attempt: Attempt,
    old: Mapping[RefName, MetadataCommit | None],
    compactions: Mapping[RefName, _Compaction | None],
    batch: Sequence[_Write],
) -> Built | None:
    builder = attempt.builder
    refs = attempt.register.refs
    new = dict[RefName, MetadataCommit]()
    bases = {**old, **{ref: compact(builder) for ref, compact in compactions.items() if compact}}
    for write in batch:
        try:
            write.applied = applied = write.edit.apply(
                new.get(write.edit.ref) or bases[write.edit.ref], attempt
            )
        except EditRefused as refused:
            write.applied = refused
            continue
        new[write.edit.ref] = applied.tip
    updates = tuple(
        RefUpdate(ref, refs[ref].oid if ref in refs else ZERO_OID, tip.oid)
        for ref, tip in new.items()
    )
    return Built(new, updates, *builder.finish(new.values())) if new else None


def _settle(batch: Sequence[_Write], outcome: Outcome) -> set[RefName]:
    """Gives the outcome to the writes that it decides, and returns the refs that were written. A
    refused write is tried again, because its refusal may rest on another write of the batch."""
    committed = outcome.kind is OutcomeKind.COMMITTED
    # An undecided request may still write any of its refs.
    stale = dict(outcome.rejections) if committed else {}
    decided = [
        write
        for write in batch
        if isinstance(write.applied, Applied) and write.edit.ref not in stale
    ]
    for write in decided:
        write.result = outcome
    return {write.edit.ref for write in decided if committed}
