"""The invariants that must hold at every step of a test cluster, under any conditions. ``Broken``
names a violated one.

* There is one history: all nodes commit the same change at each version, and no change occurs
  twice.
* Every committed change was first decided by a coordinator that counted a quorum (C4). Two changes
  are never decided for one version. When a change is decided, it is fsynced on a quorum of disks.
* A change is on a quorum of disks when it is acknowledged, and it is in every voter's history at
  the end of the run.
* A transaction id names one change. An aborted transaction never commits. No request commits twice,
  even under a new id. Of the requests with one idempotency key, at most one commits (D6).
* An acceptor record never regresses, and a change is accepted only on top of the committed version
  (V2). Every promise and yes vote that a node has sent is still on its disk after any crash of that
  incarnation.
* A node never reports a position older than its last commit, even if that commit is not in the
  journal yet (J1).
* If the repository has any branch, HEAD points to one.
* Each change's stated value and each serving replica's value must equal the value computed from the
  full history (K6). A repack preserves the repository's objects (K1). No sweep removes an object
  that is or later becomes reachable (K3).
* A voter that votes yes has every pack listed in its register, unless the repository has since been
  deleted.
* A voter accepts an upload only if it has the files (L1). The file of every reachable pointer
  exists (L5). No client acquires a lock that another client holds, and a push commits only under
  the locks that it was checked against (L11).
* A snapshot changes neither ``promised`` nor ``accepted`` (K9). Skipped history is eventually
  backfilled, unless all disks that stored it were destroyed (K10).
* A change is decided only by the voters in force at its base version (P1). When a handover is
  decided, a majority of the new voters stores its base (P3). When a node drops its copy, every
  current voter has a copy (P13). A replaced voter that lost its disk counts as restored only when a
  majority of the new voters stores the handover (P8).
* Labels only increase. No request commits if it was checked against a repository list older than
  the preceding label (N5).
* A read serves a committed version that is no older than any version acknowledged or read before
  the read began. Versions are totally ordered and every change is one version, so the whole history
  is linearizable.
* A bounded read is no older than the age that it reports, and that age is within the requested
  bound (B1 to B5).

A disk destroyed by a fault still counts as storing its former content, because the guarantees allow
a minority to lose data.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from node.protocol.consensus.acceptor import AcceptorRecord
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import Promise, Refused, TransportReply, Vote, VoteKind
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import NO_BALLOT, Ballot, Digest, NodeId, Position, TxnId
from node.protocol.model.lfs import Lock
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from tests.simulation.scenarios.conditions import Occasion
from tests.simulation.scenarios.descriptions import names
from tests.simulation.scenarios.disk import Disk
from tests.simulation.scenarios.reference_model import ReferenceModel
from tests.simulation.scenarios.values import is_copy, stem

if TYPE_CHECKING:
    from tests.simulation.scenarios.simulator import Simulator


SLOWEST_CLOCK = 0.8
"""The rate of the slowest clock. A node with that clock underestimates ages by this factor."""


class Broken(AssertionError):
    """An invariant that must always hold is broken."""


class Invariants:
    """Checks that there is one history, acknowledged changes survive, aborted ones stay invisible,
    and no record regresses."""

    def __init__(self, sim: Simulator) -> None:
        self._sim = sim
        self._digests: dict[int, Change] = {}
        self._decided: dict[int, Digest] = {}
        self._aborted: set[Digest] = set()
        self._in_history: dict[str, int] = {}
        self._gone: set[str] = set()
        self.delegated: list[TxnId] = []
        """Every push attempt that was delegated."""
        self._closed: dict[TxnId, int] = {}
        """Maps a delegated attempt to the last version in which it may commit, as determined by a
        lookup (C12)."""
        self._promised: dict[tuple[NodeId, int], Ballot] = {}
        """The highest ballot promised in a message, by node and incarnation."""
        self._voted: dict[tuple[NodeId, int], Ballot] = {}
        self._change_of: dict[TxnId, Digest] = {}
        self._destroyed: dict[NodeId, tuple[int, set[Digest]]] = {}
        """Maps a node to the committed version and accepted changes that its disk stored before it
        was destroyed."""
        self.acknowledged: dict[int, Position] = {}
        self._acknowledged_at: dict[int, float] = {}
        self.outcomes: dict[TxnId, list[Outcome]] = {}
        self.answered_at: dict[TxnId, float] = {}
        """The time of the first answer to each request."""
        self.seen = 0
        """The highest version that was acknowledged or read."""
        self.reads = 0
        self.reference = ReferenceModel(sim.voters)
        self.skipped: set[str] = set()
        """In-doubt requests whose outcome stays ``unknown``, because their node installed a
        snapshot and skipped history."""
        self.judged: dict[str, int] = {}
        """Each request is checked against one version of the repository list (N5).
        This maps the request to that version."""
        self.seen_locks: dict[str, dict[str, Lock]] = {}
        """The locks that each push was checked against (L11)."""
        self.spoilt = False
        """True if a fault has corrupted a value in memory.
        Nodes are then expected to raise alarms."""

    # ------------------------------------------------------------ disks

    def written(self, node: NodeId, before: AcceptorRecord, after: AcceptorRecord) -> None:
        back = after.promised < before.promised or after.accepted_ballot < before.accepted_ballot
        if back or after.committed.version < before.committed.version:
            raise Broken(f"the record of {node} went back: {before} became {after}")
        accepted = after.accepted
        if (
            accepted is not None
            and accepted is not before.accepted
            and accepted.base != before.committed
        ):
            raise Broken(f"{node} accepts on {accepted.base}, and stands at {before.committed}")

    def snapshot(
        self, node: NodeId, before: AcceptorRecord, after: AcceptorRecord, register: Register
    ) -> None:
        if (after.promised, after.accepted) != (before.promised, before.accepted):
            raise Broken(
                f"a snapshot changed more than the committed version of {node}: "
                f"{before} became {after}"
            )
        known = self._digests.get(register.position.version)
        if known is None or known.position != register.position:
            raise Broken(f"{node} takes a snapshot of {register.position}, which is not committed")
        self.in_service(node, register)
        self._sim.occasions[Occasion.SKIPPED] += (
            after.committed.version > before.committed.version + 1
        )

    def agrees(self, node: NodeId, register: Register, disk: Disk) -> None:
        """Checks that a node which votes yes has stored every pack that the register lists."""
        for each in register.packs.values():
            if each.version > self.reference.deleted_at_version and not disk.holds((each.pack,)):
                raise Broken(
                    f"{node} says yes at version {register.position.version} without the pack "
                    f"of {each.version}"
                )

    def replied(self, node: NodeId, incarnation: int, reply: TransportReply) -> None:
        """Records the promise or vote in a reply that ``node`` sends."""
        key = (node, incarnation)
        self._sim.occasions[Occasion.MOVED] += isinstance(reply, Refused) and bool(reply.moved)
        if isinstance(reply, Promise):
            self._promised[key] = max(self._promised.get(key, NO_BALLOT), reply.ballot)
        elif isinstance(reply, Vote) and reply.kind is VoteKind.YES:
            self._promised[key] = max(self._promised.get(key, NO_BALLOT), reply.ballot)
            self._voted[key] = max(self._voted.get(key, NO_BALLOT), reply.ballot)

    def woken(self, node: NodeId, incarnation: int, record: AcceptorRecord, departed: int) -> None:
        """Checks that a restarted node remembers every promise and vote that it sent in this
        incarnation. The node may forget the promises and votes that it sent before it left the
        repository's voters."""
        key = (node, incarnation)
        told = self._promised.get(key, NO_BALLOT)
        if told > record.promised and told.set_number >= departed:
            raise Broken(
                f"{node} promised {told}, and wakes with {record.promised}: a promise fell"
            )
        told = self._voted.get(key, NO_BALLOT)
        if told > record.accepted_ballot and told.set_number >= departed:
            raise Broken(
                f"{node} voted yes at {told}, and wakes with {record.accepted_ballot}: "
                "its vote is forgotten"
            )

    def named(self, change: Change) -> None:
        """Checks that a transaction's id is never used for another change (node/protocol/RULES.md,
        Terms)."""
        digest = change.position.digest
        for txn in change.txns:
            if self._change_of.setdefault(txn, digest) != digest:
                raise Broken(f"{txn} names two changes")

    def destroyed(self, node: NodeId, disk: Disk) -> None:
        """Records that a fault destroys or rolls back the disk of ``node``."""
        version, accepted = self._destroyed.get(node, (0, set()))
        held = disk.record.accepted
        if held is not None and held.change is not None:
            accepted.add(held.change.position.digest)
        self._destroyed[node] = (max(version, disk.record.committed.version), accepted)

    def left(self, node: NodeId, register: Register) -> None:
        """Called when ``node`` has dropped its copy, whose value was ``register``."""
        self._sim.occasions[Occasion.LEFT] += 1
        copies = sum(
            each.disk.is_whole(register.position.version) for each in self._sim.nodes.values()
        )
        if copies < len(register.voters.nodes):
            raise Broken(
                f"{node} drops its copy, and {copies} whole ones are left for "
                f"{len(register.voters.nodes)} voters"
            )

    def restored_without_copy(self, node: NodeId, voters: VoterSet) -> None:
        """Checks that a majority of ``voters`` know of their handover before a non-voter counts as
        restored. From then on, another node may lose its disk."""
        version = min(
            version
            for version, each in self.reference.in_force.items()
            if each.number == voters.number
        )
        having = 0
        for name in voters.nodes:
            disk = self._sim.nodes[name].disk
            left_at = disk.departure.committed.version if disk.departure else 0
            having += (
                max(disk.record.committed.version, left_at, self._destroyed.get(name, (0, ()))[0])
                >= version
            )
        if having <= len(voters.nodes) // 2:
            raise Broken(
                f"{node} counts as restored, and only {having} of the new voters know "
                "of their handover"
            )

    def _holders(self, position: Position, voters: VoterSet | None = None) -> int:
        """Counts the voters that have ``position`` on disk.
        By default, it checks the voters that decide this version."""
        voters = voters or self.reference.in_force[position.version - 1]
        return sum(self._holds(name, self._sim.nodes[name].disk, position) for name in voters.nodes)

    def _holds(self, node: NodeId, disk: Disk, position: Position) -> bool:
        if disk.record.committed.version >= position.version:
            return True
        if disk.departure and disk.departure.committed.version >= position.version:
            return True  # the method ``left`` has already checked this departure
        held = disk.record.accepted
        if held is not None and held.change is not None and held.change.position == position:
            return True
        version, accepted = self._destroyed.get(node, (0, ()))
        return version >= position.version or position.digest in accepted

    # ------------------------------------------------------------ history

    def decided(self, change: Change, quorum: int = 0) -> None:
        position = change.position
        if self._decided.setdefault(position.version, position.digest) != position.digest:
            raise Broken(f"two changes were decided for version {position.version}")
        if position.digest in self._aborted:
            raise Broken(f"{names(change)} was certainly aborted, and is decided")
        holders = self._holders(position)
        if holders < quorum:
            raise Broken(
                f"{names(change)} is decided with a quorum of {quorum}, and on {holders} disks"
            )
        handover = change.handover
        if handover and self._holders(change.base, handover.new) <= len(handover.new.nodes) // 2:
            raise Broken(
                f"{names(change)} hands over to a majority that lacks version {change.base.version}"
            )

    def valued(self, after: Register) -> None:
        if after.refs and after.head not in after.refs:
            raise Broken(
                f"HEAD is {after.head} at version {after.position.version}, which does not exist"
            )

    def in_service(self, node: NodeId, register: Register) -> None:
        version = register.position.version
        if register.value != self.reference.values[version]:
            raise Broken(f"{node} has another value at version {version} than all history leads to")

    def committed(self, change: Change) -> None:
        position = change.position
        known = self._digests.setdefault(position.version, change)
        if known is not change and known.position != position:
            raise Broken(f"version {position.version} is {names(known)} and {names(change)}")
        if self._decided.get(position.version) != position.digest:
            raise Broken(
                f"{names(change)} is committed as version {position.version}, and was never decided"
            )
        if position.digest in self._aborted:
            raise Broken(f"{names(change)} was certainly aborted, and is committed")
        for txn in change.txns:
            first = self._in_history.setdefault(stem(txn), position.version)
            if first != position.version:
                raise Broken(
                    f"{txn} is in history twice, at versions {first} and {position.version}"
                )
            if is_copy(txn) and sum(map(is_copy, self._in_history)) > 1:
                raise Broken(f"{txn} has the idempotency key of another committed request")
            if stem(txn) in self._gone:
                raise Broken(f"{txn} was answered aborted, and is committed")
            if position.version > self._closed.get(txn, position.version):
                raise Broken(f"{txn} was looked up as aborted, and is committed")
        if position.version not in self.reference.values:
            self._sim.occasions[Occasion.JOINED] += change.kind is ChangeKind.PACK
            self._sim.occasions[Occasion.SWEPT] += change.kind is ChangeKind.SWEEP
            self._sim.occasions[Occasion.UPLOADED] += change.kind is ChangeKind.UPLOAD
            self._sim.occasions[Occasion.DROPPED] += change.kind is ChangeKind.DROP
            self._sim.occasions[Occasion.LOCKED] += change.kind is ChangeKind.LOCK
            self._sim.occasions[Occasion.HANDED_OVER] += change.kind is ChangeKind.HANDOVER
            self._sim.occasions[Occasion.LABELED] += change.kind is ChangeKind.LABEL
            if any(
                self.judged[stem(txn)] < self.reference.labeled
                for txn in change.txns
                if stem(txn) in self.judged
            ):
                raise Broken(f"{names(change)} was judged by an older list than the label")
            locks = self.reference.locks
            if any(self.seen_locks.get(stem(txn), locks) != locks for txn in change.txns):
                raise Broken(f"{names(change)} was checked against other locks")
            wrong = self.reference.apply(change)
            if wrong:
                raise Broken(f"{names(change)} {wrong}")

    def closed(self, tries: Iterable[TxnId], version: int) -> None:
        """Records the result of a lookup.
        An attempt in ``tries`` counts as aborted unless it committed by ``version``."""
        for txn in tries:
            self._closed[txn] = min(version, self._closed.get(txn, version))
            at = self._in_history.get(stem(txn), 0)
            if at > version and txn in self._digests[at].txns:
                raise Broken(f"{txn} is in history, and looked up as aborted")

    def aborted(self, change: Change) -> None:
        self._aborted.add(change.position.digest)
        position = change.position
        if self._decided.get(position.version) == position.digest:
            raise Broken(f"{names(change)} is decided, and called certainly aborted")

    # ------------------------------------------------------------ clients

    def answered(self, submitted: TxnId, outcome: Outcome) -> None:
        told = self.outcomes.setdefault(submitted, [])
        if any(earlier.settled for earlier in told) or (told and not outcome.settled):
            raise Broken(
                f"{submitted} is answered {outcome.kind.value} after {told[-1].kind.value}"
            )
        told.append(outcome)
        self.answered_at.setdefault(submitted, self._sim.now)
        if outcome.kind is OutcomeKind.COMMITTED:
            self._on_quorum(submitted, outcome)
        elif outcome.settled:
            self._gone.add(stem(submitted))
            if stem(submitted) in self._in_history:
                raise Broken(f"{submitted} is in history, and answered {outcome.kind.value}")

    def _on_quorum(self, submitted: TxnId, outcome: Outcome) -> None:
        position = outcome.position
        assert position is not None
        known = self._digests.get(position.version)
        if known is None or known.position != position or outcome.txn not in known.txns:
            raise Broken(
                f"{submitted} is answered committed at {position}, which does not contain it"
            )
        holders = self._holders(position)
        if (
            holders < outcome.quorum
            or outcome.quorum < self.reference.in_force[position.version - 1].majority
        ):
            raise Broken(f"{submitted} is answered committed, and on {holders} disks")
        self.acknowledged[position.version] = position
        self._acknowledged_at.setdefault(position.version, self._sim.now)
        self.seen = max(self.seen, position.version)

    def kept(self, node: NodeId, disk: Disk) -> None:
        """Checks at the end of a run that every acknowledged change is in the history of
        ``node``."""
        skipped = disk.skipped
        if skipped and (not self._destroyed or self.anybody_has(skipped, self._sim.nodes)):
            raise Broken(f"{node} has skipped version {skipped}, and never gets it")
        for version, position in self.acknowledged.items():
            entry = disk.history[version - 1] if version <= len(disk.history) else None
            if (entry is None and version > skipped) or (
                entry is not None and entry.change.position != position
            ):
                raise Broken(
                    f"version {version} was acknowledged, and is not in the history of {node}: "
                    "a write is lost"
                )

    def anybody_has(self, version: int, nodes: Iterable[NodeId]) -> bool:
        return any(any(self._sim.nodes[name].disk.history[version - 1 : version]) for name in nodes)

    def served(self, node: NodeId, position: Position, seen: int) -> None:
        version = position.version
        if version < seen:
            raise Broken(
                f"{node} serves version {version} to a read that began after version "
                f"{seen} was known"
            )
        known = self._digests.get(version)
        if version and (known is None or known.position != position):
            raise Broken(f"{node} serves {position}, which is not committed")
        self.seen = max(self.seen, version)
        self.reads += 1

    def served_within(
        self, node: NodeId, position: Position, age_s: float, max_age_s: float
    ) -> None:
        if age_s > max_age_s:
            raise Broken(
                f"{node} serves a copy that is {age_s:.3f} s old to a read that "
                f"allows {max_age_s} s"
            )
        known_at = self._sim.now - age_s / SLOWEST_CLOCK - 1e-6
        for version, at in self._acknowledged_at.items():
            if version > position.version and at < known_at:
                ago_s = self._sim.now - at
                raise Broken(
                    f"{node} serves version {position.version} as {age_s:.3f} s old; "
                    f"{version} is {ago_s:.3f} s old"
                )

    def alarm(self, node: NodeId, reason: str) -> None:
        if not self.spoilt:
            raise Broken(f"{node} raises an alarm: {reason}")
