"""Large files and locks of Git LFS, as parts of a repository's value (L1 to L5).

A *file* is what Git LFS calls an object; its name is the SHA-256 of its bytes. A *pointer* is the
small blob that refers to the file in git. Like packs, files are transferred separately from the
vote.
"""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Self

from node.protocol.model.ids import Digest
from node.protocol.model.names import BadIdentifier, check_digest, check_txn_id
from node.protocol.model.table import Table

FILES_PER_REQUEST_MAX = 2000
LOCKS_MAX = 10_000
PATH_BYTES_MAX = 1024
SIZES = range(100, 1025)
"""The possible sizes of a pointer, in bytes."""
MISSING_FILES_OPTION = "missing-files"
"""The push option that allows a push whose large files are missing."""

_VERSION = re.compile(rb"(?:\A\s*|\Aext-[^\0]*\n)version \S*(?:git-lfs|hawser|git-media)")
_FILE = re.compile(rb"\soid sha256:([0-9a-f]{64})\s")
_EMPTY = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
"""git-lfs never uploads the empty file."""


@dataclass(frozen=True, slots=True)
class LargeFile:
    """A reference to one large file, whose content is transferred separately (the claim check
    pattern)."""

    sha256: Digest
    size_bytes: int
    upload: str = ""
    """The upload's ID if the file is stored in the bucket.
    Voters need no local copy of such a file."""

    def __post_init__(self) -> None:
        check_digest(self.sha256)
        if self.upload:
            check_txn_id(self.upload)
        if not 0 <= self.size_bytes < 2**62:
            raise BadIdentifier("invalid file size: must be at least 0 and less than 2**62 bytes")

    def __str__(self) -> str:
        return f"{self.sha256} {self.size_bytes} {self.upload or '-'}"


@dataclass(frozen=True, slots=True)
class ListedFile:
    """A file of the repository, and the version of the last change that added it (L3)."""

    file: LargeFile
    version: int

    def __str__(self) -> str:
        return f"{self.file} {self.version}"


class FileTable(Table[Digest, ListedFile]):
    """A repository's large files. ``size_bytes`` is their total size."""

    __slots__ = ("size_bytes",)

    def __init__(self, files: Mapping[Digest, ListedFile] | None = None) -> None:
        super().__init__(files)
        self.size_bytes = sum(map(_size, self.values()))

    def changed(self, changes: Mapping[Digest, ListedFile | None]) -> Self:
        more = sum(_size(new) - _size(self.get(name)) for name, new in changes.items())
        twin = super().changed(changes)
        twin.size_bytes = self.size_bytes + more
        return twin


def _size(listed: ListedFile | None) -> int:
    return listed.file.size_bytes if listed else 0


@dataclass(frozen=True, slots=True)
class Lock:
    """A lock on a path that a user is editing. Other accounts cannot change that file (L11)."""

    id: str
    path: str
    holder: str
    at_ms: int

    def __post_init__(self) -> None:
        check_txn_id(self.id)
        control = any(
            letter < " " or "\x7f" <= letter <= "\x9f" or "\ud800" <= letter <= "\udfff"
            for letter in self.path
        )
        if control or not 0 < len(self.path.encode()) <= PATH_BYTES_MAX:
            raise BadIdentifier(
                f"invalid path: must be 1 to {PATH_BYTES_MAX} bytes of UTF-8, "
                "without control characters"
            )

    def __str__(self) -> str:
        return json.dumps([self.id, self.path, self.holder, self.at_ms])


NO_FILES = FileTable()
NO_LOCKS = Table[str, Lock]()


@dataclass(frozen=True, slots=True)
class LfsUpdate:
    """One request's update of files or locks.
    It either adds files, drops files, locks a path or unlocks one."""

    adds: tuple[LargeFile, ...] = ()
    drops: tuple[Digest, ...] = ()
    searched: int = 0
    """The version that was searched for LFS pointers.
    It had no pointer to any file in ``drops`` (L5)."""
    locks: Lock | None = None
    unlocks: Lock | None = None

    def __post_init__(self) -> None:
        if sum(map(bool, (self.adds, self.drops, self.locks, self.unlocks))) != 1:
            raise ValueError(
                "an LFS request must do exactly one thing: add files, drop files, "
                "lock a path or unlock a path"
            )
        if max(len(self.adds), len(self.drops)) > FILES_PER_REQUEST_MAX:
            raise ValueError(f"too many files in one request (at most {FILES_PER_REQUEST_MAX})")

    def files_after(self, version: int) -> dict[Digest, ListedFile | None]:
        """Return the changes that this update makes to the file table.
        ``None`` marks a deleted file."""
        return {
            **{file.sha256: ListedFile(file, version) for file in self.adds},
            **dict.fromkeys(self.drops),
        }

    def locks_after(self) -> dict[str, Lock | None]:
        lock = self.locks or self.unlocks
        return {lock.path: self.locks} if lock else {}

    def lines(self) -> Iterator[str]:
        """Yield the lines that this update contributes to the digest of its change."""
        yield from (f"file {file}" for file in self.adds)
        yield f"lfs {json.dumps(self.drops)} {self.searched} {self.locks} {self.unlocks}"


def file_named_by(blob: bytes) -> Digest | None:
    """Returns the file that a blob points to. Reference:
    https://github.com/git-lfs/git-lfs/blob/main/docs/spec.md

    Like git-lfs, this accepts the format's older names, extensions, and any white space. If it
    missed a pointer, the next garbage collection would drop that pointer's file (L5).
    """
    if len(blob) not in SIZES or not _VERSION.match(blob):
        return None
    found = _FILE.search(blob)
    if not found:
        return None
    name = found[1].decode()
    return None if name == _EMPTY else Digest(name)
