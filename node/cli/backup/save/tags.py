"""Saves ``gitquorum/access`` so that the work follows its changes.

Its tags of names and rights grow with the cluster. If they are many, a backup keeps them in a
table, and the snapshot's file has only the rest. A later run applies the new changes to that table,
and asks for the snapshot without those tags. The certificate covers the sum of all refs (K6), so it
proves that the table is right. If it does not, the run reads the whole snapshot.

The table also has the entries of the list of repositories, which a run looks up without git.
"""

from collections.abc import ItemsView, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from itertools import batched, islice
from typing import Any, NamedTuple, Self

import msgspec
from cachetools import LRUCache
from msgspec import structs

from node.cli.backup.folder.backup_set import BackupSet, Saved, Tag, Tags
from node.cli.backup.folder.proof import pages_in, saved_value, value_in
from node.cli.backup.folder.tables import Edited, Table
from node.cli.backup.source import Source
from node.cli.client.disk_map import DiskMap
from node.cli.client.errors import CommandError
from node.protocol.model.ids import Oid, Position, RefName
from node.protocol.model.refs import Ref, value_of
from node.protocol.model.register import Register
from node.protocol.model.table import MODULUS, entry_hash
from node.protocol.recovery.catch_up import HistoryRefused
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import (
    COMPLETE_TAG,
    ENABLED_TAG,
    ENTRY_PREFIX,
    Entry,
    Lists,
    decode_entry,
    entry_tag,
    stays_on_disk,
)
from node.service.repositories.snapshot_reports import Signers

IN_SNAPSHOT_MAX = 100
"""So many tags stay in the snapshot's file."""
TAGS_AT_ONCE = 1000


class Taken(NamedTuple):
    register: Register
    lines: Iterable[bytes]
    """The snapshot as it is stored. It is empty if the repository has not changed."""
    tags: Tags | None = None


class AccessSnapshots:
    """Methods raise ``CommandError``, ``NodeSilent`` and ``Damaged``."""

    def __init__(self, source: Source, folder: BackupSet) -> None:
        self._source = source
        self._folder = folder
        self._entries = LRUCache[Oid, str](2 * TAGS_AT_ONCE)

    def take(self, previous: Register | None, tags: Tags | None) -> Taken | None:
        """``previous`` is the saved value, if that is sound, and ``tags`` its table."""
        if previous and tags:
            with suppress(CommandError, HistoryRefused):
                return self._continued(previous, tags)
        found = self._source.snapshot(ACCESS_REPOSITORY.key, previous, with_tags=False)
        if found is None:
            return None
        register, lines = found
        return self._split(register, lines) if lines else Taken(register, lines, tags)

    def _continued(self, previous: Register, tags: Tags) -> Taken:
        lines = self._source.access_without_tags(previous.position)
        if not lines:
            return Taken(previous, (), tags)
        changes: DiskMap[RefName, Ref | None] = DiskMap(Ref | None)  # type: ignore[arg-type]
        changes.update(self._updates(previous.position, next(pages_in(lines)).version))
        table = Edited[RefName, Tag](Tag, Table(self._folder.stored, Tag, tags.root))
        total = self._apply(changes.items(), table, tags.total)
        register = value_in(lines, ACCESS_REPOSITORY.key, self._source.signers, omitted=total)
        return Taken(register, lines, Tags.of(table.written(self._folder.stored, 0), total))

    def _updates(self, since: Position, version: int) -> Iterator[tuple[RefName, Ref | None]]:
        for change in self._source.changes(ACCESS_REPOSITORY.key, since.version, version):
            updates = (update for request in change.requests for update in request.updates)
            yield from ((each.ref, value_of(each)) for each in updates if stays_on_disk(each.ref))

    def _split(self, register: Register, lines: Iterable[bytes]) -> Taken:
        rest = []
        found: DiskMap[RefName, Ref] = DiskMap(Ref)
        whole: list[bytes] | None = []
        for line in lines:
            page = next(pages_in([line]))
            found.update(
                (name, Ref(oid, peeled)) for name, oid, peeled in page.refs if stays_on_disk(name)
            )
            is_few = next(islice(found, IN_SNAPSHOT_MAX, None), None) is None
            whole = [*whole, line] if whole is not None and is_few else None
            refs = tuple(row for row in page.refs if not stays_on_disk(row[0]))
            if refs or page.outline or page.pack_list or page.files or page.locks:
                rest.append(msgspec.json.encode(structs.replace(page, refs=refs)) + b"\n")
        if whole:
            return Taken(register, whole)
        table = Edited[RefName, Tag](Tag, {})
        total = self._apply(found.items(), table, 0)
        return Taken(register, rest, Tags.of(table.written(self._folder.stored, 0), total))

    def _apply(
        self, changes: Iterable[tuple[RefName, Ref | None]], table: Edited[RefName, Tag], total: int
    ) -> int:
        """Returns the table's new sum."""
        for batch in batched(changes, TAGS_AT_ONCE, strict=False):
            listed = {ref.oid for name, ref in batch if ref and name.startswith(ENTRY_PREFIX)}
            entries = self._entries_of(listed)
            for name, ref in batch:
                if old := table.pop(name, None):
                    total -= entry_hash(name, Ref(old.oid, old.peeled))
                if ref:
                    total += entry_hash(name, ref)
                    table[name] = Tag(ref.oid, ref.peeled, entries.get(ref.oid, ""))
        return total % MODULUS

    def _entries_of(self, oids: set[Oid]) -> dict[Oid, str]:
        found = {oid: self._entries[oid] for oid in oids if oid in self._entries}
        for oid, blob in self._source.blobs(oids - found.keys()).items():
            found[oid] = self._entries[oid] = blob.decode()
        return found


def lists_in_table(folder: BackupSet, saved: Saved, tags: Tags, signers: Signers) -> Lists:
    """Returns lists that have no cluster records, and read their entries on demand.
    Raises ``Damaged``."""
    refs = saved_value(folder, ACCESS_REPOSITORY.key, saved, signers, with_tags=False).refs
    entries = _Entries(Table(folder.stored, Tag, tags.root))
    return Lists(entries, {}, ENABLED_TAG in refs, COMPLETE_TAG in refs)


class _Entries:
    """Implements the lookups of ``repositories.Entries``."""

    def __init__(self, table: Table[RefName, Tag]) -> None:
        decode = lru_cache(64)(decode_entry)

        def find(key: str) -> Entry | None:
            tag = table.get(entry_tag(key))
            return decode(tag.entry) if tag else None

        self._find = lru_cache(2 * TAGS_AT_ONCE)(find)

    def get(self, key: str, default: Any = None) -> Any:
        found = self._find(key)
        return default if found is None else found

    def __getitem__(self, key: str) -> Entry:
        found = self._find(key)
        if found is None:
            raise KeyError(key)
        return found

    def __contains__(self, key: Any) -> bool:
        return self._find(key) is not None

    def changed(self, changes: Mapping[str, Entry | None]) -> Self:
        raise TypeError("a saved list cannot be changed")

    def items(self) -> ItemsView[str, Entry]:
        raise TypeError("a run looks up only the entries that it needs")
