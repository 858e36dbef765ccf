"""Writes the index, in steps that are short and atomic.

A repository's list of files moves to the new commit in one step. The repository is *complete*, and
can be searched, once all of their blobs have been read. For most pushes that is the same step.
"""

import secrets
import sqlite3
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import groupby
from pathlib import Path

import msgspec
from msgspec.structs import replace

from node.protocol.model.ids import RepoId
from node.service.search.index import Progress, Target, Update
from node.service.workers.index.blobs import Blobs
from node.service.workers.index.database import FILE, FORMAT, SCHEMA, Damaged, Kind, connect
from node.service.workers.index.objects import NotIndexed, Objects
from node.service.workers.index.trees import FileList

STEP_S = 0.7
STEP_CPU_SHARE = 0.2
STRETCH_MAX = 10
"""A step lasts up to this many times ``STEP_S``, until it has had ``STEP_CPU_SHARE`` of that in CPU
time. On a busy machine, it would otherwise spend all of its time on starting git."""
MERGE_PAGES = 500

_SETTINGS = """
PRAGMA page_size = 8192;
PRAGMA auto_vacuum = INCREMENTAL;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
PRAGMA secure_delete = ON;
PRAGMA cache_size = -32768;
PRAGMA wal_autocheckpoint = 4000;
PRAGMA journal_size_limit = 33554432;
"""
_PENDING_BYTES = 16 * 1024**2
"""How many bytes of trigrams FTS5 collects in memory. Fewer, larger segments need less merging."""
_STORE = """
    INSERT INTO repository (key, family, version, voters, tip, is_complete)
    VALUES (?, ?, ?, ?, '', 1) ON CONFLICT (key) DO UPDATE
    SET family = excluded.family, version = excluded.version, voters = excluded.voters
    RETURNING id, tip, is_complete"""
_LIST_SKIPPED = f"""
    INSERT INTO skipped SELECT repository, path, kind FROM file JOIN blob ON id = blob
    WHERE repository = ? AND kind != {Kind.TEXT}"""
_FORGET_SKIPPED = "DELETE FROM skipped WHERE repository = ?"
_COMPLETE = f"""
    UPDATE repository SET is_complete = 1, (binary, too_large, lfs) = (
        SELECT total(kind = {Kind.BINARY}), total(kind = {Kind.TOO_LARGE}),
            total(kind = {Kind.LFS_POINTER})
        FROM skipped WHERE skipped.repository = :id
    ) WHERE id = :id"""


class Writer:
    """Only one may exist for a folder. Methods raise errors for which ``is_damage`` may hold."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(mode=0o700, exist_ok=True)
        self._path = folder / FILE
        self._db = db = connect(self._path, "rwc")
        self._inode = self._path.stat().st_ino
        db.executescript(_SETTINGS)
        (found,) = db.execute("PRAGMA user_version").fetchone()
        if not found:
            with self._transaction():
                db.executescript(SCHEMA)
                db.execute(
                    "INSERT INTO state VALUES (?, '', 0, 0, 0, 0, 0)", (secrets.token_hex(8),)
                )
                db.execute(
                    "INSERT INTO part (part, rank) VALUES ('hashsize', ?)", (_PENDING_BYTES,)
                )
        elif found != FORMAT:
            raise Damaged(f"the index has the format {found}")

    def close(self) -> None:
        self._db.close()

    def progress(self) -> Progress:
        if not self._path.exists() or self._path.stat().st_ino != self._inode:
            raise Damaged("the index has been deleted")
        state = self._db.execute("SELECT * FROM state").fetchone()
        if state is None:
            raise Damaged("the index has no identity")
        identity, timeline, horizon, sequence, has_remains, is_compacting, _ = state
        (pages,) = self._db.execute("PRAGMA page_count").fetchone()
        (page_bytes,) = self._db.execute("PRAGMA page_size").fetchone()
        return Progress(
            identity=identity,
            cursor=(timeline, horizon, sequence),
            size_bytes=pages * page_bytes,
            has_remains=bool(has_remains),
            is_compacting=bool(is_compacting),
        )

    def repositories(self) -> Progress:
        keys = tuple(key for (key,) in self._db.execute("SELECT key FROM repository"))
        return replace(self.progress(), repositories=keys)

    def update(self, update: Update) -> Progress:
        with self._transaction(), ExitStack() as processes:
            step = _Step(self._db, processes)
            step.run(update.targets, update.removed)
            self._db.execute("UPDATE state SET updates = updates + 1")
            if update.cursor and not (step.unfinished or step.failed):
                store = "UPDATE state SET timeline = ?, horizon = ?, sequence = ?"
                self._db.execute(store, update.cursor)
        return replace(self.progress(), unfinished=tuple(step.unfinished), failed=step.failed)

    def compact(self) -> Progress:
        """Merges all segments of FTS5, which drops the trigrams of removed blobs. Their text was
        overwritten at once, except in the write-ahead log."""
        db = self._db
        ends_at = time.monotonic() + STEP_S
        # A negative number of pages begins a merge of all segments.
        pages = MERGE_PAGES if self.progress().is_compacting else -MERGE_PAGES
        is_merged = False
        with self._transaction():
            if pages < 0:
                db.execute("UPDATE state SET has_remains = 0, is_compacting = 1")
            while not is_merged and time.monotonic() < ends_at:
                before = db.total_changes
                db.execute("INSERT INTO part (part, rank) VALUES ('merge', ?)", (pages,))
                is_merged = db.total_changes - before < 2
                pages = MERGE_PAGES
        if is_merged:
            db.executescript("PRAGMA incremental_vacuum")
            is_blocked, _, _ = db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
            db.execute("UPDATE state SET is_compacting = ?", (is_blocked,))
        return self.progress()

    @contextmanager
    def _transaction(self) -> Iterator[None]:
        """After an error, the process ends, which rolls back."""
        self._db.execute("BEGIN IMMEDIATE")
        yield
        self._db.execute("COMMIT")


class _Step:
    def __init__(self, db: sqlite3.Connection, processes: ExitStack) -> None:
        self.unfinished = list[RepoId]()
        self.failed = dict[RepoId, str]()
        self._db = db
        self._processes = processes
        self._blobs = Blobs(db)
        self._released = set[int]()
        self._incomplete = dict[Target, int]()
        self._objects = dict[Target, Objects]()
        self._began_at = time.monotonic()
        self._cpu_before_s = time.process_time()

    def run(self, targets: Sequence[Target], removed: Sequence[RepoId]) -> None:
        """Lists all files before it reads any blob, because a savepoint makes FTS5 write."""
        self._share_processes(targets)
        for repository in removed:
            self._remove(repository)
        for number, target in enumerate(targets):
            if number and self._is_late:
                self.unfinished.append(target.repository)
            else:
                self._attempt(self._list_files, target)
        self._blobs.release(self._released)
        for target in self._incomplete:
            self._attempt(self._read_blobs, target)

    @property
    def _is_late(self) -> bool:
        took_s = time.monotonic() - self._began_at
        cpu_s = time.process_time() - self._cpu_before_s
        has_worked = cpu_s >= STEP_CPU_SHARE * STEP_S
        return took_s > (STEP_S if has_worked else STRETCH_MAX * STEP_S)

    def _share_processes(self, targets: Sequence[Target]) -> None:
        def object_format(target: Target) -> int:
            return len(target.commit)

        for _, group in groupby(sorted(targets, key=object_format), object_format):
            members = list(group)
            self._objects |= dict.fromkeys(members, self._open(members))

    def _open(self, targets: Sequence[Target]) -> Objects:
        return self._processes.enter_context(closing(Objects([each.folder for each in targets])))

    def _attempt(self, work: Callable[[Target], None], target: Target) -> None:
        """Tries again alone, because another repository may have broken the shared processes."""
        try:
            try:
                work(target)
            except NotIndexed:
                self._objects[target] = self._open([target])
                work(target)
        except NotIndexed as error:
            self.failed[target.repository] = str(error)

    def _remove(self, repository: RepoId) -> None:
        delete = "DELETE FROM repository WHERE key = ? RETURNING id"
        for (number,) in self._db.execute(delete, (repository,)).fetchall():
            self._clear(number)

    def _clear(self, number: int) -> None:
        files = FileList(self._db, number)
        files.clear()
        self._db.execute(_FORGET_SKIPPED, (number,))
        self._released |= files.released

    def _list_files(self, target: Target) -> None:
        """If it fails, the repository stays as it was."""
        db = self._db
        db.execute("SAVEPOINT listing")
        voters = msgspec.json.encode(target.voters).decode()
        row = target.repository, target.family, target.version, voters
        ((number, tip, is_complete),) = db.execute(_STORE, row).fetchall()
        if tip != target.commit:
            try:
                self._move(number, target)
            except NotIndexed:
                db.execute("ROLLBACK TO listing")
                db.execute("RELEASE listing")
                raise
        db.execute("RELEASE listing")
        if tip != target.commit or not is_complete:
            self._incomplete[target] = number

    def _move(self, number: int, target: Target) -> None:
        if target.commit:
            objects = self._objects[target]
            files = FileList(self._db, number)
            files.move_to(target.commit, objects, partial(self._blobs.number, objects))
            self._released |= files.released
        else:
            self._clear(number)
        move = "UPDATE repository SET tip = ?, is_complete = 0 WHERE id = ?"
        self._db.execute(move, (target.commit, number))

    def _read_blobs(self, target: Target) -> None:
        """Reads at least one batch, so that a small push never needs a second step."""
        number = self._incomplete[target]
        for count, batch in enumerate(self._blobs.unread(number)):
            if count and self._is_late:
                self.unfinished.append(target.repository)
                return
            self._blobs.read(self._objects[target], batch)
        self._db.execute(_FORGET_SKIPPED, (number,))
        self._db.execute(_LIST_SKIPPED, (number,))
        self._db.execute(_COMPLETE, {"id": number})
