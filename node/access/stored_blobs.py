"""The blobs of the access records on disk, read on demand like the entries of ``catalog/stored_entries.py`` (N7)."""

from collections.abc import Callable, Mapping
from typing import Any, Self

from node.catalog.repositories import is_access_tag, stays_on_disk
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.refs import RefTable


class StoredBlobs:
    """Implements ``state.Blobs`` for one version. Any thread may read it. A lookup may raise ``ListUnreadable``."""

    def __init__(self, refs: RefTable, blob_of: Callable[[Oid], bytes], edits: Mapping[RefName, bytes | None]) -> None:
        self._refs, self._blob_of, self._edits = refs, blob_of, edits

    def changed(self, changes: Mapping[RefName, bytes | None]) -> Self:
        """Returns a copy with these edits, which stay in memory. ``None`` deletes a tag."""
        return type(self)(self._refs, self._blob_of, {**self._edits, **changes})

    def get(self, key: RefName, default: Any = None) -> Any:
        if key in self._edits:
            return default if (blob := self._edits[key]) is None else blob
        ref = self._refs.get(key) if stays_on_disk(key) and is_access_tag(key) else None
        return default if ref is None else self._blob_of(ref.oid)
