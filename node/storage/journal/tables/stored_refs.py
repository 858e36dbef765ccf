"""The refs of ``gitquorum/access``. The tags of names and rights, here called the list, are read on
demand (N7).

To the protocol, ``StoredRefs`` is a ``RefTable`` like any other: it never changes, and it has the
same sum as a table with the same refs in memory. It has three layers: the refs outside the list,
the list's rows at one moment (``stored_list.py``), and the few tags that differ from those rows. A
modified copy is rebased onto the newest moment, so the last layer stays small.
"""

from bisect import bisect_left
from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from contextlib import suppress
from itertools import chain, islice
from typing import Any, Protocol, Self

from node.common.ports.errors import ListUnreadable
from node.protocol.model.ids import RefName
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.table import MODULUS, Table, entry_hash
from node.records.catalog.repositories import ON_DISK_AFTER, stays_on_disk

REMEMBERED_MAX = 20_000
PAUSED_MAX = 32
"""The maximum number of suspended iterators.
Each lets one peer download a snapshot in a single pass over the rows."""


class Rows(Protocol):
    """The list's tags at one moment. Reading them may raise ``ListUnreadable``."""

    @property
    def newest(self) -> Rows: ...

    def get(self, name: RefName) -> Ref | None: ...

    def page(self, folder: str, after: str) -> tuple[dict[RefName, Ref], str | None]:
        """Returns a page of tags in ``folder``, and the cursor for the next page.
        The cursor is ``None`` on the last page."""

    def changed_since(self) -> set[RefName]:
        """Returns the tags that may have been written after this moment."""


class StoredRefs(RefTable):
    """A ``RefTable`` that reads the list's tags on demand.
    Iterating over it reads all of them, so do that in a thread."""

    __slots__ = ("_differing", "_listed", "_paused", "_remembered", "_resident", "_rows")

    def __init__(
        self,
        resident: RefTable,
        rows: Rows,
        differing: dict[RefName, Ref | None],
        count: int,
        total: int,
    ) -> None:
        """``count`` and ``total`` are the repository list's contribution to ``Table.count`` and
        ``Table.sum``."""
        self._resident = resident
        self._rows = rows
        self._differing = differing
        self._listed = (count, total)
        self._remembered: dict[RefName, Ref | None] = {}
        """Caches the refs read by ``changed``, so that committing a change after the vote needs no
        further read."""
        self._paused: dict[int, Iterator[tuple[RefName, Ref]]] = {}
        """The suspended iterators of earlier ``part`` calls, keyed by position."""
        self.count = resident.count + count
        self.sum = (resident.sum + total) % MODULUS
        self.branches = resident.branches
        self.folders = _Folders(resident, rows, differing)

    @property
    def resident(self) -> RefTable:
        return self._resident

    @property
    def rows(self) -> Rows:
        return self._rows

    def get(self, key: RefName, default: Any = None) -> Any:
        if not stays_on_disk(key):
            return self._resident.get(key, default)
        return (self._differing[key] if key in self._differing else self._rows.get(key)) or default

    def changed(self, changes: Mapping[RefName, Ref | None]) -> Self:
        if not changes:
            return self
        listed = {name: ref for name, ref in changes.items() if stays_on_disk(name)}
        known = self._remembered
        count, total = self._listed
        before = {name: known[name] if name in known else self.get(name) for name in listed}
        self._remembered = before if len(known) > REMEMBERED_MAX else known | before
        for name, new in listed.items():
            if (old := before[name]) is not None:
                count = count - 1
                total = total - entry_hash(name, old)
            if new is not None:
                count = count + 1
                total = total + entry_hash(name, new)
        resident = self._resident.changed(
            {name: ref for name, ref in changes.items() if name not in listed}
        )
        rows = self._rows
        differing = self._differing | listed
        with suppress(ListUnreadable):  # rebasing is optional, as the old rows yield the same refs
            rows, differing = _rebased(rows, differing)
        return type(self)(resident, rows, differing, count, total % MODULUS)

    def keys_changed_since(self, earlier: RefTable) -> set[RefName]:
        """Compares only the tags that may have changed.
        If ``earlier`` is an in-memory table, it compares all tags."""
        if not isinstance(earlier, StoredRefs):
            return super().keys_changed_since(earlier)  # type: ignore[arg-type]
        names = {
            *self._differing,
            *earlier._differing,
            *self._rows.changed_since(),
            *earlier._rows.changed_since(),
        }
        listed = {name for name in names if self.get(name) != earlier.get(name)}
        return listed | self._resident.keys_changed_since(earlier._resident)

    def part(self, start: int, end: int) -> list[tuple[RefName, Ref]]:
        """Continues where an earlier call stopped, if possible, so that reading all parts in order
        reads each row once."""
        rest = self._paused.pop(start, None) or islice(iter(self.items()), start, None)
        found = list(islice(rest, end - start))
        if len(found) == end - start:
            if len(self._paused) >= PAUSED_MAX:
                self._paused.clear()
            self._paused[end] = rest
        return found

    def items(self) -> ItemsView[RefName, Ref]:
        return _Items(self)

    def values(self) -> ValuesView[Ref]:
        return _Values(self)

    def __getitem__(self, key: RefName) -> Ref:
        ref: Ref | None = self.get(key)
        if ref is None:
            raise KeyError(key)
        return ref

    def __contains__(self, key: Any) -> bool:
        return isinstance(key, str) and self.get(RefName(key)) is not None

    def __iter__(self) -> Iterator[RefName]:
        return (name for name, _ in self.items())

    @property
    def _large(self) -> object:  # type: ignore[override]
        """Returns an object that is unique to this table.
        This forces ``Table.keys_changed_since`` to compare all refs."""
        return self._rows

    def _flattened(self) -> dict[RefName, Ref]:
        return dict(self.items())


class _Items(ItemsView[RefName, Ref]):
    _mapping: StoredRefs

    def __iter__(self) -> Iterator[tuple[RefName, Ref]]:
        refs = self._mapping
        return chain(refs.resident.items(), _below(refs._rows, refs._differing, "refs/tags/"))


class _Values(ValuesView[Ref]):
    _mapping: StoredRefs

    def __iter__(self) -> Iterator[Ref]:
        return (ref for _, ref in self._mapping.items())


class _Folders(Table[RefName, int]):
    """Counts a folder's refs on demand.
    The folder is normally empty, as the protocol looks up only the names of new refs."""

    __slots__ = ("_differing", "_names", "_resident", "_rows")

    def __init__(
        self, resident: RefTable, rows: Rows, differing: Mapping[RefName, Ref | None]
    ) -> None:
        self._resident = resident
        self._rows = rows
        self._differing = differing
        self._names: list[RefName] | None = None
        """The differing tags in order.
        Searching them all for each new ref would make a large change quadratic."""

    def get(self, key: RefName, default: Any = None) -> Any:
        folder = f"{key}/"
        if not stays_on_disk(folder):
            return self._resident.folders.get(key, default)
        names = self._names = self._names or sorted(self._differing)
        # "0" is the character after the slash.
        inside = names[bisect_left(names, folder) : bisect_left(names, f"{key}0")]
        return (
            sum(
                1
                for _ in _below(
                    self._rows, {name: self._differing[name] for name in inside}, folder
                )
            )
            or default
        )

    def __contains__(self, key: Any) -> bool:
        return self.get(key) is not None


def _below(
    rows: Rows, differing: Mapping[RefName, Ref | None], folder: str
) -> Iterator[tuple[RefName, Ref]]:
    """Yields the list's tags in ``folder``, which ends in a slash.
    The order is the same in every call."""
    after: str | None = max(folder, ON_DISK_AFTER)
    while after is not None:
        page, after = rows.page(folder, after)
        yield from ((name, page[name]) for name in sorted(page) if name not in differing)
    yield from ((name, ref) for name, ref in differing.items() if ref and name.startswith(folder))


def _rebased(
    rows: Rows, differing: dict[RefName, Ref | None]
) -> tuple[Rows, dict[RefName, Ref | None]]:
    """Rebases the tags onto the newest ``Moment``.
    Returns that moment and the tags that differ from it."""
    if (newest := rows.newest) is rows:
        return rows, differing
    values = {name: rows.get(name) for name in rows.changed_since() - differing.keys()} | differing
    return newest, {name: ref for name, ref in values.items() if newest.get(name) != ref}
