"""Checks the journal's rows on disk, bypassing the connections' caches, and writes the results of
repairs.

Each query uses a new connection (``uncached_reads.py``). Writes go through the single writer.
"""

import asyncio
import math
import os
import sqlite3
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from node.common.ports.errors import DamagedPart, JournalDamaged, StorageError
from node.common.ports.integrity import HistoryPlace, NamedFiles
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import HistoryEntry, InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.storage.files import write_private_text
from node.storage.journal.integrity import repair, rotation_file, verify
from node.storage.journal.integrity.rebuild import rebuild
from node.storage.journal.integrity.uncached_reads import FreshReads
from node.storage.journal.startup.scope import Scope, clear_suspect
from node.storage.journal.tables import compaction, named_files
from node.storage.journal.tables.epochs import Submit

FORKS_CHECKED = "forks-checked"
"""An empty file beside the journal. If it is lost, the node only repeats the check."""


class SqliteIntegrity:
    """Implements ``ports.JournalIntegrity``."""

    def __init__(
        self,
        path: Path,
        submit: Submit,
        submit_renumbering: Submit,
        alone: Submit,
        erase: Callable[[sqlite3.Connection], bool],
        damaged: Callable[[JournalDamaged], None],
        *,
        scope: Scope,
    ) -> None:
        self.untouched = scope is Scope.NOTHING
        self.verdict = ""
        """The problem with the file's pages that the last check or a later read has found, if any.
        If it is set, shutdown does not mark the file as clean."""
        self._path = path
        self._submit = submit
        self._submit_renumbering = submit_renumbering
        self._alone = alone
        self._erase = erase
        self._damaged = damaged
        self._whole_is_due = scope is Scope.WHOLE
        """Whether the start has doubted the whole file, and the scrub has yet to check it."""
        self._fresh = FreshReads(path)

    def close(self) -> None:
        """Interrupts the running queries. Blocking."""
        self._fresh.close()

    async def keys(self, after: str, limit: int) -> Sequence[RepoId]:
        return await self._fresh.query(lambda db: verify.keys(db, after, limit))

    async def marked(self, limit: int) -> Sequence[RepoId]:
        return await self._fresh.query(lambda db: verify.marked(db, limit))

    async def file_prefixes(self) -> set[str]:
        return await self._fresh.query(named_files.prefixes)

    async def named_files(self, prefix: str) -> NamedFiles:
        return await self._fresh.query(lambda db: named_files.named(db, prefix))

    async def aside(self, cause: Cause | None = None) -> Sequence[RepoId]:
        return await self._fresh.query(lambda db: verify.aside(db, cause))

    async def committed(self, repository: RepoId) -> Position:
        return await self._fresh.query(lambda db: verify.committed(db, repository))

    async def verify(
        self, repository: RepoId, since: int
    ) -> tuple[Sequence[JournalDamaged], int | None]:
        return await self._check(lambda db: verify.verify(db, repository, since))

    async def verify_live(self, repository: RepoId) -> Sequence[JournalDamaged]:
        return await self._check(lambda db: verify.verify_live(db, repository))

    async def intact_among(
        self, repositories: Sequence[RepoId], members: VoterSet
    ) -> Sequence[tuple[Register, int]]:
        return await self._check(lambda db: verify.intact_among(db, repositories, members))

    async def folder_names(self, repositories: Sequence[RepoId]) -> set[str]:
        return await self._fresh.query(lambda db: verify.folder_names(db, repositories))

    async def old_history(self) -> Mapping[RepoId, int]:
        return await self._check(verify.old_history)

    async def verify_old(self, repository: RepoId, since: int) -> tuple[bool, int]:
        try:
            found = await self._check(lambda db: verify.verify_old(db, repository, since))
        except JournalDamaged as error:
            found = [error]
        if found:
            self._damaged(found[0])  # the repair finds the rest
        return not found, since + verify.HISTORY_STEP

    async def rotation_place(self) -> HistoryPlace:
        return await asyncio.to_thread(rotation_file.load, self._path.parent)

    async def keep_rotation_place(self, place: HistoryPlace) -> None:
        await asyncio.to_thread(rotation_file.save, self._path.parent, place)

    async def are_forks_checked(self) -> bool:
        return await asyncio.to_thread(os.path.exists, self._path.with_name(FORKS_CHECKED))

    async def note_forks_checked(self) -> None:
        try:
            await asyncio.to_thread(write_private_text, self._path.with_name(FORKS_CHECKED), b"")
        except OSError as error:
            raise StorageError(f"{FORKS_CHECKED} cannot be written: {error.strerror}") from error

    async def _check[T](self, question: Callable[[sqlite3.Connection], T]) -> T:
        try:
            return await self._fresh.query(question)
        except JournalDamaged as error:
            if error.part is DamagedPart.DATABASE:
                self.verdict = error.detail
            raise

    async def verify_database(self, rest_s: float, whole_bytes_max: float = math.inf) -> str:
        if self.verdict or self._whole_is_due:
            whole_bytes_max = math.inf
        found = await self._fresh.query(
            lambda db: verify.verify_database(db, rest_s, whole_bytes_max)
        )
        if found:
            self.verdict = found
        elif whole_bytes_max == math.inf:
            await self._trust()
        return found

    async def _trust(self) -> None:
        """Records that the whole file has passed a check."""
        self.verdict = ""
        self._whole_is_due = False
        await asyncio.to_thread(clear_suspect, self._path)

    async def compressible(self, after: str, limit: int) -> Sequence[RepoId]:
        return await self._fresh.query(lambda db: compaction.candidates(db, after, limit))

    async def compress(self, repository: RepoId, before_ms: int) -> int | None:
        piece = await self._fresh.query(lambda db: compaction.piece(db, repository, before_ms))
        if piece is None:
            return None
        is_stored = await self._submit(lambda db: compaction.store(db, piece))
        return piece.saved_bytes if is_stored else None

    async def erase_deleted(self) -> bool:
        # Flush the queued writes first, because they may delete packs.
        await self._submit(lambda _: None)
        return await self._alone(self._erase)

    async def reindex(self) -> None:
        await self._submit_renumbering(repair.reindex)

    async def rebuild(self) -> None:
        await self._alone(lambda db: rebuild(db, self._path))
        await self._submit_renumbering(lambda _: None)
        await self._trust()

    async def repair_history(self, entry: HistoryEntry) -> None:
        await self._submit_renumbering(lambda db: repair.repair_history(db, entry))

    async def repair_value(self, value: Register) -> bool:
        return await self._submit_renumbering(lambda db: repair.repair_value(db, value))

    async def repair_index(self, repository: RepoId) -> None:
        await self._submit(lambda db: repair.repair_index(db, repository))

    async def waited_for(self, repository: RepoId) -> Sequence[PackRef]:
        return await self._submit(lambda db: repair.waited_for(db, repository))

    async def repair_pack(self, pack: InlinePack) -> None:
        await self._submit(lambda db: repair.repair_pack(db, pack))

    async def drop_pack(self, sha256: Digest) -> None:
        await self._submit(lambda db: repair.drop_pack(db, sha256))

    async def clear_set_aside(self, repository: RepoId, aside: SetAside | None) -> SetAside | None:
        return await self._submit(lambda db: repair.clear_set_aside(db, repository, aside))
