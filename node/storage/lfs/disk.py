"""Stores large files on this node's disk.

    DATA_DIR/.lfs/ab/SHA256           complete, verified and synced before it gets this name
    DATA_DIR/.lfs/ab/SHA256.damaged   a damaged copy, kept until a good copy arrives
    DATA_DIR/.lfs/arriving/           being written
    DATA_DIR/.lfs/damage.json         when files were last found damaged (L9)
    DATA_DIR/.lfs/journal             identifies the journal that records which files are needed

Only the journal records which files belong to each repository. The event loop owns the in-memory
state; threads do the I/O.
"""

import os
import re
import secrets
import stat
import time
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
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path

import msgspec

from node.common.lru_cache import LruCache
from node.common.ports.errors import DiskFull
from node.common.ports.stored import Stored
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile
from node.storage.files import fsync, write_private_text
from node.storage.lfs.incoming import DiskIncomingFile
from node.storage.lfs.outgoing import DAMAGED, OutgoingFile
from node.storage.lfs.remains import copies_of
from node.storage.lfs.small_files import SmallFile, write_together
from node.storage.threads import Threads

FOLDER = ".lfs"
THREADS = 16
"""Large files have their own threads, so that no push waits for a large file's I/O."""
SYNCED_MAX = 1024
"""How many recently written files are remembered as durable."""

_NAME = re.compile(rf"[0-9a-f]{{64}}(?:\{DAMAGED})?")


class DiskFiles:
    """Implements ``ports.FileStore``. The folder is created when the first file arrives.
    ``close`` stops the threads."""

    def __init__(self, data_dir: Path, rescued: Path, spare_bytes: Callable[[], int]) -> None:
        self._folder = data_dir / FOLDER
        self._damage_times = self._folder / "damage.json"
        self._rescued = rescued
        self._spare_bytes = spare_bytes
        self._threads = Threads(THREADS)
        self._run = secrets.token_hex(4)
        self._numbers = count()
        self._kept: Counter[str] = Counter()
        self._spared: set[str] | None = None
        """The files that have been used since the current cleanup began.
        The cleanup must not remove them."""
        self._unnamed_at: dict[str, dict[str, float]] = {}
        """When each file was first found unreferenced, by prefix and name."""
        self._dying: Collection[str] = ()
        """The files that are being removed.
        They count as absent even while they are still on disk."""
        self._synced = LruCache[str, bool](SYNCED_MAX)
        """The files that ``put`` has made durable. The vote on them needs no further sync."""

    def _path(self, name: str) -> Path:
        return self._folder / name[:2] / name

    async def lacking(
        self, files: Collection[LargeFile], *, durably: bool = False
    ) -> Sequence[LargeFile]:
        if not files:
            return ()
        unsynced = [file for file in files if not self._synced.get(file.sha256)] if durably else []
        return await self._threads.run(self._lacking, files, self._dying, unsynced)

    def _lacking(
        self, files: Collection[LargeFile], dying: Collection[str], unsynced: Collection[LargeFile]
    ) -> list[LargeFile]:
        lacking = [
            file
            for file in files
            if file.sha256 in dying or _size(self._path(file.sha256)) != file.size_bytes
        ]
        # A process may have died after renaming a file, but before syncing the folder.
        if not lacking:
            folders = {
                folder for file in unsynced for folder in self._path(file.sha256).parents[:3]
            }
            for folder in folders:
                fsync(folder)
        return lacking

    @contextmanager
    def kept(self, files: Collection[LargeFile]) -> Iterator[None]:
        names = Counter(file.sha256 for file in files)
        self._kept += names
        if self._spared is not None:
            self._spared.update(names)
        try:
            yield
        finally:
            self._kept -= names

    async def begin(self, file: LargeFile) -> DiskIncomingFile:
        if file.size_bytes > self._spare_bytes():
            raise DiskFull("disk full")
        self._synced.discard(file.sha256)
        return DiskIncomingFile(
            file, self._new_part(), self._path(file.sha256), self._threads, self._spare_bytes
        )

    async def put(self, files: Mapping[LargeFile, bytes]) -> None:
        if sum(map(len, files.values())) > self._spare_bytes():
            raise DiskFull("disk full")
        small = []
        for file, content in files.items():
            self._synced.discard(file.sha256)
            small.append(SmallFile(file, content, self._new_part(), self._path(file.sha256)))
        await self._threads.finish(write_together, small)
        for file in files:
            self._synced.put(file.sha256, True)

    def _new_part(self) -> Path:
        return self._folder / "arriving" / f"{self._run}-{next(self._numbers)}"

    def read(
        self, file: LargeFile, offset: int, *, fully: bool = False
    ) -> AsyncGenerator[bytes | Stored]:
        path = self._path(file.sha256)
        return OutgoingFile(path, file, offset, self._threads, fully=fully).pieces()

    async def remains(self, name: str) -> Sequence[bytes]:
        return await self._threads.run(lambda: list(copies_of(self._folder, name)))

    async def damage_times(self) -> Mapping[Digest, int]:
        def read() -> dict[Digest, int]:
            with suppress(FileNotFoundError, NotADirectoryError, UnicodeError, msgspec.DecodeError):
                return msgspec.json.decode(self._damage_times.read_bytes(), type=dict[Digest, int])
            return {}

        return await self._threads.run(read)

    async def set_damage_times(self, found_at_ms: Mapping[Digest, int]) -> None:
        def write() -> None:
            self._folder.mkdir(exist_ok=True)
            write_private_text(self._damage_times, msgspec.json.encode(found_at_ms))
            fsync(self._folder)
            fsync(self._folder.parent)

        await self._threads.finish(write)

    # ------------------------------------------------------------ removing

    async def prefixes(self) -> set[str]:
        return await self._threads.run(self._prefixes)

    def _prefixes(self) -> set[str]:
        for name in _names(self._folder / "arriving"):
            if not name.startswith(self._run):
                (self._folder / "arriving" / name).unlink(missing_ok=True)
        return {name for name in _names(self._folder) if re.fullmatch("[0-9a-f]{2}", name)}

    async def remove_others(
        self,
        prefix: str,
        named: Callable[[], Awaitable[Collection[str]]],
        older_s: float,
        *,
        rescue: bool,
    ) -> tuple[int, int]:
        spared = set(self._kept)
        self._spared = spared
        try:
            referenced = await named()
            others = await self._threads.run(self._others, prefix, referenced)

            now = time.monotonic()
            before = self._unnamed_at.get(prefix, {})
            since = {name: before.get(name, now) for name in others - spared}
            self._unnamed_at[prefix] = since

            doomed = {name for name, at in since.items() if now - at >= older_s}
            self._dying = doomed
            if doomed:
                await self._threads.finish(self._remove, doomed, rescue)
        finally:
            self._spared = None
            self._dying = ()
        return len(doomed), len(others) - len(doomed)

    def _others(self, prefix: str, named: Collection[str]) -> set[str]:
        names = {
            name
            for name in _names(self._folder / prefix)
            if _NAME.fullmatch(name) and name.startswith(prefix)
        }
        mended = {
            name for name in names if name.endswith(DAMAGED) and name.removesuffix(DAMAGED) in names
        }
        return mended.union(name for name in names if name.removesuffix(DAMAGED) not in named)

    def _remove(self, names: Collection[str], rescue: bool) -> None:
        for name in names:
            with suppress(FileNotFoundError):
                if rescue:
                    for folder in (self._rescued.parent, self._rescued):
                        folder.mkdir(exist_ok=True)
                    self._path(name).replace(self._rescued / name)
                else:
                    self._path(name).unlink()

    async def owner(self) -> str:
        def read() -> str:
            with suppress(FileNotFoundError, NotADirectoryError):
                return (self._folder / "journal").read_text(errors="replace")
            return ""

        return await self._threads.run(read)

    async def own(self, journal: str) -> None:
        def write() -> None:
            with suppress(FileNotFoundError):  # no file has arrived yet
                # A partial write is safe: the id then does not match.
                (self._folder / "journal").write_text(journal)

        await self._threads.finish(write)

    def close(self) -> None:
        self._threads.close()


def _size(path: Path) -> int:
    try:
        found = path.lstat()
    except FileNotFoundError, NotADirectoryError:
        return -1
    return found.st_size if stat.S_ISREG(found.st_mode) and found.st_mode & stat.S_IRUSR else -1


def _names(folder: Path) -> list[str]:
    try:
        return os.listdir(folder)
    except FileNotFoundError, NotADirectoryError:
        return []
