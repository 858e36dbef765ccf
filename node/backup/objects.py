"""Reads a saved repository's objects with stock git, through a temporary repository that links to
the saved packs."""

import os
import tempfile
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from node.backup.folder import Folder, Saved, file_of, files_of
from node.backup.proof import pages_in
from node.catalog.repositories import ENABLED_TAG, LIST_PREFIXES, Lists
from node.client.disk_lists import lists_of
from node.client.disk_map import temporary_writes
from node.client.errors import CommandError
from node.client.sending.local import LocalRepository
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import SIZES, file_named_by
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register

BLOBS_AT_ONCE = 10_000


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
def objects_of(folder: Folder, register: Register) -> Iterator[Objects]:
    """Checks every pack first. Raises ``Damaged``."""
    packs = [each.pack for each in register.packs.values()]
    for file in (file for pack in packs for file in files_of(pack)):
        folder.check(file)
    with linked(folder, packs, register.object_format) as objects:
        yield objects


@contextmanager
def linked(
    folder: Folder, packs: Iterable[PackRef], object_format: ObjectFormat
) -> Iterator[Objects]:
    """Creates a temporary repository that links to the packs. The packs are not verified."""
    with ExitStack() as stack:
        with temporary_writes():
            objects = Objects(
                Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-restore-")))
            )
            objects.create(object_format)
            for pack in packs:
                for file in files_of(pack):
                    link = Path(objects.path, "objects", "pack", pack.name + Path(file).suffix)
                    link.symlink_to((folder.path / file).absolute())
        yield objects


def lists_in(folder: Folder, saved: Saved, access: Register) -> Lists:
    """Reads the repository lists from a saved snapshot of ``gitquorum/access``.
    Raises ``Damaged`` and ``CommandError``."""
    if ENABLED_TAG not in access.refs:
        return Lists()
    with (
        objects_of(folder, access) as objects,
        (folder.path / file_of(saved.snapshot, "snapshot")).open("rb") as lines,
    ):
        tags = (
            (tag, oid)
            for page in pages_in(lines)
            for tag, oid, _ in page.refs
            if tag.startswith(LIST_PREFIXES)
        )
        return lists_of(tags, lambda oids: dict(zip(oids, objects.blobs(list(oids)), strict=True)))


def unlisted_pointers(
    folder: Folder, register: Register, packs: Collection[PackRef]
) -> dict[str, Digest]:
    """Maps LFS pointers in the packs to their large files, unless the register lists the file.
    Includes unreachable pointers. A repository has such pointers after ``git push --mirror``
    without ``git lfs push --all``.

    Raises:
        CommandError: git cannot read the packs.
    """
    found: dict[str, Digest] = {}
    if not packs:
        return found
    with linked(folder, packs, register.object_format) as objects:
        listing = map(
            str.split,
            objects.lines(
                "cat-file", "--batch-all-objects", "--unordered", "--buffer", "--batch-check"
            ),
        )
        small = [oid for oid, kind, *size in listing if kind == "blob" and int(size[0]) in SIZES]
        for first in range(0, len(small), BLOBS_AT_ONCE):
            oids = small[first : first + BLOBS_AT_ONCE]
            files = zip(oids, map(file_named_by, objects.blobs(oids)), strict=True)
            found |= {oid: file for oid, file in files if file and file not in register.files}
    return found


def reached_files(
    folder: Folder, register: Register, pointers: dict[str, Digest]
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
