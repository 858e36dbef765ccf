"""The notes with which a verification tells later runs and pruners which files are damaged.

    partial/c04e….pack.damaged    an empty note about ``files/c0/c04e….pack``

A note only raises a suspicion: the file is read again before it is reused or replaced
(``files.py``). So a false or outdated note costs one read, and credentials that cannot delete may
leave it behind.
"""

from collections.abc import Iterable
from contextlib import suppress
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

    def load(self) -> None:
        """Casts suspicion on the files that have a note."""
        notes = (PurePosixPath(each.name) for each in self._records.entries("partial"))
        names = (note.stem for note in notes if note.suffix == SUFFIX)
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

    def remove_outdated(self) -> None:
        """Removes the notes about files that are gone, or that have proved sound since ``load``."""
        with suppress(OSError, BucketRefused):
            for name in self._noted:
                if name not in self._files.suspected or self._store.size(name) is None:
                    self._records.delete(_note_of(name))


def _note_of(stored: str) -> str:
    return f"partial/{PurePosixPath(stored).name}{SUFFIX}"
