"""Caches the stat result of each repository file, as of the last time that this program wrote or
verified it.

git does not report a missing file until it needs it, and does not verify the data that it copies
out of a pack. So before a git process starts for a repository, the stat of each of its files is
compared with the cache. If another program wrote, emptied, removed or replaced a file, or made it
unreadable, this is detected before the first byte of an answer is sent. Such a file is only
suspect, not necessarily damaged: the caller checks it, and calls ``trust`` if it is correct.

Bit rot below the file system is not detected, nor are changes by a program that restores the mtime.
The ctime is ignored, because it also changes when a staged hard link to the file is removed.
Additional files are not detected either, since git finds objects only through names that are cached
here or listed in a pack's index.

The cache is in memory and bounded. Packs that were evicted, or written before this process began,
are judged by their mtime: this program rounds it to whole seconds, whereas any other writer leaves
it with nanosecond precision.
"""

import os
import stat
import threading
from collections import OrderedDict
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from node.common.ports.object_checker import INDEX_OVER_PACKS, Suspicion

FILES_MAX = 50_000
"""The maximum number of cached files in total (about 10 MB).
The least recently checked repository is evicted first."""

GONE = 0
UNKNOWN = -1
"""This value never equals a real signature."""
PACKS = (".pack", ".idx")
FOREIGN = ("shallow", "info/grafts", "commondir", "objects/info/alternates")
"""Files that this program never writes. They make git read a truncated history, or another
repository's refs and objects. For example, running ``git fetch --depth`` in the folder creates
``shallow``."""
ALWAYS = ("HEAD", "config", "packed-refs", INDEX_OVER_PACKS, *FOREIGN)
"""These files are always checked, even if this program never wrote them, because git reads them
whenever they exist."""


FOLDERS = (".", "objects/pack", "refs")
"""git does not recognise a repository if any of these folders is missing."""


def signature(path: str | Path) -> int:
    """Returns a value that changes with the file, or ``GONE`` if the file is unreadable. For a
    folder, only the mode is used, because its timestamps change whenever a file is added or
    removed."""
    try:
        found = os.lstat(path)
    except OSError:
        return GONE
    if stat.S_ISDIR(found.st_mode):
        return found.st_mode
    return hash((found.st_ino, found.st_size, found.st_mtime_ns, found.st_mode)) or 1


def _sealed(path: str) -> int:
    """Marks a pack as verified by rounding its mtime to whole seconds, and returns the file's
    signature."""
    if path.endswith(PACKS):
        # The file is gone or cannot be changed, so it is checked again later.
        with suppress(OSError):
            at_s = int(os.lstat(path).st_mtime)
            os.utime(path, (at_s, at_s), follow_symlinks=False)
    return signature(path)


def _pack_signature(path: str) -> int:
    """Returns the file's signature, or ``UNKNOWN`` if another program was the last to write the
    file."""
    seen = signature(path)
    try:
        return seen if seen == GONE or os.lstat(path).st_mtime_ns % 10**9 == 0 else UNKNOWN
    except FileNotFoundError:
        return GONE  # an obsolete pack was just removed (K4)


class _StatEntry:
    """The cached signatures of one repository's files, keyed by relative path."""

    def __init__(self, files: dict[str, int]) -> None:
        self.files = files
        self.proved = False
        """Whether the repository's files have been compared with the register."""
        self.written = ""
        """The file that git is writing at this moment."""


class StatCache:
    """The cached signatures of the files of all repositories. Thread-safe."""

    def __init__(self, files_max: int = FILES_MAX) -> None:
        self._files_max = files_max
        self._lock = threading.Lock()
        self._known: OrderedDict[str, _StatEntry] = OrderedDict()
        self._files = 0

    def suspicion(self, name: str, folder: Path) -> Suspicion:
        """Returns the files that differ from the cache.
        The result is reliable only while the caller blocks all writers."""
        with self._lock:
            stat_entry = self._known.get(name)
            if stat_entry is None:
                stat_entry = self._known[name] = _StatEntry({})
                self._note(stat_entry, dict(_files(folder)))
            self._known.move_to_end(name)
            cached = dict.fromkeys(ALWAYS, GONE) | stat_entry.files
            written = stat_entry.written
        # Git cannot see a pack without an index, and a busy repository has thousands of those (K4).
        files = [
            (file, known)
            for file, known in cached.items()
            if not file.endswith(".pack") or f"{file.removesuffix('.pack')}.idx" in cached
        ]
        base = f"{folder}{os.sep}"
        touched = {}
        for file, known in files:
            current = signature(base + file)
            if current != known and file != written:
                touched[file] = current
        return Suspicion(not stat_entry.proved, touched, len(files))

    def trust(self, name: str, folder: Path, suspicion: Suspicion) -> None:
        """Marks the suspect files as trusted if they are unchanged since their check.
        The caller must block other writers."""
        unchanged = (
            file for file, then in suspicion.files.items() if signature(f"{folder}/{file}") == then
        )
        now = {file: _sealed(f"{folder}/{file}") for file in unchanged}
        with self._lock:
            if (stat_entry := self._known.get(name)) is not None:
                stat_entry.proved = True
                self._note(stat_entry, now)

    def created(self, name: str, folder: Path) -> None:
        """Records a new repository that this program has just written completely, so its first
        reader need not compare it with the register. The caller holds the repository's lock."""
        files = {file: signature(f"{folder}/{file}") for file in FOLDERS}
        self.forget(name)
        with self._lock:
            stat_entry = self._known[name] = _StatEntry({})
            stat_entry.proved = True
            self._note(stat_entry, files)

    def wrote(self, name: str, folder: Path, paths: Iterable[str]) -> None:
        """Records files that this program has just written or removed.
        The caller still holds the repository's lock."""
        base = f"{folder}/"
        now = {
            path[len(base) :] or ".": _sealed(path) for path in paths if f"{path}/".startswith(base)
        }
        with self._lock:
            if (stat_entry := self._known.get(name)) is not None:
                self._note(stat_entry, now)
                stat_entry.written = "" if stat_entry.written in now else stat_entry.written

    def writes(self, name: str, file: str) -> None:
        """Suspends the checks of a file while git writes it.
        The checks resume when ``wrote`` is called."""
        with self._lock:
            if (stat_entry := self._known.get(name)) is not None:
                stat_entry.written = file

    def forget(self, name: str) -> None:
        with self._lock:
            self._files -= len(self._known.pop(name, _StatEntry({})).files)

    def _note(self, stat_entry: _StatEntry, now: dict[str, int]) -> None:
        """Stores signatures. If the cache is full, evicts the least recently checked repositories,
        but keeps at least one."""
        self._files -= len(stat_entry.files)
        for file, seen in now.items():
            if seen == GONE:
                stat_entry.files.pop(file, None)
            else:
                stat_entry.files[file] = seen
        self._files += len(stat_entry.files)
        while len(self._known) > 1 and self._files > self._files_max:
            self._files -= len(self._known.popitem(last=False)[1].files)


def _files(folder: Path) -> Iterable[tuple[str, int]]:
    """Lists the files that git reads in a repository created by this program."""
    for name in (*FOLDERS, *ALWAYS):
        seen = signature(folder / name)
        if seen != GONE:
            yield name, seen
    for name in _names(folder / "objects" / "pack"):
        if name.endswith(PACKS):
            yield f"objects/pack/{name}", _pack_signature(f"{folder}/objects/pack/{name}")
    for here, _, names in os.walk(folder / "refs"):
        for name in names:
            if not name.endswith(".lock"):
                yield str(Path(here, name).relative_to(folder)), signature(Path(here, name))


def _names(folder: Path) -> list[str]:
    try:
        return os.listdir(folder)
    except OSError:
        return []
