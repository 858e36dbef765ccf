"""The environment of a test cluster: delays, losses and crashes.
Scripts use constants, and the simulation uses a seed."""

from enum import Enum
from hashlib import sha256
from typing import TYPE_CHECKING

from node.protocol.effects import Effect
from node.protocol.events import Written
from node.protocol.model.ids import NodeId
from node.protocol.recovery.snapshot import FAR
from tests.simulation.scenarios.disk import Pending
from tests.simulation.scenarios.envelope import Envelope

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node
    from tests.simulation.scenarios.simulator import Simulator


class Fault(Enum):
    """The ways in which a disk write can fail."""

    NONE = "none"
    REFUSED = "refused"
    """The disk is temporarily full, and nothing was written."""
    FAILED = "failed"
    """The fsync failed. This write may have reached the disk, but no later write will."""


class Lie(Enum):
    """The ways in which a peer's snapshot can be falsified."""

    REF = "a ref is missing"
    PACK = "a pack is missing"
    UNDECIDED = "its change is only accepted"
    BORROWED = "the same, with the certificate of the change before"


class Occasion(Enum):
    """Notable events involving packs, snapshots, handovers, delegations and claims.
    ``Simulator.occasions`` counts them."""

    JOINED = "packs joined"
    SWEPT = "objects swept"
    UPLOADED = "large file uploaded"
    DROPPED = "large file dropped"
    LOCKED = "lock changed"
    REVIVED = "push to an object that no ref reaches"
    PACKS_GONE = "history names packs that are gone"
    SKIPPED = "snapshot skips versions"
    DOUBT_SKIPPED = "snapshot skips a push in doubt"
    REJOINED = "snapshot taken to rejoin"
    REPLACED = "packs replaced under a snapshot"
    CRASHED = "crash while a snapshot is taken"
    FALSE_SNAPSHOT = "false snapshot refused"
    HISTORY_MISSING = "peer asked for skipped history"
    FILLED = "skipped version filled in"
    FALSE_HISTORY = "false skipped history refused"
    BOUNDED = "bounded read served without a question"
    HANDED_OVER = "handover committed"
    HANDOVER_FOUND = "handover finished by another node"
    HANDOVER_SKIPPED = "snapshot brings other voters"
    NOT_READY = "new voter not ready in time"
    MOVED = "request answered with moved"
    READ_AGAIN = "read asks the new voters"
    LEFT = "replaced voter drops its copy"
    RETURNED = "node votes again after it has left"
    RESTORED = "repository restored after a handover"
    RESTORE_WAITS = "restore waits for a handover in doubt"
    LABELED = "label committed"
    DELEGATED_COMMITTED = "push delegated and committed"
    DELEGATED_BACK = "push delegated and returned"
    RECALLED_FOUND = "push recalled and found in history"
    RECALLED_RETRIED = "push recalled and retried"
    LOOKED_UP = "rounds ended for a lookup of a delegated push"
    CLAIMED_EARLY = "round claimed for an announced push"
    UNCLAIMED = "round 0 taken for a creation"


class Conditions:
    """The environment of a cluster. This base class injects no faults. All times are in seconds."""

    network_s = 0.010
    journal_s = 0.001
    direct_s = 0.005
    fragile = True
    """If false, the simulator never calls ``crashes()``."""
    far = FAR
    """A node that is more than this many versions behind catches up from a snapshot (K9)."""

    def gathers(self, node: NodeId) -> float | None:
        """How long the outbox collects messages for one envelope.
        If this returns ``None``, each message is sent separately."""
        return None

    def transmit(self, sim: Simulator, sender: Node, to: NodeId, envelope: Envelope) -> None:
        """Sends an envelope."""
        delays = self.deliveries(sim, sender.name, to, envelope)
        if not delays and sim.on_log is not None:
            sim.log(sender.name, f"lost on the way to {to}: {envelope}")
        for delay_s in delays:
            sim.after(delay_s, sender.deliver, to, envelope)

    def deliveries(
        self, sim: Simulator, sender: NodeId, to: NodeId, envelope: Envelope
    ) -> list[float]:
        """Returns one delay for each delivered copy of the envelope.
        An empty result means that the envelope is lost."""
        return [self.network_s] if self.reaches(sim, sender, to) else []

    def absent(self, sim: Simulator, sender: Node, to: NodeId, envelope: Envelope) -> None:
        """Handles an envelope for a node that is down.
        The envelope is lost, unless a subclass keeps it."""

    def reaches(self, sim: Simulator, one: NodeId, other: NodeId) -> bool:
        """Whether direct HTTP between two nodes works now."""
        return True

    def journal_delays(self, node: NodeId) -> tuple[float, float]:
        """Returns two delays for a write: the time to reach the log, and then the time to fsync it
        and report the result."""
        return self.journal_s, 0.0

    def linger(self) -> float:
        """How long a queued commit waits for another write, so that the two can be batched (J1)."""
        return 0.02

    def disk_fault(self, node: NodeId) -> Fault:
        return Fault.NONE

    def direct_delay(self) -> float:
        """The duration of one request over direct HTTP."""
        return self.direct_s

    def keepalive_delay(self) -> float:
        return self.network_s

    def answer_delay(self) -> float:
        """How long the answer to a direct HTTP query takes to arrive."""
        return 0.0

    def download_delay(self, node: NodeId) -> float:
        """The delay between receiving a snapshot's pages and requesting its packs (K9)."""
        return self.direct_s

    def backfill_delay(self) -> float:
        """The delay before each page of skipped history (K10)."""
        return 0.1

    def lie(self) -> Lie | None:
        """Chooses how to falsify the next snapshot or backfilled history page.
        ``None`` means that the peer is honest."""
        return None

    def apply_delay(self) -> float:
        """The delay between a durable commit and the update of the refs on disk (V6)."""
        return 0.0

    def may_stage(self, node: NodeId) -> bool:
        """Whether ``node`` can download objects now.
        If not, the node retries, and votes no if the retries keep failing."""
        return True

    def crashes(self, sim: Simulator, node: NodeId, before: Effect | Written | Pending) -> bool:
        """May crash ``node``, and returns True if it did. The simulator calls this before the node
        performs an effect, fsyncs a write, or learns the result of a write."""
        return False

    def spread(self, node: NodeId) -> float:
        return (int(sha256(node.encode()).hexdigest()[:4], 16) % 97) / 97
