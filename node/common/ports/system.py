"""The system services that a node depends on: time, randomness and signatures."""

from typing import NamedTuple, Protocol

from node.protocol.model.ids import NodeId, TxnId
from node.protocol.reads.staleness import Instant


class Clock(Protocol):
    """Monotonic time for deadlines, and wall time.
    Components get a ``ClusterClock``, which corrects the wall time."""

    def now(self) -> float:
        """Monotonic seconds."""
        ...

    def wall_ms(self) -> int:
        """Milliseconds since 1970, for stamps. It never decides that something has expired."""
        ...

    def instant(self) -> Instant:
        """Returns a timestamp for measuring ages that must stay correct across a suspend of the
        machine (B2)."""
        ...


class Stamp(NamedTuple):
    """A version, and the time at which a majority confirmed it."""

    version: int
    wall_s: float


class StampFile(Protocol):
    """Stores one stamp across restarts, on a best-effort basis. The methods never raise."""

    async def load(self) -> Stamp | None: ...

    async def save(self, stamp: Stamp) -> None: ...


class Entropy(Protocol):
    """A source of randomness that tests and the simulator can replace."""

    def uniform(self, upper: float) -> float:
        """A number in [0, upper)."""
        ...

    def txn_id(self) -> TxnId:
        """A transaction id never used before."""
        ...

    def has_txn_form(self, text: str) -> bool:
        """Whether ``text`` has the form of such an id, or of one of its attempts."""
        ...


class Signer(Protocol):
    """This node's Ed25519 key, and the keyring with the public keys of all nodes."""

    node: NodeId

    def sign(self, message: bytes) -> bytes: ...

    def verify(self, node: NodeId, message: bytes, signature: bytes) -> bool:
        """Whether this signature was made with a current key of ``node``.
        Returns false for an unknown node."""
        ...

    def verify_history(self, node: NodeId, message: bytes, signature: bytes) -> bool:
        """Like ``verify``, but also accepts retired keys, which may have signed older
        certificates."""
        ...
