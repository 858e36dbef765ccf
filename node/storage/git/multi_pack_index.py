"""One index over many packs, so that a repository does not slow down with every push.

Every push leaves a pack, and git opens the index of every pack when it looks for an object: 400 small pushes made the next push
three times slower. ``git multi-pack-index write`` puts all object names into one file beside the packs. It helps until they are
joined (K1), and changes none of them. For packs that are newer than the file, git uses their own index.
The file may name a pack that is not synced yet. After a power cut, replay brings that pack back, or removes the file (F4).
"""

import os
import re
import struct
from collections.abc import Set as AbstractSet
from pathlib import Path

from node.ports.objects import INDEX_OVER_PACKS
from node.storage.git.process import Git

SAID_CHARS_MAX = 500
NEW_PACKS = 32
"""New packs before the file is written again."""
NAMES_BYTES_MAX = 64 * 1024**2

_PACK = re.compile(rb"pack-[0-9a-f]{40}")


def write_index(git: Git, folder: Path, left_out: AbstractSet[str] = frozenset()) -> str:
    """In a worker thread. Returns why git failed, or an empty string. Without the file the repository is only slower; but git
    may have failed because it could not read a pack. K4: it does not name the packs that are ``left_out``."""
    environment = git.environment({}, {"GIT_DIR": str(folder)})
    files = os.listdir(folder / "objects" / "pack") if left_out else ()
    lines = "".join(f"{file}\n" for file in files if file.endswith(".idx") and file.removesuffix(".idx") not in left_out)
    arguments = ["multi-pack-index", "write", "--no-progress", *(["--stdin-packs"] if left_out else [])]
    spawned = git.spawn(arguments, environment, folder)
    try:
        spawned.process.communicate(lines.encode())
        code, errors = spawned.wait()
    finally:
        spawned.end()
    return f"multi-pack-index write ended with {code}: {errors.strip()[-SAID_CHARS_MAX:]}" if code else ""


def rewrite_index(git: Git, folder: Path, left_out: AbstractSet[str] = frozenset()) -> str:
    """Writes the file again if there is one, without reading the damaged one. In a worker thread."""
    path = folder / INDEX_OVER_PACKS
    if not path.exists():
        return ""
    path.unlink()
    return write_index(git, folder, left_out)


def named_in_index(folder: Path) -> set[str]:
    """The packs that the file names. git writes them first, so the rest is not read."""
    try:
        with (folder / INDEX_OVER_PACKS).open("rb") as file:
            (count,) = struct.unpack(">8xL", file.read(12))
            return {name.decode() for name in _PACK.findall(file.read(min(1024 + 64 * count, NAMES_BYTES_MAX)))}
    except (FileNotFoundError, struct.error):
        return set()


def drop_index_naming(folder: Path, pack_name: str) -> None:
    """Removes the file if it names this pack. The next ``NEW_PACKS`` bring a new one."""
    path = folder / INDEX_OVER_PACKS
    if path.is_file() and pack_name.encode() in path.read_bytes():
        path.unlink()
