"""Stores an asset as a large file. Git LFS needs the file's hash before its content, so the upload is spooled first."""

import os
from collections.abc import AsyncIterator
from contextlib import closing
from hashlib import sha256

from node.access.rules import Credential
from node.common.concurrency_limiter import ConcurrencyLimiter
from node.ports.errors import DiskFull
from node.ports.objects import Spool, Stored
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.ids import Digest, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.replica.parts import Environment, Storage
from node.service.lfs.files import LargeFileService

PIECE_BYTES = 256 * 1024


class AssetUploads:
    def __init__(self, env: Environment, storage: Storage, files: LargeFileService) -> None:
        self._config, self._store, self._files = env.config, storage.store, files
        self._limiter = ConcurrencyLimiter("asset uploads", at_once=16, at_once_each=8, waiting=128, wait_s=20, each="account")

    async def upload(
        self, register: Register, size_bytes: int, pieces: AsyncIterator[bytes], *, by: Credential, account: str
    ) -> tuple[Outcome, LargeFile]:
        """``pieces`` must yield ``size_bytes`` bytes. Raises like ``LargeFileService.upload``."""
        checksum = sha256()
        async with self._limiter.turn(RepoId(account)):
            unnamed = LargeFile(Digest(checksum.hexdigest()), size_bytes)
            if refusal := (await self._files.offer(register, [unnamed])).get(unnamed):
                raise refusal
            with closing(self._store.spool()) as spool:
                async for piece in pieces:
                    if self._store.free_bytes() < self._config.free_bytes_min:
                        raise DiskFull("disk full: this node has no room for the file; tell an admin")
                    checksum.update(piece)
                    await spool.append(piece)
                file = LargeFile(Digest(checksum.hexdigest()), size_bytes)
                return await self._files.upload(register, file, _spooled(spool, size_bytes), by=by), file


async def _spooled(spool: Spool, size_bytes: int) -> AsyncIterator[bytes]:
    for at in range(0, size_bytes, PIECE_BYTES):
        piece = await spool.read(at, min(PIECE_BYTES, size_bytes - at))
        yield os.pread(piece.file.fileno(), piece.size, piece.at) if isinstance(piece, Stored) else piece
