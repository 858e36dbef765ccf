"""Stores how far the scrub has read old history, in a file beside the journal.

The file is no part of the journal's format. If it is missing or
damaged, the rotation starts from the beginning.
"""

from pathlib import Path

import msgspec

from node.common.ports.errors import StorageError
from node.common.ports.integrity import HistoryPlace
from node.storage.files import fsync, write_private_text
from node.storage.journal.tables.rows import row_sum

FILE_NAME = "scrubbed.json"


def load(folder: Path) -> HistoryPlace:
    try:
        content = (folder / FILE_NAME).read_bytes()
        place, checksum = msgspec.json.decode(content, type=tuple[HistoryPlace, int])
        is_intact = checksum == _sum(place)
    except OSError, msgspec.DecodeError, UnicodeError, OverflowError:
        return HistoryPlace()
    return place if is_intact else HistoryPlace()


def save(folder: Path, place: HistoryPlace) -> None:
    """Raises ``StorageError``."""
    try:
        write_private_text(folder / FILE_NAME, msgspec.json.encode((place, _sum(place))))
        fsync(folder)
    except OSError as error:
        raise StorageError(f"{folder / FILE_NAME} cannot be written: {error.strerror}") from error


def _sum(place: HistoryPlace) -> int:
    return row_sum("scrubbed", *place)
