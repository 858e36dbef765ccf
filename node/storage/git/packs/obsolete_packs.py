"""Removes packs from a repository while git processes are reading it, in three steps (K4).

    left out   the multi-pack index drops the pack. Otherwise git would look for the pack's objects
               only in that pack
    hidden     the ``.idx`` is renamed, so git uses another pack instead. Peers can still fetch the
               hidden pack
    deleted    the files are removed. This step must wait, because git opens an index first and its
               pack only on demand

Each step waits for all git processes that started before the previous step. The files are the only
state.

A change does not stage a pack that the repository already has, even an obsolete pack. To avoid a
race, packs are chosen for removal atomically, on the event loop. If a change looked for a pack
earlier, the pack is pinned and kept. If a change looks later, it sees the pack as absent and stages
it. The removal then skips the pack, or the change rewrites the pack afterwards.
"""

import asyncio
import os
import shutil
import time
from collections.abc import AsyncIterator, Callable, Collection
from collections.abc import Set as AbstractSet
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from weakref import WeakValueDictionary

from node.common.ports.errors import PackRefused
from node.common.ports.object_checker import INDEX_OVER_PACKS
from node.common.ports.packing import PackFiles
from node.protocol.messages import INLINE_PACK_BYTES_MAX, InlinePack
from node.protocol.model.register import Register
from node.storage.files import fsync
from node.storage.git.packs.multi_pack_index import drop_index, named_in_index
from node.storage.git.packs.pack_files import HIDDEN
from node.storage.git.packs.packfile import describe_small, verify_small
from node.storage.git.packs.stage import DiskStage, Leaving
from node.storage.git.process import Git
from node.storage.git.repositories import Repositories

POLL_S = 0.1
"""How often to check whether git processes have ended."""

_SUFFIXES = (".idx", ".rev", ".bitmap", ".keep", ".promisor", ".mtimes", ".pack", HIDDEN)
"""The suffixes of a pack's files, in order of deletion.
Most of these files exist only if another program has run git here."""


class DiskObsoletePacks:
    """Implements ``ports.ObsoletePacks`` for all repositories.
    The caller runs one repository's steps in sequence."""

    def __init__(self, git: Git, repositories: Repositories, stage: DiskStage) -> None:
        self._git = git
        self._threads = git.threads
        self._repositories = repositories
        self._stage = stage
        self._turn = asyncio.Lock()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @asynccontextmanager
    async def kept(self, name: str) -> AsyncIterator[None]:
        """Blocks the removal of packs, because ``git fsck`` reports damage if a pack disappears
        while it runs."""
        async with self._locks.setdefault(name, asyncio.Lock()):
            yield

    async def survey(self, name: str) -> PackFiles:
        return await self._threads.run(
            lambda: _survey(self._repositories.locations.need(name) / "objects" / "pack")
        )

    async def leave_out(self, name: str, obsolete_packs: AbstractSet[str]) -> None:
        async with self.kept(name):
            await self._threads.finish(
                self._repositories.indexes.leave_out, name, frozenset(obsolete_packs)
            )

    async def wait_for_readers(self, name: str) -> None:
        locations = self._repositories.locations
        earlier = self._git.reading(locations.path(name))
        while True:
            earlier = earlier & self._git.reading(locations.path(name))
            if not earlier:
                return
            # Threads end these processes, so there is no event to wait for.
            await asyncio.sleep(POLL_S)

    async def remove(
        self,
        on_disk: Register,
        hide: AbstractSet[str],
        delete: AbstractSet[str],
        needed: Callable[[], Collection[str] | None],
    ) -> tuple[int, int]:
        name = on_disk.name
        async with self.kept(name), self._turn:
            try:
                staying = needed()
                if staying is None:
                    return 0, 0
                held = self._stage.held_names(on_disk.repository, on_disk.position.version)
                going = frozenset(hide | delete).difference(staying, held)
                leaving = Leaving(name, going, set())
                self._stage.leaving = leaving
                return await self._threads.finish(self._remove, leaving, hide)
            finally:
                self._stage.leaving = None
                self._repositories.indexes.left_out.pop(name, None)

    def _remove(self, leaving: Leaving, hide: AbstractSet[str]) -> tuple[int, int]:
        """Takes the lock separately for each pack, so that no push waits long (K8)."""
        name = leaving.repository
        count = 0
        freed = 0
        folder = self._repositories.locations.need(name)
        for pack in sorted(leaving.names - named_in_index(folder)):
            base = f"{folder}/objects/pack/{pack}"
            with self._repositories.writes.removing(name) as gone:
                if pack in leaving.spared:
                    continue
                if pack in hide:
                    gone.add(f"{base}.idx")
                    _hide(base)
                elif not os.path.lexists(f"{base}.idx"):
                    # No push has restored the pack's index in the meantime.
                    count += 1
                    freed += _delete(base, gone)
        fsync(folder / "objects" / "pack")
        return count, freed

    async def drop_torn(self, name: str, pack_names: Collection[str]) -> None:
        await self._threads.finish(self._drop_torn, name, pack_names)

    def _drop_torn(self, name: str, pack_names: Collection[str]) -> None:
        folder = self._repositories.locations.find(name)
        if folder is None:
            return
        packs = folder / "objects" / "pack"
        if not packs.is_dir():
            return

        with self._repositories.writes.removing(name) as gone:
            indexed = named_in_index(folder)
            torn = {
                pack
                for pack in _survey(packs).shown | indexed
                if pack not in pack_names and _torn(packs, pack)
            }
            if torn & indexed:
                gone.add(f"{folder}/{INDEX_OVER_PACKS}")
                drop_index(folder)
                fsync(packs)
            for pack in torn:
                _delete(f"{packs}/{pack}", gone)


def _survey(packs: Path) -> PackFiles:
    files = {file for file in os.listdir(packs) if file.startswith("pack-")}
    shown = frozenset(file.removesuffix(".idx") for file in files if file.endswith(".idx"))
    hidden_s: dict[str, float] = {}
    now = time.time()
    for pack in {file.partition(".")[0] for file in files} - shown:
        last = pack + HIDDEN
        if last not in files:
            last = f"{pack}.pack"
        if last in files:
            with suppress(FileNotFoundError):
                found = os.lstat(f"{packs}/{last}")
                since = found.st_mtime if last.endswith(HIDDEN) else found.st_ctime
                hidden_s[pack] = abs(now - since)  # a clock may have been set back
    return PackFiles(shown, hidden_s)


def _hide(base: str) -> None:
    with suppress(FileNotFoundError):
        os.unlink(base + HIDDEN)  # rename(2) does nothing if both names are links to the same file
    with suppress(FileNotFoundError):
        os.rename(f"{base}.idx", base + HIDDEN)
        # The mtime records when the pack was hidden; the ctime also changes when a link is removed.
        _touch(base + HIDDEN)


def _touch(path: str) -> None:
    """Updates the file's mtime.
    If another user owns the file (e.g. after ``sudo git gc``), replaces it with a fresh copy."""
    try:
        os.utime(path)
    except PermissionError:
        copy = shutil.copyfile(path, f"{path}.lock")
        os.replace(copy, path)


def _delete(base: str, gone: set[str]) -> int:
    """Deletes the pack's files and returns the bytes freed."""
    freed = 0
    for suffix in _SUFFIXES:
        path = base + suffix
        with suppress(FileNotFoundError):
            freed += os.lstat(path).st_size
            gone.add(path)
            os.unlink(path)
    return freed


def _torn(packs: Path, name: str) -> bool:
    """Whether the pack is incomplete.
    Only small packs are verified, since large packs are synced before they are renamed."""
    files = [packs / f"{name}{suffix}" for suffix in (".pack", ".idx")]
    try:
        if sum(file.stat().st_size for file in files) <= INLINE_PACK_BYTES_MAX:
            content = [file.read_bytes() for file in files]
            ref = describe_small(name, *content)
            verify_small(ref, InlinePack(ref.sha256, *content))
    except FileNotFoundError, ValueError, PackRefused:
        return True
    return False
