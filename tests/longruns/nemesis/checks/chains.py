"""The fast checker: compares what clients were told with every node's history, in a single pass.

A repository's history is a chain of compare-and-swaps: each change names the values that it
replaces. This module replays the chain from the start and locates every operation in it, which
identifies lost, duplicated, resurrected and invented writes. It trusts version numbers, which the
server guarantees. In contrast, ``linearizability.py`` ignores version numbers.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any

from node.protocol.model.object_format import is_zero
from tests.longruns.nemesis.checks.repository_model import pushed
from tests.longruns.nemesis.history import ZERO, Kind, Operation, Outcome, Update, Value, shown

MAINTENANCE = ("pack", "mark", "sweep", "handover", "label")
"""Kinds of internal change. They move no ref and are not requested by clients."""


class Fault(Enum):
    """The kinds of violation."""

    LOST = "lost"
    """An acknowledged write is missing from a node's history, or appears at a different version
    than the client was told."""
    GHOST = "ghost"
    """A write is in a history although it was aborted, was rejected, had already been applied, or
    was never requested."""
    REFUSED_VISIBLE = "refused but visible"
    """A push was read, or is in a history, although its client was told that it had failed."""
    APPLIED_TWICE = "applied twice"
    """One push has made two changes."""
    DIVERGENT = "divergent"
    """Two nodes hold different histories."""
    BROKEN = "broken chain"
    """A history has a gap, or contains a change that cannot be applied to the preceding state."""
    STALE = "stale"
    """The history orders a strong read or a write before an operation that had already finished
    when it began."""
    FUTURE = "future"
    """A read saw a write that had not begun yet."""
    WRONG_VALUE = "wrong value"
    """A read returned a value that does not match its reported version."""


@dataclass(frozen=True, slots=True)
class Violation:
    fault: Fault
    text: str

    def __str__(self) -> str:
        return f"{self.fault.value}: {self.text}"


@dataclass(frozen=True, slots=True)
class Request:
    """One client request within a change. A change may combine several requests."""

    transaction: str
    updates: tuple[Update, ...]


@dataclass(frozen=True, slots=True)
class Change:
    """One entry of a node's history."""

    version: int
    digest: str
    base_digest: str
    kind: str
    requests: tuple[Request, ...]

    @classmethod
    def of_json(cls, data: Mapping[str, Any]) -> Change:
        """Parses an entry of ``GET …/history``."""
        requests = tuple(
            Request(each["transaction_id"], tuple(sorted(map(_update_of, each["updates"]))))
            for each in data["requests"]
        )
        return cls(data["version"], data["digest"], data["base_digest"], data["kind"], requests)


def _update_of(data: Mapping[str, str]) -> Update:
    """The checkers use ``ZERO`` for "no object" in every object format."""
    return Update(
        data["ref"], *(ZERO if is_zero(oid) else oid for oid in (data["old"], data["new"]))
    )


def check_chains(
    operations: Sequence[Operation], histories: Mapping[int, Sequence[Change]]
) -> list[Violation]:
    """Checks one repository, given each node's final history.
    Returns all violations, not just the first."""
    found = _divergence(histories)
    if not histories:
        return found
    chain = max(histories.values(), key=len)
    states, broken = replay(chain)
    found += broken
    owners, misplaced = _owners(operations, chain)
    found += misplaced
    if not broken:
        found += _in_time(operations)
        found += _reads(operations, states, owners)
    return found


def check_histories(histories: Mapping[int, Sequence[Change]]) -> list[Violation]:
    """Checks only the nodes' histories.
    With the repository list enabled, a recreated repository restarts its versions."""
    return _divergence(histories) + replay(max(histories.values(), key=len, default=()))[1]


def _divergence(histories: Mapping[int, Sequence[Change]]) -> list[Violation]:
    found = []
    for node, history in histories.items():
        for other, theirs in histories.items():
            if node < other and list(history) != list(theirs):
                at = next(
                    (
                        mine.version
                        for mine, their in zip(history, theirs, strict=False)
                        if mine != their
                    ),
                    None,
                )
                what = (
                    f"differ at version {at}"
                    if at is not None
                    else f"end at versions {len(history)} and {len(theirs)}"
                )
                found.append(Violation(Fault.DIVERGENT, f"node-{node} and node-{other} {what}"))
    return found


def replay(chain: Sequence[Change]) -> tuple[list[Value], list[Violation]]:
    """Returns the value at every version from 0, and the violations found on the way."""
    states: list[Value] = [None]
    found: list[Violation] = []
    digest: str | None = None
    for number, change in enumerate(chain, start=1):
        state = states[-1]
        if change.version != number:
            found.append(
                Violation(Fault.BROKEN, f"version {change.version} stands where {number} should")
            )
        if digest is not None and change.base_digest != digest:
            found.append(
                Violation(Fault.BROKEN, f"version {number} is not on the digest of the one before")
            )
        digest = change.digest
        fits, after = _applied(state, change)
        if not fits:
            found.append(
                Violation(
                    Fault.BROKEN,
                    f"version {number} ({change.kind}) does not fit on: {shown(state)}",
                )
            )
        states.append(after)
    return states, found


def _applied(state: Value, change: Change) -> tuple[bool, Value]:
    match change.kind:
        case "create":
            return state is None, ()
        case "delete":
            return state is not None, None
        case "handover":
            return not any(request.updates for request in change.requests), state
        case kind if kind in MAINTENANCE:
            return state is not None and not any(
                request.updates for request in change.requests
            ), state
    for request in change.requests:
        after = pushed(state, request.updates)
        if after is None:
            return False, state
        state = after
    return True, state


def base_of(transaction: str) -> str:
    """Strips the retry counter from a transaction ID. The counter is added when a push is retried
    after a definite abort."""
    return transaction.partition(".")[0]


def _owners(
    operations: Sequence[Operation], chain: Sequence[Change]
) -> tuple[dict[int, list[Operation]], list[Violation]]:
    """Maps each version to the operations that produced it.
    Also returns violations, such as a lost or misplaced write."""
    found: list[Violation] = []
    named = {
        base_of(each.transaction): each for each in operations if each.writes and each.transaction
    }
    nameless: dict[tuple[str, tuple[Update, ...]], list[Operation]] = {}
    for each in operations:
        # A deletion with an unknown outcome names the write of the list, not the later change.
        is_unfinished = each.kind is Kind.DELETE and each.outcome is Outcome.UNKNOWN
        # A repeat may have a transaction ID of its own.
        if each.writes and (not each.transaction or len(each.posts) > 1 or is_unfinished):
            nameless.setdefault(_content(each), []).append(each)
    owners: dict[int, list[Operation]] = {}
    times: Counter[int] = Counter()
    for change in (change for change in chain if change.kind not in MAINTENANCE):
        for request in change.requests:
            owner = named.get(base_of(request.transaction))
            if owner is None:
                owner = _claim(nameless.get((change.kind, request.updates), []), change.version)
            if owner is None:
                found.append(
                    Violation(
                        Fault.GHOST,
                        f"version {change.version}: nobody asked for {request.transaction}",
                    )
                )
                continue
            times[owner.number] += 1
            owners.setdefault(change.version, []).append(owner)
            found += _misplaced(owner, change, request, times[owner.number])
    for each in operations:
        if each.writes and each.outcome is Outcome.COMMITTED and not times[each.number]:
            found.append(Violation(Fault.LOST, f"in no history: {each}"))
    return owners, found


def _content(operation: Operation) -> tuple[str, tuple[Update, ...]]:
    kind = "update" if operation.kind is Kind.PUSH else operation.kind.value
    return kind, tuple(sorted(operation.updates))


def _claim(candidates: list[Operation], version: int) -> Operation | None:
    """Picks the candidate that most likely produced ``version``. Acknowledged operations rank
    first, then those with an unknown outcome, then failed ones. The chosen operation is removed
    from ``candidates``, unless it is the only one left."""
    if not candidates:
        return None
    best = max(
        candidates,
        key=lambda each: (
            each.version == version,
            each.outcome is Outcome.COMMITTED,
            each.may_have_effect,
        ),
    )
    if len(candidates) > 1:
        candidates.remove(best)
    return best


def _misplaced(
    owner: Operation, change: Change, request: Request, time: int
) -> Iterable[Violation]:
    if time > 1:
        yield Violation(Fault.GHOST, f"once more at version {change.version}: {owner}")
        return
    if not owner.may_have_effect:
        yield Violation(
            Fault.GHOST, f"at version {change.version}, though {owner.outcome.value}: {owner}"
        )
    if _content(owner) != (change.kind, request.updates):
        yield Violation(
            Fault.LOST, f"version {change.version} holds something else under the name of: {owner}"
        )
    if (
        owner.outcome is Outcome.COMMITTED
        and owner.version is not None
        and owner.version != change.version
    ):
        yield Violation(
            Fault.LOST, f"at version {change.version}, not where it was acknowledged: {owner}"
        )


def _in_time(operations: Sequence[Operation]) -> list[Violation]:
    """Checks real-time order: an operation that finishes before another one begins must come
    earlier in the history."""
    strong = [
        each
        for each in operations
        if each.outcome is Outcome.COMMITTED and each.version is not None
    ]
    ended = sorted(
        (each for each in strong if each.kind is not Kind.LOCAL_READ), key=lambda each: each.end
    )
    found: list[Violation] = []
    at = 0
    floor = 0
    last = None
    for each in sorted(strong, key=lambda each: each.start):
        while at < len(ended) and ended[at].end < each.start:
            if (ended[at].version or 0) > floor:
                floor = ended[at].version or 0
                last = ended[at]
            at += 1
        needed = floor + 1 if each.writes else floor
        if each.kind is not Kind.LOCAL_READ and (each.version or 0) < needed:
            found.append(Violation(Fault.STALE, f"{each} began after the end of {last}"))
    return found


def _reads(
    operations: Sequence[Operation], states: Sequence[Value], owners: Mapping[int, list[Operation]]
) -> list[Violation]:
    found = []
    for each in operations:
        if each.writes or each.outcome is not Outcome.COMMITTED or each.version is None:
            continue
        if each.version >= len(states):
            found.append(
                Violation(
                    Fault.LOST,
                    f"the history ends at version {len(states) - 1}, which was seen beyond: {each}",
                )
            )
        elif states[each.version] != each.value:
            found.append(
                Violation(
                    Fault.WRONG_VALUE,
                    f"version {each.version} is {shown(states[each.version])}: {each}",
                )
            )
        elif any(owner.start > each.end for owner in owners.get(each.version, [])):
            found.append(
                Violation(Fault.FUTURE, f"{each} ended before {owners[each.version][0]} began")
            )
    return found
