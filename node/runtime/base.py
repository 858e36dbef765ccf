"""Builds the components that all others use."""

import asyncio

from node.cluster.peers.catalog import Catalog
from node.cluster.peers.fencing import Fence
from node.cluster.peers.identity import ClusterIdentity
from node.cluster.peers.locator import Locator
from node.cluster.peers.majority import Majority
from node.cluster.peers.nodes import Nodes
from node.cluster.peers.outpost_view import OutpostView
from node.cluster.peers.peers import Peers
from node.cluster.peers.retry_budget import RetryBudget
from node.cluster.peers.router import Router
from node.cluster.replica.alarms import Alarms
from node.cluster.replica.damage_signs import DamageSigns
from node.cluster.replica.feed_subscribers import FeedSubscribers
from node.cluster.replica.inspections import Inspections
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.transactions.recorder import Transactions
from node.cluster.replica.transactions.report import Report
from node.cluster.replica.transfer.availability import FileAvailability
from node.cluster.replica.transfer.bucket_copies import BucketCopies
from node.cluster.replica.transfer.file_copies import FileCopies
from node.cluster.replica.transfer.moves import Transfers
from node.common.fault_points import Faults
from node.common.jobs import Supervisor
from node.common.tasks import Tasks
from node.config import Config
from node.records.catalog.restoration import has_taken_over
from node.runtime.adapters import Adapters
from node.runtime.telemetry.traces import Traces
from node.service.health.disk import Disk


class Base:
    """The adapters, the four groups of ``replica/parts.py``, the disk, and the tasks' owner."""

    def __init__(self, config: Config, adapters: Adapters) -> None:
        journal = adapters.journal
        store = adapters.store
        self.adapters = adapters
        self.tasks = Tasks()
        self.supervisor = Supervisor()
        cluster = _cluster_view(config, adapters, self.supervisor)
        clock = cluster.peers.clock
        faults = Faults(config.fault_points)
        env = Environment(config, clock, adapters.entropy, adapters.signer, faults)
        changes = FeedSubscribers(journal.feed)
        storage = Storage(
            journal, store, Fence(), DamageSigns(), changes, Inspections(), asyncio.Event()
        )
        self.disk = Disk(config, journal, store)

        self.traces = Traces(env, journal)
        report = Report(debug=config.log_level == "debug")
        add_trace = self.traces.add if config.otlp_url else None
        transactions = Transactions(journal, clock, report, add_trace)
        transfers = Transfers(config.move_bytes_per_s, clock, transactions)
        files = FileCopies(config, cluster.peers, store.files, transfers)
        in_bucket = BucketCopies(adapters.bucket, files)
        self.availability = FileAvailability(env, storage, cluster.peers, files, in_bucket)
        activity = NodeActivity(transactions, transfers, files, report, Alarms())
        self.parts = (env, storage, cluster, activity)


def _cluster_view(config: Config, adapters: Adapters, supervisor: Supervisor) -> ClusterView:
    clock = adapters.clock
    journal = adapters.journal
    nodes = adapters.nodes or Nodes(config)
    budget = adapters.budget or RetryBudget(clock)
    identity = adapters.identity or ClusterIdentity(journal.epochs)
    router = Router(clock, sorted(nodes.others), adapters.transport, adapters.fallback)
    peers = Peers(
        config=config,
        nodes=nodes,
        local_clock=clock,
        direct=adapters.direct,
        router=router,
        journal=journal,
        epochs=adapters.epochs,
        budget=budget,
        supervisor=supervisor,
        identity=identity,
    )
    majority = Majority(config.me, peers, peers.clock)
    catalog = Catalog(nodes)
    if config.original_urls:
        config.follow_takeover(lambda: catalog.loaded and has_taken_over(catalog.lists))
    locator = Locator(config, peers, nodes, catalog)
    outposts = OutpostView(config, peers, catalog)
    return ClusterView(nodes, peers, majority, catalog, locator, outposts)
