"""One random schedule: a cluster, some seconds of seeded faults, then a phase without faults, and
the checks at its end.

All randomness comes from the seed, so a seed determines the schedule in any process and with any
PYTHONHASHSEED. The state machines are the real ones. Disks, clocks and the network are simulated by
``tests/simulation/scenarios`` and ``random_conditions.py``. The invariants
(``scenarios/invariants.py``) are checked at every step. The calm phase injects no new faults, but
delayed messages still arrive and a minority may stay dead. In that phase everything must settle,
all voters must converge, and every node must be able to write and read.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise
from random import Random

from node.protocol.consensus.coordinator_states import State
from node.protocol.consensus.coordinator_states import State as Doing
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.events import Announced, Delayed, Listed, Withdrawn
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import ZERO_OID, NodeId, RefName, TxnId
from node.protocol.model.lfs import LfsUpdate, Lock
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.reads.barrier import moved
from node.protocol.recovery.epochs import MemberRecord, MemberState
from node.protocol.timing import Timing
from tests.simulation.faults import GENTLE, OUTAGES, PROFILES, SLOW, THIN, Fault, Profile
from tests.simulation.moves import Moves
from tests.simulation.networks import OUTAGE_S, Outages, ThinLinks
from tests.simulation.random_conditions import RandomConditions
from tests.simulation.scenarios.cluster_node import Node
from tests.simulation.scenarios.conditions import Occasion
from tests.simulation.scenarios.disk import Disk, new_epoch
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.links import Links
from tests.simulation.scenarios.simulator import Simulator
from tests.simulation.scenarios.values import FILES, REPOSITORY, creation, file, pack, update

CALM_S = 20.0
"""Everything must settle within this time after the faults end."""

LIMIT_S = 6.0
"""How long a request may wait in all.
Only the gentle profiles use the real limit, which is far longer."""

HANDOVER_SEEDS = 10**9
"""Seeds from this value upward select only fault profiles that include handovers."""

REGION_SEEDS = 2 * 10**9
"""Seeds from this value upward select the fault profile that includes read replicas."""

GENTLE_SEEDS = {7: SLOW, 17: SLOW, 13: THIN, 19: OUTAGES}
"""The profiles that a seed selects by its remainder modulo 20."""

Log = Callable[[float, NodeId, str], None]


class Schedule:
    """``run`` returns how often clients got each outcome, or raises ``Broken`` with the seed in the
    message."""

    def __init__(
        self,
        seed: int,
        on_log: Log | None = None,
        profiles: tuple[Profile, ...] = PROFILES,
        *,
        delegations: bool = True,
    ) -> None:
        """Without ``delegations``, the nodes neither delegate, claim early nor use round 0."""
        self.seed = seed
        self._announces = delegations
        self._rng = rng = Random(seed)
        if seed >= REGION_SEEDS:
            profiles = tuple(profile for profile in PROFILES if profile.bounded)
        elif seed >= HANDOVER_SEEDS:
            profiles = tuple(profile for profile in PROFILES if profile.handovers)
        elif delegations and profiles is PROFILES and seed % 20 in GENTLE_SEEDS:
            profiles = (GENTLE_SEEDS[seed % 20],)
        self.profile = profile = rng.choices(
            profiles, tuple(profile.weight or len(profiles) == 1 for profile in profiles)
        )[0]
        self.conditions = RandomConditions(rng, profile)
        size = rng.choice(profile.sizes)
        quorum = "all" if rng.random() < 0.08 else "majority"
        voters = min(rng.choice(profile.voters), size - 1) if profile.voters else 0
        first = VoterSet.of(NodeId(f"node-{n}") for n in range(1, (voters or size) + 1))
        history = [creation(first)] if rng.random() < 0.9 else []
        self._is_unlisted = delegations and not history
        losses = rng.choice(profile.amnesia)
        # turn_s=0 makes nodes preempt each other more often (C7).
        timing = Timing(turn_s=0.0) if seed % 3 == 0 else Timing()
        timing = timing if profile in GENTLE else replace(timing, limit_s=LIMIT_S)
        if profile.outages:
            timing = replace(timing, outage_s=OUTAGE_S)
        self.sim = self.conditions.sim = Simulator(
            size,
            self.conditions,
            timing=timing,
            quorum=quorum,
            on_log=on_log,
            history=history,
            amnesia=losses > 0,
            voters=voters,
        )
        self._crowd_rng = Random(f"crowds {seed}")
        self.sim.delegations = delegations and self._crowd_rng.random() < 0.7
        self.sim.keepalives = profile in GENTLE or (delegations and seed % 4 > 0)
        self._losses = losses
        self._snapshots: dict[NodeId, Disk] = {}
        self._names = self.sim.members.nodes
        self._spare = len(first.nodes) - first.majority
        self._submitted: dict[TxnId, tuple[NodeId, int, float]] = {}
        self._strained: set[NodeId] = set()
        """Nodes whose clients may have to wait longer, because the node is paused or its clock is
        wrong."""
        self._slept: set[NodeId] = set()
        self._stepped: set[NodeId] = set()
        """``_slept`` lists the nodes whose boot clock stood still.
        ``_stepped`` lists the nodes whose wall clock jumped."""
        self.served = 0
        faults: dict[Fault, Callable[[NodeId], object]] = {
            Fault.HANDOVER_PUSH: self._push,
            Fault.HANDOVER_READ: self._read,
            Fault.OWNER_DIES: self.conditions.aim,
            Fault.NEWCOMER_DIES: self._crash,
            Fault.NEWCOMER_FULL: self._fill,
            Fault.NEWCOMER_LAGS: self._withhold,
            Fault.REPLACED_CUT_OFF: self._strand,
        }
        if losses:
            faults[Fault.HANDOVER_LOSS] = self._lose_disk
        self._moves = Moves(rng, self.sim, self.conditions, self._begin, faults)
        self._network: ThinLinks | Outages | None = None

    def run(self) -> Counter[str]:
        try:
            return self._run()
        except Exception as error:
            text = (
                f"seed={self.seed} ({self.profile.name}) at {self.sim.now:.3f}: "
                f"{type(error).__name__}: {error}"
            )
            raise Broken(text) from error

    @property
    def fired(self) -> Counter[Fault]:
        return self.conditions.fired

    def _run(self) -> Counter[str]:
        self._plan()
        # A recent heartbeat was slow, so this node waits longer for its rivals.
        if self.profile.slow_s and self.seed % 2:
            name = self._crowd_rng.choice(self._names)
            self._strained.add(name)
            self.sim.nodes[name].feed(Delayed(self._crowd_rng.choice((0.3, 1.0, 2.0))))
        self.sim.run(self.profile.faults_s)
        rng = self._rng
        sim = self.sim
        while sim.links and sim.now < sim.timing.limit_s and self._transfers(sim.links):
            sim.run(sim.now + 0.5)
        # While a node has lost data, no other node may fail.
        lost = any(self._in_amnesia(name) for name in self._names)
        dead = []
        if sim.quorum == "majority" and rng.random() < 0.3 and not lost:
            dead = (
                self._moves.may_stay_dead() if sim.placed else rng.sample(self._names, self._spare)
            )
        if dead:
            self._end_faults(dead)
        self._end_faults([])
        self._finish_writes()
        if self._network:
            self._network.check(self._submitted)
        self._check_answers()
        for name in sim.invariants.reference.voters.nodes:
            sim.invariants.kept(name, sim.nodes[name].disk)
        return Counter(
            outcome.kind.value
            for outcomes in sim.invariants.outcomes.values()
            for outcome in outcomes
        )

    def _transfers(self, links: Links) -> bool:
        """Whether a push is still on its way over the thin links."""
        return links.busy or any(node.coordinator.busy for node in self.sim.nodes.values())

    # ------------------------------------------------------------ the plan

    def _plan(self) -> None:
        rng = self._rng
        profile = self.profile
        conditions = self.conditions
        names = self._names
        for _ in range(rng.randint(*profile.pushes)):
            self._at(self._push)
        for _ in range(rng.choice(profile.rivals)):
            self._at(self._rivals)
        for _ in range(rng.choice(profile.targeted)):
            conditions.target_messages(names, profile.faults_s)
        plans: tuple[tuple[tuple[int, ...], tuple[Callable[[], None], ...]], ...] = (
            (profile.reads, (self._read,)),
            (profile.crashes, (self._crash,)),
            (profile.aimed, (self._aim,)),
            (profile.power, (self._power,)),
            (profile.disks, (self._fill, self._fail, self._slow)),
            (profile.pauses, (self._pause,)),
            (profile.clocks, (self._jump, self._drift, self._wall)),
            (profile.cuts, (self._cut, self._cut_one_way)),
            (profile.suspicions, (self._suspect,)),
            (profile.withheld, (self._withhold,)),
            ((0, 1), (self._gossip,)),
            (profile.joins, (self._join,)),
            (profile.stranded, (self._strand,)),
            (profile.sweeps, (self._sweep,)),
        )
        for counts, kinds in plans:
            for _ in range(rng.choice(counts)):
                self._at(rng.choice(kinds))
        if self.sim.placed:
            for counts, move in (
                (profile.handovers, self._moves.hand_over),
                (profile.labels, self._moves.label),
            ):
                for _ in range(rng.choice(counts)):
                    self._at(move)
        for _ in range(profile.bounded):
            self._at(self._read_nearby)
        for _ in range(profile.files):
            self._at(self._two_with_files)
        for _ in range(self._losses):
            if rng.random() < 0.5:
                self._at(self._take_snapshot)
            self._at(self._lose_disk)
        trouble = rng.choice(profile.broker)
        if trouble:
            conditions.brokered = True
            for _ in range(trouble):
                self._at(
                    rng.choice((self._restart_broker, self._purge, self._stall, self._redeliver))
                )
        intrusions = rng.choice(profile.intruders)
        if intrusions:
            conditions.recording = self.sim.forgers = True
            for _ in range(intrusions * 4):
                self.sim.after(rng.uniform(0, profile.faults_s + 3.0), conditions.intrude, self.sim)
        if profile.bits_per_s:
            self._network = ThinLinks(rng, self.sim, conditions, self._begin)
            self._network.plan(rng.choice(profile.bits_per_s), profile.faults_s)
            return
        if profile.outages:
            self._network = Outages(rng, self.sim, conditions, self._push)
            self._network.plan(rng.choice(profile.outages))
        if self.sim.delegations:
            self._plan_crowd()
        if profile.slow_s:
            self._plan_slow_disks()
        if self._announces:
            self._plan_announcements()

    def _plan_slow_disks(self) -> None:
        self.conditions.sync_s = dict.fromkeys(self._some(), self._rng.choice(self.profile.slow_s))
        for _ in range(self._rng.choice(self.profile.stalls)):
            self._at(self._stall_disks)

    def _stall_disks(self) -> None:
        self.conditions.stalled_until |= dict.fromkeys(
            self._some(), self.sim.now + self._rng.uniform(1.0, 8.0)
        )

    def _some(self) -> list[NodeId]:
        return self._rng.sample(
            self._names, self._rng.choice((1, len(self._names) - 1, len(self._names)))
        )

    def _plan_announcements(self) -> None:
        """Plans requests for refs, of which only some are followed by a push (C13)."""
        rng = Random(f"announcements {self.seed}")
        for _ in range(rng.choice((0, 0, 3, 8))):
            at_s = rng.uniform(0, self.profile.faults_s - 0.1)
            name = rng.choice(self._names)
            self.sim.after(at_s, self._announce, name)
            if rng.random() < 0.5:
                self.sim.after(at_s + 0.1 * rng.random(), self._push, name)

    def _announce(self, name: NodeId) -> None:
        node = self.sim.nodes[name]
        if node.awake:
            coordinator = node.coordinator
            before = coordinator.last_round
            node.feed(Announced())
            self.sim.occasions[Occasion.CLAIMED_EARLY] += coordinator.last_round > before

    def _plan_crowd(self) -> None:
        """Plans a burst of overlapping pushes. The round's owner may fail during the burst (C9)."""
        rng = self._crowd_rng
        lasts_s = rng.choice((0.05, 0.3, 1.0))
        begins_s = rng.uniform(0, self.profile.faults_s - lasts_s)
        for _ in range(rng.choice((0, 4, 8))):
            self.sim.after(begins_s + lasts_s * rng.random(), self._push)
        if rng.random() < 0.3:
            self.sim.after(begins_s + lasts_s * rng.random(), self._crash_owner)
        for _ in range(rng.choice((0, 0, 1, 3))):
            self.sim.after(begins_s + (lasts_s + 0.3) * rng.random(), self._look_up)
        for _ in range(rng.choice((0, 0, 2))):
            self.sim.after(begins_s + lasts_s * rng.random(), self._withdraw)

    def _withdraw(self) -> None:
        waiting = [txn for txn in self._submitted if txn not in self.sim.invariants.outcomes]
        if waiting:
            txn = self._crowd_rng.choice(waiting)
            node = self.sim.nodes[self._submitted[txn][0]]
            if node.awake:
                self.sim.refusals.exempt.add(txn)
                node.feed(Withdrawn(txn))

    def _look_up(self) -> None:
        node = self.sim.nodes[self._crowd_rng.choice(self._names)]
        if node.awake and self.sim.invariants.delegated:
            node.delegation.look_up()

    def _crash_owner(self) -> None:
        promised = max(node.disk.record.promised for node in self.sim.nodes.values())
        if promised.node in self.sim.nodes:
            self._crash(promised.node)

    def _at(self, what: Callable[..., object], *args: NodeId) -> None:
        self.sim.after(self._rng.uniform(0, self.profile.faults_s), what, *args)

    def _any(self) -> NodeId:
        """Picks a random node, usually a voter."""
        voting = self.sim.placed and self._rng.random() < 0.8
        return self._rng.choice(
            self.sim.invariants.reference.voters.nodes if voting else self._names
        )

    def _begin(self, node: Node) -> TxnId:
        txn = TxnId(f"t{len(self._submitted) + 1}")
        self._submitted[txn] = (node.name, node.epoch, self.sim.now)
        return txn

    def _crash(self, name: NodeId | None = None) -> None:
        name = name or self._any()
        if self.sim.nodes[name].up:
            self.conditions.kill(
                self.sim, name, self._rng.choice((Fault.CRASH, Fault.POWER_CUT, Fault.TORN))
            )

    def _aim(self) -> None:
        self.conditions.aim(self._any())

    def _power(self) -> None:
        self.conditions.cut_power_soon(self._any())

    def _take_snapshot(self) -> None:
        name = self._any()
        self._snapshots[name] = self.sim.nodes[name].disk.copy()

    def _in_amnesia(self, name: NodeId) -> bool:
        disk = self.sim.nodes[name].disk
        return (
            disk.member_record.state is not MemberState.MEMBER or disk.set_back or disk.unrestored
        )

    def _lose_disk(self, name: NodeId | None = None) -> bool:
        """Destroys, rolls back or damages a disk, unless more nodes would then be faulty than the
        guarantees allow."""
        sim = self.sim
        rng = self._rng
        conditions = self.conditions
        old = [name for name in self._names if name in self._snapshots]
        name = name or (rng.choice(old) if old and rng.random() < 0.7 else self._any())
        others = sum(self._in_amnesia(other) for other in self._names if other != name)
        if others >= self._spare or self._in_amnesia(name):
            return False
        node = sim.nodes[name]
        fault = (
            Fault.SNAPSHOT
            if name in self._snapshots
            else rng.choice((Fault.WIPE, Fault.WIPE, Fault.FLIP))
        )
        if fault is Fault.SNAPSHOT and self._snapshots[name].epoch == node.disk.epoch:
            return False  # restoring this snapshot would lose no data
        if node.up:
            node.crash()
        sim.invariants.destroyed(name, node.disk)
        if fault is Fault.SNAPSHOT:
            node.disk = self._snapshots.pop(name)
            node.disk.set_back = True
        else:
            disk = Disk(
                Register(REPOSITORY, sim.voters),
                epoch=new_epoch(f"{name} of {sim.now}"),
                member_record=MemberRecord(MemberState.NEW),
            )
            if fault is Fault.FLIP:
                # The damaged rows are dropped and fetched again. The journal keeps its identity.
                disk.epoch = node.disk.epoch
                disk.enrolled = node.disk.enrolled
                disk.member_record = replace(
                    node.disk.member_record, state=MemberState.REJOINING, reason="a row is damaged"
                )
            node.disk = disk
        conditions.fired[fault] += 1
        sim.log(name, f"died: {fault.value}")
        sim.after(
            rng.choice((0.02, 0.5, 2.0)) * rng.random(), conditions.restart, sim, name, node.epoch
        )
        return True

    def _fill(self, name: NodeId | None = None) -> None:
        name = name or self._any()
        self.conditions.full.add(name)
        self.sim.after(self._rng.uniform(0.1, 2.0), self.conditions.full.discard, name)

    def _fail(self) -> None:
        name = self._any()
        self.conditions.failing.add(name)
        self.sim.after(self._rng.uniform(0.2, 2.0), self._restart_failed, name)

    def _restart_failed(self, name: NodeId) -> None:
        """Restarts the process, as a supervisor would.
        The write whose fsync failed may or may not be on the disk."""
        node = self.sim.nodes[name]
        if node.up and node.disk.failed and not self.conditions.calm:
            node.crash(self._rng.randint(0, len(node.disk.tail)))
            self.conditions.restart(self.sim, name)

    def _slow(self) -> None:
        name = self._any()
        self.conditions.slow.add(name)
        self.sim.after(self._rng.uniform(0.5, 2.0), self.conditions.slow.discard, name)

    def _withhold(self, name: NodeId | None = None) -> None:
        name = name or self._any()
        self.conditions.withheld.add(name)
        self.sim.after(self._rng.uniform(0.5, 4.0), self.conditions.withheld.discard, name)

    def _pause(self) -> None:
        node = self.sim.nodes[self._any()]
        if node.up:
            node.paused_until = (
                self.sim.now + self._rng.choice((0.1, 1.0, 4.0)) * self._rng.random()
            )
            self._strained.add(node.name)
            self.sim.refusals.silent(node.name, lasts_s=node.paused_until - self.sim.now)
            self.conditions.fired[Fault.PAUSE] += 1
            self.sim.log(node.name, "PAUSED")

    def _jump(self) -> None:
        node = self.sim.nodes[self._any()]
        seconds = self._rng.choice((0.3, 3.0, 100.0)) * self._rng.random()
        self._strained.add(node.name)
        self.conditions.fired[Fault.CLOCK] += 1
        self.sim.refusals.unable(node.name)
        self.sim.log(node.name, f"its clock leaps by {seconds:.3f} s")
        if node.up:
            node.jump(seconds)
        else:
            node.skew_s += seconds

    def _drift(self) -> None:
        node = self.sim.nodes[self._any()]
        now = self.sim.now
        rate = self._rng.uniform(0.8, 1.2)
        self._strained.add(node.name)
        node.skew_s += now * (node.rate - rate)
        node.rate = rate
        self.conditions.fired[Fault.DRIFT] += 1

    def _wall(self, name: NodeId | None = None) -> None:
        node = self.sim.nodes[name or self._any()]
        # A bounded read needs a correct boot clock or a correct wall clock (B2).
        if node.name in self._slept:
            return
        self._stepped.add(node.name)
        node.wall_skew_s = self._rng.uniform(-1e6, 1e6)
        self.conditions.fired[Fault.WALL] += 1

    def _cut(self) -> None:
        names = list(self._names)
        self._rng.shuffle(names)
        side = self._rng.randint(0, len(names))
        self._sever([(one, other) for one in names[:side] for other in names[side:]], both=True)

    def _cut_one_way(self) -> None:
        one = self._any()
        others = [name for name in self._names if name != one and self._rng.random() < 0.7]
        into = self._rng.random() < 0.5
        self._sever([(other, one) if into else (one, other) for other in others], both=False)

    def _sever(self, pairs: list[tuple[NodeId, NodeId]], *, both: bool) -> None:
        cut = self.conditions.cut
        fault = Fault.CUT if both else Fault.ONE_WAY
        every = [*pairs, *((other, one) for one, other in pairs)] if both else pairs
        cut.update(dict.fromkeys(every, fault))
        self.sim.after(self._rng.uniform(0.1, 3.0), self._mend, every)

    def _mend(self, pairs: list[tuple[NodeId, NodeId]]) -> None:
        for pair in pairs:
            self.conditions.cut.pop(pair, None)

    def _restart_broker(self) -> None:
        self.conditions.restart_broker(self.sim)

    def _purge(self) -> None:
        self.conditions.purge(self.sim, self._any())

    def _stall(self) -> None:
        self.conditions.stall(self.sim, self._any(), self._rng.uniform(0.1, 3.0))

    def _redeliver(self) -> None:
        self.conditions.redeliver(self.sim, self._any())

    def _suspect(self) -> None:
        node = self.sim.nodes[self._any()]
        others = [name for name in self._names if name != node.name]
        if node.open and others:
            suspected = frozenset(self._rng.sample(others, self._rng.randint(0, len(others))))
            node.suspect(suspected)
            self.conditions.fired[Fault.SUSPICION] += len(suspected)
            lasts_s = self._rng.uniform(0.1, 2.0)
            self.sim.refusals.silent(node.name, *suspected, lasts_s=lasts_s)
            self.sim.after(lasts_s, self._trust, node.name)

    def _trust(self, name: NodeId) -> None:
        if self.sim.nodes[name].open:
            self.sim.nodes[name].suspect(frozenset())

    # ------------------------------------------------------------ clients

    def _rivals(self) -> None:
        voters = self.sim.invariants.reference.voters.nodes
        names = self._rng.sample(voters, min(self._rng.choice((2, 2, 3)), len(voters)))
        if sum(self.sim.nodes[name].open for name in names) > 1:
            self.conditions.fired[Fault.RIVALS] += 1
        for name in names:
            self._push(name)

    def _push(self, name: NodeId | None = None) -> None:
        node = self.sim.nodes[name or self._any()]
        rng = self._rng
        if not node.awake:
            return
        txn = self._begin(node)
        draw = rng.random()
        if self._is_unlisted:
            self._is_unlisted = False
            node.feed(Listed())
            self.sim.occasions[Occasion.UNCLAIMED] += node.coordinator.state is State.OWNING
        if draw < 0.06 or not node.register.exists:
            node.submit(txn, ChangeKind.CREATE if draw < 0.95 else ChangeKind.DELETE, ())
        elif draw < 0.09:
            node.submit(txn, ChangeKind.DELETE, ())
        else:
            branch = rng.choice(("main", "topic", txn))
            known = node.register.refs.get(RefName(f"refs/heads/{branch}"))
            made = update(branch, "-", f"{txn}")
            if len(self._submitted) % 8 == 0:
                node.submit(txn, ChangeKind.UPDATE, (), head=RefName(f"refs/heads/{branch}"))
                return
            old = known.oid if known and rng.random() < 0.9 else ZERO_OID
            made = type(made)(made.ref, old, made.new)
            # Some pushes resend the branch's pack, even after a repack has replaced that pack.
            node.submit(
                txn, ChangeKind.UPDATE, (made,), rng.choice(((), (), (pack(txn),), (pack(branch),)))
            )

    def _join(self) -> None:
        node = self.sim.nodes[self._any()]
        rng = self._rng
        if node.awake and node.register.packs:
            listed = sorted(node.register.packs)
            txn = self._begin(node)
            count = rng.choice((len(listed), rng.randint(1, len(listed))))
            node.join(txn, rng.sample(listed, count))

    def _sweep(self) -> None:
        self.sim.after(self._rng.choice((0.005, 0.1)) * self._rng.random(), self._revive)
        node = self.sim.nodes[self._any()]
        if node.awake and node.register.exists:
            txn = self._begin(node)
            node.sweep(txn)

    def _revive(self) -> None:
        node = self.sim.nodes[self._any()]
        reference = self.sim.invariants.reference
        if node.awake:
            stored = reference.objects(node.register.packs)
            unreached = stored - reference.reached(node.register.refs)
            words = [
                word for word in ("main", "topic", *self._submitted) if pack(word).name in unreached
            ]
            if words:
                txn = self._begin(node)
                self.sim.occasions[Occasion.REVIVED] += 1
                node.revive(txn, self._rng.choice(words))

    def _two_with_files(self) -> None:
        self._with_files()
        self.sim.after(0.01 * self._rng.random(), self._with_files)

    def _with_files(self) -> None:
        node = self.sim.nodes[self._any()]
        rng = self._rng
        if not (node.awake and node.register.exists):
            return
        txn = TxnId(f"t{len(self._submitted) + 1}")
        word = rng.choice(FILES)
        draw = rng.random()
        self._submitted[txn] = (node.name, node.epoch, self.sim.now)
        if draw < 0.2:
            held = node.register.locks.get("a")
            node.submit(
                txn,
                ChangeKind.LOCK,
                (),
                lfs=LfsUpdate(unlocks=held, locks=None if held else Lock(txn, "a", "al", 0)),
            )
        elif draw < 0.6 and node.unneeded():
            node.drop(txn)
        elif file(word).sha256 in node.register.files:
            node.point(txn, word)
        else:
            node.upload(txn, word)

    def _strand(self, name: NodeId | None = None) -> None:
        name = name or self._any()
        self._push(name)
        pairs = [(name, other) for other in self._names if other != name]
        self.sim.after(
            self._rng.choice((0.005, 0.05)) * self._rng.random(),
            lambda: self._sever(pairs, both=True),
        )

    def _read(self, name: NodeId | None = None) -> None:
        node = self.sim.nodes[name or self._any()]
        if node.awake:
            node.read(4.0, self._count_read)

    def _read_nearby(self) -> None:
        rng = self._rng
        sim = self.sim
        others = [name for name in self._names if name not in sim.invariants.reference.voters.nodes]
        name = rng.choice(others if others and rng.random() < 0.8 else self._names)
        max_age_s = rng.choice((0.3, 1.0, 3.0))
        for number in range(12):
            sim.after(0.15 * (number + rng.random()), self._read_bounded, name, max_age_s)
        trouble = rng.choice((None, self._wall, self._sleep))
        if trouble:
            sim.after(rng.uniform(0.2, 1.0), trouble, name)

    def _read_bounded(self, name: NodeId, max_age_s: float) -> None:
        node = self.sim.nodes[name]
        if node.awake:
            node.bounded.read(max_age_s, 4.0)

    def _sleep(self, name: NodeId) -> None:
        node = self.sim.nodes[name]
        seconds = self._rng.uniform(0.2, 1.5)
        if node.awake and name not in self._stepped and not self.conditions.calm:
            self._slept.add(name)
            self._strained.add(name)
            node.paused_until = self.sim.now + seconds
            self.sim.refusals.silent(name, lasts_s=seconds)
            node.bounded.stood_still_s += seconds * node.rate
            self.conditions.fired[Fault.SUSPENDED] += 1
            self.sim.log(name, "SUSPENDED")

    def _count_read(self, value: Register) -> None:
        self.served += 1

    def _gossip(self) -> None:
        self._learn_of_others(self._any())

    def _learn_of_others(self, name: NodeId) -> None:
        """Simulates anti-entropy.
        The node learns a peer's latest version, and fetches the history that it lacks."""
        node = self.sim.nodes[name]
        other = self.sim.nodes[self._any()]
        # With many nodes, picking peers at random would take too long.
        if self.sim.placed and self.conditions.calm:
            other = max(
                self.sim.nodes.values(), key=lambda each: each.open * len(each.disk.history)
            )
        if (
            node.open
            and other.open
            and other is not node
            and name in other.disk.register.voters.nodes
        ):
            position = other.disk.register.position
            node.catch_up(position.version, (other.name,), position)

    def _find_voters(self, node: Node) -> None:
        """Simulates the rebalancer. If a voter cannot reach a majority, it queries the nodes that
        should store the repository. In the simulation, those nodes are always the current
        voters."""
        nodes = self.sim.nodes
        known = node.register.voters.nodes if node.open else ()
        if (
            node.name in known
            and sum(nodes[name].up for name in known) < node.register.voters.majority
        ):
            for other in (nodes[name] for name in self.sim.invariants.reference.voters.nodes):
                later = moved(node.register.voters, other.status()) if other.open else None
                if later:
                    node.catch_up(later.committed.version, later.voters.nodes, later.committed)

    # ------------------------------------------------------------ the end

    def _end_faults(self, dead: list[NodeId]) -> None:
        """Ends all faults, but keeps the ``dead`` nodes down.
        The other nodes must finish all pending work and keep serving."""
        sim = self.sim
        conditions = self.conditions
        conditions.calm = True
        conditions.fragile = False
        conditions.cut.clear()
        live = [name for name in self._names if name not in dead]
        for name in self._names:
            node = sim.nodes[name]
            if node.up and (node.disk.failed or name in dead):
                node.crash()
            if name in live:
                conditions.restart(sim, name)
        for name in live:
            if sim.nodes[name].open:
                sim.nodes[name].suspect(frozenset(dead))
        began = sim.now
        reason: str | None = "not checked yet"
        while reason is not None and sim.now < began + CALM_S:
            sim.run(sim.now + 0.5)
            for name in live:
                self._learn_of_others(name)
                if sim.placed and sim.now > began + CALM_S / 2:
                    self._find_voters(sim.nodes[name])
            reason = self._unsettled(live)
            if reason is None and sim.now < conditions.late_until:
                # Late messages arrive, and may start new work.
                sim.run(conditions.late_until + 0.01)
                reason = self._unsettled(live)
        if reason is not None:
            raise Broken(
                f"after {sim.now - began:.1f} s without faults, with {dead or 'nobody'} dead, "
                f"{reason}"
            )
        live = [name for name in live if name in sim.invariants.reference.voters.nodes]
        draw = self._rng.random()
        if not dead or draw < 0.3:
            self._check_alive(live if draw < 0.05 else [self._rng.choice(live)])

    def _unsettled(self, live: list[NodeId]) -> str | None:
        """Describes what has not settled.
        Returns ``None`` if the voters agree, all nodes are idle, and nothing is in doubt."""
        voters = self.sim.invariants.reference.voters
        nodes = sorted(
            (self.sim.nodes[name] for name in live), key=lambda node: node.name not in voters.nodes
        )
        first = nodes[0].disk.register
        for node in nodes:
            disk = node.disk
            if node.paused_until > self.sim.now:
                # Ending a pause early would reorder the node's waiting events.
                return f"{node.name} stands still"
            if not node.open:
                return f"{node.name} is not back: {disk.member_record}, {node.membership.machine!r}"
            if node.name not in voters.nodes:
                if node.coordinator.busy or disk.record.in_doubt is not None:
                    return (
                        f"{node.name} does not learn that it was replaced: {node.coordinator!r}, "
                        f"{node.voter!r}"
                    )
                continue
            if node.register.voters != voters:
                return f"{node.name} does not learn of the last handover"
            if (
                disk.tail
                or disk.record.in_doubt is not None
                or disk.register.position != first.position
            ):
                return (
                    "not all are settled: "
                    f"{[(n.disk.record, n.coordinator, n.voter) for n in nodes]}"
                )
            if disk.register.refs != first.refs or node.register != disk.register:
                return f"{node.name} has other refs than {nodes[0].name}"
            if disk.skipped and self.sim.invariants.anybody_has(disk.skipped, live):
                return f"{node.name} does not get the skipped version {disk.skipped}"
            if node.coordinator.busy or node.coordinator.state not in (Doing.IDLE, Doing.OWNING):
                return f"{node.name} is still busy: {node.coordinator!r}"
        return None

    def _check_answers(self) -> None:
        for txn, (name, epoch, _) in self._submitted.items():
            outcomes = self.sim.invariants.outcomes.get(txn, [])
            if self.sim.nodes[name].epoch == epoch and (
                not outcomes or not (outcomes[-1].settled or txn in self.sim.invariants.skipped)
            ):
                raise Broken(f"{txn} of {name} has no settled answer: {outcomes}")
        timing = self.sim.timing
        for txn, at in self.sim.invariants.answered_at.items():
            name, _, submitted_at = self._submitted[txn]
            active_at = sorted(
                when for when in self.sim.nodes[name].active_at if submitted_at < when < at
            )
            longest_s = max(
                later - earlier for earlier, later in pairwise((submitted_at, *active_at, at))
            )
            # A node hears nothing while its bytes are in transit.
            excused = name in self._strained or self.sim.links
            if not excused and longest_s > timing.prepare_s + timing.doubt_s + 0.2:
                raise Broken(
                    f"{txn} waited {longest_s:.3f} s for its first answer, "
                    "and nothing happened meanwhile"
                )
            if (
                name not in self._strained
                and at - submitted_at > timing.limit_s + timing.abort_s + 0.2
            ):
                raise Broken(f"{txn} waited {at - submitted_at:.3f} s for its first answer")
            if self.sim.keepalives and txn not in self.sim.invariants.skipped:
                self.sim.refusals.check(
                    txn, name, submitted_at, at, self.sim.invariants.outcomes[txn][0]
                )

    def _finish_writes(self) -> None:
        """Waits for the journal writes in progress.
        A slow write may outlast the faults, and later ones wait for it (J1)."""
        sim = self.sim
        give_up_at = sim.now + CALM_S
        while any(node.up and node.writing for node in sim.nodes.values()) and sim.now < give_up_at:
            sim.run(sim.now + 0.5)

    def _check_alive(self, names: list[NodeId]) -> None:
        """Checks that every node can write, and sometimes also that a read sees the write."""
        self._finish_writes()
        for name in names if self.profile.slow_s else ():
            self.sim.nodes[name].feed(Delayed(0.0))
        sim = self.sim
        for name in names:
            txn = TxnId(f"t{len(self._submitted) + 1}")
            node = sim.nodes[name]
            self._submitted[txn] = (name, node.epoch, sim.now)
            exists = node.register.exists
            made = (update(txn, "-", txn),) if exists else ()
            node.submit(
                txn,
                ChangeKind.UPDATE if exists else ChangeKind.CREATE,
                made,
                (pack(txn),) if exists else (),
            )
            sim.run(sim.now + 1.0)
            outcomes = sim.invariants.outcomes.get(txn, [])
            if (
                outcomes
                and outcomes[-1].kind is OutcomeKind.ABORTED
                and name not in sim.invariants.reference.voters.nodes
            ):
                # While claiming a round, this node learned from a restarted peer that it is no
                # longer a voter (P15).
                continue
            if not outcomes or outcomes[-1].kind is not OutcomeKind.COMMITTED:
                raise Broken(f"without faults, {txn} of {name} has the outcomes {outcomes}")
            if self._rng.random() < 0.7:
                continue
            before = sim.invariants.reads
            node.read(2.0, self._count_read)
            sim.run(sim.now + 0.5)
            if sim.invariants.reads == before:
                raise Broken(f"without faults, a read at {name} is not served")
