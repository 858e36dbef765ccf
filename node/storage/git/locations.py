"""Finds repositories and their packs in the data directory. Blocking; writes nothing."""

import os
import stat
from collections.abc import Iterable
from functools import lru_cache
from pathlib import Path

from node.common.lru_cache import LruCache
from node.common.ports.errors import RepositoryAbsent, WrongKind
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.storage.git.namesakes import Namesakes
from node.storage.git.packs.pack_files import holds, pack_base, read_if_complete

QUARANTINE = ".quarantine"
STAGE = ".stage"
TRASH = ".trash"
HOME = ".git-home"
"""These private folders cannot clash with an owner's, whose name never begins with a dot."""

REMEMBERED_MAX = 4096
"""The maximum number of repositories with cached counters and names.
Evicting an entry is as harmless as a restart."""


class Locations:
    """Maps names to folders.
    A register's key is in lower case, but its folder keeps the name's original capitalization."""

    def __init__(self, data_dir: Path) -> None:
        self.data_dir = data_dir
        self.spelling = LruCache[RepoId, str](REMEMBERED_MAX)
        """Caches the on-disk names, so that ``spelled`` need not search for them."""
        self.folders = Namesakes()

    def path(self, name: str) -> Path:
        """The path of ``owner/name``. Raises ``BadRepositoryName``."""
        return _path(self.data_dir, name)

    def find(self, name: str) -> Path | None:
        """Returns the repository's folder if it exists.
        Refuses any symbolic link in the path, regardless of its target."""
        path = self.path(name)
        whole = str(path)
        for part in (whole.rpartition("/")[0], whole):
            try:
                mode = os.lstat(part).st_mode
            except FileNotFoundError:
                return None
            if not stat.S_ISDIR(mode):
                raise WrongKind(
                    f"{name} is not a folder on this node's disk (it may be a symbolic link)"
                )
        return path

    def need(self, name: str) -> Path:
        """Raises ``RepositoryAbsent``."""
        path = self.find(name)
        if path is None:
            raise RepositoryAbsent(f"{name} is not on this node's disk")
        return path

    def spelled(self, key: RepoId) -> str | None:
        """Returns the on-disk spelling of the lower-case ``key``, or ``None`` if the repository
        does not exist."""
        known = self.spelling.get(key) or key
        if self.find(known) is not None:
            return known
        namesakes = self.namesakes(key)
        if not namesakes:
            return None
        self.spelling.put(key, namesakes[0])
        return namesakes[0]

    def namesakes(self, key: RepoId) -> list[str]:
        """Returns the on-disk names that equal ``key``, ignoring case."""
        owner, _, repo = str(key).partition("/")
        return [
            f"{folder}/{repository.removesuffix('.git')}"
            for folder in self.folders.find(self.data_dir, owner)
            for repository in self.folders.find(self.data_dir / folder, f"{repo}.git")
        ]

    def has_pack(self, name: str, pack: PackRef) -> bool:
        """Whether the repository contains this pack and its index."""
        folder = self.find(name)
        return folder is not None and holds(pack_base(folder, pack), pack)

    def read_packs(self, name: str, packs: Iterable[PackRef]) -> tuple[InlinePack, ...]:
        """Reads the given small packs into memory, skipping any that the repository lacks.
        The receiver verifies them."""
        folder = self.find(name)
        if folder is None:
            return ()
        found = (read_if_complete(pack, pack_base(folder, pack)) for pack in packs)
        return tuple(inline for inline in found if inline is not None)

    def size_bytes(self, name: str) -> int:
        total = 0
        for folder, _, files in os.walk(self.need(name)):
            for file in files:
                try:
                    total += os.lstat(os.path.join(folder, file)).st_size
                except FileNotFoundError:
                    continue  # the pack has been replaced in the meantime
        return total


@lru_cache(maxsize=1024)
def _path(data_dir: Path, name: str) -> Path:
    """Cached, because each push needs the path several times."""
    parsed = RepositoryName.parse(name)
    return data_dir / parsed.owner / f"{parsed.name}.git"
