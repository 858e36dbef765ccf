"""The envelope in which test nodes send messages.
It is lost, delayed or duplicated as a whole (M2)."""

from collections.abc import Callable
from dataclasses import dataclass

from node.protocol.events import Returned
from node.protocol.messages import Delegate, TransportReply, TransportRequest
from node.protocol.recovery.epochs import JournalEpoch
from node.protocol.recovery.incarnations import Incarnations
from tests.simulation.scenarios.descriptions import describe

Message = TransportRequest | TransportReply | Delegate | Returned


@dataclass(frozen=True, slots=True, eq=False)
class Envelope:
    """An ordered batch of messages from one node to another."""

    messages: tuple[Message, ...]
    epoch: JournalEpoch | None
    """The sender's journal epoch when the envelope was sealed (M5).
    It is ``None`` in clusters where no disk is lost."""
    known: Incarnations
    """The new incarnation numbers that the sender has granted to rejoining nodes."""

    def __str__(self) -> str:
        return ", ".join(map(describe, self.messages))


Seal = Callable[[tuple[Message, ...]], Envelope]
