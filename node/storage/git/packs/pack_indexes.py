"""Coordinates the writers of each repository's multi-pack index and commit-graph.
``multi_pack_index.py`` and ``commit_graph.py`` handle the files themselves. Blocking."""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from node.common.commit_graph import GRAPHS
from node.common.ports.object_checker import INDEX_OVER_PACKS
from node.protocol.model.change import PackRef
from node.storage.files import fsync, remove_entry
from node.storage.git.locations import Locations
from node.storage.git.packs import commit_graph
from node.storage.git.packs.multi_pack_index import (
    beside_index,
    drop_index,
    named_in_index,
    rewrite_index,
    write_index,
)
from node.storage.git.packs.pack_files import holds, pack_base
from node.storage.git.process import Git
from node.storage.git.write_tracker import LOCKS, WriteTracker, stripe


class PackIndexes:
    """The multi-pack indexes and commit-graphs of all repositories."""

    def __init__(self, locations: Locations, writes: WriteTracker) -> None:
        self._locations = locations
        self._writes = writes
        self._indexing = [threading.Lock() for _ in range(LOCKS)]
        self.left_out: dict[str, frozenset[str]] = {}
        """Packs that are about to be removed.
        They must not be added to the multi-pack index again (K4)."""

    def index_packs(self, git: Git, name: str, *, anew: bool = False) -> str:
        """Writes the index with git, ignoring the old index if ``anew`` is true.
        Returns git's error, or an empty string."""
        folder = self._locations.find(name)
        if folder is None:
            return ""  # the repository has been deleted in the meantime
        with self._index_of(name, folder):
            return (rewrite_index if anew else write_index)(
                git, folder, self.left_out.get(name, frozenset())
            )

    def adopt_index(self, name: str, files: Sequence[Path], packs: Sequence[PackRef]) -> None:
        """Moves a bitmap into the repository, followed by its index.
        Does nothing if any of ``packs`` has been removed (K5)."""
        folder = self._locations.need(name)
        target = folder / "objects" / "pack"
        with self._index_of(name, folder), self._writes.lock(name):
            if all(holds(pack_base(folder, pack), pack) for pack in packs):
                moved = {file.replace(target / file.name) for file in files}
                for older in set(beside_index(target)) - moved:
                    older.unlink()

    def adopt_graph(self, name: str, files: Sequence[Path], packs: Sequence[PackRef]) -> None:
        """Moves a commit-graph into the repository, unless any of ``packs`` has been removed."""
        folder = self._locations.need(name)
        with self._writes.lock(name):
            if not all(holds(pack_base(folder, pack), pack) for pack in packs):
                return
            for older in commit_graph.adopt_graph(folder, files):
                remove_entry(older)
        fsync(folder / GRAPHS)

    def drop_graph(self, name: str) -> None:
        folder = self._locations.need(name)
        with self._writes.lock(name):
            existed = commit_graph.drop_graph(folder)
        if existed:
            fsync((folder / GRAPHS).parent)

    def leave_out(self, name: str, packs: frozenset[str]) -> None:
        """Excludes these packs from future indexes, and durably removes the current index if it
        lists any of them (K4).

        The index is rebuilt only after ``NEW_PACKS`` more packs. An immediate rebuild could leave a
        git lock file behind in a crash, and startup does not clean a repository that is fully
        synced."""
        folder = self._locations.need(name)
        with self._index_of(name, folder):
            self.left_out[name] = packs
            if packs & named_in_index(folder):
                drop_index(folder)
            fsync(folder / INDEX_OVER_PACKS)
            fsync(folder / "objects" / "pack")

    @contextmanager
    def _index_of(self, name: str, folder: Path) -> Iterator[None]:
        """Serializes writers of the multi-pack index.
        Does not block other writes to the repository."""
        with self._indexing[stripe(name)]:
            self._writes.stat_cache.writes(name, INDEX_OVER_PACKS)
            try:
                yield
            finally:
                with self._writes.lock(name):
                    self._writes.stat_cache.wrote(name, folder, [f"{folder}/{INDEX_OVER_PACKS}"])
