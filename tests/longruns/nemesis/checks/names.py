"""Checks operations on names that move between repositories (N4, N5). Repositories are identified
by their IDs.

1. A push is attributed to the repository whose history contains it. A read is attributed to the one
   whose objects it returned.
2. Each repository's history must be a linearization of the operations that belong to it.
3. Each name is a register that holds an ID. A rename to the name writes the register, and every
   other use of the name reads it. That register must be linearizable, so a request reaches a
   repository only if the name resolved to it during the request.

Names and refs are not linearizable together, and need not be: a push may commit just after another
repository took its name.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from tests.longruns.nemesis.checks.chains import Change, Fault, Violation, check_chains
from tests.longruns.nemesis.checks.linearizability import Call, Finding, check
from tests.longruns.nemesis.history import Kind, Operation, Outcome


@dataclass(frozen=True, slots=True)
class Use:
    """An operation that looked up a repository name or assigned it."""

    operation: Operation
    ids: tuple[str, ...]
    """The ID of the repository that the request reached.
    For a rename, the IDs of all repositories that it may have renamed."""
    takes: bool = False

    def __str__(self) -> str:
        return (
            f"{self.operation} ({'gives the name to' if self.takes else 'reached'} "
            f"{' or '.join(self.ids)})"
        )


@dataclass(frozen=True)
class NameModel:
    """The sequential semantics of one name. The state is the ID that the name resolves to."""

    initial: str | None

    def step(self, state: str | None, action: Use) -> tuple[str | None, ...]:
        if action.takes:
            return action.ids
        return (state,) if state in action.ids else ()

    def reads(self, action: Use) -> bool:
        return not action.takes


@dataclass
class FamilyFindings:
    """The results for a group of repositories that swap names."""

    operations: dict[str, list[Operation]]
    """The creations, pushes and reads, keyed by repository ID."""
    violations: list[Violation]
    names: dict[str, Finding[Use]]


def check_family(
    operations: Sequence[Operation], histories: Mapping[str, Mapping[int, Sequence[Change]]]
) -> FamilyFindings:
    """Checks the operations on repositories that swap names. ``histories`` is keyed by repository
    ID, then by node. The ID equals the repository's original name. All pushes must have distinct
    updates, and no read may see an empty repository."""
    chains = {id_: max(each.values(), key=len, default=()) for id_, each in histories.items()}
    belonging, violations = _attributed(operations, chains)
    for id_, own in belonging.items():
        violations += [*check_chains(own, histories[id_]), *_out_of_order(own, chains[id_])]
    calls = _calls(operations, belonging)
    names = {
        name: check(NameModel(name if name in chains else None), each)
        for name, each in calls.items()
    }
    return FamilyFindings(belonging, violations, names)


def _attributed(
    operations: Sequence[Operation], chains: Mapping[str, Sequence[Change]]
) -> tuple[dict[str, list[Operation]], list[Violation]]:
    """Groups the operations by repository ID, and reports any that belong to no repository or to
    several."""
    pushed = {
        id_: {request.updates for change in chain for request in change.requests}
        for id_, chain in chains.items()
    }
    values = {
        id_: {(update.ref, update.new) for updates in each for update in updates}
        for id_, each in pushed.items()
    }
    belonging: dict[str, list[Operation]] = {id_: [] for id_ in chains}
    violations = []
    for each in operations:
        answered = each.outcome is Outcome.COMMITTED
        if each.kind is Kind.CREATE:
            ids = [each.repository]
        elif each.kind is Kind.PUSH:
            ids = [id_ for id_ in chains if each.updates in pushed[id_]]
            if len(ids) > 1:
                violations.append(
                    Violation(Fault.GHOST, f"in the histories of {' and '.join(ids)}: {each}")
                )
            elif answered and not ids:
                violations.append(Violation(Fault.LOST, f"in no history: {each}"))
        elif each.kind is Kind.READ and answered:
            ids = [id_ for id_ in chains if each.value and values[id_].issuperset(each.value)]
            if not ids:
                violations.append(
                    Violation(Fault.WRONG_VALUE, f"no repository ever had these refs: {each}")
                )
        else:
            ids = []
        for id_ in ids:
            belonging[id_].append(each)
    return belonging, violations


def _out_of_order(operations: Sequence[Operation], chain: Sequence[Change]) -> Iterable[Violation]:
    """Checks that the history's order agrees with real time. Unlike ``check_chains``, this covers
    pushes with an unknown outcome. Those pushes never conflict, so a general search for a valid
    order would take too long."""
    versions = {
        request.updates: change.version
        for change in chain
        for request in change.requests
        if request.updates
    }

    def place(each: Operation) -> tuple[int, bool, float]:
        return versions.get(each.updates) or each.version or 0, each.kind is Kind.READ, each.start

    latest: Operation | None = None
    for each in sorted((each for each in operations if each.kind is not Kind.CREATE), key=place):
        if latest is not None and each.outcome is Outcome.COMMITTED and each.end < latest.start:
            yield Violation(
                Fault.STALE, f"{latest} precedes {each} in the history, but began after its end"
            )
        if latest is None or each.start > latest.start:
            latest = each


def _calls(
    operations: Sequence[Operation], belonging: Mapping[str, Sequence[Operation]]
) -> dict[str, list[Call[Use]]]:
    """Returns the uses of each name. An operation with an unknown outcome may have run at any time
    after its start. Such a push counts as a lookup if it took effect. Such a rename may have
    renamed any one repository, or none."""
    calls: dict[str, list[Call[Use]]] = {}
    last_end = max((each.end for each in operations), default=0.0)

    def add(name: str, end: float, use: Use) -> None:
        calls.setdefault(name, []).append(Call(use.operation.start, end, use))

    for id_, own in belonging.items():
        for each in own:
            if each.kind is not Kind.CREATE:
                add(
                    each.repository,
                    each.end if each.outcome is Outcome.COMMITTED else last_end,
                    Use(each, (id_,)),
                )
    for each in (each for each in operations if each.kind is Kind.RENAME):
        if each.outcome is Outcome.COMMITTED:
            add(each.repository, each.end, Use(each, (each.renamed,)))
            if each.to != each.repository:
                add(each.to, each.end, Use(each, (each.renamed,), takes=True))
        elif each.outcome is Outcome.UNKNOWN and each.to != each.repository:
            add(each.to, math.inf, Use(each, tuple(belonging), takes=True))
    return calls
