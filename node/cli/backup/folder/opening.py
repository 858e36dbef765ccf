"""Opens a backup folder for writing or reading: checks its marker and its secret, takes its lock,
and turns the errors of its store into advice."""

import errno
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from node.cli.backup.destination import Destination
from node.cli.backup.folder.backup_set import SECRET_CHECK, BackupSet, backup_file, marker_of
from node.cli.backup.folder.records import Damaged, Missing
from node.cli.backup.stores.directory import DirectoryStore, check_suitable
from node.cli.backup.stores.store import ENCRYPTED_MARKER
from node.cli.client.errors import CommandError, Exit
from node.common.ports.errors import BucketFailed, BucketRefused, BucketUnavailable


def is_encrypted(directory: Path) -> bool:
    return ENCRYPTED_MARKER in DirectoryStore(directory).markers()


@contextmanager
def writing(where: Path | Destination) -> Iterator[BackupSet]:
    """Initializes the folder if it is new or empty, and locks a directory exclusively.
    Raises ``CommandError``."""
    destination = Destination.of(where)
    if destination.path:
        check_suitable(destination.path)
    with _connected(destination) as folder:
        try:
            is_new = folder.store.is_empty()
            if not is_new and not _is_marked(folder):
                raise CommandError(
                    f"{folder} is not empty and is not a backup folder: "
                    "specify a new or an empty folder",
                    Exit.USAGE,
                )
            create = is_new or not folder.store.is_shared
            with folder.store.opened(marker_of(destination), create=create, alone=True):
                _check_secret(folder, create=True)
                yield folder
        except OSError as error:
            is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
            advice = _making_room(folder) if is_full else "check the folder"
            raise CommandError(
                f"{folder} cannot be written: {error.strerror}; "
                f"earlier backups are intact; {advice}"
            ) from error


def _making_room(folder: BackupSet) -> str:
    keep = len(folder.numbers()) // 2
    if not keep:
        return "make room, and run it again"
    return (
        "make room, and run it again; to remove old backups, run: "
        f"gitquorum backup prune {folder.quoted} --keep {keep}"
    )


@contextmanager
def reading(
    where: Path | Destination, *, alone: bool = False, locked: bool = True
) -> Iterator[BackupSet]:
    """Opens the folder without writing to it, so the disk may be full or read-only. In a directory,
    ``alone`` excludes all other commands. Unless it is ``locked``, backups may be added and pruned
    meanwhile, as in a bucket. Raises ``CommandError``."""
    with _connected(Destination.of(where)) as folder, ExitStack() as lock:
        if not _is_marked(folder):
            raise CommandError(
                f"{folder} is not a backup folder: specify a folder created by gitquorum backup",
                Exit.NOT_FOUND,
            )
        marker = marker_of(folder.destination)
        try:
            lock.enter_context(folder.store.opened(marker, create=False, alone=alone))
        except CommandError as error:
            # Opening also checks that the directory is safe to use.
            if locked or error.code is not Exit.UNAVAILABLE:
                raise
        if not locked:
            lock.close()
        if not folder.numbers():
            raise CommandError(f"{folder} contains no completed backup", Exit.NOT_FOUND)
        _check_secret(folder, create=False)
        yield folder


@contextmanager
def _connected(destination: Destination) -> Iterator[BackupSet]:
    """A bucket's error becomes a ``CommandError`` only here, so that no caller blames it on one
    repository or one file."""
    with closing(BackupSet(destination)) as folder:
        try:
            yield folder
        except BucketUnavailable as error:
            advice = "check the endpoint and the network, and run it again"
            raise CommandError(f"{folder}: {error}; {advice}", Exit.UNAVAILABLE) from error
        except BucketFailed as error:
            if isinstance(error, BucketRefused) and error.code == "NoSuchBucket":
                advice = "check its name and the endpoint, or create it"
                problem = f"{folder}: the bucket does not exist; {advice}"
                raise CommandError(problem, Exit.NOT_FOUND) from error
            raise CommandError(f"{folder}: {error}") from error


def _is_marked(folder: BackupSet) -> bool:
    """Raises ``CommandError`` if the folder is encrypted and no secret was given, or the reverse.
    The marker never decides, because anyone who can write could then pass off a plain backup."""
    markers = folder.store.markers()
    if not markers or marker_of(folder.destination) in markers:
        return bool(markers)
    if folder.destination.secret:
        problem = (
            f"{folder} is not encrypted, but a secret was given. Encrypted backups need a new "
            "folder. If you have made this one without a secret, use --no-encryption"
        )
    else:
        problem = f"{folder} is encrypted: name its secret with --secret-file"
    raise CommandError(problem, Exit.USAGE)


def _check_secret(folder: BackupSet, *, create: bool) -> None:
    """A manifest proves the secret too, so the loss of one small record locks nobody out."""
    if not folder.destination.secret:
        return
    numbers = folder.numbers()
    if create and not numbers:
        try:
            folder.records.read(SECRET_CHECK)
        except Missing:
            folder.records.create(SECRET_CHECK, b"")
        except Damaged:
            pass
    for record in (SECRET_CHECK, *map(backup_file, reversed(numbers))):
        with suppress(Damaged):
            folder.records.read(record)
            return
    raise CommandError(
        f"the secret does not belong to {folder}: use the one with which it was created", Exit.USAGE
    )
