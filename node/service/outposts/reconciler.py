"""Reconciles an outpost with its home repository: reads both, and performs the pushes chosen by
``outposts/decisions.py``.

The job runs on a voter of the outpost, and that node also has a copy of the home repository. All
durable state is in the two repositories, so the job may stop at any point. Its cost depends on the
number of differing refs, not on the number of pushes.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

import msgspec
import structlog

from node.cluster.replica.history import HistoryReader
from node.cluster.replica.old_records import OldRecords
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import NodeError, PackRefused, ReadUnavailable, RepositoryAbsent
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import ChangeKind, Label, RefUpdate
from node.protocol.model.ids import ZERO_OID, Oid, RefName, RepoId
from node.protocol.model.names import CONFLICTS_PREFIX, INCOMPLETE_PREFIXES, RepositoryName
from node.protocol.model.outpost_refs import (
    conflict_of,
    is_receipt,
    is_unsent,
    receipt_ref,
    subject_of,
)
from node.protocol.model.reasons import Reason
from node.protocol.model.refs import EMPTY, RefTable
from node.protocol.model.register import Register
from node.protocol.reports import OutpostReport
from node.records.access.records import SYSTEM
from node.records.access.state import AccessState
from node.records.catalog import outpost_edits as outposts
from node.records.catalog.repositories import Event, Outpost
from node.records.catalog.repository_edits import Tags
from node.records.pulls import notes
from node.service.access.authorizer import Access
from node.service.access.record_history import RecordHistory
from node.service.outposts.ancestry import Verdicts
from node.service.outposts.authors import Authors
from node.service.outposts.carrier import Carrier
from node.service.outposts.credentials import Credentials
from node.service.outposts.decisions import Ends, Push, Receipt, Verdict, compare
from node.service.outposts.large_files import FileSync
from node.service.outposts.ref_history import Move, Moves, last_pushes
from node.service.outposts.salvage import Salvage, home_was_recovered
from node.service.read.published import Records
from node.service.read.reads import Consistency, Reads
from node.service.repositories.transitions import Transitions
from node.service.write.locked_files import LockedFiles
from node.service.write.protection import Protector

PAGE = 1000
"""The maximum number of refs per push.
The push still fits into a batch if it also updates each ref's common value (C1)."""
TRIES = 3

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class ReconcilerServices:
    """The services that all reconcilers of a node share."""

    replicas: Replicas
    old_records: OldRecords
    access: Access
    reads: Reads
    carrier: Carrier
    protector: Protector
    locks: LockedFiles
    transitions: Transitions
    published: Records


class CutOff(ReadUnavailable):
    """Too many peers are unreachable, so retrying is useless until one of them comes back."""


class Reconciler:
    """Reconciles one outpost with its home. Methods raise ``NodeError``."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        parts: ReconcilerServices,
        outpost: RepoId,
    ) -> None:
        self._parts = parts
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._carrier = parts.carrier
        self._name = RepositoryName.parse(outpost)
        self._home = RepositoryName.parse(cluster.catalog.lists.home_id(outpost))
        self._job = env.entropy.txn_id()
        self._receipt = Receipt()
        """The last receipt that was read or written."""
        self._unsent = DifferingRefs(tables=1)
        self._unequal = DifferingRefs(tables=2)
        self._history = HistoryReader(storage.journal, cluster.peers)
        self._moves = Moves(self._history)
        self._records = RecordHistory(
            self._history, parts.replicas, parts.old_records, client="the outposts"
        )
        self._files = FileSync(self._history, parts.carrier)
        self._verdicts = Verdicts(storage.store, parts.carrier)
        self._page = PAGE
        self._failed: set[tuple[str, ...]] = set()
        """The authors whose refs failed to send in the last round.
        These authors' refs are now sent last."""
        self._refused: dict[RefName, PackRefused] = {}
        """Refs whose objects were refused by the home repository, even in a single-ref push.
        These refs are sent last."""
        self._sending = False
        """Whether a round is sending to home.
        If this flag is still set between rounds, the last round failed while sending."""

    @property
    def refusal(self) -> PackRefused | None:
        """Why the home repository refused the objects of a single ref, or ``None``.
        Other refs may still have been sent."""
        return next(iter(self._refused.values()), None)

    async def run(self) -> bool:
        """Runs one round, and returns whether work remains.
        A failure in one direction does not block the other direction."""
        if self._sending:
            self._sending = False
            with suppress(NodeError):
                await self._round(send=False)
        return await self._round(send=True)

    async def _round(self, *, send: bool) -> bool:
        settings = self._cluster.catalog.lists.outpost(self._name.key)
        if settings is None:
            return False
        home_id = self._cluster.catalog.lists.home_id(self._name.key)
        if home_id != self._home.key:  # home was recovered
            self._home = RepositoryName.parse(home_id)
            self._job = self._env.entropy.txn_id()

        outpost = await self._open(settings)
        moves = await self._survey(outpost)
        self._require_home()
        home = await self._parts.reads.read(self._home, Consistency.LINEARIZABLE)
        ends = await self._ends(settings, outpost, home)
        # Salvage the pushes that home lost when it was recovered (H12).
        if home_was_recovered(outpost, home):
            salvage = Salvage(self._storage.store, self._carrier, settings.region, outpost, home)
            await salvage.keep_forgotten()
            await self._claim(ends)
            return True
        if not ends.recorded:
            await self._write(ends.record(), home, outpost)
            return True

        self._sending = send
        uploaded = send and await self._files.to_home(outpost, home, ends.receipt.files_version)
        if not ends.claimed_by(self._job):
            if uploaded or moves or await self._to_follow(ends):
                await self._claim(ends)
                self._sending = False
                return True
        else:
            page = await self._to_send(ends, moves) if send else []
            if page:
                ends = await self._send(ends, settings, {ref: moves[ref] for ref in page})
            elif uploaded:
                only_receipt = ends.send({}, {}, (), self._verdicts.contains)
                await self._write(only_receipt, outpost, home)
                self._sending = False
                return True
        self._sending = False

        if settings.state != "removing":
            await self._files.to_outpost(home, ends.outpost)
        if not (ends.recorded and await self._follow(ends, settings)):
            return True
        outpost = await self._local(self._name)
        unsent = await self._survey(outpost)
        if unsent or not send:
            return True
        return await self._advance(settings, home)

    # ------------------------------------------------------------ reading

    async def _open(self, settings: Outpost) -> Register:
        """Reads the outpost, creating it if necessary.
        If it is being removed, first makes it reject pushes (H11, N5)."""
        reads = self._parts.reads
        try:
            outpost = await reads.read(self._name, Consistency.LINEARIZABLE)
        except RepositoryAbsent as absent:
            if absent.position is not None and absent.position.version:
                raise
            home = await reads.read(self._home, Consistency.LINEARIZABLE)
            await self._carrier.create(self._name, home.chosen_format)
            outpost = await reads.read(self._name, Consistency.LINEARIZABLE)
        if settings.state == "removing" and not outpost.labeled:
            event = Event("erased", self._name.key, self._name.key)
            label = Label(self._cluster.catalog.version, event.text)
            await self._carrier.change(ChangeKind.LABEL, outpost, label=label)
            outpost = await reads.read(self._name, Consistency.LINEARIZABLE)
        return outpost

    async def _survey(self, outpost: Register) -> Mapping[RefName, Move]:
        """Finds and reports the unsent moves.
        No other region is queried, so the report stays current during a partition."""
        refs = outpost.refs
        own = self._cluster.outposts.own
        key = self._name.key
        unsent = await self._unsent.update(lambda ref: is_unsent(refs, ref), refs)
        moves = await self._moves.of(outpost, unsent)
        self._refused = {ref: error for ref, error in self._refused.items() if ref in moves}
        settings = self._cluster.catalog.lists.outpost(key)
        conflicts = 0
        if settings:
            conflicts = refs.folders.get(RefName(CONFLICTS_PREFIX + settings.region), 0)
        oldest_ms = min((move.first_ms for move in moves.values()), default=0)
        own[key] = replace(
            own.get(key, OutpostReport(key)),
            unsent=len(moves),
            oldest_ms=oldest_ms,
            conflicts=conflicts,
        )
        return moves

    def _require_home(self) -> None:
        """Fails fast if the home repository has no reachable majority, because waiting would delay
        other outposts."""
        voters = self._cluster.catalog.wanted(self._home.key)
        unanswering = self._cluster.peers.heartbeats.unanswering.intersection(voters)
        if 2 * len(unanswering) >= len(voters):
            raise CutOff(Reason.HOME_UNREACHABLE.sentence())

    async def _local(self, name: RepositoryName, outcome: Outcome | None = None) -> Register:
        version = outcome.position.version if outcome and outcome.position else 0
        return await self._parts.reads.read(name, Consistency.LOCAL, version)

    async def _ends(self, settings: Outpost, outpost: Register, home: Register) -> Ends:
        found = home.refs.get(receipt_ref(self._name.key))
        if found is None:
            self._receipt = Receipt()
        elif found.oid != self._receipt.oid:
            receipt = (await self._receipts(home, {found.oid})).get(found.oid)
            if receipt is None:
                raise ReadUnavailable(
                    f"this node cannot read the receipt {found.oid} in {home.name}"
                )
            self._receipt = receipt
        return Ends(settings.region, settings.policy, outpost, home, self._receipt)

    async def _receipts(self, home: Register, oids: Collection[Oid]) -> Mapping[Oid, Receipt]:
        replica = await self._parts.replicas.get(home.repository)
        blobs = await replica.read_blobs(home, oids)
        return {oid: Receipt.parse(blob, home.object_format) for oid, blob in blobs.items()}

    # ------------------------------------------------------------ to home

    async def _claim(self, ends: Ends) -> None:
        """Claims the outpost for this job.
        Raises if another job wins the claim, so that this job backs off."""
        outcome = await self._write(ends.claim(self._job), ends.outpost, ends.home)
        if outcome.kind is not OutcomeKind.COMMITTED:
            raise ReadUnavailable(outcome.reason)

    async def _to_send(self, ends: Ends, moves: Mapping[RefName, Move]) -> list[RefName]:
        """Returns the next page of refs to send, oldest push first.
        All refs of a page were moved by the same accounts."""
        groups: dict[tuple[str, ...], list[RefName]] = {}
        not_refused = moves.keys() - self._refused.keys()
        for ref in sorted(not_refused or moves, key=lambda ref: moves[ref].first_ms):
            groups.setdefault(moves[ref].actors, []).append(ref)
        if self._failed >= groups.keys():
            self._failed.clear()
        for actors in sorted(groups, key=self._failed.__contains__):
            page = await self._verdicts.select(
                ends, groups[actors], self._page, Verdict.SEND, Verdict.CONFLICT
            )
            if page:
                return page
        return []

    async def _send(self, ends: Ends, settings: Outpost, moves: Mapping[RefName, Move]) -> Ends:
        """Sends these ref moves home, and returns the resulting state of both repositories."""
        actors = next(iter(moves.values())).actors
        self._failed.add(actors)
        authors = Authors(
            access=self._parts.access,
            protector=self._parts.protector,
            locks=self._parts.locks,
            home=self._home,
            outpost=ends.outpost.repository,
            credentials=Credentials(self._records, self._parts.access, self._home.key),
        )
        if not self._parts.access.open:
            await self._parts.access.refresh()
        await authors.admit(moves)

        pushed_ms = {ref: move.last_ms for ref, move in moves.items()}
        home_ms = await self._home_times(ends, moves)
        # The push is repeated until its checks refuse no further ref.
        while True:
            refused = len(authors.refusals)
            push = ends.send(pushed_ms, home_ms, authors.refusals, self._verdicts.contains)
            actor = SYSTEM if refused == len(moves) else actors[0]
            push = push._replace(note=notes.combining(actors))
            try:
                outcome = await self._write(push, ends.outpost, ends.home, actor, authors)
            except PackRefused as error:
                if len(moves) == 1:
                    self._refused |= dict.fromkeys(moves, error)
                raise
            if len(authors.refusals) == refused:
                break
        self._failed.discard(actors)

        # The home repository has changed since it was read.
        if outcome.kind is not OutcomeKind.COMMITTED:
            return ends
        for update in push.updates:
            if update.ref.startswith(CONFLICTS_PREFIX) and not update.deletes:
                log.info(
                    "conflict kept",
                    repository=self._home.key,
                    ref=update.ref,
                    reason=_reason(authors, update),
                )

        ends = await self._ends(settings, ends.outpost, await self._local(self._home, outcome))
        if not ends.claimed_by(self._job):
            raise ReadUnavailable("another node is reconciling this outpost")
        recorded = await self._write(ends.record(), ends.home, ends.outpost)
        return replace(ends, outpost=await self._local(self._name, recorded))

    async def _home_times(self, ends: Ends, refs: Collection[RefName]) -> Mapping[RefName, int]:
        """Returns when each conflicting ref last moved at home.
        If an outpost sent the move, uses the receipt's time (H10)."""
        if ends.policy != "last-writer-wins":
            return {}
        conflicts = [
            ref
            for ref in refs
            if compare(ends.values(ref), self._verdicts.contains) is Verdict.CONFLICT
        ]
        pushes = await last_pushes(self._history, ends.home, conflicts)
        times = {ref: at_ms for ref, (at_ms, _) in pushes.items()}
        for oid in {oid for _, oid in pushes.values() if oid}:
            for receipt in (await self._receipts(ends.home, {oid})).values():
                times |= {
                    ref: at_ms
                    for ref, _, at_ms in receipt.processed
                    if ref in pushes and pushes[ref][1] == oid
                }
        return times

    # ------------------------------------------------------------ from home

    async def _to_follow(self, ends: Ends, without: Collection[RefName] = ()) -> Push | None:
        """Returns the next push that copies home's ref values to the outpost. Deletions come first,
        as an old ref may block a new one. The ref that marks a repository as incomplete is created
        before all other refs, and deleted after them.

        The candidates that contain a proposal stay at home, where the records identify them."""

        def rank(ref: RefName) -> int:
            exists = ref in ends.home.refs
            if ref.startswith(INCOMPLETE_PREFIXES):
                return -1 if exists else 2
            return 1 if exists else 0

        unequal = await self._unequal.update(
            lambda ref: not ends.values(ref).equal, ends.home.refs, ends.outpost.refs
        )
        proposed = await self._parts.published.proposed_candidates(ends.home)
        refs = await asyncio.to_thread(sorted, unequal.difference(without, proposed), key=rank)
        left = iter(refs)
        while page := await self._verdicts.select(ends, left, self._page, Verdict.FOLLOW):
            push = ends.follow(page, self._verdicts.contains)
            if push:
                return push
        return None

    async def _follow(self, ends: Ends, settings: Outpost) -> bool:
        """Copies the home repository's refs to the outpost.
        Returns whether all applicable refs are now up to date."""
        moved: set[RefName] = set()
        tries = 0
        while tries < TRIES:
            push = await self._to_follow(ends, moved)
            if push:
                if not ends.claimed_by(self._job):
                    return False
                if settings.state == "starting":
                    await self._carrier.share_packs(ends.home, ends.outpost)
                    ends = replace(ends, outpost=await self._local(self._name))
                outcome = await self._write(push, ends.home, ends.outpost)
                moved.update(
                    subject_of(ref) for ref, _ in outcome.rejections if not is_receipt(ref)
                )
                if outcome.kind is not OutcomeKind.COMMITTED:
                    tries += 1
            elif ends.outpost.head != ends.home.head and ends.home.head in ends.outpost.refs:
                await self._carrier.change(ChangeKind.UPDATE, ends.outpost, head=ends.home.head)
            else:
                return not moved
            ends = replace(ends, outpost=await self._local(self._name))
            if not ends.recorded:  # another job has taken over
                return False
        return False

    # ------------------------------------------------------------ both ways

    async def _write(
        self,
        push: Push,
        source: Register,
        target: Register,
        actor: str = SYSTEM,
        authors: Authors | None = None,
    ) -> Outcome:
        """Performs a push.
        Raises on failure, unless the push was rejected for a moved ref or a missing permission."""
        check = authors.check if authors else None
        job = self._job
        # A new ID forces a new claim after an unknown outcome (H5).
        self._job = self._env.entropy.txn_id()
        try:
            outcome = await self._carrier.push(push, source, target, actor, check)
        except NodeError as error:  # nothing was written
            self._job = job
            if isinstance(error, PackRefused):
                refused_size = min(self._page, len(_subjects(push)))
                self._page = max(1, refused_size // 2)
            raise

        if outcome.settled:
            self._job = job
        if outcome.kind is OutcomeKind.COMMITTED:
            self._receipt = push.receipt or self._receipt
            self._page = min(PAGE, 2 * self._page)
            return outcome

        # Only the coordinator sets ``outcome.reason``. The checks that run before it give only a
        # reason for each ref.
        forbidden = authors.refusals if authors else {}
        unexplained = [(ref, reason) for ref, reason in outcome.rejections if ref not in forbidden]
        rejects_refs = outcome.kind is OutcomeKind.REJECTED and outcome.rejections
        if not rejects_refs or (unexplained and not outcome.reason):
            raise ReadUnavailable(outcome.reason or ": ".join(unexplained[0]))
        return outcome

    async def _advance(self, settings: Outpost, home: Register) -> bool:
        """Activates a new outpost, or erases one that is being removed.
        Called once the outpost and its home are in sync."""
        transitions = self._parts.transitions
        key = self._name.key
        if settings.state == "active":
            return False
        if settings.state == "removing":
            name = receipt_ref(key)
            if receipt := home.refs.get(name):
                deletion = RefUpdate(name, receipt.oid, ZERO_OID)
                await self._write(Push((deletion,)), home, home)

        def edit(access: AccessState) -> Tags:
            now = access.lists.outpost(key)
            listing = access.lists.get(key)
            if now is None or listing is None or now.state != settings.state:
                return {}
            if now.state == "starting":
                active = msgspec.structs.replace(now, state="active")
                return outposts.changed(access.lists, self._home.key, active)
            step = transitions.step("erased", listing, SYSTEM)
            return outposts.erased(access, self._home.key, now, step)

        await transitions.change(SYSTEM, edit)
        await transitions.finish(key)
        return False


def _subjects(push: Push) -> set[RefName]:
    """Returns the client-visible refs affected by a push."""
    if push.receipt:
        return {each.ref for each in push.receipt.processed}
    return {subject_of(update.ref) for update in push.updates if not is_receipt(update.ref)}


def _reason(authors: Authors, update: RefUpdate) -> str:
    ref = conflict_of(update.ref)[1] or update.ref
    return authors.refusals.get(ref, "it was changed both at home and at the outpost")


class DifferingRefs:
    """Tracks the refs that differ between outpost and home.
    Rechecks a ref only when its value or its common value changes."""

    def __init__(self, tables: int) -> None:
        self._refs: set[RefName] = set()
        self._tables: Sequence[RefTable] = (EMPTY,) * tables

    async def update(self, differs: Callable[[RefName], bool], *tables: RefTable) -> set[RefName]:
        def recompute() -> set[RefName]:
            changed = (
                ref
                for new, old in zip(tables, self._tables, strict=True)
                for ref in new.keys_changed_since(old)
            )
            refs = {subject_of(ref) for ref in changed if not is_receipt(ref)}
            return (self._refs - refs).union(filter(differs, refs))

        if any(new is not old for new, old in zip(tables, self._tables, strict=True)):
            self._refs = await asyncio.to_thread(recompute)
            self._tables = tables
        return self._refs
