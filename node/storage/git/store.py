"""Implements ``ports.ObjectStore`` on this node's disk, as a thin layer over repositories,
quarantine and stage.

    DATA_DIR/{owner}/{repo}.git     bare repositories that stock git reads     repositories.py
    DATA_DIR/.quarantine/{txn}/     packs being received and validated         receive/
    DATA_DIR/.stage/{sha256}.pack   large packs of changes not yet applied     packs/stage.py
    DATA_DIR/.lfs/                  large files of all repositories            ../lfs/disk.py
    DATA_DIR/.trash/                deleted repositories, until they are removed
    DATA_DIR/.git-home/             the empty home and git directory of index-pack

This layer makes no decisions: only the journal records what is committed. All file I/O runs in
threads.
"""

import os
import shutil
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path

from node.common.counts import Histogram, Load
from node.common.platform.operator_files import RESCUED
from node.common.ports.errors import StorageError
from node.common.ports.objects import WriteOut, already_on_disk
from node.common.ports.packing import GIT_VERSION_MIN
from node.protocol.messages import InlinePack
from node.protocol.model.change import Change, ChangeKind, Needs, PackRef
from node.protocol.model.ids import Oid, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.storage.git.locations import HOME, QUARANTINE, STAGE, TRASH
from node.storage.git.outgoing import DiskOutgoing
from node.storage.git.packs.multi_pack_index import NEW_PACKS
from node.storage.git.packs.obsolete_packs import DiskObsoletePacks
from node.storage.git.packs.pack_files import Sources, pack_base
from node.storage.git.packs.repacker import DiskRepacker
from node.storage.git.packs.stage import DiskStage
from node.storage.git.process import Git, GitLimits, version_of
from node.storage.git.read.reader import DiskReader
from node.storage.git.read.spool import DiskSpool
from node.storage.git.receive.index_pack import HOME_PARTS, make_home
from node.storage.git.receive.quarantine import Intake, IntakeTurns, ReceivedObjects
from node.storage.git.repair.checker import DiskChecker
from node.storage.git.repair.cleanup import DiskCleanup
from node.storage.git.repair.repairer import DiskRepairer
from node.storage.git.repositories import Repositories
from node.storage.lfs.disk import DiskFiles
from node.storage.threads import Threads

THREADS_SPARE = 8
SYNC_THREADS = 8
"""Repositories are synced in threads of their own, so that a slow disk leaves the others free for
pushes and fetches."""
FREE_S = 1.0


class DiskObjects:
    """Implements ``ports.ObjectStore``. Call ``close`` to shut it down."""

    def __init__(self, data_dir: Path, limits: GitLimits) -> None:
        self._data_dir = data_dir.resolve()
        self._limits = limits
        self._data_dir.mkdir(parents=True, exist_ok=True)
        self._make_folders()
        own = (QUARANTINE, STAGE, TRASH, *(f"{HOME}/{part}" for part in HOME_PARTS))
        self._own = [f"{self._data_dir}/{name}" for name in own]

        self._closed = False
        self._trash_lock = threading.Lock()
        self._is_emptying_queued = False
        self._usage = shutil.disk_usage(self._data_dir)
        self._free_at = time.monotonic()
        self._threads = Threads(limits.pushes_max + limits.fetches_max + THREADS_SPARE)
        self._sync_threads = Threads(SYNC_THREADS)
        self._git = Git(self._data_dir / HOME, limits, self._threads)
        self._repositories = Repositories(self._data_dir)
        self._stage = DiskStage(self._data_dir / STAGE, self._threads, self._spare_bytes)
        self._shared = IntakeTurns(self._git, self._stage, self._spare_bytes)

        self.repacker = DiskRepacker(self._git, self._repositories, self._stage)
        self.files = DiskFiles(
            self._data_dir, self._data_dir / RESCUED / "large-files", self._spare_bytes
        )
        self._obsolete_packs = DiskObsoletePacks(self._git, self._repositories, self._stage)
        git_version = version_of(f"git version {self._git.version}") or ()
        self.obsolete_packs = self._obsolete_packs if git_version >= GIT_VERSION_MIN else None
        self.reader = DiskReader(self._git, self._repositories, self._stage)
        self.outgoing = DiskOutgoing(self._git, self._repositories)
        self.checker = DiskChecker(self._git, self._repositories, self._obsolete_packs)
        self.cleanup = DiskCleanup(self._threads, self._repositories, self._stage)
        self.repairer = DiskRepairer(self._git, self._repositories, self._stage, self.cleanup)

    @property
    def load(self) -> Load:
        """The current load on the slots for pack validation."""
        return self._shared.load

    @property
    def git_version(self) -> str:
        return self._git.version

    @property
    def git_environment(self) -> Mapping[str, str]:
        """The environment for the git processes that serve web pages."""
        # Git 2.43 to 2.45 would let the default branch's attributes hide lines of any diff.
        return self._git.environment({"attr.tree": ""}, {})

    @property
    def git_seconds(self) -> Mapping[str, Histogram]:
        return self._git.seconds

    def path(self, name: str) -> Path:
        return self._repositories.locations.path(name)

    # ------------------------------------------------------------ receiving and staging

    async def receive(
        self,
        repository: RepositoryName,
        txn: TxnId,
        head: bytes,
        rest: AsyncIterator[bytes] | None = None,
        shallow: Sequence[Oid] = (),
        *,
        urgent: bool = False,
        write_out: WriteOut = already_on_disk,
        source_bytes: int = 0,
        object_format: ObjectFormat = ObjectFormat.SHA1,
        client: str = "",
    ) -> ReceivedObjects:
        path = self.path(str(repository))
        intake = Intake(
            self._shared,
            repository=path,
            object_format=object_format,
            txn=txn,
            shallow=shallow,
            write_out=write_out,
            source_bytes=source_bytes,
            client=client,
        )
        return await intake.receive(head, rest, urgent=urgent)

    def validating_together(
        self, packs: Sequence[bytes], txn: TxnId, client: str
    ) -> AbstractAsyncContextManager[None]:
        return self._shared.together(packs, txn, client)

    async def missing(self, change: Change | Needs) -> tuple[PackRef, ...]:
        """Returns the packs that this node lacks.
        The other packs stay reserved until the change is applied or discarded."""
        large = [pack for pack in change.packs if self._stage.small.get(pack.sha256) is None]
        # Reserve the packs before looking for them, so that a pack cannot be marked for removal
        # after it was found.
        self._stage.hold(change, change.packs)
        absent = await self._threads.run(self._absent, change, large) if large else ()
        # An error must skip this step, because an earlier vote may need the reserved packs.
        self._stage.release_absent(change, absent)
        return absent

    def _absent(self, change: Change | Needs, packs: Sequence[PackRef]) -> tuple[PackRef, ...]:
        # The register's key is the repository's name in lower case; its folder may be spelled with
        # capitals.
        name = self._repositories.locations.spelled(change.repository)
        # Read this before the disk check, or a concurrent removal could go unnoticed (K4).
        leaving = self._stage.leaving
        going = leaving.names if leaving and leaving.repository == name else frozenset()
        unstaged = (pack for pack in packs if not self._stage.has(pack))
        if not name:
            return tuple(unstaged)
        has_pack = self._repositories.locations.has_pack
        return tuple(pack for pack in unstaged if pack.name in going or not has_pack(name, pack))

    async def stage_inline(
        self, packs: Iterable[tuple[PackRef, InlinePack]], *, own: bool = False
    ) -> None:
        await self._stage.add_small(list(packs), own=own)

    def inline(self, packs: Iterable[PackRef]) -> tuple[InlinePack, ...]:
        found = []
        for pack in packs:
            inline = self._stage.small.get(pack.sha256)
            if inline is not None:
                found.append(inline)
        return tuple(found)

    def at_hand(
        self, change: Change, along: Sequence[InlinePack] = ()
    ) -> tuple[InlinePack, ...] | None:
        packs = change.packs
        if along:
            if [inline.sha256 for inline in along] != [pack.sha256 for pack in packs]:
                return None
            if not self._stage.add_tiny(list(zip(packs, along, strict=True))):
                return None
        held = self.inline(packs)
        if len(held) < len(packs):
            return None
        self._stage.hold(change, packs)
        return held

    async def stage_downloaded(
        self, pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]
    ) -> None:
        await self._stage.download(pack, read)

    async def stage_linked(self, name: str, pack: PackRef) -> bool:
        folder = await self._threads.run(self._repositories.locations.find, name)
        return folder is not None and await self._stage.link(pack_base(folder, pack), pack)

    async def discard(self, change: Change | Needs) -> None:
        self._stage.release(change)

    # ------------------------------------------------------------ repositories

    async def apply(
        self, changes: Sequence[Change], after: Register, packs: Sequence[InlinePack]
    ) -> None:
        named = [pack for change in changes for pack in change.packs]
        small = {inline.sha256: inline for inline in (*self.inline(named), *packs)}
        forks = [request for change in changes for request in change.requests if request.parent]
        for fork in forks:
            # The filter is lazy, so it reads the disk in the thread.
            for pack in await self._threads.run(list, filter(self._stage.has, fork.packs)):
                small.pop(pack.sha256, None)  # a fork hard-links even its small packs

        sources = Sources(small, self._stage.folder)
        if any(change.kind is not ChangeKind.HANDOVER for change in changes):
            await self._threads.finish(self._repositories.apply, changes, after, sources)
        self._stage.release(*changes)
        # This includes the packs that were reserved for a promise.
        self._stage.release_up_to(after.repository, after.position.version)
        if changes[-1].kind is ChangeKind.DELETE:
            self._empty_trash_soon()

    async def write_objects(
        self, register: Register, needs: Needs, packs: Sequence[InlinePack]
    ) -> None:
        small = {inline.sha256: inline for inline in (*self.inline(needs.packs), *packs)}
        sources = Sources(small, self._stage.folder)
        await self._threads.finish(self._repositories.write_objects, register, needs.packs, sources)
        self._stage.release(needs)

    async def clear(self, register: Register) -> None:
        await self._threads.finish(self._repositories.clear, register)
        self._empty_trash_soon()

    async def drop(self, name: str) -> None:
        await self._threads.finish(self._repositories.drop, name)
        self._empty_trash_soon()

    def _empty_trash_soon(self) -> None:
        """One job runs and at most one waits. More would all remove the same folders, and take the
        threads from pushes and fetches."""
        if not self._is_emptying_queued:
            self._is_emptying_queued = True
            self._threads.submit(self._empty_trash)

    def _empty_trash(self) -> None:
        with self._trash_lock:
            self._is_emptying_queued = False
            self._repositories.empty_trash()

    async def write_small_packs(
        self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]
    ) -> None:
        await self._threads.finish(self._repositories.write_small_packs, name, packs)

    async def rewrite_torn(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        await self._threads.finish(self._repositories.rewrite_torn, name, packs)

    async def write_refs(self, register: Register) -> None:
        await self._threads.finish(self._repositories.write_refs, register)
        self._stage.release_up_to(register.repository, register.position.version)

    async def sync(self, name: str) -> str:
        if self._repositories.writes.is_synced(name):
            return ""
        await self._sync_threads.finish(self._repositories.writes.sync, name)
        if self._repositories.added_enough_packs(name, NEW_PACKS):
            # A failure to start git does not fail the sync. It only leaves the repository slower.
            with suppress(StorageError):
                return await self._threads.finish(
                    self._repositories.indexes.index_packs, self._git, name
                )
        return ""

    # ------------------------------------------------------------ the data directory

    def free_bytes(self) -> int:
        """Returns the cached free space, normally at most a second old, and refreshes it in a
        worker thread. Every prepare calls this, and the disk may be slow to respond."""
        now = time.monotonic()
        if now - self._free_at > FREE_S and not self._closed:
            self._free_at = now
            self._threads.submit(self._check_free_space)
        return self._usage.free

    def used_share(self) -> float:
        return self._usage.used / max(1, self._usage.used + self.free_bytes())

    def _check_free_space(self) -> None:
        self._usage = shutil.disk_usage(self._data_dir)
        if not all(map(os.path.exists, self._own)):
            self._make_folders()

    def _make_folders(self) -> None:
        """Creates this program's private folders. It also runs after startup, because the node may
        have started while another program was still deleting the data directory. It never creates
        the data directory itself, since another program may be about to restore that directory."""
        for folder in (QUARANTINE, STAGE, TRASH):
            (self._data_dir / folder).mkdir(exist_ok=True)
        make_home(self._data_dir / HOME)

    def _spare_bytes(self) -> int:
        return self.free_bytes() - self._limits.free_bytes_min

    def spool(self) -> DiskSpool:
        return DiskSpool(self._data_dir / QUARANTINE, self._threads)

    async def close(self) -> None:
        """Stops downloads, prestarted processes and threads.
        Work that is already running in a thread is allowed to finish."""
        self._closed = True
        await self._stage.close()
        await self._shared.validator.close()
        self.files.close()
        self._sync_threads.close()
        self._threads.close()
