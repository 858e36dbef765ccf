"""Stores the small files of many repositories in one file, which costs one sync or one request.

A bundle begins with a line of JSON that lists its repositories and its files. Their contents
follow. Only the entry of a repository says which of its files are in a bundle, so a reader must
``locate`` that first. A file of the same name outside the bundle is as good.

A repository joins a bundle only when it is first saved, so it never needs more than one. Once a
pack in a bundle is no longer needed, the backup moves the other files to a new bundle. Thus deleted
content is pruned as if it had a file of its own.
"""

import os
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from hashlib import sha256
from io import BytesIO
from itertools import chain
from pathlib import Path
from typing import override

import msgspec
from cachetools import LRUCache

from node.cli.backup.folder.files import Files, digest_in, file_of
from node.cli.backup.folder.records import Damaged
from node.cli.backup.stores.encryption import Plain
from node.cli.backup.stores.store import Store
from node.cli.client.disk_map import DiskMap, temporary_writes
from node.protocol.model.ids import RepoId

MEMBER_BYTES_MAX = 64 * 1024
FULL_BYTES = 1024**2
BYTES_MAX = 4 * FULL_BYTES
"""Beyond this size, even the files of the repository in progress are stored alone."""
CACHED_BUNDLES = 4

_ALONE = ("lfs", "table", "spare", "keys", "bundle")


@dataclass(frozen=True, slots=True)
class Bundled:
    """The files of one repository that are in a bundle."""

    digest: str
    size_bytes: int
    """The size of the whole bundle."""
    files: tuple[str, ...]

    @property
    def file(self) -> str:
        return file_of(self.digest, "bundle")

    def limited_to(self, needed: Collection[str]) -> Bundled | None:
        files = tuple(file for file in self.files if file in needed)
        return replace(self, files=files) if files else None


@dataclass(frozen=True, slots=True)
class _Header:
    repositories: list[RepoId]
    sizes: dict[str, int]


@dataclass(frozen=True, slots=True)
class Bundle:
    repositories: list[RepoId]
    contents: dict[str, bytes]


class BundledFiles(Files):
    """``Files`` that may be in bundles."""

    def __init__(self, store: Store, encryption: Plain, plain: Path | None) -> None:
        super().__init__(store, encryption, plain)
        self.salvages = False
        """Whether the intact files of a damaged bundle are read. Only a restore wants that, because
        the other commands must notice the damage."""
        self._places: DiskMap[str, tuple[str, int]] = DiskMap(tuple[str, int])
        """The digest and the size of the bundle in which each file was last located."""
        self._read = LRUCache[str, Bundle | Damaged](CACHED_BUNDLES)
        self._gathered: dict[str, bytes] = {}
        self._gathered_bytes = 0
        self._is_gathering = False
        self._own: Bundled | None = None

    # ---------------------------------------------------------------------------------- reading

    def locate(self, bundled: Bundled | None) -> None:
        if bundled:
            self._places.update(dict.fromkeys(bundled.files, (bundled.digest, bundled.size_bytes)))

    def is_bundled(self, file: str) -> bool:
        return file in self._gathered or file in self._places

    @override
    def has(self, file: str, size_bytes: int | None = None) -> bool:
        if file in self._gathered:
            return True
        if file in self._places:
            digest, bundle_bytes = self._places[file]
            if super().has(file_of(digest, "bundle"), bundle_bytes):
                return True
        return super().has(file, size_bytes)

    @override
    def content(self, file: str) -> bytes:
        if file in self._gathered:
            return self._gathered[file]
        if file not in self._places:
            return super().content(file)
        try:
            return self._member(file)
        except Damaged:
            with suppress(Damaged):
                return super().content(file)
            raise

    def _member(self, file: str) -> bytes:
        digest, _ = self._places[file]
        content = self.bundle(digest).contents.get(file, b"")
        if sha256(content).hexdigest() != digest_in(file):
            stored = self.stored_name(file_of(digest, "bundle"))
            raise Damaged(stored, "lacks an intact copy of one of its files")
        return content

    def bundle(self, digest: str) -> Bundle:
        """Raises ``Damaged``. A damaged bundle is not read again for each of its files."""
        if digest not in self._read:
            try:
                self._read[digest] = self._parsed(file_of(digest, "bundle"))
            except Damaged as error:
                self._read[digest] = error
        found = self._read[digest]
        if isinstance(found, Damaged):
            raise found
        return found

    def _parsed(self, file: str) -> Bundle:
        stream = BytesIO(self._remains(file))
        try:
            header = msgspec.json.decode(stream.readline(), type=_Header)
        except (msgspec.DecodeError, UnicodeError) as error:
            raise Damaged(self.stored_name(file), f"cannot be read: {error}") from error
        contents = {name: stream.read(size) for name, size in header.sizes.items()}
        return Bundle(header.repositories, contents)

    def _remains(self, file: str) -> bytes:
        """Returns a bundle's content. If it is salvaged, only ``_member`` checks it."""
        try:
            return super().content(file)
        except Damaged:
            remains = bytearray()
            if self.salvages:
                with suppress(Damaged):
                    self.check(self.stored_name(file), remains.extend)
            if not remains:
                raise
            return bytes(remains)

    @override
    def local(self, file: str) -> Path:
        if not self.is_bundled(file):
            return super().local(file)
        if not self._cache.has(file):
            content = self.content(file)
            with self._cache.adding(file) as write:
                write(content)
        return self._cache.path(file)

    @override
    def link(self, file: str, link: Path, *, checked: bool) -> None:
        if not self.is_bundled(file):
            super().link(file, link, checked=checked)
            return
        target = self.local(file)
        with temporary_writes():
            os.link(target, link)

    # ---------------------------------------------------------------------------------- writing

    @contextmanager
    def saving(self, own: Bundled | None, *, gathers: bool) -> Iterator[None]:
        """Encloses the work on one repository, which may reuse only its ``own`` bundle.
        If it ``gathers``, its small files are kept in memory until ``seal``."""
        self.locate(own)
        self._own = own
        self._is_gathering = gathers
        try:
            yield
        finally:
            self._own = None
            self._is_gathering = False

    @override
    def can_reuse(self, file: str, size_bytes: int | None = None) -> bool:
        if self._takes(file.rpartition(".")[2], size_bytes or 0):
            return file in self._gathered
        own = self._own
        if own and file in own.files and super().can_reuse(own.file, own.size_bytes):
            return True
        return super().can_reuse(file, size_bytes)

    def _takes(self, kind: str, size_bytes: int) -> bool:
        has_room = size_bytes <= MEMBER_BYTES_MAX and self._gathered_bytes < BYTES_MAX
        return self._is_gathering and has_room and kind not in _ALONE

    @override
    def put(
        self, pieces: Iterable[bytes], kind: str, expected: str = "", size_bytes: int = 0
    ) -> str:
        rest = iter(pieces)
        content = b""
        while self._takes(kind, max(size_bytes, len(content))):
            piece = next(rest, None)
            if piece is None:
                return self._gather(content, kind)
            content += piece
        return super().put(chain([content], rest), kind, expected, size_bytes)

    def _gather(self, content: bytes, kind: str) -> str:
        digest = sha256(content).hexdigest()
        self._gathered[file_of(digest, kind)] = content
        self._gathered_bytes += len(content)
        return digest

    @property
    def is_full(self) -> bool:
        return self._gathered_bytes >= FULL_BYTES

    def seal(self, needed: Mapping[RepoId, Iterable[str]]) -> dict[RepoId, Bundled]:
        """Stores the gathered files that these repositories need, and forgets the others."""
        gathered = self._gathered
        self._gathered = {}
        self._gathered_bytes = 0
        return self.put_bundle(gathered, needed)

    def put_bundle(
        self, contents: Mapping[str, bytes], needed: Mapping[RepoId, Iterable[str]]
    ) -> dict[RepoId, Bundled]:
        """Returns the repositories that need some of the ``contents``."""
        members = {
            key: own
            for key, files in needed.items()
            if (own := tuple(file for file in files if file in contents))
        }
        if not members:
            return {}
        sizes = {file: len(contents[file]) for files in members.values() for file in files}
        header = msgspec.json.encode(_Header(list(members), sizes)) + b"\n"
        digest = super().put([header, *(contents[file] for file in sizes)], "bundle")
        self._read.pop(digest, None)
        size_bytes = len(header) + sum(sizes.values())
        return {key: Bundled(digest, size_bytes, files) for key, files in members.items()}
