"""A simulated node. It starts from a real folder on disk, but keeps its journal and objects in
memory.

When the node stops, its in-memory state is saved, and a number that identifies the state is written
to ``data/.journal``. Copying, moving or deleting a data directory therefore has the same effect as
on a real node.
"""

import copy
from contextvars import ContextVar
from dataclasses import replace
from types import SimpleNamespace

from api.request_log import RequestLog
from node.cluster.membership.recall import recall
from node.cluster.peers.epochs import SeenEpochs
from node.common.crypto.keys import public_text
from node.common.ports.errors import NodeError
from node.common.ports.hooks import HookEdges
from node.config import Config
from node.protocol.messages import Ping
from node.records.access.packs import packed
from node.runtime import serve
from node.runtime.adapters import Adapters
from node.runtime.runtime import Runtime
from node.service.workers.pulls.commits import commits_for_writes
from node.storage.node_list import DiskFolder, load_nodes
from node.storage.reset import reset_if_requested
from tests.support.fakes.fakes import FakeObjects, FakePeers, FakeTransport, SeededEntropy
from tests.support.fakes.hooks import KEY, FakeReceiver, FakeReceivers
from tests.support.fakes.journal import MemoryJournal
from tests.support.fakes.mirrors import unused_edges
from tests.support.in_process.runtime import Box

serving = ContextVar["Machine"]("serving")
"""The ``Machine`` that is handling the current request."""


class Blobs(FakeObjects):
    """Objects in memory, for repositories whose refs point to blobs."""

    async def pack_between(self, source, target, tips, known):
        yield packed((await self.read_blobs(source, tips)).values())[0]

    async def contains(self, first, second, commit, ancestor):
        return commit == ancestor


class Machine(Box):
    """One process. A node that starts again gets a new ``Machine``."""

    def __init__(self, simulation, local_node):
        super().__init__(SimpleNamespace(network=simulation.network, disks=None), local_node.id)
        self.local_node = local_node
        self.pid = next(simulation.numbers)
        self.config = Config.from_file(local_node.config)
        self.request_log = RequestLog()
        self._simulation = simulation
        self._label = local_node.data / ".journal" / "disk"

    async def start(self):
        config = self.config
        network = self._simulation.network
        reset_if_requested(config.data_dir, config.private_key)
        known = load_nodes(config.data_dir, config.private_key)
        if known and config.me in known.having("removed"):
            raise NodeError(f"{config.me} was removed from its cluster")
        signer = serve._keyring(config)
        self.public_key = public_text(signer.private)
        self._mount()
        folders = DiskFolder.of_data(config.data_dir), DiskFolder.of_key(config.private_key)
        epochs = SeenEpochs(self.journal.epochs)
        nodes, identity = await recall(config, self.journal.epochs, *folders, self.clock.wall_ms())
        direct = FakePeers(network, self.node, epochs)
        signer.set_keys(nodes.public_keys, nodes.retired_keys)
        nodes.subscribe(lambda: signer.set_keys(nodes.public_keys, nodes.retired_keys))
        adapters = Adapters(
            clock=self.clock,
            entropy=SeededEntropy(f"{self.node} {self.pid}"),
            signer=signer,
            nodes=nodes,
            journal=self.journal,
            store=self.store,
            transport=FakeTransport(network, self.node, epochs),
            direct=direct,
            identity=identity,
            show_voucher=direct.show_voucher,
            epochs=epochs,
            hooks=HookEdges(
                lambda: (KEY,),
                FakeReceivers(FakeReceiver(), self.node),
                self.cursors,
                unused_edges(),
            ),
            access_stamp=self.stamp,
            uses=self.uses,
            backups=self.backups,
            index_folder=self.index_folder,
            probe=self._probe,
            commits=lambda *parts: commits_for_writes(self.workers, *parts),
        )
        runtime = self._runtime = Runtime(
            config, adapters, grace_s=serve.GRACE_HEARTBEATS * config.heartbeat_s
        )
        network.down.discard(self.node)
        network.attach(self.node, runtime.serving.on_question, runtime.serving.on_download, epochs)
        network.places[self.node].voucher = runtime.serving.on_voucher
        await runtime.start()

    async def _probe(self, node, record):
        network = self._simulation.network
        network.probed.add(frozenset((self.node, node)))
        try:
            return await FakePeers(network, self.node).request(
                node, Ping(), timeout_s=serve.PROBE_S
            )
        finally:
            network.probed.discard(frozenset((self.node, node)))

    def _mount(self):
        if self._label.exists():
            journal, store, self.stamp.stamp = self._simulation.disks[int(self._label.read_text())]
            self.journal = journal.copy()
            self.store = copy.deepcopy(store)
        else:
            self.journal = MemoryJournal(self.node, journal=f"journal-{self.pid}")
            self.store = Blobs()
            self._label.parent.mkdir(parents=True, exist_ok=True)
        self.journal.epochs.epoch = replace(
            self.journal.epochs.epoch, boot_id=f"process-{self.pid}"
        )

    async def crash(self):
        epoch = self.journal.epochs.epoch
        await super().crash()
        self._simulation.disks[self.pid] = self.journal.copy(), self.store, self.stamp.stamp
        # A message that is still in flight must not show the next start.
        self.journal.epochs.epoch = epoch
        self._label.write_text(str(self.pid))
