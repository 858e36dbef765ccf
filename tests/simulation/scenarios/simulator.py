"""A whole cluster without I/O: nodes, a network and virtual time.

All variation comes from ``Conditions``: delays, losses, and crashes before any effect.
``Invariants`` checks every step. Nothing here is random, so a seed or a script determines a
schedule. Two pure functions are cached, because every node calls them with the same objects: one
computes the value after a change, and the other verifies a certificate.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from typing import Any

from node.protocol.consensus.acceptor import CommitOp
from node.protocol.messages import HistoryEntry, HistoryPage
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change
from node.protocol.model.ids import NodeId, Position
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.recovery.catch_up import Step, deciders, steps
from node.protocol.recovery.epochs import MemberRecord, MemberState
from node.protocol.timing import Timing
from tests.simulation.scenarios.cluster_node import Node
from tests.simulation.scenarios.conditions import Conditions, Occasion
from tests.simulation.scenarios.invariants import Broken, Invariants
from tests.simulation.scenarios.links import Links
from tests.simulation.scenarios.refusals import Refusals
from tests.simulation.scenarios.values import REPOSITORY, founding_certificate, genuine

EVENTS_MAX = 100_000
"""A long schedule has a few tens of thousands of events."""


class Simulator:
    """A cluster of ``nodes`` members with one repository. Everything happens in ``run``."""

    def __init__(
        self,
        nodes: int,
        conditions: Conditions,
        *,
        timing: Timing | None = None,
        quorum: str = "majority",
        on_log: Callable[[float, NodeId, str], None] | None = None,
        history: Iterable[Change] = (),
        amnesia: bool = False,
        voters: int = 0,
    ) -> None:
        """If ``voters`` is given, only that many members vote at first.
        Then handovers and restores (P14) are possible."""
        self.now = 0.0
        self.conditions = conditions
        self.timing = timing or Timing()
        self.quorum = quorum
        self.members = VoterSet.of(NodeId(f"node-{n}") for n in range(1, nodes + 1))
        self.placed = voters > 0
        self.voters = VoterSet(self.members.nodes[: voters or nodes])
        """The initial voters."""
        self.occasions: Counter[Occasion] = Counter()
        self.invariants = Invariants(self)
        self.refusals = Refusals(self)
        self.on_log = on_log
        self.links: Links | None = None
        """If this is not set, bandwidth is unlimited."""
        self.keepalives = True
        """Whether nodes send keepalives (C14)."""
        self.delegations = False
        """Whether a node may delegate a push to the owner of the round (C9)."""
        self.forgers = False
        """True if the test forges messages.
        An invalid certificate is then refused, and does not fail the test."""
        self.amnesia = amnesia
        """True if disks may be lost.
        A starting node then asks its peers for its last known epoch (R4)."""
        self.unnoticed = self.rejoined = self.attempts = 0
        """These count the disk rollbacks that no reachable node noticed, the completed rejoins, and
        the rejoin attempts."""
        self._heap: list[tuple[float, int, Callable[..., object], tuple[Any, ...]]] = []
        self._count = 0
        self._values: dict[tuple[int, int], tuple[Register, Change, Register]] = {}
        self._flaws: dict[int, tuple[Certificate, VoterSet, str | None]] = {}
        self.nodes = {name: Node(name, self) for name in self.members.nodes}
        for change in history:
            for node in map(self.nodes.__getitem__, self.voters.nodes):
                node.disk.record, _ = CommitOp(REPOSITORY, change).on(node.disk.record)
                node.disk.register = self.value(node.disk.register, change)
                node.disk.history.append(
                    HistoryEntry(change, founding_certificate(change, self.voters), 0)
                )
            self.invariants.decided(change)
            self.invariants.committed(change)
        founders = tuple(sorted(node.disk.epoch.journal for node in self.nodes.values()))
        for node in self.nodes.values():
            node.disk.member_record = MemberRecord(MemberState.MEMBER, founders)
            node.start()

    def after(self, delay_s: float, what: Callable[..., object], *args: Any) -> None:
        self.at(self.now + delay_s, what, *args)

    def at(self, when: float, what: Callable[..., object], *args: Any) -> None:
        """Schedules a call.
        Calls that are due at the same time run in the order in which they were scheduled."""
        self._count += 1
        if self._count > EVENTS_MAX:
            raise Broken(
                f"{EVENTS_MAX} events: something spins, last {getattr(what, '__qualname__', what)}"
            )
        heapq.heappush(self._heap, (when, self._count, what, args))

    def run(self, until: float) -> None:
        """Runs everything that is due by ``until``."""
        heap = self._heap
        pop = heapq.heappop
        while heap and heap[0][0] <= until:
            self.now, _, what, args = pop(heap)
            what(*args)
        self.now = until

    def value(self, register: Register, change: Change) -> Register:
        """Returns ``register.applied(change)``, cached."""
        key = (id(register), id(change))
        known = self._values.get(key)
        if known is None:
            known = self._values[key] = (register, change, register.applied(change))
        return known[2]

    def flaw(self, certificate: Certificate, voters: VoterSet) -> str | None:
        """Returns the cached result of ``certificate.flaw(voters, …)``.
        The simulated signatures need no key."""
        known = self._flaws.get(id(certificate))
        if known is None or known[1] != voters:
            known = self._flaws[id(certificate)] = (
                certificate,
                voters,
                certificate.flaw(voters, genuine),
            )
        return known[2]

    def steps(
        self, here: Register, page: HistoryPage, known_committed: Collection[Position]
    ) -> list[Step]:
        """Returns the verified part of a history page (R2, P12)."""
        voters = deciders(here, page.entries)
        return steps(
            here.position,
            page,
            lambda change, proof: self.flaw(proof, voters[change.base]),
            known_committed,
        )

    @property
    def next_at(self) -> float:
        return self._heap[0][0] if self._heap else float("inf")

    def log(self, node: NodeId, text: str) -> None:
        if self.on_log is not None:
            self.on_log(self.now, node, text)
