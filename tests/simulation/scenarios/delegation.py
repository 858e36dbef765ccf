"""A test node's side of hand-offs (C9–C12). It stands in for ``replica/delegation.py`` and ``service/cluster/delegated.py``.

The runtime sends both messages over direct HTTP. Here they travel in envelopes, so they are lost, delayed, duplicated and
replayed like all others. ``Returned`` stands for the reply, because it also names the request that the reply belongs to.
"""

from typing import TYPE_CHECKING

from node.protocol.consensus.hand_offs import Handed
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.effects import Answer, HandOff, RoundsEnded
from node.protocol.events import EndRounds, Event, Returned
from node.protocol.messages import Delegate
from node.protocol.model.ids import NodeId, TxnId
from tests.simulation.scenarios.conditions import Occasion
from tests.simulation.scenarios.values import delegate, handed_in, try_of

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node


class Delegation:
    """Sends one process's hand-offs, and receives those of its peers."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self._waiting: dict[TxnId, tuple[NodeId, TxnId]] = {}
        """The sender and attempt ID of each unanswered request handed off to this node."""
        self._lookups: list[tuple[int, tuple[TxnId, ...]]] = []
        """For each open lookup, a snapshot taken on its arrival: this node's last round, and all attempts handed off so far."""

    @property
    def handed(self) -> list[Handed]:
        return self._node.coordinator._hand_offs._handed

    def send(self, effect: HandOff) -> None:
        node = self._node
        node.sim.invariants.handed.append(effect.txn)
        node._transmit(effect.owner, delegate(effect, node.register.position))
        if not node.reaches(node.sim.nodes[effect.owner]):  # the connection fails, but the message may still arrive
            node.after(node.sim.conditions.direct_delay(), node.feed, Returned(effect.txn, None))

    def receive(self, sender: NodeId, message: Delegate) -> None:
        """Submits the request, unless this node is behind the sender or an earlier attempt is still pending."""
        node, request = self._node, message.request
        if node.register.position.version < message.committed.version or request.txn in self._waiting:
            node._transmit(sender, Returned(try_of(message), None))
            return
        self._waiting[request.txn] = (sender, try_of(message))
        node.disk.keep(request.txn, request.packs)
        prepare_s = node.sim.timing.prepare_s
        node.feed(handed_in(message, node.clock() + prepare_s, node.clock() + 2 * prepare_s))

    def returns(self, answer: Answer) -> bool:
        """Returns the answer to the node that handed off the request. The result is false if the request has a local client."""
        if answer.submitted not in self._waiting:
            return False
        sender, txn = self._waiting.pop(answer.submitted)
        self._node._transmit(sender, Returned(txn, answer.outcome))
        return True

    def look_up(self) -> None:
        """Asks for the outcome of every attempt handed off so far by any node (C12)."""
        node = self._node
        if node.coordinator._ending is None:  # the coordinator has dropped the earlier lookups, because it stopped voting
            self._lookups = []
        self._lookups.append((node.coordinator.last_round, tuple(node.sim.invariants.handed)))
        node.feed(EndRounds())

    def rounds_ended(self, effect: RoundsEnded) -> None:
        """Answers the first lookup, which triggered the claim, and any other lookups that arrived before that claim."""
        sim, (first, *others) = self._node.sim, self._lookups
        for _, tries in (first, *(each for each in others if each[0] < effect.in_round)):
            sim.occasions[Occasion.LOOKED_UP] += bool(tries)
            sim.invariants.closed(tries, effect.version)
        self._lookups = []

    def count(self, before: list[Handed], event: Event) -> None:
        """Counts the hand-offs ended by this event, grouped by how they ended."""
        occasions = self._node.sim.occasions
        for each in before:
            if any(each is other for other in self.handed):
                continue
            if isinstance(event, Returned) and event.txn == each.pending.txn and event.outcome and event.outcome.settled:
                occasions[Occasion.HANDED_COMMITTED] += event.outcome.kind is OutcomeKind.COMMITTED
                occasions[Occasion.HANDED_BACK] += event.outcome.kind is OutcomeKind.ABORTED
            elif each.recalled:
                occasions[Occasion.RECALLED_FOUND] += each.committed is not None
                occasions[Occasion.RECALLED_RETRIED] += not each.pending.submitted.may_hand_off
