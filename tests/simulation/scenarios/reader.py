"""Queries a majority and serves linearizable reads for a test node, like
``node/cluster/replica/reads.py`` (R5).

Queries and answers take time over direct HTTP, and any of them may be lost. A read uses the first
answers that form a majority, including the node's own. It waits until this node has applied the
version in those answers. If a change is accepted but not committed, the reader repeats the query
periodically, because the change may be settled as "no change".
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from node.protocol.events import SettleNow
from node.protocol.messages import Status
from node.protocol.model.ids import NodeId, Position
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.reads.barrier import Barrier, barrier, fresh, moved
from node.protocol.recovery.epochs import JournalEpoch
from node.protocol.recovery.incarnations import Incarnations
from tests.simulation.scenarios.conditions import Occasion

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node

ASK_TIMEOUT_S = 1.0
PAUSE_S = 0.05
PAUSE_MAX_S = 0.5

Answers = list[Status]


@dataclass(slots=True, eq=False)
class Question:
    """A query to all nodes.
    ``then`` is called with the answers of a majority, or with an empty list if the query fails."""

    then: Callable[[Answers], None]
    answers: dict[NodeId, Status]
    voters: VoterSet
    committed: Position
    closed: bool = False


@dataclass(slots=True, eq=False)
class Reading:
    """One running read."""

    began_at: float
    until: float
    seen: int
    """The highest version visible to any client when the read began."""
    on_served: Callable[[Register], None]
    pause_s: float = PAUSE_S
    asked: VoterSet | None = None
    wall: Barrier | None = None
    """The barrier that the read waits for."""
    turn: int = 0
    done: bool = field(default=False)


class Reader:
    """Runs a node's queries and reads, until the node crashes."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._waiting: list[Reading] = []

    # ------------------------------------------------------------ questions

    def query(self, then: Callable[[Answers], None]) -> None:
        node = self._node
        sim = self._node.sim
        own = {} if node.disk.aside or node.voter.abstains else {node.name: node.status()}
        question = Question(then, own, node.register.voters, node.register.position)
        if self._enough(question):
            return
        for name in node.register.voters.nodes:
            if name != node.name and name not in node.suspected:
                sim.after(
                    sim.conditions.direct_delay(),
                    self._on_query,
                    sim.nodes[name],
                    question,
                    node.epoch,
                )
        node.after(ASK_TIMEOUT_S, self._give_up, question)

    def _on_query(self, peer: Node, question: Question, epoch: int) -> None:
        node = self._node
        sim = self._node.sim
        if question.closed or not node.reaches(peer):
            return
        if (left_s := peer.paused_until - sim.now) > 0:
            sim.after(left_s, self._on_query, peer, question, epoch)
            return
        if not peer.disk.aside:
            if question.voters.number > peer.register.voters.number:
                peer.catch_up(question.committed.version, (node.name,), question.committed)
            delay_s = sim.conditions.answer_delay()
            said = (peer, question, peer.status(), peer.disk.epoch, peer.disk.incarnations)
            sim.after(delay_s, node.if_alive, epoch, self._answered, said)

    def _answered(
        self,
        peer: Node,
        question: Question,
        status: Status,
        epoch: JournalEpoch,
        known: Incarnations,
    ) -> None:
        self._node.membership.learn(known)
        later = moved(question.voters, status)
        if later:
            self._node.catch_up(later.committed.version, later.voters.nodes, later.committed)
        if (
            not question.closed
            and peer.reaches(self._node)
            and self._node.membership.counts(peer.name, epoch)
            and status.voters == question.voters.digest
            and not status.set_aside
        ):
            question.answers[peer.name] = status
            self._enough(question)

    def _enough(self, question: Question) -> bool:
        answers = fresh(question.answers, self._node.membership.known)
        question.closed = len(answers) >= self.majority(question.voters)
        if question.closed:
            question.then(list(answers.values()))
        return question.closed

    def majority(self, voters: VoterSet) -> int:
        """Returns how many answers a query needs.
        A query always needs a majority, regardless of the configured quorum."""
        return voters.majority

    def _give_up(self, question: Question) -> None:
        if not question.closed:
            question.closed = True
            question.then([])

    # ------------------------------------------------------------ reads

    def read(self, timeout_s: float, on_served: Callable[[Register], None]) -> None:
        """Starts a linearizable read (R5).
        Calls ``on_served`` with the value if the read is served."""
        sim = self._node.sim
        self._query_again(Reading(sim.now, sim.now + timeout_s, sim.invariants.seen, on_served))

    def _query_again(self, reading: Reading) -> None:
        reading.asked = self._node.register.voters
        reading.turn += 1
        self.query(lambda answers: self._known(reading, answers))

    def _known(self, reading: Reading, answers: Answers) -> None:
        node = self._node
        sim = self._node.sim
        if not answers:
            self._later(reading, reading.pause_s)
            return
        wall = barrier(answers)
        reading.wall = wall
        if self._serve(reading, wall.applied):
            return
        self._prefetch(wall, answers)
        if wall.doubtful and sim.now - reading.began_at > sim.timing.prepare_s:
            node.feed(SettleNow(wall.applied - 1))
        self._waiting.append(reading)
        self._later(reading, reading.pause_s if wall.doubtful else reading.until - sim.now)
        reading.pause_s = min(reading.pause_s * 2, PAUSE_MAX_S)

    def _prefetch(self, wall: Barrier, answers: Answers) -> None:
        committed = wall.applied - 1 if wall.doubtful else wall.applied
        known_committed = next(
            (status.committed for status in answers if status.committed.version == committed), None
        )
        self._node.catch_up(committed, (), known_committed)

    def _later(self, reading: Reading, delay_s: float) -> None:
        self._node.after(max(delay_s, 0.0), self._once_more, reading, reading.turn)

    def _once_more(self, reading: Reading, turn: int) -> None:
        if reading.done or reading.turn != turn:
            return
        if reading in self._waiting:
            self._waiting.remove(reading)
        if self._node.sim.now < reading.until:
            self._query_again(reading)

    def _serve(self, reading: Reading, wanted: int) -> bool:
        node = self._node
        if node.applied.position.version < wanted:
            return False
        assert reading.wall is not None
        assert reading.asked is not None
        if not reading.wall.holds(reading.asked, node.applied.voters):
            node.sim.occasions[Occasion.READ_AGAIN] += 1
            return False
        reading.done = True
        node.sim.invariants.served(node.name, node.applied.position, reading.seen)
        reading.on_served(node.applied)
        return True

    def applied(self) -> None:
        """Called when a newer version has been applied.
        Serves the reads that were waiting for it."""
        if self._waiting:
            self._waiting = [
                each
                for each in self._waiting
                if not (each.wall and self._serve(each, each.wall.applied))
            ]
