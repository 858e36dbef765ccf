"""The order of results, and the cursor that continues it.

Results are sorted by family, path and blob, so the identical files of forks are neighbors on every
node. A family is named after its first repository, which the client may not be allowed to read. So
a cursor names a readable member instead.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from typing import NamedTuple

import msgspec

from node.common.search.query import InvalidQuery
from node.protocol.search_queries import FileKey

START = FileKey("", b"", "")


class Cursor(NamedTuple):
    name: str
    """Of a repository."""
    path: bytes = b""
    """It is empty if the whole family has been searched."""
    blob: str = ""

    @classmethod
    def parse(cls, text: str) -> Cursor:
        """Raises ``InvalidQuery``."""
        try:
            return msgspec.msgpack.decode(urlsafe_b64decode(text + "=="), type=cls)
        except ValueError, msgspec.DecodeError:
            raise InvalidQuery("The cursor is not valid. Search again without it.") from None

    def __str__(self) -> str:
        return urlsafe_b64encode(msgspec.msgpack.encode(self)).decode().rstrip("=")


def end_of(family: str) -> FileKey:
    """Sorts after the family's files, and before those of the next family."""
    return FileKey(f"{family}\x01", b"", "")
