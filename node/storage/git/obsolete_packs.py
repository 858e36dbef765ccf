"""``ports.ObsoletePacks``: takes packs out of a repository while git processes read it (K4).

    left out   no index over all packs names it any more. A git that has an older one checks nowhere else
    hidden     its ``.idx`` is renamed. A git that has listed it fails to open it, and takes another pack. Peers still get it
    deleted    its files are gone. A git that has opened the index would open the pack only when it needs it

Between two steps all git processes end that began before the first. The files are the only state.

A change may find a stray "in the repository", and stage nothing. So the choice is made in one step of the event loop. A change
that has looked before holds the pack, and it stays. One that looks later is told that it is absent, and stages it. The pack is
then spared, or placed again under the lock that the removal has given up.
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

from node.ports.errors import PackRefused
from node.ports.object_checker import INDEX_OVER_PACKS
from node.ports.packing import PackFiles
from node.protocol.messages import INLINE_PACK_BYTES_MAX, InlinePack
from node.protocol.register import Register
from node.storage.files import fsync
from node.storage.git.multi_pack_index import drop_index, named_in_index
from node.storage.git.packfile import describe_small, verify_small
from node.storage.git.placed import HIDDEN
from node.storage.git.process import Git
from node.storage.git.repositories import Repositories
from node.storage.git.stage import DiskStage, Leaving

POLL_S = 0.1
"""How often it looks whether git processes have ended."""

_SUFFIXES = (".idx", ".rev", ".bitmap", ".keep", ".promisor", ".mtimes", ".pack", HIDDEN)
"""In the order in which they go. Most are written only by another program's git."""


class DiskObsoletePacks:
    """For all repositories of a node. The caller takes the steps of one repository one after another."""

    def __init__(self, git: Git, repositories: Repositories, stage: DiskStage) -> None:
        self._git = git
        self._threads = git.threads
        self._repositories = repositories
        self._stage = stage
        self._turn = asyncio.Lock()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    @asynccontextmanager
    async def kept(self, name: str) -> AsyncIterator[None]:
        """No pack goes within. ``git fsck`` needs that: it calls a pack damaged that it has listed and cannot open."""
        async with self._locks.setdefault(name, asyncio.Lock()):
            yield

    async def survey(self, name: str) -> PackFiles:
        return await self._threads.run(lambda: _survey(self._repositories.locations.need(name) / "objects" / "pack"))

    async def leave_out(self, name: str, obsolete_packs: AbstractSet[str]) -> None:
        async with self.kept(name):
            await self._threads.finish(self._repositories.indexes.leave_out, name, frozenset(obsolete_packs))

    async def outlast_gits(self, name: str) -> None:
        earlier = self._git.reading(self._repositories.locations.path(name))
        while earlier := earlier & self._git.reading(self._repositories.locations.path(name)):  # noqa: ASYNC110  (threads end them)
            await asyncio.sleep(POLL_S)

    async def remove(
        self, placed: Register, hide: AbstractSet[str], delete: AbstractSet[str], needed: Callable[[], Collection[str] | None]
    ) -> tuple[int, int]:
        name = placed.name
        async with self.kept(name), self._turn:
            try:
                if (staying := needed()) is None:
                    return 0, 0
                held = self._stage.held_names(placed.repository, placed.position.version)
                going = frozenset(hide | delete).difference(staying, held)
                self._stage.leaving = leaving = Leaving(name, going, set())
                return await self._threads.finish(self._remove, leaving, hide)
            finally:
                self._stage.leaving = None
                self._repositories.indexes.left_out.pop(name, None)

    def _remove(self, leaving: Leaving, hide: AbstractSet[str]) -> tuple[int, int]:
        """The lock is taken for each pack, so that no push waits long (K8)."""
        name, count, freed = leaving.repository, 0, 0
        folder = self._repositories.locations.need(name)
        for pack in sorted(leaving.names - named_in_index(folder)):
            base = f"{folder}/objects/pack/{pack}"
            with self._repositories.writes.removing(name) as gone:
                if pack in leaving.spared:
                    continue
                if pack in hide:
                    gone.add(f"{base}.idx")
                    _hide(base)
                elif not os.path.lexists(f"{base}.idx"):  # else a push has brought it back, and it begins again
                    count, freed = count + 1, freed + _delete(base, gone)
        fsync(folder / "objects" / "pack")
        return count, freed

    async def drop_torn(self, name: str, listed: Collection[str]) -> None:
        await self._threads.finish(self._drop_torn, name, listed)

    def _drop_torn(self, name: str, listed: Collection[str]) -> None:
        folder = self._repositories.locations.find(name)
        if folder is None or not (packs := folder / "objects" / "pack").is_dir():
            return
        with self._repositories.writes.removing(name) as gone:
            indexed = named_in_index(folder)
            torn = {pack for pack in _survey(packs).shown | indexed if pack not in listed and _torn(packs, pack)}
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
        if (last := next((pack + suffix for suffix in (HIDDEN, ".pack") if pack + suffix in files), None)) is not None:
            with suppress(FileNotFoundError):
                found = os.lstat(f"{packs}/{last}")
                since = found.st_mtime if last.endswith(HIDDEN) else found.st_ctime
                hidden_s[pack] = abs(now - since)  # a clock may have been set back
    return PackFiles(shown, hidden_s)


def _hide(base: str) -> None:
    with suppress(FileNotFoundError):
        os.unlink(base + HIDDEN)  # between two links to one file, rename(2) does nothing
    with suppress(FileNotFoundError):
        os.rename(f"{base}.idx", base + HIDDEN)
        _touch(base + HIDDEN)  # its age. The change time would move again when a link on the stage is removed


def _touch(path: str) -> None:
    """Only a file's owner may set its time, so another user's file (``git gc`` as root) is replaced by a copy."""
    try:
        os.utime(path)
    except PermissionError:
        os.replace(shutil.copyfile(path, f"{path}.lock"), path)


def _delete(base: str, gone: set[str]) -> int:
    """Returns the bytes."""
    freed = 0
    for path in (base + suffix for suffix in _SUFFIXES):
        with suppress(FileNotFoundError):
            freed += os.lstat(path).st_size
            gone.add(path)
            os.unlink(path)
    return freed


def _torn(packs: Path, name: str) -> bool:
    """A large pack was synced before it got its name. A small one has its own checksums."""
    files = [packs / f"{name}{suffix}" for suffix in (".pack", ".idx")]
    try:
        if sum(file.stat().st_size for file in files) <= INLINE_PACK_BYTES_MAX:
            content = [file.read_bytes() for file in files]
            ref = describe_small(name, *content)
            verify_small(ref, InlinePack(ref.sha256, *content))
    except (FileNotFoundError, ValueError, PackRefused):
        return True
    return False
