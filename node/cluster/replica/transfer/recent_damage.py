"""Remembers the large files of which this node may recently have sent damaged bytes (L9).

The list is saved, because a client can resume its download after a restart. The wall clock measures
only the time between the saving and the loading.
"""

import asyncio
from contextlib import suppress

from cachetools import FIFOCache

from node.common.ports.errors import StorageError
from node.common.ports.large_files import FileStore
from node.common.ports.system import Clock
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile

REMEMBERED_S = 86_400.0
FILES_MAX = 10_000


class RecentDamage:
    """A disk that fails leaves only the list in memory."""

    def __init__(self, clock: Clock, store: FileStore) -> None:
        self._clock = clock
        self._store = store
        self._found_at = FIFOCache[Digest, float](FILES_MAX)
        self._is_loaded = False
        self._saving = asyncio.Lock()

    async def add(self, file: LargeFile) -> None:
        await self._load()
        self._found_at[file.sha256] = self._clock.now()
        with suppress(StorageError):
            async with self._saving:
                await self._save()

    async def includes(self, file: LargeFile) -> bool:
        await self._load()
        found_at = self._found_at.get(file.sha256)
        return found_at is not None and self._clock.now() - found_at < REMEMBERED_S

    async def _save(self) -> None:
        offset_s = self._clock.wall_ms() / 1000 - self._clock.now()
        times = {name: round((at + offset_s) * 1000) for name, at in self._found_at.items()}
        await self._store.set_damage_times(times)

    async def _load(self) -> None:
        if self._is_loaded:
            return
        with suppress(StorageError):
            saved = await self._store.damage_times()
            now, now_ms = self._clock.now(), self._clock.wall_ms()
            for name, at_ms in saved.items():
                self._found_at.setdefault(name, now - max(0, now_ms - at_ms) / 1000)
            self._is_loaded = True
