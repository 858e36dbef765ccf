"""The backup folder: its layout and manifests. It is a directory, or a prefix in a bucket. This
module does not communicate with nodes.

    gitquorum-backups-1          an empty file that marks the folder, and in a directory is its lock
    backups/000007.json          one backup: the public keys, and the snapshot of each repository
    backups/000005.given-up      a file in place of a protected backup that an operator has removed
    files/3f/3f9a….snapshot      a repository's value, last change and certificate
    files/c0/c04e….pack, .idx    as git reads them
    files/7a/7a02….history       from format 8, a range of a repository's changes (``history.py``)
    files/9d/9d41….lfs           a large file
    files/52/52b7….table         from format 3, the snapshots or the names of a backup with many
                                 repositories; from format 8, one page of a table (``tables.py``)
    files/52/52b7….spare         a second copy of such a page
    files/e1/e16d….bundle        from format 8, the files of many small repositories
                                 (``bundles.py``)
    keys.json, files/….keys      with ``--with-keys``: the settings and keys that all nodes share
    partial/                     files that are being written, and the records of ``notes.py``,
                                 ``damage.py`` and ``concurrency.py``

An encrypted folder has another marker, and ``secret-check``. Its other names end in ``.age``.

Everything in ``files`` is named by its SHA-256, and gets that name only when it is complete and
synced. The backup's manifest is written last, so an interrupted backup is never listed, and the
next one reuses its files.

Each backup has its own format version. An older program refuses a folder's newer backups, but can
still restore the earlier ones. It ignores fields that it does not know, so an optional field needs
no new format. A cluster below level 10 writes format 7, which the previous release restores.
"""

import re
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from functools import cached_property
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from node.cli.backup.destination import Destination
from node.cli.backup.folder.bundles import Bundled, BundledFiles
from node.cli.backup.folder.concurrency import TOMBSTONE, Concurrency, Overtaken
from node.cli.backup.folder.damage import DamageNotes
from node.cli.backup.folder.files import file_of as file_of
from node.cli.backup.folder.history import SavedHistory
from node.cli.backup.folder.records import Damaged as Damaged
from node.cli.backup.folder.records import Records, reading_errors
from node.cli.backup.folder.tables import Edited, Page, Table, starting_with
from node.cli.backup.stores.directory import FOLDERS, DirectoryStore
from node.cli.backup.stores.encryption import Encrypted, Plain
from node.cli.backup.stores.store import ENCRYPTED_MARKER, MARKER, MARKERS, Store
from node.cli.client.disk_map import DiskMap
from node.cli.client.errors import CommandError
from node.common.ports.errors import BucketUnavailable
from node.common.ports.journal import FeedCursor
from node.protocol.model.change import PackRef
from node.protocol.model.ids import ORIGIN, Digest, NodeId, Oid, Position, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY, SYSTEM
from node.service.read.incomplete import unfinished_command
from node.service.repositories.snapshot_reports import Signers
from node.storage import gitignore
lazy from node.cli.backup.stores.bucket import (
    BucketStore,  # importing botocore costs time and memory
)

KEYS = "keys.json"
SECRET_CHECK = "secret-check"
OWN_NAMES = (*MARKERS, *FOLDERS, KEYS, SECRET_CHECK + Encrypted.suffix, gitignore.NAME)
"""All that a backup folder may contain at its top level."""
FORMAT_MAX = 8
UNPAGED_FORMAT = 7
INLINE_MAX = 5000
"""In that format, a backup with more repositories has tables, instead of a list in its manifest."""
INLINE_BYTES = 16 * 1024
"""From format 8, a table up to this size is part of the manifest."""
READS_AT_ONCE = 8

_MANIFEST = re.compile(r"backups/([0-9]{6}|[1-9][0-9]{6,})\.json")
"""Each number has only one spelling, so no other name can take a manifest's place."""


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
class Outline:
    """What later runs and pruning need to know about a snapshot."""

    packs: dict[str, int]
    """The files of the packs and their indexes, with their sizes."""
    large_files: dict[str, int]
    unfinished: str = ""
    """The command that had not finished writing the repository."""
    never_uploaded: dict[Digest, str] | None = None
    """``None`` if the packs have not been searched for pointers."""

    @staticmethod
    def of(register: Register) -> Outline:
        packs = (files_of(each.pack) for each in register.packs.values())
        return Outline(
            {file: size for files in packs for file, size in files.items()},
            {file_of(file.sha256, "lfs"): file.size_bytes for file in large_files_of(register)},
            unfinished_command(register) or "",
        )

    @property
    def files(self) -> dict[str, int]:
        return self.packs | self.large_files


def large_files_of(register: Register) -> list[LargeFile]:
    """Omits the archives of old access records (K11), because the saved history has them."""
    if register.repository == ACCESS_REPOSITORY.key:
        return []
    return [each.file for each in register.files.values()]


class Tag(NamedTuple):
    oid: Oid
    peeled: Oid | None
    entry: str
    """The blob, if the tag belongs to the list of repositories."""


@dataclass(frozen=True, slots=True)
class Tags:
    """The tags of names and rights that a snapshot's file omits (``save/tags.py``)."""

    root: Page
    sum: str
    """What they add to the sum of the refs, in hexadecimal."""

    @staticmethod
    def of(root: Page, total: int) -> Tags:
        return Tags(root, f"{total:x}")

    @property
    def total(self) -> int:
        return int(self.sum, 16)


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
    outline: Outline | None = None
    """It saves reading the snapshot, so a plain directory has it only for bundled files."""
    bundled: Bundled | None = None
    tags: Tags | None = None
    """Only ``gitquorum/access`` can have them."""
    history: SavedHistory | None = None
    """``None`` before format 8."""

    @property
    def files(self) -> dict[str, int | None]:
        """The entry's own files, with their sizes if known. ``Outline`` has the snapshot's."""
        history = self.history.files if self.history else ()
        return dict.fromkeys((file_of(self.snapshot, "snapshot"), *history))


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
    superseded: bool = False
    """Whether the entry stands for a whole backup that a takeover has left behind."""

    @staticmethod
    def of_superseded(number: int) -> OnlyCopy:
        """With this reason, no restore of any release takes anything from the backup unasked."""
        key = ACCESS_REPOSITORY.key
        return OnlyCopy(number, key, key, ORIGIN, "unverified", superseded=True)


@dataclass(frozen=True, slots=True)
class Lineage:
    """How a cluster has taken over a folder (``succession.py``)."""

    predecessors: tuple[str, ...] = ()
    """The IDs of the clusters that wrote there before."""
    restored: int = 0
    """The number of the backup that the cluster was restored from, or 0 if that was not there."""
    taken_over_at: str = ""


@dataclass(frozen=True, slots=True)
class FeedRecords:
    """What the nodes' feeds have said so far (``save/feeds.py``)."""

    cursors: dict[NodeId, FeedCursor] = field(default_factory=dict)
    checksums: dict[NodeId, int] = field(default_factory=dict)
    copies: Page = field(default_factory=Page)
    """For each repository, the fingerprint of each node's copy."""


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """Lets the next run look only at what has changed. No restore needs it."""

    feeds: FeedRecords
    pending: Page
    """The repositories that the next run must look at, even if no feed names them."""
    rechecks_from: str
    """The ID at which the next run goes on checking a few unchanged repositories."""
    noted: tuple[str, ...]
    """The notes of damage that a run has seen (``damage.py``)."""


@dataclass(frozen=True)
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
    """Repositories whose saved record may belong to another repository of the same ID. A restore
    takes only the settings that grant no access. Up to 0.7.0, any record that kept changing during
    the run was listed."""
    names: Mapping[RepoId, str] = field(default_factory=dict)
    """The repository names by id.
    Empty if the cluster had no list of repositories; each id is then also the name."""
    outposts: dict[RepoId, tuple[RepoId, str]] = field(default_factory=dict)
    """Maps each saved outpost to its home repository's id and the outpost's region."""
    tables: tuple[str, str] | None = None
    """The SHA-256 digests of the two table files that store the ``repositories`` and ``names``
    fields, one row per line. ``None`` if both fields are stored in the backup's JSON file."""
    roots: tuple[Page, Page] | None = field(default=None, compare=False)
    """From format 8, the tables that store these two fields."""
    checkpoint: Checkpoint | None = None
    cluster_id: str = ""
    lineage: Lineage | None = None
    only_copies: tuple[OnlyCopy, ...] | None = None
    """What pruning must keep (``losses.py``).
    ``None`` if the earlier backups were not compared with the cluster's history."""
    with_keys: bool = False
    keys_file: str = ""
    """The SHA-256 of the saved keys, unless they are in ``keys.json``."""
    scheduled: bool | None = None
    """Whether a schedule has made the backup. ``None`` in the backups of 0.9.0 and earlier."""
    counted: tuple[int, str] | None = field(default=None, compare=False)
    """The number of repositories and ``contents``, so that a listing need not read the tables."""

    @property
    def repository_count(self) -> int:
        """The number of repositories, which is known even if the tables were not read."""
        if self.counted is None:
            return len(self.repositories)
        count, _ = self.counted
        return count

    @property
    def contents(self) -> str:
        """A human-readable summary of the backup's contents."""
        _, contents = self.counted or _counted(self)
        return contents

    @property
    def is_paged(self) -> bool:
        """Whether the tables are read on demand."""
        return isinstance(self.repositories, Table)

    @property
    def unconfirmed(self) -> list[RepoId]:
        """The names of the repositories that are unsure although they were not missed."""
        return sorted(self.key_of(key) for key in self.unsure if key not in self.missed)

    def outposts_of(self, home: RepoId) -> Mapping[RepoId, str]:
        """Maps the IDs of a repository's saved outposts to their regions."""
        return self._outposts_by_home.get(home, {})

    @cached_property
    def _outposts_by_home(self) -> Mapping[RepoId, Mapping[RepoId, str]]:
        found: dict[RepoId, dict[RepoId, str]] = {}
        for key, (home, region) in self.outposts.items():
            found.setdefault(home, {})[key] = region
        return found

    def key_of(self, repository: RepoId) -> RepoId:
        """Returns the repository's name in lower case."""
        return RepoId(self.names.get(repository, repository).lower())


@dataclass(frozen=True, slots=True)
class Summary:
    """One line in the list of backups."""

    number: int
    at: str
    repositories: int
    contents: str
    missed: Mapping[RepoId, str]
    unconfirmed_rights: list[RepoId]
    cluster_id: str
    with_keys: bool
    scheduled: bool | None = None

    @property
    def is_complete(self) -> bool:
        return not (self.missed or self.unconfirmed_rights)


class _Sealed(msgspec.Struct, forbid_unknown_fields=True, omit_defaults=True):
    sha256: str
    backup: msgspec.Raw
    format: int = 1


def is_system(name: str) -> bool:
    return name.startswith(f"{SYSTEM}/")


def marker_of(destination: Destination) -> str:
    return ENCRYPTED_MARKER if destination.secret else MARKER


def files_of(pack: PackRef) -> dict[str, int]:
    """The pack and its index, with their sizes."""
    return {
        file_of(pack.sha256, "pack"): pack.size_bytes,
        file_of(pack.index_sha256, "idx"): pack.index_size_bytes,
    }


def backup_file(number: int) -> str:
    return f"backups/{number:06}.json"


def given_up_file(number: int) -> str:
    """Returns the record whose existence shows that a backup was removed on purpose."""
    return f"backups/{number:06}.given-up"


class BackupSet:
    """An open backup folder, for use within ``writing`` or ``reading``.
    File names are relative to it."""

    def __init__(self, where: Path | Destination) -> None:
        self.destination = Destination.of(where)
        secret = self.destination.secret
        path = self.destination.path
        self.plain_path = None if secret else path
        """The directory, if its files are not encrypted. Reading those costs next to nothing."""
        self.store: Store = DirectoryStore(path) if path else BucketStore(self.destination)
        self.encryption = Encrypted(secret) if secret else Plain()
        self.records = Records(self.store, self.encryption)
        self.stored = BundledFiles(self.store, self.encryption, self.plain_path)
        self.others = Concurrency(self.store, self.records, self.stored)
        self.damage = DamageNotes(self.store, self.records, self.stored)
        self._next_number: int | None = None

    def close(self) -> None:
        with closing(self.store):
            self.stored.close()

    def __str__(self) -> str:
        return str(self.destination)

    @property
    def quoted(self) -> str:
        """The folder as arguments of a printed command."""
        return self.destination.quoted

    def numbers(self) -> list[int]:
        """Returns the numbers of the backups, oldest first."""
        return [number for number, written_at in self.slots().items() if written_at is not None]

    def slots(self) -> dict[int, float | None]:
        """Maps the numbers that are taken, in order, to when the store received their manifests.
        A tombstone has no time."""
        found = {
            int(match[1]): None if entry.size_bytes == len(TOMBSTONE) else entry.modified_at
            for entry in self.records.entries("backups")
            if (match := _MANIFEST.fullmatch(entry.name))
        }
        return dict(sorted(found.items()))

    def newest_first(
        self, below: int | None = None, *, paged: bool = False
    ) -> Iterator[tuple[int, Backup]]:
        """Yields the backups that can be read, with their numbers. See ``paged``."""
        for number in reversed(self.numbers()):
            if below is None or number < below:
                with suppress(Damaged):
                    yield number, self.paged(backup_file(number)) if paged else self.backup(number)

    def only_copies(self, backup: Backup) -> Iterator[OnlyCopy]:
        """Yields the only copies that ``backup`` lists, except those that were given up. If the
        file of a listed backup has disappeared, the newest earlier backup of the repository takes
        its place."""
        if not backup.only_copies:
            return
        numbers = self.numbers()
        given_up = self.given_up()
        for copy in backup.only_copies:
            if copy.number in numbers:
                yield copy
            elif not copy.superseded and given_up_file(copy.number) not in given_up:
                for number, earlier in self.newest_first(copy.number):
                    saved = earlier.repositories.get(copy.repository)
                    if saved:
                        name = earlier.key_of(copy.repository)
                        yield replace(copy, number=number, name=name, position=saved.position)
                        break

    def given_up(self) -> set[str]:
        """Returns those results of ``given_up_file`` that exist."""
        return set(self.records.names("backups", ".given-up"))

    def summaries(self, damaged: dict[int, Damaged] | None = None) -> list[Summary]:
        """Returns the backups that can be read, oldest first. The others go to ``damaged``."""
        found = []
        threads = ThreadPoolExecutor(READS_AT_ONCE)
        try:
            reads = {
                each: threads.submit(self.manifest, backup_file(each)) for each in self.numbers()
            }
            for number in list(reads):
                try:
                    found.append(self._summary(number, reads.pop(number).result()))
                except Damaged as error:
                    if damaged is not None and number in self.numbers():
                        damaged[number] = error
        finally:
            threads.shutdown(cancel_futures=True)
        return found

    def _summary(self, number: int, manifest: Backup) -> Summary:
        count, contents = manifest.counted or _counted(self.with_tables(manifest))
        named = manifest
        if manifest.unconfirmed:
            with suppress(Damaged):  # the IDs will do
                named = self.with_tables(manifest)
        return Summary(
            number=number,
            at=manifest.at,
            repositories=count,
            contents=contents,
            missed=manifest.missed,
            unconfirmed_rights=named.unconfirmed,
            cluster_id=manifest.cluster_id,
            with_keys=manifest.with_keys,
            scheduled=manifest.scheduled,
        )

    def backup(self, number: int) -> Backup:
        """Raises ``Damaged``."""
        return self.with_tables(self.manifest(backup_file(number)))

    def paged(self, record: str) -> Backup:
        """Returns a backup that reads its tables on demand, if its format allows that.
        This and any lookup in the tables may raise ``Damaged``."""
        manifest = self.manifest(record)
        return self._paged(manifest) if manifest.roots else self.with_tables(manifest)

    def _paged(self, manifest: Backup) -> Backup:
        assert manifest.roots
        repositories, names = manifest.roots
        return replace(
            manifest,
            repositories=Table(self.stored, Saved, repositories),
            names=Table(self.stored, str, names),
        )

    def manifest(self, record: str) -> Backup:
        """Returns a backup without what its tables have. Raises ``Damaged``."""
        file = self.records.stored_name(record)
        try:
            sealed = msgspec.json.decode(self.records.read(record), type=_Sealed)
            if sealed.format > FORMAT_MAX:
                raise NewerFormat(
                    file, f"has format {sealed.format}, which needs a newer version of gitquorum"
                )
            if sha256(sealed.backup).hexdigest() == sealed.sha256:
                return msgspec.json.decode(sealed.backup, type=Backup)
        except (msgspec.DecodeError, UnicodeError) as error:
            raise Damaged(file, f"cannot be read: {error}") from error
        raise Damaged(file, "does not match its checksum")

    def with_tables(self, manifest: Backup) -> Backup:
        """Raises ``Damaged``."""
        if manifest.roots:
            paged = self._paged(manifest)
            return replace(
                manifest,
                repositories=DiskMap(Saved, paged.repositories.items()),
                names=DiskMap(str, paged.names.items()),
            )
        if not manifest.tables:
            return manifest
        repositories, names = manifest.tables
        return replace(
            manifest, repositories=self._table(repositories, Saved), names=self._table(names, str)
        )

    def _table[Value](self, digest: str, kind: type[Value]) -> Mapping[RepoId, Value]:
        file = file_of(digest, "table")
        rows = map(msgspec.json.Decoder(tuple[RepoId, kind]).decode, self.lines(file))  # type: ignore[valid-type]
        try:
            return DiskMap(kind, rows)
        except (msgspec.DecodeError, UnicodeError) as error:
            raise Damaged(self.stored.stored_name(file), f"cannot be read: {error}") from error

    def _put_table(self, table: Mapping[RepoId, object]) -> str:
        rows = (msgspec.json.encode(row) + b"\n" for row in table.items())
        return self.stored.put(rows, "table")

    def files(self) -> Iterator[str]:
        """Yields the stored names of all files that could belong to a backup."""
        return (each.name for each in self.stored.entries())

    def has(self, wanted: PackRef | LargeFile) -> bool:
        """Whether the files exist with the expected sizes. Only suspected ones are read."""
        return all(self.stored.has(file, size) for file, size in _sizes(wanted).items())

    def can_reuse(self, wanted: PackRef | LargeFile) -> bool:
        """Like ``has``, for a new backup that will then refer to the files."""
        return all(self.stored.can_reuse(file, size) for file, size in _sizes(wanted).items())

    def lines(self, file: str) -> Iterator[bytes]:
        """Verifies a file's checksum, and then yields its lines. Raises ``Damaged``."""
        if self.stored.is_bundled(file):
            yield from BytesIO(self.stored.content(file))
            return
        path = self.stored.local(file)
        with reading_errors(file), path.open("rb") as opened:
            yield from opened

    def begin(self) -> None:
        """Chooses the number of a new backup. It must precede the reading of the last one."""
        self._next_number = max(self.slots(), default=0) + 1
        self.damage.load()
        if self.store.is_shared:
            self.stored.relied_on.clear()
            self.others.look()

    def add(self, backup: Backup, format: int | None = None, *, base: int = 0) -> int:
        """Syncs the backup's files, and then publishes the backup. Returns the backup's number.
        ``base`` is the backup from which it has taken entries unchecked. Raises ``Overtaken``."""
        number = self._next_number or max(self.slots(), default=0) + 1
        self._next_number = None
        format = format or FORMAT_MAX
        backup = replace(backup, counted=_counted(backup), tables=None, roots=None)
        backup = self._with_roots(backup) if format > UNPAGED_FORMAT else self._unpaged(backup)
        self.store.sync("files")
        content = msgspec.json.encode(backup)
        sealed = _Sealed(sha256(content).hexdigest(), msgspec.Raw(content), format)
        self._publish(number, msgspec.json.encode(sealed), base)
        self.store.sync("backups")
        return number

    def _with_roots(self, backup: Backup) -> Backup:
        """A listing reads every manifest, so only those in a plain directory have rows."""
        inline_bytes = INLINE_BYTES if self.plain_path else 0
        repositories = _edited(Saved, backup.repositories).written(self.stored, inline_bytes)
        names = _edited(str, backup.names).written(self.stored, inline_bytes)
        return replace(backup, repositories={}, names={}, roots=(repositories, names))

    def _unpaged(self, backup: Backup) -> Backup:
        if len(backup.repositories) > INLINE_MAX or not self.plain_path:
            tables = self._put_table(backup.repositories), self._put_table(backup.names)
            return replace(backup, repositories={}, names={}, tables=tables)
        repositories = dict(backup.repositories.items())
        return replace(backup, repositories=repositories, names=dict(backup.names.items()))

    def _publish(self, number: int, manifest: bytes, base: int) -> None:
        """The manifest's request is not retried, because its first success may have been pruned."""
        if self.store.is_shared:
            self.others.claim(number, manifest)
            slots = self.slots()
            if max(slots, default=0) >= number or (base and slots.get(base) is None):
                raise Overtaken
        try:
            if self.records.create(backup_file(number), manifest, retry=False):
                return
        except BucketUnavailable:
            with suppress(Damaged):
                if self.records.read(backup_file(number)) == manifest:
                    return
        raise Overtaken

    def check_writable(self) -> None:
        """Raises ``CommandError`` if backups here could overwrite each other."""
        if self.store.is_shared:
            with suppress(FileExistsError):
                with self.store.creating(marker_of(self.destination), 0):
                    pass
                raise CommandError(
                    f"{self} ignores conditional writes (If-None-Match), so one backup could "
                    "overwrite another: use a newer version of the S3 server, or another one"
                )


def _counted(backup: Backup) -> tuple[int, str]:
    reserved = starting_with(backup.repositories, f"{SYSTEM}/")
    hidden = {*backup.outposts, *(key for key in reserved if is_system(backup.key_of(key)))}
    count = len(backup.repositories) - len(hidden)
    contents = "1 repository" if count == 1 else f"{count} repositories"
    if ACCESS_REPOSITORY.key in backup.repositories:
        contents += " and the accounts"
    return len(backup.repositories), contents


def _edited[Value](kind: type[Value], table: Mapping[RepoId, Value]) -> Edited[RepoId, Value]:
    return table if isinstance(table, Edited) else Edited(kind, table)


def _sizes(wanted: PackRef | LargeFile) -> dict[str, int]:
    if isinstance(wanted, PackRef):
        return files_of(wanted)
    return {file_of(wanted.sha256, "lfs"): wanted.size_bytes}
