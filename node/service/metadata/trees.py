"""A directory tree, stored as commits: the parents of a folder are its entries, and its message
lists their names.

A change rewrites only the folders above the changed entries, and what it removes is unreachable at
once. Git's own trees have the same properties, but one ``git log`` can read commits, and can skip
those that the node already knows.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping
from itertools import chain
from zlib import crc32

import msgspec

from node.service.metadata.commits import MetadataCommit, PackBuilder

Path = tuple[str, ...]

PATH_LENGTH = 3


def path_of(number: int) -> Path:
    """Returns a path that spreads IDs over two levels of 16 folders."""
    return *f"{crc32(b'%d' % number) & 255:02x}", str(number)


def is_folder(commit: MetadataCommit) -> bool:
    return commit.message.startswith(b"[")


def entries_of(folder: MetadataCommit | None) -> dict[str, MetadataCommit]:
    return (
        dict(zip(msgspec.json.decode(folder.message), folder.parents, strict=True))
        if folder
        else {}
    )


def changed(
    builder: PackBuilder, root: MetadataCommit | None, changes: Mapping[Path, MetadataCommit | None]
) -> MetadataCommit:
    """Returns the tree with these entries replaced. ``None`` removes an entry.
    Empty folders are removed, except the root."""
    entries = entries_of(root)
    below = defaultdict[str, dict[Path, MetadataCommit | None]](dict)
    for path, entry in changes.items():
        below[path[0]][path[1:]] = entry
    for name, inner in below.items():
        entry = inner[()] if () in inner else changed(builder, entries.get(name), inner)
        if entry and (entry.parents or () in inner):
            entries[name] = entry
        else:
            entries.pop(name, None)
    return builder.commit(msgspec.json.encode(list(entries)) + b"\n", tuple(entries.values()))


def values_of[Value](
    commit: MetadataCommit, depth: int, decode: Callable[[MetadataCommit], Value]
) -> tuple[Value, ...]:
    """Decodes the entries that are ``depth`` levels below ``commit``.
    Each commit must always be decoded in the same way."""
    if commit.decoded is None:
        parts = (values_of(each, depth - 1, decode) for each in commit.parents)
        commit.decoded = tuple(chain.from_iterable(parts)) if depth else (decode(commit),)
    values: tuple[Value, ...] = commit.decoded
    return values
