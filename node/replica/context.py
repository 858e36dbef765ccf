"""The dependencies that a node's components share: the ports, the peers, and the reporting."""

import asyncio
from dataclasses import dataclass, field

from node.access.records import REGISTER
from node.common.fault_points import Faults
from node.config import Config
from node.peers.catalog import Catalog
from node.peers.fencing import Fence
from node.peers.locator import Locator
from node.peers.majority import Majority
from node.peers.nodes import Nodes
from node.peers.outpost_view import OutpostView
from node.peers.peers import Peers
from node.ports.journal import Journal
from node.ports.objects import ObjectStore
from node.ports.system import Clock, Entropy, Signer
from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.replica.alarms import Alarms
from node.replica.damage_signs import DamageSigns
from node.replica.dirty_set import DirtySet
from node.replica.transactions.recorder import Transactions
from node.replica.transactions.report import Report
from node.replica.transfer.file_copies import FileCopies
from node.replica.transfer.moves import Transfers


@dataclass(frozen=True, slots=True)
class Context:
    """The dependencies shared by all components of one node."""

    config: Config
    clock: Clock
    entropy: Entropy
    signer: Signer
    journal: Journal
    store: ObjectStore
    nodes: Nodes
    peers: Peers
    majority: Majority
    fence: Fence
    transactions: Transactions
    alarms: Alarms
    faults: Faults
    damage_signs: DamageSigns
    report: Report
    transfers: Transfers
    moves: DirtySet
    files: FileCopies
    catalog: Catalog
    locator: Locator
    outposts: OutpostView
    skipped: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when a snapshot has skipped history, for ``maintenance/repair/backfill.py``."""

    def keeps_read_replica(self, repository: RepoId) -> bool:
        """Whether this node should have a copy without a vote."""
        return self.config.me in self.catalog.read_replicas(repository)

    def quorum_rule(self, repository: RepoId) -> str:
        """Return the quorum rule. Access rights need only a majority, so that one dead node cannot block revoking a token."""
        return "majority" if repository == REGISTER.key else self.config.quorum

    def quorum(self, repository: RepoId, voters: VoterSet) -> int:
        return voters.quorum(self.quorum_rule(repository))
