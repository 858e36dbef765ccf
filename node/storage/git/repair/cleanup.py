"""Removes or sets aside files and folders that the journal does not reference.
All file I/O runs in threads."""

import time
from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from contextlib import closing
from itertools import islice

from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.storage.git.packs.stage import DiskStage
from node.storage.git.repair import rescue
from node.storage.git.repair.leftovers import may_be_untidy, on_disk, remove_leftovers, staged, tidy
from node.storage.git.repositories import Repositories
from node.storage.threads import Threads

FOLDERS_PAGE = 256


class DiskCleanup:
    """Implements ``ports.Cleanup``."""

    def __init__(self, threads: Threads, repositories: Repositories, stage: DiskStage) -> None:
        self._threads = threads
        self._data_dir = repositories.locations.data_dir
        # File system timestamps are coarser than this clock.
        self._opened_at_ns = time.time_ns() - 10**8
        self._repositories = repositories
        self._stage = stage

    async def remove_leftovers(self, packs_in_use: set[str] | None) -> Mapping[str, int]:
        if packs_in_use is None:
            packs_in_use = await self._threads.run(staged, self._data_dir)
        self._stage.keep_always(packs_in_use)
        return await self._threads.finish(
            remove_leftovers, self._data_dir, self._repositories, packs_in_use
        )

    async def tidy(self, name: str, *, at_start: bool) -> Mapping[str, int]:
        return await self._threads.finish(
            tidy, self._repositories, name, None if at_start else self._opened_at_ns
        )

    async def untidy(self, names: Sequence[str]) -> Sequence[str]:
        path = self._repositories.locations.path
        return await self._threads.run(list, (name for name in names if may_be_untidy(path(name))))

    async def folders(self) -> AsyncGenerator[str]:
        with closing(on_disk(self._data_dir)) as names:
            while page := await self._threads.finish(lambda: list(islice(names, FOLDERS_PAGE))):
                for name in page:
                    yield name

    async def namesakes(self, key: RepoId) -> Sequence[str]:
        return await self._threads.run(self._repositories.locations.namesakes, key)

    async def trash(self, name: str) -> None:
        await self._threads.finish(self._repositories.trash, name)

    async def rescue(self, register: Register, label: str) -> str:
        return await self._threads.finish(rescue.rescue, self._repositories, register, label)

    async def keep_aside(self, name: str) -> str:
        return await self._threads.finish(rescue.keep_aside, self._repositories, name)

    async def keep_copy(self, name: str, pack_names: Collection[str], label: str) -> str:
        return await self._threads.finish(
            rescue.keep_copy, self._repositories, name, pack_names, label
        )
