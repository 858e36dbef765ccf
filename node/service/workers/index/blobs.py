"""Adds blobs to the index, and removes them.

A blob gets its number when a file first names it, and is read later. FTS5 writes to disk whenever
the numbers do not ascend, so blobs are read and removed in their order.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from compression import zstd
from itertools import batched

from node.protocol.model.lfs import file_named_by
from node.service.workers.index.database import Kind, folded, part_count, parts_of, stored_parts
from node.service.workers.index.objects import BATCH, Objects
from node.service.workers.searchable import SEARCHED_BYTES_MAX, searchable

READ_BYTES = 1024**2
"""How much is requested from git at once."""

_UNREAD = f"""
    SELECT DISTINCT id, oid, size FROM file JOIN blob ON id = blob
    WHERE repository = ? AND kind = {Kind.UNREAD} ORDER BY id"""


class Blobs:
    """Must be used within one transaction."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        last = db.execute("SELECT id, size FROM blob ORDER BY id DESC LIMIT 1").fetchone()
        self._next = last[0] + part_count(last[1]) if last else 1
        checked: dict[int, int] = {zstd.CompressionParameter.checksum_flag: 1}
        self._compressor = zstd.ZstdCompressor(options=checked)

    def number(self, objects: Objects, oids: Sequence[bytes]) -> list[int]:
        """Returns the numbers of these blobs, and adds those that are new."""
        numbers = dict[bytes, int]()
        for batch in batched(dict.fromkeys(oids), BATCH, strict=False):
            known = f"SELECT oid, id FROM blob WHERE oid IN ({','.join('?' * len(batch))})"
            numbers.update(self._db.execute(known, batch))
            new = [oid for oid in batch if oid not in numbers]
            sizes = objects.sizes([oid.hex() for oid in new]) if new else []
            for oid, size in zip(new, sizes, strict=True):
                kind = Kind.UNREAD if size <= SEARCHED_BYTES_MAX else Kind.TOO_LARGE
                self._db.execute(
                    "INSERT INTO blob VALUES (?, ?, ?, ?)", (self._next, oid, size, kind)
                )
                numbers[oid] = self._next
                self._next += part_count(size)
        return [numbers[oid] for oid in oids]

    def unread(self, repository: int) -> Iterator[list[tuple[int, bytes, int]]]:
        """Yields the repository's unread blobs in batches, each with its number, ID and size."""
        batch = list[tuple[int, bytes, int]]()
        size = 0
        for row in self._db.execute(_UNREAD, (repository,)).fetchall():
            batch.append(row)
            size += row[2]
            if len(batch) == BATCH or size >= READ_BYTES:
                yield batch
                batch = []
                size = 0
        if batch:
            yield batch

    def read(self, objects: Objects, batch: Sequence[tuple[int, bytes, int]]) -> None:
        names = [oid.hex() for _, oid, _ in batch]
        contents = objects.contents(names, READ_BYTES + SEARCHED_BYTES_MAX)
        for (blob, _, size), raw in zip(batch, contents, strict=True):
            text = searchable(raw)
            kind = Kind.BINARY
            if text is not None:
                kind = Kind.LFS_POINTER if file_named_by(raw) else Kind.TEXT
                for number, part in enumerate(parts_of(text, size), blob):
                    self._add_part(number, part)
            self._db.execute("UPDATE blob SET kind = ? WHERE id = ?", (kind, blob))

    def release(self, blobs: set[int]) -> None:
        """Removes those of the blobs that no file has any more."""
        db = self._db
        for blob in sorted(blobs):
            if db.execute("SELECT 1 FROM file WHERE blob = ? LIMIT 1", (blob,)).fetchone():
                continue
            delete = "DELETE FROM blob WHERE id = ? RETURNING size"
            for (size,) in db.execute(delete, (blob,)).fetchall():
                for number, part in enumerate(stored_parts(db, blob, part_count(size)), blob):
                    self._remove_part(number, part)
            db.execute("UPDATE state SET has_remains = 1")

    def _add_part(self, number: int, part: bytes) -> None:
        data = self._compressor.compress(part, zstd.ZstdCompressor.FLUSH_FRAME)
        self._db.execute("INSERT INTO text VALUES (?, ?)", (number, data))
        insert = "INSERT INTO part (rowid, text) VALUES (?, ?)"
        self._db.execute(insert, (number, folded(part.decode())))

    def _remove_part(self, number: int, part: bytes) -> None:
        delete = "INSERT INTO part (part, rowid, text) VALUES ('delete', ?, ?)"
        self._db.execute(delete, (number, folded(part.decode())))
        self._db.execute("DELETE FROM text WHERE part = ?", (number,))
