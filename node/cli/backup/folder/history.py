"""The history that a backup has of a repository (``catalog/former_history.py``).

The newest few changes are in the snapshot, so most repositories need no further file. Each earlier
range of versions is a file with one block in a line. A short range gives way to a longer one that
contains it, so a repository has few files, and each change is saved only a few times.
"""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec import Struct

from node.cli.backup.folder.files import file_of

KIND = "history"


class SavedRange(NamedTuple):
    first: int
    last: int
    sha256: str


class SavedHistory(Struct, frozen=True, omit_defaults=True):
    ranges: tuple[SavedRange, ...] = ()
    has_gaps: bool = False
    """Whether the next run should ask again for what is missing."""
    indexes: tuple[str, ...] = ()
    parts: tuple[str, ...] = ()
    """``indexes`` and ``parts`` are the saved cluster's own former history. Only
    ``gitquorum/access`` has them."""
    lost: tuple[str, ...] = ()
    """The indexes whose files the backup lacks. A restore names them too, so that the gap shows."""

    @property
    def former(self) -> list[str]:
        """The saved files of former history."""
        return [*self.parts, *(name for name in self.indexes if name not in self.lost)]

    @property
    def files(self) -> Iterator[str]:
        digests = (*(each.sha256 for each in self.ranges), *self.former)
        return (file_of(digest, KIND) for digest in digests)
