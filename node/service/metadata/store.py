"""Reads and writes the logs in a repository's metadata refs (``chains.py``).

A write is an ordinary change that moves a ref by compare-and-set, so a committed write is as durable as a push. Queued writes
with the same credential share one request and one pack. If another node moves the ref first, the write is rebuilt.
Branch protection and ``pre_receive`` do not apply. Recently used logs are cached, so most writes start no process.
"""

import asyncio
import random
from collections import OrderedDict, defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial

from node.access.rules import Credential, Right
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.membership.upgrade import UpgradeRefused
from node.ports.errors import Busy, EditRefused, FetchFailed
from node.ports.object_reader import Log
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.levels import too_low
from node.protocol.messages import InlinePack, inline_bytes_max
from node.protocol.model.change import ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, Oid, RefName, RepoId, TxnId
from node.protocol.model.metadata_refs import METADATA_LEVEL
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.replica.parts import Environment, Storage
from node.replica.transfer.distribute import Distributor
from node.service.access.authorizer import Access
from node.service.metadata.chains import DEPTH_MAX, LOG_FORMAT, Chain, LogKind, PackBuilder, parse_chains
from node.service.read.contents import RepositoryContents
from node.service.read.reads import Consistency, Reads
from node.service.write.quotas import QuotaService
from node.service.write.writes import Writes

CACHE_BYTES_MAX, ENTRY_BYTES = 32 * 1024**2, 400
"""The size of the cache, and the memory overhead per entry."""
LOOP_BYTES_MAX = 128 * 1024
"""Logs of up to this size are processed on the event loop."""
BATCH_MAX, WAITING_MAX = 64, 512
PATIENCE_S, PAUSE_S = 20.0, 0.01
"""The total time limit for a write, and the maximum pause before retrying after a conflict with another node."""


@dataclass(frozen=True, slots=True)
class Edit:
    """One line to append to the log in ``ref``."""

    ref: RefName
    kind: LogKind
    line: Callable[[bytes, Register, int], bytes]
    """A callback that builds the new line. It receives the log, the repository and the time in milliseconds. It runs once per
    attempt, and may raise ``EditRefused``."""
    removes: bool = False
    """Whether the line removes data. The log is then compacted at once, and quotas do not apply."""


@dataclass(slots=True, eq=False)
class _Write:
    edit: Edit
    line: bytes = b""
    result: Outcome | Exception | None = None


@dataclass(slots=True)
class _Queue:
    writes: list[_Write] = field(default_factory=list)
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)


class MetadataStore:
    """Serves this node's reads and writes of statuses and releases. Methods raise ``NodeError``."""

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
        self._env, self._storage, self._distributor, self._contents = env, storage, distributor, contents
        self._reads, self._writes, self._access, self._quotas = reads, writes, access, quotas
        self._queues = defaultdict[tuple[RepoId, Credential], _Queue](_Queue)
        self._cache = OrderedDict[Oid | None, Chain]()
        self._cache_bytes = 0
        self._limiter = ConcurrencyLimiter("reads of statuses and releases", at_once=4, at_once_each=2, waiting=512, wait_s=10)

    def now_ms(self) -> int:
        return self._env.clock.wall_ms()

    def check_level(self) -> None:
        if (active := self._storage.journal.levels.current.active) < METADATA_LEVEL:
            raise UpgradeRefused(too_low("storing statuses and releases", METADATA_LEVEL, active))

    async def read(self, register: Register, refs: Collection[RefName]) -> Mapping[RefName, bytes]:
        """Returns the log in each ref. The caller checks rights."""
        return {ref: chain.text for ref, chain in (await self._chains(register, refs)).items()}

    async def write(self, name: RepositoryName, edit: Edit, *, by: Credential) -> tuple[Outcome, bytes]:
        """Applies the edit to this node's newest copy of the log. Returns the outcome (never REJECTED) and the new line."""
        self.check_level()
        queue, write, clock = self._queues[name.key, by], _Write(edit), self._env.clock
        if len(queue.writes) >= WAITING_MAX:
            raise Busy("too many statuses and releases are waiting to be written; try again later")
        queue.writes.append(write)
        give_up_at = clock.now() + PATIENCE_S
        try:
            while write.result is None:
                async with queue.turn:
                    if write.result is None and clock.now() > give_up_at:
                        raise Busy("too many statuses and releases are being written at once; nothing was written, try again")
                    if write.result is None:
                        await self._write_batch(name, by, [each for each in queue.writes if each.result is None][:BATCH_MAX])
        finally:
            queue.writes.remove(write)
            if not queue.writes:
                del self._queues[name.key, by]
        if isinstance(write.result, Exception):
            raise write.result
        return write.result, write.line

    async def _write_batch(self, name: RepositoryName, by: Credential, batch: Sequence[_Write]) -> None:
        """Submits the batch, and sets the result of each write. A write that must be rebuilt and retried gets no result."""
        txn, is_retry = self._env.entropy.txn_id(), any(write.line for write in batch)
        try:
            await asyncio.sleep(random.uniform(0, PAUSE_S) if is_retry else 0)
            register = await self._reads.read(name, Consistency.LINEARIZABLE if is_retry else Consistency.LOCAL)
            old = await self._chains(register, {write.edit.ref for write in batch})
            build = partial(_build, register, old, batch, self.now_ms())
            is_small = all(len(chain.text) <= LOOP_BYTES_MAX for chain in old.values())
            new, builder = build() if is_small else await asyncio.to_thread(build)
            if not new:
                return
            pack, content = builder.finish()
            updates = tuple(RefUpdate(ref, old[ref].tip or ZERO_OID, chain.tip or ZERO_OID) for ref, chain in new.items())
            with await self._quotas.reserve(name.key, 0 if all(each.edit.removes for each in batch) else size_of(pack)):
                outcome = await self._submit(name, by, register, txn, updates, pack, content)
        except BaseException as error:  # a cancelled change may still commit, so the other writers must not retry it
            for write in batch:
                write.result = write.result or (error if isinstance(error, Exception) else Outcome(OutcomeKind.UNKNOWN, txn))
            raise
        if outcome.kind is OutcomeKind.REJECTED:
            return
        committed = outcome.kind is OutcomeKind.COMMITTED
        stale = dict(outcome.rejections) if committed else {}  # an undecided request may still write any of its refs
        for write in batch:
            write.result = write.result or (None if write.edit.ref in stale else outcome)
        for ref in new.keys() - stale if committed else ():
            self._forget(old[ref].tip)
            self._remember(new[ref])

    async def _submit(
        self,
        name: RepositoryName,
        by: Credential,
        register: Register,
        txn: TxnId,
        updates: tuple[RefUpdate, ...],
        pack: PackRef,
        content: InlinePack,
    ) -> Outcome:
        """Submits the pack. A concurrent sweep is harmless, because the pack depends only on the refs' current commits (K3)."""

        async def part(index: bool, offset: int) -> AsyncIterator[bytes]:
            yield (content.index if index else content.pack)[offset:]

        admit, inline_bytes = partial(self._access.require, by, Right.WRITE, name.key), 0
        actor, me, marked, dropped = (await admit()).name, self._env.config.me, register.marked, register.dropped
        request = Request(txn, actor, me, self.now_ms(), updates, packs=(pack,), marked=marked, dropped=dropped)
        if size_of(pack) <= inline_bytes_max(self._storage.journal.levels.current.active):
            await self._storage.store.stage_inline([(pack, content)])
            inline_bytes = size_of(pack)
        else:
            await self._storage.store.stage_downloaded(pack, part)
            if problem := await self._distributor.on_peers(register, (pack,), lambda line: None):
                return Outcome(OutcomeKind.ABORTED, txn, self._env.config.write_quorum, reason=problem, sent=False)
        after = register.deleted_at_version
        return await self._writes.submit(ChangeKind.UPDATE, name, request, admit, inline_bytes=inline_bytes, after=after)

    async def _chains(self, register: Register, refs: Collection[RefName]) -> Mapping[RefName, Chain]:
        tips = {ref: found.oid for ref in refs if (found := register.refs.get(ref))}
        chains = {tip: self._cache[tip] for tip in tips.values() if tip in self._cache}
        if missing := sorted(set(tips.values()) - chains.keys()):
            chains |= await self._load(register, missing)
        for chain in chains.values():
            self._remember(chain)
        return {ref: chains[tips[ref]] if ref in tips else Chain() for ref in refs}

    async def _load(self, register: Register, tips: Sequence[Oid]) -> Mapping[Oid, Chain]:
        """Reads the chains with one git process."""
        wanted = Log(tips[0], ZERO_OID, DEPTH_MAX * len(tips), LOG_FORMAT, more_tips=tuple(tips[1:]))
        async with self._limiter.turn(register.repository):
            await self._contents.folder(register)
            try:
                async with aclosing(self._storage.store.reader.export(register.name, wanted)) as pieces:
                    output = b"".join([piece async for piece in pieces])
            except FetchFailed as error:
                self._contents.doubt(register, str(error))
                raise
            return await asyncio.to_thread(parse_chains, output, tips)

    def _remember(self, chain: Chain) -> None:
        self._forget(chain.tip)
        self._cache[chain.tip] = chain
        self._cache_bytes += len(chain.text) + ENTRY_BYTES
        while self._cache_bytes > CACHE_BYTES_MAX:
            self._forget(next(iter(self._cache)))

    def _forget(self, tip: Oid | None) -> None:
        if chain := self._cache.pop(tip, None):
            self._cache_bytes -= len(chain.text) + ENTRY_BYTES


def _build(
    register: Register, old: Mapping[RefName, Chain], batch: Sequence[_Write], now_ms: int
) -> tuple[Mapping[RefName, Chain], PackBuilder]:
    """Builds each write's log line, or stores the error if the write is refused. Returns the new chains and a pack builder."""
    builder, new = PackBuilder(register.object_format, now_ms), {}
    for ref, chain in old.items():
        writes, lines = [write for write in batch if write.edit.ref == ref], b""
        for write in writes:
            try:
                write.line = write.edit.line(chain.text + lines, register, now_ms)
                lines += write.line
            except EditRefused as refused:
                write.result = refused
        if lines:
            new[ref] = builder.extend(chain, lines, writes[0].edit.kind, compact=any(write.edit.removes for write in writes))
    return new, builder
