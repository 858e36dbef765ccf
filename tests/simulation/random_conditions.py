"""The conditions of a simulated cluster: a network or a broker, disks, clocks and pauses, drawn
from one ``Random``.

Messages pass through a model of the broker. A broker restart or a queue purge loses the messages in
flight. Recent deliveries may be repeated. A stalled publisher sends late. Messages to a node that
is down are queued until it restarts. Direct HTTP (queries, history, objects) is affected only by
partitions. ``calm`` ends all faults, and ``fired`` counts the injected faults.
"""

from collections import Counter, deque
from dataclasses import dataclass, replace
from random import Random

from node.protocol.effects import Decide, Effect, Reply, Send, Write
from node.protocol.events import Written
from node.protocol.messages import Abort, Claim, Commit, Prepare, Promise, Vote, VoteKind
from node.protocol.model.ids import NodeId, TxnId
from tests.simulation.faults import Fault, Profile
from tests.simulation.scenarios.cluster_node import Node
from tests.simulation.scenarios.conditions import Conditions, Lie
from tests.simulation.scenarios.conditions import Fault as DiskFault
from tests.simulation.scenarios.disk import Pending
from tests.simulation.scenarios.envelope import Envelope, Message
from tests.simulation.scenarios.simulator import Simulator

Pair = tuple[NodeId, NodeId]

KINDS: dict[str, type[Message]] = {
    kind.__name__: kind for kind in (Claim, Promise, Prepare, Vote, Commit, Abort)
}
AIMS: tuple[tuple[type[Effect | Written | Pending], type[Message] | None], ...] = (
    (Decide, None),
    (Send, Claim),
    (Send, Prepare),
    (Send, Abort),
    (Send, Commit),
    (Reply, Promise),
    (Reply, Vote),
    (Write, None),
    (Written, None),
    (Pending, None),
)


def aim_name(aim: tuple[type[Effect | Written | Pending], type[Message] | None]) -> str:
    """Returns the name of a crash point, such as ``Decide`` or ``Send Commit``."""
    return aim[0].__name__ + (f" {aim[1].__name__}" if aim[1] else "")


RECENT_MAX = 6
"""How many recent deliveries the broker may repeat."""
SAMPLE_MAX = 40
"""The maximum number of messages that the simulated intruder records for replay."""
BACKLOG_MAX = 30


@dataclass(frozen=True, slots=True)
class TargetedFault:
    """Temporarily delays most messages of one kind between certain nodes.
    A negative ``late_s`` drops the messages instead."""

    sender: NodeId | None
    to: NodeId | None
    kind: type[Message]
    late_s: float
    begins_at: float
    ends_at: float


class RandomConditions(Conditions):
    """The rates of all faults, chosen at random once per schedule."""

    fragile = False

    def __init__(self, rng: Random, profile: Profile) -> None:
        self.rng = rng
        self.fired: Counter[Fault] = Counter()
        self.calm = False
        self.late_until = 0.0
        """The arrival time of the last message in flight."""
        self.cut: dict[Pair, Fault] = {}
        self._loss = rng.choice(profile.loss)
        self._double = rng.choice(profile.double)
        self._late = rng.choice(profile.late)
        self._network_s = rng.choice(profile.network_s)
        self._sync_s = rng.choice(profile.sync_s)
        self._write_s = rng.choice((0.0, 0.001, 0.02))
        self._apply_s = rng.choice((0.0, 0.0, 0.05))
        self._gather_s = rng.choice((None, None, 0.002, 0.03))
        self._unstaged = rng.choice(profile.unstaged)
        self.far = rng.choice(profile.far)
        self._lies = rng.choice(profile.lies)
        self._targeted_kinds = profile.targeted_kinds
        self._aimed_at = profile.aimed_at
        self._down_s = profile.down_s
        self._targets: list[TargetedFault] = []
        self._aims: dict[
            NodeId, tuple[tuple[type[Effect | Written | Pending], type[Message] | None], int]
        ] = {}
        self._cut_power: dict[NodeId, int] = {}
        self.full: set[NodeId] = set()
        self.failing: set[NodeId] = set()
        self.slow: set[NodeId] = set()
        self.sync_s: dict[NodeId, float] = {}
        """How long each sync takes on the nodes with a slow disk."""
        self.stalled_until: dict[NodeId, float] = {}
        """Until this time, a node's disk completes no sync."""
        self.sim: Simulator
        self.withheld: set[NodeId] = set()
        """Nodes that temporarily cannot download objects from other nodes."""
        self.brokered = False
        self.recording = False
        self._last_at: dict[Pair, float] = {}
        self._epoch: Counter[NodeId] = Counter()
        self._lost_as: dict[NodeId, Fault] = {}
        self._stalled: dict[NodeId, float] = {}
        self._recent: dict[NodeId, deque[tuple[Node, Envelope]]] = {}
        self._backlog: dict[NodeId, list[tuple[Node, Envelope]]] = {}
        self._sample: list[tuple[NodeId, NodeId, Envelope]] = []

    # ------------------------------------------------------------ messages

    def gathers(self, node: NodeId) -> float | None:
        return self._gather_s * self.rng.random() if self._gather_s else None

    def transmit(self, sim: Simulator, sender: Node, to: NodeId, envelope: Envelope) -> None:
        rng = self.rng
        self.fired[Fault.GATHERED] += len(envelope.messages) > 1
        if self.recording and len(self._sample) < SAMPLE_MAX:
            self._sample.append((sender.name, to, envelope))
        if self.calm:
            sim.after(
                0.005 * rng.random(), self._arrive, sim, sender, to, envelope, self._epoch[to]
            )
            return
        pair = (sender.name, to)
        fault = self.cut.get(pair)
        if fault is None and self._loss and rng.random() < self._loss:
            fault = Fault.DROP
        late_s = 0.0
        if fault is None and self._targets:
            delay_s = self._targeted_delay(sim.now, sender.name, to, envelope)
            if delay_s:
                self.fired[Fault.TARGETED] += 1
                if delay_s < 0:
                    fault = Fault.DROP
                else:
                    late_s = delay_s * rng.random()
        if fault is not None:
            self.fired[fault] += 1
            sim.refusals.silent(*pair)
            if sim.on_log is not None:
                sim.log(sender.name, f"lost on the way to {to} ({fault.value}): {envelope}")
            return
        if self._late and rng.random() < self._late:
            late_s += 8.0 * rng.random()
            self.fired[Fault.DELAY] += 1
        copies = 1
        if self._double and rng.random() < self._double:
            copies = 2
            self.fired[Fault.DUPLICATE] += 1
        for _ in range(copies):
            self._set_out(sim, sender, to, envelope, late_s + self._network_s * rng.random())

    def _set_out(
        self, sim: Simulator, sender: Node, to: NodeId, envelope: Envelope, delay_s: float
    ) -> None:
        at = sim.now + delay_s
        if (until := self._stalled.get(sender.name, 0.0)) > at:
            self.fired[Fault.STALL] += 1
            at = until + 0.001 * self.rng.random()
        pair = (sender.name, to)
        if at < self._last_at.get(pair, 0.0):
            self.fired[Fault.REORDER] += 1
        else:
            self._last_at[pair] = at
        self.late_until = max(self.late_until, at)
        if at - sim.now > self._network_s:
            sim.refusals.silent(*pair, lasts_s=at - sim.now)
        sim.after(at - sim.now, self._arrive, sim, sender, to, envelope, self._epoch[to])

    def _arrive(
        self, sim: Simulator, sender: Node, to: NodeId, envelope: Envelope, epoch: int
    ) -> None:
        if epoch != self._epoch[to] and self.rng.random() < 0.8:
            fault = self._lost_as[to]
            sim.refusals.silent(sender.name, to)
            self.fired[fault] += 1
            sim.log(sender.name, f"lost in the broker ({fault.value})")
            return
        if self.brokered:
            self._recent.setdefault(to, deque(maxlen=RECENT_MAX)).append((sender, envelope))
        sender.deliver(to, envelope)

    def absent(self, sim: Simulator, sender: Node, to: NodeId, envelope: Envelope) -> None:
        """Queues the envelope for a node that is down."""
        if self.brokered:
            waiting = self._backlog.setdefault(to, [])
            if len(waiting) < BACKLOG_MAX:
                waiting.append((sender, envelope))

    def back(self, sim: Simulator, name: NodeId) -> None:
        """Delivers the messages that were queued while the node was down."""
        for sender, envelope in self._backlog.pop(name, ()):
            self.fired[Fault.DELAY] += 1
            sim.after(0.01 * self.rng.random(), sender.deliver, name, envelope)

    # ------------------------------------------------------------ the broker

    def restart_broker(self, sim: Simulator) -> None:
        down_s = self.rng.uniform(0.05, 1.0)
        for name in sim.nodes:
            self.purge(sim, name, Fault.BROKER)
            self.stall(sim, name, down_s)

    def purge(self, sim: Simulator, name: NodeId, fault: Fault = Fault.PURGE) -> None:
        self._epoch[name] += 1
        self._lost_as[name] = fault
        for _ in self._backlog.pop(name, ()):
            self.fired[fault] += 1

    def stall(self, sim: Simulator, name: NodeId, seconds: float) -> None:
        self._stalled[name] = max(self._stalled.get(name, 0.0), sim.now + seconds)

    def redeliver(self, sim: Simulator, name: NodeId) -> None:
        for sender, envelope in self._recent.get(name, ()):
            self.fired[Fault.REDELIVERY] += 1
            sim.after(0.05 * self.rng.random(), sender.deliver, name, envelope)

    # ------------------------------------------------------------ intruders

    def intrude(self, sim: Simulator) -> None:
        """Simulates a network intruder who replays recorded messages or forges new ones.
        The intruder has no private keys."""
        if not self._sample:
            return
        sender, to, envelope = self.rng.choice(self._sample)
        if self.rng.random() < 0.5:
            self.fired[Fault.REPLAYED] += 1
            sim.nodes[sender].deliver(to, envelope)
            return
        forger = sender
        target = to
        message = envelope.messages[0]
        if isinstance(message, Vote):
            message = replace(message, kind=VoteKind.YES, signature=b"forged")
            forger = self.rng.choice([name for name in sim.nodes if name != to] or [sender])
        elif isinstance(message, Prepare):
            first = message.change.requests[0]
            made = replace(
                first, txn=TxnId(f"{first.txn}x"), packs=first.packs if first.replaces else ()
            )
            message = replace(message, change=replace(message.change, requests=(made,)))
        elif isinstance(message, Commit):
            forged = replace(message.certificate.decision, signature=b"forged")
            message = replace(message, certificate=replace(message.certificate, decision=forged))
        else:
            target = self.rng.choice([name for name in sim.nodes if name != forger] or [to])
            if target == to:
                return
        if self.believes(sim, target):
            sim.nodes[forger].deliver(target, replace(envelope, messages=(message,)))
        else:
            self.fired[Fault.FORGED] += 1
            sim.log(target, f"refuses a forged {type(message).__name__.lower()} of {forger}")

    def believes(self, sim: Simulator, receiver: NodeId) -> bool:
        """Whether a forged signature is accepted. tests/unit/broker/test_codec.py proves that real
        nodes reject one."""
        return False

    # ------------------------------------------------------------ targeted losses and delays

    def target_messages(self, names: tuple[NodeId, ...], faults_s: float) -> None:
        """Drops or delays one kind of message to or from certain nodes, for a while or for the
        whole schedule."""
        rng = self.rng
        kind = KINDS[rng.choice(self._targeted_kinds)]
        who: tuple[NodeId | None, NodeId | None] = rng.choice(
            (
                (rng.choice(names), None),
                (None, rng.choice(names)),
                (rng.choice(names), rng.choice(names)),
                (None, None),
            )
        )
        begins_at = rng.choice((0.0, rng.uniform(0, faults_s)))
        lasts_s = rng.choice((1.0, 2.5, faults_s))
        self._targets.append(
            TargetedFault(*who, kind, rng.choice((-1.0, 0.5, 3.0)), begins_at, begins_at + lasts_s)
        )

    def _targeted_delay(self, now: float, sender: NodeId, to: NodeId, envelope: Envelope) -> float:
        kinds = [type(tagged) for tagged in envelope.messages]
        for target in self._targets:
            if (
                target.kind in kinds
                and target.begins_at <= now < target.ends_at
                and target.sender in (None, sender)
                and target.to in (None, to)
                and self.rng.random() < 0.9
            ):
                return target.late_s
        return 0.0

    # ------------------------------------------------------------ direct HTTP

    def reaches(self, sim: Simulator, one: NodeId, other: NodeId) -> bool:
        """Whether a request can get through, which needs both directions of the link."""
        if self.calm or not self.cut:
            return True
        for pair in ((one, other), (other, one)):
            if fault := self.cut.get(pair):
                self.fired[fault] += 1
                sim.refusals.silent(*pair)
                return False
        return True

    def direct_delay(self) -> float:
        return 0.01 * self.rng.random()

    def keepalive_delay(self) -> float:
        return self.answer_delay()

    def answer_delay(self) -> float:
        return (0.01 if self.calm else self._network_s) * self.rng.random()

    def download_delay(self, node: NodeId) -> float:
        """Returns a random, sometimes long, download delay.
        May also schedule a crash or failed fsync for an upcoming write."""
        if self.calm:
            return self.direct_delay()
        draw = self.rng.random()
        if draw < 0.15:
            self.cut_power_soon(node)
        elif draw < 0.25:
            self._aims[node] = ((Written, None), 1)
            self.fragile = True
        elif draw < 0.3:
            self.failing.add(node)
        return self.rng.choice((0.01, 0.1, 1.5)) * self.rng.random()

    def backfill_delay(self) -> float:
        return (0.1 if self.calm else self.rng.choice((0.1, 4.0))) * self.rng.random()

    def lie(self) -> Lie | None:
        return (
            self.rng.choice(tuple(Lie))
            if not self.calm and self.rng.random() < self._lies
            else None
        )

    def may_stage(self, node: NodeId) -> bool:
        if self.calm or (
            node not in self.withheld
            and (not self._unstaged or self.rng.random() >= self._unstaged)
        ):
            return True
        self.fired[Fault.UNSTAGED] += 1
        self.sim.refusals.unable(node)
        return False

    # ------------------------------------------------------------ disks

    def journal_delays(self, node: NodeId) -> tuple[float, float]:
        rng = self.rng
        if self.calm:
            return 0.001 * rng.random(), 0.0
        if (stalled_s := self.stalled_until.get(node, 0.0) - self.sim.now) > 0:
            self.fired[Fault.DISK_STALL] += 1
            return 0.0, stalled_s
        if sync_s := self.sync_s.get(node):
            self.fired[Fault.SLOW_DISK] += 1
            # A write may have to wait for the sync before it.
            return 0.0, sync_s * rng.uniform(1, 2)
        if node in self.slow:
            self.fired[Fault.SLOW] += 1
            return self._write_s * rng.random(), 0.5 * rng.random()
        return self._write_s * rng.random(), self._sync_s * rng.random()

    def linger(self) -> float:
        return 0.3 * self.rng.random()

    def apply_delay(self) -> float:
        return self._apply_s * self.rng.random()

    def disk_fault(self, node: NodeId) -> DiskFault:
        if self.calm:
            return DiskFault.NONE
        if node in self.full:
            self.fired[Fault.FULL] += 1
            return DiskFault.REFUSED
        if node in self.failing:
            self.failing.remove(node)
            self.fired[Fault.FSYNC] += 1
            return DiskFault.FAILED
        return DiskFault.NONE

    # ------------------------------------------------------------ crashes

    def aim(self, name: NodeId) -> None:
        aims = [aim for aim in AIMS if self._aimed_at in ("", aim_name(aim))]
        self._aims[name] = (self.rng.choice(aims), self.rng.choice((1, 1, 2, 3)))
        self.fragile = True

    def cut_power_soon(self, name: NodeId) -> None:
        """Schedules a power cut during one of the node's next writes, after the write is logged but
        before it is fsynced."""
        self._cut_power[name] = self.rng.choice((1, 1, 2, 3))
        self.fragile = True

    def crashes(self, sim: Simulator, node: NodeId, before: Effect | Written | Pending) -> bool:
        if self.calm:
            return False
        if type(before) is Pending and node in self._cut_power:
            self._cut_power[node] -= 1
            if self._cut_power[node] <= 0:
                del self._cut_power[node]
                self.kill(sim, node, self.rng.choice((Fault.POWER_CUT, Fault.TORN)))
                return True
        aim = self._aims.get(node)
        if aim is None:
            return False
        (kind, message), left = aim
        if type(before) is not kind or (
            message is not None and type(getattr(before, "message", None)) is not message
        ):
            return False
        self._aims[node] = ((kind, message), left - 1)
        if left > 1:
            return False
        del self._aims[node]
        self.fired[Fault.AIMED] += 1
        self.kill(
            sim, node, self.rng.choice((Fault.CRASH, Fault.CRASH, Fault.POWER_CUT, Fault.TORN))
        )
        return True

    def kill(self, sim: Simulator, name: NodeId, fault: Fault, down_s: float | None = None) -> None:
        """Kills a node, and schedules its restart."""
        node = sim.nodes[name]
        rng = self.rng
        tail = len(node.disk.tail)
        loose = len(node.disk.loose) + (node.disk.applied > node.disk.marked)
        if fault is Fault.CRASH:
            node.crash()
        else:
            kept = rng.randint(0, tail - 1) if tail else 0
            node.crash(kept)
            if not tail and not (loose and fault is Fault.POWER_CUT):
                fault = Fault.CRASH
        self.fired[fault] += 1
        sim.log(name, f"died: {fault.value}")
        sim.after(
            rng.uniform(0.01, self._down_s) if down_s is None else down_s,
            self.restart,
            sim,
            name,
            node.epoch,
        )

    def restart(self, sim: Simulator, name: NodeId, epoch: int = 0) -> None:
        """Restarts a node after the crash identified by ``epoch``.
        Does nothing if the node is running or has crashed again."""
        node = sim.nodes[name]
        if node.up or (epoch and node.epoch != epoch):
            return
        sim.log(name, "STARTED")
        node.start()
        self.back(sim, name)

    def spread(self, node: NodeId) -> float:
        return self.rng.random()
