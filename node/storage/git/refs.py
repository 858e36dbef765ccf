"""The ref table of a bare repository on disk: a view of the register that stock git can read.

The register in the journal is authoritative, so this module does not check old values, and repairs
a half-written state by writing it again. The order of writes matters, because ``git upload-pack``
may read concurrently. The order is the same as in git (``files-backend.c``), which reads loose
files before ``packed-refs``. So a deleted ref is removed from ``packed-refs`` first, and the loose
file of a packed ref is removed last. Temporary files end in ``.lock``, so git never mistakes them
for refs, and they are removed at startup.

A small batch is written as loose files. A large batch, or the deletion of a packed ref, rewrites
``packed-refs`` in full. Nothing is fsynced here: ``Touched`` collects every changed file and
directory for ``sync``.
"""

import os
import shutil
from collections.abc import Mapping
from io import BytesIO
from pathlib import Path

from dulwich.objects import ObjectID
from dulwich.refs import Ref as DulwichRef
from dulwich.refs import write_packed_refs

from node.protocol.model.ids import RefName
from node.protocol.model.refs import Ref, RefTable
from node.records.catalog.repositories import stays_on_disk
from node.storage.files import rewrite_all

LOOSE_UPDATES_MAX = 16
"""A batch with more updates rewrites ``packed-refs``, which writes one file instead of many."""

COMPONENT_BYTES_MAX = 250
"""The maximum length of a ref name component.
A longer component would not fit in a file name once ``.lock`` is added."""


class Touched:
    """Files and directories that changed since the last ``sync``. They are kept as strings, because
    creating and hashing a ``Path`` costs more than writing a small file."""

    def __init__(self) -> None:
        self.paths: set[str] = set()
        self.written: set[str] = set()
        """Changed files that ``StatCache`` has not recorded yet."""

    def file(self, path: str | Path, *, written: bool = True) -> None:
        """Marks a file and its directory for syncing.
        Pass ``written=False`` if the file did not have to be rewritten."""
        path = str(path)
        self.paths |= {path, path.rpartition("/")[0]}
        if written:
            self.written.add(path)

    def entry(self, path: Path) -> None:
        """Records that ``path`` was created or removed, so only its directory needs a sync."""
        self.paths.add(str(path.parent))
        self.written.add(str(path))


def storable(ref: RefName) -> bool:
    """Whether a file system can store the name as a loose ref."""
    return all(len(part.encode()) <= COMPONENT_BYTES_MAX for part in ref.split("/"))


def in_files(refs: RefTable, name: RefName) -> bool:
    """Whether this ref is written to git's files.
    The tags of names and rights may be kept only in the journal (N7)."""
    return refs.resident is refs or not stays_on_disk(name)


class RefFiles:
    """Writes ``refs/``, ``packed-refs`` and ``HEAD`` of the repository at ``folder``.
    Only one writer may run at a time."""

    def __init__(self, folder: Path, touched: Touched) -> None:
        self._folder = folder
        self._touched = touched

    def update(self, changed: Mapping[RefName, Ref | None], table: Mapping[RefName, Ref]) -> int:
        """Writes the changed refs; a value of ``None`` deletes the ref.
        Returns the number of loose refs written."""
        deleted = [ref for ref, value in changed.items() if value is None]
        many = len(changed) > LOOSE_UPDATES_MAX or not all(map(storable, changed))
        if many or self._packed(deleted):
            self._write_packed(table)
            for ref in changed:
                self._remove_loose(ref)
            return 0

        for ref in deleted:
            self._remove_loose(ref)
        loose = {ref: value for ref, value in changed.items() if value is not None}
        for ref, value in loose.items():
            self._write_loose(ref, value)
        return len(loose)

    def replace(self, table: Mapping[RefName, Ref]) -> None:
        """Replaces all existing refs with ``table``.
        Afterwards all refs are packed, and none is loose."""
        self._write_packed(table)
        for folder, folders, files in os.walk(self._folder / "refs", topdown=False):
            here = Path(folder)
            links = [name for name in folders if (here / name).is_symlink()]
            for name in files + links:
                (here / name).unlink()
                self._touched.entry(here / name)
            if here.parent != self._folder and here.parent != self._folder / "refs":
                here.rmdir()
                self._touched.entry(here)
        (self._folder / "refs" / "heads").mkdir(parents=True, exist_ok=True)

    def point_head(self, ref: RefName, *, anew: bool = False) -> None:
        """Points HEAD at ``ref``.
        Skips the write if HEAD is correct, unless ``anew`` is true, as it must be in a replay."""
        path = f"{self._folder}/HEAD"
        text = f"ref: {ref}\n".encode()
        if anew or not _says(path, text):
            self._write(path, text)

    def _packed(self, refs: list[RefName]) -> bool:
        if not refs:
            return False
        try:
            packed = (self._folder / "packed-refs").read_bytes()
        except FileNotFoundError:
            return False
        return any(b" " + ref.encode() + b"\n" in packed for ref in refs)

    def _write_packed(self, table: Mapping[RefName, Ref]) -> None:
        refs = {}
        peeled = {}
        for ref, value in table.items():
            name = DulwichRef(ref.encode())
            refs[name] = ObjectID(value.oid.encode())
            if value.peeled:
                peeled[name] = ObjectID(value.peeled.encode())

        file = BytesIO()
        write_packed_refs(file, refs, peeled)
        # The header promises git that every annotated tag has its peeled value, and that the refs
        # are sorted bytewise.
        text = file.getvalue().replace(b" peeled\n", b" peeled fully-peeled sorted \n", 1)
        self._write(f"{self._folder}/packed-refs", text)

    def _write_loose(self, ref: RefName, value: Ref) -> None:
        path = f"{self._folder}/{ref}"
        if not os.path.isfile(path):
            self._make_room(Path(path))
        self._write(path, value.oid.encode() + b"\n")

    def _make_room(self, path: Path) -> None:
        """Removes anything in the way of the ref at ``path`` (empty folders, stale files).
        The register is authoritative."""
        if path.is_dir():
            shutil.rmtree(path)
        missing = []
        for parent in path.parents:
            if parent.is_dir():
                break
            if parent.is_symlink() or parent.exists():
                parent.unlink()
            missing.append(parent)
        for parent in reversed(missing):
            parent.mkdir()
            self._touched.entry(parent)

    def _remove_loose(self, ref: RefName) -> None:
        path = self._folder / ref
        if not storable(ref):
            return
        try:
            path.unlink()
        except FileNotFoundError, NotADirectoryError:
            # The ref has no loose file. One of its parent folders may have become a ref.
            return
        except IsADirectoryError:
            return
        self._touched.entry(path)

        namespace = self._folder / "refs"
        for parent in path.parents:
            if parent.parent == namespace or os.listdir(parent):
                break
            parent.rmdir()
            self._touched.entry(parent)

    def _write(self, path: str, text: bytes) -> None:
        rewrite_all(path, f"{path}.lock", text)
        self._touched.file(path)


def _says(path: str, text: bytes) -> bool:
    """Returns whether ``path`` is a regular file with this content."""
    if os.path.islink(path) or not os.path.isfile(path):
        return False
    with open(path, "rb", buffering=0) as file:
        return file.read(len(text) + 1) == text
