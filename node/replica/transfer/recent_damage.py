"""Remembers the large files of which this node may recently have sent damaged bytes (L9).

The list is saved from level 8 on, because a client can resume its download after a restart.
"""

import asyncio
from contextlib import suppress

from node.common.bounded_dict import BoundedDict
from node.ports.errors import StorageError
from node.ports.journal import Journal
from node.ports.large_files import FileStore
from node.ports.system import Clock
from node.protocol.features import Feature
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile

REMEMBERED_MS = 86_400_000
FILES_MAX = 10_000


class RecentDamage:
    """A disk that fails leaves only the list in memory."""

    def __init__(self, clock: Clock, journal: Journal, store: FileStore) -> None:
        self._clock = clock
        self._journal = journal
        self._store = store
        self._found_at_ms = BoundedDict[Digest, int](FILES_MAX)
        self._is_loaded = False
        self._saving = asyncio.Lock()

    async def add(self, file: LargeFile) -> None:
        await self._load()
        self._found_at_ms[file.sha256] = self._clock.wall_ms()
        if self._journal.levels.current.allows(Feature.FILE_QUERIES):
            with suppress(StorageError):
                async with self._saving:
                    await self._store.set_damage_times(dict(self._found_at_ms))

    async def includes(self, file: LargeFile) -> bool:
        await self._load()
        found_at_ms = self._found_at_ms.get(file.sha256)
        return found_at_ms is not None and self._clock.wall_ms() - found_at_ms < REMEMBERED_MS

    async def _load(self) -> None:
        if self._is_loaded:
            return
        with suppress(StorageError):
            for name, found_at_ms in (await self._store.damage_times()).items():
                self._found_at_ms.setdefault(name, found_at_ms)
            self._is_loaded = True
