"""A sequential model of a repository, whose state is a ref table or ``None``. Converts recorded
operations into model calls.

Aborted, rejected and unsent operations are left out, because they change nothing. A read must never
return a value from such an operation. A refusal is never a violation: the server may refuse for its
own reasons, such as being behind.
"""

import math
from collections.abc import Iterable, Sequence

from tests.longruns.nemesis.checks.linearizability import Call
from tests.longruns.nemesis.history import ZERO, Kind, Operation, Outcome, Refs, Update, Value


class RepositoryModel:
    """The sequential semantics of pushes, creations, deletions and reads.
    Initially the repository does not exist."""

    initial: Value = None

    def step(self, state: Value, action: Operation) -> tuple[Value, ...]:
        match action.kind:
            case Kind.READ:
                return (state,) if action.value == state else ()
            case Kind.CREATE:
                return ((),) if state is None else ()
            case Kind.DELETE:
                return (None,) if state is not None else ()
            case Kind.PUSH:
                after = pushed(state, action.updates)
                return (after,) if after is not None else ()
            case Kind.LOCAL_READ:
                raise ValueError("a local read promises no moment")

    def reads(self, action: Operation) -> bool:
        return action.kind is Kind.READ


def pushed(state: Value, updates: Sequence[Update]) -> Value:
    """Returns the ref table after an atomic push, or ``None`` if an old value does not match.
    No ref may be updated twice."""
    if state is None or not all(_fits(state, update) for update in updates):
        return None
    table = dict(state) | {update.ref: update.new for update in updates}
    return tuple(sorted((ref, oid) for ref, oid in table.items() if oid != ZERO))


def _fits(state: Refs, update: Update) -> bool:
    """Whether the update's old value matches the ref.
    It runs often for each pending push, so it avoids building a table."""
    if update.old != ZERO:
        return (update.ref, update.old) in state
    return all(ref != update.ref for ref, _ in state)


def calls_of(operations: Iterable[Operation]) -> list[Call[Operation]]:
    """Converts the operations into calls. Omits those that are irrelevant to linearizability."""
    relevant = [
        each
        for each in operations
        if each.may_have_effect or (each.kind is Kind.READ and each.outcome is Outcome.COMMITTED)
    ]
    seen = {ZERO} | {oid for each in relevant for _, oid in each.value or ()}
    seen |= {update.old for each in relevant for update in each.updates}
    return [
        Call(each.start, each.end if each.outcome is Outcome.COMMITTED else math.inf, each)
        for each in relevant
        if not _explains_nothing(each, seen)
    ]


def _explains_nothing(operation: Operation, seen: set[str]) -> bool:
    """Whether this is a push with an unknown outcome, whose commits were never read or built on.
    Any valid order stays valid without it. An overloaded machine causes many such pushes, and each
    would multiply the orders to search."""
    unknown = operation.kind is Kind.PUSH and operation.outcome is Outcome.UNKNOWN
    return unknown and all(update.new not in seen for update in operation.updates)
