"""Sorted tables whose pages are files, so that a backup shares most of them with the one before.

A table is a B-tree that is copied on write. Its root is part of the manifest, and names the other
pages by their SHA-256. So a backup depends on no other manifest, and changing a row writes one page
for each level. Pages are split, but not joined.

Many backups share a page, and a restore needs all pages. So each is stored twice, and a reader
takes the *spare* if the first file is damaged.

A ``Table`` reads its pages on demand, so each of its methods may raise ``Damaged``.
"""

from bisect import bisect_right
from collections.abc import Callable, ItemsView, Iterable, Iterator, Mapping, MutableMapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from heapq import merge
from itertools import chain, groupby, takewhile
from operator import itemgetter
from typing import Any, NamedTuple

import msgspec

from node.cli.backup.folder.files import Files, file_of
from node.cli.backup.folder.records import Damaged
from node.cli.client.disk_map import DiskMap

PAGE_BYTES = 48 * 1024
"""A page is split when it has twice this size."""
ROOT_BYTES = 1024
"""The size up to which a root lists pages itself."""
CACHED_PAGES = 16
KINDS = ("table", "spare")

type _Row = tuple[str, msgspec.Raw]


@dataclass(frozen=True, slots=True)
class Page:
    height: int = 0
    rows: dict[str, msgspec.Raw] = field(default_factory=dict)
    """Above height 0, each value is a ``_Child``, and its key is that page's first one."""

    @property
    def count(self) -> int:
        """The number of rows at height 0, in this page or below it."""
        if not self.height:
            return len(self.rows)
        return sum(_child(value).rows for value in self.rows.values())


class _Child(NamedTuple):
    digest: str
    rows: int


_child = msgspec.json.Decoder(_Child).decode


class Table[Key: str, Value](Mapping[Key, Value]):
    def __init__(
        self, files: Files, kind: type[Value], root: Page | None = None, *, has_spares: bool = True
    ) -> None:
        """A table that no restore needs can do without spares."""
        self._kinds = KINDS if has_spares else KINDS[:1]
        self.root = root or Page()
        self._files = files
        self._decode = msgspec.json.Decoder(kind).decode
        self._page = lru_cache(CACHED_PAGES)(_reader_of(files))

    def __getitem__(self, key: Key) -> Value:
        page = self.root
        while page.height:
            firsts = list(page.rows)
            first = firsts[max(0, bisect_right(firsts, key) - 1)]
            page = self._page(_child(page.rows[first]).digest)
        return self._decode(page.rows[key])

    def __len__(self) -> int:
        return self.root.count

    def __iter__(self) -> Iterator[Key]:
        return self.keys_from("")

    def keys_from(self, first: str) -> Iterator[Any]:
        """Yields the keys from ``first`` onward, without reading the earlier pages."""
        return (key for key, _ in self._rows_from(self.root, first))

    def items(self) -> ItemsView[Key, Value]:
        return _Items(self, lambda: self._decoded(self._rows_from(self.root, "")))

    def _decoded(self, rows: Iterable[_Row]) -> Iterator[tuple[Any, Value]]:
        return ((key, self._decode(value)) for key, value in rows)

    def _rows_from(self, page: Page, first: str) -> Iterator[_Row]:
        if not page.height:
            yield from (row for row in page.rows.items() if row[0] >= first)
            return
        start = max(0, bisect_right(list(page.rows), first) - 1)
        for value in list(page.rows.values())[start:]:
            yield from self._rows_from(self._page(_child(value).digest), first)

    def walk(
        self, seen: MutableMapping[str, bool], lost: list[Damaged] | None = None
    ) -> Iterator[tuple[Key, Value]]:
        """Yields the rows, except those in or below a page whose digest is in ``seen``. A page is
        added there once all its rows were yielded. With ``lost``, damaged pages are skipped."""
        return self._walk(self.root, seen, lost)

    def _walk(
        self, page: Page, seen: MutableMapping[str, bool], lost: list[Damaged] | None
    ) -> Iterator[tuple[Key, Value]]:
        if not page.height:
            yield from self._decoded(page.rows.items())
            return
        for child in map(_child, page.rows.values()):
            if child.digest in seen:
                continue
            try:
                below = self._page(child.digest)
            except Damaged as error:
                if lost is None:
                    raise
                lost.append(error)
            else:
                yield from self._walk(below, seen, lost)
                seen[child.digest] = True

    # ---------------------------------------------------------------------------------- writing

    def written(self, changes: Iterable[tuple[Key, Value | None]], inline_bytes: int) -> Page:
        """Stores the pages that differ after these sorted changes, and returns the new root.
        ``None`` deletes a row. Up to ``inline_bytes``, the root has the rows themselves."""
        height = self.root.height
        rows = self._changed(self.root, _Changes(changes), None)
        while True:
            room = ROOT_BYTES if height else inline_bytes
            first: list[_Row] = []
            for row in rows:
                first.append(row)
                room -= _size_of(row)
                if room < 0 and (len(first) > 1 or not height):
                    break
            else:
                return Page(height if first else 0, dict(first))
            rows = self._stored(chain(first, rows), height)
            height += 1

    def _changed(self, page: Page, changes: _Changes, end: str | None) -> Iterator[_Row]:
        """Yields the rows that replace those of the page, whose keys sort before ``end``."""
        if not page.height:
            yield from _overlaid(page.rows.items(), changes.before(end))
            return
        ends = [*list(page.rows)[1:], end]
        for (first, value), child_end in zip(page.rows.items(), ends, strict=True):
            if changes.has_before(child_end):
                below = self._page(_child(value).digest)
                yield from self._stored(self._changed(below, changes, child_end), below.height)
            else:
                yield first, value

    def _stored(self, rows: Iterable[_Row], height: int) -> Iterator[_Row]:
        """Stores the rows in pages, and yields the rows that name those pages."""
        for part in _parts(rows):
            page = Page(height, dict(part))
            content = msgspec.json.encode(page)
            digest, *_ = [self._files.put([content], kind) for kind in self._kinds]
            yield part[0][0], _encoded(_Child(digest, page.count))


class Edited[Key: str, Value](MutableMapping[Key, Value]):
    """A mapping with changes, which are kept in a temporary file. It iterates in order."""

    def __init__(self, kind: type[Value], base: Mapping[Key, Value]) -> None:
        self._kind = kind
        self._base = base if isinstance(base, Table) else DiskMap(kind, base.items())
        self._changes: DiskMap[Key, Value | None] = DiskMap(kind | None)  # type: ignore[arg-type]
        self._count = len(self._base)

    @property
    def changed(self) -> Iterable[Key]:
        """The keys whose values differ from the base."""
        return self._changes.keys()

    def __getitem__(self, key: Key) -> Value:
        if key not in self._changes:
            return self._base[key]
        value = self._changes[key]
        if value is None:
            raise KeyError(key)
        return value

    def __setitem__(self, key: Key, value: Value) -> None:
        self._count += key not in self
        self._change(key, value)

    def __delitem__(self, key: Key) -> None:
        if key not in self:
            raise KeyError(key)
        self._count -= 1
        self._change(key, None)

    def _change(self, key: Key, value: Value | None) -> None:
        if value == self._base.get(key):
            self._changes.pop(key, None)
        else:
            self._changes[key] = value

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Key]:
        return (key for key, _ in self.items())

    def items(self) -> ItemsView[Key, Value]:
        return _Items(self, lambda: _overlaid(self._base.items(), self._changes.items()))

    def starting_with(self, prefix: str) -> list[Key]:
        keys = {*starting_with(self._base, prefix), *self._changes.starting_with(prefix)}
        return [key for key in sorted(keys) if key in self]

    def written(self, files: Files, inline_bytes: int) -> Page:
        """See ``Table.written``."""
        if isinstance(self._base, Table):
            return self._base.written(self._changes.items(), inline_bytes)
        return Table[Key, Value](files, self._kind).written(self.items(), inline_bytes)


def starting_with[Key: str](table: Mapping[Key, Any], prefix: str) -> list[Key]:
    """Returns the keys with this prefix. A table on disk does not read the others."""
    if isinstance(table, Table):
        return list(takewhile(lambda key: key.startswith(prefix), table.keys_from(prefix)))
    if isinstance(table, Edited | DiskMap):
        return table.starting_with(prefix)
    return [key for key in table if key.startswith(prefix)]


class _Items[Key: str, Value](ItemsView[Key, Value]):
    def __init__(
        self, mapping: Mapping[Key, Value], rows: Callable[[], Iterator[tuple[Key, Value]]]
    ) -> None:
        super().__init__(mapping)
        self._rows = rows

    def __iter__(self) -> Iterator[tuple[Key, Value]]:
        return self._rows()


class _Changes:
    """Hands out sorted changes, range by range."""

    def __init__(self, changes: Iterable[tuple[str, object]]) -> None:
        self._rest = iter(changes)
        self._next = next(self._rest, None)

    def has_before(self, end: str | None) -> bool:
        return self._next is not None and (end is None or self._next[0] < end)

    def before(self, end: str | None) -> Iterator[tuple[str, msgspec.Raw | None]]:
        while self._next and self.has_before(end):
            key, value = self._next
            self._next = next(self._rest, None)
            yield key, None if value is None else _encoded(value)


def _overlaid[Key: str, Value](
    rows: Iterable[tuple[Key, Value]], changes: Iterable[tuple[Key, Value | None]]
) -> Iterator[tuple[Key, Value]]:
    both = merge(changes, rows, key=itemgetter(0))  # of equal keys, the change comes first
    for key, values in groupby(both, key=itemgetter(0)):
        _, value = next(values)
        if value is not None:
            yield key, value


def _parts(rows: Iterable[_Row]) -> Iterator[list[_Row]]:
    """Each part but the last has several rows, so that every level is shorter than the one below.
    The last one is not left nearly empty."""
    full: list[_Row] = []
    part: list[_Row] = []
    size_bytes = 0
    for row in rows:
        part.append(row)
        size_bytes += _size_of(row)
        if size_bytes >= PAGE_BYTES and len(part) > 1:
            if full:
                yield full
            full = part
            part = []
            size_bytes = 0
    if full or part:
        yield full + part


def _reader_of(files: Files) -> Callable[[str], Page]:
    decode = msgspec.json.Decoder(Page).decode

    def content(digest: str) -> bytes:
        try:
            return files.content(file_of(digest, "table"))
        except Damaged:
            with suppress(Damaged):
                return files.content(file_of(digest, "spare"))
            raise

    def read(digest: str) -> Page:
        try:
            return decode(content(digest))
        except (msgspec.DecodeError, UnicodeError) as error:
            name = files.stored_name(file_of(digest, "table"))
            raise Damaged(name, f"cannot be read: {error}") from error

    return read


def _encoded(value: object) -> msgspec.Raw:
    return msgspec.Raw(msgspec.json.encode(value))


def _size_of(row: _Row) -> int:
    key, value = row
    return len(key) + len(value)
