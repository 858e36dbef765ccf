"""Removes the files that a crash left behind. ``remove_leftovers`` runs first at startup, under the
data directory's lock.

Everything that the journal references is kept (O4). In repositories, only files whose names mark
them as unfinished are removed: ``*.lock`` (created by git and this program; not a valid ref name)
and ``tmp_*``. The caller chooses the repositories: startup cleans the repositories that were being
written, and a scrub cleans every repository.
"""

import os
import shutil
from collections import Counter
from collections.abc import Generator, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from node.protocol.model.names import BadRepositoryName, RepositoryName
from node.storage.git.locations import QUARANTINE, STAGE
from node.storage.git.receive.index_pack import remove
from node.storage.git.repositories import Repositories
from node.storage.volumes import own_entries


def remove_leftovers(
    data_dir: Path, repositories: Repositories, packs_in_use: set[str]
) -> Mapping[str, int]:
    """Cleans the quarantine, stage and trash folders.
    Returns how many entries were removed from each."""
    quarantines = _children(data_dir / QUARANTINE)
    for folder in quarantines:
        # A git process that outlived a killed node may still be writing there.
        shutil.rmtree(folder, ignore_errors=True)
        remove(folder)
    stages = _stages(data_dir / STAGE, packs_in_use)
    return {"quarantines": len(quarantines), "stages": stages, "trash": repositories.empty_trash()}


def tidy(repositories: Repositories, name: str, before_ns: int | None) -> Mapping[str, int]:
    """Removes a repository's unfinished files. If ``before_ns`` is given, newer files are kept."""
    counts: Counter[str] = Counter()
    with repositories.alone(name) as folder:
        for path in list(_unfinished(folder)) if folder else ():
            with suppress(FileNotFoundError):  # git has finished the file in the meantime
                if before_ns is None or path.lstat().st_mtime_ns < before_ns:
                    path.unlink()
                    counts["locks" if path.name.endswith(".lock") else "temporaries"] += 1
    return counts


def may_be_untidy(folder: str | Path) -> bool:
    """Whether any name below the folder looks unfinished. It is much faster than ``tidy``."""
    try:
        with os.scandir(folder) as entries:
            return any(
                entry.name.startswith("tmp_")
                or entry.name.endswith(".lock")
                or entry.is_symlink()
                or (entry.is_dir() and may_be_untidy(entry.path))
                for entry in entries
            )
    except OSError, RecursionError:
        return True


def staged(data_dir: Path) -> set[str]:
    """Returns the SHA-256 of every pack that has at least one staged file."""
    return {path.name.partition(".")[0] for path in _children(data_dir / STAGE)}


def _stages(folder: Path, packs_in_use: set[str]) -> int:
    gone = set()
    for path in _children(folder):
        sha256 = path.name.partition(".")[0]
        if sha256 not in packs_in_use:
            path.unlink()
            gone.add(sha256)
    return len(gone)


def on_disk(data_dir: Path) -> Generator[str]:
    """Yields the names of the repositories on disk.
    Other entries in the data directory do not belong to this program.
    If the node cannot read an owner's folder, the checks of its repositories report that."""
    for owner in own_entries(data_dir) if data_dir.is_dir() else ():
        if owner.name.startswith(".") or owner.is_symlink() or not owner.is_dir():
            continue
        with os.scandir(owner) as entries:
            for entry in entries:
                if entry.name.endswith(".git") and entry.is_dir(follow_symlinks=False):
                    with suppress(BadRepositoryName):
                        yield str(
                            RepositoryName.parse(f"{owner.name}/{entry.name.removesuffix('.git')}")
                        )


def _unfinished(folder: Path) -> Iterator[Path]:
    yield from (path for path in _files(folder, depth=1) if path.name.endswith(".lock"))
    for here, _, files in os.walk(folder / "refs"):
        yield from (Path(here, name) for name in files if name.endswith(".lock"))
    objects = _files(folder / "objects", depth=2)
    yield from (
        path for path in objects if path.name.startswith("tmp_") or path.name.endswith(".lock")
    )


def _files(folder: Path, depth: int) -> Iterator[Path]:
    for path in _children(folder):
        if path.is_dir() and not path.is_symlink():
            if depth > 1:
                yield from _files(path, depth - 1)
        else:
            yield path


def _children(folder: Path) -> list[Path]:
    return list(folder.iterdir()) if folder.is_dir() else []
