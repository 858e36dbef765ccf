"""Gives the links of a test cluster a bandwidth, and counts the bytes that they carry (C16).

A node's bandwidth is divided evenly among its peers. On each link, messages and downloads queue
behind each other. A message has the size of its real JSON encoding. Keepalives, queries and
catch-up use no bandwidth.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from node.protocol.effects import StageObjects
from node.protocol.messages import Claim, Delegate, InlinePack, Prepare, Promise
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Ballot, Digest, NodeId
from node.protocol.model.reasons import as_text
from node.protocol.repack import size_of
from node.protocol.transit import NEGLIGIBLE_BYTES, carried
from tests.simulation.scenarios.envelope import Message

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node
    from tests.simulation.scenarios.simulator import Simulator

_encode = msgspec.json.Encoder(enc_hook=as_text).encode


class Links:
    """All links of one cluster, whose nodes each send at most ``bits_per_s``."""

    def __init__(self, sim: Simulator, bits_per_s: float) -> None:
        self.sent_bytes = 0
        self.repeated_bytes = 0
        """The bytes of large messages that their link had already carried at the same ballot."""
        self.waits = 0
        """How many transfers found their link busy."""
        self._sim = sim
        self._bytes_per_s = bits_per_s / 8 / (len(sim.nodes) - 1)
        self._free_at: dict[tuple[NodeId, NodeId], float] = {}
        self._copies: Counter[tuple[NodeId, NodeId, type, Ballot]] = Counter()
        self._arrives_at: dict[tuple[NodeId, Digest], float] = {}

    @property
    def busy(self) -> bool:
        return any(at > self._sim.now for at in self._free_at.values())

    def send(self, sender: NodeId, to: NodeId, message: Message) -> tuple[Message, float]:
        """Adds the packs that a real node would add.
        Returns the message, and how long its last byte needs to leave."""
        repeat = False
        if isinstance(message, Claim | Prepare | Promise):
            key = (sender, to, type(message), message.ballot)
            repeat = self._copies[key] > 0
            self._copies[key] += 1
        message = _with_packs(message, repeat=repeat)
        size = len(_encode(message))
        if repeat and size >= NEGLIGIBLE_BYTES:
            self.repeated_bytes += size
        return message, self._occupy(sender, to, size)

    def download_s(self, node: Node, effect: StageObjects) -> float:
        """Downloads the packs that the message lacked, once, and returns the time that remains."""
        now = self._sim.now
        holder = next((name for name in effect.holders if name != node.name), None)
        for inline in effect.packs:
            self._arrives_at.setdefault((node.name, inline.sha256), now)
        done_at = now
        for pack in effect.change.packs:
            key = (node.name, pack.sha256)
            if holder and key not in self._arrives_at and not node.disk.holds((pack,)):
                self._arrives_at[key] = now + self._occupy(holder, node.name, size_of(pack))
            done_at = max(done_at, self._arrives_at.get(key, now))
        return done_at - now

    def _occupy(self, sender: NodeId, to: NodeId, size: int) -> float:
        now = self._sim.now
        begins_at = max(now, self._free_at.get((sender, to), now))
        self._free_at[sender, to] = begins_at + size / self._bytes_per_s
        self.waits += begins_at > now
        self.sent_bytes += size
        return self._free_at[sender, to] - now


def _with_packs(message: Message, *, repeat: bool) -> Message:
    match message:
        case Prepare(change=change):
            return replace(message, packs=carried(_contents(change.packs), repeat=repeat))
        case Promise(accepted=accepted) if accepted and accepted.change:
            return replace(message, packs=carried(_contents(accepted.change.packs), repeat=repeat))
        case Delegate(request=request):
            return structs.replace(message, packs=carried(_contents(request.packs)))
    return message


def _contents(packs: Iterable[PackRef]) -> list[InlinePack]:
    return [
        InlinePack(pack.sha256, bytes(pack.size_bytes), bytes(pack.index_size_bytes))
        for pack in packs
    ]


def bytes_of(*parts: object) -> int:
    """The encoded size of some ref updates, plus the size of some packs."""
    return sum(size_of(part) if isinstance(part, PackRef) else len(_encode(part)) for part in parts)
