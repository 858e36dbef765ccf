"""What ``serve.py``, or a test, supplies to a node."""

from dataclasses import dataclass

from node.cluster.membership.addresses import Probe
from node.cluster.peers.epochs import SeenEpochs
from node.cluster.peers.founding import ShowVoucher
from node.cluster.peers.identity import ClusterIdentity
from node.cluster.peers.nodes import Nodes
from node.cluster.peers.retry_budget import RetryBudget
from node.common.crypto.host_keys import HostKeys
from node.common.crypto.tls import ServerCertificate
from node.common.ports.hooks import HookEdges
from node.common.ports.journal import Journal
from node.common.ports.large_files import Bucket
from node.common.ports.list_index import IndexFolder
from node.common.ports.objects import ObjectStore
from node.common.ports.sockets import Sockets
from node.common.ports.system import Clock, Entropy, Signer, StampFile
from node.common.ports.transport import Direct, Transport
from node.common.ports.uses import UseFile
from node.service.backups.runner import BackupRunner
from node.service.pulls.service import CommitsAdapter, without_workers
from node.service.search.index import CodeIndex


@dataclass(frozen=True, slots=True, kw_only=True)
class Adapters:
    """What connects a node to its machine and its network, and the state that the node shares with
    those adapters."""

    clock: Clock
    entropy: Entropy
    signer: Signer
    journal: Journal
    store: ObjectStore
    transport: Transport
    direct: Direct
    epochs: SeenEpochs
    """Supplies the sender's identity for every envelope."""
    hooks: HookEdges
    index_folder: IndexFolder
    fallback: Transport | None = None
    budget: RetryBudget | None = None
    """Needed if an adapter retries requests itself, and must share the node's retry budget."""
    certificate: ServerCertificate | None = None
    """The node renews and monitors it."""
    host_keys: HostKeys | None = None
    bucket: Bucket | None = None
    nodes: Nodes | None = None
    probe: Probe | None = None
    access_stamp: StampFile | None = None
    uses: UseFile | None = None
    identity: ClusterIdentity | None = None
    show_voucher: ShowVoucher | None = None
    sockets: Sockets | None = None
    backups: BackupRunner | None = None
    search_index: CodeIndex | None = None
    commits: CommitsAdapter = without_workers
