"""The part of a schedule that changes the voters: handovers, faults during handovers, and the
departure of replaced voters."""

from collections.abc import Callable
from random import Random

from node.protocol.model.change import ChangeKind, Label
from node.protocol.model.ids import NodeId, TxnId
from tests.simulation.faults import Fault
from tests.simulation.random_conditions import RandomConditions
from tests.simulation.scenarios.cluster_node import Node
from tests.simulation.scenarios.simulator import Simulator


class Moves:
    """Runs handovers. ``begin`` registers a request at a node.
    ``faults`` lists what may happen to a node during a handover."""

    def __init__(
        self,
        rng: Random,
        sim: Simulator,
        conditions: RandomConditions,
        begin: Callable[[Node], TxnId],
        faults: dict[Fault, Callable[[NodeId], object]],
    ) -> None:
        self._rng = rng
        self._sim = sim
        self._conditions = conditions
        self._begin = begin
        self._faults = faults
        self._proposed = [sim.voters]
        self._listed = 1

    def hand_over(self) -> None:
        rng = self._rng
        sim = self._sim
        node = self._voter()
        if node is None:
            return
        old = node.register.voters
        others = [name for name in sim.nodes if name not in old.nodes]
        # Keep enough voters that the lost disks remain a minority.
        least = len(sim.voters.nodes) if sim.amnesia else 1
        draw = rng.random()
        shrinks = len(old.nodes) > least and (draw < 0.15 or not others)
        grows = not shrinks and draw > (0.85 if len(old.nodes) > 2 else 0.3)
        added = [] if shrinks else rng.sample(others, 2 if grows and len(old.nodes) == 1 else 1)
        removed = [] if grows else [rng.choice(old.nodes)]
        if rng.random() < 0.05:
            added = others[:2]  # more than one new voter, which must be refused (P9)
        self._listed += 1
        listed = self._listed if rng.random() < 0.9 else 1
        nodes = {*old.nodes, *added} - {*removed}
        self._proposed.append(old.successor(nodes, listed))
        node.mover.hand_over(self._begin(node), nodes, listed)
        for _ in range(rng.choice((0, 1, 1, 2))):
            fault = rng.choice(tuple(self._faults))
            aimed = {Fault.OWNER_DIES: [node.name], Fault.REPLACED_CUT_OFF: removed}
            aimed |= dict.fromkeys(
                (Fault.NEWCOMER_DIES, Fault.NEWCOMER_FULL, Fault.NEWCOMER_LAGS), added
            )
            if targets := aimed.get(fault, old.nodes):
                sim.after(
                    rng.choice((0.02, 0.1, 0.4)) * rng.random(),
                    self._inject,
                    fault,
                    rng.choice(targets),
                )
        for name in removed:
            for delay_s in (0.5, 1.5):
                sim.after(delay_s * rng.random(), self._leave, sim.nodes[name])

    def label(self) -> None:
        node = self._voter()
        if node is not None:
            node.submit(
                self._begin(node), ChangeKind.LABEL, (), label=Label(self._rng.randint(1, 5))
            )
            self._faults[Fault.HANDOVER_PUSH](self._rng.choice(node.register.voters.nodes))

    def may_stay_dead(self) -> list[NodeId]:
        """Returns the nodes that have left permanently (P8).
        Adds one voter if all proposed sets have 3 or more voters."""
        sim = self._sim
        number = sim.invariants.reference.voters.number
        needed = {
            name for voters in self._proposed if voters.number >= number for name in voters.nodes
        }
        idle = [node for node in sim.nodes.values() if node.name not in needed]
        dead = [node.name for node in idle if self._has_left(node)]
        self._conditions.fired[Fault.SWITCHED_OFF] += len(dead)
        if all(len(voters.nodes) > 2 for voters in self._proposed):
            dead.append(self._rng.choice(sim.invariants.reference.voters.nodes))
        return dead

    def _has_left(self, node: Node) -> bool:
        """Whether the node has left permanently (P8).
        Returns False if it is a voter again, even without knowing it."""
        sets = self._sim.invariants.reference.in_force.values()
        voted_since = any(
            node.name in voters.nodes for voters in sets if voters.number >= node.disk.departed
        )
        return node.disk.departure is not None and not node.disk.history and not voted_since

    def _voter(self) -> Node | None:
        """Picks a node that believes it is a voter."""
        nodes = [
            node for node in self._sim.nodes.values() if node.awake and node.voter.abstains is None
        ]
        return self._rng.choice(nodes) if nodes else None

    def _inject(self, fault: Fault, name: NodeId) -> None:
        if (
            not self._conditions.calm
            and self._sim.nodes[name].awake
            and self._faults[fault](name) is not False
        ):
            self._conditions.fired[fault] += 1

    def _leave(self, node: Node) -> None:
        if node.awake and not self._conditions.calm:
            node.mover.leave()
