"""Reads the blobs that the history of ``gitquorum/access`` names, from its packs or else from its
archives (K11)."""

import asyncio
from collections.abc import Iterable
from contextlib import aclosing, suppress
from dataclasses import dataclass, field

from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.file_copies import FileCopies
from node.common.concurrency_limiter import ANY, ConcurrencyLimiter
from node.common.ports.errors import FileLost, FileRefused, ReadUnavailable
from node.common.ports.large_files import FileStore
from node.common.ports.stored import as_bytes
from node.protocol.model.ids import Digest, Oid
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.records.access.archive import Archives, Wanted, blobs_in
from node.records.access.records import ACCESS_REPOSITORY

READS_MAX = 2
"""How many ranges' archives are in memory at once, apart from the reserve (``fair_shares.py``)."""
READ_WAIT_S = 600.0


@dataclass(slots=True)
class Copies:
    """What this node can get of the archives of one range."""

    intact: list[bytes] = field(default_factory=list)
    damaged: list[bytes] = field(default_factory=list)
    failure: ReadUnavailable | None = None
    """Set if a node that did not answer may have another."""


class OldRecords:
    def __init__(self, replicas: Replicas, files: FileCopies, store: FileStore) -> None:
        self._replicas = replicas
        self._files = files
        self._store = store
        self._turns = ConcurrencyLimiter.for_node(
            "reads of old access records", at_once=READS_MAX, wait_s=READ_WAIT_S
        )

    async def blobs(self, register: Register, wanted: Wanted, client: str) -> dict[Oid, bytes]:
        """Reads blobs of ``register`` or of earlier versions, and omits those that are lost.
        Raises ``ReadUnavailable`` if an archive is out of reach, or another ``NodeError``."""
        replica = await self._replicas.get(ACCESS_REPOSITORY.key)
        found = dict(await replica.read_blobs(register, wanted.keys()))
        collected = {oid: version for oid, version in wanted.items() if oid not in found}
        if not collected:
            return found

        newest = replica.register
        archives = await asyncio.to_thread(Archives, newest.refs.resident)
        for names, oids in archives.holding(collected).items():
            async with self._turns.turn(ANY, client):
                copies = await self.copies(newest, names)
                found |= await asyncio.to_thread(blobs_in, copies.intact + copies.damaged, oids)
            if copies.failure and oids - found.keys():
                raise copies.failure
        return found

    async def copies(self, register: Register, names: Iterable[Digest]) -> Copies:
        copies = Copies()
        for name in names:
            listed = register.files.get(name)
            content = None
            try:
                content = await self.content(listed.file) if listed else None
            except ReadUnavailable as error:
                copies.failure = error
            if content is None:
                copies.damaged += await self._store.remains(name)
            else:
                copies.intact.append(content)
        return copies

    async def fetch(self, file: LargeFile) -> bool:
        """Copies an archive from a peer to this node's disk, and returns whether that succeeded."""
        return not await self._files.fetch(file)

    async def content(self, file: LargeFile) -> bytes | None:
        """Returns ``None`` if no node has an intact copy. A read that finds damage sets that copy
        aside, so the second one gets another."""
        try:
            with suppress(FileRefused, ReadUnavailable):
                return await self._read(file)
            return await self._read(file)
        except FileLost:
            return None
        except (FileRefused, ReadUnavailable) as error:
            raise ReadUnavailable(
                "no reachable node has an archive of old access records; try again, "
                "and tell an admin to run: gitquorum doctor"
            ) from error

    async def _read(self, file: LargeFile) -> bytes:
        async with aclosing(as_bytes(self._files.read(file, 0))) as pieces:
            return b"".join([piece async for piece in pieces])
