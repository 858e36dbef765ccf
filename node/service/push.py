"""A push, from its first byte to its outcome. Every way in for git clients ends in this one call; it knows nothing of HTTP.

    select     take out bad names and duplicates                            ``bad_refs.py``
    receive    git checks the pack in a quarantine                          ``storage/git/quarantine.py``
    examine    each new value exists, and its ref may point at it           ``storage/git/ref_targets.py``
    protect    the repository's rules and the operator's program allow it   ``protection.py``
    complete   during a sweep: it brings all that no ref reaches (K3)        ``storage/git/completion.py``
    point      the repository has the large files that it points to (L4)     ``lfs/pointers.py``
    submit     copy large packs to a quorum (O3), let the coordinator decide

A step that refuses a command takes it out, and the others go on; an atomic push ends there. Until ``submit`` nothing is visible
and nothing is sent, and a client that vanishes leaves nothing behind. From then on the outcome does not depend on the client.

Who may push is decided three times: before anything is read from the client; after ``receive``, which takes as long as the
client likes; and when the push has its turn.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial

from node.access.records import REGISTER
from node.access.rules import Credential, Decision, Right, Ruling, Who
from node.ports.errors import AccessRefused, Busy, DiskFailed, DiskRefused, NodeError, PackRefused
from node.ports.objects import Ground, Quarantine
from node.ports.service import Command
from node.ports.surroundings import Clock
from node.protocol.change import ChangeKind, RefUpdate, Request
from node.protocol.ids import Oid, RefName, TxnId
from node.protocol.messages import INLINE_PACK_BYTES_MAX
from node.protocol.names import RepositoryName
from node.protocol.outcome import Outcome, OutcomeKind
from node.protocol.register import MARKED_MEANWHILE
from node.replica.context import Context
from node.replica.distribute import Distributor
from node.replica.host import ReplicaHost
from node.replica.registry import Registry
from node.replica.times import Stopwatch
from node.service.access import Access
from node.service.bad_refs import select
from node.service.disk import Disk
from node.service.lfs.pointers import OPTION, lacking_files
from node.service.protection import Judgement, Protector, Refusals
from node.service.read import Reads
from node.service.second_look import SecondLook
from node.service.write import Admit, Writes
from node.upkeep.healing import Healing

MARKS_MAX = 3
"""How often a push is submitted if sweeps keep beginning before its turn."""

Protect = Callable[[Sequence[RefUpdate], Quarantine, SecondLook], Awaitable[Judgement]]


class Pushes:
    """Takes one node's pushes."""

    def __init__(
        self,
        context: Context,
        registry: Registry,
        distributor: Distributor,
        disk: Disk,
        healing: Healing,
        reads: Reads,
        writes: Writes,
        access: Access,
    ) -> None:
        self._access = access
        self._protector = Protector(context, registry, access)
        self._context = context
        self._registry = registry
        self._reads = reads
        self._writes = writes
        self._distributor = distributor
        self._healing = healing
        self._disk = disk

    async def push(
        self,
        name: RepositoryName,
        commands: Sequence[Command],
        pack: AsyncIterator[bytes],
        *,
        by: Credential,
        atomic: bool = False,
        shallow: Sequence[Oid] = (),
        options: Sequence[bytes] = (),
        progress: Callable[[str], None] = lambda line: None,
        say: Callable[[str], None] = lambda text: None,
    ) -> Outcome:
        """See ``ports.Service``."""

        judged: Judgement | None = None

        async def admit() -> Who:
            who = await self._access.require(by, Right.WRITE, name.key)
            if judged is not None and judged.grounds != self._protector.grounds(name, who):
                reason = "what protects these refs has changed while the push waited: push again"
                raise AccessRefused(Decision(Ruling.FORBIDDEN, who, reason))
            return who

        async def protect(updates: Sequence[RefUpdate], quarantine: Quarantine, look: SecondLook) -> Judgement:
            nonlocal judged
            judged = await self._protector.judge(name, who, say, updates, quarantine, look)
            return judged

        who = await admit()
        return await self.take(
            name,
            commands,
            pack,
            actor=who.name,
            admit=admit,
            protect=protect,
            atomic=atomic,
            shallow=shallow,
            missing_files=OPTION in options,
            progress=progress,
        )

    async def take(
        self,
        name: RepositoryName,
        commands: Sequence[Command],
        pack: AsyncIterator[bytes],
        *,
        actor: str,
        admit: Admit,
        protect: Protect | None = None,
        atomic: bool = False,
        shallow: Sequence[Oid] = (),
        missing_files: bool = False,
        progress: Callable[[str], None] = lambda line: None,
    ) -> Outcome:
        """A push of somebody who may. Without ``protect`` no ref is protected."""
        txn = self._context.entropy.txn_id()
        updates, refusals = select(commands)
        if not updates or (atomic and refusals):
            return _rejected(txn, refusals)

        replica = await self._admit(name)
        look = SecondLook(self._reads, self._healing, name, replica.applied_register)
        watch = Stopwatch("judge", 0.0)
        try:
            quarantine = await self._receive(name, txn, pack, shallow, look, watch)
        except PackRefused:
            await admit()  # git's reason tells which objects exist
            raise
        async with quarantine:
            await admit()
            try:
                updates, faults, head = await self._examine(quarantine, updates, protect, look)
            except PackRefused as error:  # git has seen a plain pack only now
                if not await look.helped(str(error)):
                    raise
                updates, faults, head = await self._examine(quarantine, updates, protect, look)
            refusals |= faults
            if not updates or (atomic and refusals):
                return _rejected(txn, refusals)

            for _ in range(MARKS_MAX):
                if look.unswept:
                    await self._complete(name, quarantine, updates, look)
                if (
                    look.has_files
                    and not missing_files
                    and (lacks := await lacking_files(self._registry, name, quarantine, look))
                ):
                    return _rejected(txn, refusals | {update.ref: lacks for update in updates})
                me, at_ms = self._context.config.me, self._context.clock.wall_ms()
                request = Request(
                    txn, actor, me, at_ms, tuple(updates), packs=quarantine.packs, marked=look.marked, dropped=look.dropped
                )
                outcome = await self._submit(name, request, quarantine, atomic, admit, head, look.judged_after, progress, watch)
                if outcome.kind is not OutcomeKind.REJECTED or outcome.reason != MARKED_MEANWHILE:
                    break
                look.unswept, txn = True, self._context.entropy.txn_id()
                watch = Stopwatch("judge", self._context.clock.now())
        return replace(outcome, rejections=(*refusals.items(), *outcome.rejections)) if refusals else outcome

    async def _admit(self, name: RepositoryName) -> ReplicaHost:
        """Refuses a push that this node cannot take now, before its pack is read."""
        self._writes.check(name)
        replica = await self._registry.get(name.key)
        if self._disk.failed:
            raise DiskFailed(self._disk.failed)
        if self._disk.refuses(name.key, ChangeKind.UPDATE):
            raise DiskRefused("disk full: this node accepts no pushes until there is free space")
        return replica

    async def _place(self, name: RepositoryName, look: SecondLook) -> None:
        """F2: git is about to read the repository's objects."""
        replica = await self._registry.get(name.key)
        look.placed = await replica.place_objects()
        look.judged_after = min(look.judged_after, replica.placed_register.deleted_at_version)
        if replica.placed_register.exists:
            await self._healing.whole(replica.placed_register, lately=True)
        if not await replica.is_swept():
            look.unswept = True

    async def _complete(
        self, name: RepositoryName, quarantine: Quarantine, updates: Sequence[RefUpdate], look: SecondLook
    ) -> None:
        """K3: what the refs reach after a mark stays, and the push gets everything else."""
        replica = await self._registry.get(name.key)
        register = replica.register
        await replica.place_objects()
        try:
            await quarantine.complete({update.new for update in updates if not update.deletes}, register.refs)
        except PackRefused as error:
            raise PackRefused(f"{error} (the repository is being swept: fetch, and push again)") from error
        look.marked, look.dropped, look.has_files = register.marked, register.dropped, bool(register.files or register.dropped)

    async def _receive(
        self,
        name: RepositoryName,
        txn: TxnId,
        pack: AsyncIterator[bytes],
        shallow: Sequence[Oid],
        look: SecondLook,
        watch: Stopwatch,
    ) -> Quarantine:
        """Keeps a small pack, so that git can check it again. A large one cannot be kept, so this node catches up first."""

        async def receive(rest: AsyncIterator[bytes] | None) -> Quarantine:
            replica = await self._registry.get(name.key)
            register = replica.register
            look.judged_after, look.marked, look.dropped = register.deleted_at_version, register.marked, register.dropped
            look.has_files = register.files.count + register.dropped > 0
            ground = Ground(replica.recent_packs, partial(self._place, name, look))
            return await self._context.store.receive(name, txn, head, rest, shallow, urgent=name == REGISTER, ground=ground)

        head, small = await _beginning(pack)
        watch.since = self._context.clock.now()
        if not small:
            await look.moved()
        try:
            return await receive(None if small else _Arriving(pack, watch, self._context.clock))
        except PackRefused as error:
            if not await look.helped(str(error)):
                raise PackRefused(f"{error}{look.excuse}") from error
            if not small:
                raise PackRefused(f"{error} (this node lacked something that it has by now: push again)") from error
        return await receive(None)

    async def _examine(
        self, quarantine: Quarantine, updates: Sequence[RefUpdate], protect: Protect | None, look: SecondLook
    ) -> tuple[Sequence[RefUpdate], Refusals, RefName | None]:
        """The updates that may go on, why the others may not, and the default branch by which they were judged."""
        fitting, faults = await quarantine.examine(updates)
        if faults and await look.helped("; ".join(faults.values())):
            fitting, faults = await quarantine.examine(updates)
        refusals = {ref: f"{reason}{look.excuse}" for ref, reason in faults.items()}
        if not (fitting and protect):
            return fitting, refusals, None
        barred, _, head = await protect(fitting, quarantine, look)
        return [update for update in fitting if update.ref not in barred], refusals | barred, head

    async def _submit(
        self,
        name: RepositoryName,
        request: Request,
        quarantine: Quarantine,
        atomic: bool,
        admit: Admit,
        head: RefName | None,
        after: int,
        progress: Callable[[str], None],
        watch: Stopwatch,
    ) -> Outcome:
        watch.enter("stage", self._context.clock.now())
        small = {pack.sha256: pack for pack in quarantine.inline}
        large = tuple(pack for pack in request.packs if pack.sha256 not in small)
        problem = ""
        try:
            if large and (stale := await self._writes.stale(name, request, atomic, watch)):
                return stale
            await quarantine.promote()
            await self._context.store.stage_inline([(pack, small[pack.sha256]) for pack in request.packs if pack not in large])
            if large:
                problem = await self._distributor.on_peers(name, large, progress)
            if not problem:
                size = sum(len(pack.pack) + len(pack.index) for pack in small.values())
                watch.enter("queue", self._context.clock.now())
                return await self._writes.submit(
                    ChangeKind.UPDATE,
                    name,
                    request,
                    admit,
                    atomic=atomic,
                    inline_bytes=size,
                    after=after,
                    judged_head=head,
                    watch=watch,
                )
        except (Busy, AccessRefused):
            raise
        except NodeError as error:
            problem = str(error)
        return Outcome(OutcomeKind.ABORTED, request.txn, self._context.config.write_quorum, reason=problem, sent=False)


class _Arriving(AsyncIterator[bytes]):
    """The rest of a large pack. The watch starts at its last byte: the client's line is not this node's time."""

    def __init__(self, pack: AsyncIterator[bytes], watch: Stopwatch, clock: Clock) -> None:
        self._pack = pack
        self._watch = watch
        self._clock = clock

    async def __anext__(self) -> bytes:
        chunk = await anext(self._pack)
        self._watch.since = self._clock.now()
        return chunk


def _rejected(txn: TxnId, refusals: Refusals) -> Outcome:
    return Outcome(OutcomeKind.REJECTED, txn, rejections=tuple(refusals.items()), sent=False)


async def whole(pack: bytes) -> AsyncIterator[bytes]:
    """A pack that is here already."""
    yield pack


async def _beginning(pack: AsyncIterator[bytes]) -> tuple[bytes, bool]:
    """(the first bytes, whether they are a whole, small pack)."""
    head = bytearray()
    async for chunk in pack:
        head += chunk
        if len(head) > INLINE_PACK_BYTES_MAX:
            return bytes(head), False
    return bytes(head), True
