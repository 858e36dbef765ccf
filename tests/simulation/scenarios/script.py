"""Golden transcripts: files of commands and expected results. Tests rerun and compare them, or
rewrite them on request.

A file consists of blocks: commands, a line ``----``, then the results, up to an empty line. Lines
that begin with ``#`` are comments. A message takes 10 ms, a journal write 1 ms, and a direct query
5 ms. Nothing is random.

    cluster 3 [all] [amnesia]     three voters at version 1, no owner; "all" sets the quorum,
                                  "amnesia" allows disk loss
    placed 5 3 [all] [amnesia]    like "cluster", but with five members, of which the first three
                                  vote
    handover NODE TXN 1 2 4       make node-1, node-2 and node-4 the voters
    leave NODE                    the node drops its copy, if that is allowed (P13)
    handing                       from now on, pushes may be delegated to the owner of the round
                                  (C9)
    quiet                         from now on, nodes send no keepalives (C14)
    thin MBITS                    from now on, each node sends at most that many Mbit/s (C16)
    bulky NODE TXN KB             one push whose ref updates have about that size
    lookup NODE                   ask the node for the outcome of all pushes that were delegated
                                  (C12)
    wipe NODE                     the node dies and its disk is lost; after a start it has to rejoin
                                  (R4)
    snapshot NODE / restore NODE  copy the node's disk / kill the node and roll its disk back to
                                  that copy
    push NODE TXN BRANCH OLD NEW [pack]     a, b … stand for git commits, and - stands for no commit
    branches NODE TXN COUNT       one push that creates COUNT branches
    join NODE TXN                 replace all packs that the node lists with one pack (K1)
    sweep NODE TXN                submit a sweep if the node knows of a pending mark, and otherwise
                                  a mark (K3)
    revive NODE TXN PUSH          create a branch at the object that the earlier push PUSH added,
                                  without sending a pack
    lock NODE TXN                 lock a file (L11)
    delete|create NODE TXN        delete or create the repository
    spoil NODE                    corrupt the value in the node's memory by adding a branch that is
                                  not in the history
    run SECONDS                   let time pass
    drop|hold|double KIND FROM TO [COUNT]   lose, hold back or duplicate the next COUNT (default 1)
                                            messages of that kind
                                  TO may be a list, such as node-2,node-3
    echo KIND FROM TO             deliver the next message of that kind, and hold back a duplicate
    release [reversed]            deliver the messages that were held back
    crash NODE [before WHAT]      crash now, or just before the next effect named WHAT (decide, send
                                  commit, reply vote …)
    start NODE / cut NODE / heal  start a crashed node / cut a node off from all others / reconnect
                                  all nodes
    suspect NODE [NODE …]         the first node suspects that the others are dead; with no others,
                                  it suspects no node
    calm                          drop all rules and reconnect all nodes
    withhold NODE / supply NODE   block / unblock the node's object downloads from its peers
    read NODE                     make a linearizable read
    state                         print the state of every journal
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from node.protocol.effects import Effect, Reply, Send
from node.protocol.events import Written
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import NodeId, RefName, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import Ref
from node.protocol.model.register import Register
from node.protocol.recovery.epochs import MemberRecord, MemberState
from tests.simulation.scenarios.conditions import Conditions
from tests.simulation.scenarios.descriptions import describe, describe_record
from tests.simulation.scenarios.disk import Disk, new_epoch
from tests.simulation.scenarios.envelope import Envelope
from tests.simulation.scenarios.links import Links
from tests.simulation.scenarios.simulator import Simulator
from tests.simulation.scenarios.values import (
    REPOSITORY,
    bulky_updates,
    creation,
    locking,
    oid,
    pack,
    update,
)


@dataclass(slots=True)
class Rule:
    """A fault to apply to the next messages of one kind between two nodes.
    ``left`` is the number of messages remaining."""

    what: str
    kind: str
    sender: str
    to: str
    left: int


class ScriptedConditions(Conditions):
    """Conditions in which only the script causes faults."""

    def __init__(self) -> None:
        self.rules: list[Rule] = []
        self.held: list[tuple[NodeId, NodeId, Envelope]] = []
        self.away: set[NodeId] = set()
        self.without_objects: set[NodeId] = set()
        self.crash_before: dict[NodeId, str] = {}

    def deliveries(
        self, sim: Simulator, sender: NodeId, to: NodeId, envelope: Envelope
    ) -> list[float]:
        (message,) = envelope.messages
        kind = type(message).__name__.lower()
        for rule in self.rules:
            if (rule.kind, rule.sender, rule.to) == (kind, sender, to) and rule.left > 0:
                rule.left -= 1
                if rule.what in ("hold", "echo"):
                    self.held.append((sender, to, envelope))
                    sim.log(sender, f"kept back on the way to {to}: {describe(message)}")
                    return [float("inf") if rule.what == "hold" else self.network_s]
                return [] if rule.what == "drop" else [self.network_s, self.network_s * 2]
        return super().deliveries(sim, sender, to, envelope)

    def reaches(self, sim: Simulator, one: NodeId, other: NodeId) -> bool:
        return one not in self.away and other not in self.away

    def may_stage(self, node: NodeId) -> bool:
        return node not in self.without_objects

    def crashes(self, sim: Simulator, node: NodeId, before: Effect | Written) -> bool:
        wanted = self.crash_before.get(node)
        if wanted is None or wanted != effect_name(before):
            return False
        del self.crash_before[node]
        return True


def effect_name(effect: Effect | Written) -> str:
    """Returns the effect's name in scripts, such as ``decide``, ``send commit`` or
    ``reply vote``."""
    name = type(effect).__name__.lower()
    if isinstance(effect, Send | Reply):
        return f"{name} {type(effect.message).__name__.lower()}"
    return name


class Script:
    """Runs one file's blocks in order."""

    def __init__(self) -> None:
        self._conditions = ScriptedConditions()
        self._sim: Simulator | None = None
        self._transcript: list[str] = []
        self._snapshots: dict[NodeId, Disk] = {}

    @property
    def transcript(self) -> list[str]:
        return self._transcript

    def play(self, text: str) -> str:
        """Runs a script, and returns its text with the results of this run."""
        out: list[str] = []
        lines = iter(text.splitlines())
        block: list[str] = []
        for line in lines:
            if line != "----":
                out.append(line)
                block.append(line)
                continue
            for old in lines:
                if not old:
                    break
            for command in block:
                if command and not command.startswith("#"):
                    self.do(command)
            block = []
            out += ["----", *(self._transcript or ["(nothing)"]), ""]
            self._transcript = []
        while out and not out[-1]:
            out.pop()
        return "\n".join(out) + "\n"

    @property
    def sim(self) -> Simulator:
        assert self._sim is not None, "a script begins with 'cluster'"
        return self._sim

    def do(self, command: str) -> None:
        name, *words = command.split()
        doing: Callable[..., Any] = getattr(self, f"_do_{name}")
        doing(*words)

    def _record(self, now: float, node: NodeId, text: str) -> None:
        self._transcript.append(f"{now:7.3f}  {node}  {text}")

    def _do_cluster(self, size: str, *words: str) -> None:
        self._do_placed(size, "0", *words)

    def _do_placed(self, size: str, first: str, *words: str) -> None:
        voters = VoterSet.of(NodeId(f"node-{n}") for n in range(1, (int(first) or int(size)) + 1))
        amnesia = "amnesia" in words
        quorum = next((word for word in words if word != "amnesia"), "majority")
        self._sim = Simulator(
            int(size),
            self._conditions,
            quorum=quorum,
            on_log=self._record,
            history=[creation(voters)],
            amnesia=amnesia,
            voters=int(first),
        )

    def _do_handover(self, node: str, txn: str, *numbers: str) -> None:
        self._record(self.sim.now, NodeId(node), f"handover {txn}: to {', '.join(numbers)}")
        self.sim.nodes[NodeId(node)].mover.hand_over(
            TxnId(txn), (NodeId(f"node-{n}") for n in numbers)
        )

    def _do_handing(self) -> None:
        self.sim.delegations = True

    def _do_quiet(self) -> None:
        self.sim.keepalives = False

    def _do_thin(self, mbits: str) -> None:
        self.sim.links = Links(self.sim, float(mbits) * 1e6)

    def _do_bulky(self, node: str, txn: str, kilobytes: str) -> None:
        updates = bulky_updates(txn, int(kilobytes))
        self.sim.nodes[NodeId(node)].submit(TxnId(txn), ChangeKind.UPDATE, updates)

    def _do_lookup(self, node: str) -> None:
        self.sim.nodes[NodeId(node)].delegation.look_up()

    def _do_leave(self, node: str) -> None:
        self.sim.nodes[NodeId(node)].mover.leave()

    def _do_wipe(self, name: str) -> None:
        """Kills the node and erases its disk, so that the node restarts with an empty disk."""
        sim = self.sim
        node = self.sim.nodes[NodeId(name)]
        if node.up:
            node.crash()
        sim.invariants.destroyed(node.name, node.disk)
        epoch = new_epoch(f"{name} of {sim.now}")
        node.disk = Disk(
            Register(REPOSITORY, sim.voters),
            epoch=epoch,
            member_record=MemberRecord(MemberState.NEW),
        )
        sim.log(node.name, "DISK LOST")

    def _do_snapshot(self, name: str) -> None:
        self._snapshots[NodeId(name)] = self.sim.nodes[NodeId(name)].disk.copy()

    def _do_restore(self, name: str) -> None:
        node = self.sim.nodes[NodeId(name)]
        if node.up:
            node.crash()
        self.sim.invariants.destroyed(node.name, node.disk)
        node.disk = self._snapshots.pop(node.name)
        self.sim.log(node.name, "DISK SET BACK")

    def _do_push(
        self, node: str, txn: str, branch: str, old: str, new: str, packed: str = ""
    ) -> None:
        self._record(self.sim.now, NodeId(node), f"push {txn}: {branch} {old} → {new}")
        packs = (pack(txn),) if packed else ()
        self.sim.nodes[NodeId(node)].submit(
            TxnId(txn), ChangeKind.UPDATE, (update(branch, old, new),), packs
        )

    def _do_branches(self, node: str, txn: str, count: str) -> None:
        self._record(self.sim.now, NodeId(node), f"push {txn}: {count} branches")
        updates = tuple(update(f"b{number}", "-", "a") for number in range(int(count)))
        self.sim.nodes[NodeId(node)].submit(TxnId(txn), ChangeKind.UPDATE, updates)

    def _do_join(self, name: str, txn: str) -> None:
        node = self.sim.nodes[NodeId(name)]
        self._record(self.sim.now, node.name, f"join {txn}: {len(node.register.packs)} packs")
        node.join(TxnId(txn), node.register.packs)

    def _do_sweep(self, name: str, txn: str) -> None:
        self.sim.nodes[NodeId(name)].sweep(TxnId(txn))

    def _do_revive(self, name: str, txn: str, push: str) -> None:
        self.sim.nodes[NodeId(name)].revive(TxnId(txn), push)

    def _do_lock(self, node: str, txn: str) -> None:
        self.sim.nodes[NodeId(node)].submit(
            TxnId(txn), ChangeKind.LOCK, (), lfs=locking(TxnId(txn))
        )

    def _do_delete(self, node: str, txn: str) -> None:
        self.sim.nodes[NodeId(node)].submit(TxnId(txn), ChangeKind.DELETE, ())

    def _do_create(self, node: str, txn: str) -> None:
        self.sim.nodes[NodeId(node)].submit(TxnId(txn), ChangeKind.CREATE, ())

    def _do_spoil(self, name: str) -> None:
        node = self.sim.nodes[NodeId(name)]
        refs = node.register.refs.changed({RefName("refs/heads/spoilt"): Ref(oid("x"), None)})
        node.replica.register = node.voter.register = node.coordinator.register = replace(
            node.register, refs=refs
        )
        self.sim.invariants.spoilt = True

    def _do_run(self, seconds: str) -> None:
        self.sim.run(round(self.sim.now + float(seconds), 6))

    def _rule(self, what: str, kind: str, sender: str, to: str, count: str) -> None:
        self._conditions.rules += (
            Rule(what, kind, sender, each, int(count)) for each in to.split(",")
        )

    def _do_drop(self, kind: str, sender: str, to: str, count: str = "1") -> None:
        self._rule("drop", kind, sender, to, count)

    def _do_hold(self, kind: str, sender: str, to: str, count: str = "1") -> None:
        self._rule("hold", kind, sender, to, count)

    def _do_double(self, kind: str, sender: str, to: str, count: str = "1") -> None:
        self._rule("double", kind, sender, to, count)

    def _do_echo(self, kind: str, sender: str, to: str) -> None:
        self._rule("echo", kind, sender, to, "1")

    def _do_release(self, order: str = "") -> None:
        held = self._conditions.held
        self._conditions.held = []
        for sender, to, message in reversed(held) if order else held:
            self.sim.nodes[sender].deliver(to, message)

    def _do_crash(self, node: str, before: str = "", *what: str) -> None:
        if before:
            self._conditions.crash_before[NodeId(node)] = " ".join(what)
        else:
            self.sim.nodes[NodeId(node)].crash()

    def _do_start(self, node: str) -> None:
        self.sim.log(NodeId(node), "STARTED")
        self.sim.nodes[NodeId(node)].start()

    def _do_cut(self, node: str) -> None:
        self._conditions.away.add(NodeId(node))

    def _do_heal(self) -> None:
        self._conditions.away.clear()

    def _do_calm(self) -> None:
        self._conditions.rules.clear()
        self._conditions.crash_before.clear()
        self._do_heal()

    def _do_suspect(self, node: str, *others: str) -> None:
        self._record(self.sim.now, NodeId(node), f"suspects {', '.join(others) or 'nobody'}")
        self.sim.nodes[NodeId(node)].suspect(frozenset(NodeId(other) for other in others))

    def _do_withhold(self, node: str) -> None:
        self._conditions.without_objects.add(NodeId(node))

    def _do_supply(self, node: str) -> None:
        self._conditions.without_objects.discard(NodeId(node))

    def _do_read(self, node: str) -> None:
        name = NodeId(node)
        self._record(self.sim.now, name, "read")
        self.sim.nodes[name].read(
            4.0,
            lambda value: self._record(
                self.sim.now, name, f"READ serves version {value.position.version}"
            ),
        )

    def _do_state(self) -> None:
        for node in self.sim.nodes.values():
            self._record(
                self.sim.now,
                node.name,
                ("" if node.up else "(down) ") + describe_record(node.disk.record),
            )
