"""Reads the commits of metadata refs, and caches the most recently used refs.
Most reads and writes thus start no process."""

import asyncio
from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from contextlib import aclosing, suppress
from functools import partial

from node.cluster.replica.parts import Storage
from node.common.concurrency_limiter import ConcurrencyLimiter, owner_in
from node.common.lru_cache import LruCache
from node.common.ports.errors import FetchFailed
from node.common.ports.object_reader import Log
from node.common.tasks import offloaded
from node.protocol.model.ids import ZERO_OID, Oid, RefName, RepoId
from node.protocol.model.register import Register
from node.service.metadata.commits import LOG_FORMAT, MetadataCommit, listed_commits, parse_commits
from node.service.read.contents import RepositoryContents

CACHE_BYTES_MAX = 32 * 1024**2
"""The size of the cache without decoded releases."""
COMMIT_BYTES = 400
"""The memory overhead per commit."""
COMMITS_MAX = 1_000_000
"""More commits than the limits on releases allow."""


class Loader:
    """Methods raise ``NodeError``. The caller checks rights."""

    def __init__(self, storage: Storage, contents: RepositoryContents) -> None:
        self._storage = storage
        self._contents = contents
        self._limiter = ConcurrencyLimiter(
            "reads of statuses and releases",
            at_once=4,
            at_once_each=2,
            waiting=512,
            wait_s=10,
            charged=owner_in,
        )
        self._cache = LruCache[tuple[RepoId, RefName], MetadataCommit](CACHE_BYTES_MAX)

    async def tips(
        self, register: Register, refs: Collection[RefName]
    ) -> Mapping[RefName, MetadataCommit | None]:
        """Returns the tip of each ref, or ``None`` if the ref does not exist."""
        oids = {ref: found.oid for ref in refs if (found := register.refs.get(ref))}
        cached = {ref: tip for ref in oids if (tip := self._cache.get((register.repository, ref)))}
        commits = {tip.oid: tip for tip in cached.values()}
        missing = {ref: oid for ref, oid in oids.items() if oid not in commits}
        if missing:
            commits |= await self._load(
                register, sorted(missing.values()), cached.get(min(missing))
            )
        for ref, oid in oids.items():
            self.remember(register.repository, ref, commits[oid])
        return {ref: commits[oids[ref]] if ref in oids else None for ref in refs}

    async def exceed(self, register: Register, refs: Collection[RefName], size_bytes: int) -> bool:
        """Whether the messages in these refs total more than ``size_bytes``.
        The messages are not kept in memory."""
        tips = [found.oid for ref in refs if (found := register.refs.get(ref))]
        async with self._limiter.turn(register.repository):
            await self._contents.folder(register)
            async with aclosing(self._log(register, tips, ZERO_OID, "%B")) as pieces:
                async for piece in pieces:
                    if (size_bytes := size_bytes - len(piece)) < 0:
                        return True
        return False

    async def commits(
        self, register: Register, oids: Sequence[Oid]
    ) -> Mapping[Oid, tuple[bytes, Sequence[Oid]]]:
        """Returns the message and the parents of each commit. It reads no others, and caches
        nothing."""
        wanted = Log(oids[0], ZERO_OID, len(oids), LOG_FORMAT, more_tips=(*oids[1:],), walks=False)
        async with self._limiter.turn(register.repository):
            await self._contents.folder(register)
            try:
                log = self._storage.store.reader.export(register.name, wanted)
                async with aclosing(log) as pieces:
                    output = b"".join([piece async for piece in pieces])
            except FetchFailed as error:
                self._contents.doubt(register, str(error))
                raise
        return await offloaded(output, partial(listed_commits, output))

    def remember(self, repository: RepoId, ref: RefName, tip: MetadataCommit) -> None:
        self._cache.put((repository, ref), tip, tip.size_bytes + COMMIT_BYTES * tip.count)

    async def _load(
        self, register: Register, tips: Sequence[Oid], known: MetadataCommit | None
    ) -> Mapping[Oid, MetadataCommit]:
        """Reads the commits with one git process, except ``known`` and its ancestors."""

        async def read(known: MetadataCommit | None) -> Mapping[Oid, MetadataCommit]:
            async with aclosing(
                self._log(register, tips, known.oid if known else ZERO_OID, LOG_FORMAT)
            ) as pieces:
                output = b"".join([piece async for piece in pieces])
            return await asyncio.to_thread(parse_commits, output, tips, known)

        async with self._limiter.turn(register.repository):
            await self._contents.folder(register)
            if known:
                with suppress(FetchFailed):  # garbage collection may have removed the known commit
                    return await read(known)
            try:
                return await read(None)
            except FetchFailed as error:
                self._contents.doubt(register, str(error))
                raise

    def _log(
        self, register: Register, tips: Sequence[Oid], known: Oid, form: str
    ) -> AsyncGenerator[bytes]:
        wanted = Log(tips[0], known, COMMITS_MAX, form, more_tips=tuple(tips[1:]))
        return self._storage.store.reader.export(register.name, wanted)
