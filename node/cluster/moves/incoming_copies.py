"""The receiving side of a move: copies a repository before this node votes on it, and reports
whether a copy is complete.

Copying starts with an ordinary catch-up (R2, K9). It then fetches skipped history (K10), large
files (L1) and webhook cursors. The sender repeats its request until the copy is done, so neither
node needs extra state to survive a restart.

Small repositories have turns of their own, so they share fsyncs and never wait for a large one.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection

from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import Environment, NodeActivity, Storage
from node.cluster.replica.readiness import lacking_files, shortfall
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.moves import Incoming, is_small
from node.common.backoff import Backoff
from node.common.ports.errors import NodeError
from node.common.tasks import Tasks
from node.protocol.messages import CheckCopy, CopyState, Lost, MakeCopy
from node.protocol.model.ids import NodeId, RepoId
from node.records.access.records import ACCESS_REPOSITORY

AT_ONCE = 2
WAITING_MAX = 128
SMALL_AT_ONCE = 128
SMALL_WAITING_MAX = 512
ANSWER_S = 2.0
"""The maximum time to delay the answer to a copy request.
If the copy is unfinished, the sender repeats the request."""
STALL_S = 120.0
"""A copy job that makes no progress for this long releases its slot."""
POLL = Backoff(0.02, 2.0)


class IncomingCopies:
    """Copies repositories to this node.
    ``copy_cursors`` fetches webhook cursors, and returns false if no node answers."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        activity: NodeActivity,
        replicas: Replicas,
        copy_cursors: Callable[[RepoId, Collection[NodeId]], Awaitable[bool]],
        tasks: Tasks,
    ) -> None:
        self._env = env
        self._storage = storage
        self._activity = activity
        self._replicas = replicas
        self._copy_cursors = copy_cursors
        self._tasks = tasks
        self._large = _Lane(AT_ONCE, WAITING_MAX)
        self._small = _Lane(SMALL_AT_ONCE, SMALL_WAITING_MAX)
        self._copying: dict[RepoId, asyncio.Task[str]] = {}

    async def make(self, message: MakeCopy) -> CopyState:
        repository = message.repository
        self._activity.transfers.touch(repository)
        task = self._copying.get(repository)
        if task is None:
            lane = self._small if is_small_copy(message) else self._large
            if lane.is_full:
                return await self._turn_away(repository, lane)
            task = self._tasks.spawn(self._copy(message, lane))
            lane.add(task)
            self._copying[repository] = task
            task.add_done_callback(lambda _: self._copying.pop(repository))
        await asyncio.wait([task], timeout=ANSWER_S)
        replica = await self._replicas.get(repository)
        if task.done():
            return _state(replica, task.result())
        return _state(replica, "it is being copied", copying=True)

    async def _turn_away(self, repository: RepoId, lane: _Lane) -> CopyState:
        """A few senders can fill the queue of small copies. It empties within seconds, so they are
        only made to repeat their requests."""
        is_brief = lane is self._small
        if is_brief:
            await asyncio.sleep(ANSWER_S)
        replica = await self._replicas.get(repository)
        return _state(replica, f"{lane.waiting_max} copies are already queued", copying=is_brief)

    async def check(self, sender: NodeId, message: CheckCopy) -> CopyState:
        """Reports whether this node's copy is complete.
        An existing copy catches up, but no new copy is started."""
        version = message.committed.version
        if not message.thorough:
            self._activity.transfers.touch(message.repository)
        replica = await self._replicas.get(message.repository)
        if version and not (replica.has_copy or replica.votes):
            return _state(replica, "it has no copy")
        replica.catch_up(version, (sender,), message.committed)
        missing = await shortfall(self._storage, replica, version, message.lost)
        if message.thorough and not missing:
            missing = await self._check_thoroughly(replica, message.lost)
        copying = bool(missing) and await self._is_backfilling(replica, message.lost)
        return _state(replica, missing, copying=copying)

    async def _is_backfilling(self, replica: ReplicaHost, lost: Lost) -> bool:
        if replica.aside or replica.repository in self._activity.transfers.unfilled:
            return False
        if replica.repository == ACCESS_REPOSITORY.key:
            archives = await lacking_files(self._storage.store, replica.register, lost)
            if archives:
                return self._activity.files.lost.isdisjoint(archives)
        return bool(await replica.skipped())

    async def _check_thoroughly(self, replica: ReplicaHost, lost: Lost) -> str:
        """Also checks old history and the files on disk, because another node may delete its copy
        if the check passes (P13)."""
        skipped = await replica.skipped()
        if skipped and skipped.start < lost.versions[0]:
            return "it lacks old history that the replaced copy has"
        if not await replica.write_out():
            return "its files are not written yet"
        register = replica.disk_register
        if register.exists:
            packs = register.needs(0).packs
            absent = await self._storage.store.checker.verify_presence(register.name, packs)
            if absent:
                self._storage.damage_signs.add(register, absent[0].detail)
                return absent[0].detail
        accepted = replica.voter.record.in_doubt
        return "another handover is in doubt" if accepted and accepted.handover else ""

    async def _copy(self, message: MakeCopy, lane: _Lane) -> str:
        """Copies the repository. Returns why the copy is incomplete, or an empty string."""
        transfers = self._activity.transfers
        repository = message.repository
        async with lane.turns:
            try:
                replica = await self._replicas.get(repository)
                refusal = "" if replica.has_copy else self._no_room(message)
                if refusal:
                    return refusal
                incoming = Incoming(lambda: replica.register, message.holders)
                incoming.is_small = lane is self._small
                transfers.incoming[repository] = incoming
                replica.readers += 1
                try:
                    return await self._download(replica, message, incoming)
                finally:
                    replica.readers -= 1
                    del transfers.incoming[repository]
            except NodeError as error:
                return str(error) or type(error).__name__

    def _no_room(self, message: MakeCopy) -> str:
        config = self._env.config
        store = self._storage.store
        if message.repository == ACCESS_REPOSITORY.key:
            return ""
        if store.free_bytes() - message.size_bytes < 2 * config.free_bytes_min:
            return "its disk has no room for it"
        if not message.urgent and store.used_share() > config.move_disk_share_max:
            return (
                f"its disk is more than {config.move_disk_share_max:.0%} full (move_disk_share_max)"
            )
        return ""

    async def _download(self, replica: ReplicaHost, message: MakeCopy, incoming: Incoming) -> str:
        version = message.committed.version
        bytes_before = replica.register.pack_bytes
        replica.catch_up(version, message.holders, message.committed)
        progress = None
        progress_at = 0.0
        pause_s = POLL.first_s
        while missing := await shortfall(self._storage, replica, version, message.lost):
            if replica.applied >= version:
                problem = await self._download_files(replica, message.lost)
                if problem:
                    return problem
            reached = (missing, replica.applied, incoming.received_bytes)
            if progress != reached:
                progress = reached
                progress_at = self._env.clock.now()
            if replica.aside or self._env.clock.now() - progress_at > STALL_S:
                return missing
            await asyncio.sleep(pause_s)
            pause_s = POLL.after(pause_s)

        # Tiny packs arrive with the history, and have not been counted yet.
        uncounted = replica.register.pack_bytes - bytes_before - incoming.received_bytes
        if uncounted > 0 and incoming.is_small:
            await self._activity.transfers.count(incoming, uncounted)
        has_cursors = await self._copy_cursors(message.repository, message.holders)
        return "" if has_cursors else "it lacks the webhook delivery cursors"

    async def _download_files(self, replica: ReplicaHost, lost: Lost) -> str:
        """Fetches the missing large files. Returns the first failure, or an empty string."""
        for file in await lacking_files(self._storage.store, replica.register, lost):
            if await self._storage.store.files.lacking([file]):
                problem = await self._activity.files.fetch(file)
                if problem:
                    return f"large file {file.sha256[:10]} cannot be downloaded ({problem})"
        return ""


class _Lane:
    """The copies of one size that run or wait."""

    def __init__(self, at_once: int, waiting_max: int) -> None:
        self.turns = asyncio.Semaphore(at_once)
        self.waiting_max = waiting_max
        self._tasks: set[asyncio.Task[str]] = set()

    @property
    def is_full(self) -> bool:
        return len(self._tasks) >= self.waiting_max

    def add(self, task: asyncio.Task[str]) -> None:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def is_small_copy(message: MakeCopy) -> bool:
    return is_small(message.committed.version, message.size_bytes)


def _state(replica: ReplicaHost, missing: str, *, copying: bool = False) -> CopyState:
    return CopyState(replica.voters, replica.status().committed, missing[:1000], copying)
