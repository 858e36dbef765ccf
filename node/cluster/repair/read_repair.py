"""Handles damage encountered during a request. The repository is checked and repaired while the
request waits.

    before git reads a repository  ensure_intact()  compares the stat of its files; checks those
                                                    that another program changed
    git, or a read, failed         failed()         does the same, then checks packs named in the
                                                    error, then everything
    a client may have received     doubt()          checks everything, in the background
    broken data

``ensure_intact`` takes milliseconds, identifies the affected files, and cannot be provoked by
clients. The other two read whole repositories, and clients can provoke them. So each check that
finds nothing doubles the pause before that repository's next check. Symptoms that only this disk
can cause are counted separately from those that any client can cause. The register defines what
must exist, so a request for an absent object, a bad pack or a broken connection does not count as
damage.

A request waits for ``HEAL_S`` at most. The repair continues without it.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from functools import partial
from weakref import WeakValueDictionary

import structlog
from cachetools import FIFOCache

from node.cluster.repair.repairer import Repair
from node.cluster.repair.replica_check import ReplicaChecker
from node.cluster.repair.scrub import Scrub
from node.cluster.replica.parts import Storage
from node.cluster.replica.replicas import Replicas
from node.common.backoff import Backoff
from node.common.jobs import Periodic
from node.common.ports.errors import BeingRepaired, NodeError, PermissionDenied, ReadUnavailable
from node.common.ports.object_checker import Suspicion
from node.common.ports.system import Clock
from node.common.tasks import cancel_all
from node.protocol.model.ids import RepoId
from node.protocol.model.object_format import OID_PATTERN
from node.protocol.model.register import Register

HEAL_S = 5.0
"""How long a request waits for a repair."""

ROUTINE_S = 3.0
"""How long a request waits for a repository's first check if no file is suspect. That check reads
every ref, which can take longer than ``HEAL_S``. The request then proceeds while the check
continues, and git itself reports any missing file."""

DOUBT_S = 1.0
"""How long a client waits for a damage check.
A client triggers one by repeating a request or asking for a missing object."""

LATELY_S = 1.0
FILES_PER_S = 2000.0
"""A push reuses the last file comparison for max(``LATELY_S``, files / ``FILES_PER_S``) seconds. A
comparison may cost more than the push, and ``index-pack`` verifies what it reads anyway.
``upload-pack`` verifies nothing, so every fetch waits for a new comparison."""

DISK_PAUSES = Backoff(10.0, 600.0)
CLIENT_PAUSES = Backoff(60.0, 6 * 3600.0)
"""Bounds on the pause after a full check that found no damage.
These bounds apply if a client could have caused the symptom."""

CHECKS_MAX = 64
"""How many full checks may be queued or running for each kind of symptom.
Checks of the same kind run one at a time."""

REPOSITORIES_MAX = 4096
"""The maximum number of repositories in the cache of recent checks."""

Examined = tuple[str, bool]
"""Why the repository is unusable, and whether any damage was found."""
Check = Callable[[], Awaitable[Examined]]

_PACK = re.compile(f"pack-{OID_PATTERN}")
_DISK = re.compile(
    r"repository corruption|not a git repository|not appear to be a git repository|"
    r"multi-pack-index|cannot be applied|"
    r"Input/output error|Stale file handle|Permission denied"
)
_ABSENT = re.compile(
    r"not receive expected object|unresolved delta|missing|not our ref|unable to|could not|"
    r"bad object"
)
"""Git errors that a client can also cause, by asking for objects that never existed. Git's
remaining errors concern the pack or the request."""
_REPEATED = re.compile(
    rf"'.*'|\b{OID_PATTERN}: \w+: .*|\b(deepen|deepen-since|deepen-not|shallow line): .*", re.DOTALL
)
"""Text that git echoes from a request or a pushed object.
This text is ignored, because the client controls it."""

log = structlog.get_logger(__name__)


class Pauses:
    """Per-repository backoff between checks that find no damage."""

    def __init__(self, clock: Clock, backoff: Backoff) -> None:
        self._clock = clock
        self._backoff = backoff
        self.turn = asyncio.Semaphore(1)
        self._next = FIFOCache[RepoId, tuple[float, float]](REPOSITORIES_MAX)
        """For each repository, the earliest time for the next check, and the length of the current
        pause."""

    def over(self, repository: RepoId) -> bool:
        until, _ = self._next.get(repository, (0.0, 0.0))
        return self._clock.now() >= until

    def record_check(self, repository: RepoId, *, found: bool) -> None:
        """Records a check.
        The pause resets if a repository needed no check for twice the length of its last pause."""
        until, last_s = self._next.pop(repository, (0.0, 0.0))
        if found:
            return
        now = self._clock.now()
        pause_s = self._backoff.after(last_s if now < until + last_s else 0.0)
        self._next[repository] = now + pause_s, pause_s


class _Comparisons:
    """Runs comparisons of one repository's files, one at a time.
    ``begun`` and ``ended`` count the comparisons."""

    def __init__(self) -> None:
        self.turn = asyncio.Lock()
        self.begun = self.ended = 0
        self.last = Suspicion(True)


class ReadRepair:
    """Checks and repairs damaged repositories of one node while requests wait."""

    def __init__(
        self,
        clock: Clock,
        storage: Storage,
        replicas: Replicas,
        checker: ReplicaChecker,
        scrub: Scrub,
        repair: Repair,
    ) -> None:
        self._clock = clock
        self._storage = storage
        self._replicas = replicas
        self._checker = checker
        self._scrub = scrub
        self._repair = repair
        self._checks: dict[tuple[RepoId, Pauses | None], asyncio.Task[Examined | None]] = {}
        """The running checks. Each repository has at most one check of changed files (key
        ``None``). It also has at most one full check per kind of symptom, so disk errors never wait
        behind checks caused by clients. Each task returns a description of the damage, an empty
        string if there is no damage, or ``None`` if the check could not run."""
        self._comparisons: WeakValueDictionary[str, _Comparisons] = WeakValueDictionary()
        self._closed = False
        self._disk = Pauses(clock, DISK_PAUSES)
        self._client = Pauses(clock, CLIENT_PAUSES)
        self._fresh_to = FIFOCache[RepoId, float](REPOSITORIES_MAX)
        """For each repository, the time until which pushes may reuse the last file comparison."""
        self.job = Periodic(
            "read_repair", self._investigate_signs, first_s=0, woken_by=storage.damage_signs.came
        )

    async def _investigate_signs(self) -> None:
        for register, sign in self._storage.damage_signs.drain():
            self.doubt(register, sign)

    async def close(self) -> None:
        self._closed = True
        await cancel_all(self._checks.values())

    # ------------------------------------------------------------ reports

    async def ensure_intact(self, register: Register, *, lately: bool = False) -> None:
        """Call this before git reads the repository. Returns at once if the repository is intact,
        or else waits for the repair. If ``lately`` is true, a recent file comparison is reused
        (``LATELY_S``).

        Raises:
            ReadUnavailable: the repair takes longer than ``HEAL_S``, or is not possible now.
        """
        fresh_to = self._fresh_to.get(register.repository, 0.0) if lately else 0.0
        if self._clock.now() >= fresh_to or self._repair.running(register.repository):
            async with _patience(register.repository):
                await self._ensure_intact(register, fresh_to)

    async def failed(self, register: Register, said: str, repairs: int | None = None) -> bool:
        """Call this when a read of the repository failed or an object was missing. ``said`` is the
        error text. ``repairs`` is the ``repair_number`` from before the read. If that number has
        changed, another request has repaired the damage.

        Returns true if the caller should retry: either a repair has run, or a disk error has
        disappeared (a push may have written the file meanwhile). Raises the same errors as
        ``ensure_intact``."""
        repository = register.repository
        said = _REPEATED.sub("", said)
        async with _patience(repository):
            before = self.repair_number(repository) if repairs is None else repairs
            await self._ensure_intact(register)
            if self.repair_number(repository) != before:
                return True
            pauses = self._pauses(said)
            if pauses is self._disk and self._worth_it(repository, pauses):
                check = partial(self._everything, register, said, pauses)
                await asyncio.shield(self._running((repository, pauses), check))
            elif _ABSENT.search(said):
                # Usually the object never existed, so the client does not wait for a full check.
                self.doubt(register, said)
                await self.settled(repository)
                await self._repair.ended(repository)
            return pauses is self._disk or self.repair_number(repository) != before

    def doubt(self, register: Register, sign: str) -> None:
        """Starts a background check.
        Call this if a client may have received broken data, or if a read or write failed."""
        repository = register.repository
        sign = _REPEATED.sub("", sign)
        pauses = self._pauses(sign)
        if self._worth_it(repository, pauses):
            self._running((repository, pauses), partial(self._everything, register, sign, pauses))

    async def settled(self, repository: RepoId) -> None:
        """Waits briefly for a check started by ``doubt``, so that a client does not get the same
        broken response again."""
        keys = ((repository, self._disk), (repository, self._client))
        checks = [self._checks[key] for key in keys if key in self._checks]
        if checks:
            await asyncio.wait(checks, timeout=DOUBT_S)

    def _worth_it(self, repository: RepoId, pauses: Pauses) -> bool:
        """Whether a full check may start now."""
        checks = sum(kind is pauses for _, kind in self._checks)
        return pauses.over(repository) and checks < CHECKS_MAX and not self._closed

    def _pauses(self, sign: str) -> Pauses:
        return self._disk if _PACK.search(sign) or _DISK.search(sign) else self._client

    def repair_number(self, repository: RepoId) -> int:
        """A number that changes with every repair of the repository, so that answers from before a
        repair are not reused."""
        return self._repair.repair_number(repository)

    async def wait_in_service(self, repository: RepoId) -> bool:
        """Waits for a set-aside replica to be repaired. Returns whether a repair was running.
        Raises like ``ensure_intact``."""
        replica = self._replicas.peek(repository)
        if replica is not None and not replica.aside:
            return False
        async with _patience(repository):
            return await self._repair.ended(repository)

    # ------------------------------------------------------------ checks

    async def _ensure_intact(self, register: Register, fresh_to: float = 0.0) -> None:
        repository = register.repository
        while True:
            await self._repair.ended(repository)
            if self._clock.now() < fresh_to:
                return
            before = self.repair_number(repository)
            suspicion = await self._compared(register)
            if not suspicion:
                fresh_s = max(LATELY_S, suspicion.compared / FILES_PER_S)
                self._fresh_to[repository] = self._clock.now() + fresh_s
                return
            if self.repair_number(repository) != before:
                continue  # a repair ran meanwhile, and may have fixed the suspect files

            check = self._running((repository, None), partial(self._touched, register, suspicion))
            if not suspicion.files:
                await asyncio.wait([check], timeout=ROUTINE_S)
                if not (check.done() or self._repair.running(repository)):
                    return
            examined = await asyncio.shield(check)
            if examined is None:
                return  # the check had no result; git will report any damage
            problem, damaged = examined
            if problem:
                refusal = BeingRepaired if damaged else ReadUnavailable
                raise refusal(f"{register.name} {problem}")

    async def _compared(self, register: Register) -> Suspicion:
        """Returns the result of a comparison that began after this call.
        Concurrent requests share one comparison."""
        comparisons = self._comparisons.setdefault(register.name, _Comparisons())
        too_old = comparisons.begun
        async with comparisons.turn:
            if comparisons.ended <= too_old:
                comparisons.begun += 1
                comparisons.last = await self._storage.store.checker.suspicion(register.name)
                comparisons.ended = comparisons.begun
            return comparisons.last

    async def _touched(self, register: Register, suspicion: Suspicion) -> Examined:
        """Checks files that another program has modified, and marks the intact ones as trusted."""
        if suspicion.files:
            files = sorted(suspicion.files)
            log.warning(
                "files changed by others",
                repository=register.repository,
                files=files[:5],
                count=len(files),
            )
        problem, damaged = await self._examined(register, suspicion.packs, lengths=suspicion.first)
        if not problem:
            await self._storage.store.checker.trust(register.name, suspicion)
        return problem, damaged

    async def _everything(self, register: Register, sign: str, pauses: Pauses) -> Examined:
        """Runs the quick checks, and verifies the packs named in the error text.
        If they are intact, verifies all packs."""
        repository = register.repository
        found = False
        log.info("looking for damage", repository=repository, sign=sign[:200])
        try:
            problem, found = await self._examined(register, frozenset(_PACK.findall(sign)))
            if not found:
                async with pauses.turn:
                    problem, found = await self._examined(register, None)
        finally:
            pauses.record_check(repository, found=found)
        return problem, found

    async def _examined(
        self, register: Register, packs: Collection[str] | None, *, lengths: bool = True
    ) -> Examined:
        """Checks the packs, and has any damage repaired. See ``ReplicaChecker.quick_check``."""
        repository = register.repository
        try:
            findings = await self._checker.quick_check(repository, packs, lengths=lengths)
        except PermissionDenied as error:
            self._scrub.denied(repository, error)
            return f"cannot be read on this node: {error}", False
        if not findings:
            return "", False
        # If another check has also found damage, check again after its repair.
        while await self._repair.ended(repository):
            findings = await self._checker.quick_check(
                repository, {each.pack.name for each in findings if each.pack}
            )
            if not findings:
                return "", True
        report = await self._scrub.repair_findings(repository, findings)
        if report.problem:
            return f"is damaged on this node, and not repaired yet: {report.problem}", True
        return "", True

    def _running(
        self, key: tuple[RepoId, Pauses | None], check: Check
    ) -> asyncio.Task[Examined | None]:
        """Returns the running check, or starts a new check if none is running."""
        if key not in self._checks:
            self._checks[key] = asyncio.create_task(_logging_errors(key[0], check))
            self._checks[key].add_done_callback(lambda _: self._checks.pop(key, None))
        return self._checks[key]


async def _logging_errors(repository: RepoId, check: Check) -> Examined | None:
    """Runs the check and logs its errors, because the request may have ended.
    No error of the check fails the request."""
    try:
        return await check()
    except Exception as error:
        ours = not isinstance(error, NodeError | OSError)
        log.warning(
            "not examined",
            repository=repository,
            reason=repr(error) if ours else str(error),
            exc_info=ours,
        )
        return None


@asynccontextmanager
async def _patience(repository: RepoId) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(HEAL_S):
            yield
    except TimeoutError as error:
        raise BeingRepaired(
            f"{repository} is being repaired on this node; try again in a moment"
        ) from error
