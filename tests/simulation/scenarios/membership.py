"""Decides whether a test node may answer requests, and rejoins the node after disk loss, like
``node/cluster/membership/`` (R4). It uses the real state machine
(``node/protocol/recovery/rejoin.py``).

This module is active only if ``Simulator.amnesia`` is set. A starting node first asks each peer
which state of the node's journal the peer saw last. If the node's journal is new, the answers
reveal that the cluster was founded without it. If a peer has seen a newer state than the journal
now contains, the node marks itself as rejoining.

Every message, including a request, carries the sender's state. The receiver remembers that state
until its process ends (a real node writes it to disk every few seconds). The simulation checks that
a rollback is detected whenever an answering peer has received a message sent after the restored
state. Otherwise nothing is guaranteed, and the operator runs ``rejoin`` as the manual requires
(``Simulator.unnoticed`` counts these cases). The only heartbeats that are simulated are those that
tell a node why its messages are refused.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

from node.protocol.consensus.acceptor import CommitOp, RejoinOp, SnapshotOp, WriteVerdict
from node.protocol.effects import Wake
from node.protocol.events import Enrolled, Tick
from node.protocol.messages import (
    AcceptorPage,
    AcceptorRecords,
    Enrol,
    Enrolment,
    HeldRecord,
    HistoryEntry,
)
from node.protocol.model.ids import NO_BALLOT, NodeId
from node.protocol.recovery.epochs import (
    JournalEpoch,
    MemberRecord,
    MemberState,
    merge_epochs,
    together,
)
from node.protocol.recovery.founding import Lost, founding, has_been_member
from node.protocol.recovery.incarnations import FIRST, Incarnations, merged, newest
from node.protocol.recovery.rejoin import (
    Answered,
    Ask,
    Begin,
    Clear,
    Cleared,
    Keep,
    Kept,
    Rejoin,
    RejoinEvent,
    Restore,
    Restored,
)
from node.protocol.recovery.rejoin_states import RejoinStep
from tests.simulation.scenarios.conditions import Occasion
from tests.simulation.scenarios.disk import SNAPSHOT
from tests.simulation.scenarios.envelope import Envelope
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.snapshots import history_of, snapshot_of
from tests.simulation.scenarios.values import REPOSITORY

if TYPE_CHECKING:
    from tests.simulation.scenarios.cluster_node import Node

HELLO_S = 1.0
HEARTBEAT_S = 0.5
"""If a peer refuses a node's messages as outdated, a heartbeat informs the node after this
delay."""
KNOCK_S = 0.5
"""The pause between hello messages.
A node with a new journal repeats them until it has learned about the cluster."""
RESTORE_PAUSE_S = 0.5


class Membership:
    """Manages a node's membership, until the node crashes."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._seen: dict[NodeId, JournalEpoch] = {}
        self._reported: Incarnations = ()
        self._arrived: dict[NodeId, JournalEpoch] = {}
        """For each sender, the highest epoch in any of its messages.
        Only the invariant check reads this field."""
        self._heard: dict[NodeId, tuple[str, MemberRecord]] = {}
        self.machine: Rejoin | None = None
        self._timer = 0
        self._asked = False
        self._heartbeat = False

    # ------------------------------------------------------------ the start

    def start(self) -> None:
        node = self._node
        disk = self._node.disk
        epoch = disk.epoch
        disk.epoch = replace(
            epoch,
            boot=epoch.boot + 1,
            boot_id=f"{node.name} life {node.epoch}",
            writes_at_boot=epoch.writes,
        )
        if not node.sim.amnesia:
            node.begin()
        elif disk.member_record.state is MemberState.REJOINING:
            self._rejoin()
        elif node.sim.now == 0.0:
            self._asked = True
            node.begin()
        else:
            self._hello()
            node.after(HELLO_S, self._consider)

    def _hello(self) -> None:
        """Asks each peer for two things: the peer's member record, and the last epoch that the peer
        saw from this node."""
        sim = self._node.sim
        node = self._node
        for peer in self._others:
            sim.after(sim.conditions.direct_delay(), self._greet, peer, node.epoch)

    def _greet(self, peer: Node, epoch: int) -> None:
        node = self._node
        sim = self._node.sim
        if not self.in_reach(peer) or node.epoch != epoch or not node.up:
            return
        peer.membership.counts(node.name, node.disk.epoch)
        seen = peer.membership._seen.get(node.name)
        delay_s = sim.conditions.answer_delay()
        arrived = peer.membership._arrived.get(node.name)
        node.after(
            delay_s, self._met, peer.name, peer.disk.epoch, peer.disk.member_record, seen, arrived
        )

    def _met(
        self,
        peer: NodeId,
        epoch: JournalEpoch,
        record: MemberRecord,
        seen: JournalEpoch | None,
        arrived: JournalEpoch | None,
    ) -> None:
        disk = self._node.disk
        self._heard[peer] = (epoch.journal, record)
        if has_been_member(epoch, record):
            self.counts(peer, epoch)
        reason = None
        if seen is not None and disk.member_record.state is MemberState.MEMBER:
            reason = disk.epoch.behind(seen)
        if reason:
            self.lose(f"{peer} has seen more of it: {reason}")
        elif (
            disk.set_back
            and disk.member_record.state is MemberState.MEMBER
            and self._had_more(arrived)
        ):
            raise Broken(
                f"{self._node.name} is set back, {peer} has had a later message of it, "
                "and nobody notices"
            )
        elif not self._asked and len(self._heard) == len(self._others):
            self._consider()

    def _had_more(self, arrived: JournalEpoch | None) -> bool:
        """Detects a disk rollback.
        Returns True if the epoch ``arrived`` counts more writes than the disk had at boot."""
        epoch = self._node.disk.epoch
        return arrived is not None and (arrived.incarnation, arrived.writes) > (
            epoch.incarnation,
            epoch.writes_at_boot,
        )

    def _consider(self) -> None:
        """Decides whether the node may start, once the other nodes have had time to answer."""
        node = self._node
        disk = self._node.disk
        if node.member or self.machine is not None:
            return
        self._asked = True
        if disk.member_record.state is MemberState.NEW:
            verdict = founding(
                disk.epoch.journal, (), tuple(peer.name for peer in self._others), self._heard
            )
            if isinstance(verdict, Lost):
                self.lose(verdict.reason)
            else:
                self._hello()
                node.after(KNOCK_S, self._consider)
        elif disk.set_back:
            node.sim.unnoticed += 1
            self.lose("an operator restored an old copy, and says so")
        else:
            node.begin()

    def lose(self, reason: str) -> None:
        """Durably marks the node as rejoining. The node then stops answering requests."""
        node = self._node
        disk = self._node.disk
        node.sim.log(node.name, f"must rejoin: {reason}")
        was_open = node.member
        if was_open:
            node.crash()  # drops the state machines and all their pending work
        disk.member_record = replace(disk.member_record, state=MemberState.REJOINING, reason=reason)
        if was_open:
            node.start()
        else:
            self._rejoin()

    def accepts(self, sender: Node, envelope: Envelope) -> bool:
        """Records the sender's epoch.
        Returns False if that epoch is outdated, and the caller must then ignore the envelope."""
        self.learn(envelope.known)
        epoch = envelope.epoch
        if epoch is None:
            return True
        known = self._arrived.get(sender.name)
        if known is None or (epoch.incarnation, epoch.writes) > (known.incarnation, known.writes):
            self._arrived[sender.name] = epoch
        return self.counts(sender.name, epoch) or sender.membership.refused(self._node)

    def learn(self, known: Incarnations) -> None:
        if known:
            self._reported = merged(self._reported, known)

    @property
    def known(self) -> Incarnations:
        """The newest incarnations granted by this node or reported by its peers."""
        return (
            merged(self._node.disk.incarnations, self._reported)
            if self._reported
            else self._node.disk.incarnations
        )

    def refused(self, peer: Node) -> bool:
        """Schedules a heartbeat, which tells this node that ``peer`` has refused its message as
        outdated."""
        node = self._node
        if node.member and not self._heartbeat:
            self._heartbeat = True
            node.after(HEARTBEAT_S, self._beat, peer)
        return False

    def _beat(self, peer: Node) -> None:
        self._heartbeat = False
        self._greet(peer, self._node.epoch)

    def counts(self, peer: NodeId, epoch: JournalEpoch | None) -> bool:
        """Records the epoch of ``peer``. Returns False if a newer epoch has already been seen."""
        return epoch is None or not self._node.sim.amnesia or self.counted(peer, epoch)

    def counted(self, peer: NodeId, epoch: JournalEpoch) -> bool:
        counts, self._seen[peer] = merge_epochs(self._seen.get(peer), epoch)
        return counts

    @property
    def _others(self) -> list[Node]:
        return [peer for peer in self._node.sim.nodes.values() if peer is not self._node]

    def in_reach(self, peer: Node) -> bool:
        node = self._node
        sim = self._node.sim
        return (
            peer.up
            and peer.paused_until <= sim.now
            and sim.conditions.reaches(sim, node.name, peer.name)
        )

    # ------------------------------------------------------------ answers to a rejoining node

    def enrol(self, sender: NodeId, message: Enrol) -> Enrolment:
        """Grants the requested incarnation if it is new.
        Persists the grant before it notifies the state machines."""
        node = self._node
        disk = self._node.disk
        known = disk.enrolled.get(sender, (FIRST, ""))
        if message.incarnation > known[0]:
            known = disk.enrolled[sender] = (message.incarnation, message.attempt)
            self.enrolled(sender, message.incarnation)
        granted = message.incarnation > FIRST and known == (message.incarnation, message.attempt)
        return Enrolment(granted, newest_of(node, sender), disk.epoch)

    def enrolled(self, node: NodeId, incarnation: int) -> None:
        if self._node.open:
            self._node.feed(Enrolled(node, incarnation))

    def page(self, sender: NodeId, message: AcceptorRecords) -> AcceptorPage:
        disk = self._node.disk
        enrolment = self.enrol(sender, Enrol(message.incarnation, message.attempt))
        # If the request names repositories, a majority has already granted the sender's incarnation
        # (P14).
        granted = (
            enrolment.newest == message.incarnation if message.repositories else enrolment.granted
        )
        known = disk.record.promised.round > 0 or disk.record.committed.version > 0
        record = disk.record
        held = HeldRecord(
            REPOSITORY, disk.register.voters, record.promised, record.accepted, record.committed
        )
        if disk.departure and disk.departure.committed.version > record.committed.version:
            known = True
            held = HeldRecord(
                REPOSITORY, disk.departure.voters, NO_BALLOT, None, disk.departure.committed
            )
        wanted = message.repositories or not self._node.sim.placed
        records = (held,) if granted and known and wanted and not disk.unrestored else ()
        unrestored = (REPOSITORY,) if message.repositories and disk.unrestored else ()
        seen = tuple(
            (peer, epoch)
            for peer, epoch in sorted(self._seen.items())
            if granted and peer != sender
        )
        return AcceptorPage(
            granted,
            records,
            False,
            disk.epoch.incarnation,
            disk.incarnations,
            disk.epoch,
            seen,
            unrestored,
        )

    # ------------------------------------------------------------ the machine

    def _rejoin(self) -> None:
        node = self._node
        disk = self._node.disk
        node.open = False
        self.machine = Rejoin(
            node.name,
            node.sim.members,
            incarnation=disk.epoch.incarnation,
            tried=disk.member_record.tried,
            spread=node.sim.conditions.spread(node.name),
        )
        self._feed(Begin())

    def _feed(self, event: RejoinEvent) -> None:
        node = self._node
        machine = self.machine
        if machine is None:
            return
        before = machine.step
        effects = machine.handle(event, node.clock())
        if machine.step is not before:
            node.sim.log(node.name, f"rejoining: {before.name} → {machine.step.name}")
        for effect in effects:
            match effect:
                case Ask(to, message):
                    sim = node.sim
                    sim.after(
                        sim.conditions.direct_delay(),
                        self._send_request,
                        sim.nodes[to],
                        message,
                        node.epoch,
                    )
                case Keep(incarnation):
                    node.after(0.001, self._keep, incarnation)
                case Restore():
                    node.after(node.sim.conditions.direct_delay(), self._restore, effect)
                case Clear():
                    node.after(0.001, self._clear, effect)
                case Wake(at):
                    self._timer += 1
                    node.after(max(0.001, (at - node.clock()) / node.rate), self._tick, self._timer)
                case _:
                    pass

    def _tick(self, timer: int) -> None:
        if timer == self._timer:
            self._feed(Tick())

    def _send_request(self, peer: Node, message: Enrol | AcceptorRecords, epoch: int) -> None:
        node = self._node
        sim = self._node.sim
        if not self.in_reach(peer) or not peer.member or node.epoch != epoch:
            return
        if isinstance(message, Enrol):
            answer: Enrolment | AcceptorPage = peer.membership.enrol(node.name, message)
        else:
            answer = peer.membership.page(node.name, message)
        node.after(sim.conditions.answer_delay(), self._answered, peer, answer)

    def _answered(self, peer: Node, answer: Enrolment | AcceptorPage) -> None:
        if self.believes(peer, answer):
            self._feed(Answered(peer.name, answer))

    def believes(self, peer: Node, answer: Enrolment | AcceptorPage) -> bool:
        """Records the epochs in a peer's answer.
        Returns False if the answer was lost or the peer's epoch is outdated."""
        if not self.in_reach(peer):
            return False
        if isinstance(answer, AcceptorPage):
            for seen, epoch in answer.seen:
                known = self._seen.get(seen)
                self._seen[seen] = together(epoch, *(known,) if known else ())
        return self.counts(peer.name, answer.epoch) or peer.membership.refused(self._node)

    def _keep(self, incarnation: int) -> None:
        disk = self._node.disk
        disk.member_record = replace(
            disk.member_record, tried=max(disk.member_record.tried, incarnation)
        )
        self._node.sim.attempts += 1
        disk.attempt = f"attempt {self._node.sim.attempts}"
        self._feed(Kept(incarnation, disk.attempt))

    def restore(self, wanted: Restore) -> str:
        """Restores the repository. Returns the reason if that failed."""
        return self._learn(wanted) or self._take_over(wanted)

    def _restore(self, wanted: Restore) -> None:
        problem = self.restore(wanted)
        if problem:
            self._node.after(RESTORE_PAUSE_S, self._feed, Restored(wanted.repository, problem))
        else:
            self._feed(Restored(wanted.repository))

    def _learn(self, wanted: Restore) -> str:
        """Copies history from any node that has it, and falls back to a snapshot (R4.3, K9)."""
        node = self._node
        disk = self._node.disk
        sim = self._node.sim
        for peer in (sim.nodes[name] for name in wanted.holders):
            here = disk.register.position
            if here.version >= wanted.committed.version:
                break
            if not (self.in_reach(peer) and peer.open):
                continue
            page = history_of(peer, here.version)
            proved = sim.steps(disk.register, page, {wanted.committed})
            for step in proved:
                if step.needs_objects:
                    if not peer.disk.holds(step.change.packs):
                        break
                    disk.keep(step.change.position.digest, step.change.packs)
                record, verdict = CommitOp(REPOSITORY, step.change).on(disk.record)
                if verdict is not WriteVerdict.DONE:
                    raise Broken(
                        f"{node.name} learns {step.change.position} and its record "
                        f"says {verdict.value}"
                    )
                disk.learn(
                    record,
                    sim.value(disk.register, step.change),
                    HistoryEntry(step.change, step.certificate, 0),
                )
                sim.invariants.committed(step.change)
            if disk.register.position.version < wanted.committed.version:
                self._skip(peer, wanted)
        return (
            ""
            if disk.register.position.version >= wanted.committed.version
            else "nobody in reach has that history"
        )

    def _skip(self, peer: Node, wanted: Restore) -> None:
        node = self._node
        disk = self._node.disk
        here = disk.register.position
        snapshot = snapshot_of(peer, here, {wanted.committed})
        if snapshot is None or node.get(snapshot.register.needs(here.version), ()):
            return
        op = SnapshotOp(REPOSITORY, snapshot.entry.change, snapshot.register)
        record, verdict = op.on(disk.record)
        if verdict is not WriteVerdict.DONE:
            raise Broken(
                f"{node.name} takes a snapshot of {snapshot.register.position} and its record "
                f"says {verdict.value}"
            )
        node.sim.invariants.snapshot(node.name, disk.record, record, snapshot.register)
        disk.learn(record, snapshot.register, snapshot.entry)
        disk.stage.pop(SNAPSHOT, None)
        node.sim.occasions[Occasion.REJOINED] += 1
        node.sim.log(node.name, f"rejoining: took a snapshot of version {record.committed.version}")

    def _take_over(self, wanted: Restore) -> str:
        """Restores the promise and the accepted change from ``wanted``, including their ballots.
        Sends no vote."""
        node = self._node
        disk = self._node.disk
        accepted = wanted.accepted
        change = accepted.change if accepted is not None else None
        if (
            change is not None
            and change.base == disk.register.position
            and not disk.holds(change.packs)
        ):
            peers = (self._node.sim.nodes[name] for name in wanted.holders)
            if not any(self.in_reach(peer) and peer.disk.holds(change.packs) for peer in peers):
                return "nobody in reach has the objects"
            disk.keep(change.position.digest, change.packs)
        if change is not None and change.base == disk.register.position:
            problem = node.get_files(change)
            if problem:
                return problem
        record, verdict = RejoinOp(REPOSITORY, wanted.promised, accepted).on(disk.record)
        if verdict is WriteVerdict.DIVERGENT:
            raise Broken(f"{node.name} rejoins, and one ballot or one version has two values")
        if verdict is WriteVerdict.MOVED:
            return "history is shorter than what was accepted on it"
        disk.record = record
        return ""

    def keep(self, incarnations: Incarnations) -> None:
        """Stores the incarnations that peers report.
        This also recovers the grants that this node lost with its data."""
        disk = self._node.disk
        for peer, number in incarnations:
            if peer != self._node.name and number > disk.enrolled.get(peer, (FIRST, ""))[0]:
                disk.enrolled[peer] = (number, "")

    def _clear(self, effect: Clear) -> None:
        node = self._node
        disk = self._node.disk
        self.keep(effect.incarnations)
        disk.unrestored = node.sim.placed
        founders = {uuid for _, record in self._heard.values() for uuid in record.founders}
        disk.member_record = MemberRecord(
            MemberState.MEMBER, tuple(sorted(founders)), tried=disk.member_record.tried
        )
        disk.epoch = replace(disk.epoch, incarnation=effect.incarnation)
        disk.set_back = False
        self._feed(Cleared())
        assert self.machine is not None
        assert self.machine.step is RejoinStep.DONE
        self.machine = None
        node.sim.rejoined += 1
        node.sim.log(node.name, f"rejoined in incarnation {effect.incarnation}")
        node.begin()


def newest_of(node: Node, peer: NodeId) -> int:
    return max(newest(node.disk.incarnations, peer), FIRST)
