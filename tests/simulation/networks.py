"""Adds thin links or short outages to a random schedule, and checks what they may cost.

Nothing else fails in these schedules. Thin links may delay a push, but the bytes that are sent stay
in proportion to those that were pushed (C16). Outages may abort a push in a way that the service
can repeat, but never leave it unknown (C5, C8).
"""

from collections.abc import Callable, Mapping
from random import Random

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import NodeId, TxnId
from tests.simulation.faults import Fault
from tests.simulation.random_conditions import RandomConditions
from tests.simulation.scenarios.cluster_node import Node
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.links import Links, bytes_of
from tests.simulation.scenarios.simulator import Simulator
from tests.simulation.scenarios.values import bulky_updates, pack

OUTAGE_S = 15.0
"""The default of the setting ``outage_wait_s``."""

ALONE_COPIES_MAX = 1.4
"""How often each peer may be sent the bytes of pushes that meet no rival. Base64 adds a third."""
CONTENDED_COPIES_MAX = 4.0
"""The same with rivals, whose claims fetch the change in doubt and propose it again."""
CONTROL_BYTES_MAX = 16_000
"""The bytes of the small messages that each request may cause for each peer."""

PERIOD_S = 5.0
DOWN_S = 2.0
PROMPT_S = 2.0
"""After an outage, every waiting request is answered within this time."""


class ThinLinks:
    """Limits the bandwidth, and sends large pushes through one node or through all."""

    def __init__(
        self,
        rng: Random,
        sim: Simulator,
        conditions: RandomConditions,
        begin: Callable[[Node], TxnId],
    ) -> None:
        self._rng = rng
        self._sim = sim
        self._conditions = conditions
        self._begin = begin
        self._pushed_bytes = 0
        self._pushers: set[NodeId] = set()

    def plan(self, bits_per_s: float, faults_s: float) -> None:
        rng = self._rng
        sim = self._sim
        sim.links = Links(sim, bits_per_s)
        names = rng.sample(sim.members.nodes, rng.choice((1, len(sim.nodes))))
        for _ in range(rng.randint(1, 5)):
            sim.after(rng.uniform(0, faults_s), self._push, sim.nodes[rng.choice(names)])

    def _push(self, node: Node) -> None:
        rng = self._rng
        if not node.register.exists:
            return
        txn = self._begin(node)
        updates = bulky_updates(txn, rng.choice((1, 1, 30, 200)))
        packs = tuple(
            pack(f"{txn} {number}", rng.choice((5_000, 60_000, 60_000, 200_000)))
            for number in range(rng.choice((0, 1, 1, 3)))
        )
        self._pushed_bytes += bytes_of(*updates, *packs)
        self._pushers.add(node.name)
        node.submit(txn, ChangeKind.UPDATE, updates, packs)

    def check(self, submitted: Mapping[TxnId, tuple[NodeId, int, float]]) -> None:
        links = self._sim.links
        assert links is not None
        self._conditions.fired[Fault.THIN] += links.waits
        contended = len(self._pushers) > 1
        # A rival's message may wait behind bytes that its sender has not allowed for. It may
        # then be repeated, or its push may be aborted in a way that the service repeats (C8).
        for txn, outcomes in self._sim.invariants.outcomes.items():
            if contended and outcomes[0].unanswered:
                self._sim.refusals.exempt.add(txn)
        if links.repeated_bytes and not contended:
            raise Broken(f"{links.repeated_bytes} bytes were sent again, and none had been lost")
        copies = CONTENDED_COPIES_MAX if contended else ALONE_COPIES_MAX
        each_peer = copies * self._pushed_bytes + CONTROL_BYTES_MAX * len(submitted)
        if links.sent_bytes > each_peer * (len(self._sim.nodes) - 1):
            raise Broken(f"pushes of {self._pushed_bytes} bytes caused {links.sent_bytes} bytes")


class Outages:
    """Cuts off one node, or all from each other, for up to 2 s of every 5 s."""

    def __init__(
        self,
        rng: Random,
        sim: Simulator,
        conditions: RandomConditions,
        push: Callable[[NodeId], None],
    ) -> None:
        self._rng = rng
        self._sim = sim
        self._conditions = conditions
        self._push = push
        self._ends_at: list[float] = []

    def plan(self, count: int) -> None:
        rng = self._rng
        sim = self._sim
        names = sim.members.nodes
        away = rng.sample(names, rng.choice((1, 1, len(names))))
        for number in range(count):
            begins_at = 0.5 + number * PERIOD_S
            down_s = rng.choice((DOWN_S, DOWN_S * rng.random()))
            sim.at(begins_at - 0.05 * rng.random(), self._push, rng.choice(away))
            sim.at(begins_at, self._cut, away)
            # The failure detector notices an outage late, or not at all.
            noticed_s = rng.uniform(0.2, 2.5)
            if noticed_s < down_s:
                sim.at(begins_at + noticed_s, self._suspect)
            sim.at(begins_at + down_s, self._conditions.cut.clear)
            sim.at(begins_at + down_s + 0.2, self._suspect)
            sim.refusals.silent(*names, lasts_s=begins_at + down_s)
            self._ends_at.append(begins_at + down_s)

    def _cut(self, away: list[NodeId]) -> None:
        for one in away:
            for other in self._sim.members.others(one):
                self._conditions.cut[one, other] = self._conditions.cut[other, one] = Fault.OUTAGE

    def _suspect(self) -> None:
        for name, node in self._sim.nodes.items():
            node.suspect(frozenset(other for one, other in self._conditions.cut if one == name))

    def check(self, submitted: Mapping[TxnId, tuple[NodeId, int, float]]) -> None:
        invariants = self._sim.invariants
        for txn, answered_at in invariants.answered_at.items():
            first = invariants.outcomes[txn][0]
            if txn in invariants.skipped or txn in self._sim.refusals.exempt:
                continue
            if first.kind is OutcomeKind.UNKNOWN:
                raise Broken(f"{txn} is unknown after a short outage: {first.reason}")
            if first.kind is OutcomeKind.ABORTED and not first.unanswered:
                raise Broken(f"{txn} was aborted by an outage, and is not repeated: {first.reason}")
            # A request that arrives just before the next outage must wait for the end of that one.
            _, _, submitted_at = submitted[txn]
            ends_at = [at for at in self._ends_at if at > submitted_at]
            if answered_at > min(ends_at, default=submitted_at) + PROMPT_S:
                raise Broken(f"{txn} still waited at {answered_at:.3f}, long after the outage")
