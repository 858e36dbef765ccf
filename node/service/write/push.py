"""Runs a push from its first byte to its outcome. All git transports use this module, which is
independent of HTTP.

    select     remove bad names and duplicates                              ``command.py``
    receive    git checks the pack in a quarantine                          ``quarantine.py``
    examine    each new value exists, and its ref may point at it           ``ref_targets.py``
    protect    the repository's rules and the operator's program allow it   ``protection.py``
    respect    it changes no file that another account has locked (L11)     ``locked_files.py``
    reserve    its pack fits into the quotas                                ``quotas.py``
    complete   during a GC, add needed objects that no ref reaches (K3)     ``completion.py``
    point      the repository has the large files that the push needs (L4)  ``lfs_pointers.py``
    submit     copy the pack to a quorum (O3), let the coordinator decide

The modules for ``receive``, ``examine`` and ``complete`` are in ``storage/git/receive``.

The ``Pusher`` says which refs the sender may name, and which rules and quotas apply to it.

A push to a proposal stops before ``submit``, and its packs join a record's write (``received.py``).

If a step refuses a command, the other commands continue, unless the push is atomic. Before
``submit``, nothing is visible or sent. A push whose client leaves is dropped, unless it has been
proposed (``client_wait.py``).

The right to push is checked before anything is read from the client; after ``receive``, which a
client can prolong; when the push gets a write slot; and every second after that (``queued.py``).
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

from node.cluster.repair.read_repair import ReadRepair
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.times import Stopwatch
from node.cluster.replica.transfer.distribute import Distributor
from node.common.ports.errors import (
    Busy,
    DiskFailed,
    DiskFull,
    NodeError,
    PackRefused,
    QuotaExceeded,
    ReadUnavailable,
)
from node.common.ports.objects import EMPTY_PACK, Quarantine
from node.common.ports.system import Clock
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.model.change import ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import Digest, TxnId
from node.protocol.model.judged_locks import JudgedLocks
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.reasons import Reason
from node.protocol.model.register import other_format
from node.protocol.repack import size_of
from node.protocol.transit import carried
from node.protocol.unset import UNSET
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import AccessRefused, client_of
from node.service.health.disk import Disk
from node.service.read.reads import Reads
from node.service.write.command import PushRequest, Refusals
from node.service.write.hook_output import PushRefused
from node.service.write.lfs_pointers import (
    Adopter,
    keeps_files_elsewhere,
    lacking_files,
    refusal,
    warning,
)
from node.service.write.locked_files import LockedFiles, may_change_files
from node.service.write.push_state import PushState, inline_bytes_of
from node.service.write.pusher import Pusher
from node.service.write.quotas import QuotaService
from node.service.write.received import Received
from node.service.write.request import WriteRequest, aborted, new_header
from node.service.write.revalidation import Revalidation
from node.service.write.writes import Writes

BUFFERED_BYTES_MAX = 64 * 1024
"""A pack of up to this size is buffered in full before git reads it, and the upload occupies no
push slot. A larger pack is streamed to git. This limit does not decide whether a pack is sent to
peers inline: the size of git's output does (O1)."""

BeforePush = Callable[[RepositoryName, Sequence[RefUpdate]], Awaitable[None]]
"""Learns of the updates that the rules allow. If it raises ``NodeError``, the push is aborted."""


class Pushes:
    """Runs the pushes that one node receives."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        replicas: Replicas,
        distributor: Distributor,
        disk: Disk,
        read_repair: ReadRepair,
        reads: Reads,
        writes: Writes,
        quotas: QuotaService,
        files: Adopter,
        locks: LockedFiles,
    ) -> None:
        self._env = env
        self._storage = storage
        self._replicas = replicas
        self._distributor = distributor
        self._disk = disk
        self._read_repair = read_repair
        self._reads = reads
        self._writes = writes
        self._quotas = quotas
        self._files = files
        self._locks = locks
        self._subscribers: list[BeforePush] = []

    def subscribe(self, subscriber: BeforePush) -> None:
        self._subscribers.append(subscriber)

    async def run(self, request: PushRequest, pusher: Pusher) -> Outcome:
        """Runs a push. The sender must already have passed the first access check.

        Raises (nothing is written in these cases):
            PackRefused: in git's own words.
            DiskRefused: this node's disk has no room, or has failed.
            AccessRefused: the sender may not push here.
            Busy: too many pushes are under way.
            ClientLeft: the client has left.
            ReadUnavailable: this node's copy is damaged and cannot be repaired in time, or this
                node is not a member now.
            Exceptions from ``request.pack`` propagate.
        """
        push = await self._begin(request, pusher)
        if isinstance(push, Outcome):
            return push
        async with self._examined(push) as quarantine:
            if _nothing_left(request, push.updates, push.refusals):
                return _rejected(push.txn, push.refusals)
            if pusher.obeys_quotas and self._quotas.limits(request.name.key):
                return await self._decide_within_quotas(push, quarantine)
            return await self._decide(push, quarantine)

    @asynccontextmanager
    async def receive(self, request: PushRequest, pusher: Pusher) -> AsyncIterator[Received]:
        """Receives and examines a push, but submits nothing.
        Raises what ``run`` raises, and ``PushRefused``."""
        push = await self._begin(request, pusher)
        if isinstance(push, Outcome):
            raise _as_error(push)
        async with self._examined(push) as quarantine:
            if push.refusals:
                raise _as_error(_rejected(push.txn, push.refusals))
            yield Received(push, quarantine, partial(self._stage_received, push, quarantine))

    async def _stage_received(self, push: PushState, quarantine: Quarantine) -> None:
        refused = await self._check_objects(push, quarantine)
        if refused:
            raise _as_error(refused)
        if problem := await self._copy(push, quarantine):
            raise ReadUnavailable(f"{problem}; nothing was written")
        if push.lacking:
            push.request.say(warning(push.lacking))

    async def _begin(self, request: PushRequest, pusher: Pusher) -> PushState | Outcome:
        """Takes the steps before the pack is read. Returns the push's state, or a refusal."""
        txn = request.txn or self._env.entropy.txn_id()
        updates, refusals = pusher.select(request.commands)
        if _nothing_left(request, updates, refusals):
            return _rejected(txn, refusals)

        replica = await self._admit(request.name)
        revalidation = Revalidation(
            self._reads, self._read_repair, request.name, replica.applied_register, request.wait
        )
        if updates:
            object_format = updates[0].object_format
        else:
            object_format = ObjectFormat.of(request.stores or "")
        push = PushState(
            request=request,
            pusher=pusher,
            revalidation=revalidation,
            txn=txn,
            updates=updates,
            refusals=refusals,
            watch=Stopwatch("judge", 0.0),
            object_format=object_format,
        )

        if await self._refuses_format(push):
            # This node may still have an earlier repository of the same name.
            await revalidation.moved()
            reason = await self._refuses_format(push)
            if reason:
                return _rejected(txn, refusals | {update.ref: reason for update in updates}, reason)
        return push

    @asynccontextmanager
    async def _examined(self, push: PushState) -> AsyncIterator[Quarantine]:
        request = push.request
        pusher = push.pusher
        try:
            async with request.wait.interruptible("the check of its pack"):
                quarantine = await self._receive(push)
        except PackRefused:
            await pusher.admit()  # recheck access: git's error reveals which objects exist
            raise

        async with quarantine:
            await pusher.admit()
            with request.wait.on("the check of its refs"):
                await self._examine(push, quarantine)
            yield quarantine

    async def _admit(self, name: RepositoryName) -> ReplicaHost:
        """Refuses a push that this node cannot accept now, before its pack is read."""
        self._writes.check(name)
        replica = await self._replicas.get(name.key)
        if self._disk.failed:
            raise DiskFailed(self._disk.failed)
        if self._disk.refuses(name.key, ChangeKind.UPDATE):
            raise DiskFull("disk full: this node accepts no pushes until there is free space")
        return replica

    async def _refuses_format(self, push: PushState) -> str:
        """Returns the reason for refusing the push's object format, or an empty string."""
        name = push.request.name
        register = (await self._replicas.get(name.key)).register
        if push.object_format is register.object_format:
            return ""
        is_fixed = register.exists and not register.takes_any_format
        if is_fixed or not push.pusher.may_choose_format:
            return other_format(register.object_format, push.object_format)
        return ""

    async def _receive(self, push: PushState) -> Quarantine:
        """Receives the pack. Only a buffered pack can be validated twice, so the node catches up
        before it streams a pack."""
        pack = push.request.pack
        clock = self._env.clock
        start, whole = await _beginning(pack)
        push.watch.since = clock.now()
        if not whole:
            await push.revalidation.moved()

        rest = None if whole else _Arriving(pack, push.watch, clock)
        try:
            return await self._quarantine(push, start, rest)
        except PackRefused as error:
            if not await push.revalidation.recover_from(str(error)):
                raise type(error)(f"{error}{push.revalidation.lag_note}") from error
            if not whole:
                raise type(error)(
                    f"{error} (this node was missing data but has now caught up; push again)"
                ) from error
        return await self._quarantine(push, start, None)

    async def _quarantine(
        self, push: PushState, start: bytes, rest: AsyncIterator[bytes] | None
    ) -> Quarantine:
        name = push.request.name
        shallow = push.request.shallow
        replica = await self._replicas.get(name.key)
        register = replica.register
        push.deleted_at_version = register.deleted_at_version
        push.checked_against(register)
        if replica.register.exists:
            # The folder name keeps the creator's capitalization.
            name = RepositoryName.parse(replica.register.name)
        return await self._storage.store.receive(
            name,
            push.txn,
            start,
            rest,
            shallow,
            urgent=name == ACCESS_REPOSITORY,
            write_out=partial(self._write_out, push),
            source_bytes=push.request.source_bytes,
            object_format=push.object_format,
            client=client_of(push.pusher.actor),
        )

    async def _write_out(self, push: PushState) -> None:
        """Writes the repository's objects to disk, because git is about to read them (F2)."""
        replica = await self._replicas.get(push.request.name.key)
        await push.revalidation.write_objects(replica)
        push.deleted_at_version = min(
            push.deleted_at_version, replica.disk_register.deleted_at_version
        )
        if replica.disk_register.exists:
            await self._read_repair.ensure_intact(replica.disk_register, lately=True)
        if not await replica.is_collected():
            push.may_use_garbage = True

    async def _examine(self, push: PushState, quarantine: Quarantine) -> None:
        """Refuses each update whose new value is invalid, or which violates a rule or a lock."""
        fitting, faults = await quarantine.examine(push.updates)
        if faults and await push.revalidation.recover_from("; ".join(faults.values())):
            fitting, faults = await quarantine.examine(push.updates)
        # With a note, the reason is uncertain, and loses its code.
        note = push.revalidation.lag_note
        refusals = {ref: reason + note if note else reason for ref, reason in faults.items()}
        if refusals and push.pusher.may_lack_commits:
            if note:
                raise ReadUnavailable(f"some commits seem to be missing{note}")
            refusals = {}

        await self._note_locks(push, fitting)
        if fitting or push.request.stores:
            verdict = await push.pusher.protect(fitting, quarantine, push.revalidation)
            push.head = verdict.head
            refusals |= verdict.refusals
        push.updates = [update for update in fitting if update.ref not in refusals]
        push.refusals |= refusals
        if push.pusher.obeys_locks:
            await self._respect_locks(push, quarantine)

    async def _note_locks(
        self, push: PushState, updates: Sequence[RefUpdate], slots: set[int] | None = None
    ) -> None:
        pusher = push.pusher
        if (pusher.obeys_locks or pusher.checks_locks) and any(map(may_change_files, updates)):
            replica = await self._replicas.get(push.request.name.key)
            push.judged_locks = JudgedLocks.of(replica.register.locks, slots)

    async def _respect_locks(self, push: PushState, quarantine: Quarantine) -> None:
        refusals = await self._locks.refusals(
            push.request.name.key,
            push.pusher.actor,
            push.updates,
            quarantine,
            push.revalidation,
            merged=push.pusher.merged,
        )
        push.updates = [update for update in push.updates if update.ref not in refusals]
        push.refusals |= refusals

    async def _decide_within_quotas(self, push: PushState, quarantine: Quarantine) -> Outcome:
        """Reserves quota and submits the push.
        If the pack exceeds a quota, only the push's ref deletions are submitted."""
        size_bytes = sum(map(size_of, quarantine.packs))
        try:
            reservation = await self._quotas.reserve(push.request.name.key, size_bytes)
        except QuotaExceeded as error:
            push.refusals |= {
                update.ref: str(error) for update in push.updates if not update.deletes
            }
            push.updates = [update for update in push.updates if update.deletes]
            if not push.updates or (push.request.atomic and push.refusals):
                return _rejected(push.txn, push.refusals, str(error))
            await quarantine.discard()
            async with await self._quarantine(push, EMPTY_PACK, None) as empty:
                return await self._decide(push, empty)
        with reservation:
            return await self._decide(push, quarantine)

    async def _decide(self, push: PushState, quarantine: Quarantine) -> Outcome:
        """Submits the updates that have passed, and adds the earlier refusals to their outcome."""
        prepared = await self._prepare(push, quarantine)
        if isinstance(prepared, Outcome):
            outcome = prepared
        else:
            outcome = await self._submit(push, prepared)

        if push.lacking and outcome.kind in (OutcomeKind.COMMITTED, OutcomeKind.UNKNOWN):
            push.request.say(warning(push.lacking))
        if push.refusals:
            outcome = replace(outcome, rejections=(*push.refusals.items(), *outcome.rejections))
            # A repeat of this push takes the reasons from the record (D2).
            if outcome.kind is OutcomeKind.COMMITTED:
                await self._writes.amend(outcome.txn, outcome)
        return outcome

    async def _prepare(self, push: PushState, quarantine: Quarantine) -> WriteRequest | Outcome:
        """Takes the steps that a garbage collection makes outdated, and stages the pack. Returns
        the write to submit, or a refusal."""
        refused = await self._check_objects(push, quarantine)
        if refused:
            return refused

        write = self._write_request(push, quarantine)
        push.watch.enter("stage", self._env.clock.now())
        try:
            for subscriber in self._subscribers:
                await subscriber(push.request.name, push.updates)
            refused = await self._stage(push, quarantine, write)
        except Busy:
            raise
        except NodeError as error:
            return aborted(self._env, push.txn, error.sentence)
        push.watch.enter("queue", self._env.clock.now())
        return refused or write

    async def _check_objects(self, push: PushState, quarantine: Quarantine) -> Outcome | None:
        """Completes the pack, and looks for its large files. Returns a refusal, or ``None``."""
        if push.may_use_garbage:
            await self._complete(push, quarantine)

        push.lacking = await self._lacking_files(push, quarantine)
        if not (push.lacking and await self._requires_files(push, quarantine)):
            return None
        reason = refusal(push.lacking) + push.revalidation.lag_note
        if not push.updates:
            return _rejected(push.txn, {}, reason)
        return _rejected(push.txn, {update.ref: reason for update in push.updates})

    async def _prepare_again(
        self, push: PushState, quarantine: Quarantine, txn: TxnId, cause: Reason
    ) -> WriteRequest | Outcome:
        push.txn = txn
        push.watch = Stopwatch("judge", self._env.clock.now())
        if cause is Reason.GC_BEGAN:
            push.may_use_garbage = True
            return await self._prepare(push, quarantine)

        if not push.pusher.obeys_locks:
            reason = cause.sentence()
            return _rejected(txn, {update.ref: reason for update in push.updates}, reason)
        await push.revalidation.confirm()
        slots = await self._locks.changed_slots(push.request.name.key, push.updates, quarantine)
        await self._note_locks(push, push.updates, slots)
        await self._respect_locks(push, quarantine)
        if _nothing_left(push.request, push.updates, push.refusals):
            return _rejected(txn, {})  # The caller adds the refusals.
        push.watch.enter("queue", self._env.clock.now())
        return self._write_request(push, quarantine)

    async def _lacking_files(self, push: PushState, quarantine: Quarantine) -> set[Digest]:
        """Returns the push's large files that are neither in this repository nor in a related one
        the client may read (L4)."""
        name = push.request.name
        by = push.pusher.by
        if push.pusher.may_lack_files or not (push.has_files or by):
            return set()
        adopt = partial(self._files.adopt, by=by) if by else None
        return await lacking_files(
            self._replicas,
            name,
            quarantine,
            push.revalidation,
            adopt,
            self._files.availability,
            are_expected=push.has_files,
        )

    async def _requires_files(self, push: PushState, quarantine: Quarantine) -> bool:
        name = push.request.name
        register = (await self._replicas.get(name.key)).register
        if any(file in register.files for file in push.lacking):  # it was here, and is lost
            return True
        # An outdated default branch may name a place that the present one does not.
        if not push.revalidation.is_confirmed:
            return True
        config = self._env.config
        return not await keeps_files_elsewhere(config, name, register, push.updates, quarantine)

    async def _complete(self, push: PushState, quarantine: Quarantine) -> None:
        """Extends the pack with the unreachable objects that the push needs, because a garbage
        collection would remove them (K3)."""
        replica = await self._replicas.get(push.request.name.key)
        register = replica.register
        if push.pusher.is_self_contained:
            push.checked_against(register)
            return
        await replica.write_out_objects()
        if push.request.stores:
            tips = {push.request.stores}
        else:
            tips = {update.new for update in push.updates if not update.deletes}

        try:
            await quarantine.complete(tips, register.refs)
        except PackRefused as error:
            if replica.register.deleted_at_version != push.deleted_at_version:
                raise PackRefused(
                    "the repository was deleted meanwhile: push again once it exists"
                ) from error
            raise PackRefused(
                f"{error} (the repository is being swept: fetch, and push again)"
            ) from error
        push.checked_against(register)

    def _write_request(self, push: PushState, quarantine: Quarantine) -> WriteRequest:
        request = Request(
            *new_header(self._env, push.pusher.actor, push.txn),
            tuple(push.updates),
            packs=quarantine.packs,
            key=push.request.key,
            marked=push.marked,
            dropped=push.dropped,
            access_version=push.pusher.access_version,
            note=push.request.note or UNSET,
        )
        return WriteRequest(
            ChangeKind.UPDATE,
            push.request.name,
            request,
            push.pusher.admit,
            atomic=push.request.atomic,
            inline_bytes=inline_bytes_of(quarantine),
            after=push.deleted_at_version,
            judged_head=push.head,
            searched_to=push.request.searched_to,
            search=push.request.search,
            judged_locks=push.judged_locks,
            root=push.request.stores,
            keeps_txn=push.request.txn is not None,
            revalidate=partial(self._prepare_again, push, quarantine),
            watch=push.watch,
            wait=push.request.wait,
        )

    async def _stage(
        self, push: PushState, quarantine: Quarantine, write: WriteRequest
    ) -> Outcome | None:
        """Returns a refusal, or ``None``."""
        if _uncarried(quarantine):
            rejection = await self._writes.reject_if_stale(write)
            if rejection:
                return rejection
        problem = await self._copy(push, quarantine)
        return aborted(self._env, push.txn, problem) if problem else None

    async def _copy(self, push: PushState, quarantine: Quarantine) -> str:
        """Stages the packs on this node, and on a quorum those that the prepare cannot carry (O3).
        Returns why that has failed, or an empty string."""
        wait = push.request.wait
        small = {pack.sha256: pack for pack in quarantine.inline}
        large = _uncarried(quarantine)
        with wait.on("this node's disk"):
            await quarantine.promote()
        inline = [(pack, small[pack.sha256]) for pack in quarantine.packs if pack.sha256 in small]
        await self._storage.store.stage_inline(inline, own=True)

        if not large:
            return ""
        register = (await self._replicas.get(push.request.name.key)).register
        # A small pack is usually copied too quickly to be worth a message.
        is_small = len(inline) == len(quarantine.packs)
        progress = (lambda line: None) if is_small else push.request.progress
        async with wait.interruptible("other nodes to copy its pack"):
            return await self._distributor.on_peers(register, large, progress)

    async def _submit(self, push: PushState, write: WriteRequest) -> Outcome:
        try:
            return await self._writes.submit(write)
        except Busy, AccessRefused, PackRefused:
            raise
        except NodeError as error:
            return aborted(self._env, push.txn, error.sentence)


class _Arriving(AsyncIterator[bytes]):
    """Streams the rest of a pack.
    Starts the stopwatch at the last byte, so that timings exclude the upload."""

    def __init__(self, pack: AsyncIterator[bytes], watch: Stopwatch, clock: Clock) -> None:
        self._pack = pack
        self._watch = watch
        self._clock = clock

    async def __anext__(self) -> bytes:
        chunk = await anext(self._pack)
        self._watch.since = self._clock.now()
        return chunk


def _uncarried(quarantine: Quarantine) -> tuple[PackRef, ...]:
    tiny = {pack.sha256 for pack in carried(quarantine.inline)}
    return tuple(pack for pack in quarantine.packs if pack.sha256 not in tiny)


def _as_error(rejection: Outcome) -> PushRefused:
    return PushRefused(next((reason for _, reason in rejection.rejections), rejection.reason))


def _nothing_left(request: PushRequest, updates: Sequence[RefUpdate], refusals: Refusals) -> bool:
    if request.atomic and refusals:
        return True
    return not (updates or request.stores)


def _rejected(txn: TxnId, refusals: Refusals, reason: str = "") -> Outcome:
    return Outcome(
        OutcomeKind.REJECTED, txn, reason=reason, rejections=tuple(refusals.items()), sent=False
    )


async def as_stream(pack: bytes) -> AsyncIterator[bytes]:
    """Wraps a pack that is already in memory as a stream."""
    yield pack


async def _beginning(pack: AsyncIterator[bytes]) -> tuple[bytes, bool]:
    """Returns the first bytes of a pack, and whether they are the whole pack."""
    head = bytearray()
    async for chunk in pack:
        head += chunk
        if len(head) > BUFFERED_BYTES_MAX:
            return bytes(head), False
    return bytes(head), True
