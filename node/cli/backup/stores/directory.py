"""Keeps backups in a directory. A lock on the marker admits one writer, or many readers."""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from stat import S_ISREG
from typing import BinaryIO

from node.cli.backup.stores.store import MARKERS, Entry, Write
from node.cli.client.errors import CommandError, Exit
from node.common.platform.locks import holding
from node.common.platform.users import is_root
from node.storage.files import fsync
from node.storage.gitignore import ignore_folder
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME

FOLDERS = ("backups", "files", "partial")
BLOCK_BYTES = 256 * 1024

_JOURNAL = Path(FOLDER_NAME, FILE_NAME)


class DirectoryStore:
    """Implements ``Store``."""

    is_shared = False

    def __init__(self, path: Path) -> None:
        self.unreadable: set[str] = set()
        self._path = path
        self._partial = path / "partial" / "file"

    def markers(self) -> list[str]:
        return [name for name in MARKERS if (self._path / name).is_file()]

    def is_empty(self) -> bool:
        return not self._path.is_dir() or not set(os.listdir(self._path)) - {"lost+found"}

    @contextmanager
    def opened(self, marker: str, *, create: bool, alone: bool) -> Iterator[None]:
        if create:
            self._path.mkdir(0o700, parents=True, exist_ok=True)
        with self._locked(marker, create=create, alone=alone):
            if create:
                ignore_folder(self._path)
            for name in FOLDERS if create else ():
                (self._path / name).mkdir(0o700, exist_ok=True)
            if alone:
                self._partial.unlink(missing_ok=True)
            yield

    def entries(self, folder: str) -> Iterator[Entry]:
        """Skips symlinked folders, so that pruning deletes no foreign files."""
        for file in self._path.glob("files/*/*" if folder == "files" else f"{folder}/*"):
            if folder == "files" and file.parent.is_symlink():
                continue
            with suppress(FileNotFoundError):
                status = file.lstat()
                name = file.relative_to(self._path).as_posix()
                yield Entry(name, status.st_size, status.st_mtime)

    def size(self, name: str) -> int | None:
        try:
            status = (self._path / name).stat()
        except FileNotFoundError, NotADirectoryError:
            return None
        return status.st_size if S_ISREG(status.st_mode) else None

    def refresh(self) -> None:
        """Nothing is cached."""

    def read(self, name: str) -> Iterator[bytes]:
        with (self._path / name).open("rb") as file:
            while block := file.read(BLOCK_BYTES):
                yield block

    @contextmanager
    def creating(self, name: str, size_bytes: int, *, retry: bool = True) -> Iterator[Write]:
        try:
            with _new_file(self._partial) as file:
                yield file.write
                file.flush()
                os.fsync(file.fileno())
            target = self._path / name
            target.parent.mkdir(0o700, exist_ok=True)
            self._partial.replace(target)
        except BaseException:
            self._partial.unlink(missing_ok=True)
            raise

    def overwrite(self, name: str, content: bytes) -> None:
        target = self._path / name
        with _new_file(target) as file:
            file.write(content)
        fsync(target)
        fsync(target.parent)

    def mark(self, marker: str, instead_of: str) -> None:
        (self._path / instead_of).replace(self._path / marker)

    def delete(self, name: str) -> None:
        (self._path / name).unlink(missing_ok=True)

    def can_delete(self) -> bool:
        return True

    def sync(self, folder: str) -> None:
        if folder != "files":
            fsync(self._path / folder)
            return
        for each in (*self._path.glob("files/*"), self._path / "files", self._path):
            fsync(each)
        # An unreadable parent needs no sync: this command did not create the folder.
        with suppress(PermissionError):
            fsync(self._path.resolve().parent)

    def close(self) -> None:
        """Nothing stays open."""

    @contextmanager
    def _locked(self, marker: str, *, create: bool, alone: bool) -> Iterator[None]:
        path = self._path
        is_foreign_to_root = is_root() and path.stat().st_uid != 0
        if is_foreign_to_root and any((path / name).is_symlink() for name in (marker, *FOLDERS)):
            raise CommandError(
                f"{path} belongs to another user and contains a symbolic link, "
                "so root does not use it"
            )
        if create:
            os.close(os.open(path / marker, os.O_RDONLY | os.O_CREAT, 0o600))
        busy = CommandError(
            f"another gitquorum command is using {path}: try again when that command has finished",
            Exit.UNAVAILABLE,
        )
        with holding(path / marker, busy, shared=not alone):
            yield


def check_suitable(path: Path) -> None:
    """Raises ``CommandError`` if backups should not be written there."""
    if os.path.isfile(path):
        raise CommandError(f"{path} is a file: specify a new or an empty folder", Exit.USAGE)
    parents = Path(os.path.realpath(path)).parents
    data = next((each for each in parents if os.path.isfile(each / _JOURNAL)), None)
    if data:
        raise CommandError(
            f"{data} is a node's data directory; a backup there would be lost with the node: "
            "use another disk",
            Exit.USAGE,
        )


def _new_file(path: Path) -> BinaryIO:
    path.unlink(missing_ok=True)  # a leftover file may be a link
    return open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600))
