"""What the parts of a node share: the ports, the other nodes, and where to report."""

import asyncio
from dataclasses import dataclass, field

from node.common.fault_points import Faults
from node.config import Config
from node.peers.fencing import Fence
from node.peers.majority import Majority
from node.peers.peers import Peers
from node.ports.journal import Journal
from node.ports.objects import ObjectStore
from node.ports.system import Clock, Entropy, Signer
from node.replica.alarms import Alarms
from node.replica.damage_signs import DamageSigns
from node.replica.dirty_set import DirtySet
from node.replica.file_copies import FileCopies
from node.replica.report import Report
from node.replica.transactions import Transactions


@dataclass(frozen=True, slots=True)
class Context:
    """Shared by all parts of one node."""

    config: Config
    clock: Clock
    entropy: Entropy
    signer: Signer
    journal: Journal
    store: ObjectStore
    peers: Peers
    majority: Majority
    fence: Fence
    transactions: Transactions
    alarms: Alarms
    faults: Faults
    damage_signs: DamageSigns
    report: Report
    moves: DirtySet
    files: FileCopies
    skipped: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a snapshot has skipped history, for ``maintenance/backfill.py``."""
