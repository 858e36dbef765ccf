"""The notes that a restore leaves in the backup folder, for pruning and for later runs.

    partial/000007-3f9a….restore    a restore of backup 7 has begun; it holds the command, and is
                                    removed when the restore ends
    partial/000007.accounts         the position of ``gitquorum/access`` after the accounts of
                                    backup 7 were written back
    partial/000008-superseded.restore
                                    a takeover has left backup 8 behind

A restore must also work from a read-only or full disk, so a note that cannot be written is skipped.
So is one that could not be deleted again. The cluster's own history then still shows which
repositories are half restored (``remainder.py``).

Releases 0.8.0 to 0.10.0 wrote the last kind. It is still read, because it is the only sign of the
takeover in a folder to which 0.7.0 has added a backup since.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import PurePosixPath

import msgspec

from node.cli.backup.folder.backup_set import BackupSet, Damaged
from node.common.ports.errors import BucketFailed
from node.protocol.model.ids import Position

NOTE_BYTES_MAX = 64 * 1024
_SUPERSEDED = "-superseded.restore"


class Notes:
    """A ``request`` identifies a restore apart from the backup's number: the cluster, the
    repositories and the new name."""

    def __init__(self, folder: BackupSet) -> None:
        self._folder = folder
        self._records = folder.records

    @contextmanager
    def restoring(
        self, number: int, request: Sequence[str], command: str, *, chosen: bool = False
    ) -> Iterator[None]:
        """Leaves a note behind unless the block ends normally. If the operator has ``chosen`` the
        number, the note protects the backup, but no restore of the last backup continues from it:
        the operator may have stopped a wrong choice."""
        last, numbered = (
            f"partial/{number:06}-{self._digest(each)}.restore"
            for each in (request, ("--number", *request))
        )
        self._write(numbered if chosen else last, os.fsencode(command))
        yield
        for note in (last, numbered):
            with suppress(OSError, BucketFailed):
                self._records.delete(note)

    def interrupted(self, request: Sequence[str] | None = None) -> dict[int, str]:
        """Maps the numbers of backups to the commands that began to restore them and have not
        ended."""
        ending = ".restore" if request is None else f"-{self._digest(request)}.restore"
        found = self._records.names("partial", ending)
        notes = sorted(note for note in found if not note.endswith(_SUPERSEDED))
        return {
            number: os.fsdecode(self._read(note)) for note in notes if (number := _number(note))
        }

    def superseded(self) -> set[int]:
        """A note stays even if its backup is restored later. So it counts only while the newest
        backup has no lineage."""
        noted = set(map(_number, self._records.names("partial", _SUPERSEDED)))
        return noted.intersection(self._folder.numbers())

    def wrote_accounts(self, number: int, position: Position) -> None:
        self._write(f"partial/{number:06}.accounts", msgspec.json.encode(position))

    def accounts_written_at(self, number: int) -> Position | None:
        with suppress(msgspec.DecodeError):
            return msgspec.json.decode(self._read(f"partial/{number:06}.accounts"), type=Position)
        return None

    def keep_only(self, numbers: Sequence[int]) -> None:
        """Removes the notes about all other backups."""
        for note in self._records.names("partial", ".restore", ".accounts"):
            if _number(note) not in numbers:
                self._records.delete(note)

    def _digest(self, request: Sequence[str]) -> str:
        digest = sha256(msgspec.json.encode(request)).hexdigest()
        return self._folder.encryption.conceal(digest)[:16]

    def _write(self, note: str, content: bytes) -> None:
        with suppress(OSError, BucketFailed):
            if self._folder.store.can_delete():
                self._records.overwrite(note, content)

    def _read(self, note: str) -> bytes:
        with suppress(Damaged):
            return self._records.read(note, NOTE_BYTES_MAX)
        return b""


def _number(note: str) -> int:
    digits = PurePosixPath(note).stem.partition("-")[0]
    return int(digits) if digits.isdecimal() else 0
