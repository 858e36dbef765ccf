"""Reads a restored cluster's former history (``catalog/former_history.py``) from a node's disk."""

from collections.abc import Callable, Iterator, Mapping
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

from node.cli.diagnose.audit.proof import Checked
from node.protocol.model.change import Change
from node.protocol.model.ids import Oid
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.former_history import (
    Block,
    Index,
    Unreadable,
    blocks_in,
    decoded,
    indexes_in,
    unpacked,
)
from node.records.catalog.repositories import Lists
from node.storage.lfs.disk import FOLDER
from node.storage.lfs.remains import copies_of

ReadFile = Callable[[str], bytes | None]
"""Returns the large file with this SHA-256, or ``None`` unless it is intact."""


class FormerChange(NamedTuple):
    change: Change
    name: str
    blobs: Mapping[Oid, bytes]


def former_changes(
    lists: Lists, read_file: ReadFile, is_wanted: Callable[[Block], bool]
) -> Iterator[tuple[str, FormerChange | Checked]]:
    """Yields the changes of the wanted blocks, and a flaw for whatever is lost. Each comes with the
    ID of its cluster. A cluster's access records follow its other repositories."""
    for name in indexes_in(lists):
        try:
            index = decoded(read_file(name) or b"", Index)
        except Unreadable:
            yield "", _lost(name)
            continue
        for part in (*index.parts, *index.access_parts):
            try:
                changes = _changes_in(read_file(part), is_wanted)
                yield from ((index.cluster_id, each) for each in changes)
            except Unreadable:
                yield index.cluster_id, _lost(part)
        for repository, first, last in index.gaps:
            flaw = f"the backup that was restored lacked versions {first} to {last}"
            yield index.cluster_id, Checked(repository, first, None, flaw)


def _changes_in(part: bytes | None, is_wanted: Callable[[Block], bool]) -> Iterator[FormerChange]:
    if part is None:
        raise Unreadable
    for block in filter(is_wanted, blocks_in(part.splitlines())):
        found = unpacked(block)
        name = block.name or block.repository
        yield from (FormerChange(change, name, found.blobs) for change in found.changes)


def _lost(name: str) -> Checked:
    flaw = f"the file {name} of the history before the restore is missing or damaged on this node"
    return Checked(ACCESS_REPOSITORY.key, 0, None, flaw)


def file_in(data_dir: Path, name: str) -> bytes | None:
    copies = copies_of(data_dir / FOLDER, name)
    return next((each for each in copies if sha256(each).hexdigest() == name), None)
