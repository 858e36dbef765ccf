"""Automatic repair (R3): damaged data is rebuilt from intact data on this node or on its peers, and
then verified.

    packs, refs, HEAD              ``files.py``
    history and refs, as rows      ``journal.py``
    an acceptor record             not repaired: the node has forgotten what it promised. It rejoins
                                   (R4)
    pages of the journal's file    the node rejoins too, and rewrites the file before it relearns
                                   any data

If only the repository on disk is damaged, the replica continues to vote and to serve its refs,
which come from the journal. Requests that need git to read the repository wait (``read_repair``).
For other damage, or if a repair does not succeed at once, the replica is durably set aside, and
neither votes nor serves reads. It returns to service when a second check finds no damage, and then
fetches the changes that it missed. A replica that cannot be repaired yet stays set aside, and the
scrub retries.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from weakref import WeakValueDictionary

import structlog
from cachetools import FIFOCache
from msgspec import structs

from node.cluster.membership.membership import Membership
from node.cluster.repair.files import FileRepair
from node.cluster.repair.journal import JournalRepair
from node.cluster.repair.replica_check import ReplicaChecker
from node.cluster.repair.sources import QUERY_TIMEOUT_S, Unrepaired, sources
from node.cluster.replica.alarms import Alarms
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.snapshots import NoSnapshot, snapshot_pages
from node.common.ports.errors import (
    DamagedPart,
    JournalDamaged,
    NodeError,
    RepositoryAbsent,
    StorageError,
    TransportError,
    WrongKind,
)
from node.common.ports.object_checker import Finding
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import Query
from node.protocol.model.ids import RepoId

ROUNDS = 3
"""The maximum number of repair rounds.
One repair can reveal more damage: packs can be checked only if their folder exists."""

BREAK_OFF_S = 30.0
"""How long to wait for an aborted repair to end.
An aborted repair only has to wait for a running git check."""
SHOWN_MAX = 5
REPORTED_MAX = 20
"""The maximum number of lines in a report.
Without a limit, a missing folder could produce thousands of lines, one per pack."""

REPAIR_NUMBERS_MAX = 4096
"""The maximum number of repositories in the cache of recent repairs."""
AMNESIA = frozenset({DamagedPart.RECORD, DamagedPart.DATABASE})

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class RepairReport:
    """Damage found in one repository (or in the journal's file), and the result of the repair.
    Times in milliseconds."""

    repository: str
    """The repository, or an empty string if the damage is in the journal's file."""
    found: tuple[str, ...]
    actions: tuple[str, ...]
    problem: str
    """Why the damage could not be repaired. Empty after a successful repair."""
    found_at_ms: int
    ended_at_ms: int


@dataclass(frozen=True, slots=True)
class _Running:
    """A running repair: the timeout that aborts it, and the event that signals its end."""

    limit: asyncio.Timeout
    ended: asyncio.Event


class Repair:
    """Repairs repositories independently of each other."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        alarms: Alarms,
        replicas: Replicas,
        checker: ReplicaChecker,
        membership: Membership,
    ) -> None:
        self._env = env
        self._storage = storage
        self._peers = cluster.peers
        self._alarms = alarms
        self._replicas = replicas
        self._checker = checker
        self._membership = membership
        self._files = FileRepair(env.config, storage, cluster.peers, replicas, checker)
        self._rows = JournalRepair(env, storage, cluster, checker)
        self._locks: WeakValueDictionary[RepoId, asyncio.Lock] = WeakValueDictionary()
        self._under_way: dict[RepoId, _Running] = {}
        self._repair_numbers = FIFOCache[RepoId, int](REPAIR_NUMBERS_MAX)
        self._count = 0

    async def break_off(self) -> None:
        """Aborts all repairs, because repairs must not write during a rejoin (R4). Journal writes
        that are already queued finish before the rejoin is recorded. When this method returns, all
        work on repository files has ended."""
        under_way = list(self._under_way.values())
        for running in under_way:
            running.limit.reschedule(0.0)
        with suppress(TimeoutError):
            async with asyncio.timeout(BREAK_OFF_S):
                for running in under_way:
                    await running.ended.wait()

    def running(self, repository: RepoId) -> bool:
        return repository in self._under_way

    async def ended(self, repository: RepoId) -> bool:
        """Waits for the running repair of this repository. Returns whether a repair was running."""
        running = self._under_way.get(repository)
        if running is not None:
            await running.ended.wait()
        return running is not None

    def repair_number(self, repository: RepoId) -> int:
        """A number that changes with every successful repair of this repository."""
        return self._repair_numbers.get(repository, 0)

    async def run(
        self, repository: RepoId, damages: Sequence[JournalDamaged], findings: Sequence[Finding]
    ) -> RepairReport:
        """Repairs the repository and rechecks it. If needed, the replica is set aside during the
        repair. A failure is recorded in the report, not raised. Repairs of one repository run one
        after another."""
        async with self._locks.setdefault(repository, asyncio.Lock()):
            return await self._run_one(repository, damages, findings)

    async def _run_one(
        self, repository: RepoId, damages: Sequence[JournalDamaged], findings: Sequence[Finding]
    ) -> RepairReport:
        clock = self._env.clock
        known = None if damages or findings else await self._replicas.aside(repository)
        if not (damages or findings or known):
            # Another repair has already returned the replica to service.
            return RepairReport(repository, (), (), "", clock.wall_ms(), clock.wall_ms())

        seen = [
            *(f"journal: {damage.part.value}: {damage.detail}" for damage in damages),
            *map(str, findings),
        ]
        found = seen or [str(known)]
        begun_at_ms = clock.wall_ms()
        actions = list[str]()
        problem = ""
        log.error("damage found", repository=repository, found=found[:SHOWN_MAX], count=len(found))
        self._alarms.record(repository, f"damaged, being repaired: {found[0]}")

        running = _Running(asyncio.timeout(None), asyncio.Event())
        try:
            self._replicas.check()
            async with running.limit:
                self._under_way[repository] = running
                await self._repair(repository, damages, findings, actions, known)
        except (NodeError, OSError) as error:
            if running.limit.expired():
                problem = "aborted for a rejoin"
            else:
                problem = str(error) or type(error).__name__
            log.error("not repaired", repository=repository, reason=problem)
            self._alarms.record(repository, f"damaged, and not repaired yet: {problem}")
        else:
            self._count += 1
            self._repair_numbers[repository] = self._count
            replica = self._replicas.peek(repository)
            # The replica may have been set aside again meanwhile.
            aside = replica.aside if replica else None
            self._alarms.record(repository, str(aside or ""))
            log.warning("repaired", repository=repository, actions=_first_of(actions))
        finally:
            self._under_way.pop(repository, None)
            running.ended.set()
        return RepairReport(
            repository, _first_of(found), _first_of(actions), problem, begun_at_ms, clock.wall_ms()
        )

    async def plan(
        self, repository: RepoId, damages: Sequence[JournalDamaged], findings: Sequence[Finding]
    ) -> str:
        """Describes what ``run`` would do.
        Returns an empty string if there is nothing to repair."""
        if any(damage.part in AMNESIA for damage in damages):
            return (
                "the whole node would rejoin, and serve no repository meanwhile: "
                "its promises for this repository are lost"
            )
        replica = self._replicas.peek(repository)
        durable = None
        with suppress(JournalDamaged):
            durable = (await self._storage.journal.load(repository, self._env.config.voters)).aside

        if any(finding.part == "objects" for finding in findings):
            return (
                "it would be set aside permanently: every pack is intact, "
                "so a download would not help"
            )
        if durable and durable.cause is Cause.INTERNAL_ERROR:
            if damages or findings:
                return (
                    "it would be repaired from the other nodes, "
                    f"and a second repair would return it to service ({durable})"
                )
            return (
                "it would be reloaded from the journal and return to service: "
                f"it is not damaged ({durable})"
            )
        if durable and durable.cause is not Cause.DAMAGED:
            return f"it would stay set aside, for a reason that no repair can fix: {durable}"
        if damages or findings:
            aside = "set aside and " if damages or durable else ""
            return f"it would be {aside}repaired from the other nodes"
        if durable:
            return f"it would return to service: it is no longer damaged ({durable})"
        if replica is not None and replica.aside:
            return f"it would stay set aside until the node is restarted: {replica.aside}"
        return ""

    async def _repair(
        self,
        repository: RepoId,
        damages: Sequence[JournalDamaged],
        findings: Sequence[Finding],
        actions: list[str],
        known: SetAside | None,
    ) -> None:
        amnesia = next((damage for damage in damages if damage.part in AMNESIA), None)
        if amnesia:
            log.error("acceptor record lost", reason=str(amnesia))
            self._membership.lose(
                str(amnesia), self._rebuild if amnesia.part is DamagedPart.DATABASE else None
            )
            raise Unrepaired(f"{amnesia}; this node has lost its voting state and has to rejoin")
        if findings and not damages and not await self._replicas.aside(repository):
            await self._repair_in_place(repository, findings, actions)
            return
        await self._set_aside(
            repository, known or SetAside(Cause.DAMAGED, str((*damages, *findings)[0]))
        )
        for _ in range(ROUNDS):
            if damages:
                await self._rows.run(repository, actions)
            try:
                await self._files.run(repository, findings, actions)
            except Unrepaired:
                if damages or not await self._gone_elsewhere(repository, findings):
                    raise
                actions.append(
                    "its files are not needed: the other nodes have deleted or replaced them"
                )
                await self._reinstate(repository, actions, known, files=False)
                return
            damages = await self._checker.damages(repository)
            findings = [] if damages else await self._checker.findings(repository)
            if not damages and not findings:
                await self._reinstate(repository, actions, known)
                return
        raise _left([*map(str, damages), *map(str, findings)])

    async def _repair_in_place(
        self, repository: RepoId, findings: Sequence[Finding], actions: list[str]
    ) -> None:
        """Repairs files while the replica stays in use. Each pack's checksum is verified before the
        pack is installed, so no second read is needed. Even a 3 GB repository is usable as soon as
        its damaged file is replaced."""
        aside = SetAside(Cause.DAMAGED, str(findings[0]))
        async with self._checker.paused(repository) as register:
            name = register.name
            deleted_at_version = register.deleted_at_version
        try:
            unsure: set[str] = set()
            for _ in range(ROUNDS):
                packs = [finding.pack for finding in findings if finding.pack is not None]
                # Such damage prevented the pack checks.
                lengths = any(finding.part == "repository" for finding in findings)
                try:
                    await self._files.run(repository, findings, actions)
                except WrongKind, RepositoryAbsent:
                    # More damage occurred meanwhile. The next check finds it, and rereads the packs
                    # that were being repaired.
                    unsure |= {pack.name for pack in packs}
                    lengths = True
                if packs and not lengths:
                    # The restored packs may have been lost again.
                    lengths = bool(await self._storage.store.checker.verify_presence(name, packs))
                findings = await self._checker.quick_check(repository, unsure, lengths=lengths)
                if not findings:
                    async with self._checker.paused(repository) as register:
                        await self._files.sync(register)
                    return
            raise _left(list(map(str, findings)))
        except NodeError, OSError:
            async with self._checker.paused(repository) as register:
                if register.deleted_at_version != deleted_at_version:
                    return  # deleted meanwhile, and perhaps created again
            await self._set_aside(repository, aside)
            raise

    async def _gone_elsewhere(self, repository: RepoId, findings: Sequence[Finding]) -> bool:
        """Whether a peer reports that the damaged packs were since deleted or replaced. If so, only
        a catch-up fixes the damage. The catch-up verifies the peer's claim. If the claim was false,
        the next check finds the damage again."""
        register = (await self._storage.journal.load(repository, self._env.config.voters)).register
        version = register.position.version
        damaged = {finding.pack for finding in findings} - {None}
        for peer in sources(self._env.config, self._peers, register):
            with suppress(TransportError, NoSnapshot):
                pages = [
                    structs.replace(page, refs=())
                    async for page in snapshot_pages(self._peers, register, peer)
                ]
                listed = {each.pack for page in pages for each in page.pack_list}
                outline = pages[0].outline
                deleted = outline and outline.deleted_at_version > version
                if deleted or damaged - listed:
                    return True
        return False

    async def _rebuild(self) -> None:
        """Rewrites the journal's file during a rejoin, while no replica runs. An error marks the
        journal as failed, and the node then stays out of service until it is restarted."""
        try:
            await self._storage.journal.integrity.rebuild()
        except Exception as error:
            log.error(
                "not repaired",
                repository="",
                reason=str(error),
                exc_info=not isinstance(error, StorageError),
            )
            self._storage.journal.fail(f"its file could not be rewritten: {error}")
        else:
            log.warning("repaired", repository="", actions=["journal file rewritten"])

    # ------------------------------------------------------ setting aside, and returning to service

    async def _set_aside(self, repository: RepoId, aside: SetAside) -> None:
        # The text is stored and sent to peers.
        detail = aside.detail.encode("utf-8", "backslashreplace").decode()
        aside = SetAside(aside.cause, detail)
        replica = self._replicas.peek(repository)
        if replica is not None:
            replica.set_aside(aside)
        with suppress(JournalDamaged):  # if this fails, the next read detects the damaged row again
            await self._storage.journal.set_aside(repository, aside)
            # The reload keeps the replica from applying changes during the repair, even if the
            # replica was only just loaded.
            await self._replicas.reload(repository, f"this replica is set aside: {aside}")

    async def _reinstate(
        self, repository: RepoId, actions: list[str], known: SetAside | None, *, files: bool = True
    ) -> None:
        """Returns the replica to service, after syncing its files if ``files`` is true. The replica
        then fetches missed changes. A replica that had an internal error returns only if ``known``
        names that cause. Its return is safe: it is reloaded from the journal, as after a crash, and
        all its promises were written to disk before they were sent."""
        journal = self._storage.journal
        loaded = await journal.load(repository, self._env.config.voters)
        if files:
            if loaded.register.exists:
                await self._files.rewrite_all(loaded.register)
            await journal.mark_synced(repository, loaded.register.position.version)
        await journal.flush()
        for damage in journal.damages:
            if damage.repository in (repository, None):
                journal.repaired(damage)

        ended = {Cause.DAMAGED}
        if known and known.cause is Cause.INTERNAL_ERROR:
            ended.add(Cause.INTERNAL_ERROR)
        if loaded.aside and loaded.aside.cause not in ended:
            raise Unrepaired(
                "the replica was repaired, but stays offline because it was set aside before: "
                f"{loaded.aside}"
            )
        left = await journal.integrity.clear_set_aside(repository, loaded.aside)
        replica = await self._replicas.reload(repository, "this replica was repaired")
        if left or replica.aside:
            raise Unrepaired(
                f"the replica was repaired, but was set aside meanwhile: {left or replica.aside}"
            )

        actions.append("returned to service")
        for peer in sources(self._env.config, self._peers, replica.register):
            with suppress(TransportError):
                status = await self._peers.request(
                    peer, Query(repository), timeout_s=QUERY_TIMEOUT_S
                )
                if not status.set_aside:
                    replica.catch_up(status.committed.version, (peer,), status.committed)


def _first_of(lines: Sequence[str]) -> tuple[str, ...]:
    more = len(lines) - REPORTED_MAX
    return (*lines[:REPORTED_MAX], f"and {more} more") if more > 0 else tuple(lines)


def _left(findings: Sequence[str]) -> Unrepaired:
    return Unrepaired(f"still damaged after {ROUNDS} rounds: {'; '.join(findings[:SHOWN_MAX])}")
