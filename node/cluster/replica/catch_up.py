"""Catch-up (R2): downloads missing history from peers page by page, fetching each change's objects
before committing it.

Any peer may supply history, because the chain and the certificates prove it correct
(``recovery/catch_up.py``). Small packs come with the page. Larger packs are downloaded a few at a
time. Many changes are committed together and share the journal's fsyncs, so a node that was down
catches up faster than new pushes arrive. A node downloads a snapshot instead (``snapshots.py``) if
it is far behind, or if the missed history refers to packs that are gone.

Repositories that are only a few changes behind share their requests, and thus the fsyncs too.
"""

import asyncio
from collections.abc import AsyncGenerator, Collection, Iterator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Protocol

import structlog

from node.cluster.peers.peers import Peers
from node.cluster.replica.applier import Applier
from node.cluster.replica.journal_writer import JournalWriter
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.snapshots import NoSnapshot, staged_snapshot
from node.cluster.replica.transfer.moves import is_small
from node.cluster.replica.transfer.packs import Packs
from node.common.ports.errors import Busy, NodeError, PackRefused, StorageError, TransportError
from node.common.ports.system import Signer
from node.common.tasks import Tasks, cancel_all
from node.protocol.consensus.set_aside import SetAside
from node.protocol.messages import History, HistoryPage, Query
from node.protocol.model.change import Change
from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.register import Register
from node.protocol.recovery.catch_up import HistoryRefused, Step, deciders, steps

log = structlog.get_logger()

HISTORY_PAGE = 128

PAGE_TIMEOUT_S = 5.0
"""The timeout for one page from one holder. Suspected peers are asked last."""

NEXT_HOLDER_S = 0.25
"""How long to wait for one holder before checking that it is alive.
If it is not, the next one is asked too. A page normally takes milliseconds."""

LEARN_BYTES_MAX = 64 * 1024**2
"""The maximum total size of the packs that are staged before their changes are committed.
Larger pages are split."""

APPLY_BEHIND_MAX = 256
"""How many committed changes may wait to be written out.
Each stays in memory, together with its resulting value."""

APPLY_WAIT_S = 60.0
DIGEST_TIMEOUT_S = 5.0

DOWNLOADS_AT_ONCE = 4
"""How many changes of one page may have their packs downloaded in parallel."""

COMMIT_GRACE_S = 0.05
"""How long to wait for a commit that is probably on its way, before downloading history."""

CATCH_UP_PAUSE_S_MAX = 5.0
"""The longest pause between retries while no peer can supply the missing changes.
A lagging replica never gives up."""

FAILURES_TOLERATED = 3
"""Reads stop waiting for a catch-up once this many attempts in a row have failed."""

BUDGET_PAUSE_S = 1.0
"""The pause while the retry budget is exhausted.
It is long because thousands of repositories may be catching up at once."""

KNOWN_COMMITTED_MAX = 256
"""How many committed positions reported by peers are remembered during a catch-up."""


class CatchUpFailed(NodeError):
    """No reachable peer could provide the history."""


class SnapshotNeeded(CatchUpFailed):
    """A peer is ahead, but its history is unusable or slower to apply than a snapshot."""


@dataclass(frozen=True, slots=True)
class Learned:
    """Verified changes whose objects are staged, in order.
    The caller commits them before requesting more."""

    steps: Sequence[Step]
    deleted_at_version: int
    """The version of the last deletion in the holder's history.
    The objects of all changes up to that version are gone."""


class Learner(Protocol):
    """What this module needs of ``ReplicaHost``."""

    @property
    def register(self) -> Register: ...

    @property
    def aside(self) -> SetAside | None: ...

    @property
    def peers(self) -> tuple[NodeId, ...]: ...

    def alarm(self, reason: str, *, set_aside: bool) -> None: ...


class CatchingUp:
    """Runs one repository's catch-up.
    At most one is in progress, and further calls are merged into it."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replica: Learner,
        writer: JournalWriter,
        packs: Packs,
        applier: Applier,
        tasks: Tasks,
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._replica = replica
        self._writer = writer
        self._packs = packs
        self._applier = applier
        self._tasks = tasks
        self._target = 0
        self._holders: tuple[NodeId, ...] = ()
        self._known_committed: set[Position] = set()
        self._running = False
        self._failures = 0
        self._began_at = 0.0

    def to(
        self, version: int, holders: tuple[NodeId, ...], known_committed: Position | None = None
    ) -> None:
        """Catch up to ``version`` in the background.
        Pass ``known_committed`` only if it comes from a verified message."""
        if version <= self._here:
            return
        if known_committed is not None and len(self._known_committed) < KNOWN_COMMITTED_MAX:
            self._known_committed.add(known_committed)
        self._target = max(self._target, version)
        self._holders = tuple(dict.fromkeys((*holders, *self._holders)))
        if not self._running:
            self._running = True
            self._began_at = self._env.clock.now()
            self._tasks.spawn(self._run())

    @property
    def running(self) -> bool:
        return self._running

    @property
    def progresses(self) -> bool:
        """Whether a catch-up is running, and its latest attempts have not all failed."""
        return self._running and self._failures < FAILURES_TOLERATED

    @property
    def running_s(self) -> float:
        return self._env.clock.now() - self._began_at if self._running else 0.0

    @property
    def _here(self) -> int:
        return self._replica.register.position.version

    async def _run(self) -> None:
        """Downloads changes and objects from any peer, and commits them up to the target (R2)."""
        try:
            await asyncio.sleep(COMMIT_GRACE_S if self._target == self._here + 1 else 0)
            while self._here < self._target and self._replica.aside is None:
                here = self._here
                await self._once(anywhere=self._failures > 1 and self._cluster.nodes.from_list)
                await self._applier.write_out(
                    self._here - APPLY_BEHIND_MAX, APPLY_WAIT_S, patient=True
                )
                self._failures = 0 if self._here > here else self._failures + 1
                if self._failures:
                    await asyncio.sleep(min(0.2 * self._failures, CATCH_UP_PAUSE_S_MAX))
                    # The budget refills with time, so there is no event to wait for.
                    while not self._cluster.peers.may_repeat():  # noqa: ASYNC110
                        await asyncio.sleep(BUDGET_PAUSE_S)
        finally:
            self._running = False
            self._failures = 0
            self._holders = ()
            self._known_committed.clear()

    async def _once(self, *, anywhere: bool) -> None:
        """Tries to catch up once.
        ``anywhere`` queries all members, in case the known holders have deleted their copies."""
        replica = self._replica
        holders = self._nodes_to_ask(anywhere=anywhere)

        try:
            try:
                await self._learn(holders)
            except SnapshotNeeded as why:
                log.info(
                    "history is not the way",
                    repository=replica.register.repository,
                    reason=str(why),
                )
                await self._take_snapshot(holders)
        except HistoryRefused as error:
            outvoted = (
                error.divergent and self._cluster.nodes.from_list and await self._majority_agrees()
            )
            if outvoted:
                self._target = self._here
            replica.alarm(str(error), set_aside=error.divergent and not outvoted)
        except (
            CatchUpFailed,
            NoSnapshot,
            TransportError,
            StorageError,
            PackRefused,
            Busy,
        ) as error:
            log.info(
                "catch-up moves to another peer",
                repository=replica.register.repository,
                error=str(error),
            )

    def _nodes_to_ask(self, *, anywhere: bool) -> tuple[NodeId, ...]:
        """Returns the known holders, then the other peers. Suspected holders come last."""
        suspected = self._cluster.peers.suspected
        members = self._cluster.peers.others
        peers = list(self._replica.peers)
        if anywhere:
            peers += sorted(members)
        unsuspected = [peer for peer in peers if peer not in suspected]
        known = dict.fromkeys((*self._holders, *unsuspected))
        candidates = [peer for peer in known if peer in members]
        return tuple(sorted(candidates, key=lambda peer: peer in suspected))

    async def _take_snapshot(self, holders: tuple[NodeId, ...]) -> None:
        snapshot = await staged_snapshot(
            signer=self._env.signer,
            storage=self._storage,
            peers=self._cluster.peers,
            packs=self._packs,
            here=self._replica.register,
            holders=holders,
            known_committed=self._known_committed,
        )
        await self._writer.skip_to(snapshot)

    async def _majority_agrees(self) -> bool:
        """Whether a majority has the same history as this node. If so, a single diverging peer is
        no reason to set this replica aside. A peer can diverge if its old disk reappears after an
        operator accepted the loss of that disk."""
        here = self._replica.register
        peers = self._cluster.peers
        asked = peers.others.intersection(here.voters.nodes)
        digests = await asyncio.gather(
            *(digest_at(peers, node, here.repository, here.position.version) for node in asked)
        )
        agreeing = digests.count(here.position.digest)
        if self._env.config.me in here.voters.nodes:
            agreeing += 1
        return agreeing >= here.voters.majority

    async def _learn(self, holders: tuple[NodeId, ...]) -> None:
        history = staged_history(
            self._env.signer,
            self._cluster.peers,
            self._packs,
            self._replica.register,
            holders,
            self._known_committed,
            target=self._target,
        )
        async with aclosing(history) as parts:
            async for part in parts:
                self._applier.deleted_at_version = max(
                    self._applier.deleted_at_version, part.deleted_at_version
                )
                await self._writer.learn(part.steps)


async def digest_at(peers: Peers, node: NodeId, repository: RepoId, version: int) -> str:
    """Returns the digest of ``version`` on ``node``, or "" if the node does not answer."""
    with suppress(TransportError):
        status = await peers.request(node, Query(repository), timeout_s=DIGEST_TIMEOUT_S)
        if not status.set_aside:
            if status.committed.version == version:
                return status.committed.digest
            page = await peers.request(
                node, History(repository, version - 1, 1), timeout_s=DIGEST_TIMEOUT_S
            )
            if page.entries:
                return page.entries[0].change.position.digest
    return ""


async def staged_history(
    signer: Signer,
    peers: Peers,
    packs: Packs,
    here: Register,
    holders: tuple[NodeId, ...],
    known_committed: Collection[Position],
    *,
    target: int,
    lossy: bool = False,
) -> AsyncGenerator[Learned]:
    """Yields the next page of history from the first holder that has one. Stops at the first
    unavailable pack.

    If the version ``target`` is near, the query shares a request with other repositories.
    ``lossy`` means that an operator has accepted the loss of objects that no node has.

    Raises:
        CatchUpFailed: no holder can supply more history. If a holder has a newer version, the error
            is ``SnapshotNeeded``.
        HistoryRefused: a holder's history does not continue this node's history.
    """
    failures: list[str] = []
    refused: HistoryRefused | None = None
    question = History(here.repository, here.position.version, HISTORY_PAGE, to_catch_up=not lossy)
    failed = CatchUpFailed
    is_near = is_small(target - question.since)

    async with aclosing(_pages(peers, question, holders, failures, is_near)) as pages:
        async for holder, page in pages:
            failed = SnapshotNeeded
            try:
                if page.snapshot_is_shorter:
                    # This call only checks that the two histories match.
                    steps(here.position, page, lambda *_: None)
                    failures.append(
                        f"{holder} is {page.committed.version - question.since} versions ahead"
                    )
                    break
                proved = _proved(signer, here, page, known_committed)
                await packs.hold((step.change for step in proved if step.needs_objects), page.packs)
                staged = _staged(packs, proved, page.deleted_at_version, (holder, *holders), lossy)
                async with aclosing(staged) as parts:
                    async for part in parts:
                        yield part
            except HistoryRefused as error:
                if error.divergent:
                    raise
                # Another holder may have valid history.
                refused = HistoryRefused(f"{holder}: {error}")
            except (CatchUpFailed, PackRefused) as error:
                failures.append(f"{holder}: {error}")
            else:
                return

    if refused is not None:
        raise refused
    raise failed("; ".join(failures) or "no reachable peer")


async def _pages(
    peers: Peers, question: History, holders: Sequence[NodeId], failures: list[str], is_near: bool
) -> AsyncGenerator[tuple[NodeId, HistoryPage]]:
    """Yields the holders' pages as they arrive. If a holder has no history or is silent, the
    next holder is queried too. A frozen holder must not delay this node's vote on another node's
    prepare. A holder that is merely slow is waited for, because a second page would only take its
    share of a thin link."""
    ask = peers.request_shared if is_near else peers.request
    left = list(holders)
    asked: dict[asyncio.Task[HistoryPage], NodeId] = {}
    try:
        while left or asked:
            if left:
                holder = left.pop(0)
                request = ask(holder, question, timeout_s=PAGE_TIMEOUT_S)
                asked[asyncio.create_task(request)] = holder
            for task in await _finished(peers, asked, last=not left):
                holder = asked.pop(task)
                try:
                    page = task.result()
                except TransportError as error:
                    failures.append(f"{holder}: {error}")
                    continue
                if page.committed.version > question.since:
                    yield holder, page
                else:
                    failures.append(f"{holder}: has no newer version")
    finally:
        await cancel_all(asked)


async def _finished(
    peers: Peers, asked: Mapping[asyncio.Task[HistoryPage], NodeId], *, last: bool
) -> list[asyncio.Task[HistoryPage]]:
    """Waits until a request has ended, and returns those that have. Unless the newest holder is the
    ``last``, returns none if it is silent."""
    first = asyncio.FIRST_COMPLETED
    done, _ = await asyncio.wait(asked, timeout=None if last else NEXT_HOLDER_S, return_when=first)
    if not done:
        *_, holder = asked.values()
        ping = asyncio.create_task(peers.is_alive(holder))
        try:
            await asyncio.wait([*asked, ping], return_when=first)
            if ping.done() and ping.result():
                await asyncio.wait(asked, return_when=first)
        finally:
            await cancel_all([ping])
    return [task for task in asked if task.done()]


def _proved(
    signer: Signer, here: Register, page: HistoryPage, known_committed: Collection[Position]
) -> list[Step]:
    voters = deciders(here, page.entries)
    verify = signer.verify_history
    proved = steps(
        here.position,
        page,
        lambda change, proof: proof.flaw(voters[change.base], verify),
        known_committed,
    )
    if not proved:
        raise CatchUpFailed("the history page contains no certified change")
    return proved


async def _staged(
    packs: Packs,
    proved: Sequence[Step],
    deleted_at_version: int,
    holders: tuple[NodeId, ...],
    lossy: bool,
) -> AsyncGenerator[Learned]:
    """Stages the packs of the changes, and yields the changes that are ready. Stops at the first
    change whose packs are unavailable. If that is the very first change, raises
    ``CatchUpFailed``."""
    found = False
    for batch in _batches(proved):
        problems = await _stage_all(packs, batch, deleted_at_version, holders, lossy)
        failed = [number for number, problem in enumerate(problems) if problem]
        ready = failed[0] if failed else len(batch)
        if ready:
            found = True
            yield Learned(batch[:ready], deleted_at_version)
        if failed:
            if not found:
                raise CatchUpFailed(problems[ready])
            return


async def _stage_all(
    packs: Packs,
    some: Sequence[Step],
    deleted_at_version: int,
    holders: tuple[NodeId, ...],
    lossy: bool,
) -> list[str]:
    """Stages the objects of all steps.
    Returns an error message for each step, which is empty on success."""
    turns = asyncio.Semaphore(DOWNLOADS_AT_ONCE)

    async def one(change: Change) -> str:
        if change.position.version <= deleted_at_version:
            return ""  # a later deletion removed its objects
        async with turns:
            try:
                problem = await packs.stage_change(change, holders)
            except StorageError as error:
                # The task group would wrap it in an ExceptionGroup, which callers do not catch.
                return str(error)
        if problem and lossy:
            log.error(
                "rejoined without objects",
                repository=change.repository,
                version=change.position.version,
                error=problem,
            )
        return "" if lossy else problem

    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(one(step.change)) for step in some]
    return [task.result() for task in tasks]


def _batches(proved: Sequence[Step]) -> Iterator[Sequence[Step]]:
    """Splits the steps into consecutive groups with up to about ``LEARN_BYTES_MAX`` of packs."""
    some: list[Step] = []
    size = 0
    for step in proved:
        some.append(step)
        size += sum(pack.size_bytes for pack in step.change.packs)
        if size > LEARN_BYTES_MAX:
            yield some
            some = []
            size = 0
    if some:
        yield some
