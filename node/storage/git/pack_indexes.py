"""Coordinates the writers of each repository's multi-pack-index; ``multi_pack_index.py`` has the file itself. Blocking."""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from node.ports.object_checker import INDEX_OVER_PACKS
from node.protocol.change import PackRef
from node.storage.files import fsync
from node.storage.git.locations import Locations
from node.storage.git.multi_pack_index import (
    beside_index,
    drop_index,
    named_in_index,
    rewrite_index,
    write_index,
)
from node.storage.git.placed import holds, pack_base
from node.storage.git.process import Git
from node.storage.git.write_tracker import LOCKS, WriteTracker, stripe


class PackIndexes:
    """The multi-pack-indexes of all repositories."""

    def __init__(self, locations: Locations, writes: WriteTracker) -> None:
        self._locations = locations
        self._writes = writes
        self._indexing = [threading.Lock() for _ in range(LOCKS)]
        self.left_out: dict[str, frozenset[str]] = {}
        """K4: packs that are about to go, and that the index over all packs must not name again."""

    def index_packs(self, git: Git, name: str, *, anew: bool = False) -> str:
        """Lets git write the index over all packs; ``anew``: without reading the old one. Returns why git failed; or empty."""
        folder = self._locations.find(name)
        if folder is None:
            return ""  # deleted meanwhile
        with self._index_of(name, folder):
            return (rewrite_index if anew else write_index)(git, folder, self.left_out.get(name, frozenset()))

    def adopt_index(self, name: str, files: Sequence[Path], packs: Sequence[PackRef]) -> None:
        """K5: moves in a bitmap and, last, its index over these packs. Not if one of them has gone meanwhile."""
        folder = self._locations.need(name)
        target = folder / "objects" / "pack"
        with self._index_of(name, folder), self._writes.lock(name):
            if all(holds(pack_base(folder, pack), pack) for pack in packs):
                moved = {file.replace(target / file.name) for file in files}
                for older in set(beside_index(target)) - moved:
                    older.unlink()

    def leave_out(self, name: str, packs: frozenset[str]) -> None:
        """K4: afterwards no index over all packs names these, durably. One that does is removed; the next ``NEW_PACKS``
        bring a new one. git does not write one now: a start looks for git's locks only in repositories that are unsynced."""
        folder = self._locations.need(name)
        with self._index_of(name, folder):
            self.left_out[name] = packs
            if packs & named_in_index(folder):
                drop_index(folder)
            fsync(folder / INDEX_OVER_PACKS)
            fsync(folder / "objects" / "pack")

    @contextmanager
    def _index_of(self, name: str, folder: Path) -> Iterator[None]:
        """One writer of the index over all packs at a time. Changes are placed meanwhile."""
        with self._indexing[stripe(name)]:
            self._writes.stat_cache.writes(name, INDEX_OVER_PACKS)
            try:
                yield
            finally:
                with self._writes.lock(name):
                    self._writes.stat_cache.wrote(name, folder, [f"{folder}/{INDEX_OVER_PACKS}"])
