"""Brings the list of one repository's files to a commit.

The index keeps each folder's tree, so only the folders that differ are read, and the previous
commit need not exist any more. Like ``git grep``, it ignores symbolic links and submodules.
"""

import re
import sqlite3
from collections.abc import Callable, Sequence

from node.service.workers.index.objects import BATCH, NotIndexed, Objects

TREES_BYTES_MAX = 64 * 1024**2
"""The limit for the trees that are read at once."""
PATHS_BYTES_MAX = 256 * 1024**2
FREE_BYTES = 4 * 1024**2
GROWTH_MAX = 50
"""A few trees that name each other repeatedly can describe billions of paths. So beyond
``FREE_BYTES``, the paths may take only this multiple of the size of the distinct trees."""
ROW_BYTES = 32

_FOLDER = b"40000"
_FILE = b"100"
_BELOW = "repository = ? AND path >= ? AND path < ?"

type Entries = set[tuple[bytes, bytes, bytes]]
"""The mode, name and object ID of each entry of a tree."""
type Numbering = Callable[[Sequence[bytes]], list[int]]
"""Returns the numbers that the index has for these blobs."""


class FileList:
    """Must be used within a transaction."""

    def __init__(self, db: sqlite3.Connection, repository: int) -> None:
        self.released = set[int]()
        """The blobs that have lost a file."""
        self._db = db
        self._repository = repository
        self._seen = set[str]()
        self._tree_bytes = 0
        self._path_bytes = 0

    def clear(self) -> None:
        self._release(self._db.execute(_deleting("repository = ?"), (self._repository,)))
        self._db.execute("DELETE FROM folder WHERE repository = ?", (self._repository,))

    def move_to(self, commit: str, objects: Objects, number: Numbering) -> None:
        """Raises ``NotIndexed``."""
        entry = re.compile(rb"([0-7]+) ([^\0]+)\0(.{%d})" % (len(commit) // 2), re.DOTALL)
        waiting = [(b"", f"{commit}^{{tree}}")]
        while waiting:
            batch = waiting[-BATCH:]
            del waiting[-BATCH:]
            trees = objects.contents([name for _, name in batch], TREES_BYTES_MAX)
            files = list[tuple[bytes, bytes]]()
            for (folder, name), tree in zip(batch, trees, strict=True):
                old: Entries = set(entry.findall(self._swap(folder, tree)))
                new: Entries = set(entry.findall(tree))
                self._charge(name, tree, len(tree) + len(new) * (len(folder) + ROW_BYTES))
                self._remove(folder, old - new, new)
                for mode, child, oid in sorted(new - old):
                    if _is_folder(mode):
                        waiting.append((folder + child + b"/", oid.hex()))
                    elif mode.startswith(_FILE):
                        files.append((folder + child, oid))
            self._add(files, number)

    def _swap(self, folder: bytes, tree: bytes) -> bytes:
        """Stores a folder's tree, and returns the previous one."""
        key = self._repository, folder
        select = "SELECT tree FROM folder WHERE repository = ? AND path = ?"
        row = self._db.execute(select, key).fetchone()
        self._db.execute("INSERT OR REPLACE INTO folder VALUES (?, ?, ?)", (*key, tree))
        return row[0] if row else b""

    def _charge(self, name: str, tree: bytes, path_bytes: int) -> None:
        if name not in self._seen:
            self._seen.add(name)
            self._tree_bytes += len(tree)
        self._path_bytes += path_bytes
        limit = min(PATHS_BYTES_MAX, FREE_BYTES + GROWTH_MAX * self._tree_bytes)
        if self._path_bytes > limit:
            raise NotIndexed(f"the paths of its files take more than {limit >> 20} MiB")

    def _remove(self, folder: bytes, gone: Entries, new: Entries) -> None:
        """A folder that has only changed keeps its files."""
        folders = {name for mode, name, _ in new if _is_folder(mode)} if gone else set()
        for mode, name, _ in gone:
            path = folder + name
            if not _is_folder(mode):
                one = _deleting("repository = ? AND path = ?")
                self._release(self._db.execute(one, (self._repository, path)))
            elif name not in folders:
                below = self._repository, path + b"/", path + b"0"  # "0" follows "/"
                self._release(self._db.execute(_deleting(_BELOW), below))
                self._db.execute(f"DELETE FROM folder WHERE {_BELOW}", below)

    def _add(self, files: Sequence[tuple[bytes, bytes]], number: Numbering) -> None:
        numbers = number([oid for _, oid in files])
        rows = (
            (self._repository, path, blob) for (path, _), blob in zip(files, numbers, strict=True)
        )
        self._db.executemany("INSERT OR REPLACE INTO file VALUES (?, ?, ?)", rows)

    def _release(self, rows: sqlite3.Cursor) -> None:
        self.released.update(blob for (blob,) in rows)


def _deleting(condition: str) -> str:
    return f"DELETE FROM file WHERE {condition} RETURNING blob"


def _is_folder(mode: bytes) -> bool:
    return mode.lstrip(b"0") == _FOLDER
