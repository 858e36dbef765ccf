"""Finds the large files referenced by any commit of any ref in a local repository.
It does not need git-lfs."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from node.cli.client.sending.local import LocalRepository
from node.protocol.model.lfs import SIZES, file_named_by

SHOWN_MAX = 20

_SIZE = re.compile(rb"\ssize (\d{1,15})(?!\d)")


@dataclass(frozen=True, slots=True)
class Pointer:
    sha256: str
    size_bytes: int
    blob: str
    path: str
    """One of the paths at which the file was committed."""

    def __str__(self) -> str:
        return f"{self.sha256} {self.path}".rstrip()

    def file_in(self, storage: Path) -> Path:
        """Returns the file's path in a folder that has the layout of ``.git/lfs``."""
        return storage / "objects" / self.sha256[:2] / self.sha256[2:4] / self.sha256


def pointers_in(local: LocalRepository, tips: Iterable[str]) -> list[Pointer]:
    """Returns one pointer for each large file that is reachable from ``tips``."""
    listing = map(
        str.split,
        local.lines("cat-file", "--batch-all-objects", "--unordered", "--buffer", "--batch-check"),
    )
    small = (oid for oid, kind, size in listing if kind == "blob" and int(size) in SIZES)
    files: dict[str, tuple[str, int]] = {}
    with local.reading("cat-file", "--buffer", "--batch", given=small) as output:
        while header := output.readline().split():
            blob = output.read(int(header[2]) + 1)[:-1]
            sha256 = file_named_by(blob)
            if not sha256:
                continue
            size = _SIZE.search(blob)
            if size:
                files[header[0].decode()] = sha256, int(size[1])
    found: dict[str, Pointer] = {}
    if files:  # skip the history walk if there are no pointers, as in most repositories
        for line in local.lines("rev-list", "--objects", "--stdin", given=tips):
            oid, _, path = line.partition(" ")
            if oid in files:
                readable = path.encode(errors="surrogateescape").decode(errors="backslashreplace")
                found.setdefault(files[oid][0], Pointer(*files[oid], oid, readable))
    return list(found.values())


def some_of(lines: list[str]) -> str:
    """Formats the beginning of a list for an error message."""
    more = [f"and {len(lines) - SHOWN_MAX:,} more"] if len(lines) > SHOWN_MAX else []
    return "".join(f"\n  {line}" for line in (*lines[:SHOWN_MAX], *more))
