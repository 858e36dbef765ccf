"""The entries of the list of repositories, read on demand (N7).

A lookup first finds the entry's tag in the register's refs. It then reads the tagged blob from the
index file. The refs and the blobs are immutable, so the entries never change, and their version
always matches the version of the access records (N4).
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Self

from node.protocol.model.ids import Oid
from node.protocol.model.refs import RefTable
from node.records.catalog.repositories import Entry, entry_tag, key_of

CACHED_MAX = 10_000
"""The maximum number of cached lookups per list version.
A full cache takes about 1 MB, and is then emptied."""


class StoredEntries(Mapping[str, Entry]):
    """The entries at one version, by key. Any thread may read them.
    A lookup may raise ``ListUnreadable``."""

    def __init__(
        self, refs: RefTable, entry_of: Callable[[Oid], Entry], edits: Mapping[str, Entry | None]
    ) -> None:
        self._refs = refs
        self._entry_of = entry_of
        self._edits = edits
        self._cache: dict[str, Entry | None] = {}

    def changed(self, changes: Mapping[str, Entry | None]) -> Self:
        """Returns a copy with these edits, which stay in memory. ``None`` deletes a key."""
        return (
            type(self)(self._refs, self._entry_of, {**self._edits, **changes}) if changes else self
        )

    def get(self, key: str, default: Any = None) -> Any:
        try:
            entry = self._cache[key]
        except KeyError:
            if len(self._cache) >= CACHED_MAX:
                self._cache = {}
            entry = self._cache[key] = self._read(key)
        return default if entry is None else entry

    def _read(self, key: str) -> Entry | None:
        if key in self._edits:
            return self._edits[key]
        # "%" is the escape character in tags, never in keys.
        ref = None if "%" in key else self._refs.get(entry_tag(key))
        return None if ref is None else self._entry_of(ref.oid)

    def __getitem__(self, key: str) -> Entry:
        entry: Entry | None = self.get(key)
        if entry is None:
            raise KeyError(key)
        return entry

    def __contains__(self, key: Any) -> bool:
        return self.get(key) is not None

    def __iter__(self) -> Iterator[str]:
        """Reads the whole list. Nodes avoid this method, and page through ``Catalog`` instead."""
        yield from (key for key in map(key_of, self._refs) if key and key not in self._edits)
        yield from (key for key, entry in self._edits.items() if entry is not None)

    def __len__(self) -> int:
        return sum(1 for _ in self)
