"""The scrub (R3): periodically checks all of this node's data at a bounded rate, and repairs any
damage.

A pass checks all repositories in key order (``replica_check.py``), then all folders
(``leftovers.py``). A *thorough* pass also runs git's check on every repository, and SQLite's check
on the journal's file. The first pass, one pass a week, and every pass that an operator requests are
thorough. Other passes run git only on changed repositories, and rely on checksums for the rest.

Small repositories are checked in batches, without git. Only those that a batch does not prove
intact get a check of their own.

A routine pass does not grow with history. It leaves old changes to ``history_rotation.py``, and in
a large file SQLite checks only the live data. A request or a sign of damage lifts both limits.

Damage found elsewhere, for example by a vote, is handled within a second, even during a pass.
Failed repairs are retried with growing pauses. An operator can start a pass, or the check of one
repository, at any time. Only these requested checks also read large files, which are otherwise
verified on a slower schedule (``lfs_reconciler.py``).
"""

import asyncio
import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import batched
from weakref import WeakValueDictionary

import structlog

from node.cluster.peers.catalog import Catalog
from node.cluster.repair.leftovers import scan_folders
from node.cluster.repair.lfs_reconciler import LfsReconciler
from node.cluster.repair.repairer import Repair, RepairReport
from node.cluster.repair.replica_check import GitLimitExceeded, NotChecked, ReplicaChecker
from node.cluster.replica.alarms import Alarms
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.backoff import Backoff
from node.common.jobs import Periodic
from node.common.ports.errors import (
    DamagedPart,
    JournalDamaged,
    NodeError,
    PermissionDenied,
    StorageError,
)
from node.common.ports.journal import FeedCursor
from node.common.ports.object_checker import Finding
from node.protocol.consensus.set_aside import Cause
from node.protocol.model.ids import RepoId
from node.records.access.records import ACCESS_REPOSITORY

POLL_S = 1.0
"""How often the scrub checks for reported damage."""

RETRY = Backoff(10.0, 600.0)
"""The pauses before a failed check or repair is retried."""

THOROUGH_INTERVAL_S = 7 * 86_400.0

WHOLE_FILE_BYTES_MAX = 1024**3
"""The largest file that a routine pass lets SQLite check as a whole.
That check cannot be resumed, and the write-ahead log grows for as long as it runs."""

KEYS_PAGE = 256
BATCH = 64
BATCH_REST_SHARE = 4
"""In a routine pass, a batch is followed by a pause this many times as long."""
REPORTS_MAX = 100
SHOWN_CHARS_MAX = 200
REST_S = 0.002
"""Pause between two steps of SQLite's check of the whole file."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class RepairPlan:
    """The damage in one repository, and the planned repair."""

    found: tuple[str, ...]
    would: str
    """A description of the repair, or an empty string if nothing would be done."""


@dataclass(frozen=True, slots=True)
class ScrubState:
    """The scrub's current activity and past results. Times are in milliseconds since 1970."""

    run: int
    """The number of the current pass, or of the last pass if none is running.
    Numbering restarts with the node."""
    running: bool
    repository: str
    """The repository that is being checked now."""
    repositories: int
    """The number of repositories checked in this pass."""
    bytes_read: int
    """The bytes read from packs in this pass."""
    skipped: int
    """The number of repositories skipped in this pass, because they kept changing or because git
    could not check them."""
    begun_at_ms: int
    ended_at_ms: int
    """When the last full pass ended, or 0 if no full pass has ended since the node started."""
    found: int
    """Repositories found damaged since the node started."""
    repaired: int
    reports: tuple[RepairReport, ...]
    """The latest reports, newest last."""
    interrupted: int = 0
    """The number of passes that have ended in an error since the node started."""
    interruption: str = ""
    """The last such error."""


class Scrub:
    """Checks this node's data and repairs it, on a schedule and at an operator's request."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        catalog: Catalog,
        alarms: Alarms,
        replicas: Replicas,
        checker: ReplicaChecker,
        repair: Repair,
        files: LfsReconciler,
    ) -> None:
        self._env = env
        self._storage = storage
        self._catalog = catalog
        self._alarms = alarms
        self._checker = checker
        self._repair = repair
        self._files = files
        self._requested = False
        """Whether an operator requested the running pass."""
        self._replicas = replicas
        self._state = ScrubState(
            run=0,
            running=False,
            repository="",
            repositories=0,
            bytes_read=0,
            skipped=0,
            begun_at_ms=0,
            ended_at_ms=0,
            found=0,
            repaired=0,
            reports=(),
        )
        self._reports: deque[RepairReport] = deque(maxlen=REPORTS_MAX)
        self.checked_at_ms = env.clock.wall_ms()
        """When the scrub last made progress.
        It is updated after each repository, because a whole pass may take a week."""
        self._wanted: set[RepoId] = set()
        self._opened = False
        """Whether the list of set-aside replicas must be read again, because the node has just
        entered service."""
        self._all_wanted = False
        self._thorough_at = float("-inf")
        self._passed = FeedCursor()
        """The head of the feed when the last whole pass began."""
        self._due_at = 0.0
        self._locks: WeakValueDictionary[RepoId, asyncio.Lock] = WeakValueDictionary()
        """Allows only one check or repair at a time for each repository."""
        self._denied: dict[RepoId, str] = {}
        self._again: dict[RepoId, tuple[float, float]] = {}
        """Maps each repository whose check or repair failed to (time of the next attempt, pause
        after that attempt)."""
        # A rejoining node relearns its data (R4), so neither job runs there.
        self.passes = Periodic(
            "scrub",
            self._next_pass,
            prepare=self._resume,
            first_s=0,
            every_s=self._pause_s,
            only_if=lambda: replicas.open,
            expected=Exception,
            on_error=lambda error: log.error("scrub failed", exc_info=error),
        )
        self.repairs = Periodic(
            "repairs",
            self._repair_due,
            first_s=0,
            every_s=POLL_S,
            only_if=lambda: replicas.open,
            expected=(NodeError, OSError),
            on_error=lambda error: log.error("scrub interrupted", error=str(error)),
        )

    def state(self) -> ScrubState:
        return replace(
            self._state, bytes_read=self._checker.pace.bytes, reports=tuple(self._reports)
        )

    @property
    def last_repair(self) -> str:
        """A one-line summary of the last repair for /health, or an empty string if nothing was
        repaired since startup."""
        report = next((report for report in reversed(self._reports) if not report.problem), None)
        if report is None:
            return ""
        at = datetime.fromtimestamp(report.ended_at_ms // 1000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        return (
            f"{report.repository or 'the journal'} repaired at {at}: "
            f"{', '.join(report.found)[:SHOWN_CHARS_MAX]}"
        )

    def enter(self) -> None:
        """Notifies the scrub that the node has entered service.
        Polling could miss a short rejoin that set replicas aside."""
        self._opened = True
        self.repairs.wake()

    async def leave(self, reason: str) -> None:
        """Aborts running repairs, because this node is about to relearn its data.
        Running checks stop on their own."""
        await self._repair.break_off()

    def begin(self, repository: RepoId | None) -> int:
        """Schedules a check of one repository or all.
        Returns the number of the next pass, which runs all scheduled checks."""
        if repository is None:
            self._all_wanted = True
            self._thorough_at = float("-inf")
        else:
            self._wanted.add(repository)
        self.passes.wake()
        return self._state.run + 1

    async def examine(self, repository: RepoId) -> RepairPlan:
        """Returns what is damaged in the repository, and what a repair would do.
        Nothing is set aside or repaired."""
        damages = await self._checker.damages(repository)
        findings = [] if damages else await self._checker.findings(repository)
        would = await self._repair.plan(repository, damages, findings)
        return RepairPlan((*map(str, damages), *map(str, findings)), would)

    async def repair(self, repository: RepoId) -> RepairReport:
        """Raises ``NotAMember`` while the node rejoins, because no repair may run while the node
        relearns its data."""
        self._replicas.check()
        async with self._lock_of(repository):
            self._replicas.check()
            now = self._env.clock.wall_ms()
            causes = (Cause.DAMAGED, Cause.INTERNAL_ERROR)
            report = await self._one(repository, causes, requested=True)
            return report or RepairReport(repository, (), (), "", now, self._env.clock.wall_ms())

    # ----------------------------------------------------- for requests that wait (``read_repair``)

    async def repair_findings(
        self, repository: RepoId, findings: Sequence[Finding]
    ) -> RepairReport:
        """Repairs damage found by another component.
        Counting and retries work as for damage found by the scrub itself."""
        report = await self._repair.run(repository, (), findings)
        self._note(repository, report)
        return report

    def denied(self, repository: RepoId, error: PermissionDenied) -> None:
        """Handles a permission error, which is not damage.
        Raises an alarm, and rechecks until the permissions are fixed."""
        log.warning("not scrubbed", repository=repository, reason=str(error))
        self._denied[repository] = str(error)
        self._alarms.record(repository, str(error))
        self._later(repository)

    # ------------------------------------------------------------ background tasks

    async def _next_pass(self) -> None:
        now = self._env.clock.now()
        if self._all_wanted or now >= self._due_at:
            self._due_at = now + self._env.config.scrub_interval_s
            requested = self._all_wanted
            self._all_wanted = False
            await self._pass(None, requested=requested)
        elif self._has_unlocated_damage and not self._waits(_FILE):
            await self._pass(None)
        elif self._wanted:
            wanted = self._wanted
            self._wanted = set()
            await self._pass(wanted, requested=True)

    def _pause_s(self) -> float:
        waiting = self._wanted or self._all_wanted or self._has_unlocated_damage
        return POLL_S if waiting else max(POLL_S, self._due_at - self._env.clock.now())

    async def _repair_due(self) -> None:
        """Handles reported damage, replicas that are set aside, and earlier failures. This work
        does not wait for a pass, which may take hours."""
        if self._opened:
            await self._resume_repairs()
        for repository in self._due():
            await self._guarded(repository)

    async def _resume(self) -> None:
        """Checks the journal's live data after a crash, to find a damaged index early."""
        env = self._env
        # The first pass starts at a random time, so that nodes do not all scrub at once.
        self._due_at = env.clock.now() + env.entropy.uniform(env.config.scrub_interval_s)
        try:
            if not self._storage.journal.integrity.untouched:
                await self._file(whole_bytes_max=0)
        except StorageError as error:
            log.error("scrub interrupted", error=str(error))

    async def _resume_repairs(self) -> None:
        """Resumes interrupted repairs once the node is in service, and repairs any damage found
        during startup or a rejoin. If the journal cannot be read, tries again shortly."""
        self._opened = False
        try:
            now = self._env.clock.now()
            damaged = await self._storage.journal.integrity.aside(Cause.DAMAGED)
            self._again |= dict.fromkeys(damaged, (now, RETRY.first_s))
        except Exception as error:
            self._opened = True
            if not isinstance(error, StorageError):
                raise
            log.error("scrub interrupted", error=str(error))

    @property
    def _has_unlocated_damage(self) -> bool:
        """Whether any reported damage cannot be attributed to a repository.
        If so, all repositories are checked."""
        return any(damage.repository is None for damage in self._storage.journal.damages)

    def _waits(self, repository: RepoId) -> bool:
        return repository in self._again and self._again[repository][0] > self._env.clock.now()

    def _due(self) -> list[RepoId]:
        """Returns the repositories that are due for a retry and are not currently being checked."""
        met = {
            damage.repository
            for damage in self._storage.journal.damages
            if damage.repository is not None
        }
        due = {each for each in met | self._again.keys() if not self._waits(each)}
        if self._has_unlocated_damage:
            due.discard(_FILE)  # the journal's file is checked last
            self.passes.wake()
        return sorted(
            each for each in due if each not in self._locks or not self._locks[each].locked()
        )

    async def _pass(self, repositories: set[RepoId] | None, *, requested: bool = False) -> None:
        """Checks the given repositories, or all of them if ``repositories`` is ``None``."""
        self._requested = requested
        self._checker.pace.bytes = 0
        self._checker.pace.waited_for = repositories is not None
        begun_at_ms = self._env.clock.wall_ms()
        run = self._state.run + 1
        self._state = replace(
            self._state, run=run, running=True, repositories=0, skipped=0, begun_at_ms=begun_at_ms
        )
        try:
            if repositories is None:
                await self._everything()
            else:
                for repository in sorted(repositories):
                    await self._counted(repository)
        except Exception as error:
            if self._has_unlocated_damage:
                # Without this backoff, the scrub would restart a full pass every second.
                self._later(_FILE)
            if not isinstance(error, NodeError | OSError):
                self._note_interruption("internal error; see the node's log")
                raise
            log.error("scrub interrupted", error=str(error))
            self._note_interruption(str(error))
        finally:
            self._checker.pace.waited_for = False
            self._state = replace(self._state, running=False, repository="")

    def _note_interruption(self, reason: str) -> None:
        count = self._state.interrupted + 1
        self._state = replace(self._state, interrupted=count, interruption=reason)

    async def _everything(self) -> None:
        journal = self._storage.journal
        after = ""
        found = self._state.found
        begun = journal.feed.head
        thorough = self._has_unlocated_damage or self._env.clock.now() >= self._thorough_at

        whole = True
        try:
            changed = None if thorough else await self._changed()
            thorough = changed is None
            while page := await journal.integrity.keys(after, KEYS_PAGE):
                for batch in batched(page, BATCH, strict=False):
                    await self._batch(batch, set(batch) if changed is None else changed)
                after = page[-1]
        except JournalDamaged as error:
            # The pass cannot continue until the journal's file has been checked.
            log.error("scrub interrupted", error=str(error))
            self._note_interruption(str(error))
            whole = False

        troubled = self._state.skipped or self._state.found > found
        if self._requested or not whole or self._has_unlocated_damage:
            await self._file()
        elif thorough or troubled:
            await self._file(WHOLE_FILE_BYTES_MAX)
        if whole:
            self._passed = begun
        if whole and thorough and not self._all_wanted:
            self._thorough_at = self._env.clock.now() + THOROUGH_INTERVAL_S

        for damage in self._storage.journal.damages:
            if damage.repository is None:
                # By now the pass has traced the damage to its repository.
                self._storage.journal.repaired(damage)
        if self._replicas.open:
            await scan_folders(self._env.config, self._storage, self._catalog, self._replicas)
        self.checked_at_ms = self._env.clock.wall_ms()
        self._state = replace(self._state, ended_at_ms=self.checked_at_ms)
        log.info("scrubbed", repositories=self._state.repositories, bytes=self._checker.pace.bytes)

    async def _changed(self) -> set[RepoId] | None:
        """Returns what has changed since the last pass, or ``None`` if the feed cannot tell."""
        changed: set[RepoId] = set()
        cursor = self._passed
        while True:
            page = await self._storage.journal.feed.read(cursor, KEYS_PAGE)
            if page.is_reset:
                return None
            changed.update(row.repository for row in page.rows)
            if page.is_last:
                return changed
            cursor = page.cursor

    async def _batch(self, repositories: Sequence[RepoId], walked: set[RepoId]) -> None:
        """Checks repositories as part of a pass. Those in ``walked`` get ``fsck``."""
        self._replicas.check()
        clock = self._env.clock
        began_at = clock.now()
        intact = await self._intact_among(repositories, walked)
        if intact:
            count = self._state.repositories + len(intact)
            self._state = replace(self._state, repository=max(intact), repositories=count)
            self.checked_at_ms = clock.wall_ms()
            if not self._requested:
                await asyncio.sleep(BATCH_REST_SHARE * (clock.now() - began_at))
        for repository in repositories:
            if repository not in intact:
                await self._counted(repository, fsck=repository in walked)

    async def _intact_among(
        self, repositories: Sequence[RepoId], walked: set[RepoId]
    ) -> set[RepoId]:
        """Any sign of trouble leaves a repository to its own check, which also reports errors."""
        if self._has_unlocated_damage:
            return set()
        damaged = {damage.repository for damage in self._storage.journal.damages}
        troubled = {*damaged, *self._again, *self._denied, *self._locks, ACCESS_REPOSITORY.key}
        unrestored = self._storage.fence.unrestored
        calm = [each for each in repositories if each not in troubled and not unrestored(each)]
        try:
            return await self._checker.intact_among(calm, walked) if calm else set()
        except StorageError:
            return set()
        except Exception:
            log.exception("scrub failed", repository=calm[0])
            return set()

    async def _counted(self, repository: RepoId, *, fsck: bool = True) -> None:
        """Checks one repository as part of a pass, and counts it."""
        self._state = replace(
            self._state, repository=repository, repositories=self._state.repositories + 1
        )
        if await self._guarded(repository, fsck=fsck, requested=self._requested):
            self.checked_at_ms = self._env.clock.wall_ms()
        else:
            self._state = replace(self._state, skipped=self._state.skipped + 1)

    async def _guarded(
        self, repository: RepoId, *, fsck: bool = True, requested: bool = False
    ) -> bool:
        """Returns whether the check could be run.
        A check that could not be run is retried later."""
        self._replicas.check()
        if self._storage.fence.unrestored(repository):
            return False
        checked = False
        try:
            if repository == _FILE:
                await self._file()
            else:
                async with self._lock_of(repository):
                    fsck = fsck or repository in self._again
                    await self._one(repository, fsck=fsck, requested=requested)
                if requested and repository not in self._again:
                    await self._large_files(repository)
            checked = True
        except PermissionDenied as error:
            self.denied(repository, error)
        except (NotChecked, StorageError) as error:
            log.warning("not scrubbed", repository=repository, reason=str(error))
            backoff = RETRY
            if isinstance(error, GitLimitExceeded):
                # Each try reads the whole repository again, and git will probably fail again.
                backoff = Backoff(RETRY.first_s, self._env.config.scrub_interval_s)
            self._later(repository, backoff)
        except NodeError, OSError:
            raise
        except Exception:
            # An internal error in one repository must not keep the scrub from checking the
            # remaining ones.
            log.exception("scrub failed", repository=repository)
            self._later(repository)
        await asyncio.sleep(0)
        return checked

    def _lock_of(self, repository: RepoId) -> asyncio.Lock:
        return self._locks.setdefault(repository, asyncio.Lock())

    async def _one(
        self,
        repository: RepoId,
        causes: Sequence[Cause] = (Cause.DAMAGED,),
        *,
        fsck: bool = True,
        requested: bool,
    ) -> RepairReport | None:
        """Checks and repairs a repository.
        An intact replica resumes service if it was set aside for one of ``causes``."""
        journal = self._storage.journal
        reported = [damage for damage in journal.damages if damage.repository == repository]
        if requested or reported or self._has_unlocated_damage:
            damages: Sequence[JournalDamaged] = await self._checker.damages(repository)
        else:
            damages = await journal.integrity.verify_live(repository)
        findings = [] if damages else await self._checker.findings(repository, fsck=fsck)
        if not damages and not findings:
            aside = await self._replicas.aside(repository)
            if aside is None or aside.cause not in causes:
                self._clean(repository, reported)
                return None
        report = await self._repair.run(repository, damages, findings)
        self._note(repository, report)
        return report

    async def _large_files(self, repository: RepoId) -> None:
        """Verifies the repository's large files.
        The reconciler retries failed downloads by itself."""
        register = await self._checker.register(repository)
        report = await self._files.verify(register, self._checker.pace.spend)
        if report:
            self._count(report)

    def _clean(self, repository: RepoId, reported: Sequence[JournalDamaged]) -> None:
        """Clears the damage that was reported before a check which has found none.
        The damage was repaired, or existed only in memory."""
        self._alarms.withdraw(repository, self._denied.pop(repository, ""))
        self._again.pop(repository, None)
        for damage in reported:
            self._storage.journal.repaired(damage)

    def _count(self, report: RepairReport) -> None:
        self._reports.append(report)
        found = self._state.found + 1
        repaired = self._state.repaired
        if not report.problem:
            repaired += 1
        self._state = replace(self._state, found=found, repaired=repaired)

    def _note(self, repository: RepoId, report: RepairReport) -> None:
        self._count(report)
        if not report.problem:
            self._again.pop(repository, None)
            return
        self._later(repository)

    def _later(self, repository: RepoId, backoff: Backoff = RETRY) -> None:
        """Schedules a retry. A retry that is already scheduled is not postponed, even if another
        attempt has failed since."""
        if not self._waits(repository):
            _, wait_s = self._again.get(repository, (0.0, backoff.first_s))
            self._again[repository] = (self._env.clock.now() + wait_s, backoff.after(wait_s))

    async def _file(self, whole_bytes_max: float = math.inf) -> None:
        """Runs SQLite's integrity check, and rebuilds damaged indexes. Any other damage may have
        erased this node's promises, so the file is rewritten. If the node is already rejoining, the
        check is repeated after the rejoin, because relearned data must not be stored in a file that
        is being rewritten."""
        async with self._lock_of(_FILE):
            await self._check_journal_file(whole_bytes_max)

    async def _check_journal_file(self, whole_bytes_max: float) -> None:
        journal = self._storage.journal
        wrong = await journal.integrity.verify_database(REST_S, whole_bytes_max)
        if not wrong:
            self._again.pop(_FILE, None)
            return
        begun_at_ms = self._env.clock.wall_ms()
        log.error("damage found", repository="", found=[wrong], count=1)
        problem = ""
        try:
            await journal.integrity.reindex()
            problem = await journal.integrity.verify_database(REST_S)
        except StorageError as error:
            problem = str(error)
        if problem:
            await self._repair.run(_FILE, [JournalDamaged(None, DamagedPart.DATABASE, problem)], [])
        else:
            log.warning("repaired", repository="", actions=["indexes rebuilt"])
        at_ms = self._env.clock.wall_ms()
        self._note(
            _FILE, RepairReport("", (wrong,), ("indexes rebuilt",), problem, begun_at_ms, at_ms)
        )


_FILE = RepoId("")
"""The dummy repository ID that is used to schedule a retry for the journal's file."""
