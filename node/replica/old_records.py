"""Reads the blobs that the history of ``gitquorum/access`` names, from its packs or else from its
archives (K11)."""

import asyncio
from contextlib import aclosing, suppress

from node.access.archive import Archives, Wanted, blobs_in
from node.access.records import ACCESS_REPOSITORY
from node.common.concurrency_limiter import ANY, ConcurrencyLimiter
from node.ports.errors import FileLost, FileRefused, ReadUnavailable
from node.ports.stored import as_bytes
from node.protocol.model.ids import Oid
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.replica.replicas import Replicas
from node.replica.transfer.file_copies import FileCopies

READS_MAX = 2
"""How many archives are in memory at once, apart from the reserve (``fair_shares.py``)."""
READ_WAIT_S = 600.0


class OldRecords:
    def __init__(self, replicas: Replicas, files: FileCopies) -> None:
        self._replicas = replicas
        self._files = files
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
        for name, oids in archives.holding(collected).items():
            async with self._turns.turn(ANY, client):
                content = await self._content(newest.files[name].file)
                found |= await asyncio.to_thread(blobs_in, content, oids)
        return found

    async def _content(self, file: LargeFile) -> bytes:
        """Returns nothing if every node lacks the file. A read that finds damage removes this
        node's copy, so the second one asks a peer."""
        try:
            with suppress(FileRefused):
                return await self._read(file)
            return await self._read(file)
        except FileLost:
            return b""
        except ReadUnavailable as error:
            raise ReadUnavailable(
                "no reachable node has an archive of old access records; try again, "
                "and tell an admin to run: gitquorum doctor"
            ) from error

    async def _read(self, file: LargeFile) -> bytes:
        async with aclosing(as_bytes(self._files.read(file, 0))) as pieces:
            return b"".join([piece async for piece in pieces])
