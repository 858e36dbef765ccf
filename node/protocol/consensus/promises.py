"""The promises that a claim has collected, and what the coordinator derives from them (C3).

The promises count only once a majority of the voters has promised. The coordinator checks that;
this module decides nothing.
"""

from node.protocol.consensus.acceptor import Accepted
from node.protocol.messages import InlinePack, Promise
from node.protocol.model.change import Change
from node.protocol.model.ids import Digest, NodeId, Position
from node.protocol.recovery.epochs import outdated
from node.protocol.recovery.incarnations import Incarnations, older


class Promises:
    """The promises at one ballot, by node."""

    def __init__(self) -> None:
        self._of: dict[NodeId, Promise] = {}

    def add(self, node: NodeId, promise: Promise) -> None:
        """Add a promise. If any promise reports a newer epoch of some node, drop that node's
        outdated promise (R4)."""
        self._of[node] = promise
        if not promise.seen:
            return
        own_epochs = {}
        seen_epochs = []
        for sender, held in self._of.items():
            for about, epoch in held.seen or ():
                seen_epochs.append((about, epoch))
                if about == sender:
                    own_epochs[sender] = epoch
        for sender in outdated(own_epochs, seen_epochs):
            del self._of[sender]

    def drop_older(self, table: Incarnations) -> None:
        """Drop the promises from incarnations older than those in ``table`` (R4)."""
        answered = ((node, promise.incarnation) for node, promise in self._of.items())
        for node in older(answered, table):
            del self._of[node]

    def __len__(self) -> int:
        return len(self._of)

    def __contains__(self, node: object) -> bool:
        return node in self._of

    def __repr__(self) -> str:
        return f"<Promises of {', '.join(self._of) or 'nobody'}>"

    def highest(self) -> Position:
        """The highest committed position in the promises. There must be at least one promise."""
        return max(
            (promise.committed for promise in self._of.values()),
            key=lambda position: position.version,
        )

    def clash(self, here: Position) -> Position | None:
        """Return a reported committed position with the same version as ``here`` but a different
        digest, or ``None``."""
        for promise in self._of.values():
            if promise.committed.version == here.version and promise.committed != here:
                return promise.committed
        return None

    def at_least(self, version: int) -> tuple[NodeId, ...]:
        """Nodes whose committed version is at least ``version``."""
        return tuple(
            node for node, promise in self._of.items() if promise.committed.version >= version
        )

    def top(self, base: Position) -> Accepted | None:
        """Return the highest-ballot record accepted on ``base`` (P5).
        The coordinator must finish that proposal first (C3)."""
        records = (promise.accepted for promise in self._of.values())
        accepted = (record for record in records if record is not None and record.base == base)
        return max(accepted, key=lambda record: record.ballot, default=None)

    def changes_on(self, base: Position) -> tuple[Change, ...]:
        """Every change that was accepted on ``base``, at any ballot."""
        changes = []
        for promise in self._of.values():
            accepted = promise.accepted
            if accepted is not None and accepted.change is not None and accepted.base == base:
                changes.append(accepted.change)
        return tuple(dict.fromkeys(changes))

    def objects_of(self, digest: Digest) -> tuple[tuple[NodeId, ...], tuple[InlinePack, ...]]:
        """Find the accepted change that leads to ``digest``.
        Return the nodes that staged the change, and its small packs."""
        carriers = [
            (node, promise) for node, promise in self._of.items() if _carries(promise, digest)
        ]
        holders = tuple(node for node, promise in carriers if promise.staged)
        packs = {pack.sha256: pack for _, promise in carriers for pack in promise.packs}
        return holders, tuple(packs.values())


def _carries(promise: Promise, digest: Digest) -> bool:
    change = promise.accepted.change if promise.accepted is not None else None
    return change is not None and change.position.digest == digest
