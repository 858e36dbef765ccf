"""The basic parts of a node, in four groups. ``runtime.py`` builds them first.

A class or function takes a whole group if it needs several of its parts. Otherwise it takes just
the part that it needs.
"""

import asyncio
from dataclasses import dataclass, field

from node.cluster.peers.catalog import Catalog
from node.cluster.peers.clocks import ClusterClock
from node.cluster.peers.fencing import Fence
from node.cluster.peers.locator import Locator
from node.cluster.peers.majority import Majority
from node.cluster.peers.nodes import Nodes
from node.cluster.peers.outpost_view import OutpostView
from node.cluster.peers.peers import Peers
from node.cluster.replica.alarms import Alarms
from node.cluster.replica.damage_signs import DamageSigns
from node.cluster.replica.feed_subscribers import FeedSubscribers
from node.cluster.replica.inspections import Inspections
from node.cluster.replica.transactions.recorder import Transactions
from node.cluster.replica.transactions.report import Report
from node.cluster.replica.transfer.file_copies import FileCopies
from node.cluster.replica.transfer.moves import Transfers
from node.common.fault_points import Faults
from node.common.ports.journal import Journal
from node.common.ports.objects import ObjectStore
from node.common.ports.system import Entropy, Signer
from node.config import Config
from node.protocol.model.ids import RepoId


@dataclass(frozen=True, slots=True)
class Environment:
    """The process's inputs: settings, time, randomness, keys, and injected faults."""

    config: Config
    clock: ClusterClock
    entropy: Entropy
    signer: Signer
    faults: Faults


@dataclass(frozen=True, slots=True)
class Storage:
    """This node's journal and object store, and the state needed to serve and maintain them."""

    journal: Journal
    store: ObjectStore
    fence: Fence
    damage_signs: DamageSigns
    changes: FeedSubscribers
    inspections: Inspections
    skipped: asyncio.Event
    """Set when a snapshot has skipped history, to wake ``cluster/repair/backfill.py``."""
    deferred_syncs: set[RepoId] = field(default_factory=set)
    """The repositories that are deferring a sync (``syncer.py``)."""


@dataclass(frozen=True, slots=True)
class ClusterView:
    """This node's view of the cluster: its nodes, how to reach them, and where repositories are."""

    nodes: Nodes
    peers: Peers
    majority: Majority
    catalog: Catalog
    locator: Locator
    outposts: OutpostView


@dataclass(frozen=True, slots=True)
class NodeActivity:
    """This node's running transactions and transfers, with their metrics and alarms."""

    transactions: Transactions
    transfers: Transfers
    files: FileCopies
    report: Report
    alarms: Alarms
