"""The notes with which a verification tells later runs and pruners which files are damaged or
missing.

    partial/c04e….pack.damaged    an empty note about ``files/c0/c04e….pack``

A note only raises a suspicion: the file is read again before it is reused or replaced
(``files.py``). So a false or outdated note costs one read, and credentials that cannot delete may
leave it behind. A run looks at the files of unchanged repositories only if there is a new note.
"""

from collections.abc import Container, Iterable
from contextlib import suppress
from hashlib import sha256
from pathlib import PurePosixPath

from node.cli.backup.folder.files import Files
from node.cli.backup.folder.records import Records
from node.cli.backup.stores.store import Store
from node.common.ports.errors import BucketRefused

SUFFIX = ".damaged"


class DamageNotes:
    def __init__(self, store: Store, records: Records, files: Files) -> None:
        self._store = store
        self._records = records
        self._files = files
        self._noted: set[str] = set()
        self.marks: set[str] = set()
        """One short text for each note. A note that is written again gets another."""

    def load(self) -> None:
        """Casts suspicion on the files that have a note."""
        notes = [each for each in self._records.entries("partial") if each.name.endswith(SUFFIX)]
        self.marks = {sha256(repr(each).encode()).hexdigest()[:16] for each in notes}
        names = (PurePosixPath(each.name).stem for each in notes)
        self._noted = {f"files/{name[:2]}/{name}" for name in names}
        self._files.suspected.update(self._noted)

    def write(self, stored_names: Iterable[str]) -> bool:
        """Returns False if the folder cannot be written, which a verification must survive."""
        self.load()
        # In a directory, ``create`` needs the exclusive lock.
        write = self._records.create if self._store.is_shared else self._records.overwrite
        try:
            for name in stored_names:
                if name not in self._noted:
                    write(_note_of(name), b"")
        except OSError, BucketRefused:
            return False
        return True

    def remove_outdated(self, needed: Container[str] = ()) -> None:
        """Removes the notes about files that have proved sound since ``load``, and about those that
        are gone, unless a backup has ``needed`` them."""
        with suppress(OSError, BucketRefused):
            for name in self._noted:
                is_gone = self._store.size(name) is None and name not in needed
                if is_gone or name not in self._files.suspected:
                    self._records.delete(_note_of(name))


def _note_of(stored: str) -> str:
    return f"partial/{PurePosixPath(stored).name}{SUFFIX}"
