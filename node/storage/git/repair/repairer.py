"""Replaces the damaged files of a repository. All work on files runs in threads."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from functools import partial

from node.common.ports.errors import DiskFailed, StorageError
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.register import Register
from node.storage.git.packs.stage import DiskStage
from node.storage.git.process import Git
from node.storage.git.repair.cleanup import DiskCleanup
from node.storage.git.repositories import Repositories


class DiskRepairer:
    """Implements ``ports.Repairer``."""

    def __init__(
        self, git: Git, repositories: Repositories, stage: DiskStage, cleanup: DiskCleanup
    ) -> None:
        self._git = git
        self._threads = git.threads
        self._repositories = repositories
        self._stage = stage
        self._cleanup = cleanup

    async def repair_refs(self, register: Register) -> None:
        try:
            await self._threads.finish(self._repositories.rewrite, register)
        except DiskFailed as error:
            # Not a disk failure, since no fsync has run yet.
            raise StorageError(f"it cannot be written: {error}") from error
        if register.exists:
            await self._threads.finish(self._repositories.writes.sync, register.name)

    async def repair_index(self, name: str) -> None:
        with suppress(StorageError):  # a missing index only makes the repository slower
            # git fails on a lock file left by a crash.
            await self._cleanup.tidy(name, at_start=False)
            await self._threads.finish(
                partial(self._repositories.indexes.index_packs, self._git, name, anew=True)
            )

    async def drop_graph(self, name: str) -> None:
        await self._threads.finish(self._repositories.indexes.drop_graph, name)

    async def restore_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        await self._threads.finish(
            self._repositories.restore_small, name, packs, self._stage.folder
        )

    async def restage(
        self, pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]
    ) -> None:
        # The pack may be about to expire, and must not be removed during the repair.
        self._stage.keep(pack.sha256)
        # The staged file may be a hard link to the damaged file.
        await self._threads.finish(self._stage.forget, pack)
        await self._stage.download(pack, read)

    async def restore_pack(self, name: str, pack: PackRef) -> None:
        await self._threads.finish(self._repositories.restore_pack, name, pack, self._stage.folder)
