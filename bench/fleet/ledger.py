"""A file of the pushes that a cluster has acknowledged, and must therefore never lose."""

import shutil
from collections import defaultdict
from collections.abc import Mapping
from pathlib import Path


class Ledger:
    def __init__(self, path: Path) -> None:
        self._path = path

    def add(self, name: str, refs: Mapping[str, str]) -> None:
        """Threads need no lock, because the lines are appended in one write."""
        with self._path.open("ab", buffering=0) as file:
            file.write("".join(f"{name} {ref} {oid}\n" for ref, oid in refs.items()).encode())

    def read(self) -> dict[str, dict[str, str]]:
        """Returns the refs of each repository."""
        refs = defaultdict[str, dict[str, str]](dict)
        for line in self._path.read_text().splitlines() if self._path.exists() else ():
            name, ref, oid = line.split()
            refs[name][ref] = oid
        return dict(refs)

    def copy_to(self, other: Ledger) -> None:
        shutil.copy(self._path, other._path)
