"""The part of a schedule that changes voters: handovers, the faults that are aimed at them, and replaced voters that leave."""

from collections.abc import Callable
from random import Random

from node.protocol.model.change import ChangeKind, Label
from node.protocol.model.ids import NodeId, TxnId
from tests.scenarios.cluster_node import Node
from tests.scenarios.world import World
from tests.simulation.faults import Fault
from tests.simulation.weather import Weather


class Moves:
    """``begin`` registers a request at a node. ``troubles`` are the faults that may meet a handover, each at one node."""

    def __init__(
        self,
        rng: Random,
        world: World,
        weather: Weather,
        begin: Callable[[Node], TxnId],
        troubles: dict[Fault, Callable[[NodeId], object]],
    ) -> None:
        self._rng = rng
        self._world = world
        self._weather = weather
        self._begin = begin
        self._troubles = troubles
        self._proposed = [world.voters]
        self._listed = 1

    def hand_over(self) -> None:
        rng, world = self._rng, self._world
        if (node := self._voter()) is None:
            return
        old = node.register.voters
        others = [name for name in world.nodes if name not in old.nodes]
        least = len(world.voters.nodes) if world.amnesia else 1  # a lost disk must stay a minority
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
            fault = rng.choice(tuple(self._troubles))
            aimed = {Fault.OWNER_DIES: [node.name], Fault.REPLACED_CUT_OFF: removed}
            aimed |= dict.fromkeys((Fault.NEWCOMER_DIES, Fault.NEWCOMER_FULL, Fault.NEWCOMER_LAGS), added)
            if targets := aimed.get(fault, old.nodes):
                world.after(rng.choice((0.02, 0.1, 0.4)) * rng.random(), self._trouble, fault, rng.choice(targets))
        for name in removed:
            for delay_s in (0.5, 1.5):
                world.after(delay_s * rng.random(), self._leave, world.nodes[name])

    def label(self) -> None:
        if (node := self._voter()) is not None:
            node.submit(self._begin(node), ChangeKind.LABEL, (), label=Label(self._rng.randint(1, 5)))
            self._troubles[Fault.HANDOVER_PUSH](self._rng.choice(node.register.voters.nodes))

    def may_stay_dead(self) -> list[NodeId]:
        """Returns all nodes that have left and will not return, plus one voter unless some set is too small (P8)."""
        world = self._world
        number = world.laws.truth.voters.number
        needed = {name for voters in self._proposed if voters.number >= number for name in voters.nodes}
        idle = [node for node in world.nodes.values() if node.name not in needed]
        dead = [node.name for node in idle if self._has_left(node)]
        self._weather.fired[Fault.SWITCHED_OFF] += len(dead)
        if all(len(voters.nodes) > 2 for voters in self._proposed):
            dead.append(self._rng.choice(world.laws.truth.voters.nodes))
        return dead

    def _has_left(self, node: Node) -> bool:
        """A node may drop a copy before it learns that it has become a voter. That tombstone does not satisfy P8."""
        sets = self._world.laws.truth.in_force.values()
        voted_since = any(node.name in voters.nodes for voters in sets if voters.number >= node.disk.departed)
        return node.disk.departure is not None and not node.disk.history and not voted_since

    def _voter(self) -> Node | None:
        """Picks a node that believes it is a voter."""
        nodes = [node for node in self._world.nodes.values() if node.awake and node.voter.abstains is None]
        return self._rng.choice(nodes) if nodes else None

    def _trouble(self, fault: Fault, name: NodeId) -> None:
        if not self._weather.calm and self._world.nodes[name].awake and self._troubles[fault](name) is not False:
            self._weather.fired[fault] += 1

    def _leave(self, node: Node) -> None:
        if node.awake and not self._weather.calm:
            node.mover.leave()
