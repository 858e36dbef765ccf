"""Implements ``ports.FileStore`` in memory. Every file counts as old enough to be removed."""

import asyncio
from collections import Counter
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Collection,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import asynccontextmanager, contextmanager
from hashlib import sha256

from node.common.ports.errors import FileRefused
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile

PIECE_BYTES = 1024**2


class MemoryFiles:
    """Stores large files in a dictionary. Each write takes ``write_s`` seconds.
    If ``failure`` is set, writes raise it."""

    def __init__(self) -> None:
        self.whole: dict[str, bytes] = {}
        self.rescued: dict[str, bytes] = {}
        self.write_s = 0.0
        self.failure: Exception | None = None
        self.written_bytes = 0
        self._kept: Counter[str] = Counter()
        self._owner = ""
        self._damage_times: Mapping[Digest, int] = {}

    async def lacking(
        self, files: Collection[LargeFile], *, durably: bool = False
    ) -> Sequence[LargeFile]:
        return [
            file
            for file in files
            if file.sha256 not in self.whole or len(self.whole[file.sha256]) != file.size_bytes
        ]

    @contextmanager
    def kept(self, files: Collection[LargeFile]) -> Iterator[None]:
        names = Counter(file.sha256 for file in files)
        self._kept += names
        try:
            yield
        finally:
            self._kept -= names

    async def begin(self, file: LargeFile) -> _IncomingFile:
        return _IncomingFile(self, file)

    async def put(self, files: Mapping[LargeFile, bytes]) -> None:
        for file, content in files.items():
            arriving = await self.begin(file)
            await arriving.append(content)
            await arriving.finish()

    async def read(
        self, file: LargeFile, offset: int, *, fully: bool = False
    ) -> AsyncGenerator[bytes]:
        content = self.whole[file.sha256]
        if sha256(content).hexdigest() != file.sha256:
            del self.whole[file.sha256]
            raise FileRefused("this node's copy of the file is damaged")
        for at in range(offset, len(content), PIECE_BYTES):
            yield content[at : at + PIECE_BYTES]

    async def remains(self, name: str) -> Sequence[bytes]:
        return [self.whole[name]] if name in self.whole else []

    async def damage_times(self) -> Mapping[Digest, int]:
        return self._damage_times

    async def set_damage_times(self, found_at_ms: Mapping[Digest, int]) -> None:
        self._damage_times = found_at_ms

    async def prefixes(self) -> set[str]:
        return {name[:2] for name in self.whole}

    async def remove_others(
        self,
        prefix: str,
        named: Callable[[], Awaitable[Collection[str]]],
        older_s: float,
        *,
        rescue: bool,
    ) -> tuple[int, int]:
        staying = {*self._kept, *await named(), *self._kept}
        gone = {
            name: self.whole.pop(name)
            for name in list(self.whole)
            if name.startswith(prefix) and name not in staying
        }
        self.rescued |= gone if rescue else {}
        return len(gone), 0

    async def owner(self) -> str:
        return self._owner

    async def own(self, journal: str) -> None:
        self._owner = journal


class _IncomingFile:
    def __init__(self, files: MemoryFiles, file: LargeFile) -> None:
        self._files = files
        self._file = file
        self._content = bytearray()

    @property
    def size_bytes(self) -> int:
        return len(self._content)

    async def append(self, piece: bytes) -> None:
        await asyncio.sleep(self._files.write_s)
        if self._files.failure:
            raise self._files.failure
        self._content += piece
        self._files.written_bytes += len(piece)

    @asynccontextmanager
    async def piece(self, at: int, bytes_max: int) -> AsyncGenerator[bytes]:
        yield bytes(self._content[at : at + min(bytes_max, PIECE_BYTES)])

    async def finish(self) -> None:
        if sha256(self._content).hexdigest() != self._file.sha256:
            raise FileRefused("the content does not match its SHA-256")
        self._files.whole[self._file.sha256] = bytes(self._content)

    def close(self) -> None:
        return None
