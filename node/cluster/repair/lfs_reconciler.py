"""Keeps the large files on this node's disk in sync with the list in its journal (L1, L6).

    compare  compares journal and disk: queues missing files, removes unreferenced ones
    fetch    downloads the queued files
    scrub    reads each file once in 30 days
    verify   reads the files of one repository now, for an operator

A node without large files runs none of these jobs.
"""

import asyncio
import math
from collections.abc import Collection, Iterator
from contextlib import aclosing, suppress
from itertools import islice

import structlog

from node.cluster.repair.bucket_check import lost_in_bucket
from node.cluster.repair.repairer import RepairReport
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.transfer.availability import FileAvailability
from node.cluster.replica.transfer.file_copies import FileCopies
from node.common.backoff import Backoff
from node.common.jobs import Periodic, ignore
from node.common.logs import Throttle
from node.common.ports.errors import FileRefused, NodeError, StorageError
from node.common.ports.object_checker import Spend
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY

POLL_S = 60.0
REST_SHARE = 20
"""After a check, the reconciler pauses for this multiple of the check's duration."""
FETCHES_AT_ONCE = 4
FETCHES_PAGE = 1000
RETRY = Backoff(1.0, 30.0)
NAMED_MAX = 20
SCRUB_S = 30 * 86_400 / 256
"""The time for scrubbing one of the 256 groups of files, grouped by hash prefix.
The wall clock selects the current group."""

log = structlog.get_logger()


class LfsReconciler:
    """Reconciles this node's large files with its journal."""

    def __init__(
        self, env: Environment, storage: Storage, files: FileCopies, availability: FileAvailability
    ) -> None:
        self._availability = availability
        self._env = env
        self._storage = storage
        self._copies = files
        self._store = storage.store.files
        self._compared = False
        self._beyond = 0
        """The number of missing files that did not fit into ``wanted``."""
        self._ours = False
        """Whether the folder belongs to this journal.
        If not, a file unknown to the journal may be the only copy left."""
        self._trusted = True
        """Whether the last check succeeded.
        If not, no file is deleted, because a damaged row could refer to any file."""
        self._any = asyncio.Event()
        self._failures = Throttle("large file not fetched")
        self._gaps = Throttle("large files lacking")
        self._fetch_pause_s = RETRY.first_s
        self._scrubbed_turn = -1
        self.check = Periodic(
            "lfs_check",
            self._compare,
            first_s=math.inf,
            every_s=POLL_S,
            woken_by=files.activity,
            rest_share=REST_SHARE,
            on_error=self._on_failed_check,
        )
        self.download = Periodic(
            "lfs_download",
            self._download,
            every_s=lambda: self._fetch_pause_s if files.wanted else math.inf,
            woken_by=files.came,
        )
        self.scrub = Periodic(
            "lfs_scrub",
            self._scrub,
            prepare=self._any.wait,
            first_s=0,
            every_s=POLL_S,
            on_error=ignore,
        )

    @property
    def missing(self) -> int | None:
        """The number of listed files missing from this disk, including running downloads (L6).
        ``None`` until counted."""
        return len(self._copies.wanted) + self._beyond if self._compared else None

    def enter(self) -> None:
        self._copies.activity.set()

    async def leave(self, reason: str) -> None:
        self._compared = self._ours = False

    # ------------------------------------------------------------ comparing

    def _on_failed_check(self, error: Exception) -> None:
        """The scrub reports damage to the journal, and /health reports a failed disk."""
        log.info("large files not looked at", reason=str(error))
        self._trusted = False

    async def _compare(self) -> float:
        """Returns the time until the next check."""
        store = self._store
        self._storage.fence.check()
        identity = self._storage.journal.identity
        journal = f"{identity.journal} {identity.incarnation}"
        on_disk = await store.prefixes()
        in_journal = await self._storage.journal.integrity.file_prefixes()
        prefixes = sorted(on_disk | in_journal)
        restoring = self._storage.fence.restoring > 0
        owned = bool(prefixes) and await store.owner() == journal
        self._ours |= owned or not prefixes

        beyond = young = 0
        for prefix in prefixes:
            left_out, waiting = await self._scan_prefix(prefix, restoring)
            beyond += left_out
            young += waiting
        self._trusted = True
        if restoring:
            return RETRY.first_s

        if prefixes and not owned:
            await store.own(journal)
        self._storage.fence.check()
        self._compared = True
        self._ours = True
        self._beyond = beyond
        if not prefixes:
            return math.inf
        self._any.set()
        return min(POLL_S, self._env.config.replaced_packs_keep_s) if young else POLL_S

    async def _scan_prefix(self, prefix: str, restoring: bool) -> tuple[int, int]:
        """Returns two counts: missing files that did not fit into the queue, and unreferenced files
        that are kept for now."""
        copies = self._copies
        rescue = not self._ours
        wanted = [file for file in copies.wanted if file.sha256.startswith(prefix)]
        listed = set[LargeFile]()

        async def named() -> Collection[str]:
            found = await self._storage.journal.integrity.named_files(prefix)
            self._storage.fence.check()  # a rejoining node drops journal rows
            if self._storage.journal.failed:
                raise StorageError(self._storage.journal.failed)
            listed.update(file for file in found.listed if not file.upload)
            for file in set(wanted) - found.listed - found.accepted:
                self._done(file)
            return {file.sha256 for file in (*listed, *found.accepted)}

        if restoring:
            # Keep all files, because a repository that awaits its restore may need any of them.
            older_s = math.inf
            rescue = False
        elif rescue:
            older_s = 0
        elif self._trusted:
            older_s = self._env.config.replaced_packs_keep_s
        else:
            older_s = math.inf
        gone, young = await self._store.remove_others(prefix, named, older_s, rescue=rescue)
        if gone and rescue:
            log.warning("large files kept aside", count=gone)

        lacking = await self._store.lacking(listed)
        new = [file for file in lacking if file not in copies.wanted]
        if new and self._gaps.admits():
            log.info("large files lacking", count=len(new), file=new[0].sha256)
        return copies.want(lacking), young

    # ------------------------------------------------------------ fetching

    async def _download(self) -> None:
        copies = self._copies
        if not self._any.is_set():
            copies.activity.set()
        while fresh := self._untried():
            await self._fetch(fresh)
            self._fetch_pause_s = 0.0
        again = list(islice(copies.wanted, FETCHES_PAGE))
        if again:
            await self._fetch(again)
        self._fetch_pause_s = RETRY.after(self._fetch_pause_s)
        if self._beyond and len(copies.wanted) == len(copies.lost):
            copies.activity.set()

    def _untried(self) -> list[LargeFile]:
        """Returns a page of the wanted files whose download has not failed."""
        copies = self._copies
        untried = (file for file in copies.wanted if file not in copies.lost)
        return list(islice(untried, FETCHES_PAGE))

    async def _fetch(self, files: list[LargeFile]) -> None:
        lacking = await self._store.lacking(files)
        for file in set(files).difference(lacking):
            self._done(file)
        queue = iter(lacking)
        await asyncio.gather(*(self._fetch_each(queue) for _ in range(FETCHES_AT_ONCE)))

    async def _fetch_each(self, queue: Iterator[LargeFile]) -> None:
        copies = self._copies
        for file in queue:
            problem = file in copies.wanted and await copies.fetch(file)
            if problem and file in copies.wanted:
                if file not in copies.lost and self._failures.admits():
                    log.warning("large file not fetched", file=file.sha256, reason=problem)
                copies.lost.add(file)
                copies.wanted[file] = copies.wanted.pop(file)  # move it to the end of the queue
            else:
                self._done(file)

    def _done(self, file: LargeFile) -> None:
        self._copies.wanted.pop(file, None)
        self._copies.lost.discard(file)

    # ------------------------------------------------------------ scrubbing

    async def _scrub(self) -> None:
        turn = int(self._env.clock.wall_ms() / 1000 / SCRUB_S)
        if turn == self._scrubbed_turn or self._storage.fence.refusal:
            return
        named = await self._storage.journal.integrity.named_files(f"{turn % 256:02x}")
        for file in named.listed:
            with suppress(NodeError):  # it is reported where it happens
                await self._read(file, self._slowly)
        self._scrubbed_turn = turn

    async def verify(self, register: Register, spend: Spend) -> RepairReport | None:
        """Returns ``None`` if all the repository's files are intact, or else a report.
        Raises ``StorageError``."""
        copies = self._copies
        found_at_ms = self._env.clock.wall_ms()
        files = [each.file for each in register.files.values() if not each.file.upload]
        for file in files:
            await self._read(file, spend)
        lacking = await self._store.lacking(files)
        lost = await lost_in_bucket(self._availability, register, self._env.config.me, spend)
        if not lacking and not lost:
            return None

        copies.want(lacking)
        fetched = 0
        for file in lacking:
            failure = await copies.fetch(file)
            if failure:
                lost.append(file)
            else:
                fetched += 1
        found = tuple(
            f"large file {file.sha256}: missing or damaged"
            for file in (lost or lacking)[:NAMED_MAX]
        )
        actions = (f"large files fetched: {fetched:,} of {fetched + len(lost):,}",)
        problem = ""
        if lost and register.repository == ACCESS_REPOSITORY.key:
            problem = (
                "archives of old access records were not fetched; start any node that is down, "
                "or copy them from .lfs on an old disk or snapshot to the same path in this node's "
                "data directory, and verify again; present rights do not depend on them; "
                "if they are lost for good, run: gitquorum access lost --accept"
            )
        elif lost:
            problem = (
                "large files were not fetched; if the cluster has lost them, "
                "run git lfs push --all origin in a clone"
            )
        return RepairReport(
            register.repository, found, actions, problem, found_at_ms, self._env.clock.wall_ms()
        )

    async def _slowly(self, size_bytes: int) -> None:
        await asyncio.sleep(size_bytes / self._env.config.scrub_bytes_per_s)

    async def _read(self, file: LargeFile, spend: Spend) -> None:
        if file.upload:
            return
        with suppress(FileRefused):  # a damaged copy is logged and queued for download
            pieces = await self._copies.own(file, 0, fully=True)
            if pieces is not None:
                async with aclosing(pieces):
                    async for piece in pieces:
                        await spend(len(piece))
