"""One index over many packs, so that a repository does not slow down with every push.

Every push leaves a pack, and git opens the index of every pack when it looks for an object: 400 small pushes made the next push
three times slower. ``git multi-pack-index write`` puts all object names into one file beside the packs. It removes and rewrites
nothing, so lagging voters can still download packs by name. For packs that are newer than the file, git uses their own index.
The file may name a pack that is not synced yet. After a power cut, replay brings that pack back, or removes the file (F4).
"""

from pathlib import Path

from node.ports.objects import INDEX_OVER_PACKS
from node.storage.git.process import Git

SAID_CHARS_MAX = 500
NEW_PACKS = 32
"""New packs before the file is written again."""


def write_index(git: Git, folder: Path) -> str:
    """In a worker thread. Returns why git failed, or an empty string. Without the file the repository is only slower; but git
    may have failed because it could not read a pack."""
    environment = git.environment({}, {"GIT_DIR": str(folder)})
    spawned = git.spawn(["multi-pack-index", "write", "--no-progress"], environment, folder)
    try:
        assert spawned.process.stdin is not None
        assert spawned.process.stdout is not None
        spawned.process.stdin.close()
        spawned.process.stdout.read()
        code, errors = spawned.wait()
    finally:
        spawned.end()
    return f"multi-pack-index write ended with {code}: {errors.strip()[-SAID_CHARS_MAX:]}" if code else ""


def rewrite_index(git: Git, folder: Path) -> str:
    """Writes the file again if there is one, without reading the damaged one. In a worker thread."""
    path = folder / INDEX_OVER_PACKS
    if not path.exists():
        return ""
    path.unlink()
    return write_index(git, folder)


def drop_index_naming(folder: Path, pack_name: str) -> None:
    """Removes the file if it names this pack. The next ``NEW_PACKS`` bring a new one."""
    path = folder / INDEX_OVER_PACKS
    if path.is_file() and pack_name.encode() in path.read_bytes():
        path.unlink()
