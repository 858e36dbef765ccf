"""Builds git commits and packs in memory, so that a client can push without starting a process.

Every commit contains a counter and random bytes, so no two pushes write the same object ID.
"""

import zlib
from dataclasses import dataclass
from itertools import count
from random import Random

from node.protocol.model.object_format import ObjectFormat
from tests.support.wire import ZERO

SHA256_SUFFIX = "-sha256"

_TYPES = {"commit": 1, "tree": 2, "blob": 3}
_WHO = b"Ada <ada@example.org> 1700000000 +0000"


@dataclass(frozen=True, slots=True)
class Commit:
    """A commit and its pack.
    The pack contains the commit, its tree and its blob, but not its parent."""

    oid: str
    pack: bytes


class Commits:
    """Generates the commits of one client."""

    def __init__(self, author: str, rng: Random) -> None:
        self._author = author
        self._rng = rng
        self._numbers = count(1)

    def on(
        self,
        parents: list[str],
        size_bytes: int = 60,
        object_format: ObjectFormat = ObjectFormat.SHA1,
    ) -> list[Commit]:
        """Builds one commit on top of each commit in ``parents``, all in one pack.
        The parent ``ZERO`` yields a root commit."""
        objects: list[tuple[str, bytes]] = []
        oids = []
        for parent in parents:
            text = f"{self._author} {next(self._numbers)}\n"
            blob = text.encode() + self._rng.randbytes(size_bytes)
            tree = b"100644 file\0" + bytes.fromhex(object_format.oid_of(b"blob", blob))
            lines = [b"tree " + object_format.oid_of(b"tree", tree).encode()]
            lines += [b"parent " + parent.encode()] if parent != ZERO else []
            commit = b"\n".join(
                [*lines, b"author " + _WHO, b"committer " + _WHO, b"", text.encode()]
            )
            objects += [("blob", blob), ("tree", tree), ("commit", commit)]
            oids.append(object_format.oid_of(b"commit", commit))
        pack = pack_of(objects, object_format)
        return [Commit(oid, pack) for oid in oids]


def format_of(repository: str) -> ObjectFormat:
    """Derives the object format of a test repository from the suffix of its name or URL."""
    return (
        ObjectFormat.SHA256
        if repository.removesuffix(".git").endswith(SHA256_SUFFIX)
        else ObjectFormat.SHA1
    )


def pack_of(objects: list[tuple[str, bytes]], object_format: ObjectFormat) -> bytes:
    """Builds a version 2 pack without deltas, as in gitformat-pack(5)."""
    parts = [b"PACK", (2).to_bytes(4, "big"), len(objects).to_bytes(4, "big")]
    for kind, content in objects:
        parts += [_entry_header(_TYPES[kind], len(content)), zlib.compress(content, 1)]
    body = b"".join(parts)
    return body + object_format.hasher(body).digest()


def _entry_header(kind: int, size: int) -> bytes:
    byte = kind << 4 | size & 15
    size = size >> 4
    header = bytearray()
    while size:
        header.append(byte | 0x80)
        byte = size & 0x7F
        size = size >> 7
    header.append(byte)
    return bytes(header)
