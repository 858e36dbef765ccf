"""Reads and writes the files that are named by their SHA-256, and that backups share.

A *file* is such a name, as ``file_of`` returns it. Its *stored name* is the same, unless encryption
conceals the digest. A bucket never replaces an object, so a file that is damaged or is being pruned
is stored again, as a further *generation* with the suffix ``~1``, ``~2`` and so on. A reader takes
the first sound one.

git needs plain local files. Unless the store has those, recently used files are kept in ``TMPDIR``.
"""

import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from tempfile import SpooledTemporaryFile, TemporaryDirectory

from node.cli.backup.folder.records import Damaged, Missing, reading_errors
from node.cli.backup.stores.encryption import Plain
from node.cli.backup.stores.store import Entry, Store, Write
from node.cli.client.disk_map import DiskMap, disk_set, temporary_writes
from node.cli.client.errors import CommandError
from node.storage.files import link_or_copy

GENERATIONS_MAX = 10
CACHE_BYTES_MAX = 256 * 1024**2
CACHE_FILES_MAX = 1000
BLOCK_BYTES = 256 * 1024

_STORED = re.compile(
    r"files/[0-9a-f]{2}/[0-9a-f]{64}"
    r"\.(pack|idx|snapshot|history|lfs|bundle|table|spare|keys)(\.age)?(~[0-9])?"
)


def file_of(digest: str, kind: str) -> str:
    return f"files/{digest[:2]}/{digest}.{kind}"


def digest_in(file: str) -> str:
    return file.rpartition("/")[2].partition(".")[0]


def first_generation(stored: str) -> str:
    return stored.partition("~")[0]


class _OtherContent(Exception):
    def __init__(self, digest: str) -> None:
        self.digest = digest


class Files:
    """``plain`` is the store's directory, if git can read the files there."""

    def __init__(self, store: Store, encryption: Plain, plain: Path | None) -> None:
        self.unusable: DiskMap[str, bool] = disk_set()
        """The stored names that a new backup must not rely on."""
        self.relied_on: DiskMap[str, bool] = disk_set()
        """In a shared store, the stored names that a new backup has written or found reusable."""
        self.suspected: set[str] = set()
        """The stored names that were found damaged. They count only if they pass a new check."""
        self._store = store
        self._encryption = encryption
        self._plain = plain
        self._cache = _Cache()

    def close(self) -> None:
        self._cache.close()

    def stored_name(self, file: str) -> str:
        digest, _, kind = file.rpartition("/")[2].partition(".")
        return file_of(self._encryption.conceal(digest), kind) + self._encryption.suffix

    def entries(self) -> Iterator[Entry]:
        """Yields all that could belong to a backup, under the stored names."""
        return (each for each in self._store.entries("files") if _STORED.fullmatch(each.name))

    def has(self, file: str, size_bytes: int | None = None) -> bool:
        """Whether the file exists with this size. Its content is read only if it is suspected."""
        return any(self._presumed_sound(file, size_bytes))

    def can_reuse(self, file: str, size_bytes: int | None = None) -> bool:
        """Like ``has``, for a new backup that will then refer to the file."""
        if not self._store.is_shared:
            return any(self._presumed_sound(file, size_bytes))
        for name in self._presumed_sound(file, size_bytes):
            if name not in self.unusable:
                self.relied_on[name] = True
                return True
        return False

    def _presumed_sound(self, file: str, size_bytes: int | None) -> Iterator[str]:
        """Suspected generations come last, so that one which has been replaced is not read."""
        suspected = []
        for name in self._existing(file, size_bytes):
            if name in self.suspected:
                suspected.append(name)
            else:
                yield name
        for name in suspected:
            if name not in self.unusable:
                with suppress(Damaged):
                    self.check(name)
                    yield name

    def _generations(self, file: str) -> Iterator[str]:
        first = self.stored_name(file)
        yield first
        yield from (f"{first}~{number}" for number in range(1, GENERATIONS_MAX))

    def _existing(self, file: str, size_bytes: int | None = None) -> Iterator[str]:
        for name in self._generations(file):
            stored_bytes = self._store.size(name)
            if stored_bytes is None:
                continue
            if size_bytes is None or self._encryption.fits(stored_bytes, size_bytes):
                yield name

    # ---------------------------------------------------------------------------------- reading

    def check(self, stored: str, write: Write = len) -> int:
        """Reads a stored name, and returns the size of its content. Raises ``Damaged``."""
        digest = sha256()
        size_bytes = 0

        def take(piece: bytes) -> None:
            nonlocal size_bytes
            size_bytes += len(piece)
            digest.update(piece)
            write(piece)

        try:
            with reading_errors(stored):
                self._encryption.decrypt(self._store.read(stored), take)
            file = file_of(digest.hexdigest(), first_generation(stored).split(".")[1])
            if self.stored_name(file).rpartition("/")[2] != Path(first_generation(stored)).name:
                raise Damaged(stored, "does not match its checksum")
        except Damaged:
            self.unusable[stored] = True
            raise
        self.suspected.discard(stored)
        return size_bytes

    def local(self, file: str) -> Path:
        """Returns a checked plain copy, which may disappear when two more files have been used.
        Raises ``Damaged``."""
        return self._first_sound(file, partial(self._local, file))

    def content(self, file: str) -> bytes:
        """Reads and checks a small file. Raises ``Damaged``."""
        if self._cache.has(file):
            with temporary_writes():
                return self._cache.path(file).read_bytes()
        return self._first_sound(file, self._content)

    def _content(self, stored: str) -> bytes:
        content = bytearray()
        self.check(stored, content.extend)
        return bytes(content)

    def _first_sound[Result](self, file: str, read: Callable[[str], Result]) -> Result:
        first = self.stored_name(file)
        try:
            return read(first)
        except Damaged:
            for name in self._existing(file):
                if name != first:
                    with suppress(Damaged):
                        return read(name)
            raise

    def _local(self, file: str, stored: str) -> Path:
        if self._plain:
            self.check(stored)
            return self._plain / stored
        if not self._cache.has(file):
            with self._cache.adding(file) as write:
                self.check(stored, write)
        return self._cache.path(file)

    def link(self, file: str, link: Path, *, checked: bool) -> None:
        """Makes the file readable at ``link``, which is in ``TMPDIR``. Raises ``Damaged``."""
        if self._plain and not checked:
            target = self._plain / next(self._existing(file), file)
        else:
            target = self.local(file)
        with temporary_writes():
            if self._plain:
                link_or_copy(target, link)
            else:
                os.link(target, link)

    # ---------------------------------------------------------------------------------- writing

    def put(
        self, pieces: Iterable[bytes], kind: str, expected: str = "", size_bytes: int = 0
    ) -> str:
        """Stores a file, unless its SHA-256 differs from ``expected``. Returns the actual SHA-256.
        Without ``expected``, the content waits in ``TMPDIR`` until its name is known."""
        if expected:
            try:
                self._put(pieces, file_of(expected, kind), size_bytes)
            except _OtherContent as other:
                return other.digest
            return expected
        digest = sha256()
        with SpooledTemporaryFile(BLOCK_BYTES) as spool:
            for piece in pieces:
                digest.update(piece)
                with temporary_writes():
                    spool.write(piece)
            size_bytes = spool.tell()
            with temporary_writes():
                spool.seek(0)
            file = file_of(digest.hexdigest(), kind)
            if not (self._store.is_shared and self._has_sound(file)):
                self._put(iter(lambda: spool.read(BLOCK_BYTES), b""), file, size_bytes)
        return digest.hexdigest()

    def _has_sound(self, file: str) -> bool:
        for name in self._existing(file):
            if name not in self.unusable:
                with suppress(Damaged):
                    self.check(name)
                    self.relied_on[name] = True
                    return True
        return False

    def _put(self, pieces: Iterable[bytes], file: str, size_bytes: int) -> None:
        name = self._free_name(file)
        digest = sha256()
        with ExitStack() as stack:
            is_cached = not (self._plain or file.endswith((".lfs", ".keys", ".bundle", ".spare")))
            keep: Write = stack.enter_context(self._cache.adding(file)) if is_cached else len

            def watched() -> Iterator[bytes]:
                for piece in pieces:
                    digest.update(piece)
                    keep(piece)
                    yield piece

            try:
                with self._store.creating(name, size_bytes) as write:
                    self._encryption.encrypt(watched(), write)
                    if digest.hexdigest() != digest_in(file):
                        raise _OtherContent(digest.hexdigest())
            except FileExistsError:
                if not self._store.is_shared:
                    raise
                self._check_found(name)
        self.suspected.discard(name)
        if self._store.is_shared:
            self.relied_on[name] = True

    def _check_found(self, name: str) -> None:
        """Another run has stored the file meanwhile, or an answer was lost. If it has been pruned
        since, the backup notices that before it is published."""
        try:
            self.check(name)
        except Missing:
            return
        except Damaged as error:
            raise CommandError(f"{error}; run the backup again") from error

    def _free_name(self, file: str) -> str:
        if not self._store.is_shared:
            return self.stored_name(file)
        for name in self._generations(file):
            if self._store.size(name) is None and name not in self.unusable:
                return name
        raise CommandError(
            f"{self.stored_name(file)} has no usable name left; "
            "see: gitquorum manual run/backup-buckets#damaged-files"
        )


class _Cache:
    """The most recently used files. The last two stay whatever their size: a pack and its index."""

    def __init__(self) -> None:
        self._folder: TemporaryDirectory[str] | None = None
        self._sizes: dict[str, int] = {}

    def has(self, file: str) -> bool:
        if file not in self._sizes:
            return False
        self._sizes[file] = self._sizes.pop(file)
        return True

    def path(self, file: str) -> Path:
        with temporary_writes():
            self._folder = self._folder or TemporaryDirectory(prefix="gitquorum-backup-")
        return Path(self._folder.name, Path(file).name)

    @contextmanager
    def adding(self, file: str) -> Iterator[Write]:
        self._make_room()
        unfinished = self.path("unfinished")
        with temporary_writes():
            opened = unfinished.open("wb")

        def write(piece: bytes) -> None:
            with temporary_writes():
                opened.write(piece)

        try:
            yield write
            size_bytes = opened.tell()
            with temporary_writes():
                opened.close()  # Windows does not rename an open file
                unfinished.replace(self.path(file))
            self._sizes.pop(file, None)
            self._sizes[file] = size_bytes
        finally:
            with suppress(OSError):  # closing repeats a write that has failed
                opened.close()

    def _make_room(self) -> None:
        total = sum(self._sizes.values())
        while len(self._sizes) > 1 and (
            total > CACHE_BYTES_MAX or len(self._sizes) >= CACHE_FILES_MAX
        ):
            oldest = next(iter(self._sizes))
            total -= self._sizes.pop(oldest)
            self.path(oldest).unlink()

    def close(self) -> None:
        if self._folder:
            self._folder.cleanup()
