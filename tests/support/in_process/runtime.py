"""A cluster of ``Runtime``s on one event loop, with simulated time, in-memory journals and objects,
and a scriptable network. With ``disks``, real git stores the objects and the clock is real, except
that it ignores stalls of the process.

Simulated time stands still while any task can run, and jumps when all tasks wait. So a test that
spans minutes takes milliseconds and is deterministic. ``@simulated`` runs an ``async def`` test on
simulated time.
"""

import asyncio
import contextlib
import copy
import functools
import inspect
import os
import selectors
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import Executor, Future
from pathlib import Path
from typing import Any
from unittest.mock import patch

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from nacl.signing import VerifyKey
from pydantic import BaseModel

from node.cluster.membership.recall import recall
from node.cluster.peers.epochs import SeenEpochs
from node.cluster.replica.host import ReplicaHost
from node.common.crypto.keys import Keyring, public_text
from node.common.ports.errors import StorageError
from node.common.ports.hooks import HookEdges
from node.common.ports.mirrors import MirrorEdges
from node.config import Config, Member
from node.config.keys import server_certificate
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.ids import ZERO_OID, NodeId, Oid, RefName, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.rules import Credential
from node.records.catalog.nodes import NodeRecord
from node.runtime.adapters import Adapters
from node.runtime.runtime import Runtime
from node.service.cluster.nodes import NodeUpdate
from node.service.delivery.mail.mailer import mail_server
from node.service.delivery.mirrors.targets import HttpTargets
from node.service.read.reads import Consistency
from node.service.workers.index.adapter import IndexProcesses
from node.service.workers.pool import Workers
from node.service.workers.pulls.commits import commits_for_writes
from node.service.write.command import Command, PushRequest
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from node.storage.lfs.bucket import S3Bucket
from tests.support.fakes.fakes import (
    FakeObjects,
    FakePeers,
    FakeTransport,
    LoopClock,
    Network,
    SeededEntropy,
)
from tests.support.fakes.hooks import KEY, FakeReceiver, FakeReceivers, MemoryCursors
from tests.support.fakes.journal import MemoryJournal
from tests.support.fakes.mirrors import FakeHost, FakeTargets, MemoryDataStamp
from tests.support.fakes.stored_lists import MemoryIndexFolder
from tests.support.in_process.insides import replicas
from tests.support.in_process.stalls import ignore_stalls
from tests.support.waiting import until

A = NodeId("node-1")
B = NodeId("node-2")
C = NodeId("node-3")
NAME = RepositoryName("alice", "project")
MAIN = RefName("refs/heads/main")
OPERATOR = Credential(operator=A)

SIMULATED_S_MAX = 36_000.0


class _Jumping(selectors.DefaultSelector):
    """A selector that advances the time instead of waiting."""

    jumped_s = 0.0
    stops = 0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if self.stops and timeout != 0:
            return super().select()
        ready = super().select(0)
        if not ready:
            if timeout is None:
                raise RuntimeError(
                    "nothing will ever happen again: a task waits for what nobody does"
                )
            self.jumped_s += timeout
            if self.jumped_s > SIMULATED_S_MAX:
                raise RuntimeError("ten simulated hours have gone by")
        return ready


class InlineExecutor(Executor):
    """Stands in for a thread pool, and runs each job at once in the caller's thread."""

    def __init__(self, *_: object) -> None:
        pass

    def submit(self, function, /, *arguments, **options):
        future = Future()
        try:
            future.set_result(function(*arguments, **options))
        except Exception as error:
            future.set_exception(error)
        return future


class SimulatedLoop(asyncio.SelectorEventLoop):
    """An event loop that skips ahead to the next timer instead of sleeping."""

    def __init__(self) -> None:
        self._jumping = _Jumping()
        super().__init__(self._jumping)
        self.problems: list[dict[str, Any]] = []
        self.set_exception_handler(lambda loop, context: self.problems.append(context))

    def time(self) -> float:
        return 1000.0 + self._jumping.jumped_s

    def run_in_executor(self, executor, function, *arguments):
        """Runs the job without a thread, because the time would jump while the thread worked."""
        return super().run_in_executor(InlineExecutor(), function, *arguments)

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        """Stops the time during the block, which must wait only for something real, such as a child
        process."""
        self._jumping.stops += 1
        try:
            yield
        finally:
            self._jumping.stops -= 1

    def jump(self, seconds: float) -> None:
        """Advances the time without running anything, as if the process had been stopped."""
        self._jumping.jumped_s += seconds


def simulated(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Runs an async test on simulated time.
    The test fails if a task's exception is never retrieved."""

    @functools.wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        with sharing_verifications(), asyncio.Runner(loop_factory=SimulatedLoop) as runner:
            runner.run(test(*args, **kwargs))
            loop = runner.get_loop()
            assert isinstance(loop, SimulatedLoop)
            problems = list(loop.problems)
        assert not problems, problems

    # pytest-asyncio must not mistake the wrapper for a coroutine function.
    del run.__wrapped__  # type: ignore[attr-defined]
    run.__signature__ = inspect.signature(test)  # type: ignore[attr-defined]
    return run


def sharing_verifications() -> contextlib.AbstractContextManager[object]:
    """Verifies a valid signature once, instead of once for each node in this process.
    A failure is not cached."""
    verify = functools.lru_cache(4096)(VerifyKey.verify)
    return patch.object(
        VerifyKey,
        "verify",
        lambda key, message, signature: verify(key, bytes(message), bytes(signature)),
    )


def config_of(**settings: Any) -> Config:
    """Validates the settings, and ignores the environment.
    Searching it for every setting takes most of ``Config()``'s time."""
    config = Config.__new__(Config)
    BaseModel.__init__(config, **settings)
    return config


def _is_setting(variable: str) -> bool:
    name = variable.lower().partition("__")[0]
    return name.startswith("gitquorum_") and name.removeprefix("gitquorum_") in Config.model_fields


class MemoryStamp:
    stamp = None

    async def load(self):
        return self.stamp

    async def save(self, stamp):
        self.stamp = stamp


class MemoryFolder:
    """Implements ``ports.NodeFolder`` in memory."""

    writable = True
    may_found = False
    founding = None
    nodes = None

    async def load(self):
        return self.founding, self.nodes

    async def save_founding(self, record):
        self.founding = record
        self.may_found = False

    async def save_nodes(self, nodes):
        self.nodes = nodes


class Box:
    """A machine, which consists of the running process and a disk that survives restarts."""

    def __init__(self, cluster: InProcessCluster, node: NodeId) -> None:
        self.node = node
        self.clock = LoopClock()
        self.journal = MemoryJournal(node)
        self.store: Any = (
            DiskObjects(cluster.disks / node, GitLimits(free_bytes_min=0))
            if cluster.disks
            else FakeObjects()
        )
        self.cursors = MemoryCursors()
        self.stamp = MemoryStamp()
        self.data_stamp = MemoryDataStamp()
        self.uses = None
        self.backups: Any = None
        self.workers: Any = None
        self.index_folder: Any = MemoryIndexFolder()
        self.data = MemoryFolder()
        self.key = MemoryFolder()
        self._disks = 1
        self._runtime: Runtime | None = None
        self._cluster = cluster

    @property
    def up(self) -> bool:
        return self._runtime is not None

    @property
    def runtime(self) -> Runtime:
        assert self._runtime is not None, f"{self.node} is down"
        return self._runtime

    @property
    def service(self) -> Any:
        return self.runtime.service

    @property
    def next_txn(self) -> TxnId:
        """Returns the transaction ID of the node's next write."""
        return self._entropy.next_txn

    def _mirror_edges(self, config: Config) -> MirrorEdges:
        """A node with a real disk pushes with git to real targets."""
        if isinstance(self.store, DiskObjects):
            targets = HttpTargets(config.mirror_targets)
            return MirrorEdges(targets, self.store.outgoing, self.data_stamp)
        fake = FakeTargets(self._cluster.other_host, self.node)
        return MirrorEdges(fake, fake, self.data_stamp)

    async def start(self) -> None:
        cluster = self._cluster
        cluster.network.down.discard(self.node)
        self._entropy = SeededEntropy(f"{self.node} {cluster.epochs}")
        epochs = SeenEpochs(self.journal.epochs)
        config = cluster.config(self.node)
        nodes, identity = await recall(
            config, self.journal.epochs, self.data, self.key, self.clock.wall_ms()
        )
        signer = cluster.signers[self.node]
        direct = FakePeers(cluster.network, self.node, epochs)
        if nodes.from_list:
            signer.set_keys(nodes.public_keys, nodes.retired_keys)
        nodes.subscribe(lambda: signer.set_keys(nodes.public_keys, nodes.retired_keys))

        adapters = Adapters(
            clock=self.clock,
            entropy=self._entropy,
            signer=signer,
            nodes=nodes,
            journal=self.journal,
            store=self.store,
            transport=FakeTransport(cluster.network, self.node, epochs),
            fallback=cluster.fallback and FakeTransport(cluster.fallback, self.node, epochs),
            direct=direct,
            identity=identity,
            show_voucher=direct.show_voucher,
            epochs=epochs,
            hooks=HookEdges(
                lambda: (KEY,),
                FakeReceivers(cluster.receiver, self.node),
                self.cursors,
                self._mirror_edges(config),
                mail_server(config),
            ),
            access_stamp=self.stamp,
            uses=self.uses,
            backups=self.backups,
            commits=lambda *parts: commits_for_writes(self.workers, *parts),
            search_index=cluster.search_index(self),
            index_folder=self.index_folder,
            certificate=server_certificate(config),
            bucket=S3Bucket(config) if config.lfs_store else None,
        )

        runtime = Runtime(config, adapters, grace_s=cluster.grace_s)
        self._runtime = runtime
        cluster.epochs += 1
        cluster.network.attach(
            self.node, runtime.serving.on_question, runtime.serving.on_download, epochs
        )
        place = cluster.network.places[self.node]
        place.senders = nodes
        place.voucher = runtime.serving.on_voucher
        await runtime.start()

    def release(self) -> Runtime:
        """Returns the runtime and makes the caller responsible for stopping it."""
        runtime = self.runtime
        self._runtime = None
        return runtime

    async def crash(self) -> None:
        """Simulates SIGKILL. The node stops writing and sending, and loses its memory, including
        deferred journal writes."""
        runtime = self.release()
        self._cluster.network.down.add(self.node)
        self.journal.failure = StorageError("killed")
        for replica in runtime.replication.replicas._loaded.values():
            # Otherwise ``stop`` would write pending changes to the repository.
            replica._applier._gave_up = True
        with contextlib.suppress(StorageError):
            await runtime.stop()
        self.journal.crash()
        self.journal.failure = None
        self.store.crash()

    def wipe(self) -> None:
        """Erases the disk, so that the node next starts with no data."""
        self._disks += 1
        self.data = MemoryFolder()
        self.index_folder = MemoryIndexFolder()
        self.journal = MemoryJournal(
            self.node, journal=f"journal-of-{self.node}-disk-{self._disks}"
        )
        self.store = FakeObjects()
        self.cursors = MemoryCursors()
        self.data_stamp = MemoryDataStamp()

    def copy_disk(self) -> tuple[MemoryJournal, FakeObjects]:
        """Copies the disk of a stopped node, as a disk snapshot or clone would."""
        return self.journal.copy(), copy.deepcopy(self.store)

    async def replica(self, name: RepositoryName = NAME) -> ReplicaHost:
        return await replicas(self.runtime).get(name.key)


class InProcessCluster:
    """A cluster of three or more nodes, with helper methods for tests."""

    def __init__(
        self, nodes: tuple[NodeId, ...] = (A, B, C), *, disks: Path | None = None, **settings: Any
    ) -> None:
        self.nodes = nodes
        self.disks = disks
        self.network = Network()
        self.fallback: Network | None = None
        """The HTTP fallback network. Setting it affects only nodes that are started later."""
        self.receiver = FakeReceiver()
        self.other_host = FakeHost()
        self.epochs = 0
        self.grace_s = 0.0
        keys = {node: Ed25519PrivateKey.generate() for node in nodes}
        public = {node: (public_text(key),) for node, key in keys.items()}
        self.signers = {node: Keyring(node, key, public) for node, key in keys.items()}
        self.members = tuple(
            Member(id=node, url=f"http://127.0.0.1:{port}", public_keys=public[node])
            for port, node in enumerate(nodes, 3001)
        )
        # A voter's thread may stall, and a test of a refusal should not wait out an outage.
        on_real_time = {"prepare_timeout_s": 10.0, "outage_wait_s": 0}
        self._settings = {**on_real_time, **settings} if disks else settings
        self.own_settings: dict[NodeId, dict[str, Any]] = {}
        """The settings in which a node differs from the others, from its next start on."""
        self.added: dict[NodeId, Member] = {}
        self._search_workers: Workers | None = None
        self.boxes = {node: Box(self, node) for node in nodes}

    def config(self, node: NodeId) -> Config:
        nowhere = Path("/nowhere")
        settings = {"access": "open", **self._settings, **self.own_settings.get(node, {})}
        members = self.members
        if node in self.added:
            members = (*members, *self.added.values())
            settings["existing_cluster"] = True
        build = Config if any(map(_is_setting, os.environ)) else config_of
        return build(
            node_id=node, members=members, data_dir=nowhere, private_key=nowhere, **settings
        )

    def search_index(self, box: Box) -> IndexProcesses | None:
        """Nodes have an index only with ``disks`` and an explicit ``search_index=True``."""
        if not (self.disks and self._settings.get("search_index")):
            return None
        environment = box.store.git_environment
        self._search_workers = self._search_workers or Workers(environment, nice=0)
        return IndexProcesses(self.disks / box.node, environment, self._search_workers)

    def __getitem__(self, node: NodeId) -> Box:
        return self.boxes[node]

    async def __aenter__(self) -> InProcessCluster:
        if self.disks:
            ignore_stalls()
        for box in self.boxes.values():
            await box.start()
        if self.disks:
            await until(lambda: all(map(self._is_ready, self.boxes.values())), every_s=0.01)
        else:
            await asyncio.sleep(1.0)
            await until(self._is_founded, every_s=0.05)
        self.network.sent.clear()
        self.network.log.clear()
        return self

    def _is_founded(self) -> bool:
        """Whether every member has the lists. A test may keep a founder from becoming a member."""
        members = [box for box in self.boxes.values() if not box.runtime.membership.refusal]
        return bool(members) and all(map(self._has_lists, members))

    def _has_lists(self, box: Box) -> bool:
        return box.runtime.cluster.catalog.complete and box.runtime.nodes.from_list

    def _is_ready(self, box: Box) -> bool:
        """A quorum is not enough, because some operations need every member."""
        hears_all = box.runtime.cluster.peers.silent.isdisjoint(self.boxes)
        return box.service.status.state().write_ready and hears_all and self._has_lists(box)

    async def __aexit__(self, *_: object) -> None:
        for box in self.boxes.values():
            if box.up:
                await box.runtime.stop()
        if self._search_workers:
            await self._search_workers.close()

    # ------------------------------------------------------------ what operators do

    async def new_machine(self, **placement: Any) -> tuple[NodeId, NodeRecord]:
        """Starts a new node without adding it to the cluster's node list."""
        count = len(self.boxes) + 1
        key = Ed25519PrivateKey.generate()
        node = NodeId(f"node-{count}")
        record = NodeRecord(f"http://127.0.0.1:{3000 + count}", (public_text(key),), **placement)
        self.added[node] = Member(id=node, url=record.url, public_keys=record.public_keys)
        public = {each.id: each.public_keys for each in self.config(node).members}
        self.signers[node] = Keyring(node, key, public)
        self.boxes[node] = Box(self, node)
        self.nodes = (*self.nodes, node)
        await self[node].start()
        return node, record

    async def add_node(self, through: NodeId = A, **placement: Any) -> NodeId:
        """Adds a node, and returns when it is active. ``placement`` sets its zone and weight."""
        node, record = await self.new_machine(**placement)
        await self[through].service.nodes.add("operator", node, record)

        def is_active() -> bool:
            return all(self[each].runtime.nodes.state(node) == "active" for each in (through, node))

        await until(is_active, timeout_s=60, every_s=0.05)
        return node

    async def drain(self, node: NodeId, through: NodeId = A) -> None:
        await self[through].service.nodes.update("operator", node, NodeUpdate(draining=True))

    async def rebalanced(self, through: NodeId = A, timeout_s: float = 300.0) -> None:
        async with asyncio.timeout(timeout_s):
            while not (await self[through].service.nodes.survey()).settled:  # noqa: ASYNC110
                await asyncio.sleep(1.0)

    # ------------------------------------------------------------ what clients do

    async def create(
        self, node: NodeId = A, name: RepositoryName = NAME, key: str | None = None
    ) -> Outcome:
        return await self[node].service.names.create(
            name, by=Credential(), head=None, key=key, reuse_name=True
        )

    async def delete(
        self, node: NodeId = A, name: RepositoryName = NAME, key: str | None = None
    ) -> Outcome:
        """Erases the repository, without the trash."""
        names = self[node].service.names
        return await names.delete(name, by=Credential(), key=key, permanent=True)

    async def push(
        self,
        node: NodeId,
        new: int,
        old: int = 0,
        *,
        ref: RefName = MAIN,
        content: bytes = b"",
        name: RepositoryName = NAME,
        progress: Callable[[str], None] = lambda line: None,
    ) -> Outcome:
        """Moves ``ref`` from object number ``old`` to ``new``.
        The number 0 means that the ref does not exist."""
        commands = [Command(ref, oid(old), oid(new))]
        return await push_to(self[node].service, name, commands, content, progress=progress)

    async def read(
        self,
        node: NodeId,
        name: RepositoryName = NAME,
        consistency: Consistency = Consistency.LINEARIZABLE,
        at_least: int = 0,
    ) -> Register:
        return await self[node].service.reads.read(name, consistency, at_least)

    async def main(
        self, node: NodeId, consistency: Consistency = Consistency.LINEARIZABLE, at_least: int = 0
    ) -> int:
        """Returns the number of the test object that ``MAIN`` points to, or 0 if the ref does not
        exist."""
        register = await self.read(node, NAME, consistency, at_least)
        return number(register.refs[MAIN].oid) if MAIN in register.refs else 0

    async def positions(self, name: RepositoryName = NAME) -> set[str]:
        """Returns the distinct states of the running nodes.
        A state consists of the history position and the refs on disk."""
        found = set()
        for box in self.boxes.values():
            if box.up:
                replica = await box.replica(name)
                disk = box.store.repositories.get(str(name))
                refs = sorted(disk.refs.items()) if disk else None
                found.add(f"{replica.register.position} applied {replica.applied} {refs}")
        return found

    async def settle(self, seconds: float = 10.0) -> None:
        await asyncio.sleep(seconds)


@contextlib.asynccontextmanager
async def one_repository(
    nodes: tuple[NodeId, ...] = (A, B, C), **settings: Any
) -> AsyncIterator[InProcessCluster]:
    """Runs an ``InProcessCluster`` in which ``NAME`` has been created through ``A``."""
    async with InProcessCluster(nodes, **settings) as cluster:
        await cluster.create()
        yield cluster


@contextlib.asynccontextmanager
async def cluster_with_repository(
    *, settle_s: float = 0.0, **settings: Any
) -> AsyncIterator[InProcessCluster]:
    """Three nodes, ``settle_s`` seconds after ``A`` has created the repository ``NAME``."""
    async with InProcessCluster(**settings) as cluster:
        await cluster.create()
        if settle_s:
            await cluster.settle(settle_s)
        yield cluster


def oid(value: int) -> Oid:
    return Oid(f"{value:040x}") if value else ZERO_OID


def number(value: Oid) -> int:
    return int(value, 16)


async def push_to(service, name, commands, pack=b"", *, by=None, **fields) -> Outcome:
    """Pushes as a client, which is anonymous by default.
    ``pack`` is bytes or a stream, and ``fields`` go into the request."""
    chunks = stream(pack) if isinstance(pack, bytes) else pack
    request = PushRequest(name, commands, chunks, **fields)
    return await service.pushes.push(request, by or Credential())


async def stream(content: bytes) -> AsyncIterator[bytes]:
    """Yields the content as a stream, like a request body."""
    for at in range(0, len(content), 64 * 1024):
        yield content[at : at + 64 * 1024]


async def chunks_of(stream: AsyncIterator[bytes]) -> bytes:
    return b"".join([chunk async for chunk in stream])
