"""The ghost state: the record of past events that the laws need, and that belongs to no node.

The laws are those of ``tests/scenarios/laws.py``, on immutable values: one history; nothing that is certainly aborted is
committed; nothing is answered twice; a push whose client got "committed" is in history, and one whose client got "aborted" is
not. Laws about disks and reads use the nodes: ``views.py``.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import Digest, TxnId
from node.protocol.model.quorum import VoterSet
from tests.scenarios.laws import Broken
from tests.scenarios.values import stem
from tests.simulation.exhaustive.happenings import Aborted, Committed, Decided, Fact, Told


@dataclass(frozen=True, slots=True)
class Ghost:
    """The record of past events. All fields are sorted, so that equal records compare equal."""

    history: tuple[tuple[int, Digest], ...] = ()
    """Version and digest of everything that any journal committed."""
    decided: tuple[tuple[int, Digest], ...] = ()
    aborted: tuple[Digest, ...] = ()
    told: tuple[tuple[TxnId, OutcomeKind], ...] = ()
    """The latest outcome of each push."""
    placed: tuple[tuple[str, int], ...] = ()
    """The position of each push in history."""
    acknowledged: tuple[Digest, ...] = ()
    """Changes that were acknowledged to a client."""
    seen: int = 0
    """The highest version that was acknowledged."""
    sets: tuple[tuple[int, VoterSet], ...] = ()
    """The first voters and those of each decided handover, with the version from which they are in force."""

    def in_force(self, version: int) -> VoterSet:
        return next(voters for since, voters in reversed(self.sets) if since <= version)

    def after(self, facts: Iterable[Fact]) -> "Ghost":
        """Returns the ghost state with these facts added. Raises ``Broken`` if they contradict earlier ones."""
        ghost = self
        for fact in facts:
            match fact:
                case Committed():
                    ghost = ghost._committed(fact)
                case Decided():
                    ghost = ghost._decided(fact)
                case Aborted():
                    ghost = ghost._aborted(fact)
                case Told():
                    ghost = ghost._told(fact)
        return ghost

    def _committed(self, fact: Committed) -> "Ghost":
        version, digest = fact.position.version, fact.position.digest
        history, placed = dict(self.history), dict(self.placed)
        if history.setdefault(version, digest) != digest:
            raise Broken(f"version {version} is {history[version][:8]} and {digest[:8]}, {'+'.join(fact.txns)}")
        if digest in self.aborted:
            raise Broken(f"{'+'.join(fact.txns)} was certainly aborted, and is committed")
        told = dict(self.told)
        for txn in fact.txns:
            if placed.setdefault(stem(txn), version) != version:
                raise Broken(f"{txn} is in history twice, at versions {placed[stem(txn)]} and {version}")
            if told.get(TxnId(stem(txn))) in (OutcomeKind.ABORTED, OutcomeKind.REJECTED):
                raise Broken(f"{txn} was answered aborted, and is committed")
        return replace(self, history=tuple(sorted(history.items())), placed=tuple(sorted(placed.items())))

    def _decided(self, fact: Decided) -> "Ghost":
        version, digest = fact.position.version, fact.position.digest
        decided = dict(self.decided)
        if decided.setdefault(version, digest) != digest or dict(self.history).get(version, digest) != digest:
            raise Broken(f"two changes were decided for version {version}")
        sets = dict(self.sets) | ({version: fact.hands_over_to} if fact.hands_over_to else {})
        return replace(self, decided=tuple(sorted(decided.items())), sets=tuple(sorted(sets.items())))

    def _aborted(self, fact: Aborted) -> "Ghost":
        digest = fact.position.digest
        if (fact.position.version, digest) in self.history:
            raise Broken(f"version {fact.position.version} is committed, and called certainly aborted")
        if digest in dict(self.decided).values():
            raise Broken(f"a change for version {fact.position.version} was decided, and is called certainly aborted")
        return replace(self, aborted=tuple(sorted({*self.aborted, digest})))

    def _told(self, fact: Told) -> "Ghost":
        told = dict(self.told)
        before = told.get(fact.txn)
        if before is not None and (before is not OutcomeKind.UNKNOWN or fact.kind is OutcomeKind.UNKNOWN):
            raise Broken(f"{fact.txn} is answered {fact.kind.value} after {before.value}")
        told[fact.txn] = fact.kind
        ghost = replace(self, told=tuple(sorted(told.items())))
        if fact.kind is OutcomeKind.COMMITTED:
            position = fact.position
            if position is None or dict(self.placed).get(stem(fact.carrier)) != position.version:
                raise Broken(f"{fact.txn} is answered committed at {position}, where it is not")
            acknowledged = tuple(sorted({*self.acknowledged, position.digest}))
            return replace(ghost, acknowledged=acknowledged, seen=max(self.seen, position.version))
        if fact.kind is not OutcomeKind.UNKNOWN and stem(fact.txn) in dict(self.placed):
            raise Broken(f"{fact.txn} is in history, and answered {fact.kind.value}")
        return ghost
