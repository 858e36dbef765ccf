"""Reads objects for clients and peers. All work on files runs in threads."""

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import IO

from node.common.net.bulk.piece_size import PieceSize
from node.common.ports.object_reader import CommitList, Export, Log, RemoteArchive
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.storage.git.packs.pack_files import HIDDEN, pack_base
from node.storage.git.packs.reachability import reached_among
from node.storage.git.packs.scratch_repository import ScratchRepository, in_scratch
from node.storage.git.packs.stage import DiskStage
from node.storage.git.process import Git
from node.storage.git.read.blobs import blobs_of, read_blobs
from node.storage.git.read.upload_pack import (
    NICE,
    export,
    pack_between,
    safe_protocol,
    upload_pack,
)
from node.storage.git.receive.ancestry import descends
from node.storage.git.repositories import Repositories
from node.storage.threads import Threads

READ_BYTES_MAX = 1024**2


class DiskReader:
    """Implements ``ports.ObjectReader``."""

    def __init__(self, git: Git, repositories: Repositories, stage: DiskStage) -> None:
        self._git = git
        self._threads = git.threads
        self._repositories = repositories
        self._stage = stage

    async def read_small(self, name: str, packs: Sequence[PackRef]) -> tuple[InlinePack, ...]:
        looked_up = (self._stage.small.get(pack.sha256) for pack in packs)
        held = [inline for inline in looked_up if inline is not None]
        in_memory = {inline.sha256 for inline in held}
        others = [pack for pack in packs if pack.sha256 not in in_memory]
        if not others:
            return tuple(held)
        from_disk = await self._threads.run(self._repositories.locations.read_packs, name, others)
        return (*held, *from_disk)

    def blobs_in_memory(self, packs: Sequence[PackRef]) -> Mapping[Oid, bytes]:
        held = self._stage.small.get(packs[-1].sha256) if packs else None
        blobs = blobs_of(held.pack, packs[-1].object_format) if held else None
        return blobs or {}

    async def read_blobs(self, name: str, oids: Collection[Oid]) -> Mapping[Oid, bytes]:
        newest = self._repositories.newest_pack.get(name) or ""
        return await self._threads.run(
            lambda: read_blobs(self._git, self._repositories.locations.need(name), oids, newest)
        )

    async def open_pack(
        self, name: str, pack: PackRef, index: bool, offset: int
    ) -> AsyncIterator[bytes] | None:
        held = self._stage.small.get(pack.sha256)
        if held is not None:
            content = held.index if index else held.pack
            return _memory(content[offset:])

        opening = self._threads.finish(self._open, name, pack, index, offset)
        try:
            file = await opening
        except asyncio.CancelledError:
            if opening.exception() is None:
                unwanted = opening.result()
                if unwanted is not None:
                    unwanted.close()
            raise
        if file is None:
            return None
        self._stage.postpone_removal(pack.sha256)
        return _Reading(file, self._threads)

    def upload_pack(self, name: str, *, protocol: str, request: bytes) -> AsyncGenerator[bytes]:
        find = partial(self._repositories.locations.need, name)
        return upload_pack(self._git, find, safe_protocol(protocol), request)

    def export(
        self, name: str, wanted: Export | RemoteArchive | Log | CommitList
    ) -> AsyncGenerator[bytes]:
        return export(self._git, partial(self._repositories.locations.need, name), wanted)

    def pack_between(
        self, source: str, target: str, tips: Collection[Oid], known: Collection[Oid]
    ) -> AsyncGenerator[bytes]:
        return pack_between(
            self._git, self._repositories.locations.need, source, target, tips, known
        )

    async def contains(self, first: str, second: str, commit: Oid, ancestor: Oid) -> bool:
        one, other = await self._threads.run(
            lambda: [self._repositories.locations.need(name) for name in (first, second)]
        )
        return bool(await descends(self._git, one, str(other / "objects"), ancestor, commit))

    async def reached(
        self, register: Register, names: Collection[str], roots: Collection[Oid]
    ) -> Mapping[str, bool]:
        def walk(scratch: ScratchRepository) -> Mapping[str, bool]:
            repository = self._repositories.locations.need(register.name)
            return reached_among(scratch, repository, names, roots)

        return await in_scratch(self._git, register.object_format, NICE, walk)

    async def size_bytes(self, name: str) -> int:
        return await self._threads.run(self._repositories.locations.size_bytes, name)

    def _open(self, name: str, pack: PackRef, index: bool, offset: int) -> IO[bytes] | None:
        # The name is empty until this node creates the repository.
        folder = self._repositories.locations.find(name) if name else None
        suffix = ".idx" if index else ".pack"
        size = pack.index_size_bytes if index else pack.size_bytes
        paths = [f"{self._stage.base(pack)}{suffix}"]
        if folder is not None:
            base = pack_base(folder, pack)
            paths.append(base + suffix)
            if index:
                paths.append(base + HIDDEN)

        for path in paths:
            try:
                file = Path(path).open("rb", buffering=0)  # noqa: SIM115 - its reader closes it
            except FileNotFoundError:
                continue
            if os.fstat(file.fileno()).st_size == size:
                file.seek(offset)
                return file
            file.close()
        return None


async def _memory(content: bytes) -> AsyncIterator[bytes]:
    yield content


class _Reading:
    """Streams an open file, reading in threads. The file is closed at EOF, or by ``aclose``."""

    def __init__(self, file: IO[bytes], threads: Threads) -> None:
        self._file = file
        self._threads = threads
        self._size = PieceSize()

    def __aiter__(self) -> _Reading:
        return self

    async def __anext__(self) -> bytes:
        chunk = b""
        if not self._file.closed:
            size = min(self._size.next_bytes(), READ_BYTES_MAX)
            chunk = await self._threads.finish(self._file.read, size)
            self._size.given(len(chunk))
        if not chunk:
            self._file.close()
            raise StopAsyncIteration
        return chunk

    async def aclose(self) -> None:
        self._file.close()
