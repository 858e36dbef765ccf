"""Makes a saved repository's objects readable by stock git, through a temporary repository that links to the saved packs."""

import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from node.command.backup.folder import Folder, files_of
from node.command.disk_map import temporary_writes
from node.command.output import CommandError
from node.command.repo.importing.local import LocalRepository
from node.protocol.model.change import PackRef
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register


class Objects(LocalRepository):
    def blobs(self, oids: list[str]) -> list[bytes]:
        with temporary_writes(), self.reading("cat-file", "--buffer", "--batch=%(objectsize)", given=oids) as stream:
            output = stream.read()
        found, at = [], 0
        for _ in oids:
            start = output.index(b"\n", at) + 1
            if not (size := output[at : start - 1]).isdigit():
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
def linked(folder: Folder, packs: Iterable[PackRef], object_format: ObjectFormat) -> Iterator[Objects]:
    """Creates a temporary repository that links to the packs. The packs are not verified."""
    with ExitStack() as stack:
        with temporary_writes():
            objects = Objects(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-restore-"))))
            objects.create(object_format)
            for pack in packs:
                for file in files_of(pack):
                    link = Path(objects.path, "objects", "pack", pack.name + Path(file).suffix)
                    link.symlink_to((folder.path / file).absolute())
        yield objects
