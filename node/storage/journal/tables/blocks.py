"""The format of old history (K7): consecutive rows of one repository, compressed into one row of
``history_blocks``.

A block stores the exact text of its rows. The block's checksum replaces the rows' checksums, and
also covers the block's keys. A custom encoding would save only about a tenth more than zlib does.
"""

import zlib
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from node.storage.journal.tables.rows import HistoryRow, row_sum

ROWS_MAX = 256
TEXT_BYTES_MAX = 1024**2
"""The maximum size of a block's text, since reading one row unpacks the whole block.
A larger change gets its own block."""


class Block(NamedTuple):
    """One row of ``history_blocks``, column for column."""

    repository: str
    first_version: int
    last_version: int
    sum: int
    packed: bytes

    @classmethod
    def of(cls, rows: Sequence[HistoryRow]) -> Block:
        """Compresses the rows. Takes a few milliseconds, mostly without holding the GIL."""
        kept = [
            (row.sequence, row.digest, row.change, row.certificate, row.committed_at_ms)
            for row in rows
        ]
        # Skips short matches, which compress hashes badly.
        packer = zlib.compressobj(strategy=zlib.Z_FILTERED)
        packed = packer.compress(msgspec.msgpack.encode(kept)) + packer.flush()
        keys = rows[0].repository, rows[0].version, rows[-1].version
        return cls(*keys, row_sum("history_blocks", *keys, packed), packed)

    def rows(self, since: int = 0, until: int | None = None) -> list[HistoryRow]:
        """Returns the rows of versions ``since + 1 … until``, or an empty list if the block is
        damaged."""
        if (
            row_sum(
                "history_blocks",
                self.repository,
                self.first_version,
                self.last_version,
                self.packed,
            )
            != self.sum
        ):
            return []
        try:
            kept = _DECODER.decode(zlib.decompress(self.packed))
        except zlib.error, msgspec.DecodeError, UnicodeError:
            # The block was edited, and its checksum was updated to match.
            return []

        found = []
        for version, columns in enumerate(kept, self.first_version):
            if version > since and (until is None or version <= until):
                sequence, digest, change, certificate, at_ms = columns
                row = HistoryRow.of(
                    sequence,
                    self.repository,
                    version,
                    digest=digest,
                    change=change,
                    certificate=certificate,
                    at_ms=at_ms,
                )
                found.append(row)
        return found


COLUMNS = ", ".join(Block._fields)
_DECODER = msgspec.msgpack.Decoder(list[tuple[int, str, str, str | None, int]])
