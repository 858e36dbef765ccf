"""Repair without an operator (R3): damaged data is made again from intact data, on this node or on the peers, and verified.

    refs, HEAD, configuration      from the journal's register
    packs and their indexes        downloaded from any voter, by the checksums that their change names
    a committed change             downloaded from any voter; the next change, or the acceptor record, names its digest
    a certificate                  downloaded from any voter, verified by its signatures
    refs and value in the journal  from its history
    an acceptor record             not repaired: the node has forgotten what it promised. It rejoins (R4)
    pages of the journal's file    likewise; the file is written anew before the node learns anything

If only the repository on disk is damaged, the replica continues to vote and to serve its refs, which come from the journal.
Requests that need git to read the repository wait (``healing``). Otherwise, and if a repair does not succeed at once, the
replica is set aside durably: no votes, no reads. It comes back when a second check finds nothing, and then asks for the changes
that it missed. What cannot be repaired now stays set aside, and the scrub tries again.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from typing import TypeVar
from weakref import WeakValueDictionary

import structlog

from node.latest import Latest
from node.membership.membership import Membership
from node.ports.errors import (
    DamagedPart,
    DiskFailed,
    JournalDamaged,
    NodeError,
    PackRefused,
    RepositoryAbsent,
    StorageError,
    TransportError,
    WrongKind,
)
from node.ports.objects import PART_INDEX, Finding
from node.ports.upkeep import RepairReport
from node.protocol.change import PackRef
from node.protocol.ids import Digest, NodeId, Position, RepoId
from node.protocol.messages import (
    INLINE_PACK_BYTES_MAX,
    Download,
    History,
    HistoryEntry,
    HistoryPage,
    InlinePack,
    Query,
    Status,
)
from node.protocol.register import Register
from node.protocol.set_aside import Cause, SetAside
from node.replica.context import Context
from node.replica.materialise import ObjectsMissing, place
from node.replica.registry import Registry
from node.upkeep.audit import Examiner

T = TypeVar("T")

ROUNDS = 3
"""A repair can reveal damage that could not be checked before: a repository that was gone has no packs either."""

HISTORY_PAGE = 64
ASK_TIMEOUT_S = 5.0
BREAK_OFF_S = 30.0
"""How long to wait for the end of a repair that is broken off. By then it only waits for a git check to finish."""
SHOWN_MAX = 5
REPORTED_MAX = 20
"""Lines of a report. A folder that is gone may have had thousands of packs."""
DOWNLOADS_MAX = 8
"""Packs of one repository that are downloaded at once."""

REPAIR_NUMBERS_MAX = 4096
"""Repositories whose last repair is remembered."""
AMNESIA = frozenset({DamagedPart.RECORD, DamagedPart.DATABASE})

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _Running:
    """A running repair: the timeout that breaks it off, and the event for its end."""

    limit: asyncio.Timeout
    ended: asyncio.Event


class Unrepaired(NodeError):
    """It cannot be repaired now; the message says why."""


class Repair:
    """Repairs repositories independently of each other."""

    def __init__(self, context: Context, registry: Registry, examiner: Examiner, membership: Membership) -> None:
        self._context = context
        self._registry = registry
        self._examiner = examiner
        self._membership = membership
        self._locks: WeakValueDictionary[RepoId, asyncio.Lock] = WeakValueDictionary()
        self._under_way: dict[RepoId, _Running] = {}
        self._repair_numbers = Latest[RepoId, int](REPAIR_NUMBERS_MAX)
        self._count = 0

    async def break_off(self) -> None:
        """R4: the node is about to learn its data anew, and no repair may write meanwhile. Writes that the journal has accepted
        are written before the rejoin mark. Work in a repository has ended when this returns."""
        under_way = list(self._under_way.values())
        for running in under_way:
            running.limit.reschedule(0.0)
        with suppress(TimeoutError):
            async with asyncio.timeout(BREAK_OFF_S):
                for running in under_way:
                    await running.ended.wait()

    async def ended(self, repository: RepoId) -> bool:
        """Waits for the running repair of this repository. Returns whether there was one."""
        running = self._under_way.get(repository)
        if running is not None:
            await running.ended.wait()
        return running is not None

    def repair_number(self, repository: RepoId) -> int:
        """A number that changes with every successful repair of this repository."""
        return self._repair_numbers.get(repository, 0)

    async def run(self, repository: RepoId, damages: Sequence[JournalDamaged], findings: Sequence[Finding]) -> RepairReport:
        """Repairs, checks again, and sets the replica aside and takes it back where needed. If the repair fails, the report
        says so; nothing is raised. Repairs of one repository run one after another."""
        async with self._locks.setdefault(repository, asyncio.Lock()):
            return await self._run_one(repository, damages, findings)

    async def _run_one(
        self, repository: RepoId, damages: Sequence[JournalDamaged], findings: Sequence[Finding]
    ) -> RepairReport:
        clock = self._context.clock
        known = None if damages or findings else await self._registry.aside(repository)
        if not (damages or findings or known):  # another repair has taken it back meanwhile
            return RepairReport(repository, (), (), "", clock.wall_ms(), clock.wall_ms())
        seen = [*(f"journal: {damage.part.value}: {damage.detail}" for damage in damages), *map(str, findings)]
        found = seen or [str(known)]
        begun_at_ms, actions, problem = clock.wall_ms(), list[str](), ""
        log.error("damage found", repository=repository, found=found[:SHOWN_MAX], count=len(found))
        self._context.alarms.tell(repository, f"damaged, being repaired: {found[0]}")
        running = _Running(asyncio.timeout(None), asyncio.Event())
        try:
            self._registry.check()
            async with running.limit:
                self._under_way[repository] = running
                await self._repair(repository, damages, findings, actions, known)
        except (NodeError, OSError) as error:
            problem = "broken off, this node rejoins" if running.limit.expired() else str(error) or type(error).__name__
            log.error("not repaired", repository=repository, reason=problem)
            self._context.alarms.tell(repository, f"damaged, and not repaired yet: {problem}")
        else:
            self._count += 1
            self._repair_numbers[repository] = self._count
            replica = self._registry.peek(repository)
            aside = replica.aside if replica else None  # another alarm may have come meanwhile
            self._context.alarms.tell(repository, str(aside or ""))
            log.warning("repaired", repository=repository, actions=_first_of(actions))
        finally:
            self._under_way.pop(repository, None)
            running.ended.set()
        return RepairReport(repository, _first_of(found), _first_of(actions), problem, begun_at_ms, clock.wall_ms())

    async def plan(self, repository: RepoId, damages: Sequence[JournalDamaged], findings: Sequence[Finding]) -> str:
        """What ``run`` would do; empty: there is nothing to repair."""
        if any(damage.part in AMNESIA for damage in damages):
            return (
                "the whole node would rejoin and answer nothing for any repository meanwhile: "
                "what it promised for this one is not known any more"
            )
        replica, durable = self._registry.peek(repository), None
        with suppress(JournalDamaged):
            durable = (await self._context.journal.load(repository, self._context.config.voters)).aside
        if any(finding.part == "objects" for finding in findings):
            return "it would be set aside, and stay so: every pack is whole, so there is nothing to download"
        if durable and durable.cause is Cause.INTERNAL_ERROR:
            if damages or findings:
                return f"it would be repaired from the other nodes, and taken back by a second repair ({durable})"
            return f"it would be taken back, as its journal has it: nothing of it is damaged ({durable})"
        if durable and durable.cause is not Cause.DAMAGED:
            return f"it would stay set aside, for what no repair ends: {durable}"
        if damages or findings:
            aside = "set aside and " if damages or durable else ""
            return f"it would be {aside}repaired from the other nodes"
        if durable:
            return f"it would be taken back: nothing of it is damaged any more ({durable})"
        if replica is not None and replica.aside:
            return f"it would stay set aside until the node is started again: {replica.aside}"
        return ""

    async def _repair(
        self,
        repository: RepoId,
        damages: Sequence[JournalDamaged],
        findings: Sequence[Finding],
        actions: list[str],
        known: SetAside | None,
    ) -> None:
        if amnesia := next((damage for damage in damages if damage.part in AMNESIA), None):
            log.error("acceptor record lost", reason=str(amnesia))
            self._membership.lose(str(amnesia), self._rebuild if amnesia.part is DamagedPart.DATABASE else None)
            raise Unrepaired(f"{amnesia}; what this node promised is not known any more, so it has to rejoin")
        if findings and not damages and not await self._registry.aside(repository):
            await self._repair_in_place(repository, findings, actions)
            return
        await self._set_aside(repository, known or SetAside(Cause.DAMAGED, str((*damages, *findings)[0])))
        for _ in range(ROUNDS):
            if damages:
                await self._repair_journal(repository, damages, actions)
            if findings:
                await self._repair_files(repository, findings, actions)
            damages = await self._examiner.damages(repository)
            findings = [] if damages else await self._examiner.findings(repository)
            if not damages and not findings:
                await self._take_back(repository, actions, known)
                return
        raise _left([*map(str, damages), *map(str, findings)])

    async def _repair_in_place(self, repository: RepoId, findings: Sequence[Finding], actions: list[str]) -> None:
        """Repairs while the replica stays in use. Packs are verified by checksum before they are put in place, so they are not
        read again: a repository of 3 GB with one damaged file is back as soon as that file is."""
        aside = SetAside(Cause.DAMAGED, str(findings[0]))
        async with self._examiner.still(repository) as register:
            name, deleted_at_version = register.name, register.deleted_at_version
        try:
            unsure: set[str] = set()
            for _ in range(ROUNDS):
                packs = [finding.pack for finding in findings if finding.pack is not None]
                lengths = any(finding.part == "repository" for finding in findings)  # then no pack was looked at yet
                try:
                    await self._repair_files(repository, findings, actions)
                except (WrongKind, RepositoryAbsent):
                    # More was damaged meanwhile. The next look finds it, and reads again what was to be repaired.
                    unsure |= {pack.name for pack in packs}
                    lengths = True
                lengths = lengths or bool(packs and await self._context.store.verify_presence(name, packs))  # lost again
                findings = await self._examiner.glance(repository, unsure, lengths=lengths)
                if not findings:
                    async with self._examiner.still(repository) as register:
                        await self._durably(repository, self._context.store.sync(register.name))
                    return
            raise _left(list(map(str, findings)))
        except (NodeError, OSError):
            async with self._examiner.still(repository) as register:
                if register.deleted_at_version != deleted_at_version:
                    return  # deleted meanwhile, and perhaps created again
            await self._set_aside(repository, aside)
            raise

    async def _rebuild(self) -> None:
        """The rejoin mark is set and no replica runs. If this fails, the journal has failed, and the node is out until it is
        restarted."""
        try:
            await self._context.journal.care.rebuild()
        except Exception as error:
            log.error("not repaired", repository="", reason=str(error), exc_info=not isinstance(error, StorageError))
            self._context.journal.fail(f"its file could not be written anew: {error}")
        else:
            log.warning("repaired", repository="", actions=["the journal's file written anew"])

    # ------------------------------------------------------------ set aside, and back

    async def _set_aside(self, repository: RepoId, aside: SetAside) -> None:
        detail = aside.detail.encode("utf-8", "backslashreplace").decode()  # it is stored, and sent to peers
        aside = SetAside(aside.cause, detail)
        replica = self._registry.peek(repository)
        if replica is not None:
            replica.set_aside(aside)
        with suppress(JournalDamaged):  # then the damaged row itself tells the next reader
            await self._context.journal.set_aside(repository, aside)
            # Nothing is learned or applied during the repair. A replica that was loaded a moment ago is set aside too.
            await self._registry.reload(repository, f"this replica is set aside: {aside}")

    async def _take_back(self, repository: RepoId, actions: list[str], known: SetAside | None) -> None:
        """Makes the repair durable first. Then the replica votes and reads again, and asks for the changes that it missed.
        After an internal error this happens only if ``known`` says that it was requested: the replica is loaded from the
        journal, as after a crash, and nothing that it had not written was promised to another node."""
        journal = self._context.journal
        loaded = await journal.load(repository, self._context.config.voters)
        if loaded.register.exists:
            await self._written_anew(loaded.register)
        await journal.mark_synced(repository, loaded.register.position.version)
        await journal.flush()
        for damage in journal.damages:
            if damage.repository in (repository, None):
                journal.repaired(damage)
        ended = {Cause.DAMAGED, Cause.INTERNAL_ERROR} if known and known.cause is Cause.INTERNAL_ERROR else {Cause.DAMAGED}
        if loaded.aside and loaded.aside.cause not in ended:
            raise Unrepaired(f"repaired, but it was set aside before: {loaded.aside}")
        left = await journal.care.take_back(repository, loaded.aside)
        replica = await self._registry.reload(repository, "this replica was repaired")
        if left or replica.aside:
            raise Unrepaired(f"repaired, but it was set aside meanwhile: {left or replica.aside}")
        actions.append("taken back")
        for peer in self._peers(replica.register):
            with suppress(TransportError):
                status = await self._context.peers.ask(peer, Query(repository), timeout_s=ASK_TIMEOUT_S)
                if isinstance(status, Status) and not status.set_aside:
                    replica.catch_up(status.committed.version, (peer,), status.committed)

    async def _written_anew(self, register: Register) -> None:
        """An fsync may have failed in this repair, or in one before a restart, and the data that it lost may still be readable.
        So everything that may not be on the disk is written again: refs, HEAD, configuration, and small packs that are not
        synced. Other packs are links to files of the stage, which are synced before they get their names."""
        context, repository = self._context, register.repository
        unsynced = {key: synced for key, _, synced in await context.journal.unsynced()}
        try:
            await place(context.journal, context.store, register, unsynced.get(repository, register.position.version))
        except ObjectsMissing as error:
            raise Unrepaired(str(error)) from error
        await self._durably(repository, context.store.sync(register.name))

    async def _durably(self, repository: RepoId, work: Awaitable[object]) -> None:
        """A failed fsync is never simply tried again: the next one would succeed and prove nothing."""
        try:
            await work
        except DiskFailed as error:
            self._context.journal.fail(f"{repository} could not be made durable: {error}")
            raise

    def _peers(self, register: Register) -> list[NodeId]:
        """The other voters, suspected ones last."""
        others = register.voters.others(self._context.config.me)
        return sorted(others, key=lambda node: node in self._context.peers.suspected)

    # ------------------------------------------------------------ the repository on disk

    async def _repair_files(self, repository: RepoId, findings: Sequence[Finding], actions: list[str]) -> None:
        if any(finding.part == "objects" for finding in findings):
            # All packs match their checksums, so a download would not help: no change ever brought the objects that git misses.
            raise Unrepaired(f"git misses objects although every pack is whole: {findings[0].detail}")
        packs = {finding.pack.sha256: finding.pack for finding in findings if finding.pack is not None}
        if packs:
            await self._download_packs(repository, list(packs.values()), actions)
        parts = {finding.part for finding in findings if finding.pack is None}
        if parts - {PART_INDEX}:
            async with self._examiner.still(repository) as register:
                await self._durably(repository, self._context.store.repair_refs(register))
            actions.append("refs, HEAD and configuration written from the journal")
        if PART_INDEX in parts:
            async with self._examiner.still(repository) as register:
                name = register.name
            await self._context.store.repair_index(name)
            actions.append("the index over all packs made again")

    async def _download_packs(self, repository: RepoId, packs: Sequence[PackRef], actions: list[str]) -> None:
        """Downloads a few packs at a time. The first that no peer has ends it."""
        register = (await self._registry.get(repository)).applied_register
        small = {pack.sha256: pack for pack in packs if pack.size_bytes + pack.index_size_bytes <= INLINE_PACK_BYTES_MAX}
        if len(small) > DOWNLOADS_MAX:
            missing = dict(small)
            pages = range(register.deleted_at_version, register.position.version, HISTORY_PAGE)
            await _side_by_side(partial(self._restore_page, register, missing, set()), pages)
            actions.append(f"{len(small) - len(missing)} small packs downloaded together")
            packs = [pack for pack in packs if pack.sha256 in missing or pack.sha256 not in small]

        async def download(pack: PackRef) -> None:
            await self._download_pack(register, pack)
            actions.append(f"{pack.name} downloaded")

        await _side_by_side(download, packs)

    @asynccontextmanager
    async def _undeleted(self, register: Register) -> AsyncIterator[None]:
        """No change is applied within. If a pack of a deleted repository got into a new one, this node alone would accept a
        push that depends on it. Raises ``Unrepaired``."""
        async with self._examiner.still(register.repository) as now:
            if now.deleted_at_version != register.deleted_at_version:
                raise Unrepaired(f"{register.name} was deleted meanwhile")
            yield

    async def _restore_page(self, register: Register, missing: dict[Digest, PackRef], failed: set[NodeId], since: int) -> None:
        """Restores the small packs that peers include in one page of their history, and takes them out of ``missing``. Used if
        many are missing, as after the loss of a folder. A peer that has ``failed`` is not waited for again."""
        question = History(register.repository, since, HISTORY_PAGE)
        for peer in (peer for peer in self._peers(register) if missing and peer not in failed):
            try:
                page = await self._context.peers.ask(peer, question, timeout_s=ASK_TIMEOUT_S)
            except TransportError:
                failed.add(peer)
                continue
            if not isinstance(page, HistoryPage) or not page.entries:
                continue
            right = (inline for inline in page.packs if inline.sha256 in missing and _is(inline, missing))
            if found := [(missing.pop(inline.sha256), inline) for inline in right]:
                async with self._undeleted(register):
                    await self._context.store.restore_small(register.name, found)
            if not any(pack.sha256 in missing for entry in page.entries for pack in entry.change.packs):
                return

    async def _download_pack(self, register: Register, pack: PackRef) -> None:
        failures: list[str] = []
        for peer in self._peers(register):

            def read(index: bool, offset: int, peer: NodeId = peer) -> AsyncIterator[bytes]:
                message = Download(register.repository, pack, index, offset)
                return self._context.peers.download(peer, message, stall_s=self._context.config.stage_stall_timeout_s)

            try:
                await self._context.store.stage_anew(pack, read)
            except (TransportError, PackRefused) as error:
                failures.append(f"{peer}: {error}")
            else:
                async with self._undeleted(register):
                    await self._context.store.restore_pack(register.name, pack)
                return
        raise Unrepaired(f"{pack.name} cannot be downloaded ({'; '.join(failures) or 'there is no other voter'})")

    # ------------------------------------------------------------ the journal's rows

    async def _repair_journal(self, repository: RepoId, damages: Sequence[JournalDamaged], actions: list[str]) -> None:
        """The order matters: history proves everything else."""
        care = self._context.journal.care
        await care.reindex()  # with a damaged index, rows seem to be missing
        damages = await self._examiner.damages(repository)
        parts = {damage.part for damage in damages}
        versions = {d.version for d in damages if d.part in (DamagedPart.HISTORY, DamagedPart.CERTIFICATE)}
        for version in sorted(versions, reverse=True):
            await care.repair_history(await self._entry(repository, version))
            actions.append(f"version {version} of the history downloaded")
        if parts & {DamagedPart.VALUE, DamagedPart.REFS}:
            for _ in range(ROUNDS):
                if await care.repair_value(await self._value(repository)):
                    break
            actions.append("value and refs made again from history")
        if DamagedPart.INDEX in parts:
            await care.repair_index(repository)
            actions.append("indexes made again from history")
        if DamagedPart.PACK in parts:
            await self._repair_small(repository, actions)
        if not parts:
            actions.append("indexes made again")

    async def _entry(self, repository: RepoId, version: int) -> HistoryEntry:
        """The committed change of that version from a peer, proved by this node's next change or acceptor record."""
        wanted = await self._proved(repository, version)
        replica = self._registry.peek(repository)
        register = replica.register if replica else Register(repository, self._context.config.voters)
        for peer in self._peers(register):
            with suppress(TransportError):
                page = await self._context.peers.ask(peer, History(repository, version - 1, 1), timeout_s=ASK_TIMEOUT_S)
                entry = page.entries[0] if isinstance(page, HistoryPage) and page.entries else None
                if entry is None or entry.change.position != wanted or entry.change.repository != repository:
                    continue
                proof = entry.certificate
                flawed = proof is not None and (
                    proof.position != wanted or proof.flaw(register.voters, self._context.signer.verify_history) is not None
                )
                return HistoryEntry(entry.change, None if flawed else proof, entry.committed_at_ms)
        raise Unrepaired(f"no voter in reach has version {version} of {repository} as it was committed here")

    async def _proved(self, repository: RepoId, version: int) -> Position:
        committed = await self._context.journal.care.committed(repository)
        if version == committed.version:
            return committed
        (after,) = await self._context.journal.history(repository, version, 1)
        return after.change.base

    async def _value(self, repository: RepoId) -> Register:
        """The value that follows from history."""
        register = Register(repository, self._context.config.voters)
        while entries := await self._context.journal.history(repository, register.position.version, HISTORY_PAGE):
            for entry in entries:
                register = register.applied(entry.change)
            await asyncio.sleep(0)
        return register

    async def _repair_small(self, repository: RepoId, actions: list[str]) -> None:
        """Small packs that wait in the journal: downloaded, or dropped if the repository contains them already."""
        journal, store = self._context.journal, self._context.store
        register = (await journal.load(repository, self._context.config.voters)).register
        for pack in await journal.care.waited_for(repository):
            try:
                await journal.inline_pack(pack)
            except JournalDamaged:
                if register.exists and await store.verify_pack(register.name, pack, self._examiner.pace.spend) is None:
                    await journal.care.drop_pack(pack.sha256)
                    actions.append(f"{pack.name} dropped from the journal, the repository holds it")
                else:
                    await journal.care.repair_pack(await self._small(register, pack))
                    actions.append(f"{pack.name} downloaded into the journal")

    async def _small(self, register: Register, pack: PackRef) -> InlinePack:
        for peer in self._peers(register):
            with suppress(TransportError):
                content = await self._bytes(peer, Download(register.repository, pack, False))
                index = await self._bytes(peer, Download(register.repository, pack, True))
                inline = InlinePack(pack.sha256, content, index)
                if _is(inline, {pack.sha256: pack}):
                    return inline
        raise Unrepaired(f"{pack.name} cannot be downloaded")

    async def _bytes(self, peer: NodeId, message: Download) -> bytes:
        stream = self._context.peers.download(peer, message, stall_s=self._context.config.stage_stall_timeout_s)
        return b"".join([chunk async for chunk in stream])


async def _side_by_side(work: Callable[[T], Awaitable[None]], things: Iterable[T]) -> None:
    """``DOWNLOADS_MAX`` at once. The first error ends all."""
    left = iter(things)

    async def worker() -> None:
        for thing in left:
            await work(thing)

    tasks = [asyncio.create_task(worker()) for _ in range(DOWNLOADS_MAX)]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _is(inline: InlinePack, wanted: Mapping[Digest, PackRef]) -> bool:
    """Whether its checksums are those of the pack that it claims to be."""
    sums = (sha256(inline.pack).hexdigest(), sha256(inline.index).hexdigest())
    return sums == (inline.sha256, wanted[inline.sha256].index_sha256)


def _first_of(lines: Sequence[str]) -> tuple[str, ...]:
    more = len(lines) - REPORTED_MAX
    return (*lines[:REPORTED_MAX], f"and {more} more") if more > 0 else tuple(lines)


def _left(findings: Sequence[str]) -> Unrepaired:
    return Unrepaired(f"still damaged after {ROUNDS} rounds: {'; '.join(findings[:SHOWN_MAX])}")
