"""Reads a saved repository's objects with stock git, through a temporary repository that links to
the saved packs."""

import os
import tempfile
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from node.cli.backup.folder.backup_set import Backup, BackupSet, Damaged, Saved, file_of, files_of
from node.cli.backup.folder.files import CACHE_BYTES_MAX
from node.cli.backup.folder.proof import lines_of, pages_in, saved_value, value_of
from node.cli.client.disk_lists import lists_of
from node.cli.client.disk_map import temporary_writes
from node.cli.client.errors import CommandError
from node.cli.client.sending.local import LocalRepository
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import SIZES, file_named_by
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import ENABLED_TAG, LIST_PREFIXES, Lists, cluster_tag
from node.service.repositories.snapshot_reports import Signers
lazy from node.storage.git.packs.packfile import EntryKind, MalformedPack
lazy from node.storage.git.receive import small_pack

BLOBS_AT_ONCE = 10_000
SMALL_PACK_BYTES = 128 * 1024
SMALL_SCALE = 8
"""A pack of this size, with up to 512 objects, is read faster in this process than by git."""


class Objects(LocalRepository):
    def blobs(self, oids: list[str]) -> list[bytes]:
        with (
            temporary_writes(),
            self.reading("cat-file", "--buffer", "--batch=%(objectsize)", given=oids) as stream,
        ):
            output = stream.read()
        found = []
        at = 0
        for _ in oids:
            start = output.index(b"\n", at) + 1
            size = output[at : start - 1]
            if not size.isdigit():
                raise CommandError(f"an object of the backup cannot be read: {size.decode()}")
            found.append(output[start : start + int(size)])
            at = start + int(size) + 1
        return found

    def git(self, *arguments: str, lines: Iterable[str] = ()) -> str:
        """Like ``run``, with the repository as git's working directory."""
        return self.run("-C", str(self.path), *arguments, given=lines)


@contextmanager
def objects_of(folder: BackupSet, register: Register) -> Iterator[Objects]:
    """Checks every pack first. Raises ``Damaged``."""
    packs = [each.pack for each in register.packs.values()]
    with linked(folder, packs, register.object_format, checked=True) as objects:
        yield objects


def cluster_record(folder: BackupSet, backup: Backup, key: str) -> bytes | None:
    """Returns a record that the saved cluster kept about itself, or ``None`` if it had none."""
    found = _tagged(folder, backup, lambda tag: tag == cluster_tag(key))
    return found[0] if found else None


def cluster_records(folder: BackupSet, backup: Backup, prefix: str) -> list[bytes]:
    """Like ``cluster_record``, for all keys that begin with ``prefix``."""
    return _tagged(folder, backup, lambda tag: tag.startswith(cluster_tag(prefix)))


def _tagged(folder: BackupSet, backup: Backup, is_wanted: Callable[[str], bool]) -> list[bytes]:
    if ACCESS_REPOSITORY.key not in backup.repositories:
        return []
    register = value_of(folder, backup, ACCESS_REPOSITORY.key)
    oids = [str(ref.oid) for tag, ref in register.refs.items() if is_wanted(tag)]
    if not oids:
        return []
    with objects_of(folder, register) as objects:
        return objects.blobs(oids)


@contextmanager
def linked(
    folder: BackupSet,
    packs: Iterable[PackRef],
    object_format: ObjectFormat,
    *,
    checked: bool = False,
) -> Iterator[Objects]:
    """Creates a temporary repository that links to the packs. With ``checked``, an unsound pack
    raises ``Damaged``. Otherwise it raises ``CommandError``, here or when git reads it."""
    with ExitStack() as stack:
        with temporary_writes():
            objects = Objects(
                Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-restore-")))
            )
            objects.create(object_format)
        for pack in packs:
            for file in files_of(pack):
                link = Path(objects.path, "objects", "pack", pack.name + Path(file).suffix)
                try:
                    folder.stored.link(file, link, checked=checked)
                except Damaged as error:
                    if checked:
                        raise
                    raise CommandError(str(error)) from error
        yield objects


def lists_in(folder: BackupSet, saved: Saved, signers: Signers) -> Lists:
    """Reads the repository lists from a saved snapshot of ``gitquorum/access``.
    Raises ``Damaged`` and ``CommandError``."""
    access = saved_value(folder, ACCESS_REPOSITORY.key, saved, signers)
    if ENABLED_TAG not in access.refs:
        return Lists()
    with objects_of(folder, access) as objects:
        tags = (
            (tag, oid)
            for page in pages_in(lines_of(folder, saved))
            for tag, oid, _ in page.refs
            if tag.startswith(LIST_PREFIXES)
        )
        return lists_of(tags, lambda oids: dict(zip(oids, objects.blobs(list(oids)), strict=True)))


class PointerSearch:
    """Runs ``unlisted_pointers`` on a few packs at a time. A pack that is added right after it was
    stored need not be downloaded again."""

    def __init__(self, folder: BackupSet, register: Register) -> None:
        self._folder = folder
        self._register = register
        self._added: set[str] = set()
        self._waiting: list[PackRef] = []
        self._found: dict[str, Digest] = {}
        self._failure: CommandError | None = None

    def add(self, pack: PackRef) -> None:
        if pack.name in self._added:
            return
        self._added.add(pack.name)
        self._waiting.append(pack)
        if sum(each.size_bytes for each in self._waiting) >= CACHE_BYTES_MAX // 2:
            self._search()

    def result(self) -> dict[str, Digest]:
        """Raises ``CommandError`` if git could not read a pack."""
        self._search()
        if self._failure:
            raise self._failure
        return self._found

    def _search(self) -> None:
        packs = self._waiting[::-1]  # those that were stored last are still at hand
        self._waiting = []
        try:
            self._found |= unlisted_pointers(self._folder, self._register, packs)
        except CommandError as error:
            self._failure = error


def unlisted_pointers(
    folder: BackupSet, register: Register, packs: Collection[PackRef]
) -> dict[str, Digest]:
    """Maps LFS pointers in the packs to their large files, unless the register lists the file.
    Includes unreachable pointers. A repository has such pointers after ``git push --mirror``
    without ``git lfs push --all``.

    Raises:
        CommandError: git cannot read the packs.
    """
    found: dict[str, Digest] = {}

    def note(blobs: Iterable[tuple[str, bytes]]) -> None:
        files = ((oid, file_named_by(blob)) for oid, blob in blobs)
        found.update((oid, file) for oid, file in files if file and file not in register.files)

    larger = []
    for pack in packs:
        try:
            parsed = small_objects(folder, pack)
        except Damaged as error:
            raise CommandError(str(error)) from error
        if parsed is None:
            larger.append(pack)
            continue
        note(
            (oid.hex(), content)
            for oid, (kind, content) in parsed.items()
            if kind is EntryKind.BLOB and len(content) in SIZES
        )
    if not larger:
        return found
    with linked(folder, larger, register.object_format) as objects:
        listing = map(
            str.split,
            objects.lines(
                "cat-file", "--batch-all-objects", "--unordered", "--buffer", "--batch-check"
            ),
        )
        small = [oid for oid, kind, *size in listing if kind == "blob" and int(size[0]) in SIZES]
        for first in range(0, len(small), BLOBS_AT_ONCE):
            oids = small[first : first + BLOBS_AT_ONCE]
            note(zip(oids, objects.blobs(oids), strict=True))
    return found


def small_objects(folder: BackupSet, pack: PackRef) -> dict[bytes, small_pack.Object] | None:
    """Reads a small pack without git, or returns ``None``. Raises ``Damaged``."""
    if pack.size_bytes > SMALL_PACK_BYTES:
        return None
    content = folder.stored.content(file_of(pack.sha256, "pack"))
    with suppress(MalformedPack):
        return small_pack.SmallPack(content, pack.object_format, scale=SMALL_SCALE).objects
    return None


def reached_files(
    folder: BackupSet, register: Register, pointers: dict[str, Digest]
) -> dict[Digest, str]:
    """Returns one path for each large file that is reachable from a ref.
    Raises ``CommandError``."""
    tips = {ref.oid for ref in register.refs.values()}
    if not (pointers and tips):
        return {}
    with linked(folder, register.needs(0).packs, register.object_format) as objects:
        reached = (
            line.partition(" ")
            for line in objects.lines("rev-list", "--objects", "--stdin", given=tips)
        )
        return {
            pointers[oid]: os.fsencode(path).decode(errors="replace")
            for oid, _, path in reached
            if oid in pointers
        }
