"""The node under fault injection: the real runtime, journal and object store on real files, with a
fake network.

``Subject`` is one run of that node. Whenever the node would promise a client or peer that data is
durable, it calls ``tell``. The checks later use these calls to determine what must be on disk.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path

from msgspec import structs

from node.cluster.housekeeping import obsolete_packs, pack_scheduler
from node.cluster.peers.epochs import SeenEpochs
from node.cluster.replica import applier, syncer
from node.cluster.replica.host import ReplicaHost
from node.common.backoff import Backoff
from node.common.ports.errors import NodeError, PeerUnreachable, RepositoryAbsent
from node.common.ports.hooks import HookEdges
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import (
    TINY_PACK_BYTES_MAX,
    Commit,
    Download,
    History,
    HistoryEntry,
    HistoryPage,
    SnapshotWanted,
    TransportReply,
    TransportRequest,
)
from node.protocol.model.ids import ZERO_OID, NodeId, RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.recovery.epochs import MemberState
from node.protocol.recovery.snapshot import Snapshot
from node.protocol.wire import DirectReply, DirectRequest
from node.records.access.rules import Credential
from node.runtime.adapters import Adapters
from node.runtime.runtime import Runtime
from node.service.delivery.receivers import HttpReceivers
from node.service.write.command import Command
from node.storage.git.packs import repacker
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from node.storage.journal.journal import SqliteJournal
from tests.longruns.crash.values import NAME, A, B, Chain, Packed, config, keyring
from tests.support.fakes.fakes import FakePeers, FakeTransport, LoopClock, Network, SeededEntropy
from tests.support.fakes.hooks import MemoryCursors
from tests.support.fakes.mirrors import unused_edges
from tests.support.fakes.stored_lists import MemoryIndexFolder
from tests.support.in_process.insides import breakers, replicas
from tests.support.in_process.messaging import reply_to
from tests.support.in_process.runtime import push_to
from tests.support.values.lfs import file_of
from tests.support.waiting import until

Tell = Callable[..., None]
"""A callback that receives ``(kind, **facts)``. See ``checks.py`` for the kinds."""

LINGER_S = 0.002
LIMITS = GitLimits(free_bytes_min=0, warm_max=0)
HURRY = (
    (applier, "APPLY_RETRY", Backoff(0.1, 0.1)),
    (syncer, "SYNC_DELAY_S", 0.01),
    (syncer, "SYNC_RETRY", Backoff(0.01, 0.1)),
)
"""Shorter pauses for writing, in seconds.
They save time, because the tests start the node thousands of times."""

PATIENCE_S = 30.0
"""Limits waits that must succeed."""
HINDERED_S = 3.0
"""Limits waits that a fault may block. No check depends on it."""


def hurry() -> None:
    """Shortens the pauses for the whole process.
    Tests that run in a shared process must patch the constants instead."""
    for module, name, value in HURRY:
        setattr(module, name, value)
    repacker.NICE = 0
    pack_scheduler.TICK_S = 3600.0  # the script triggers these steps itself
    obsolete_packs.SYNC_S = 3.0


class Source:
    """A fake peer that serves history and packs from memory, and answers nothing else."""

    def __init__(self, chain: Chain | None, packs: list[Packed]) -> None:
        self._chain = chain
        self._packs = {pack.ref.sha256: pack.inline for pack in packs}

    async def ask(self, sender: NodeId, message: DirectRequest) -> DirectReply:
        if not isinstance(message, History | SnapshotWanted) or self._chain is None:
            raise PeerUnreachable("nobody is there")
        chain = self._chain
        entries = tuple(
            HistoryEntry(change, chain.certificate(change), 1)
            for change in chain.changes[message.since :]
        )
        if isinstance(message, SnapshotWanted):
            small = tuple(
                pack for pack in self._packs.values() if len(pack.pack) < TINY_PACK_BYTES_MAX
            )
            return structs.replace(Snapshot(chain.register, entries[-1]).page(0), packs=small)
        far = chain.by_snapshot and message.to_catch_up
        return HistoryPage(
            message.repository, entries[: message.limit], chain.position, 0, snapshot_is_shorter=far
        )

    async def download(self, sender: NodeId, message: Download) -> AsyncIterator[bytes] | None:
        held = self._packs.get(message.pack.sha256)
        return (
            _chunks((held.index if message.index else held.pack)[message.offset :])
            if held
            else None
        )


class Subject:
    """One run of the node in ``data_dir``, from start to stop."""

    def __init__(
        self,
        data_dir: Path,
        nodes: tuple[NodeId, ...],
        tell: Tell,
        chain: Chain | None,
        packs: list[Packed],
        epoch: str,
    ) -> None:
        """``epoch`` identifies this run, so that no two runs on a disk use the same transaction
        IDs."""
        self.data_dir = data_dir
        self.tell = tell
        self._nodes = nodes
        self._network = Network()
        self._network.rule = lambda sender, to, message: 0.0
        source = Source(chain, packs)
        for node in nodes[1:]:
            self._network.attach(node, source.ask, source.download)
        self.free_bytes_min = 0
        self.hindered = False
        """Whether a fault may keep the node from making progress."""
        self._entropy = SeededEntropy(f"{A} {epoch}")
        self.journal: SqliteJournal
        self.store: DiskObjects
        self.runtime: Runtime

    @property
    def patience_s(self) -> float:
        return HINDERED_S if self.hindered else PATIENCE_S

    async def start(self) -> None:
        """Starts the node. Raises ``NodeError`` if it refuses to start."""
        # Only the disk can cause delay.
        deadline = {"prepare_timeout_s": self.patience_s} if len(self._nodes) == 1 else {}
        settings = config(
            self.data_dir,
            self._nodes,
            free_bytes_min=self.free_bytes_min,
            bitmap_objects=1,
            **deadline,
        )
        self.journal = await asyncio.to_thread(
            SqliteJournal.open, self.data_dir, node=A, cluster=settings.cluster, linger_s=LINGER_S
        )
        # Bootstrap the cluster without any peers.
        is_new = self.journal.epochs.member_record.state is MemberState.NEW
        if is_new:
            await self.journal.epochs.found((self.journal.identity.journal,), 1)
        self.store = await asyncio.to_thread(
            DiskObjects, self.data_dir, replace(LIMITS, free_bytes_min=self.free_bytes_min)
        )
        epochs = SeenEpochs(self.journal.epochs)
        adapters = Adapters(
            clock=LoopClock(),
            entropy=self._entropy,
            signer=keyring(A),
            journal=self.journal,
            store=self.store,
            transport=FakeTransport(self._network, A, epochs),
            direct=FakePeers(self._network, A, epochs),
            epochs=epochs,
            hooks=HookEdges(lambda: (b"",), HttpReceivers(), MemoryCursors(), unused_edges()),
            index_folder=MemoryIndexFolder(),
        )
        self.runtime = Runtime(settings, adapters)
        # The fake peer ignores heartbeats. Bypass the circuit breaker, so that the node still asks
        # it for history and packs.
        breakers(self.runtime).admits = lambda node: True  # type: ignore[method-assign]
        await self.runtime.start()
        if is_new and len(self._nodes) == 1:
            await until(lambda: self.runtime.readiness.lists.is_open, every_s=0.005)

    async def stop(self) -> None:
        await self.runtime.stop()

    async def settle(self) -> None:
        """Waits until all applied changes are synced and recorded as synced.
        Gives up if the disk keeps failing."""
        try:
            async with asyncio.timeout(self.patience_s):
                if not self.journal.failed:
                    await self.journal.flush()
                while not self.journal.failed and await self.journal.unsynced():  # noqa: ASYNC110 - nothing tells of it
                    await asyncio.sleep(0.005)
                await self.journal.flush()
        except (NodeError, TimeoutError) as error:
            self.tell("unsettled", reason=str(error) or "still unsynced")

    async def settle_doubts(self) -> list[str]:
        """Resolves the in-doubt changes of a single-node cluster, as a read would. This is needed
        because an acknowledged push may be among them (J1). Returns the changes that remain in
        doubt."""
        stay = []
        for repository in await self.journal.in_doubt() if len(self._nodes) == 1 else ():
            replica = await self.replica(repository)
            replica.settle(replica.register.position.version)
            try:
                async with asyncio.timeout(PATIENCE_S):
                    while replica.in_doubt:  # noqa: ASYNC110 - nothing tells of it
                        await asyncio.sleep(0.005)
            except TimeoutError:
                stay.append(f"{repository} stays in doubt")
        await self.settle()
        return stay

    async def replica(self, repository: RepoId = NAME.key) -> ReplicaHost:
        return await replicas(self.runtime).get(repository)

    async def register(self, repository: RepoId = NAME.key) -> Register:
        """Returns the committed value, which is blank if the repository is not listed."""
        try:
            return (await self.replica(repository)).register
        except RepositoryAbsent:
            return Register(repository, VoterSet.of(self._nodes))

    # ------------------------------------------------------------ what clients and peers ask

    async def create(self, name: RepositoryName = NAME, tell: Tell | None = None) -> bool:
        outcome = await self.runtime.service.names.create(
            name, by=Credential(), head=None, key=None
        )
        return _told(outcome, tell or self.tell)

    async def delete(self, name: RepositoryName = NAME, tell: Tell | None = None) -> bool:
        return _told(
            await self.runtime.service.names.delete(
                name, by=Credential(), key=None, permanent=True
            ),
            tell or self.tell,
        )

    async def push(
        self, ref: RefName, pack: Packed, name: RepositoryName = NAME, tell: Tell | None = None
    ) -> bool:
        tell = tell or self.tell
        txn = self._entropy.next_txn
        tell("asked", ref=ref, oid=pack.tip, txn=txn)
        try:
            register = (await self.replica(name.key)).register
            old = register.refs[ref].oid if ref in register.refs else ZERO_OID
            command = Command(ref, old, pack.tip)
            outcome = await push_to(self.runtime.service, name, [command], _chunks(pack.content))
        except NodeError as error:
            tell("no", txn=txn, reason=str(error))
            return False
        if not _told(outcome, tell):
            return False
        tell("pushed", ref=ref, oid=pack.tip)
        return True

    async def upload(
        self, content: bytes, name: RepositoryName = NAME, tell: Tell | None = None
    ) -> bool:
        tell = tell or self.tell
        try:
            register = (await self.replica(name.key)).register
            outcome = await self.runtime.service.files.upload(
                register, file_of(content), _chunks(content), by=Credential()
            )
        except NodeError as error:
            tell("no", reason=str(error))
            return False
        return _told(outcome, tell)

    async def fork(self, name: RepositoryName) -> bool:
        try:
            return _told(
                (
                    await self.runtime.service.forks.fork(NAME, name, by=Credential(), key=None)
                ).outcome,
                self.tell,
            )
        except NodeError as error:
            self.tell("no", reason=str(error))
            return False

    async def request(self, message: TransportRequest) -> TransportReply:
        return await reply_to(self.runtime, B, message)

    def commit(self, commit: Commit) -> None:
        self.runtime.messages.on_request(B, "by-hand", commit)

    def tell_state(self) -> None:
        state = self.runtime.service.status.state()
        self.tell(
            "state",
            ready=state.ready,
            write_ready=state.write_ready,
            problem=state.problem,
            failed=self.journal.failed,
        )


def _told(outcome: Outcome, tell: Tell) -> bool:
    if outcome.kind is OutcomeKind.COMMITTED:
        assert outcome.position is not None
        tell("committed", version=outcome.position.version, digest=outcome.position.digest)
        return True
    tell(outcome.kind.value, txn=outcome.txn, reason=outcome.reason)
    return False


async def _chunks(content: bytes) -> AsyncIterator[bytes]:
    for at in range(0, len(content), 16 * 1024):
        yield content[at : at + 16 * 1024]
