"""Maintains git's multi-pack index, so that a repository does not get slower with every push.

Every push leaves a pack, and git opens the index of every pack when it looks for an object: 400
small pushes made the next push three times slower. ``git multi-pack-index write`` puts all object
names into one file beside the packs. This file helps until the packs are repacked (K1), and does
not modify them. For a pack that is newer than the file, git uses the pack's own index. The file may
list a pack that is not synced yet. After a power cut, replay restores that pack or removes the file
(F4). In a large repository the file has a bitmap (``repacker.make_bitmap``), and the two are always
written together.
"""

import os
import re
import struct
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import IO

from node.common.ports.object_checker import INDEX_OVER_PACKS, PART_INDEX
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat
from node.storage.git.process import Git

ERROR_CHARS_MAX = 500
NEW_PACKS = 32
"""The number of new packs after which the index is rewritten."""
NAMES_BYTES_MAX = 64 * 1024**2
READ_BYTES = 1024**2
NAME_BYTES_MAX = 96
"""Enough for the file name of a pack's index in any object format."""

_PACK = re.compile(f"pack-{OID_PATTERN}".encode())
_HASH_VERSION_AT = 5
_SHA256_VERSION = b"\2"


def write_index(git: Git, folder: Path, left_out: AbstractSet[str] = frozenset()) -> str:
    """Writes the index, omitting the packs in ``left_out`` (K4). Returns git's error, or "" on
    success. A missing index only slows the repository down, but the error may indicate an
    unreadable pack. Runs in a worker thread."""
    if bitmap_of(folder):
        return ""
    environment = git.environment({}, {"GIT_DIR": str(folder)})
    arguments = ["multi-pack-index", "write", "--no-progress"]
    lines = ""
    if left_out:
        arguments.append("--stdin-packs")
        lines = "".join(
            f"{file}\n"
            for file in os.listdir(folder / "objects" / "pack")
            if file.endswith(".idx") and file.removesuffix(".idx") not in left_out
        )

    spawned = git.spawn(arguments, environment, folder)
    try:
        spawned.process.communicate(lines.encode())
        code, errors = spawned.wait()
    finally:
        spawned.end()
    if code:
        return f"multi-pack-index write ended with {code}: {errors.strip()[-ERROR_CHARS_MAX:]}"
    return ""


def rewrite_index(git: Git, folder: Path, left_out: AbstractSet[str] = frozenset()) -> str:
    """Rewrites an existing index from scratch, because the old file may be damaged.
    Runs in a worker thread."""
    existed = drop_index(folder)
    return write_index(git, folder, left_out) if existed else ""


def drop_index(folder: Path) -> bool:
    """Removes the multi-pack index and its bitmap. Returns whether the index existed."""
    path = folder / INDEX_OVER_PACKS
    existed = os.path.lexists(path)
    for each in (path, *beside_index(path.parent)):
        each.unlink(missing_ok=True)
    return existed


def beside_index(packs: Path) -> list[Path]:
    """Returns the multi-pack index's companion files: bitmaps, their verdicts
    (``pack_reuse.py``), and the extra files that git wrote before version 2.36."""
    return list(packs.glob(f"{PART_INDEX}-*"))


def bitmap_of(folder: Path) -> Path | None:
    """Returns the path of the current index's bitmap, if it has one."""
    try:
        with (folder / INDEX_OVER_PACKS).open("rb") as file:
            size = os.fstat(file.fileno()).st_size
            trailer_at = size - _format_in_header(file).oid_bytes
            file.seek(max(trailer_at, 0))
            checksum = file.read().hex()
            path = folder / f"{INDEX_OVER_PACKS}-{checksum}.bitmap"
    except FileNotFoundError:
        return None
    return path if path.is_file() else None


def has_valid_trailer(path: Path) -> bool:
    """Whether a file ends in the checksum of everything before it."""
    with path.open("rb", buffering=0) as file:
        # A bitmap is named after the checksum of its index.
        checksum = path.stem.removeprefix(PART_INDEX).removeprefix("-")
        object_format = ObjectFormat.of(checksum) if checksum else _format_in_header(file)
        body = object_format.hasher()
        tail = b""
        while piece := file.read(READ_BYTES):
            held = tail + piece
            body.update(held[: -object_format.oid_bytes])
            tail = held[-object_format.oid_bytes :]
    return body.digest() == tail


def _format_in_header(index: IO[bytes]) -> ObjectFormat:
    """Returns the object format of a multi-pack index, without moving the file position."""
    is_sha256 = os.pread(index.fileno(), 1, _HASH_VERSION_AT) == _SHA256_VERSION
    return ObjectFormat.SHA256 if is_sha256 else ObjectFormat.SHA1


def named_in_index(folder: Path) -> set[str]:
    """Returns the names of the packs in the index.
    Reads only the start of the file, where the names are stored."""
    try:
        with (folder / INDEX_OVER_PACKS).open("rb") as file:
            (count,) = struct.unpack(">8xL", file.read(12))
            beginning = file.read(min(1024 + NAME_BYTES_MAX * count, NAMES_BYTES_MAX))
            return {name.decode() for name in _PACK.findall(beginning)}
    except FileNotFoundError, struct.error:
        return set()


def drop_index_naming(folder: Path, pack_name: str) -> None:
    """Removes the index if it lists this pack.
    The index is rebuilt after ``NEW_PACKS`` more packs."""
    path = folder / INDEX_OVER_PACKS
    if path.is_file() and pack_name.encode() in path.read_bytes():
        drop_index(folder)
