"""The notes that a restore leaves in the backup folder, for pruning and for later runs.

    partial/000007-3f9a….restore    a restore of backup 7 has begun; it holds the command, and is
                                    removed when the restore ends
    partial/000007.accounts         the position of ``gitquorum/access`` after the accounts of
                                    backup 7 were written back

A restore must also work from a read-only or full disk, so a note that cannot be written is skipped.
The cluster's own history then still shows which repositories are half restored (``remainder.py``).
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path

import msgspec

from node.backup.folder import Folder
from node.protocol.model.ids import Position
from node.storage.files import fsync

NOTE_BYTES_MAX = 64 * 1024


class Notes:
    """A ``request`` identifies a restore apart from the backup's number: the cluster, the
    repositories and the new name."""

    def __init__(self, folder: Folder) -> None:
        self._path = folder.path / "partial"

    @contextmanager
    def restoring(
        self, number: int, request: Sequence[str], command: str, *, chosen: bool = False
    ) -> Iterator[None]:
        """Leaves a note behind unless the block ends normally. If the operator has ``chosen`` the
        number, the note protects the backup, but no restore of the last backup continues from it:
        the operator may have stopped a wrong choice."""
        last, numbered = (
            self._path / f"{number:06}-{_digest(each)}.restore"
            for each in (request, ("--number", *request))
        )
        self._write(numbered if chosen else last, os.fsencode(command))
        yield
        for note in (last, numbered):
            with suppress(OSError):
                note.unlink()

    def interrupted(self, request: Sequence[str] | None = None) -> dict[int, str]:
        """Maps the numbers of backups to the commands that began to restore them and have not
        ended."""
        notes = sorted(self._path.glob(f"*-{'*' if request is None else _digest(request)}.restore"))
        return {number: os.fsdecode(_read(note)) for note in notes if (number := _number(note))}

    def wrote_accounts(self, number: int, position: Position) -> None:
        self._write(self._path / f"{number:06}.accounts", msgspec.json.encode(position))

    def accounts_written_at(self, number: int) -> Position | None:
        with suppress(msgspec.DecodeError):
            return msgspec.json.decode(_read(self._path / f"{number:06}.accounts"), type=Position)
        return None

    def keep_only(self, numbers: Sequence[int]) -> None:
        """Removes the notes about all other backups."""
        for note in self._path.glob("*"):
            if note.suffix in (".restore", ".accounts") and _number(note) not in numbers:
                note.unlink()

    def _write(self, note: Path, content: bytes) -> None:
        with suppress(OSError):
            note.unlink(missing_ok=True)  # a leftover file may be a link
            with open(note, "xb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
                file.write(content)
            fsync(note)
            fsync(self._path)


def _digest(request: Sequence[str]) -> str:
    return sha256(msgspec.json.encode(request)).hexdigest()[:16]


def _number(note: Path) -> int:
    digits = note.stem.partition("-")[0]
    return int(digits) if digits.isdecimal() else 0


def _read(note: Path) -> bytes:
    with suppress(OSError), note.open("rb") as file:
        return file.read(NOTE_BYTES_MAX)
    return b""
