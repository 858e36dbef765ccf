"""Decides without git whether a pack may have a pointer to a large file (L4). Blocking.

The scan runs for ordinary pushes, so it builds only the blobs that have a pointer's size.
git must have accepted the pack.
"""

import zlib
from pathlib import Path

from dulwich.pack import apply_delta

from node.protocol.messages import InlinePack
from node.protocol.model.lfs import SIZES, file_named_by
from node.protocol.model.object_format import ObjectFormat
from node.storage.git.packs.packfile import EntryKind, PackEntry, delta_sizes, entry_at, offsets_in

PACK_BYTES_MAX = 8 * 1024**2
"""The scan takes a pack below this size. For a larger one, the cost of starting git is
negligible."""
INFLATED_BYTES_MAX = 8 * 1024**2
"""The limit on the total size of the blobs and deltas that one scan inflates."""
CHARGED_BYTES_MIN = 512
"""Each of them counts as at least this size, which limits their number too."""

_DEFLATE_OVERHEAD_BYTES = 1024
_OTHER_KINDS = (EntryKind.COMMIT, EntryKind.TREE, EntryKind.TAG)


def may_have_pointer(source: InlinePack | Path, object_format: ObjectFormat) -> bool:
    """``source`` is the pack, or its path without a suffix."""
    if isinstance(source, InlinePack):
        pack = source.pack
        index = source.index
    else:
        pack = Path(f"{source}.pack").read_bytes()
        index = Path(f"{source}.idx").read_bytes()
    try:
        return _Scan(pack, index, object_format).has_pointer()
    except _TooLarge:
        return True


class _TooLarge(Exception):
    """The scan has reached one of its limits, so git must search the pack."""


class _Scan:
    def __init__(self, pack: bytes, index: bytes, object_format: ObjectFormat) -> None:
        self._pack = pack
        self._format = object_format
        self._offsets = offsets_in(index, object_format)
        self._left_bytes = INFLATED_BYTES_MAX

    def has_pointer(self) -> bool:
        other_kinds = set[int]()
        for at in sorted(self._offsets.values()):
            entry = entry_at(self._pack, at, self._format)
            if entry.kind in _OTHER_KINDS or entry.base in other_kinds:
                other_kinds.add(at)
            elif self._size(entry) in SIZES and file_named_by(self._content(entry)):
                return True
        return False

    def _size(self, entry: PackEntry) -> int:
        if entry.base is None:
            return entry.size
        return delta_sizes(self._inflated(entry))[1]

    def _content(self, entry: PackEntry) -> bytes:
        deltas = []
        while entry.base is not None:
            deltas.append(self._inflated(entry))
            base = entry.base
            at = base if isinstance(base, int) else self._offsets[bytes.fromhex(base)]
            entry = entry_at(self._pack, at, self._format)

        content = self._inflated(entry)
        for delta in reversed(deltas):
            self._spend(delta_sizes(delta)[1])
            content = b"".join(apply_delta(content, delta))
        return content

    def _inflated(self, entry: PackEntry) -> bytes:
        self._spend(entry.size)
        stream = zlib.decompressobj()
        end = entry.data_at + entry.size + _DEFLATE_OVERHEAD_BYTES
        content = stream.decompress(self._pack[entry.data_at : end])
        if len(content) != entry.size:
            raise _TooLarge
        return content

    def _spend(self, size_bytes: int) -> None:
        self._left_bytes -= max(size_bytes, CHARGED_BYTES_MIN)
        if self._left_bytes < 0:
            raise _TooLarge
