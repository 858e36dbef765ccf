"""The backup folder: its files, checksums and lock. This module does not communicate with nodes.

    gitquorum-backups-1          an empty file that marks the folder and serves as its lock
    backups/000007.json          one backup: the public keys, and the snapshot of each repository
    backups/000005.given-up      an empty file in place of a protected backup that an operator has
                                 removed
    files/3f/3f9a….snapshot      a repository's value, last change and certificate
    files/c0/c04e….pack, .idx    as git reads them
    files/9d/9d41….lfs           a large file
    files/52/52b7….table         from format 3, the snapshots or the names of a backup with many
                                 repositories
    keys.json                    with ``--with-keys``: the settings and keys that all nodes share
    partial/                     files that are being written, and the notes of ``notes.py``

Everything in ``files`` is named by its SHA-256, and gets that name only when it is complete and
synced. The backup's own file is renamed last, so an interrupted backup is never listed, and the
next one reuses its files.

Each backup has its own format version, which equals its cluster's level up to ``FORMAT_MAX``. An
older program refuses a folder's newer backups, but can still restore the earlier ones. It ignores
fields that it does not know, so an optional field needs no new format.
"""

import errno
import fcntl
import os
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from hashlib import file_digest, sha256
from pathlib import Path
from typing import Literal, TypeVar

import msgspec

from node.access.records import ACCESS_REPOSITORY, SYSTEM
from node.catalog.repositories import is_long_list
from node.client.disk_map import DiskMap
from node.client.errors import CommandError, Exit
from node.protocol.levels import LOWEST
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Position, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.service.repositories.snapshot_reports import Signers
from node.storage.files import fsync
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME

_JOURNAL = Path(FOLDER_NAME, FILE_NAME)

MARKER = "gitquorum-backups-1"
_OWN_NAMES = (MARKER, "backups", "files", "partial")
FORMAT_MAX = 4
"""The highest level that changed what a backup contains."""

_FILE = re.compile(r"files/[0-9a-f]{2}/[0-9a-f]{64}\.(pack|idx|snapshot|lfs|table)")

Value = TypeVar("Value")


class Damaged(Exception):
    """A file in the folder is missing, or its content differs from what was written."""

    def __init__(self, file: str, flaw: str) -> None:
        super().__init__(f"{file} {flaw}")
        self.file = file
        self.flaw = flaw


class NewerFormat(Damaged):
    """A later version of gitquorum has made the backup."""


@dataclass(frozen=True, slots=True)
class Creation:
    """What the change that created a repository says about its origin."""

    digest: str
    """The start of the change's digest. It distinguishes repositories that have had the same ID."""
    restored_from: str = ""
    """The digest of the saved position from which a restore created the repository."""
    parent: str = ""
    """The ID of the repository that was forked or recovered."""


@dataclass(frozen=True, slots=True)
class Saved:
    """One repository in a backup."""

    position: Position
    snapshot: str
    """The SHA-256 of the snapshot file."""
    pointers_listed: bool = False
    """True if every LFS pointer in the packs refers to an uploaded file.
    The next backup need not search these packs again."""
    creation: Creation | None = None
    """``None`` in the backups of 0.4.0 and earlier, and if the node lacked that part of the
    history."""


Reason = Literal["behind", "diverged", "missing", "unfinished", "large files", "unverified"]


@dataclass(frozen=True, slots=True)
class OnlyCopy:
    """A repository in an earlier backup that has something which the cluster lacks, and which no
    user has deleted."""

    number: int
    repository: RepoId
    name: RepoId
    position: Position
    reason: Reason


@dataclass(frozen=True, slots=True)
class Backup:
    """The result of one backup run."""

    at: str
    signers: Signers
    repositories: Mapping[RepoId, Saved]
    """The saved repositories by id."""
    missed: dict[RepoId, str]
    """Maps each unreadable repository to its error.
    Any earlier snapshot of the repository stays in ``repositories``."""
    unsure: tuple[RepoId, ...]
    """Repositories whose access records and refs may have been saved at different times.
    Their records are never restored."""
    names: Mapping[RepoId, str] = field(default_factory=dict)
    """The repository names by id.
    Empty if the cluster had no list of repositories; each id is then also the name."""
    outposts: dict[RepoId, tuple[RepoId, str]] = field(default_factory=dict)
    """Maps each saved outpost to its home repository's id and the outpost's region."""
    tables: tuple[str, str] | None = None
    """The SHA-256 digests of the two table files that store the ``repositories`` and ``names``
    fields, one row per line. ``None`` if both fields are stored in the backup's JSON file."""
    cluster_id: str = ""
    only_copies: tuple[OnlyCopy, ...] | None = None
    """What pruning must keep (``losses.py``).
    ``None`` if the earlier backups were not compared with the cluster's history."""

    @property
    def contents(self) -> str:
        """A human-readable summary of the backup's contents."""
        names = (self.key_of(each) for each in self.repositories if each not in self.outposts)
        count = sum(not name.startswith(f"{SYSTEM}/") for name in names)
        summary = "1 repository" if count == 1 else f"{count} repositories"
        if ACCESS_REPOSITORY.key in self.repositories:
            summary += " and the accounts"
        return summary

    def key_of(self, repository: RepoId) -> RepoId:
        """Returns the repository's name in lower case."""
        return RepoId(self.names.get(repository, repository).lower())


class _Sealed(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    sha256: str
    backup: msgspec.Raw
    format: int = LOWEST


def format_at(level: int) -> int:
    """Returns the format of the backups of a cluster at this level."""
    return min(level, FORMAT_MAX)


def file_of(digest: str, kind: str) -> str:
    return f"files/{digest[:2]}/{digest}.{kind}"


def files_of(pack: PackRef) -> dict[str, int]:
    """The pack and its index, with their sizes."""
    return {
        file_of(pack.sha256, "pack"): pack.size_bytes,
        file_of(pack.index_sha256, "idx"): pack.index_size_bytes,
    }


def needed_by(register: Register) -> Iterator[str]:
    """Yields the files of the repository's packs, their indexes, and its large files."""
    yield from (file for each in register.packs.values() for file in files_of(each.pack))
    yield from (file_of(name, "lfs") for name in register.files)


def backup_file(number: int) -> str:
    return f"backups/{number:06}.json"


class Folder:
    """An open backup folder, for use within ``writing`` or ``reading``.
    File names are relative to it."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def numbers(self) -> list[int]:
        """Returns the numbers of the backups, oldest first."""
        return sorted(
            int(file.stem)
            for file in self.path.glob("backups/*.json")
            if re.fullmatch("[0-9]+", file.stem)
        )

    @property
    def quoted(self) -> str:
        """The folder as an argument of a printed command."""
        plain = str(self.path)
        return shlex.quote(f"./{plain}" if plain.startswith("-") else plain)

    def newest_first(self, below: int | None = None) -> Iterator[tuple[int, Backup]]:
        """Yields the backups that can be read, with their numbers."""
        for number in reversed(self.numbers()):
            if below is None or number < below:
                with suppress(Damaged):
                    yield number, self.backup(number)

    def only_copies(self, backup: Backup) -> Iterator[OnlyCopy]:
        """Yields the only copies that ``backup`` lists, except those that were given up. If the
        file of a listed backup has disappeared, the newest earlier backup of the repository takes
        its place."""
        numbers = self.numbers()
        for copy in backup.only_copies or ():
            if copy.number in numbers:
                yield copy
            elif not self.given_up(copy.number).exists():
                for number, earlier in self.newest_first(copy.number):
                    saved = earlier.repositories.get(copy.repository)
                    if saved:
                        name = earlier.key_of(copy.repository)
                        yield replace(copy, number=number, name=name, position=saved.position)
                        break

    def given_up(self, number: int) -> Path:
        """Returns the file whose existence shows that a backup was removed on purpose."""
        return (self.path / backup_file(number)).with_suffix(".given-up")

    def backup(self, number: int) -> Backup:
        """Raises ``Damaged``."""
        file = backup_file(number)
        try:
            with self._reading(file):
                sealed = msgspec.json.decode((self.path / file).read_bytes(), type=_Sealed)
            if sealed.format > FORMAT_MAX:
                raise NewerFormat(
                    file, f"has format {sealed.format}, which needs a newer version of gitquorum"
                )
            if sha256(sealed.backup).hexdigest() == sealed.sha256:
                backup = msgspec.json.decode(sealed.backup, type=Backup)
                if not backup.tables:
                    return backup
                repositories, names = backup.tables
                return replace(
                    backup,
                    repositories=self._table(repositories, Saved),
                    names=self._table(names, str),
                )
        except (msgspec.DecodeError, UnicodeError) as error:
            raise Damaged(file, f"cannot be read: {error}") from error
        raise Damaged(file, "does not match its checksum")

    def _table(self, digest: str, kind: type[Value]) -> Mapping[RepoId, Value]:
        file = file_of(digest, "table")
        self.check(file)
        with self._reading(file), (self.path / file).open("rb") as lines:
            rows = map(msgspec.json.decode, lines)
            return DiskMap(kind, ((key, msgspec.convert(value, kind)) for key, value in rows))

    def _put_table(self, table: Mapping[RepoId, object]) -> str:
        return self.put((msgspec.json.encode(row) + b"\n" for row in table.items()), "table")

    def files(self) -> Iterator[str]:
        """Yields all files that could belong to a backup.
        Skips symlinked folders, so ``--keep`` deletes no foreign files."""
        found = (file for file in self.path.glob("files/*/*") if not file.parent.is_symlink())
        return filter(_FILE.fullmatch, (str(file.relative_to(self.path)) for file in found))

    def has(self, wanted: PackRef | LargeFile) -> bool:
        """Whether the files exist with the expected sizes. Only ``check`` reads their contents."""
        if isinstance(wanted, PackRef):
            sizes = files_of(wanted)
        else:
            sizes = {file_of(wanted.sha256, "lfs"): wanted.size_bytes}
        found = ((self.path / file, size) for file, size in sizes.items())
        return all(path.is_file() and path.stat().st_size == size for path, size in found)

    def check(self, file: str) -> int:
        """Verifies a file's checksum and returns its size. Raises ``Damaged``."""
        with self._reading(file), (self.path / file).open("rb") as opened:
            if file_digest(opened, "sha256").hexdigest() != Path(file).stem:
                raise Damaged(file, "does not match its checksum")
            return opened.tell()

    @contextmanager
    def _reading(self, file: str) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError as error:
            raise Damaged(file, "is missing") from error
        except OSError as error:
            raise Damaged(file, f"cannot be read: {error.strerror}") from error

    def put(self, chunks: Iterable[bytes], kind: str, expected: str = "") -> str:
        """Stores a file, unless its SHA-256 differs from ``expected``.
        Returns the actual SHA-256."""
        digest = self._write(chunks)
        if expected in ("", digest):
            target = self.path / file_of(digest, kind)
            target.parent.mkdir(0o700, exist_ok=True)
            self._partial.replace(target)
        return digest

    def add(self, backup: Backup, level: int = LOWEST) -> int:
        """Syncs the backup's files to disk, and then publishes the backup.
        Returns the backup's number."""
        if is_long_list(level, len(backup.repositories)):
            tables = self._put_table(backup.repositories), self._put_table(backup.names)
            backup = replace(backup, repositories={}, names={}, tables=tables)
        else:
            backup = replace(
                backup,
                repositories=dict(backup.repositories.items()),
                names=dict(backup.names.items()),
            )
        for folder in (*self.path.glob("files/*"), self.path / "files", self.path):
            fsync(folder)
        # An unreadable parent needs no sync: this command did not create the folder.
        with suppress(PermissionError):
            fsync(self.path.resolve().parent)
        number = max(self.numbers(), default=0) + 1
        content = msgspec.json.encode(backup)
        sealed = _Sealed(sha256(content).hexdigest(), msgspec.Raw(content), format_at(level))
        self._write([msgspec.json.encode(sealed)])
        self._partial.replace(self.path / backup_file(number))
        fsync(self.path / "backups")
        return number

    @property
    def _partial(self) -> Path:
        return self.path / "partial" / "file"

    def _write(self, chunks: Iterable[bytes]) -> str:
        digest = sha256()
        self._partial.unlink(missing_ok=True)  # a leftover file may be a link
        with open(
            self._partial, "xb", opener=lambda path, flags: os.open(path, flags, 0o600)
        ) as file:
            for chunk in chunks:
                digest.update(chunk)
                file.write(chunk)
            file.flush()
            os.fsync(file.fileno())
        return digest.hexdigest()


@contextmanager
def writing(path: Path) -> Iterator[Folder]:
    """Locks the folder exclusively, and initializes it if it is new or empty.
    Raises ``CommandError``."""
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
    try:
        path.mkdir(0o700, parents=True, exist_ok=True)
        found = set(os.listdir(path)) - {"lost+found"}
        if found and MARKER not in found:
            raise CommandError(
                f"{path} is not empty and is not a backup folder: specify a new or an empty folder",
                Exit.USAGE,
            )
        with _locked(path, os.O_RDWR | os.O_CREAT, fcntl.LOCK_EX):
            for name in ("backups", "files", "partial"):
                (path / name).mkdir(0o700, exist_ok=True)
            try:
                yield Folder(path)
            finally:
                (path / "partial" / "file").unlink(missing_ok=True)
    except OSError as error:
        is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        advice = _making_room(Folder(path)) if is_full else "check the folder"
        raise CommandError(
            f"{path} cannot be written: {error.strerror}; earlier backups are intact; {advice}"
        ) from error


def _making_room(folder: Folder) -> str:
    keep = len(folder.numbers()) // 2
    if not keep:
        return "make room, and run it again"
    return (
        "make room, and run it again; to remove old backups, run: "
        f"gitquorum backup prune {folder.quoted} --keep {keep}"
    )


@contextmanager
def reading(path: Path, *, alone: bool = False) -> Iterator[Folder]:
    """Opens the folder without writing to it, so the disk may be full or read-only. ``alone``
    excludes all other commands. Raises ``CommandError``."""
    if not (path / MARKER).is_file():
        raise CommandError(
            f"{path} is not a backup folder: specify a folder created by gitquorum backup",
            Exit.NOT_FOUND,
        )
    flags = os.O_RDWR if alone else os.O_RDONLY
    kind = fcntl.LOCK_EX if alone else fcntl.LOCK_SH
    with _locked(path, flags, kind):
        folder = Folder(path)
        if not folder.numbers():
            raise CommandError(f"{path} contains no completed backup", Exit.NOT_FOUND)
        yield folder


@contextmanager
def _locked(path: Path, flags: int, kind: int) -> Iterator[None]:
    is_foreign_to_root = os.geteuid() == 0 and path.stat().st_uid != 0
    if is_foreign_to_root and any((path / name).is_symlink() for name in _OWN_NAMES):
        raise CommandError(
            f"{path} belongs to another user and contains a symbolic link, so root does not use it"
        )
    descriptor = os.open(path / MARKER, flags, 0o600)
    try:
        try:
            fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise CommandError(
                f"another gitquorum command is using {path}: "
                "try again when that command has finished",
                Exit.UNAVAILABLE,
            ) from error
        yield
    finally:
        os.close(descriptor)
