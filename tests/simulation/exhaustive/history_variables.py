"""The history variables: a global record of past events, used to check the invariants.

These immutable values enforce the following invariants of
``tests/simulation/scenarios/invariants.py``. All nodes commit the same history. No aborted change
is committed. No push is answered twice. The history contains every push answered "committed", and
no push answered "aborted". The invariants about disks and reads need the nodes' state, so
``views.py`` checks those.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import Digest, TxnId
from node.protocol.model.quorum import VoterSet
from tests.simulation.exhaustive.actions import (
    Aborted,
    Answered,
    Committed,
    Decided,
    Fact,
    LookedUp,
    Outstanding,
    RoundsEnded,
)
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.values import is_copy, saw_no_lock, stem


@dataclass(frozen=True, slots=True)
class HistoryVariables:
    """The record of past events. All fields are sorted, so that equal records compare equal."""

    history: tuple[tuple[int, Digest], ...] = ()
    """The version and digest of every change committed in any journal."""
    decided: tuple[tuple[int, Digest], ...] = ()
    aborted: tuple[Digest, ...] = ()
    outcomes: tuple[tuple[TxnId, OutcomeKind], ...] = ()
    """The latest outcome of each push."""
    versions: tuple[tuple[str, int], ...] = ()
    """The position of each push in history."""
    acknowledged: tuple[Digest, ...] = ()
    """Changes that were acknowledged to a client."""
    seen: int = 0
    """The highest version that was acknowledged."""
    sets: tuple[tuple[int, VoterSet], ...] = ()
    """The initial voters and the voters after each decided handover, each with the version at which
    they take effect."""
    delegated: tuple[TxnId, ...] = ()
    looked_up: tuple[TxnId, ...] = ()
    """The push attempts that had been delegated when the lookup arrived."""
    ended: int | None = None
    """The lookup's answer: no attempt in ``looked_up`` can commit after this version (C12)."""

    def in_force(self, version: int) -> VoterSet:
        return next(voters for since, voters in reversed(self.sets) if since <= version)

    def after(self, facts: Iterable[Fact]) -> HistoryVariables:
        """Returns a copy that includes ``facts``.
        Raises ``Broken`` if a new fact contradicts an earlier fact."""
        history_vars = self
        for fact in facts:
            match fact:
                case Committed():
                    history_vars = history_vars._committed(fact)
                case Decided():
                    history_vars = history_vars._decided(fact)
                case Aborted():
                    history_vars = history_vars._aborted(fact)
                case Answered():
                    history_vars = history_vars._answered(fact)
                case Outstanding(txn):
                    history_vars = replace(
                        history_vars, delegated=tuple(sorted({*history_vars.delegated, txn}))
                    )
                case LookedUp():
                    history_vars = replace(history_vars, looked_up=history_vars.delegated)
                case RoundsEnded(version):
                    history_vars = replace(history_vars, ended=version)
        return history_vars

    def _committed(self, fact: Committed) -> HistoryVariables:
        version = fact.position.version
        digest = fact.position.digest
        history = dict(self.history)
        versions = dict(self.versions)
        if history.setdefault(version, digest) != digest:
            raise Broken(
                f"version {version} is {history[version][:8]} and {digest[:8]}, "
                f"{'+'.join(fact.txns)}"
            )
        if digest in self.aborted:
            raise Broken(f"{'+'.join(fact.txns)} was certainly aborted, and is committed")
        outcomes = dict(self.outcomes)
        for txn in fact.txns:
            if versions.setdefault(stem(txn), version) != version:
                raise Broken(
                    f"{txn} is in history twice, at versions {versions[stem(txn)]} and {version}"
                )
            if is_copy(txn) and sum(map(is_copy, versions)) > 1:
                raise Broken(f"{txn} has the idempotency key of another committed request")
            if saw_no_lock(txn) and versions.get("lock", version) < version:
                raise Broken(f"{txn} is committed after a lock that it was not checked against")
            if outcomes.get(TxnId(stem(txn))) in (OutcomeKind.ABORTED, OutcomeKind.REJECTED):
                raise Broken(f"{txn} was answered aborted, and is committed")
            if txn in self.looked_up and self.ended is not None and version > self.ended:
                raise Broken(f"{txn} was looked up as aborted, and is committed")
        return replace(
            self, history=tuple(sorted(history.items())), versions=tuple(sorted(versions.items()))
        )

    def _decided(self, fact: Decided) -> HistoryVariables:
        version = fact.position.version
        digest = fact.position.digest
        decided = dict(self.decided)
        if (
            decided.setdefault(version, digest) != digest
            or dict(self.history).get(version, digest) != digest
        ):
            raise Broken(f"two changes were decided for version {version}")
        sets = dict(self.sets) | ({version: fact.hands_over_to} if fact.hands_over_to else {})
        return replace(
            self, decided=tuple(sorted(decided.items())), sets=tuple(sorted(sets.items()))
        )

    def _aborted(self, fact: Aborted) -> HistoryVariables:
        digest = fact.position.digest
        if (fact.position.version, digest) in self.history:
            raise Broken(
                f"version {fact.position.version} is committed, and called certainly aborted"
            )
        if digest in dict(self.decided).values():
            raise Broken(
                f"a change for version {fact.position.version} was decided, "
                "and is called certainly aborted"
            )
        return replace(self, aborted=tuple(sorted({*self.aborted, digest})))

    def _answered(self, fact: Answered) -> HistoryVariables:
        outcomes = dict(self.outcomes)
        before = outcomes.get(fact.txn)
        if before is not None and (
            before is not OutcomeKind.UNKNOWN or fact.kind is OutcomeKind.UNKNOWN
        ):
            raise Broken(f"{fact.txn} is answered {fact.kind.value} after {before.value}")
        outcomes[fact.txn] = fact.kind
        history_vars = replace(self, outcomes=tuple(sorted(outcomes.items())))
        if fact.kind is OutcomeKind.COMMITTED:
            position = fact.position
            if position is None or dict(self.versions).get(stem(fact.carrier)) != position.version:
                raise Broken(f"{fact.txn} is answered committed at {position}, where it is not")
            acknowledged = tuple(sorted({*self.acknowledged, position.digest}))
            return replace(
                history_vars, acknowledged=acknowledged, seen=max(self.seen, position.version)
            )
        if fact.kind is not OutcomeKind.UNKNOWN and stem(fact.txn) in dict(self.versions):
            raise Broken(f"{fact.txn} is in history, and answered {fact.kind.value}")
        return history_vars
