"""Implements delegations for a test node (C9–C12), in place of ``replica/delegation.py`` and
``service/cluster/delegated.py``.

A real node sends a delegation and its reply over direct HTTP. Here they travel in envelopes, so
they can be lost, delayed, duplicated and replayed like any other message. The ``Returned`` event
serves as the reply, because it identifies the request.
"""

from typing import TYPE_CHECKING

from node.protocol.consensus.delegations import Outstanding
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.effects import Answer, DelegateToOwner, RoundsEnded
from node.protocol.events import EndRounds, Event, Returned
from node.protocol.messages import Delegate
from node.protocol.model.ids import NodeId, TxnId
from tests.simulation.scenarios.conditions import Occasion
from tests.simulation.scenarios.values import delegate, from_peer, try_of

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node


class Delegation:
    """Sends one process's delegations, and receives those of its peers."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._waiting: dict[TxnId, tuple[NodeId, TxnId]] = {}
        """Maps each delegation that this node has yet to answer to its sender and attempt ID."""
        self._lookups: list[tuple[int, tuple[TxnId, ...]]] = []
        """The pending lookups. Each entry records this node's last round and all delegated attempts
        at the lookup's start."""

    @property
    def delegated(self) -> list[Outstanding]:
        return self._node.coordinator._delegations._delegated

    def send(self, effect: DelegateToOwner) -> None:
        node = self._node
        node.sim.invariants.delegated.append(effect.txn)
        node._transmit(effect.owner, delegate(effect, node.register.position))
        # The connection fails, but the message may still arrive.
        if not node.reaches(node.sim.nodes[effect.owner]):
            node.after(node.sim.conditions.direct_delay(), node.feed, Returned(effect.txn, None))

    def receive(self, sender: NodeId, message: Delegate) -> None:
        """Submits a delegated request.
        Sends it back instead if this node lags the sender or the request is pending here."""
        node = self._node
        request = message.request
        if (
            node.register.position.version < message.committed.version
            or request.txn in self._waiting
        ):
            node._transmit(sender, Returned(try_of(message), None))
            return
        self._waiting[request.txn] = (sender, try_of(message))
        node.disk.keep(request.txn, request.packs)
        timing = node.sim.timing
        node.feed(
            from_peer(message, node.clock() + timing.prepare_s, node.clock() + timing.limit_s)
        )

    def returns(self, answer: Answer) -> bool:
        """Sends the answer to the node that delegated the request.
        Returns False if the request came from a local client."""
        if answer.submitted not in self._waiting:
            return False
        sender, txn = self._waiting.pop(answer.submitted)
        self._node._transmit(sender, Returned(txn, answer.outcome))
        return True

    def look_up(self) -> None:
        """Starts a lookup, which determines the outcome of every attempt that any node has
        delegated so far (C12)."""
        node = self._node
        # When the coordinator stops voting, it drops its pending lookups.
        if node.coordinator._ending is None:
            self._lookups = []
        self._lookups.append((node.coordinator.last_round, tuple(node.sim.invariants.delegated)))
        node.feed(EndRounds())

    def rounds_ended(self, effect: RoundsEnded) -> None:
        """Answers the lookups that arrived before this node claimed its round.
        The first of them triggered that claim."""
        sim = self._node.sim
        first, *others = self._lookups
        for _, tries in (first, *(each for each in others if each[0] < effect.in_round)):
            sim.occasions[Occasion.LOOKED_UP] += bool(tries)
            sim.invariants.closed(tries, effect.version)
        self._lookups = []

    def count(self, before: list[Outstanding], event: Event) -> None:
        """Updates the outcome counters for each delegation that ``event`` has ended."""
        occasions = self._node.sim.occasions
        for each in before:
            if any(each is other for other in self.delegated):
                continue
            if (
                isinstance(event, Returned)
                and event.txn == each.pending.txn
                and event.outcome
                and event.outcome.settled
            ):
                occasions[Occasion.DELEGATED_COMMITTED] += (
                    event.outcome.kind is OutcomeKind.COMMITTED
                )
                occasions[Occasion.DELEGATED_BACK] += event.outcome.kind is OutcomeKind.ABORTED
            elif each.recalled:
                occasions[Occasion.RECALLED_FOUND] += each.committed is not None
                occasions[Occasion.RECALLED_RETRIED] += not each.pending.submitted.may_delegate
