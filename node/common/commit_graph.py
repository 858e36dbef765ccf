"""Decides whether git may read a repository's commit-graph (K5). All functions do blocking I/O.

A node writes the graph as a chain: a text file that lists the checksums of its layers, oldest
first. git verifies no checksum when it loads a graph, so a damaged one would give wrong answers.
A correct checksum does not prove that the content is true, so no decision may rest on the graph.
"""

import os
import re
import stat
from pathlib import Path

from node.common.lru_cache import LruCache
from node.protocol.model.object_format import OID_PATTERN, ObjectFormat

GRAPHS = "objects/info/commit-graphs"
CHAIN = f"{GRAPHS}/commit-graph-chain"
SINGLE_FILE = "objects/info/commit-graph"
"""Only other programs write this file, for example ``git gc``. git prefers it to the chain."""

CHAIN_BYTES_MAX = 64 * 1024
READ_BYTES = 1024**2
REMEMBERED_MAX = 4096

_CHAIN = re.compile(f"(?:{OID_PATTERN}\n)+".encode())
_verdicts = LruCache[tuple[object, ...], bool](REMEMBERED_MAX)


def is_sound(folder: Path) -> bool:
    """Whether the repository has a commit-graph, and all of its checksums are correct.
    A layer is read again only if its stat has changed. Never raises."""
    try:
        layers = layers_of(folder)
        foreign = os.path.lexists(folder / SINGLE_FILE)
        return bool(layers) and not foreign and all(map(_was_intact, layers))
    except OSError:
        return False


def layers_of(folder: Path) -> list[Path]:
    """Returns the files that the chain lists, or none if the chain is missing or malformed."""
    try:
        with (folder / CHAIN).open("rb") as file:
            chain = file.read(CHAIN_BYTES_MAX)
    except FileNotFoundError, NotADirectoryError, IsADirectoryError:
        return []
    if not _CHAIN.fullmatch(chain):
        return []
    return [folder / GRAPHS / f"graph-{checksum}.graph" for checksum in chain.decode().split()]


def is_intact(layer: Path) -> bool:
    """Reads the layer, and compares its checksum with its trailer and its name."""
    checksum = layer.stem.removeprefix("graph-")
    object_format = ObjectFormat.of(checksum)
    hasher = object_format.hasher()
    with layer.open("rb") as file:
        left = os.fstat(file.fileno()).st_size - object_format.oid_bytes
        while left > 0 and (piece := file.read(min(left, READ_BYTES))):
            hasher.update(piece)
            left -= len(piece)
        trailer = file.read(READ_BYTES)
    return hasher.digest().hex() == trailer.hex() == checksum


def _was_intact(layer: Path) -> bool:
    found = layer.lstat()
    key = (layer, found.st_ino, found.st_size, found.st_mtime_ns, found.st_mode)
    verdict = _verdicts.get(key)
    if verdict is None:
        verdict = _verdicts.put(key, stat.S_ISREG(found.st_mode) and is_intact(layer))
    return verdict
